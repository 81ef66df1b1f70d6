//! Runs asynchronous Rust for a process, and delivers its results as events.

use std::panic::AssertUnwindSafe;
use std::pin::{Pin, pin};
use std::sync::Arc;

use futures_util::future::{AbortHandle, Abortable};
use futures_util::{FutureExt, Stream, StreamExt};

use crate::context::Context;
use crate::future::{Discarder, Future, Promise};
use crate::panic::Panic;
use crate::process::Process;

/// An asynchronous task that a host runs to completion.
pub(crate) type Task = Pin<Box<dyn std::future::Future<Output = ()> + Send>>;

/// The tasks and subprocesses of one process. Dropping this value stops them.
#[derive(Default)]
pub(crate) struct OwnedWork(Vec<Discarder>);

impl OwnedWork {
    pub(crate) fn add(&mut self, work: Discarder) {
        // Pruned only when the vector would grow, which amortizes the cost.
        if self.0.len() == self.0.capacity() {
            self.0.retain(Discarder::is_pending);
            self.0.reserve(self.0.len());
        }
        self.0.push(work);
    }
}

impl Drop for OwnedWork {
    fn drop(&mut self) {
        self.0.iter().for_each(Discarder::discard);
    }
}

impl<P: Process> Context<P> {
    /// Runs an asynchronous task on this process's tokio runtime. Pass the result to [`then`](Self::then) to get it
    /// as an event. The task is dropped when this process exits or the result is [discarded](Future::discard).
    ///
    /// A simulation polls the task deterministically, but has no tokio runtime. The task may use channels and the
    /// futures of this crate, but tokio's timers and sockets panic there. Use [`sleep`](Self::sleep) instead.
    ///
    /// # Errors
    ///
    /// The future fails with [`Panicked`](crate::FutureError::Panicked) if the task panics.
    pub fn spawn_task<T: Send + 'static>(
        &mut self,
        task: impl std::future::Future<Output = T> + Send + 'static,
    ) -> Future<T> {
        let (promise, future) = Promise::new();
        let (abort, registration) = AbortHandle::new_pair();
        promise.on_discard(move || abort.abort());
        self.work.add(future.discarder());
        self.node().environment().spawn_task(Box::pin(async move {
            if let Ok(result) = Abortable::new(AssertUnwindSafe(task).catch_unwind(), registration).await {
                promise.settle(result.map_err(|payload| Panic::caught(payload).logged()));
            }
        }));
        future
    }

    /// Runs `f` on this process for each item of `stream`, as one event each. The next item is not polled until `f`
    /// has returned, so a fast stream cannot fill the queue. The future resolves at the end of the stream. Otherwise
    /// this is like [`spawn_task`](Self::spawn_task).
    pub fn follow<T: Send + 'static>(
        &mut self,
        stream: impl Stream<Item = T> + Send + 'static,
        f: impl Fn(&mut P, T, &mut Context<P>) + Send + Sync + 'static,
    ) -> Future<()> {
        let (pid, f) = (self.pid(), Arc::new(f));
        self.spawn_task(async move {
            let mut stream = pin!(stream);
            while let Some(item) = stream.next().await {
                let f = f.clone();
                if pid.dispatch(move |process, ctx| f(process, item, ctx)).await.is_err() {
                    // The process has exited, which discards this task. The stream must not appear complete.
                    std::future::pending::<()>().await;
                }
            }
        })
    }
}
