//! The runtime: the threads that run processes on the real host.

use std::collections::BTreeMap;
use std::mem::ManuallyDrop;
use std::sync::{Arc, OnceLock, mpsc};

use actix_rt::{Arbiter, ArbiterHandle, System, SystemRunner};
use parking_lot::Mutex;

use super::worker::{Worker, WorkerShared};
use crate::future::{Abandoned, Future};

/// A set of arbiters. Each is a thread with an event loop and one worker. All nodes can share one runtime, and most
/// programs use only the [global](Runtime::global) one.
#[derive(Clone)]
pub struct Runtime(Arc<Inner>);

struct Inner {
    arbiters: Vec<ArbiterHandle>,
    workers: Vec<Arc<WorkerShared>>,
    blocking: tokio::runtime::Handle,
    /// Workers that run only the processes that ask for them, by name.
    dedicated: Mutex<BTreeMap<&'static str, Arc<WorkerShared>>>,
}

/// A thread could not be started.
#[derive(Debug, thiserror::Error)]
#[error("could not start the threads that run processes")]
pub struct RuntimeError(#[from] std::io::Error);

impl Runtime {
    /// A runtime with `n_workers` workers, at least one.
    pub fn new(n_workers: usize) -> Result<Runtime, RuntimeError> {
        Runtime::start("libprocess-0", n_workers.clamp(1, 1024))
    }

    fn start(first_thread: &str, n_workers: usize) -> Result<Runtime, RuntimeError> {
        let (sender, receiver) = mpsc::channel();
        std::thread::Builder::new().name(first_thread.to_owned()).spawn(move || {
            let system = System::new();
            if sender.send(Runtime::of(&system, n_workers)).is_ok() {
                // Runs until the program ends, because processes may use the arbiters until then.
                let _ = system.run();
            }
        })?;
        receiver
            .recv()
            .map_err(|_| RuntimeError(std::io::Error::other("the first thread ended during its start")))
    }

    /// Runs processes on this thread, until the future that `start` returns is settled. For small programs that run many
    /// times: every other thread costs time and memory.
    pub fn on_this_thread<T, E>(
        start: impl FnOnce(Runtime) -> Result<Future<T>, E>,
    ) -> Result<Result<T, Abandoned>, E> {
        // Dropping it would wait for blocking work.
        let system = ManuallyDrop::new(System::new());
        Ok(system.block_on(start(Runtime::of(&system, 1))?))
    }

    fn of(system: &SystemRunner, n_workers: usize) -> Runtime {
        let mut arbiters = vec![System::current().arbiter().clone()];
        arbiters.extend((1..n_workers).map(|_| Arbiter::new().handle()));
        let workers = arbiters.iter().map(Worker::start_on).collect();
        let blocking = system.runtime().tokio_runtime().handle().clone();
        Runtime(Arc::new(Inner { arbiters, workers, blocking, dedicated: Mutex::default() }))
    }

    /// The runtime that all nodes of this program share by default. It has one worker per core, or as many as
    /// `LIBPROCESS_NUM_WORKER_THREADS` says (1 to 1024).
    pub fn global() -> Result<Runtime, RuntimeError> {
        static GLOBAL: OnceLock<Runtime> = OnceLock::new();
        if let Some(runtime) = GLOBAL.get() {
            return Ok(runtime.clone());
        }
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let n_workers = match std::env::var("LIBPROCESS_NUM_WORKER_THREADS") {
            Ok(text) => match text.parse() {
                Ok(n) if (1..=1024).contains(&n) => n,
                _ => {
                    tracing::warn!(
                        "LIBPROCESS_NUM_WORKER_THREADS is `{text}`; it must be a number from 1 to 1024"
                    );
                    cores
                }
            },
            Err(_) => cores,
        };
        let runtime = Runtime::new(n_workers)?;
        Ok(GLOBAL.get_or_init(|| runtime).clone())
    }

    /// The number of workers.
    pub fn n_workers(&self) -> usize {
        self.0.workers.len()
    }

    pub(crate) fn workers(&self) -> &[Arc<WorkerShared>] {
        &self.0.workers
    }

    /// The worker with this name. Its thread starts at the first call, and runs until the program exits.
    pub(crate) fn dedicated_worker(&self, name: &'static str) -> Result<Arc<WorkerShared>, RuntimeError> {
        let mut dedicated = self.0.dedicated.lock();
        if let Some(worker) = dedicated.get(name) {
            return Ok(worker.clone());
        }
        let worker = Runtime::start(name, 1)?.workers()[0].clone();
        dedicated.insert(name, worker.clone());
        Ok(worker)
    }

    /// The shared and the dedicated workers.
    pub(crate) fn all_workers(&self) -> Vec<Arc<WorkerShared>> {
        self.0.workers.iter().chain(self.0.dedicated.lock().values()).cloned().collect()
    }

    pub(crate) fn arbiter(&self, index: usize) -> &ArbiterHandle {
        &self.0.arbiters[index % self.0.arbiters.len()]
    }

    pub(crate) fn blocking(&self, work: Box<dyn FnOnce() + Send>) {
        drop(self.0.blocking.spawn_blocking(work));
    }
}
