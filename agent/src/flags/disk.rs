//! Container disk quota flags.

use clap::{ArgAction, Args};
use mesos_api::flag::{Bytes, Duration};
use mesos_api::resources::Ranges;
use mesos_containerizer::flags::ids;
use mesos_containerizer::isolators::disk_xfs::Settings;
use serde::{Serialize, Serializer};

/// See [`Flags::disk`](super::Flags::disk).
#[derive(Clone, Debug, Args, Serialize)]
#[command(rename_all = "snake_case")]
pub struct DiskFlags {
    /// With disk/du: kill containers that exceed their disk quota. With disk/xfs: fail writes beyond the
    /// quota.
    #[arg(long, default_value_t = false, action = ArgAction::Set)]
    pub enforce_container_disk_quota: bool,
    /// Interval between disk usage checks by `disk/du`, and by `disk/xfs` with --xfs_kill_containers.
    #[arg(long, default_value = "15secs")]
    pub container_disk_watch_interval: Duration,
    /// With disk/xfs: XFS project IDs for sandboxes and volumes. Agents whose work directories share a file
    /// system need disjoint ranges.
    #[arg(long, value_name = "RANGES", default_value = "[5000-10000]", value_parser = ids)]
    #[serde(serialize_with = "text")]
    pub xfs_project_range: Ranges,
    /// With disk/xfs and --enforce_container_disk_quota: kill containers that exceed their quota, and report
    /// the reason to the framework.
    #[arg(long, default_value_t = false, action = ArgAction::Set)]
    pub xfs_kill_containers: bool,
    /// With --xfs_kill_containers: how far a container can write beyond its quota before it is killed.
    #[arg(long, value_name = "SIZE", default_value = "10MB")]
    pub xfs_quota_headroom: Bytes,
}

impl DiskFlags {
    pub(super) fn xfs(&self) -> Settings {
        let ends = self.enforce_container_disk_quota && self.xfs_kill_containers;
        Settings {
            projects: self.xfs_project_range.clone(),
            enforces: self.enforce_container_disk_quota,
            headroom: ends.then_some(*self.xfs_quota_headroom),
        }
    }
}

fn text<S: Serializer>(ranges: &Ranges, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(ranges)
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use crate::Flags;

    #[test]
    fn projects_are_ranges_without_0() {
        let parse = |value: &str| {
            let flag = format!("--xfs_project_range={value}");
            Flags::try_parse_from(["agent", "--master=m", "--work_dir=/w", &flag])
        };
        assert_eq!(parse("[1-2,7-9]").unwrap().disk.xfs_project_range.count(), 5);
        for wrong in ["[0-2]", "[]", "7", "[1-4294967296]"] {
            assert!(parse(wrong).unwrap_err().to_string().contains("like [5000-10000]"), "{wrong}");
        }
    }
}
