//! The runtime: the threads that run processes on the real host.

use std::collections::BTreeMap;
use std::mem::ManuallyDrop;
use std::pin::pin;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock, Weak, mpsc};

use actix_rt::{Arbiter, ArbiterHandle, System, SystemRunner};
use parking_lot::Mutex;
use tokio::signal::unix::{SignalKind, signal};

use super::watchdog;
use super::worker::{Worker, WorkerShared};
use crate::actor::node::NodeInner;
use crate::future::{Future, FutureError, Promise};

/// A pool of arbiters, each a thread with an event loop and one worker. Nodes can share a runtime, and most
/// programs use only the [global](Runtime::global) one.
#[derive(Clone)]
pub struct Runtime(Arc<Inner>);

struct Inner {
    arbiters: Vec<ArbiterHandle>,
    /// Fires timers and accepts connections. It runs no process, so a slow handler cannot block it.
    control: ArbiterHandle,
    nodes: Mutex<Vec<Weak<NodeInner>>>,
    workers: Vec<Arc<WorkerShared>>,
    blocking: tokio::runtime::Handle,
    /// Dedicated workers by name. They run only the processes explicitly spawned on them.
    dedicated: Mutex<BTreeMap<String, Arc<WorkerShared>>>,
}

/// A thread could not be started.
#[derive(Debug, thiserror::Error)]
#[error("could not start the threads that run processes")]
pub struct RuntimeError(#[from] std::io::Error);

impl Runtime {
    /// Creates a runtime with `n_workers` workers, clamped to between 1 and 1024.
    ///
    /// # Errors
    ///
    /// Fails if the first thread cannot be started.
    pub fn new(n_workers: usize) -> Result<Runtime, RuntimeError> {
        let runtime = Runtime::start("libprocess-0", n_workers.clamp(1, 1024), true)?;
        let watched = runtime.clone();
        runtime.control().spawn_fn(|| drop(actix_rt::spawn(watchdog::watch(watched))));
        Ok(runtime)
    }

    fn start(
        first_thread: &str,
        n_workers: usize,
        has_control_thread: bool,
    ) -> Result<Runtime, RuntimeError> {
        let (sender, receiver) = mpsc::channel();
        std::thread::Builder::new().name(first_thread.to_owned()).spawn(move || {
            let system = System::new();
            if sender.send(Runtime::of(&system, n_workers, has_control_thread)).is_ok() {
                // Runs until the program exits, because processes may use the arbiters until then.
                let _ = system.run();
            }
        })?;
        receiver
            .recv()
            .map_err(|_| RuntimeError(std::io::Error::other("the first thread exited during startup")))
    }

    /// Runs a single-worker runtime on the current thread until the future returned by `start` is complete.
    /// Intended for small programs with many instances, where each extra thread costs time and memory. A slow handler
    /// delays everything there, including timers, and is not reported.
    ///
    /// # Errors
    ///
    /// The outer error comes from `start`, and the inner error from its future.
    pub fn on_this_thread<T, E>(
        start: impl FnOnce(Runtime) -> Result<Future<T>, E>,
    ) -> Result<Result<T, FutureError>, E> {
        // Dropping it would wait for blocking work.
        let system = ManuallyDrop::new(System::new());
        Ok(system.block_on(start(Runtime::of(&system, 1, false))?))
    }

    fn of(system: &SystemRunner, n_workers: usize, has_control_thread: bool) -> Runtime {
        let mut arbiters = vec![System::current().arbiter().clone()];
        arbiters.extend((1..n_workers).map(|_| Arbiter::new().handle()));
        let workers = arbiters.iter().map(Worker::start_on).collect();
        let blocking = system.runtime().tokio_runtime().handle().clone();
        let control = if has_control_thread { Arbiter::new().handle() } else { arbiters[0].clone() };
        Runtime(Arc::new(Inner {
            arbiters,
            control,
            nodes: Mutex::default(),
            workers,
            blocking,
            dedicated: Mutex::default(),
        }))
    }

    /// Returns the runtime that all nodes of this program share by default, starting it on first use. It has
    /// one worker per CPU, unless `LIBPROCESS_NUM_WORKER_THREADS` (1 to 1024) overrides that.
    ///
    /// # Errors
    ///
    /// Fails if the first thread cannot be started.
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

    /// Returns the named dedicated worker. Its thread starts on first use and runs until the program exits.
    pub(crate) fn dedicated_worker(&self, name: &str) -> Result<Arc<WorkerShared>, RuntimeError> {
        let mut dedicated = self.0.dedicated.lock();
        if let Some(worker) = dedicated.get(name)
            && !worker.is_retired.load(Ordering::Relaxed)
        {
            return Ok(worker.clone());
        }
        let worker = Runtime::start(name, 1, false)?.workers()[0].clone();
        dedicated.insert(name.to_owned(), worker.clone());
        Ok(worker)
    }

    /// The shared and the dedicated workers.
    pub(crate) fn all_workers(&self) -> Vec<Arc<WorkerShared>> {
        self.0.workers.iter().chain(self.0.dedicated.lock().values()).cloned().collect()
    }

    pub(crate) fn arbiter(&self, index: usize) -> &ArbiterHandle {
        &self.0.arbiters[index % self.0.arbiters.len()]
    }

    pub(crate) fn control(&self) -> &ArbiterHandle {
        &self.0.control
    }

    /// Like [`arbiter`](Self::arbiter), but skips blocked workers, unless all are blocked. Returns the index.
    pub(crate) fn responsive_worker(&self, first: usize) -> usize {
        let workers = self.workers();
        let mut indices = (0..workers.len()).map(|n| first.wrapping_add(n) % workers.len());
        indices.find(|&index| !workers[index].is_blocked()).unwrap_or(first % workers.len())
    }

    pub(crate) fn add_node(&self, node: &Arc<NodeInner>) {
        let mut nodes = self.0.nodes.lock();
        if nodes.len() == nodes.capacity() {
            nodes.retain(|node| node.strong_count() > 0);
        }
        nodes.push(node.weak());
    }

    pub(super) fn nodes(&self) -> Vec<Arc<NodeInner>> {
        self.0.nodes.lock().iter().filter_map(Weak::upgrade).collect()
    }

    /// Catches SIGTERM and SIGINT from now on. The future resolves at the first one.
    pub(crate) fn termination_signal(&self) -> std::io::Result<Future<()>> {
        let _inside = self.0.blocking.enter();
        let mut terminate = signal(SignalKind::terminate())?;
        let mut interrupt = signal(SignalKind::interrupt())?;
        let (promise, signalled) = Promise::new();
        self.control().spawn(async move {
            futures_util::future::select(pin!(terminate.recv()), pin!(interrupt.recv())).await;
            promise.set(());
        });
        Ok(signalled)
    }

    pub(crate) fn blocking(&self, work: Box<dyn FnOnce() + Send>) {
        drop(self.0.blocking.spawn_blocking(work));
    }
}
