//! Futures that need a process: sleeps, deadlines and loops. Each one passes errors on, and passes a discard back.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use crate::actor::any_context::{AnyContext, Timers};
use crate::actor::context::Context;
use crate::actor::event::Event;
use crate::actor::node::NodeInner;
use crate::actor::process::Process;
use crate::base::clock::Timer;
use crate::future::untyped::{self, AnyFuture, Thunk};
use crate::future::{Future, FutureError, Promise};

impl AnyContext {
    fn sleep(&mut self, duration: Duration) -> Future<()> {
        let (promise, future) = Promise::new();
        let (elapsed, source) = Promise::new();
        let timer =
            self.timers().post_after(&self.node, duration, Event::Alarm(Box::new(move || elapsed.set(()))));
        promise.on_discard(move || _ = timer.cancel());
        source.on_complete(move |result| promise.complete(result));
        future
    }

    fn after(&mut self, timeout: Duration, future: AnyFuture) -> AnyFuture {
        let (promise, limited) = untyped::pair();
        let source = future.discarder();
        promise.forward_discard(source.clone());
        let promise = Arc::new(Mutex::new(Some(promise)));
        let complete = move |outcome| {
            let promise = promise.lock().take();
            if let Some(promise) = promise {
                promise.complete(outcome);
            }
        };
        let expire = complete.clone();
        let expire = Box::new(move || {
            expire(Err(FutureError::TimedOut(timeout)));
            source.discard();
        });
        let timer = start_deadline(self.timers(), &self.node, timeout, expire);
        future.on_complete(Box::new(move |outcome| {
            timer.cancel();
            complete(outcome);
        }));
        limited
    }
}

/// Like [`Context::timeout`], for a function that does not need the process. It may still be called after a cancellation.
fn start_deadline(timers: Timers, node: &NodeInner, after: Duration, expire: Thunk) -> Timer {
    let extension = node.stall_extension(after);
    let later = timers.clone();
    let ring = move || {
        let Some(node) = later.process.node() else { return };
        match extension(&node) {
            Some(extension) => _ = start_deadline(later, &node, extension, expire),
            None => expire(),
        }
    };
    timers.post_after(node, after, Event::Alarm(Box::new(ring)))
}

impl<P: Process> Context<P> {
    /// Returns a future that resolves once `duration` has elapsed on this node's clock. It is abandoned if this
    /// process exits first.
    pub fn sleep(&mut self, duration: Duration) -> Future<()> {
        self.any.sleep(duration)
    }

    /// Limits the wait for `future`. After `timeout`, `future` is [discarded](Future::discard) and the result fails
    /// with [`FutureError::TimedOut`]. As with [`timeout`](Self::timeout), stalls of this node do not count.
    /// Corresponds to `Future::after` in Apache's libprocess.
    pub fn after<T: Send + 'static>(&mut self, timeout: Duration, future: Future<T>) -> Future<T> {
        Future::typed(self.any.after(timeout, future.any))
    }

    /// Runs an asynchronous loop in constant memory. `start` begins an iteration. `finish` gets its result, and
    /// either continues the loop or breaks it with a value. Both run on this process, which handles other events
    /// between iterations. The first error, or a discard, stops the loop. Corresponds to `process::loop` in Apache's
    /// libprocess.
    ///
    /// ```
    /// # use libprocess::{Node, Process};
    /// # use std::{ops::ControlFlow, time::Duration};
    /// struct Countdown(u32);
    /// impl Process for Countdown {}
    ///
    /// let countdown = Node::local()?.spawn("countdown", Countdown(3))?;
    /// let done = countdown.dispatch(|_, ctx| {
    ///     ctx.repeat(
    ///         |_, ctx| ctx.sleep(Duration::from_millis(1)),
    ///         |countdown, (), _| {
    ///             countdown.0 -= 1;
    ///             if countdown.0 == 0 { ControlFlow::Break("lift-off") } else { ControlFlow::Continue(()) }
    ///         },
    ///     )
    /// });
    /// assert_eq!(done.flatten().wait(Duration::from_secs(60))?, "lift-off");
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn repeat<T: Send + 'static, R: Send + 'static>(
        &mut self,
        start: impl FnMut(&mut P, &mut Context<P>) -> Future<T> + Send + 'static,
        finish: impl FnMut(&mut P, T, &mut Context<P>) -> ControlFlow<R> + Send + 'static,
    ) -> Future<R> {
        let (promise, future) = Promise::new();
        let state = Loop { start: Box::new(start), finish: Box::new(finish), promise };
        self.then(Future::ready(()), move |process, _, ctx| state.iterate(process, ctx));
        Future::typed(future.any.needs(self.upid().birth()))
    }
}

type StartIteration<P, T> = Box<dyn FnMut(&mut P, &mut Context<P>) -> Future<T> + Send>;
type FinishIteration<P, T, R> = Box<dyn FnMut(&mut P, T, &mut Context<P>) -> ControlFlow<R> + Send>;

struct Loop<P: Process, T, R> {
    start: StartIteration<P, T>,
    finish: FinishIteration<P, T, R>,
    promise: Promise<R>,
}

impl<P: Process, T: Send + 'static, R: Send + 'static> Loop<P, T, R> {
    fn iterate(mut self, process: &mut P, ctx: &mut Context<P>) {
        if self.promise.any.is_discarded() {
            return;
        }
        let iteration = (self.start)(process, ctx);
        self.promise.any.forward_discard(iteration.discarder());
        ctx.then(iteration, move |process, result, ctx| {
            match result.map(|value| (self.finish)(process, value, ctx)) {
                Ok(ControlFlow::Continue(())) => self.iterate(process, ctx),
                Ok(ControlFlow::Break(value)) => self.promise.set(value),
                Err(error) => self.promise.complete(Err(error)),
            }
        });
    }
}
