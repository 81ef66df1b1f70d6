//! The queue's gauges among the master's metrics. See `docs/monitoring/README.md`.

use std::fmt;
use std::time::Duration;

use libprocess::Metrics;

use super::{Calls, JobScheduler, Settings};
use crate::queue::Totals;

/// Counting visits every active job, so it is not done for each change or scrape.
const INTERVAL: Duration = Duration::from_secs(10);

/// The `batch/*` gauges. They are 0 while the master does not lead.
#[derive(Clone)]
pub struct QueueMetrics(Metrics);

impl QueueMetrics {
    /// Adds the gauges to `metrics`.
    pub fn new(metrics: Metrics) -> QueueMetrics {
        let gauges = QueueMetrics(metrics);
        gauges.set(Totals::default());
        gauges
    }

    fn set(&self, Totals { jobs, running, ready, blocked }: Totals) {
        self.0.gauge("batch/jobs_active").set(jobs as f64);
        self.0.gauge("batch/tasks_running").set(running as f64);
        self.0.gauge("batch/tasks_ready").set(ready as f64);
        self.0.gauge("batch/tasks_blocked").set(blocked as f64);
    }
}

impl fmt::Debug for QueueMetrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("QueueMetrics").finish_non_exhaustive()
    }
}

pub(super) fn reset(settings: &Settings) {
    if let Some(metrics) = &settings.metrics {
        metrics.set(Totals::default());
    }
}

impl JobScheduler {
    pub(super) fn publish_metrics(&mut self, calls: &mut Calls<'_>) {
        let now = self.now(calls);
        if let Some(metrics) = &self.settings.metrics {
            metrics.set(self.queue.totals(now));
            calls.after(INTERVAL, Self::publish_metrics);
        }
    }
}
