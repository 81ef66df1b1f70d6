//! Samples what each executor's container uses, for the history and for the metrics of services. See [`mesos_api::usage`].

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use libprocess::Context;
use libprocess::metrics::{GaugeSet, segment};
use mesos_api::usage::{HISTORY_SECS, INTERVAL_SECS, Sample};
use mesos_api::v1::{ContainerId, ExecutorId, FrameworkId};
use mesos_containerizer::isolators::Usage;

use super::Agent;
use super::ownership::user_of;

/// The most executors that have terminated, and still have a history.
const ENDED_MAX: usize = 500;

/// The history of one container.
pub(crate) struct Series {
    container: ContainerId,
    /// Who may see it.
    pub(crate) user: String,
    /// Oldest first.
    pub(crate) samples: VecDeque<Sample>,
    /// The container's CPU time at its last measurement, and the monotonic clock. Both are in seconds.
    reading: (f64, f64),
}

#[derive(Default)]
pub(crate) struct UsageHistory {
    gauges: GaugeSet,
    pub(crate) series: BTreeMap<(FrameworkId, ExecutorId), Series>,
}

/// A container that is about to be measured.
struct Measured {
    executor: (FrameworkId, ExecutorId),
    container: ContainerId,
    user: String,
    /// The start of the names of its metrics.
    prefix: Option<String>,
}

impl UsageHistory {
    /// Adds a sample of each container, and returns the metrics. `time` is in Unix seconds, and `now` on the monotonic clock.
    fn record(
        &mut self,
        all: impl Iterator<Item = (Measured, Usage)>,
        time: u64,
        now: f64,
    ) -> BTreeMap<String, f64> {
        let mut sums = BTreeMap::new();
        for (
            Measured { executor, container, user, prefix },
            Usage { statistics, busy_gpus, gpu_memory, .. },
        ) in all
        {
            let cpu_secs = statistics.cpus_user_time_secs() + statistics.cpus_system_time_secs();
            let known = self.series.remove(&executor).filter(|it| it.container == container);
            // A new container may be older than the agent, so its first reading is only a baseline.
            let reading = (cpu_secs, now);
            let mut series = known.unwrap_or(Series { container, user, samples: VecDeque::new(), reading });
            let (before, at) = std::mem::replace(&mut series.reading, (cpu_secs, now));
            // Without cgroups, the time of a process that has exited may be missing.
            let (cpus, mem) = (
                (cpu_secs - before).max(0.0) / (now - at).max(1.0),
                (statistics.mem_rss_bytes() >> 20) as f64,
            );
            series.samples.retain(|it| it.time != time);
            series.samples.push_back(Sample {
                time,
                cpus: cpus as f32,
                mem: mem as f32,
                gpus: busy_gpus.map(|it| it as f32),
                gpu_mem: gpu_memory.map(|mib| mib as f32),
            });
            self.series.insert(executor, series);
            let Some(prefix) = prefix else { continue };
            let gpu_mem = gpu_memory.map(|mib| mib as f64);
            for (name, amount) in
                [("cpus", Some(cpus)), ("mem", Some(mem)), ("gpus", busy_gpus), ("gpu_mem", gpu_mem)]
            {
                if let Some(amount) = amount {
                    *sums.entry(format!("{prefix}/{name}_used")).or_default() += amount;
                }
            }
        }
        self.expire(time, now);
        sums
    }

    fn expire(&mut self, time: u64, now: f64) {
        let mut ended = Vec::from_iter(self.series.values().map(|it| it.reading.1).filter(|at| *at < now));
        ended.sort_by(|one, other| other.total_cmp(one));
        let forgotten = ended.get(ENDED_MAX).copied().unwrap_or(f64::MIN);
        self.series.retain(|_, series| {
            // A sample in the future is from before a step of the clock.
            series.samples.retain(|it| it.time <= time && time - it.time < HISTORY_SECS);
            !series.samples.is_empty() && series.reading.1 > forgotten
        });
    }
}

impl Agent {
    pub(super) fn sample_usage_later(&mut self, ctx: &mut Context<Self>) {
        // A timer that has fired a little early must not sample the same interval again.
        let (interval, margin) = (INTERVAL_SECS as f64, 1.0);
        let delay = interval + margin - (ctx.wall_time().as_secs_f64() + margin) % interval;
        ctx.delay(Duration::from_secs_f64(delay), move |agent, ctx| {
            let Some(containerizer) = agent.containerizer() else { return agent.sample_usage_later(ctx) };
            let time = (ctx.wall_time().as_secs_f64() / interval).round() as u64 * INTERVAL_SECS;
            let all = Vec::from_iter(agent.workload.executors().map(|(framework, executor)| {
                let mut labels = executor.launched.values().filter_map(|task| task.labels.as_ref());
                Measured {
                    executor: (executor.framework_id.clone(), executor.id().clone()),
                    container: executor.container_id.clone(),
                    user: user_of(framework, executor).to_owned(),
                    prefix: labels
                        .find_map(mesos_api::usage::workload)
                        .map(|(group, name)| format!("{}{}", group.prefix, segment(name))),
                }
            }));
            let usages = containerizer.usages(all.iter().map(|it| it.container.clone()).collect());
            ctx.then(usages, move |agent, usages, ctx| {
                let running = all
                    .into_iter()
                    .zip(usages.unwrap_or_default())
                    .filter_map(|(it, usage)| Some((it, usage?)));
                let sums = agent.usage.record(running, time, ctx.now().as_secs_f64());
                agent.usage.gauges.replace(&ctx.metrics(), sums);
                agent.sample_usage_later(ctx);
            });
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Records containers by their names and CPU times. Returns the CPUs and the memory of their service.
    fn record(history: &mut UsageHistory, containers: &[(&str, f64)], time: u64) -> Option<[f64; 2]> {
        let measure = |&(id, cpu_secs): &(&str, f64)| {
            let mut usage = Usage::default();
            (usage.statistics.cpus_user_time_secs, usage.statistics.mem_rss_bytes) =
                (Some(cpu_secs), Some(5 << 20));
            let executor = ("f".into(), id.into());
            (
                Measured {
                    executor,
                    container: id.into(),
                    user: String::new(),
                    prefix: Some("web".to_owned()),
                },
                usage,
            )
        };
        let sums = history.record(containers.iter().map(measure), time, time as f64);
        Some([*sums.get("web/cpus_used")?, sums["web/mem_used"]])
    }

    #[test]
    fn a_restart_changes_the_containers_but_not_the_metrics() {
        let mut history = UsageHistory::default();
        assert_eq!(record(&mut history, &[("a", 100.0), ("b", 100.0)], 0), Some([0.0, 10.0]));
        assert_eq!(record(&mut history, &[("a", 115.0), ("b", 107.5)], 15), Some([1.5, 10.0]));
        assert_eq!(record(&mut history, &[("a", 130.0), ("c", 3.75)], 30), Some([1.0, 10.0]));
        assert_eq!(record(&mut history, &[("a", 145.0), ("c", 7.5)], 45), Some([1.25, 10.0]));
    }

    #[test]
    fn the_history_outlasts_a_container_and_is_bounded() {
        let mut history = UsageHistory::default();
        let rounds = (0..2 * HISTORY_SECS).step_by(INTERVAL_SECS as usize);
        rounds.for_each(|time| _ = record(&mut history, &[("long", 0.0), (&time.to_string(), 0.0)], time));
        assert_eq!(
            history.series[&("f".into(), "long".into())].samples.len() as u64,
            HISTORY_SECS / INTERVAL_SECS
        );
        assert_eq!(history.series.len(), 2 + ENDED_MAX);
        record(&mut history, &[], 3 * HISTORY_SECS);
        assert!(history.series.is_empty());
    }
}
