//! Measures how long a process waits for its turn on a busy node, as heartbeats and pings would.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use libprocess::{Context, Id, Node, Process, Runtime, Time};

use super::Result;

const INTERVAL: Duration = Duration::from_millis(10);

/// Asks for a turn at each interval.
struct Probe {
    last: Option<Time>,
    longest_ns: Arc<AtomicU64>,
}

impl Probe {
    fn turn(&mut self, ctx: &mut Context<Self>) {
        let now = ctx.now();
        if let Some(last) = self.last.replace(now) {
            let nanos = u64::try_from((now - last).as_nanos()).unwrap_or(u64::MAX);
            self.longest_ns.fetch_max(nanos, Ordering::Relaxed);
        }
        ctx.delay(INTERVAL, Self::turn);
    }
}

impl Process for Probe {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        self.turn(ctx);
    }
}

/// A process on each worker of a node that asks for a turn every 10 ms.
pub struct Turns(Vec<Arc<AtomicU64>>);

impl Turns {
    /// Starts the processes on the workers of `runtime`.
    pub fn start(node: &Node, runtime: &Runtime) -> Result<Turns> {
        let mut all = Vec::new();
        for worker in 0..runtime.n_workers() {
            let longest_ns = Arc::new(AtomicU64::new(0));
            let probe = Probe { last: None, longest_ns: longest_ns.clone() };
            node.spawn_on(worker, Id::prefix("turns"), probe)?;
            all.push(longest_ns);
        }
        Ok(Turns(all))
    }

    /// The longest time between two turns since the last call, in milliseconds.
    pub fn longest_ms(&self) -> f64 {
        self.0.iter().map(|longest_ns| longest_ns.swap(0, Ordering::Relaxed) as f64 / 1e6).fold(0.0, f64::max)
    }
}
