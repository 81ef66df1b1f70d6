//! `cgroups/pids`: limits and counts the processes and threads of a container.

use cgroups_rs::fs::error::Error;
use cgroups_rs::fs::pid::PidController;
use cgroups_rs::fs::{Cgroup, MaxValue};
use mesos_api::v1::task_status::Reason;
use mesos_api::v1::{Resource, ResourceStatistics};

use super::files::parse_flat_keyed;
use super::{CgroupFiles, Controller, LEAF};
use crate::plan::{Limitation, ResourceLimits};

pub(super) struct Pids {
    /// 0 means unlimited.
    pub(super) max: u32,
}

impl Controller for Pids {
    fn name(&self) -> &'static str {
        "cgroups/pids"
    }

    fn needs(&self) -> [&'static [&'static str]; 2] {
        [&["pids"], &["pids"]]
    }

    fn limit(&self, group: &Cgroup, _: &[Resource], _: ResourceLimits, is_new: bool) -> Result<(), Error> {
        // Set only at creation, so that an operator can change it afterwards.
        let pids = group.controller_of::<PidController>().filter(|_| is_new && self.max > 0);
        pids.map_or(Ok(()), |pids| pids.set_pid_max(MaxValue::Value(self.max.into())))
    }

    /// Leaves a tenth of the machine's process IDs and threads.
    fn limit_root(&self, root: &Cgroup) -> Result<(), Error> {
        let read = |name: &str| {
            std::fs::read_to_string(format!("/proc/sys/kernel/{name}")).ok()?.trim().parse().ok()
        };
        let all: Option<i64> = ["pid_max", "threads-max"].into_iter().filter_map(read).min();
        let pids = root.controller_of::<PidController>().zip(all);
        pids.map_or(Ok(()), |(pids, all)| pids.set_pid_max(MaxValue::Value(all - all / 10)))
    }

    fn usage(&self, files: &CgroupFiles<'_>, usage: &mut ResourceStatistics) {
        // The kernel counts threads.
        usage.threads = files.number("pids", "pids.current").map(|it| it as u32).or(usage.threads);
        let list = if files.is_v2 { &format!("{LEAF}/cgroup.procs") } else { "cgroup.procs" };
        // For a file that stays open, cgroups v1 would repeat the previous list.
        let processes = files.read_once("pids", list, |text| text.lines().count() as u32);
        usage.processes = processes.filter(|it| *it > 0).or(usage.processes);
    }
}

/// Returns a limitation if the pids limit has rejected a fork. An executor fails if its task leaves it no
/// threads.
pub(super) fn limitation(files: &CgroupFiles<'_>) -> Option<Limitation> {
    // Older kernels count the event in the process's cgroup, newer ones in the cgroup that has the limit.
    let was_refused = |file: &str| {
        files.read_once("pids", file, |text| parse_flat_keyed(text, ["max"])[0]).flatten() > Some(0)
    };
    if !(was_refused("pids.events") || files.is_v2 && was_refused(&format!("{LEAF}/pids.events"))) {
        return None;
    }
    let max = files.number("pids", "pids.max")?;
    let message = format!(
        "The container exited after reaching its limit of {max} processes and threads (--cgroups_pids_max)"
    );
    Some(Limitation { reason: Reason::ContainerLimitation, resources: Vec::new(), message })
}
