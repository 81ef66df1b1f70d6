//! The disk of a simulated machine. Each operation has two steps, and a crash can fall before, between or after them.

use std::io;
use std::sync::{Arc, Weak};

use rand::RngExt as _;

use super::world::{State, World};
use crate::actor::hosting::Environment;
use crate::future::{Future, Promise};
use crate::state::Disk;

/// The view that one incarnation of a node has of its machine's files.
pub(super) struct SimDisk {
    pub(super) world: Weak<World>,
    pub(super) node: usize,
    pub(super) environment: Arc<dyn Environment>,
}

impl SimDisk {
    /// Runs `first` and then `second`, each after the latency of blocking work.
    fn in_two_steps<T: Send + 'static>(
        &self,
        first: impl FnOnce(&mut State, usize) + Send + 'static,
        second: impl FnOnce(&mut State, usize) -> T + Send + 'static,
    ) -> Future<T> {
        let (promise, future) = Promise::new();
        let (world, node, environment) = (self.world.clone(), self.node, self.environment.clone());
        self.environment.blocking(Box::new(move || {
            let Some(alive) = world.upgrade() else { return };
            first(&mut alive.state.lock(), node);
            environment.blocking(Box::new(move || {
                let result = world.upgrade().map(|world| second(&mut world.state.lock(), node));
                result.into_iter().zip([promise]).for_each(|(result, promise)| promise.set(result));
            }));
        }));
        future
    }
}

impl Disk for SimDisk {
    fn lock(&self, name: String) -> Future<io::Result<Box<dyn Send>>> {
        let (promise, future) = Promise::new();
        let Some(world) = self.world.upgrade() else { return future };
        let lock = world.state.lock().machine(self.node).locks.entry(name).or_default().clone();
        let locked = async move { promise.set(Ok(Box::new(lock.lock_owned().await) as Box<dyn Send>)) };
        self.environment.spawn_task(Box::pin(locked));
        future
    }

    fn read(&self, name: String) -> Future<io::Result<Vec<u8>>> {
        self.in_two_steps(
            |_, _| {},
            move |state, node| {
                state.machine(node).files.get(&name).cloned().ok_or(io::ErrorKind::NotFound.into())
            },
        )
    }

    fn write(&self, name: String, content: Vec<u8>) -> Future<io::Result<()>> {
        let (torn_name, mut torn) = (name.clone(), content.clone());
        self.in_two_steps(
            // The length has reached the disk, but only a part of the data.
            move |state, node| {
                let n_written = state.rng.random_range(0..=torn.len());
                torn[n_written..].fill(0);
                state.machine(node).files.insert(torn_name, torn);
            },
            move |state, node| {
                state.machine(node).files.insert(name, content);
                Ok(())
            },
        )
    }

    fn rename(&self, from: String, to: String) -> Future<io::Result<()>> {
        let rename = move |state: &mut State, node| {
            let files = &mut state.machine(node).files;
            if let Some(content) = files.remove(&from) {
                files.insert(to, content);
            }
        };
        self.in_two_steps(rename, |_, _| Ok(()))
    }
}
