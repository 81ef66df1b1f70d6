//! Deletes entries of the kernel's connection tracking table, as conntrack(8) does.

use std::io;

use nix::libc;

use super::netlink::{Netlink, Payload, attribute, field};

// From `linux/netfilter/nfnetlink_conntrack.h`.
const CT_GET: u16 = 0x101;
const CT_DELETE: u16 = 0x102;
const CTA_TUPLE_ORIG: u16 = 1;
const CTA_TUPLE_PROTO: u16 = 2;
const CTA_PROTO_NUM: u16 = 1;
const CTA_PROTO_DST_PORT: u16 = 3;

/// An `nfgenmsg` for IPv4.
const HEADER: [u8; 4] = [libc::AF_INET as u8, 0, 0, 0];

/// Forgets the UDP flows to `ports`. NAT rules apply only to the first packet of a flow, so a client that keeps
/// sending from one socket would never reach the next container on a port.
pub(super) fn forget_udp_flows(ports: &[u16]) -> io::Result<()> {
    if ports.is_empty() {
        return Ok(());
    }
    let socket = Netlink::open(Some(rustix::net::netlink::NETFILTER))?;
    let mut tuples = Vec::new();
    socket.request(CT_GET, libc::NLM_F_DUMP, Payload::new(&HEADER), |flow| {
        tuples.extend(udp_tuple(flow, ports).map(Payload::new));
    })?;
    for tuple in tuples {
        match socket.request(CT_DELETE, 0, Payload::new(&HEADER).nest(CTA_TUPLE_ORIG, tuple), |_| {}) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
    Ok(())
}

/// Returns the original tuple of a flow, if it is UDP to one of `ports`.
fn udp_tuple<'a>(flow: &'a [u8], ports: &[u16]) -> Option<&'a [u8]> {
    let tuple = attribute(flow.get(HEADER.len()..)?, CTA_TUPLE_ORIG)?;
    let protocol = attribute(tuple, CTA_TUPLE_PROTO)?;
    let port = u16::from_be_bytes(field(attribute(protocol, CTA_PROTO_DST_PORT)?, 0)?);
    (attribute(protocol, CTA_PROTO_NUM)? == [libc::IPPROTO_UDP as u8] && ports.contains(&port))
        .then_some(tuple)
}
