//! Configures interfaces, addresses and routes, as ip(8) does. See rtnetlink(7).

use std::fs::File;
use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::os::fd::AsRawFd;

use nix::libc;

use super::netlink::{Netlink, Payload, attribute, field};

// From `linux/veth.h`, `linux/if_link.h`, `linux/rtnetlink.h`, `linux/lwtunnel.h` and `linux/fib_rules.h`.
const VETH_INFO_PEER: u16 = 1;
const IFLA_STATS_LINK_64: u16 = 1;
const IFLA_VXLAN_LEARNING: u16 = 7;
const IFLA_VXLAN_PORT_RANGE: u16 = 10;
const IFLA_VXLAN_PORT: u16 = 15;
const IFLA_VXLAN_COLLECT_METADATA: u16 = 25;
const IFLA_VXLAN_GPE: u16 = 27;
const RTA_ENCAP_TYPE: u16 = 21;
const RTA_ENCAP: u16 = 22;
const LWTUNNEL_ENCAP_IP: u16 = 2;
const LWTUNNEL_IP_DST: u16 = 2;
const LWTUNNEL_IP_SRC: u16 = 3;
const FRA_DST: u16 = 1;
const FRA_PRIORITY: u16 = 6;
const FRA_IP_PROTO: u16 = 22;
const FRA_DPORT_RANGE: u16 = 24;
const FR_ACT_TO_TBL: u8 = 1;
// From `linux/pkt_sched.h`.
const TC_H_ROOT: u32 = u32::MAX;
const TC_LINKLAYER_ETHERNET: u8 = 1;
const TCA_TBF_PARMS: u16 = 1;
const TCA_TBF_RATE64: u16 = 4;
const TCA_TBF_BURST: u16 = 6;

const INET: u8 = libc::AF_INET as u8;

pub(super) type Mac = [u8; 6];

/// Returns an `ifinfomsg` that sets `flags` on the interface `name`.
fn link(name: &str, flags: libc::c_int) -> Payload {
    let header = [0, 0, flags, flags].map(i32::to_ne_bytes);
    Payload::new(header.as_flattened()).with(libc::IFLA_IFNAME, format!("{name}\0"))
}

/// Returns an `rtmsg` for the main table.
fn route(prefix_len: u8, scope: u8) -> Payload {
    let kind = [libc::RT_TABLE_MAIN, libc::RTPROT_STATIC, scope, libc::RTN_UNICAST];
    Payload::new([[INET, prefix_len, 0, 0], kind, [0; 4]].as_flattened())
}

/// Returns a route through the interface `index`, without a gateway.
fn link_route(index: u32, to: Ipv4Addr, prefix_len: u8) -> Payload {
    route(prefix_len, libc::RT_SCOPE_LINK)
        .with(libc::RTA_DST, to.octets())
        .with(libc::RTA_OIF, index.to_ne_bytes())
}

/// Returns a `fib_rule_hdr` that looks up `table`.
fn rule(priority: u32, prefix_len: u8, table: u8) -> Payload {
    let header = [[INET, prefix_len, 0, 0], [table, 0, 0, FR_ACT_TO_TBL], [0; 4]];
    Payload::new(header.as_flattened()).with(FRA_PRIORITY, priority.to_ne_bytes())
}

/// The interfaces of the network namespace in which it was opened. Adding what exists fails with `EEXIST`.
pub(crate) struct Links(Netlink);

impl Links {
    pub(crate) fn open() -> io::Result<Links> {
        Netlink::open(None).map(Links)
    }

    fn create(&self, kind: u16, payload: Payload) -> io::Result<()> {
        self.0.request(kind, libc::NLM_F_CREATE | libc::NLM_F_EXCL, payload, |_| {})
    }

    fn get<T>(&self, kind: u16, payload: Payload, parse: fn(&[u8]) -> Option<T>) -> io::Result<T> {
        let mut parsed = None;
        self.0.request(kind, 0, payload, |reply| parsed = parse(reply))?;
        parsed.ok_or_else(|| io::ErrorKind::InvalidData.into())
    }

    pub(super) fn add_bridge(&self, name: &str, mac: Mac) -> io::Result<()> {
        let info = Payload::default().with(libc::IFLA_INFO_KIND, "bridge");
        self.create(
            libc::RTM_NEWLINK,
            link(name, 0).with(libc::IFLA_ADDRESS, mac).nest(libc::IFLA_LINKINFO, info),
        )
    }

    /// Creates a veth pair whose `peer` is in `namespace`. The pair needs no ARP: with `IFF_NOARP`, an interface
    /// sends all frames to its own MAC address, and both ends have the same address.
    pub(super) fn add_veth(&self, name: &str, peer: &str, namespace: &File, mac: Mac) -> io::Result<()> {
        // By default, the kernel allocates a queue for each CPU and waits for an RCU grace period to disable them.
        let end = |name| {
            link(name, libc::IFF_NOARP)
                .with(libc::IFLA_ADDRESS, mac)
                .with(libc::IFLA_NUM_TX_QUEUES, 1u32.to_ne_bytes())
                .with(libc::IFLA_NUM_RX_QUEUES, 1u32.to_ne_bytes())
        };
        let peer = end(peer).with(libc::IFLA_NET_NS_FD, namespace.as_raw_fd().to_ne_bytes());
        let data = Payload::default().nest(VETH_INFO_PEER, peer);
        let info = Payload::default().with(libc::IFLA_INFO_KIND, "veth").nest(libc::IFLA_INFO_DATA, data);
        self.create(libc::RTM_NEWLINK, end(name).nest(libc::IFLA_LINKINFO, info))
    }

    /// Creates a VXLAN-GPE device, which carries IP packets without Ethernet headers to the peer that their route names.
    pub(super) fn add_vxlan(&self, name: &str, port: u16, source_ports: [u16; 2]) -> io::Result<()> {
        let data = Payload::default()
            .with(IFLA_VXLAN_GPE, b"")
            .with(IFLA_VXLAN_COLLECT_METADATA, [1u8])
            .with(IFLA_VXLAN_LEARNING, [0u8])
            .with(IFLA_VXLAN_PORT, port.to_be_bytes())
            .with(IFLA_VXLAN_PORT_RANGE, source_ports.map(u16::to_be_bytes).as_flattened());
        let info = Payload::default().with(libc::IFLA_INFO_KIND, "vxlan").nest(libc::IFLA_INFO_DATA, data);
        self.create(libc::RTM_NEWLINK, link(name, 0).nest(libc::IFLA_LINKINFO, info))
    }

    /// Sets a numeric attribute of an interface, such as `IFLA_MTU`.
    pub(crate) fn set(&self, name: &str, kind: u16, value: u32) -> io::Result<()> {
        self.0.request(libc::RTM_SETLINK, 0, link(name, 0).with(kind, value.to_ne_bytes()), |_| {})
    }

    pub(super) fn mtu(&self, name: &str) -> io::Result<u32> {
        self.get(libc::RTM_GETLINK, link(name, 0), |reply| {
            field(attribute(reply.get(16..)?, libc::IFLA_MTU)?, 0).map(u32::from_ne_bytes)
        })
    }

    pub(super) fn delete(&self, name: &str) -> io::Result<()> {
        self.0.request(libc::RTM_DELLINK, 0, link(name, 0), |_| {})
    }

    /// Brings an interface up, and returns its index.
    pub(crate) fn set_up(&self, name: &str) -> io::Result<u32> {
        self.0.request(libc::RTM_SETLINK, 0, link(name, libc::IFF_UP), |_| {})?;
        self.get(libc::RTM_GETLINK, link(name, 0), |reply| field(reply, 4).map(u32::from_ne_bytes))
    }

    pub(crate) fn add_address(&self, index: u32, address: Ipv4Addr, prefix_len: u8) -> io::Result<()> {
        let header = Payload::new([[INET, prefix_len, 0, 0], index.to_ne_bytes()].as_flattened());
        self.create(libc::RTM_NEWADDR, header.with(libc::IFA_LOCAL, address.octets()))
    }

    pub(super) fn add_host_route(&self, index: u32, to: Ipv4Addr, source: Ipv4Addr) -> io::Result<()> {
        self.create(libc::RTM_NEWROUTE, link_route(index, to, 32).with(libc::RTA_PREFSRC, source.octets()))
    }

    fn replace_route(&self, route: Payload) -> io::Result<()> {
        self.0.request(libc::RTM_NEWROUTE, libc::NLM_F_CREATE | libc::NLM_F_REPLACE, route, |_| {})
    }

    /// Adds or replaces a route. If `source` is unspecified, the kernel chooses the source address.
    pub(super) fn set_route(
        &self,
        index: u32,
        to: Ipv4Addr,
        prefix_len: u8,
        source: Ipv4Addr,
    ) -> io::Result<()> {
        self.replace_route(link_route(index, to, prefix_len).with(libc::RTA_PREFSRC, source.octets()))
    }

    /// Sends the packets for one address in 127.0.0.0/8 through the interface `index`. The local table precedes all others.
    pub(super) fn route_loopback_address(
        &self,
        index: u32,
        to: Ipv4Addr,
        source: Ipv4Addr,
    ) -> io::Result<()> {
        let table = u32::from(libc::RT_TABLE_LOCAL).to_ne_bytes();
        self.replace_route(
            link_route(index, to, 32).with(libc::RTA_PREFSRC, source.octets()).with(libc::RTA_TABLE, table),
        )
    }

    /// Adds or replaces a route whose packets are encapsulated from `local` to `peer`. See `encap ip` in ip-route(8).
    pub(super) fn set_tunnel_route(
        &self,
        index: u32,
        to: Ipv4Addr,
        local: Ipv4Addr,
        peer: Ipv4Addr,
    ) -> io::Result<()> {
        let ends =
            Payload::default().with(LWTUNNEL_IP_SRC, local.octets()).with(LWTUNNEL_IP_DST, peer.octets());
        let route = link_route(index, to, 32).with(RTA_ENCAP_TYPE, LWTUNNEL_ENCAP_IP.to_ne_bytes());
        self.replace_route(route.nest(RTA_ENCAP, ends))
    }

    pub(super) fn delete_route(&self, index: u32, to: Ipv4Addr, prefix_len: u8) -> io::Result<()> {
        self.0.request(libc::RTM_DELROUTE, 0, link_route(index, to, prefix_len), |_| {})
    }

    pub(super) fn add_default_route(&self, gateway: Ipv4Addr) -> io::Result<()> {
        self.create(
            libc::RTM_NEWROUTE,
            route(0, libc::RT_SCOPE_UNIVERSE).with(libc::RTA_GATEWAY, gateway.octets()),
        )
    }

    /// Sends TCP packets for `to` along the default route, although the address is local. See ip-rule(8).
    pub(super) fn bypass_local_table(&self, to: SocketAddrV4) -> io::Result<()> {
        let exception = rule(1, 32, libc::RT_TABLE_MAIN)
            .with(FRA_DST, to.ip().octets())
            .with(FRA_IP_PROTO, [libc::IPPROTO_TCP as u8])
            .with(FRA_DPORT_RANGE, [to.port().to_ne_bytes(); 2].as_flattened());
        self.create(libc::RTM_NEWRULE, exception)?;
        // No rule can precede priority 0, so the rule for the local table has to move.
        self.create(libc::RTM_NEWRULE, rule(2, 0, libc::RT_TABLE_LOCAL))?;
        self.0.request(libc::RTM_DELRULE, 0, rule(0, 0, libc::RT_TABLE_LOCAL), |_| {})
    }

    /// Limits what an interface sends to `rate` bytes per second, and drops what would wait for over 50 ms. See tc-tbf(8).
    pub(super) fn limit_egress(&self, index: u32, rate: u64) -> io::Result<()> {
        let saturated = |n: u64| u32::try_from(n).unwrap_or(u32::MAX).to_ne_bytes();
        // The bucket must hold the largest packet, and what accrues between two timer ticks.
        let burst = (rate / 100).max(64 << 10) + 1024;
        // `tc_tbf_qopt`: the rate, no peak rate, the length of the queue, and two fields that `TCA_TBF_BURST` replaces.
        let mut options = [[0; 4]; 9];
        (options[0][1], options[2], options[6]) =
            (TC_LINKLAYER_ETHERNET, saturated(rate), saturated(burst + rate / 20));
        let options = Payload::default()
            .with(TCA_TBF_PARMS, options.as_flattened())
            .with(TCA_TBF_RATE64, rate.to_ne_bytes())
            .with(TCA_TBF_BURST, saturated(burst));
        let header = Payload::new([0, index, 0, TC_H_ROOT, 0].map(u32::to_ne_bytes).as_flattened());
        self.create(libc::RTM_NEWQDISC, header.with(libc::TCA_KIND, "tbf\0").nest(libc::TCA_OPTIONS, options))
    }

    /// Returns the packets, bytes, errors and drops of an interface, each as `[received, sent]`.
    pub(super) fn counters(&self, index: u32) -> io::Result<[[u64; 2]; 4]> {
        let header = [0, index, 1 << (IFLA_STATS_LINK_64 - 1)].map(u32::to_ne_bytes);
        self.get(libc::RTM_GETSTATS, Payload::new(header.as_flattened()), |reply| {
            let counters = attribute(reply.get(12..)?, IFLA_STATS_LINK_64)?;
            let pair = |at| Some([field(counters, at)?, field(counters, at + 8)?].map(u64::from_ne_bytes));
            Some([pair(0)?, pair(16)?, pair(32)?, pair(48)?])
        })
    }
}
