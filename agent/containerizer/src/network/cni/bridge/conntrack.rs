//! Deletes entries of the kernel's connection tracking table, as conntrack(8) does.

use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};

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
    forget_if(|flow| udp_flow(flow).is_some_and(|(before, after)| is_stale(before, after)))
}

/// Forgets all flows of `addresses`. Their packets bypass the firewall, and would reach the next container with such an address.
pub(in crate::network::cni) fn forget_flows_of(addresses: &[Ipv4Addr]) -> io::Result<()> {
    let has_one = |tuple: &[u8]| {
        let ip = |kind| field::<4>(attribute(attribute(tuple, CTA_TUPLE_IP)?, kind)?, 0);
        [CTA_IP_V4_SRC, CTA_IP_V4_DST].into_iter().filter_map(ip).any(|it| addresses.contains(&it.into()))
    };
    forget_if(|flow| {
        [CTA_TUPLE_ORIG, CTA_TUPLE_REPLY].into_iter().filter_map(|kind| tuple(flow, kind)).any(has_one)
    })
}

fn tuple(flow: &[u8], kind: u16) -> Option<&[u8]> {
    attribute(flow.get(HEADER.len()..)?, kind)
}

fn forget_if(is_stale: impl Fn(&[u8]) -> bool) -> io::Result<()> {
    let socket = Netlink::open(Some(rustix::net::netlink::NETFILTER))?;
    let mut tuples = Vec::new();
    socket.request(CT_GET, libc::NLM_F_DUMP, Payload::new(&HEADER), |flow| {
        tuples.extend(tuple(flow, CTA_TUPLE_ORIG).filter(|_| is_stale(flow)).map(Payload::new));
    })?;
    for tuple in tuples {
        match socket.request(CT_DELETE, 0, Payload::new(&HEADER).nest(CTA_TUPLE_ORIG, tuple), |_| {}) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
    Ok(())
}

/// Returns the destination of a UDP flow before and after NAT.
fn udp_flow(flow: &[u8]) -> Option<(SocketAddrV4, SocketAddrV4)> {
    let (original, reply) = (tuple(flow, CTA_TUPLE_ORIG)?, tuple(flow, CTA_TUPLE_REPLY)?);
    if attribute(attribute(original, CTA_TUPLE_PROTO)?, CTA_PROTO_NUM)? != [libc::IPPROTO_UDP as u8] {
        return None;
    }
    let address = |tuple, ip, port| {
        let ip: [u8; 4] = field(attribute(attribute(tuple, CTA_TUPLE_IP)?, ip)?, 0)?;
        let port = field(attribute(attribute(tuple, CTA_TUPLE_PROTO)?, port)?, 0)?;
        Some(SocketAddrV4::new(ip.into(), u16::from_be_bytes(port)))
    };
    let destination = address(original, CTA_IP_V4_DST, CTA_PROTO_DST_PORT)?;
    Some((destination, address(reply, CTA_IP_V4_SRC, CTA_PROTO_SRC_PORT)?))
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::net::UdpSocket;
    use std::process::Command;

    use super::*;

    #[test]
    #[ignore = "needs root: cargo xtask privileged"]
    fn the_flows_of_an_address_are_forgotten_also_behind_nat() {
        nix::sched::unshare(nix::sched::CloneFlags::CLONE_NEWNET).unwrap();
        let script =
            "ip link set lo up && nft 'add table t; add chain t c { type nat hook output priority 0; };
            add rule t c ip daddr 127.0.0.9 dnat to 127.0.0.7'";
        assert!(Command::new("sh").args(["-c", script]).status().unwrap().success());
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        for to in ["127.0.0.7:9", "127.0.0.8:9", "127.0.0.9:9"] {
            socket.send_to(b"", to).unwrap();
        }
        forget_flows_of(&[Ipv4Addr::new(127, 0, 0, 7)]).unwrap();
        let left = RefCell::new(Vec::new());
        forget_udp_flows_if(|destination, _| {
            left.borrow_mut().push(destination.to_string());
            false
        })
        .unwrap();
        assert_eq!(left.into_inner(), ["127.0.0.8:9"]);
    }
}
