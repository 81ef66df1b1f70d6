//! Runs blocking code, asynchronous Rust and programs for a process, and delivers their results as events.

use std::io;
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::process::Output;
use std::sync::Arc;

use futures_util::future::{AbortHandle, Abortable};
use futures_util::{FutureExt, Stream, StreamExt};

use crate::actor::context::Context;
use crate::actor::process::Process;
use crate::actor::upid::Upid;
use crate::actor::work::{Job, Phase};
use crate::base::panic::{Panic, catch_panic};
use crate::base::reason::{ExitReason, StopError};
use crate::future::{Future, FutureError, Promise};
use crate::os::subprocess::Subprocess;

fn work_panicked(process: &Upid, panic: Panic) -> FutureError {
    let reason = ExitReason::from(panic.clone());
    process.report_to_stops(&StopError::Failed { process: process.id().to_owned(), reason });
    panic.logged()
}

impl<P: Process> Context<P> {
    /// Runs `work` on a thread where it may block. Use it for disk I/O, forking or expensive rendering.
    ///
    /// Blocking work cannot be cancelled. If this process exits, it is neither reported as exited nor restarted until `work` has
    /// returned.
    ///
    /// # Errors
    ///
    /// The future fails with [`Panicked`](FutureError::Panicked) if `work` panics. The panic is logged too.
    pub fn blocking<T: Send + 'static>(&mut self, work: impl FnOnce() -> T + Send + 'static) -> Future<T> {
        let (promise, future) = Promise::new();
        let (upid, held) = (self.upid.clone(), (self.job(), self.running()));
        self.node().environment().blocking(Box::new(move || {
            promise.complete(catch_panic(work).map_err(|panic| work_panicked(&upid, panic)));
            drop(held);
        }));
        future
    }

    /// Runs an asynchronous task on this process's tokio runtime. Return the future as a reply, or pass it to
    /// [`then`](Self::then). The task is dropped when this process exits or the result is [discarded](Future::discard).
    ///
    /// A simulation polls the task deterministically, but has no tokio runtime. The task may use channels and the
    /// futures of this crate. tokio's timers, sockets and `spawn` fail the simulation; use [`sleep`](Self::sleep) and
    /// [`after`](Self::after). `tokio::select!` replays only with `biased;`.
    ///
    /// # Errors
    ///
    /// The future fails with [`Panicked`](FutureError::Panicked) if the task panics.
    pub fn spawn_task<T: Send + 'static>(
        &mut self,
        task: impl std::future::Future<Output = T> + Send + 'static,
    ) -> Future<T> {
        let job = self.job();
        self.start_task(Some(job), task)
    }

    pub(crate) fn start_task<T: Send + 'static>(
        &mut self,
        job: Option<Arc<Job>>,
        task: impl std::future::Future<Output = T> + Send + 'static,
    ) -> Future<T> {
        let (promise, future) = Promise::new();
        let (abort, registration) = AbortHandle::new_pair();
        promise.on_discard(move || abort.abort());
        self.work.cancel_at_exit(&self.upid, future.discarder());
        let (upid, held) = (self.upid.clone(), (job, self.running()));
        self.node().environment().spawn_task(Box::pin(async move {
            if let Ok(result) = Abortable::new(AssertUnwindSafe(task).catch_unwind(), registration).await {
                promise.complete(result.map_err(|payload| work_panicked(&upid, Panic::caught(payload))));
            }
            drop(held);
        }));
        future
    }

    /// Runs `f` on this process for each item of `stream`, as one event each. The next item is not polled until `f`
    /// has returned, so a fast stream cannot fill the queue. The future resolves at the end of the stream.
    ///
    /// The stream is polled like a [task](Self::spawn_task), until a [stop](Self::stop) begins.
    pub fn follow<T: Send + 'static>(
        &mut self,
        stream: impl Stream<Item = T> + Send + 'static,
        f: impl Fn(&mut P, T, &mut Context<P>) + Send + Sync + 'static,
    ) -> Future<()> {
        let (pid, f) = (self.pid(), Arc::new(f));
        self.start_task(None, async move {
            let mut stream = pin!(stream);
            while let Some(item) = stream.next().await {
                let f = f.clone();
                let wants_more = pid.dispatch(move |process, ctx| {
                    f(process, item, ctx);
                    ctx.work.phase < Phase::Stopping
                });
                if wants_more.await != Ok(true) {
                    // The exit discards this task. The stream must not appear complete.
                    std::future::pending::<()>().await;
                }
            }
        })
    }

    /// Runs a program in its own process group, and resolves to its exit status and output once it has exited and
    /// closed its output. The group gets SIGKILL if this process exits first, or the future is
    /// [discarded](Future::discard), for example by [`after`](Self::after).
    ///
    /// A simulation runs no programs, but asks the function passed to `Simulation::set_subprocesses`.
    ///
    /// # Errors
    ///
    /// Resolves to an error if the program cannot be started, or to [`io::ErrorKind::FileTooLarge`] if it exceeds
    /// [`max_output`](Subprocess::max_output).
    pub fn subprocess(&mut self, subprocess: impl Into<Subprocess>) -> Future<io::Result<Output>> {
        let run = self.node().environment().subprocess(subprocess.into());
        self.spawn_task(run)
    }
}
