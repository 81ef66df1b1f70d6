//! Translates virtual IPs to instances in one container's IPv4 packets. See RFC 791, RFC 9293 and RFC 768.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use super::Routes;

const TCP: u8 = 6;
const UDP: u8 = 17;
// The offsets of the addresses in an IPv4 header.
const SOURCE: usize = 12;
const DESTINATION: usize = 16;
// TCP flags.
const SYN: u8 = 0x02;
const RST: u8 = 0x04;
const ACK: u8 = 0x10;
/// Beyond this number of flows, the least recently used half is forgotten.
const FLOWS_MAX: usize = 1 << 17;

/// An unfragmented IPv4 packet with a complete transport header.
pub(super) struct Packet<'a> {
    pub(super) bytes: &'a mut [u8],
    /// The offset of the transport header.
    payload: usize,
}

/// The Internet checksum of RFC 1071. Only the last part may have an odd length.
fn checksum(parts: &[&[u8]]) -> [u8; 2] {
    let words = parts
        .iter()
        .flat_map(|it| it.chunks(2))
        .map(|it| u16::from_be_bytes([it[0], *it.get(1).unwrap_or(&0)]));
    // Never 0, which would mean that a UDP datagram has no checksum.
    (!((words.map(u64::from).sum::<u64>() % 0xffff) as u16)).to_be_bytes()
}

impl<'a> Packet<'a> {
    pub(super) fn parse(bytes: &'a mut [u8]) -> Option<Packet<'a>> {
        let header: &[u8; 20] = bytes.first_chunk()?;
        let payload = usize::from(header[0] & 0x0f) * 4;
        let is_fragment = header[6] & 0x3f != 0 || header[7] != 0;
        let is_complete = payload >= 20 && bytes.len() >= payload + if header[9] == TCP { 20 } else { 8 };
        (header[0] >> 4 == 4 && is_complete && !is_fragment).then_some(Packet { bytes, payload })
    }

    fn field<const N: usize>(&self, offset: usize) -> [u8; N] {
        std::array::from_fn(|n| self.bytes[offset + n])
    }

    fn protocol(&self) -> u8 {
        self.bytes[9]
    }

    fn tcp_flags(&self) -> Option<u8> {
        (self.protocol() == TCP).then(|| self.bytes[self.payload + 13])
    }

    /// Returns the source and destination ports, or zeros if the protocol has none.
    fn ports(&self) -> [u16; 2] {
        match self.protocol() {
            TCP | UDP => [0, 2].map(|n| u16::from_be_bytes(self.field(self.payload + n))),
            _ => [0; 2],
        }
    }

    fn set_address(&mut self, offset: usize, address: Ipv4Addr) {
        self.bytes[offset..offset + 4].copy_from_slice(&address.octets());
        self.bytes[10..12].fill(0);
        let sum = checksum(&[&self.bytes[..self.payload]]);
        self.bytes[10..12].copy_from_slice(&sum);
        let at = match self.protocol() {
            TCP => self.payload + 16,
            UDP => self.payload + 6,
            _ => return,
        };
        self.bytes[at..at + 2].fill(0);
        let segment = &self.bytes[self.payload..];
        let sum = checksum(&[
            &self.bytes[SOURCE..20],
            &[0, self.protocol()],
            &(segment.len() as u16).to_be_bytes(),
            segment,
        ]);
        self.bytes[at..at + 2].copy_from_slice(&sum);
    }

    pub(super) fn destination(&self) -> Ipv4Addr {
        self.field::<4>(DESTINATION).into()
    }

    /// Returns the reset with which `from` refuses a TCP segment. See section 3.5.2 of RFC 9293.
    pub(super) fn reset(&self, from: Ipv4Addr) -> Option<Vec<u8>> {
        let flags = self.tcp_flags().filter(|it| it & RST == 0)?;
        let next = u32::from_be_bytes(self.field(self.payload + 4)).wrapping_add(1).to_be_bytes();
        let (sequence, flags) =
            if flags & ACK == 0 { ([0; 4], RST | ACK) } else { (self.field(self.payload + 8), RST) };
        let [a, b, c, d] = self.field(self.payload);
        let ip = [[0x45, 0, 0, 40], [0; 4], [64, TCP, 0, 0], [0; 4], self.field(SOURCE)];
        let tcp = [[c, d, a, b], sequence, next, [0x50, flags, 0, 0], [0; 4]];
        let mut bytes = [ip, tcp].concat().concat();
        Packet::parse(&mut bytes)?.set_address(SOURCE, from);
        Some(bytes)
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Flow {
    protocol: u8,
    local_port: u16,
    remote: Ipv4Addr,
    remote_port: u16,
}

/// The container's connections to virtual IPs.
#[derive(Default)]
pub(super) struct Nat {
    /// The instance of each flow to a virtual IP, with `n_packets` at the flow's last packet.
    instances: BTreeMap<Flow, (Ipv4Addr, u64)>,
    /// The inverse of `instances`.
    virtual_ips: BTreeMap<Flow, Ipv4Addr>,
    n_packets: u64,
    n_flows: usize,
}

impl Nat {
    /// Rewrites a packet from the container. Returns its new destination, or `None` if its service has no published
    /// instance. A TCP connection keeps its instance, even if that instance is withdrawn.
    pub(super) fn outbound(
        &mut self,
        packet: &mut Packet<'_>,
        routes: impl FnOnce() -> Routes,
    ) -> Option<Ipv4Addr> {
        let [local_port, remote_port] = packet.ports();
        let flow =
            Flow { protocol: packet.protocol(), local_port, remote: packet.destination(), remote_port };
        let mut instance = self.instances.get(&flow).map(|it| it.0);
        if packet.tcp_flags().is_none_or(|it| it & (SYN | ACK) == SYN) {
            match routes().get(&flow.remote) {
                Some(published) => {
                    if instance.is_none_or(|it| !published.contains(&it)) {
                        self.n_flows += 1;
                        instance = Some(published[self.n_flows.checked_rem(published.len())?]);
                    }
                    self.virtual_ips.insert(Flow { remote: instance?, ..flow }, flow.remote);
                }
                None => _ = self.virtual_ips.remove(&flow),
            }
        }
        let Some(instance) = instance else { return Some(flow.remote) };
        self.n_packets += 1;
        self.instances.insert(flow, (instance, self.n_packets));
        if self.instances.len().max(self.virtual_ips.len()) > FLOWS_MAX {
            self.evict();
        }
        packet.set_address(DESTINATION, instance);
        Some(instance)
    }

    /// Rewrites a packet to the container, if it is a reply from behind a virtual IP.
    pub(super) fn inbound(&self, packet: &mut Packet<'_>) {
        let ([remote_port, local_port], remote) = (packet.ports(), packet.field::<4>(SOURCE).into());
        if let Some(ip) =
            self.virtual_ips.get(&Flow { protocol: packet.protocol(), local_port, remote, remote_port })
        {
            packet.set_address(SOURCE, *ip);
        }
    }

    fn evict(&mut self) {
        let mut flows: Vec<_> = std::mem::take(&mut self.instances).into_iter().collect();
        flows.sort_by_key(|(_, (_, used))| *used);
        self.instances = flows.into_iter().rev().take(FLOWS_MAX / 2).collect();
        self.virtual_ips = self
            .instances
            .iter()
            .map(|(flow, (ip, _))| (Flow { remote: *ip, ..*flow }, flow.remote))
            .collect();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ip(n: u8) -> Ipv4Addr {
        Ipv4Addr::new(10, 0, 0, n)
    }

    /// A segment from 10.0.0.1 to the virtual IP 10.0.0.9.
    fn segment(port: u8, flags: u8) -> Vec<u8> {
        let header = [[0x45, 0, 0, 40], [0; 4], [64, TCP, 0, 0], ip(1).octets(), ip(9).octets()];
        [header, [[0, port, 0, 80], [0; 4], [0; 4], [0x50, flags, 0, 0], [0; 4]]].concat().concat()
    }

    #[test]
    fn only_new_connections_avoid_a_withdrawn_instance() {
        let mut nat = Nat::default();
        let mut send = |port, flags, published: &[Ipv4Addr]| {
            nat.outbound(&mut Packet::parse(&mut segment(port, flags)).unwrap(), || {
                [(ip(9), published.to_vec())].into()
            })
        };
        assert_eq!(send(1, SYN, &[ip(2)]), Some(ip(2)));
        assert_eq!(send(1, ACK, &[ip(3)]), Some(ip(2)));
        assert_eq!(send(2, SYN, &[ip(3)]), Some(ip(3)));
        assert_eq!(send(3, SYN, &[]), None);
        let reply = |from| Packet::parse(&mut segment(1, ACK)).unwrap().reset(from).unwrap();
        let mut translated = reply(ip(2));
        nat.evict();
        nat.inbound(&mut Packet::parse(&mut translated).unwrap());
        assert_eq!(translated, reply(ip(9)));
    }

    #[test]
    fn a_truncated_packet_is_dropped() {
        assert!((0..40).all(|length| Packet::parse(&mut segment(1, SYN)[..length]).is_none()));
    }

    #[test]
    fn the_checksum_matches_the_example_of_rfc_1071() {
        assert_eq!(checksum(&[&[0x00, 0x01, 0xf2, 0x03], &[0xf4, 0xf5, 0xf6, 0xf7]]), [0x22, 0x0d]);
    }
}
