//! `posix/mem`: measures the resident memory of a container's processes. Enforces no limit.

use mesos_api::v1::{ContainerId, ResourceStatistics};
use mesos_process_tree::Stat;
use nix::unistd::{SysconfVar, sysconf};

use crate::plan::Isolator;

pub(crate) struct PosixMem;

impl Isolator for PosixMem {
    fn name(&self) -> &'static str {
        "posix/mem"
    }

    fn counts_processes(&self) -> bool {
        true
    }

    fn usage(&self, _: &ContainerId, processes: &[Stat], usage: &mut ResourceStatistics) {
        let page = sysconf(SysconfVar::PAGE_SIZE).ok().flatten().and_then(|bytes| u64::try_from(bytes).ok());
        let pages: u64 = processes.iter().map(|stat| stat.resident_pages).sum();
        let bytes = pages * page.unwrap_or(4096);
        usage.mem_rss_bytes = Some(bytes);
        usage.mem_total_bytes = Some(bytes);
    }
}
