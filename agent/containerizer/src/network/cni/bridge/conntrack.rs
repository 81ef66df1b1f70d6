//! Deletes entries of the kernel's connection tracking table, as conntrack(8) does.

use std::io;
use std::net::SocketAddrV4;

use nix::libc;

use crate::network::netlink::{Netlink, Payload, attribute, field};

// From `linux/netfilter/nfnetlink_conntrack.h`.
const CT_GET: u16 = 0x101;
const CT_DELETE: u16 = 0x102;
const CTA_TUPLE_ORIG: u16 = 1;
const CTA_TUPLE_REPLY: u16 = 2;
const CTA_TUPLE_IP: u16 = 1;
const CTA_TUPLE_PROTO: u16 = 2;
const CTA_IP_V4_SRC: u16 = 1;
const CTA_IP_V4_DST: u16 = 2;
const CTA_PROTO_NUM: u16 = 1;
const CTA_PROTO_SRC_PORT: u16 = 2;
const CTA_PROTO_DST_PORT: u16 = 3;

/// An `nfgenmsg` for IPv4.
const HEADER: [u8; 4] = [libc::AF_INET as u8, 0, 0, 0];

/// Forgets the UDP flows to `ports`. NAT rules apply only to the first packet of a flow, so a client that keeps
/// sending from one socket would never reach the next container on a port.
pub(super) fn forget_udp_flows(ports: &[u16]) -> io::Result<()> {
    if ports.is_empty() {
        return Ok(());
    }
    forget_udp_flows_if(|destination, _| ports.contains(&destination.port()))
}

/// Forgets the UDP flows that are stale, given their destinations before and after NAT.
pub(super) fn forget_udp_flows_if(is_stale: impl Fn(SocketAddrV4, SocketAddrV4) -> bool) -> io::Result<()> {
    let socket = Netlink::open(Some(rustix::net::netlink::NETFILTER))?;
    let mut tuples = Vec::new();
    socket.request(CT_GET, libc::NLM_F_DUMP, Payload::new(&HEADER), |flow| {
        let stale = udp_flow(flow).filter(|(_, before, after)| is_stale(*before, *after));
        tuples.extend(stale.map(|(tuple, ..)| Payload::new(tuple)));
    })?;
    for tuple in tuples {
        match socket.request(CT_DELETE, 0, Payload::new(&HEADER).nest(CTA_TUPLE_ORIG, tuple), |_| {}) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
    Ok(())
}

/// Returns the original tuple of a UDP flow, and its destination before and after NAT.
fn udp_flow(flow: &[u8]) -> Option<(&[u8], SocketAddrV4, SocketAddrV4)> {
    let tuple = |kind| attribute(flow.get(HEADER.len()..)?, kind);
    let (original, reply) = (tuple(CTA_TUPLE_ORIG)?, tuple(CTA_TUPLE_REPLY)?);
    if attribute(attribute(original, CTA_TUPLE_PROTO)?, CTA_PROTO_NUM)? != [libc::IPPROTO_UDP as u8] {
        return None;
    }
    let address = |tuple, ip, port| {
        let ip: [u8; 4] = field(attribute(attribute(tuple, CTA_TUPLE_IP)?, ip)?, 0)?;
        let port = field(attribute(attribute(tuple, CTA_TUPLE_PROTO)?, port)?, 0)?;
        Some(SocketAddrV4::new(ip.into(), u16::from_be_bytes(port)))
    };
    let destination = address(original, CTA_IP_V4_DST, CTA_PROTO_DST_PORT)?;
    Some((original, destination, address(reply, CTA_IP_V4_SRC, CTA_PROTO_SRC_PORT)?))
}
