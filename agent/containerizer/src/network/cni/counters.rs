//! Network traffic statistics of a container.

use std::io;
use std::path::Path;

use mesos_api::v1::ResourceStatistics;
use procfs::FromRead;
use procfs::net::{DeviceStatus, InterfaceDeviceStatus};

/// Returns the content of `/proc/net/dev` in a network namespace.
pub(super) fn read(namespace: &Path) -> io::Result<InterfaceDeviceStatus> {
    let read = || InterfaceDeviceStatus::from_file("/proc/thread-self/net/dev");
    super::namespace::enter(namespace, read)?.map_err(io::Error::other)
}

/// Sums the counters of `interfaces` into `usage`.
pub(super) fn sum(counters: &InterfaceDeviceStatus, interfaces: &[String], usage: &mut ResourceStatistics) {
    let devices = || interfaces.iter().filter_map(|name| counters.0.get(name));
    let total = |counter: fn(&DeviceStatus) -> u64| Some(devices().map(counter).sum::<u64>());
    usage.net_rx_bytes = total(|it| it.recv_bytes);
    usage.net_rx_packets = total(|it| it.recv_packets);
    usage.net_rx_errors = total(|it| it.recv_errs);
    usage.net_rx_dropped = total(|it| it.recv_drop);
    usage.net_tx_bytes = total(|it| it.sent_bytes);
    usage.net_tx_packets = total(|it| it.sent_packets);
    usage.net_tx_errors = total(|it| it.sent_errs);
    usage.net_tx_dropped = total(|it| it.sent_drop);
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
        let counters = InterfaceDeviceStatus::from_read(counters.as_bytes()).unwrap();
        sum(&counters, &["eth0".to_owned(), "eth1".to_owned()], &mut usage);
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
