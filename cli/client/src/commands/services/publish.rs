//! `--publish`: ports that answer on every agent.

use std::num::NonZeroU16;
use std::str::FromStr;

use mesos_services::spec::{Network, NetworkMode, Port, Protocols, Published};

use crate::error::CommandError;

/// A value in the syntax of `docker run --publish`.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct PublishFlag {
    loopback_only: bool,
    published: u16,
    target: Option<u16>,
    protocol: Protocols,
}

#[derive(Debug, thiserror::Error)]
#[error("expected [127.0.0.1:]PORT[:TARGET][/udp], such as 8000 or 8000:80")]
pub(super) struct InvalidPublishFlag;

impl FromStr for PublishFlag {
    type Err = InvalidPublishFlag;

    fn from_str(text: &str) -> Result<PublishFlag, InvalidPublishFlag> {
        let (address, protocol) = match text.split_once('/').unwrap_or((text, "tcp")) {
            (address, "tcp") => (address, Protocols::Tcp),
            (address, "udp") => (address, Protocols::Udp),
            _ => return Err(InvalidPublishFlag),
        };
        let on_loopback = address.strip_prefix("127.0.0.1:");
        let ports = on_loopback.or_else(|| address.strip_prefix("0.0.0.0:")).unwrap_or(address);
        let port = |text: &str| text.parse().map(NonZeroU16::get).or(Err(InvalidPublishFlag));
        let (published, target) = match ports.split_once(':') {
            Some((published, target)) => (port(published)?, Some(port(target)?)),
            None => (port(ports)?, None),
        };
        Ok(PublishFlag { loopback_only: on_loopback.is_some(), published, target, protocol })
    }
}

impl PublishFlag {
    /// Returns whether this `n`th flag publishes `port`, which has that `index` in the service.
    fn selects(&self, n: usize, index: usize, port: &Port) -> bool {
        port.protocol == self.protocol && self.target.map_or(index == n, |it| port.target == it)
    }
}

/// Replaces the published ports of a service, and declares the targets that the service lacks. Without a target, the nth flag
/// publishes the service's nth port. If that is new, an image listens on the published port, and any other command on `$PORTn`.
pub(super) fn publish(
    flags: &[PublishFlag],
    has_image: bool,
    network: &mut Network,
) -> Result<(), CommandError> {
    let (is_host, ports) = (network.mode == NetworkMode::Host, &mut network.ports);
    // A new target takes the place of one that is no longer published, so that `$PORTn` and the checks follow it.
    let is_kept =
        |(index, port): (usize, &Port)| flags.iter().enumerate().any(|(n, it)| it.selects(n, index, port));
    let is_spare = |it: &(usize, &Port)| !it.1.published.is_empty() && !is_kept(*it);
    let mut spare =
        Vec::from_iter(ports.iter().enumerate().filter(is_spare).map(|(index, it)| (index, it.protocol)));
    ports.iter_mut().for_each(|it| it.published.clear());
    for (n, flag @ &PublishFlag { loopback_only, published, target, protocol }) in flags.iter().enumerate() {
        if is_host && let Some(target) = target {
            return Err(CommandError::Usage(format!(
                "on the host network, a service listens on $PORT{n} and not on {target}; pass --publish={published}, or --network=bridge"
            )));
        }
        let known = ports.iter().enumerate().position(|(index, port)| flag.selects(n, index, port));
        let index = known.unwrap_or_else(|| {
            let index = match spare.iter().position(|(_, it)| *it == protocol) {
                Some(at) => spare.remove(at).0,
                None => {
                    ports.push(Port { protocol, ..Port::default() });
                    ports.len() - 1
                }
            };
            ports[index].target = target.unwrap_or(if has_image && !is_host { published } else { 0 });
            index
        });
        ports[index].published.push(Published { port: published, loopback_only, local_only: false });
    }
    Ok(())
}
