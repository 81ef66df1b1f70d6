//! Polls the asynchronous tasks of simulated nodes.

use std::sync::{Arc, Weak};
use std::task::{Context, Wake, Waker};
use std::time::Duration;

use parking_lot::Mutex;

use super::world::World;
use crate::actor::hosting::Task;

/// A task of one incarnation of a node. It is never polled after a crash.
pub(super) struct SimTask {
    world: Weak<World>,
    node: usize,
    incarnation: u64,
    task: Mutex<Option<Task>>,
}

impl SimTask {
    pub(super) fn new(world: Weak<World>, node: usize, incarnation: u64, task: Task) -> Arc<SimTask> {
        Arc::new(SimTask { world, node, incarnation, task: Mutex::new(Some(task)) })
    }

    pub(super) fn poll(self: Arc<Self>) {
        // Taken out of the lock, because polling the task may wake it at once.
        let Some(mut task) = self.task.lock().take() else { return };
        let waker = Waker::from(self.clone());
        if task.as_mut().poll(&mut Context::from_waker(&waker)).is_pending() {
            *self.task.lock() = Some(task);
        }
    }
}

impl Wake for SimTask {
    fn wake(self: Arc<Self>) {
        // Not polled here, but as an event of its own, so that the order depends only on the seed.
        if let Some(world) = self.world.upgrade() {
            let (node, incarnation) = (self.node, self.incarnation);
            let weak = self.world.clone();
            let run = move || {
                if let Some(world) = weak.upgrade() {
                    world.on_node(node, incarnation, Box::new(move || self.poll()));
                }
            };
            world.schedule(Duration::ZERO, Box::new(run));
        }
    }
}
