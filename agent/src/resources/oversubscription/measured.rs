//! The `measured` estimator: offers the allocated CPUs that tasks left unused during a sliding window.
//!
//! Memory is not oversubscribed. A task gets its CPUs back immediately, but memory that another task has
//! filled is freed only when that task exits.

use std::collections::{BTreeMap, VecDeque};

use mesos_api::flag::Duration;
use mesos_api::resources::{Entry, Name, Resources, Scalar, Value};
use mesos_api::v1::ContainerId;

use super::{ConfigError, Estimate, Estimator, Observation, Parameters, revocable};

const DEFAULT_MARGIN: f64 = 0.2;
const DEFAULT_WINDOW: std::time::Duration = std::time::Duration::from_mins(5);

pub(super) struct Measured {
    /// The fraction of its CPUs that a container keeps even when idle.
    margin: f64,
    window: Duration,
    usages: BTreeMap<ContainerId, Usage>,
}

impl Measured {
    pub(super) fn new(parameters: &mut Parameters<'_>) -> Result<Measured, ConfigError> {
        Ok(Measured {
            margin: parameters.number("margin", 0.0, 1.0)?.unwrap_or(DEFAULT_MARGIN),
            window: parameters.take("window")?.unwrap_or(Duration(DEFAULT_WINDOW)),
            usages: BTreeMap::new(),
        })
    }
}

/// Samples of one container as (timestamp, cumulative CPU time) in seconds, oldest first.
#[derive(Default)]
struct Usage(VecDeque<(f64, f64)>);

impl Usage {
    /// Adds a sample of the CPU time `used`, and drops the samples that the last `window` seconds do not need.
    fn record(&mut self, used: f64, now: f64, window: f64) {
        let looks = &mut self.0;
        if looks.back().is_some_and(|(_, before)| *before > used) {
            // The counter went backwards: `posix/cpu` sums only running processes, and some have exited.
            looks.clear();
        }
        if looks.back().is_none_or(|(last, _)| *last < now) {
            looks.push_back((now, used));
        }
        while looks.get(1).is_some_and(|(at, _)| now - at >= window) {
            looks.pop_front();
        }
    }

    /// Returns the container's peak CPU usage between consecutive samples in the last `window` seconds, or
    /// `None` if it has not been sampled for that long.
    fn peak(&self, now: f64, window: f64) -> Option<f64> {
        let looks = &self.0;
        looks.front().filter(|(at, _)| now - at >= window)?;
        let pairs = looks.iter().zip(looks.iter().skip(1));
        Some(pairs.map(|(before, after)| (after.1 - before.1) / (after.0 - before.0)).fold(0.0, f64::max))
    }
}

impl Estimator for Measured {
    fn estimate(&mut self, seen: &Observation) -> Estimate {
        let mut before = std::mem::take(&mut self.usages);
        let (mut has, mut used, mut unused, mut n_unknown) = (0.0, 0.0, 0.0, 0);
        for container in seen.containers.iter().filter(|it| !it.is_revocable()) {
            let mut usage = before.remove(&container.id).unwrap_or_default();
            let window = self.window.as_secs_f64();
            let peak = container.cpu_secs.and_then(|used| {
                usage.record(used, seen.now, window);
                usage.peak(seen.now, window)
            });
            self.usages.insert(container.id.clone(), usage);
            let cpus = container.resources.cpus().to_f64();
            n_unknown += u32::from(peak.is_none());
            has += cpus;
            used += peak.unwrap_or(cpus);
            unused += (cpus * (1.0 - self.margin) - peak.unwrap_or(cpus)).max(0.0);
        }
        // Round down to 0.1 CPU, because the master rescinds offers whenever the estimate changes.
        let tenths = (unused * 10.0 + 1e-6) as u64;
        let cpus = Value::Scalar(Scalar::from_thousandths(tenths * 100));
        let all = Resources::from_iter([Entry::new(Name::CPUS, cpus)]);
        let mut why = format!(
            "tasks have {has:.1} cpus, used at most {used:.1} of them in {}, and keep {:.0}% in any case",
            self.window,
            self.margin * 100.0
        );
        if n_unknown > 0 {
            let n = self.usages.len();
            why += &format!("; {n_unknown} of {n} containers were not measured for that long, and keep all");
        }
        Estimate { resources: revocable(&all) - &seen.revocable(), why }
    }
}

#[cfg(test)]
mod tests {
    use super::super::ObservedContainer;
    use super::super::testing::container;
    use super::*;

    #[test]
    fn cpus_unused_for_a_window_are_offered_as_revocable() {
        let (_, mut parameters) = Parameters::parse("measured:margin=0.25,window=20secs").unwrap();
        let mut measured = Measured::new(&mut parameters).unwrap();
        let mut at = |now, cpu_secs, others: Vec<ObservedContainer>| {
            let web = ObservedContainer { cpu_secs, ..container("web", "cpus:4", "") };
            let containers = std::iter::once(web).chain(others).collect();
            let estimate = measured.estimate(&Observation { now, containers, ..Observation::default() });
            (estimate.resources.cpus().to_f64(), estimate.why)
        };
        // The container is new.
        assert_eq!(at(0.0, Some(0.0), vec![]).0, 0.0);
        assert_eq!(at(10.0, Some(5.0), vec![]).0, 0.0);
        // It used 0.5 CPU, then 1 CPU, and keeps 1 CPU as its margin.
        let (cpus, why) = at(20.0, Some(15.0), vec![]);
        assert_eq!(cpus, 2.0);
        assert_eq!(why, "tasks have 4.0 cpus, used at most 1.0 of them in 20secs, and keep 25% in any case");
        // A revocable task uses part of the estimate. A new task contributes nothing.
        let guest = ObservedContainer { cpu_secs: Some(9.0), ..container("guest", "mem:9", "cpus:1.5") };
        let new = ObservedContainer { cpu_secs: Some(9.0), ..container("new", "cpus:8", "") };
        let (cpus, why) = at(30.0, Some(15.0), vec![guest, new]);
        assert_eq!(cpus, 0.5);
        assert!(why.ends_with("; 1 of 2 containers were not measured for that long, and keep all"), "{why}");
        // It uses all its CPUs again, then goes idle.
        assert_eq!(at(40.0, Some(55.0), vec![]).0, 0.0);
        assert_eq!(at(50.0, Some(55.0), vec![]).0, 0.0);
        assert_eq!(at(60.0, Some(55.0), vec![]).0, 3.0);
        // One of its processes has exited.
        assert_eq!(at(70.0, Some(1.0), vec![]).0, 0.0);
        // No isolator measures it.
        assert_eq!(at(90.0, None, vec![]).0, 0.0);
    }
}
