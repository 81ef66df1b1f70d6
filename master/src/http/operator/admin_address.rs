//! Restricts membership changes and relayed exec sessions by client IP address, even for authenticated
//! clients.

use std::net::IpAddr;

use libprocess::access::Network;
use libprocess::http::Request;
use libprocess::{Context, Future};
use mesos_detector::HostPort;

use crate::actor::Master;

/// The client is neither on a master's machine nor in a trusted network.
#[derive(Debug, PartialEq, thiserror::Error)]
#[error(
    "This is allowed only from the machines of the masters, not from {0}. Run it there, or start the masters with \
     --trusted_networks={0}"
)]
pub(super) struct UntrustedAddress(IpAddr);

impl Master {
    /// Checks that the client is on a master's machine or in `--trusted_networks`. The admins of a managed
    /// cluster, which include a joining master, may be anywhere.
    pub(super) fn check_admin_address(
        &self,
        request: &Request,
        ctx: &mut Context<Self>,
    ) -> Future<Result<(), UntrustedAddress>> {
        if self.setup.security.managed.is_some() && self.permissions(request).is_administrator() {
            return Future::ready(Ok(()));
        }
        let named = format!("[{}]:{}", self.cluster.info.hostname(), ctx.address().port());
        let names = self.leadership.iter().flat_map(|it| &it.masters).chain([&named]);
        let masters: Vec<_> = names.filter_map(|it| it.parse().ok()).chain([ctx.address().into()]).collect();
        let (networks, peer) = (self.setup.trusted_networks.clone(), request.peer);
        // A request without a peer address originates in this process.
        ctx.blocking(move || peer.map_or(Ok(()), |peer| check(peer.ip(), &networks, &masters)))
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
