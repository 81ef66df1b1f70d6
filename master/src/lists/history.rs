//! Cluster usage over the last 15 minutes, sampled every 5 seconds.

use std::collections::VecDeque;
use std::time::Duration;

use mesos_api::v1::TaskState;
use mesos_api::views;

use super::ViewSnapshot;
use super::summary::{n_unreachable_tasks, task_counts};

/// The sampling interval.
pub(super) const INTERVAL: Duration = Duration::from_secs(5);
const POINTS_MAX: usize = 181;
/// Samples per minute.
const POINTS_PER_MINUTE: usize = 12;

/// One sample of the cluster.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Point {
    /// Unix time in seconds.
    at: f64,
    /// The used fraction of each resource, from 0 to 1.
    used: [f64; 4],
    running: usize,
    staging: usize,
    unreachable: usize,
    /// Tasks that have failed since the master started.
    failed: i64,
}

impl Point {
    pub(super) fn of(seen: &ViewSnapshot) -> Point {
        let (counts, n_disconnected) = task_counts(&seen.snapshot);
        let tasks = |state: TaskState| counts.get(&state).copied().unwrap_or_default();
        let (sums, both) = (&seen.snapshot.sums, |[plain, revocable]: [i128; 2]| (plain + revocable) as f64);
        let part = |n: usize| both(sums.used[n]) / both(sums.total[n]).max(1.0);
        Point {
            at: seen.now,
            used: std::array::from_fn(|n| (part(n) * 1e4).round() / 1e4),
            running: tasks(TaskState::TaskRunning),
            staging: tasks(TaskState::TaskStaging) + tasks(TaskState::TaskStarting),
            unreachable: n_unreachable_tasks(&seen.snapshot) + n_disconnected,
            failed: seen.snapshot.n_failed,
        }
    }
}

#[derive(Debug, Clone, Default)]
pub(super) struct History(VecDeque<Point>);

impl History {
    pub(super) fn push(&mut self, point: Point) {
        self.0.push_back(point);
        if self.0.len() > POINTS_MAX {
            self.0.pop_front();
        }
    }

    /// The JSON body of `/views/history`, with one array per time series.
    pub(super) fn document(&self) -> Vec<u8> {
        let used = |n: usize| self.0.iter().map(|point| point.used[n]).collect::<Vec<_>>();
        let counts = |of: fn(&Point) -> usize| self.0.iter().map(of).collect::<Vec<_>>();
        let failed = |n: usize| self.0[n].failed - self.0[n.saturating_sub(POINTS_PER_MINUTE)].failed;
        let [cpus, mem, disk, gpus] = std::array::from_fn(used);
        mesos_api::json::to_vec(&views::History {
            interval: INTERVAL.as_secs(),
            until: self.0.back().map(|point| point.at),
            cpus,
            mem,
            disk,
            gpus,
            running: counts(|point| point.running),
            staging: counts(|point| point.staging),
            unreachable: counts(|point| point.unreachable),
            failed_per_minute: (0..self.0.len()).map(failed).collect(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn history_covers_fifteen_minutes() {
        let mut history = History::default();
        for n in 0..1000 {
            let used = [n as f64 / 1000.0; 4];
            let failed = i64::from(n / 10);
            history.push(Point {
                at: 5.0 * f64::from(n),
                used,
                running: 7,
                staging: 0,
                unreachable: 1,
                failed,
            });
        }
        let document: serde_json::Value = serde_json::from_slice(&history.document()).unwrap();
        let (cpus, failed) = (document["cpus"].as_array().unwrap(), &document["failed_per_minute"]);
        assert_eq!((cpus.len(), cpus[0].as_f64(), cpus[180].as_f64()), (181, Some(0.819), Some(0.999)));
        assert_eq!((failed[0].as_i64(), failed[180].as_i64()), (Some(0), Some(1)));
        assert_eq!(document["until"], 4995.0);
    }
}
