//! The simulation's `Arena` and `Environment`: one node's processes, and its clock, timers and work.

use std::io;
use std::sync::{Arc, Weak};
use std::task::Wake;
use std::time::Duration;

use parking_lot::Mutex;

use super::tasks::SimTask;
use super::world::World;
use crate::actor::cell::Cell;
use crate::actor::event::Event;
use crate::actor::hosting::{Arena, Environment, QueueReader, SubprocessRun, Task};
use crate::actor::instance::Instance;
use crate::actor::upid::Upid;
use crate::base::clock::{Owner, Stalls, Timer, TimerTable};
use crate::base::time::Time;
use crate::future::Promise;
use crate::os::subprocess::Subprocess;

/// Holds the processes of a node. Weak, because a reference to a process can outlive the world.
pub(super) struct SimArena {
    pub(super) world: Weak<World>,
    pub(super) node: usize,
}

impl Arena for SimArena {
    fn reserve(&self) -> u64 {
        self.world.upgrade().map_or(0, |world| world.reserve(self.node))
    }

    fn adopt(&self, key: u64, instance: Box<Instance>) {
        if let Some(world) = self.world.upgrade() {
            world.adopt(key, Cell::new(instance));
        }
    }

    fn post(&self, key: u64, event: Event) {
        if let Some(world) = self.world.upgrade() {
            world.post(key, event);
        }
    }

    fn read_queue(&self, key: u64, read: QueueReader) {
        if let Some(world) = self.world.upgrade() {
            world.read_queue(key, read)();
        }
    }
}

/// The environment of one incarnation of a simulated node, from start to crash. Work pending at the crash
/// never runs.
pub(super) struct SimEnvironment {
    pub(super) world: Weak<World>,
    pub(super) node: usize,
    pub(super) incarnation: u64,
}

impl Environment for SimEnvironment {
    fn now(&self) -> Time {
        self.world.upgrade().map_or(Time::EPOCH, |world| world.clock(self.node))
    }

    fn wall_time(&self) -> Time {
        self.world.upgrade().map_or(Time::EPOCH, |world| world.wall_time(self.node))
    }

    fn stalls(&self) -> Stalls {
        self.world.upgrade().map_or_else(Stalls::default, |world| world.stalls(self.node))
    }

    fn schedule(&self, after: Duration, owner: Option<Owner>, thunk: Box<dyn FnOnce() + Send>) -> Timer {
        let Some(world) = self.world.upgrade() else { return Timer::never() };
        let (weak, node, incarnation) = (self.world.clone(), self.node, self.incarnation);
        let due = move || {
            if let Some(world) = weak.upgrade() {
                world.on_node(node, incarnation, thunk);
            }
        };
        world.schedule_for(owner, world.world_duration(node, after), Box::new(due))
    }

    fn timer_table(&self) -> Weak<Mutex<TimerTable>> {
        self.world.upgrade().map_or_else(Weak::new, |world| Arc::downgrade(&world.timers))
    }

    fn seed(&self, upid: &Upid) -> u64 {
        self.world.upgrade().map_or(0, |world| world.process_seed(self.incarnation, upid))
    }

    fn blocking(&self, work: Box<dyn FnOnce() + Send>) {
        if let Some(world) = self.world.upgrade() {
            world.blocking(self.node, self.incarnation, work);
        }
    }

    fn spawn_task(&self, task: Task) {
        SimTask::new(self.world.clone(), self.node, self.incarnation, task).wake();
    }

    fn subprocess(&self, subprocess: Subprocess) -> SubprocessRun {
        let (promise, output) = Promise::new();
        let run = self.world.upgrade().and_then(|world| world.state.lock().subprocesses.clone());
        self.blocking(Box::new(move || {
            let unsupported = "a simulation runs no programs; call `Simulation::set_subprocesses`";
            let unsupported = || Err(io::Error::new(io::ErrorKind::Unsupported, unsupported));
            promise.set(run.map_or_else(unsupported, |run| run(&subprocess)));
        }));
        Box::pin(async { output.await.map_err(io::Error::other)? })
    }

    fn record(&self, line: std::fmt::Arguments<'_>) {
        if let Some(world) = self.world.upgrade() {
            world.state.lock().note(line);
        }
    }

    /// There are no child processes in a simulation.
    fn reap(&self, _: u32, promise: Promise<Option<i32>>) {
        promise.set(None);
    }
}
