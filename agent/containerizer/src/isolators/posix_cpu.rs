//! `posix/cpu`: measures the CPU time of a container's processes. Enforces no limit.

use mesos_api::v1::{ContainerId, ResourceStatistics};
use mesos_process_tree::{Stat, ticks_per_second};

use crate::plan::Isolator;

pub(crate) struct PosixCpu;

impl Isolator for PosixCpu {
    fn name(&self) -> &'static str {
        "posix/cpu"
    }

    fn counts_processes(&self) -> bool {
        true
    }

    fn usage(&self, _: &ContainerId, processes: &[Stat], usage: &mut ResourceStatistics) {
        let per_second = ticks_per_second();
        let seconds = |ticks: fn(&Stat) -> u64| processes.iter().map(ticks).sum::<u64>() as f64 / per_second;
        usage.cpus_user_time_secs = Some(seconds(|stat| stat.user_ticks));
        usage.cpus_system_time_secs = Some(seconds(|stat| stat.system_ticks));
        usage.processes = Some(processes.len() as u32);
        usage.threads = Some(processes.iter().map(|stat| stat.threads).sum());
    }
}
