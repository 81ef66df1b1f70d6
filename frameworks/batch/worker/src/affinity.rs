//! Binds a job to its CPUs, so that libraries start as many threads as it has. See sched_setaffinity(2).

use std::net::IpAddr;

use mesos_batch_api::NodeShare;
use nix::sched::{CpuSet, sched_getaffinity, sched_setaffinity};
use nix::unistd::Pid;

const THIS_THREAD: Pid = Pid::from_raw(0);

fn own_cpus() -> Vec<usize> {
    let Ok(set) = sched_getaffinity(THIS_THREAD) else { return Vec::new() };
    (0..CpuSet::count()).filter(|cpu| set.is_set(*cpu) == Ok(true)).collect()
}

fn set_of(cpus: &[usize]) -> Option<CpuSet> {
    let mut set = CpuSet::new();
    cpus.iter().try_for_each(|cpu| set.set(*cpu)).ok().filter(|()| !cpus.is_empty()).map(|()| set)
}

/// Returns a rank's `SLURM_CPU_BIND*` variables. Without `cpus`, the rank inherits this thread's affinity.
pub(crate) fn variables(cpus: Option<&CpuSet>) -> [(String, String); 4] {
    let ids = match cpus {
        Some(set) => (0..CpuSet::count()).filter(|cpu| set.is_set(*cpu) == Ok(true)).collect(),
        None => own_cpus(),
    };
    let digit = |place: usize| ids.iter().filter(|id| **id / 4 == place).map(|id| 1 << (id % 4)).sum::<u8>();
    let places = (0..=ids.last().map_or(0, |highest| highest / 4)).rev();
    let mask = places.fold("0x".to_owned(), |mask, place| format!("{mask}{:X}", digit(place)));
    [
        ("", format!("quiet,mask_cpu:{mask}")),
        ("_LIST", mask),
        ("_TYPE", "mask_cpu:".to_owned()),
        ("_VERBOSE", "quiet".to_owned()),
    ]
    .map(|(suffix, value)| (format!("SLURM_CPU_BIND{suffix}"), value))
}

/// Async-signal-safe.
pub(crate) fn bind(cpus: &CpuSet) -> nix::Result<()> {
    sched_setaffinity(THIS_THREAD, cpus)
}

/// Returns the job's CPUs, or `None` if it has a fraction, or the agent offers more than exist. Agents on a loopback address
/// share their machine, so they would all choose its first CPUs.
pub(crate) fn of_job(node: &NodeShare, ip: IpAddr) -> Option<CpuSet> {
    let own = own_cpus();
    let cpus: Vec<_> = node.cpu_ids.iter().map(|id| own.get(*id as usize).copied()).collect::<Option<_>>()?;
    set_of(&cpus).filter(|_| !ip.is_loopback())
}

/// Returns a rank's part of this thread's CPUs, if those are exactly `each` for all ranks.
pub(crate) fn of_rank(local_rank: usize, n_ranks: usize, each: usize) -> Option<CpuSet> {
    let own = Some(own_cpus()).filter(|it| each > 0 && Some(it.len()) == each.checked_mul(n_ranks))?;
    set_of(own.chunks(each).nth(local_rank)?)
}
