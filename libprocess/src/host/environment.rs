//! The [`Environment`] of a node on the real host.

use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use rand::RngExt as _;

use super::runtime::Runtime;
use super::worker;
use crate::actor::hosting::{Arena, Environment, SubprocessRun, Task};
use crate::actor::upid::Upid;
use crate::base::clock::{ClockInner, Owner, Stalls, Timer, TimerTable};
use crate::base::entropy::os_rng;
use crate::base::time::Time;
use crate::future::Promise;
use crate::os::children;
use crate::os::subprocess::{self, Subprocess};

pub(crate) struct RealEnvironment {
    pub(crate) clock: Arc<ClockInner>,
    pub(crate) runtime: Runtime,
}

impl Environment for RealEnvironment {
    fn now(&self) -> Time {
        self.clock.now()
    }

    fn wall_time(&self) -> Time {
        self.clock.wall_time()
    }

    fn stalls(&self) -> Stalls {
        // A blocked worker has not read its connections either.
        let (stalls, blocked) = (self.clock.stalls(), worker::blocked());
        let unblocked = blocked.last_end.map(|end| self.clock.time_at(end));
        Stalls { total: stalls.total + blocked.total, last_end: stalls.last_end.max(unblocked) }
    }

    fn schedule(&self, after: Duration, owner: Option<Owner>, thunk: Box<dyn FnOnce() + Send>) -> Timer {
        self.clock.schedule(after, owner, thunk)
    }

    fn timer_table(&self) -> Weak<Mutex<TimerTable>> {
        self.clock.timer_table()
    }

    fn cancel_timers(&self) {
        self.clock.stop();
    }

    #[allow(clippy::disallowed_methods)]
    fn seed(&self, _: &Upid) -> u64 {
        os_rng().random()
    }

    fn blocking(&self, work: Box<dyn FnOnce() + Send>) {
        self.runtime.blocking(work);
    }

    fn spawn_task(&self, task: Task) {
        // A process's tasks run on its own thread, so none is being polled when it exits.
        if worker::is_worker_thread() {
            drop(tokio::spawn(task));
        } else {
            self.runtime.control().spawn(task);
        }
    }

    fn subprocess(&self, subprocess: Subprocess) -> SubprocessRun {
        Box::pin(subprocess::run(subprocess))
    }

    fn dedicated_arena(&self, name: &str) -> std::io::Result<Option<Arc<dyn Arena>>> {
        Ok(Some(self.runtime.dedicated_worker(name).map_err(std::io::Error::other)?))
    }

    fn reap(&self, os_pid: u32, promise: Promise<Option<i32>>) {
        children::reap(os_pid, promise, |watch| {
            self.runtime.control().spawn(watch.run());
        });
    }
}
