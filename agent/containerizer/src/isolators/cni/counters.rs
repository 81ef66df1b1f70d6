//! What a container has received from its networks, and sent.

use std::fs::{self, File};
use std::io;
use std::path::Path;

use api::v1::ResourceStatistics;
use nix::sched::{CloneFlags, setns};

/// The counters of all interfaces in a network namespace, as in `/proc/net/dev`.
pub(super) fn read(namespace: &Path) -> io::Result<String> {
    let namespace = File::open(namespace)?;
    // A thread of its own enters the namespace, and ends.
    let read = std::thread::spawn(move || -> io::Result<String> {
        setns(namespace, CloneFlags::CLONE_NEWNET)?;
        fs::read_to_string("/proc/thread-self/net/dev")
    });
    read.join().map_err(|_| io::Error::other("the thread for it has failed"))?
}

/// Adds up those of these interfaces.
pub(super) fn sum(counters: &str, interfaces: &[String], usage: &mut ResourceStatistics) {
    let mut sums = [0_u64; 12];
    for (name, counters) in counters.lines().filter_map(|line| line.split_once(':')) {
        if interfaces.iter().any(|interface| interface == name.trim()) {
            for (sum, counter) in sums.iter_mut().zip(counters.split_ascii_whitespace()) {
                *sum += counter.parse().unwrap_or(0);
            }
        }
    }
    let [rx_bytes, rx_packets, rx_errors, rx_dropped, .., tx_bytes, tx_packets, tx_errors, tx_dropped] = sums;
    usage.net_rx_bytes = Some(rx_bytes);
    usage.net_rx_packets = Some(rx_packets);
    usage.net_rx_errors = Some(rx_errors);
    usage.net_rx_dropped = Some(rx_dropped);
    usage.net_tx_bytes = Some(tx_bytes);
    usage.net_tx_packets = Some(tx_packets);
    usage.net_tx_errors = Some(tx_errors);
    usage.net_tx_dropped = Some(tx_dropped);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_counters_of_the_containers_own_interfaces_are_added_up() {
        let counters = "Inter-|   Receive                            |  Transmit
 face |bytes packets errs drop fifo frame compressed multicast|bytes packets errs drop fifo colls carrier compressed
    lo:  900   9 0 0 0 0 0 0  900   9 0 0 0 0 0 0
  eth0: 1000  10 1 2 0 0 0 0 2000  20 3 4 0 0 0 0
  eth1:    5   1 0 0 0 0 0 0    7   1 0 0 0 0 0 0
";
        let mut usage = ResourceStatistics::default();
        sum(counters, &["eth0".to_owned(), "eth1".to_owned()], &mut usage);
        assert_eq!(
            (usage.net_rx_bytes, usage.net_rx_packets, usage.net_rx_dropped),
            (Some(1005), Some(11), Some(2))
        );
        assert_eq!(
            (usage.net_tx_bytes, usage.net_tx_packets, usage.net_tx_errors),
            (Some(2007), Some(21), Some(3))
        );
    }
}
