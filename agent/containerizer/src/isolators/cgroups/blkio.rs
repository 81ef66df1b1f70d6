//! `cgroups/blkio`: limits and counts a container's block I/O. See `io.max` in the kernel's
//! `Documentation/admin-guide/cgroup-v2.rst`, and `cgroup-v1/blkio-controller.rst` there.

use std::collections::BTreeMap;
use std::path::Path;
use std::{fs, io};

use mesos_api::rates::{Rate, Rates};
use mesos_api::v1::cgroup_info::blkio::{Operation, Statistics, Value, throttling};
use mesos_api::v1::{ResourceStatistics, device};

use super::{CgroupFiles, Controller};

pub(super) const NAME: &str = "cgroups/blkio";

pub(super) struct Blkio;

/// Applies the disk rates among `rates` to the cgroup at `directory`. The kernel limits each disk separately.
pub(super) fn throttle(directory: &Path, is_v2: bool, rates: &Rates) -> io::Result<()> {
    for (rate, limit) in rates {
        let (v1_name, v2_key) = match rate {
            Rate::DiskReadBps => ("read_bps", "rbps"),
            Rate::DiskWriteBps => ("write_bps", "wbps"),
            Rate::DiskReadIops => ("read_iops", "riops"),
            Rate::DiskWriteIops => ("write_iops", "wiops"),
            Rate::NetRxBps | Rate::NetTxBps => continue,
        };
        // The kernel keeps only 32 bits of a number of operations.
        let limit = if rate.is_iops() { u64::from(u32::MAX).min(*limit) } else { *limit };
        for disk in disks()? {
            if is_v2 {
                fs::write(directory.join("io.max"), format!("{disk} {v2_key}={limit}"))?;
            } else {
                fs::write(
                    directory.join(format!("blkio.throttle.{v1_name}_device")),
                    format!("{disk} {limit}"),
                )?;
            }
        }
    }
    Ok(())
}

/// Returns the machine's whole disks as `MAJOR:MINOR`, except the hidden paths of a multipath device.
fn disks() -> io::Result<impl Iterator<Item = String>> {
    Ok(fs::read_dir("/sys/block")?.flatten().filter_map(|disk| {
        let read = |name| fs::read_to_string(disk.path().join(name)).ok().map(|text| text.trim().to_owned());
        read("dev").filter(|_| read("hidden").as_deref() != Some("1"))
    }))
}

#[derive(Clone, Copy)]
enum Unit {
    Requests,
    Bytes,
}

/// The counters per device, unit and operation. The key `None` holds the total over all devices.
#[derive(Debug, Default, PartialEq)]
struct Devices(BTreeMap<Option<(u64, u64)>, [Amounts; 2]>);

type Amounts = BTreeMap<Operation, u64>;

impl Devices {
    fn add(&mut self, device: &str, unit: Unit, operation: Operation, amount: &str) {
        let Some((major, minor)) = device.split_once(':') else { return };
        let (Ok(major), Ok(minor), Ok(amount @ 1..)) = (major.parse(), minor.parse(), amount.parse::<u64>())
        else {
            return;
        };
        for device in [Some((major, minor)), None] {
            let amounts = &mut self.0.entry(device).or_default()[unit as usize];
            for operation in [operation, Operation::Total] {
                *amounts.entry(operation).or_default() += amount;
            }
        }
    }

    /// Parses cgroups v1 lines such as `8:0 Read 4096`.
    fn add_v1(&mut self, text: &str, unit: Unit) {
        for (device, rest) in text.lines().filter_map(|line| line.split_once(' ')) {
            match rest.split_once(' ') {
                Some(("Read", amount)) => self.add(device, unit, Operation::Read, amount),
                Some(("Write", amount)) => self.add(device, unit, Operation::Write, amount),
                Some(("Discard", amount)) => self.add(device, unit, Operation::Discard, amount),
                _ => {}
            }
        }
    }

    /// Parses cgroups v2 lines such as `8:0 rbytes=4096 rios=1`.
    fn add_v2(&mut self, text: &str) {
        for (device, rest) in text.lines().filter_map(|line| line.split_once(' ')) {
            for (name, amount) in rest.split(' ').filter_map(|pair| pair.split_once('=')) {
                let operation = match name {
                    "rbytes" | "rios" => Operation::Read,
                    "wbytes" | "wios" => Operation::Write,
                    "dbytes" | "dios" => Operation::Discard,
                    _ => continue,
                };
                let unit = if name.ends_with("bytes") { Unit::Bytes } else { Unit::Requests };
                self.add(device, unit, operation, amount);
            }
        }
    }

    fn into_statistics(self) -> Statistics {
        let value =
            |(operation, amount): (Operation, u64)| Value { op: Some(operation as i32), value: Some(amount) };
        let throttling = self.0.into_iter().map(|(device, [requests, bytes])| throttling::Statistics {
            device: device.map(|(major_number, minor_number)| device::Number { major_number, minor_number }),
            io_serviced: requests.into_iter().map(value).collect(),
            io_service_bytes: bytes.into_iter().map(value).collect(),
        });
        Statistics { throttling: throttling.collect(), ..Default::default() }
    }
}

impl Controller for Blkio {
    fn name(&self) -> &'static str {
        NAME
    }

    fn needs(&self) -> [&'static [&'static str]; 2] {
        [&["blkio"], &["io"]]
    }

    fn usage(&self, files: &CgroupFiles<'_>, usage: &mut ResourceStatistics) {
        let mut devices = Devices::default();
        if files.is_v2 {
            files.read("io", "io.stat", |text| devices.add_v2(text));
        } else {
            files.read("blkio", "blkio.throttle.io_serviced_recursive", |text| {
                devices.add_v1(text, Unit::Requests)
            });
            if !devices.0.is_empty() {
                files.read("blkio", "blkio.throttle.io_service_bytes_recursive", |text| {
                    devices.add_v1(text, Unit::Bytes)
                });
            }
        }
        usage.blkio_statistics = Some(devices.into_statistics());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_versions_give_the_same_counters() {
        let (mut one, mut two) = (Devices::default(), Devices::default());
        one.add_v1("8:0 Read 1\n8:0 Sync 1\n8:0 Total 1\n8:16 Write 2\nTotal 3\n", Unit::Requests);
        one.add_v1("8:0 Read 512\n8:16 Write 1024\n", Unit::Bytes);
        two.add_v2("8:0 rbytes=512 wbytes=0 rios=1 wios=0\n8:16 wbytes=1024 wios=2 cost.usage=7\n");
        assert_eq!(one, two);
        let all = one.into_statistics().throttling;
        assert_eq!((all.len(), all[0].io_service_bytes[0].value), (3, Some(1536)));
    }
}
