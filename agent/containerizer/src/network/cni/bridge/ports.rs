//! The ports that a container publishes on the host.

use std::fmt;
use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::os::fd::OwnedFd;

use mesos_api::v1::network_info::PortMapping;
use serde::{Deserialize, Serialize};

use super::BridgeError;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Protocol {
    Tcp,
    Udp,
}

impl fmt::Display for Protocol {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if *self == Protocol::Tcp { "tcp" } else { "udp" })
    }
}

/// A validated port mapping.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct PublishedPort {
    pub(super) protocol: Protocol,
    pub(super) host: u16,
    pub(super) container: u16,
}

impl PublishedPort {
    pub(super) fn parse(mapping: &PortMapping) -> Result<PublishedPort, BridgeError> {
        let protocol = match mapping.protocol.as_deref().unwrap_or("tcp").to_lowercase().as_str() {
            "tcp" => Protocol::Tcp,
            "udp" => Protocol::Udp,
            other => return Err(BridgeError::Protocol(other.to_owned())),
        };
        let port = |n: u32| u16::try_from(n).ok().filter(|n| *n > 0).ok_or(BridgeError::PortRange(n));
        Ok(PublishedPort {
            protocol,
            host: port(mapping.host_port)?,
            container: port(mapping.container_port)?,
        })
    }

    /// Binds the host port. NAT would otherwise silently take the traffic of a process that binds the same port.
    pub(super) fn reserve(self, ip: Ipv4Addr) -> Result<OwnedFd, BridgeError> {
        let socket = match self.protocol {
            Protocol::Tcp => TcpListener::bind((ip, self.host)).map(OwnedFd::from),
            Protocol::Udp => UdpSocket::bind((ip, self.host)).map(OwnedFd::from),
        };
        socket.map_err(|error| BridgeError::Publish(self.host, error))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_valid_mappings_reach_the_firewall() {
        let parse = |container_port, protocol: &str| {
            PublishedPort::parse(&PortMapping {
                host_port: 1,
                container_port,
                protocol: Some(protocol.into()),
            })
        };
        assert_eq!(
            parse(53, "UDP").unwrap(),
            PublishedPort { protocol: Protocol::Udp, host: 1, container: 53 }
        );
        assert!(matches!(parse(80, "tcp; flush ruleset"), Err(BridgeError::Protocol(_))));
        assert!(matches!(parse(0, "tcp"), Err(BridgeError::PortRange(0))));
        assert!(matches!(parse(65_616, "tcp"), Err(BridgeError::PortRange(65_616))));
    }
}
