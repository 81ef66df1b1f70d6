//! Measures the scheduling delay that heartbeats and pings would see on a busy node.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use libprocess::{Context, Id, Node, Process, Runtime, Time};

use super::Result;

const INTERVAL: Duration = Duration::from_millis(10);

/// Runs on a timer and records the longest gap between ticks.
struct Probe {
    last: Option<Time>,
    longest_ns: Arc<AtomicU64>,
}

impl Probe {
    fn tick(&mut self, ctx: &mut Context<Self>) {
        let now = ctx.now();
        if let Some(last) = self.last.replace(now) {
            let nanos = u64::try_from((now - last).as_nanos()).unwrap_or(u64::MAX);
            self.longest_ns.fetch_max(nanos, Ordering::Relaxed);
        }
        ctx.delay(INTERVAL, Self::tick);
    }
}

impl Process for Probe {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        self.tick(ctx);
    }
}

/// One probe on each worker of a node, each ticking every 10 ms.
pub struct SchedulingProbes(Vec<Arc<AtomicU64>>);

impl SchedulingProbes {
    /// Spawns a probe on every worker of `runtime`.
    pub fn start(node: &Node, runtime: &Runtime) -> Result<SchedulingProbes> {
        let mut all = Vec::new();
        for worker in 0..runtime.n_workers() {
            let longest_ns = Arc::new(AtomicU64::new(0));
            let probe = Probe { last: None, longest_ns: longest_ns.clone() };
            node.spawn_on(worker, Id::prefix("turns"), probe)?;
            all.push(longest_ns);
        }
        Ok(SchedulingProbes(all))
    }

    /// Returns the longest gap between two ticks since the last call, in milliseconds.
    pub fn longest_ms(&self) -> f64 {
        self.0.iter().map(|longest_ns| longest_ns.swap(0, Ordering::Relaxed) as f64 / 1e6).fold(0.0, f64::max)
    }
}
