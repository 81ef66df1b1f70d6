//! Runs blocking code, asynchronous Rust and programs for a process, and delivers their results as events.

use std::io;
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::process::Output;
use std::sync::{Arc, Weak};

use futures_util::future::{AbortHandle, Abortable, BoxFuture};
use futures_util::{FutureExt, Stream, StreamExt};

use crate::actor::any_context::{AnyContext, Stage};
use crate::actor::context::Context;
use crate::actor::process::Process;
use crate::actor::upid::Upid;
use crate::actor::work::{self, Job, Phase};
use crate::base::panic::{Panic, catch_panic};
use crate::base::reason::StopError;
use crate::future::untyped::{self, AnyFuture, Value};
use crate::future::{Future, FutureError, boxed};
use crate::os::subprocess::Subprocess;

/// What a panic in a task or in blocking work fails.
#[derive(Clone, Copy)]
enum OnPanic {
    FailProcess,
    FailFuture,
}

impl OnPanic {
    /// A process fails first, so that no continuation runs on what the work has left behind.
    fn handle(self, process: &Upid, panic: Panic) -> FutureError {
        if let OnPanic::FailProcess = self {
            process.fail(panic.clone().into());
        }
        panic.logged()
    }
}

impl AnyContext {
    fn blocking(&mut self, on_panic: OnPanic, work: Box<dyn FnOnce() -> Value + Send>) -> AnyFuture {
        let (promise, future) = untyped::pair();
        let upid = self.upid.clone();
        let held = (self.job(), self.running());
        self.node.environment().blocking(Box::new(move || {
            promise.complete(catch_panic(work).map_err(|panic| on_panic.handle(&upid, panic)));
            drop(held);
        }));
        future
    }

    /// `job` is the job that the task keeps unfinished, if any.
    fn start_task(
        &mut self,
        job: Option<Arc<Job>>,
        on_panic: OnPanic,
        task: BoxFuture<'static, Value>,
    ) -> AnyFuture {
        if self.stage == Stage::Finalizing {
            tracing::error!(process = %self.upid, "a task that `finalize` starts never runs; await it in `on_stop`");
            self.upid.report_to_stops(&StopError::Unfinished { n_queued: 0, n_started: 1 });
        }
        let (promise, future) = untyped::pair();
        let (abort, registration) = AbortHandle::new_pair();
        promise.on_discard(Box::new(move || abort.abort()));
        self.work.cancel_at_exit(&self.upid, future.discarder());

        let origin: Weak<Job> = Arc::downgrade(&self.job());
        let mut task = AssertUnwindSafe(task).catch_unwind();
        let task = std::future::poll_fn(move |cx| work::as_task_of(&origin, || task.poll_unpin(cx)));
        let upid = self.upid.clone();
        let held = (job, self.running());
        self.node.environment().spawn_task(Box::pin(async move {
            if let Ok(result) = Abortable::new(task, registration).await {
                promise.complete(result.map_err(|payload| on_panic.handle(&upid, Panic::caught(payload))));
            }
            drop(held);
        }));
        future
    }
}

impl<P: Process> Context<P> {
    /// Runs `work` on a thread where it may block. Use it for disk I/O, forking or expensive rendering.
    ///
    /// Blocking work cannot be cancelled. If this process exits, it is neither reported as exited nor restarted until `work` has
    /// returned.
    ///
    /// # Errors
    ///
    /// A panic in `work` is a panic of this process. The future then fails with [`Panicked`](FutureError::Panicked).
    pub fn blocking<T: Send + 'static>(&mut self, work: impl FnOnce() -> T + Send + 'static) -> Future<T> {
        Future::typed(self.any.blocking(OnPanic::FailProcess, Box::new(move || boxed(work()))))
    }

    /// Like [`blocking`](Self::blocking), for work that this process can do without, such as rendering one response.
    ///
    /// # Errors
    ///
    /// A panic in `work` fails only the future, with [`Panicked`](FutureError::Panicked).
    pub fn try_blocking<T: Send + 'static>(
        &mut self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Future<T> {
        Future::typed(self.any.blocking(OnPanic::FailFuture, Box::new(move || boxed(work()))))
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
    /// A panic in the task is a panic of this process. The future then fails with [`Panicked`](FutureError::Panicked).
    pub fn spawn_task<T: Send + 'static>(
        &mut self,
        task: impl std::future::Future<Output = T> + Send + 'static,
    ) -> Future<T> {
        let job = self.any.job();
        Future::typed(self.any.start_task(Some(job), OnPanic::FailProcess, Box::pin(task.map(boxed))))
    }

    /// Like [`spawn_task`](Self::spawn_task), for work that this process can do without.
    ///
    /// # Errors
    ///
    /// A panic in the task fails only the future, with [`Panicked`](FutureError::Panicked).
    pub fn try_spawn_task<T: Send + 'static>(
        &mut self,
        task: impl std::future::Future<Output = T> + Send + 'static,
    ) -> Future<T> {
        let job = self.any.job();
        Future::typed(self.any.start_task(Some(job), OnPanic::FailFuture, Box::pin(task.map(boxed))))
    }

    /// Runs `f` on this process for each item of `stream`, as one event each. The next item is not polled until `f`
    /// has returned, so a fast stream cannot fill the queue. The future resolves at the end of the stream.
    ///
    /// The stream is polled like a [task](Self::spawn_task), until a [stop](Self::stop) begins. For an item that needs to await,
    /// call [`run_async`](Self::run_async) in `f`.
    pub fn follow<T: Send + 'static>(
        &mut self,
        stream: impl Stream<Item = T> + Send + 'static,
        f: impl Fn(&mut P, T, &mut Context<P>) + Send + Sync + 'static,
    ) -> Future<()> {
        let (pid, f) = (self.pid(), Arc::new(f));
        let follow = async move {
            let mut stream = pin!(stream);
            while let Some(item) = stream.next().await {
                let f = f.clone();
                let wants_more = pid.dispatch(move |process, ctx| {
                    f(process, item, ctx);
                    ctx.any.work.phase < Phase::Stopping
                });
                if wants_more.await != Ok(true) {
                    // The exit discards this task. The stream must not appear complete.
                    std::future::pending::<()>().await;
                }
            }
            boxed(())
        };
        Future::typed(
            self.any.start_task(None, OnPanic::FailProcess, Box::pin(follow)).needs(self.upid().birth()),
        )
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
