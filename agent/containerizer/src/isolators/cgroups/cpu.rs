//! `cgroups/cpu`: sets the CPU weight, and a CFS quota if there is a CPU limit or `--cgroups_enable_cfs`.

use cgroups_rs::fs::cpu::CpuController;
use cgroups_rs::fs::error::Error;
use cgroups_rs::fs::memory::MemController;
use cgroups_rs::fs::{Cgroup, Controller as _};
use mesos_api::v1::{Resource, ResourceStatistics};
use mesos_process_tree::ticks_per_second;

use super::{CgroupFiles, Controller, amount, job};
use crate::plan::ResourceLimits;

/// The weight per CPU, in cgroups v1 and v2.
const WEIGHTS: [f64; 2] = [1024.0, 100.0];
/// The weight per revocable CPU with `--revocable_cpu_low_priority`.
const LOW_WEIGHTS: [f64; 2] = [10.0, 1.0];
/// The kernel's minimum weights.
const WEIGHT_MIN: [i64; 2] = [2, 1];
/// The kernel's maximum weights. Cgroups v2 rejects a larger one.
const WEIGHT_MAX: [i64; 2] = [262_144, 10_000];
const PERIOD_MICROS: f64 = 100_000.0;
const QUOTA_MIN_MICROS: i64 = 1000;

pub(super) struct Cpu {
    /// Whether to cap a container at its request with a CFS quota, even if CPUs are idle.
    pub(super) limits: bool,
    /// Whether containers with revocable CPUs get the low weight.
    pub(super) revocable_is_low: bool,
}

impl Controller for Cpu {
    fn name(&self) -> &'static str {
        "cgroups/cpu"
    }

    fn needs(&self) -> [&'static [&'static str]; 2] {
        [&["cpu", "cpuacct"], &["cpu"]]
    }

    fn limit(
        &self,
        group: &Cgroup,
        resources: &[Resource],
        limits: ResourceLimits,
        is_new: bool,
    ) -> Result<(), Error> {
        let Some(cpu) = group.controller_of::<CpuController>() else { return Ok(()) };
        let version = usize::from(group.v2());
        // A preemptible job needs its CPUs most while it saves its work, beside the task that it gives way to.
        let is_job = || {
            group.controller_of::<MemController>().is_some_and(|memory| job::profile(memory.path()).is_some())
        };
        let is_low = self.revocable_is_low
            && resources.iter().any(|resource| resource.name == "cpus" && resource.revocable.is_some())
            && !is_job();
        cpu.set_shares(weight(resources, version, is_low))?;
        let quota = match limits.cpus {
            // -1 removes any previous quota.
            Some(cpus) if cpus.is_infinite() => -1,
            Some(cpus) => ((cpus * PERIOD_MICROS) as i64).max(QUOTA_MIN_MICROS),
            None if self.limits => amount(resources, "cpus", PERIOD_MICROS).max(QUOTA_MIN_MICROS),
            // Remove any quota left from a task that has terminated.
            None => -1,
        };
        if is_new && quota < 0 {
            return Ok(());
        }
        cpu.set_cfs_quota_and_period(Some(quota), Some(PERIOD_MICROS as u64))?;
        Ok(())
    }

    fn usage(&self, files: &CgroupFiles<'_>, usage: &mut ResourceStatistics) {
        let throttled = if files.is_v2 { "throttled_usec" } else { "throttled_time" };
        let names = ["nr_periods", "nr_throttled", throttled, "user_usec", "system_usec"];
        let [periods, n_throttled, throttled, user, system] = files.numbers("cpu", "cpu.stat", names);
        usage.cpus_nr_periods = periods.map(|it| it as u32);
        usage.cpus_nr_throttled = n_throttled.map(|it| it as u32);
        let seconds = |amount: Option<u64>, per_second: f64| amount.map(|it| it as f64 / per_second);
        let [throttled, user, system] = if files.is_v2 {
            [throttled, user, system].map(|micros| seconds(micros, 1e6))
        } else {
            let ticks = files.numbers("cpuacct", "cpuacct.stat", ["user", "system"]);
            let [user, system] = ticks.map(|ticks| seconds(ticks, ticks_per_second()));
            [seconds(throttled, 1e9), user, system]
        };
        usage.cpus_throttled_time_secs = throttled;
        usage.cpus_user_time_secs = user.or(usage.cpus_user_time_secs);
        usage.cpus_system_time_secs = system.or(usage.cpus_system_time_secs);
    }
}

/// Returns the CPU weight. `version` is 0 for cgroups v1 and 1 for v2.
fn weight(resources: &[Resource], version: usize, is_low: bool) -> u64 {
    let of_one = if is_low { LOW_WEIGHTS[version] } else { WEIGHTS[version] };
    amount(resources, "cpus", of_one).clamp(WEIGHT_MIN[version], WEIGHT_MAX[version]) as u64
}

#[cfg(test)]
mod tests {
    use mesos_api::v1::value::Scalar;

    use super::*;

    #[test]
    fn the_weight_stays_in_the_range_of_the_kernel() {
        let cpus =
            |value| [Resource { name: "cpus".into(), scalar: Some(Scalar { value }), ..Resource::default() }];
        assert_eq!([0.001, 2.0, 128.0].map(|it| weight(&cpus(it), 1, false)), [1, 200, 10_000]);
    }
}
