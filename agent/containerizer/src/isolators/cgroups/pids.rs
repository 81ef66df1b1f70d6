//! `cgroups/pids`: limits and counts the processes and threads of a container.

use api::v1::task_status::Reason;
use api::v1::{Resource, ResourceStatistics};
use cgroups_rs::fs::pid::PidController;
use cgroups_rs::fs::{Cgroup, MaxValue, error::Error};

use super::{Controller, Files, LEAF};
use crate::containers::Ceiling;
use crate::containers::isolators::Limitation;

pub(super) struct Pids {
    /// 0 is no limit.
    pub(super) max: u32,
}

impl Controller for Pids {
    fn name(&self) -> &'static str {
        "cgroups/pids"
    }

    fn needs(&self) -> [&'static [&'static str]; 2] {
        [&["pids"], &["pids"]]
    }

    fn limit(&self, group: &Cgroup, _: &[Resource], _: Ceiling, is_new: bool) -> Result<(), Error> {
        // Only once, so that an operator can change it.
        let pids = group.controller_of::<PidController>().filter(|_| is_new && self.max > 0);
        pids.map_or(Ok(()), |pids| pids.set_pid_max(MaxValue::Value(self.max.into())))
    }

    fn usage(&self, files: &Files<'_>, usage: &mut ResourceStatistics) {
        // The kernel counts threads.
        usage.threads = files.number("pids", "pids.current").map(|it| it as u32).or(usage.threads);
        let list = if files.is_v2 { &format!("{LEAF}/cgroup.procs") } else { "cgroup.procs" };
        let processes = files.read("pids", list, |text| text.lines().count() as u32);
        usage.processes = processes.filter(|it| *it > 0).or(usage.processes);
    }
}

/// An executor fails if its task has left no thread for it. Returns the reason, if the kernel has refused one.
pub(super) fn limitation(files: &Files<'_>) -> Option<Limitation> {
    // Older kernels count in the group of the process, newer ones in that with the limit.
    let was_refused = |file: &str| files.numbers("pids", file, ["max"])[0] > Some(0);
    if !(was_refused("pids.events") || files.is_v2 && was_refused(&format!("{LEAF}/pids.events"))) {
        return None;
    }
    let max = files.number("pids", "pids.max")?;
    let message = format!(
        "The container ended after it had reached its limit of {max} processes and threads (--cgroups_pids_max)"
    );
    Some(Limitation { reason: Reason::ContainerLimitation, resources: Vec::new(), message })
}
