//! A LAN of machines that are made of namespaces.

use std::fs;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use nix::sched::{CloneFlags, unshare};

use crate::{Machine, output_of, script};

/// The switch of 10.0.0.0/24. No packet leaves it.
///
/// The test is one more host, which has its own network and mount namespaces. Like a laptop, it accepts no connections.
pub struct Network {
    dir: PathBuf,
}

impl Network {
    /// The address of the test's host.
    pub const CLIENT: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 254);

    /// Moves this thread, and the threads that it starts later, to a new network. Machines keep their files below `dir`.
    ///
    /// # Panics
    /// Without root, iproute2 or nftables.
    pub fn new(dir: &Path) -> Network {
        unshare(CloneFlags::CLONE_NEWNET | CloneFlags::CLONE_NEWNS).expect("namespaces, which need root");
        fs::write(dir.join("hosts"), hosts_file("client")).expect("written");
        output_of(
            script(&format!(
                "mount --make-rprivate /
                 mount --bind hosts /etc/hosts
                 ip link set lo up
                 ip link add name switch address 02:00:00:00:00:fe up type bridge
                 ip address add {}/24 dev switch
                 nft 'table ip laptop {{ chain input {{ type filter hook input priority 0; iif switch tcp flags == syn drop; }}; }}'
                 nft 'table bridge faults {{
                     chain drops {{ }}
                     chain from_machines {{ type filter hook prerouting priority 0; jump drops; }}
                     chain from_client {{ type filter hook output priority 0; jump drops; }}
                 }}'",
                Network::CLIENT
            ))
            .current_dir(dir),
        );
        Network { dir: dir.to_owned() }
    }

    /// Returns a machine that is off. `m1` to `m9` are 10.0.0.1 and up, and `w1` to `w9` are 10.0.0.11 and up. Every host
    /// resolves these names.
    pub fn machine(&self, name: &str) -> Machine {
        let address = known_hosts().find(|(known, _)| known == name).expect("a name such as m1 or w1").1;
        self.host(name, Some(address))
    }

    /// Like `machine`, with a name that nobody resolves. Without an address, it is not plugged into the switch.
    pub fn host(&self, name: &str, last_byte: Option<u8>) -> Machine {
        Machine::in_namespaces(&self.dir.join("machines").join(name), name, last_byte)
    }

    /// Drops all packets from `sources` to `destinations`, but not those in the other direction.
    pub fn cut(&self, sources: &[Ipv4Addr], destinations: &[Ipv4Addr]) {
        let set = |ips: &[Ipv4Addr]| Vec::from_iter(ips.iter().map(Ipv4Addr::to_string)).join(",");
        self.drop_if(&format!("ip saddr {{ {} }} ip daddr {{ {} }}", set(sources), set(destinations)));
    }

    /// Drops all packets between two groups of hosts.
    pub fn partition(&self, some: &[Ipv4Addr], others: &[Ipv4Addr]) {
        self.cut(some, others);
        self.cut(others, some);
    }

    /// Drops this share of all frames, at random.
    pub fn lose(&self, percent: u32) {
        self.drop_if(&format!("numgen random mod 100 < {percent}"));
    }

    /// Ends all cuts and losses.
    pub fn heal(&self) {
        output_of(&mut script("nft flush chain bridge faults drops"));
    }

    fn drop_if(&self, condition: &str) {
        output_of(&mut script(&format!("nft 'add rule bridge faults drops {condition} drop'")));
    }
}

/// The names in `/etc/hosts`, with the last bytes of their addresses.
fn known_hosts() -> impl Iterator<Item = (String, u8)> {
    (1..=9).flat_map(|n| [(format!("m{n}"), n), (format!("w{n}"), 10 + n)])
}

/// As on Debian, a machine's own name is 127.0.1.1.
pub(super) fn hosts_file(own_name: &str) -> String {
    let mut text = format!("127.0.0.1 localhost\n127.0.1.1 {own_name}\n");
    for (name, last_byte) in known_hosts().filter(|(name, _)| name != own_name) {
        text += &format!("10.0.0.{last_byte} {name}\n");
    }
    text
}
