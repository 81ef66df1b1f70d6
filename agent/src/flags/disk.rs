//! Flags that say how much disk containers may use.

use api::flag::{Bytes, Duration};
use api::resources::{Range, Ranges, Value};
use clap::{ArgAction, Args};
use serde::{Serialize, Serializer};

use crate::containers::isolators::disk_xfs::Settings;

/// See [`Flags::disk`](super::Flags::disk).
#[derive(Clone, Debug, Args, Serialize)]
#[command(rename_all = "snake_case")]
pub struct DiskFlags {
    /// With disk/du: end containers that use more disk than they have. With disk/xfs: they cannot write more.
    #[arg(long, default_value_t = false, action = ArgAction::Set)]
    pub enforce_container_disk_quota: bool,
    /// How often `disk/du` measures all containers, and `disk/xfs` with --xfs_kill_containers.
    #[arg(long, default_value = "15secs")]
    pub container_disk_watch_interval: Duration,
    /// With disk/xfs: ids of projects for sandboxes and volumes. Agents with work directories on the same file system need
    /// different ones.
    #[arg(long, value_name = "RANGES", default_value = "[5000-10000]", value_parser = ids)]
    #[serde(serialize_with = "text")]
    pub xfs_project_range: Ranges,
    /// With disk/xfs and --enforce_container_disk_quota: end containers that write more than they may, and tell their
    /// framework why.
    #[arg(long, default_value_t = false, action = ArgAction::Set)]
    pub xfs_kill_containers: bool,
    /// How much more than it may a container can write before it is ended by --xfs_kill_containers.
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

pub(super) fn ids(text: &str) -> Result<Ranges, String> {
    // Files without a project have 0, and so has the group of root.
    let is_id = |range: Range| range.begin > 0 && u32::try_from(range.end).is_ok();
    match text.parse() {
        Ok(Value::Ranges(ranges)) if !ranges.is_empty() && ranges.iter().all(is_id) => Ok(ranges),
        _ => Err("it has to be like [5000-10000], with numbers from 1 to 4294967295".to_owned()),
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
