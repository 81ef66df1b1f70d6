//! Addresses, TCP sockets, and the memory that connections may use. Nothing here knows a protocol.

pub(crate) mod budget;
#[cfg(feature = "http")]
pub mod interfaces;
#[cfg(feature = "http")]
pub(crate) mod network;
#[cfg(feature = "http")]
pub(crate) mod recent;
#[cfg(feature = "http")]
pub(crate) mod tcp_options;
pub(crate) mod unhandled;

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use tokio::net::TcpStream;

/// The address at which other nodes reach a node.
pub type Address = SocketAddr;

/// The placeholder address of an anonymous `Upid`.
pub(crate) const NOWHERE: Address = SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0);

/// The upper half of every alias: `100::/64`, the discard-only block of RFC 6666, in which no host has an address.
pub(crate) const ALIAS_PREFIX: u64 = 0x0100 << 48;

pub(crate) fn is_alias(address: Address) -> bool {
    matches!(address.ip(), IpAddr::V6(ip) if ip.to_bits() >> 64 == u128::from(ALIAS_PREFIX))
}

/// Returns the peer's IP address, or the loopback address if the peer is on this machine.
pub(crate) fn client_ip(stream: &TcpStream) -> Option<IpAddr> {
    let (peer, own) =
        (stream.peer_addr().ok()?.ip().to_canonical(), stream.local_addr().ok()?.ip().to_canonical());
    let here = peer == own || peer.is_loopback();
    Some(if here { LOCALHOST } else { peer })
}

/// Whether both ends of a connection are on this machine.
pub(crate) fn is_within_machine(stream: &TcpStream) -> bool {
    client_ip(stream) == Some(LOCALHOST)
}

pub(crate) const LOCALHOST: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
