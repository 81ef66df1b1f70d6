//! The last 15 minutes of the cluster, a point every 5 seconds.

use std::collections::VecDeque;
use std::time::Duration;

use api::v1::TaskState;
use web::json::Object;

use super::Seen;
use super::summary::{RESOURCES, n_unreachable_tasks};

/// The time between two points.
pub(super) const INTERVAL: Duration = Duration::from_secs(5);
const POINTS_MAX: usize = 181;
/// The points of a minute.
const MINUTE: usize = 12;

/// The cluster at one moment.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Point {
    /// Seconds since 1970.
    at: f64,
    /// The used part of each resource.
    used: [f64; 4],
    running: usize,
    staging: usize,
    unreachable: usize,
    /// All that have failed since the master started.
    failed: i64,
}

impl Point {
    pub(super) fn of(seen: &Seen) -> Point {
        let tasks = |state: TaskState| seen.snapshot.tasks.get(&state).copied().unwrap_or_default();
        let (sums, both) = (&seen.snapshot.sums, |[plain, revocable]: [i128; 2]| (plain + revocable) as f64);
        let part = |n: usize| both(sums.used[n]) / both(sums.total[n]).max(1.0);
        Point {
            at: seen.now,
            used: std::array::from_fn(|n| (part(n) * 1e4).round() / 1e4),
            running: tasks(TaskState::TaskRunning),
            staging: tasks(TaskState::TaskStaging) + tasks(TaskState::TaskStarting),
            unreachable: n_unreachable_tasks(&seen.snapshot),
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

    /// The document of `/views/history`: a list for each line.
    pub(super) fn document(&self) -> Vec<u8> {
        let mut out = Vec::new();
        let mut object = Object::new(&mut out);
        object.serialize("interval", &INTERVAL.as_secs());
        object.optional("until", self.0.back().map(|point| &point.at));
        for (n, name) in RESOURCES.into_iter().enumerate() {
            object.serialize(name, &self.0.iter().map(|point| point.used[n]).collect::<Vec<_>>());
        }
        let counts = |of: fn(&Point) -> usize| self.0.iter().map(of).collect::<Vec<_>>();
        object.serialize("running", &counts(|point| point.running));
        object.serialize("staging", &counts(|point| point.staging));
        object.serialize("unreachable", &counts(|point| point.unreachable));
        let failed = |n: usize| self.0[n].failed - self.0[n.saturating_sub(MINUTE)].failed;
        object.serialize("failed_per_minute", &(0..self.0.len()).map(failed).collect::<Vec<_>>());
        object.end();
        out
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quarter_of_an_hour_is_kept() {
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
