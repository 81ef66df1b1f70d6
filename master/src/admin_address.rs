//! Restricts membership changes and relayed exec sessions by client IP address, even for authenticated
//! clients.

use std::net::IpAddr;
use std::sync::Arc;

use libprocess::access::Network;
use libprocess::http::Request;
use libprocess::{Context, Future, Process};
use mesos_auth::AuthPolicy;
use mesos_detector::HostPort;

use crate::LocalMaster;

/// The client is neither on a master's machine nor in a trusted network.
#[derive(Debug, PartialEq, thiserror::Error)]
#[error(
    "This is allowed only from the machines of the masters, not from {0}. Run it there, or start the masters with \
     --trusted_networks={0}"
)]
pub(crate) struct UntrustedAddress(IpAddr);

#[derive(Clone)]
pub(crate) struct AdminAddresses {
    trusted_networks: Arc<[Network]>,
    security: AuthPolicy,
}

impl AdminAddresses {
    pub(crate) fn new(trusted_networks: &[Network], security: AuthPolicy) -> AdminAddresses {
        AdminAddresses { trusted_networks: trusted_networks.into(), security }
    }

    /// Checks that the client is on a master's machine or in `--trusted_networks`. The admins of a managed
    /// cluster, which include a joining master, may be anywhere.
    pub(crate) fn check<P: Process>(
        &self,
        request: &Request,
        master: &LocalMaster,
        ctx: &mut Context<P>,
    ) -> Future<Result<(), UntrustedAddress>> {
        let is_admin = self.security.managed.is_some()
            && self.security.permissions(request.principal.clone()).is_administrator();
        // A request without a peer address originates in this process.
        let Some(peer) = request.peer.filter(|_| !is_admin) else { return Future::ready(Ok(())) };
        let networks = self.trusted_networks.clone();
        ctx.and_then(master.leadership(), move |_, (own, leadership), ctx| {
            let named = format!("[{}]:{}", own.hostname(), ctx.address().port());
            let names = leadership.masters.iter().chain([&named]);
            let masters: Vec<_> =
                names.filter_map(|it| it.parse().ok()).chain([ctx.address().into()]).collect();
            ctx.try_blocking(move || check(peer.ip(), &networks, &masters))
        })
    }
}

/// Blocks on DNS resolution of `masters`.
fn check(peer: IpAddr, networks: &[Network], masters: &[HostPort]) -> Result<(), UntrustedAddress> {
    let peer = peer.to_canonical();
    let is_at = |master: &HostPort| {
        master.resolve().is_ok_and(|all| all.iter().any(|address| address.ip().to_canonical() == peer))
    };
    let is_allowed =
        peer.is_loopback() || networks.iter().any(|it| it.contains(peer)) || masters.iter().any(is_at);
    if is_allowed { Ok(()) } else { Err(UntrustedAddress(peer)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_machines_of_masters_and_the_trusted_networks_are_allowed() {
        let (networks, masters) = (["10.1.0.0/16".parse().unwrap()], ["10.0.0.2:5050".parse().unwrap()]);
        for peer in ["127.0.0.1", "::1", "10.0.0.2", "::ffff:10.0.0.2", "10.1.2.3"] {
            assert_eq!(check(peer.parse().unwrap(), &networks, &masters), Ok(()), "{peer}");
        }
        let other = IpAddr::from([10, 0, 0, 9]);
        assert_eq!(check(other, &networks, &masters), Err(UntrustedAddress(other)));
    }
}
