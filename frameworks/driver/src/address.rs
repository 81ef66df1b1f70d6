//! Finds the address at which masters and agents can reach a driver.

use std::net::{IpAddr, UdpSocket};

use detector::{Masters, UnresolvedMasters};
use libprocess::{Address, EnvironmentError, Node, NodeBuilder, Tls};

/// Why [`node_facing`] could not start a node.
#[derive(Debug, thiserror::Error)]
pub enum FacingError {
    /// No master's address is known.
    #[error(transparent)]
    Masters(#[from] UnresolvedMasters),
    /// The system has no route.
    #[error("this machine has no route to the master at {master}")]
    NoRoute {
        /// The address of the master.
        master: Address,
        /// The error of the system.
        source: std::io::Error,
    },
    /// A variable `LIBPROCESS_SSL_…` is invalid.
    #[error(transparent)]
    Environment(#[from] EnvironmentError),
    /// See [`StartError`](libprocess::StartError).
    #[error(transparent)]
    Start(#[from] libprocess::StartError),
}

/// Starts a node that the masters can reach. It listens on a free port of the network interface with a route to the
/// first master that has an address, or at the address in `LIBPROCESS_IP`. Blocks while host names are looked up. It uses
/// TLS if the variables `LIBPROCESS_SSL_…` say so.
pub fn node_facing(masters: &Masters) -> Result<Node, FacingError> {
    node_facing_with(masters, Node::builder().tls(Tls::from_env()?))
}

/// [`node_facing`], with a node that is configured except for its address.
pub fn node_facing_with(masters: &Masters, node: NodeBuilder) -> Result<Node, FacingError> {
    Ok(node.listen(Address::new(address_for(masters)?, 0).to_string()).start()?)
}

/// The address at which the masters can reach this machine: that in `LIBPROCESS_IP`, or that of the network interface with the
/// route to them. Blocks while host names are looked up.
pub fn address_for(masters: &Masters) -> Result<IpAddr, FacingError> {
    let configured = std::env::var("LIBPROCESS_IP").ok().and_then(|ip| ip.parse().ok());
    if let Some(ip) = configured {
        return Ok(ip);
    }
    let master = masters.first_address()?;
    address_facing(master).map_err(|source| FacingError::NoRoute { master, source })
}

/// [`node_facing`], configured by all variables `LIBPROCESS_…`: also with a fixed port, and an address to advertise.
pub fn node_from_env(masters: &Masters) -> Result<Node, FacingError> {
    let node = NodeBuilder::from_env()?;
    if std::env::var_os("LIBPROCESS_IP").is_some() {
        return Ok(node.start()?);
    }
    // `from_env` has checked it.
    let port = std::env::var("LIBPROCESS_PORT").ok().and_then(|port| port.trim().parse().ok()).unwrap_or(0);
    let master = masters.first_address()?;
    let ip = address_facing(master).map_err(|source| FacingError::NoRoute { master, source })?;
    Ok(node.listen(Address::new(ip, port).to_string()).start()?)
}

/// The address of the network interface with the route to `peer`. Sends nothing.
pub(super) fn address_facing(peer: Address) -> std::io::Result<IpAddr> {
    let any: Address = match peer {
        Address::V4(_) => ([0, 0, 0, 0], 0).into(),
        Address::V6(_) => ([0u16; 8], 0).into(),
    };
    let socket = UdpSocket::bind(any)?;
    socket.connect(peer)?;
    Ok(socket.local_addr()?.ip())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn this_machine_is_reached_through_loopback() {
        assert_eq!(address_facing(([127, 0, 0, 1], 5051).into()).unwrap(), IpAddr::from([127, 0, 0, 1]));
    }
}
