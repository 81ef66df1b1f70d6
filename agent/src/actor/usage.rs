//! Publishes what the tasks of each service and queue role use on this machine. See [`mesos_api::usage`].

use std::collections::BTreeMap;
use std::time::Duration;

use libprocess::Context;
use libprocess::metrics::{GaugeSet, segment};
use mesos_api::v1::{ContainerId, ResourceStatistics};

use super::Agent;

/// The usual scrape interval of Prometheus.
const INTERVAL: Duration = Duration::from_secs(15);

/// A container's CPU time in seconds, and when it was read on the same scale.
type Reading = (f64, f64);

#[derive(Default)]
pub(super) struct UsageMetrics {
    gauges: GaugeSet,
    previous: BTreeMap<ContainerId, Reading>,
}

impl UsageMetrics {
    /// Sums up the containers, each with the start of its metrics' names. `now` is in seconds.
    fn sum(
        &mut self,
        containers: impl Iterator<Item = ((ContainerId, String), Box<ResourceStatistics>)>,
        now: f64,
    ) -> BTreeMap<String, f64> {
        let (previous, mut sums) = (std::mem::take(&mut self.previous), BTreeMap::new());
        for ((id, prefix), statistics) in containers {
            let cpu_secs = statistics.cpus_user_time_secs() + statistics.cpus_system_time_secs();
            // Without cgroups, the time of a process that has exited may be missing.
            let cpus =
                previous.get(&id).map_or(0.0, |(before, at)| (cpu_secs - before).max(0.0) / (now - at));
            *sums.entry(format!("{prefix}/cpus_used")).or_default() += cpus;
            *sums.entry(format!("{prefix}/mem_used")).or_default() +=
                (statistics.mem_rss_bytes() >> 20) as f64;
            self.previous.insert(id, (cpu_secs, now));
        }
        sums
    }
}

impl Agent {
    pub(super) fn publish_usage_later(&mut self, ctx: &mut Context<Self>) {
        ctx.delay(INTERVAL, |agent, ctx| {
            let Some(containerizer) = agent.containerizer() else { return };
            let named = agent.workload.executors().filter_map(|(_, executor)| {
                let mut labels = executor.launched.values().filter_map(|task| task.labels.as_ref());
                let (group, name) = labels.find_map(mesos_api::usage::workload)?;
                Some((executor.container_id.clone(), format!("{}{}", group.prefix, segment(name))))
            });
            let named = Vec::from_iter(named);
            let usages = containerizer.usages(named.iter().map(|(id, _)| id.clone()).collect());
            ctx.then(usages, |agent, usages, ctx| {
                let all = named.into_iter().zip(usages.unwrap_or_default());
                let running = all.filter_map(|(named, usage)| Some((named, usage?.statistics)));
                let sums = agent.usage.sum(running, ctx.now().as_secs_f64());
                agent.usage.gauges.replace(&ctx.metrics(), sums);
                agent.publish_usage_later(ctx);
            });
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restart_changes_the_containers_but_not_the_series() {
        let mut metrics = UsageMetrics::default();
        let mut sum = |containers: &[(&str, f64)], now| {
            let sample = |(id, cpu_secs): &(&str, f64)| {
                let statistics = ResourceStatistics {
                    cpus_user_time_secs: Some(*cpu_secs),
                    mem_rss_bytes: Some(5 << 20),
                    ..Default::default()
                };
                ((ContainerId::from(*id), "web".to_owned()), Box::new(statistics))
            };
            let sums = metrics.sum(containers.iter().map(sample), now);
            [sums["web/cpus_used"], sums["web/mem_used"]]
        };
        assert_eq!(sum(&[("a", 100.0), ("b", 100.0)], 0.0), [0.0, 10.0]);
        assert_eq!(sum(&[("a", 110.0), ("b", 105.0)], 10.0), [1.5, 10.0]);
        assert_eq!(sum(&[("a", 120.0), ("c", 1.0)], 20.0), [1.0, 10.0]);
    }
}
