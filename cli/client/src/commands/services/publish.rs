//! `--publish`: ports that answer on every agent.

use std::num::NonZeroU16;
use std::str::FromStr;

use mesos_services_api::spec::{Network, NetworkMode, Port, Protocols, Published};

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
    /// Returns the index of the port to which the published port leads now.
    fn current(&self, ports: &[Port]) -> Option<usize> {
        let is_published = |port: &Port| port.published.iter().any(|it| it.port == self.published);
        ports.iter().position(|it| it.protocol == self.protocol && is_published(it))
    }

    /// Returns the index of the port that the flag names.
    fn find(&self, ports: &[Port]) -> Option<usize> {
        match self.target {
            Some(target) => ports.iter().position(|it| (it.protocol, it.target) == (self.protocol, target)),
            None => self.current(ports),
        }
    }
}

/// Replaces the published ports of a service, and declares the targets that the service lacks.
///
/// Without a target, a port that is published keeps its target. Another leads to the nth port if `are_listed`, which says that the
/// ports come from this command line, or to the service's only port. If the nth port is new, an image listens on the published
/// port, and any other command on `$PORTn`.
pub(super) fn publish(
    flags: &[PublishFlag],
    has_image: bool,
    are_listed: bool,
    network: &mut Network,
) -> Result<(), CommandError> {
    let (is_host, ports) = (network.mode == NetworkMode::Host, &mut network.ports);
    let needs_target = has_image && !is_host;
    let is_only = flags.len() == 1 && matches!(&ports[..], [only] if only.target > 0 || !needs_target);
    let mut declared = Vec::new();
    for (n, flag @ &PublishFlag { published, target, protocol, .. }) in flags.iter().enumerate() {
        if is_host && let Some(target) = target {
            return Err(CommandError::Usage(format!(
                "on the host network, a service listens on $PORT{n} and not on {target}; pass --network=bridge"
            )));
        }
        let is_nth = (are_listed || is_only) && ports.get(n).is_some_and(|it| it.protocol == protocol);
        let index = flag.find(ports).or((target.is_none() && is_nth).then_some(n));
        if index.is_none() && target.is_none() && !are_listed {
            let advice = match is_host {
                true => "list the service's ports with --port, in the order of --publish".to_owned(),
                false => {
                    format!("pass --publish={published}:TARGET, with the port that the service listens on")
                }
            };
            return Err(CommandError::Usage(format!(
                "cannot tell where port {published} should lead; {advice}"
            )));
        }
        declared.push(index);
    }
    let before = ports.clone();
    ports.iter_mut().for_each(|it| it.published.clear());
    for (flag @ &PublishFlag { loopback_only, published, target, protocol }, index) in
        flags.iter().zip(&declared)
    {
        let index = index.or_else(|| flag.find(ports)).unwrap_or_else(|| {
            // A new target takes the place of the old one, so that `$PORTn` and the checks follow it.
            let only =
                (is_only && before[0].protocol == protocol && !before[0].published.is_empty()).then_some(0);
            let is_free =
                |it: &usize| !are_listed && ports[*it].published.is_empty() && !declared.contains(&Some(*it));
            let index = flag.current(&before).or(only).filter(is_free).unwrap_or_else(|| {
                ports.push(Port { protocol, ..Port::default() });
                ports.len() - 1
            });
            ports[index].target = target.unwrap_or(if needs_target { published } else { 0 });
            index
        });
        ports[index].published.push(Published { port: published, loopback_only, local_only: false });
    }
    Ok(())
}
