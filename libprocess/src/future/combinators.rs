//! Futures made from other futures, timers and loops. Each one passes errors on, and passes a discard back.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use super::{Discarder, Future, FutureError, Promise};
use crate::context::Context;
use crate::process::Process;

impl<T: Send + 'static> Future<T> {
    /// Returns a future that `f` settles, given this future's result.
    fn chain<U: Send + 'static>(
        self,
        f: impl FnOnce(Result<T, FutureError>, Promise<U>) + Send + 'static,
    ) -> Future<U> {
        let (promise, future) = Promise::new();
        promise.forward_discard(self.discarder());
        self.settled(move |result| f(result, promise));
        future
    }

    /// Maps the value with `f`, which runs like a [`settled`](Self::settled) callback. If `f` panics, the new future
    /// fails with [`FutureError::Panicked`].
    pub fn map<U: Send + 'static>(self, f: impl FnOnce(T) -> U + Send + 'static) -> Future<U> {
        self.chain(move |result, promise| match result {
            Ok(value) => promise.set_with(|| f(value)),
            Err(error) => promise.settle(Err(error)),
        })
    }

    /// Converts an error into an `Err` value.
    pub fn outcome(self) -> Future<Result<T, FutureError>> {
        self.chain(|result, promise| promise.set(result))
    }

    /// Collects the values of all `futures`, in input order. Fails as soon as any input fails. To get every result,
    /// pass their [outcomes](Self::outcome).
    pub fn all(futures: impl IntoIterator<Item = Future<T>>) -> Future<Vec<T>> {
        let futures: Vec<_> = futures.into_iter().collect();
        if futures.is_empty() {
            return Future::ready(Vec::new());
        }
        let (promise, future) = promise_of(&futures);
        let values = futures.iter().map(|_| None).collect();
        let join = Arc::new(Mutex::new(Join { missing: futures.len(), values, promise: Some(promise) }));
        for (index, future) in futures.into_iter().enumerate() {
            let join = join.clone();
            future.settled(move |result| {
                let finished = join.lock().add(index, result);
                // The lock is released, because settling a promise runs user code.
                if let Some((promise, values)) = finished {
                    promise.settle(values);
                }
            });
        }
        future
    }

    /// Resolves to the index and value of the first of `futures` that succeeds, and [discards](Self::discard) the
    /// others. If all fail, fails with the last error. With no futures, it is abandoned.
    ///
    /// ```
    /// use libprocess::{Future, Promise};
    ///
    /// let (slow, never) = Promise::new();
    /// let first = Future::select([never, Future::ready("fast")]);
    /// assert_eq!(first.wait(std::time::Duration::ZERO), Ok((1, "fast")));
    /// assert!(slow.is_cancelled());
    /// ```
    pub fn select(futures: impl IntoIterator<Item = Future<T>>) -> Future<(usize, T)> {
        let futures: Vec<_> = futures.into_iter().collect();
        let (promise, future) = promise_of(&futures);
        let sources: Arc<[Discarder]> = futures.iter().map(Future::discarder).collect();
        let race = Arc::new(Mutex::new((futures.len(), Some(promise))));
        for (index, future) in futures.into_iter().enumerate() {
            let (race, sources) = (race.clone(), sources.clone());
            future.settled(move |result| {
                let winner = {
                    let (n_pending, promise) = &mut *race.lock();
                    *n_pending -= 1;
                    promise.take_if(|_| result.is_ok() || *n_pending == 0)
                };
                if let Some(promise) = winner {
                    sources.iter().for_each(Discarder::discard);
                    promise.settle(result.map(|value| (index, value)));
                }
            });
        }
        future
    }
}

/// Creates a promise whose discard is passed to all `sources`.
fn promise_of<T: Send + 'static, U: Send + 'static>(sources: &[Future<T>]) -> (Promise<U>, Future<U>) {
    let (promise, future) = Promise::new();
    let sources: Vec<_> = sources.iter().map(Future::discarder).collect();
    promise.on_discard(move || sources.iter().for_each(Discarder::discard));
    (promise, future)
}

/// The partial results of `Future::all`.
struct Join<T> {
    missing: usize,
    values: Vec<Option<T>>,
    promise: Option<Promise<Vec<T>>>,
}

type Joined<T> = (Promise<Vec<T>>, Result<Vec<T>, FutureError>);

impl<T> Join<T> {
    /// Adds one result. After the last value or the first error, returns the promise and its result.
    fn add(&mut self, index: usize, result: Result<T, FutureError>) -> Option<Joined<T>> {
        match result {
            Ok(value) => self.values[index] = Some(value),
            Err(error) => return Some((self.promise.take()?, Err(error))),
        }
        self.missing -= 1;
        let promise = self.promise.take_if(|_| self.missing == 0)?;
        Some((promise, Ok(self.values.drain(..).flatten().collect())))
    }
}

impl<T: Send + 'static> Future<Future<T>> {
    /// Returns a future for the inner future's value.
    pub fn flatten(self) -> Future<T> {
        self.chain(|result, promise| match result {
            Ok(inner) => promise.follow(inner),
            Err(error) => promise.settle(Err(error)),
        })
    }
}

impl<P: Process> Context<P> {
    /// Returns a future that resolves once `duration` has elapsed on this node's clock. It is abandoned if this
    /// process exits first.
    pub fn sleep(&mut self, duration: Duration) -> Future<()> {
        let (promise, future) = Promise::new();
        let (elapsed, source) = Promise::new();
        let timer = self.delay(duration, move |_, _| elapsed.set(()));
        promise.on_discard(move || _ = timer.cancel());
        source.settled(move |result| promise.settle(result));
        future
    }

    /// Limits the wait for `future`. After `timeout`, `future` is [discarded](Future::discard) and the result fails
    /// with [`FutureError::TimedOut`]. As with [`timeout`](Self::timeout), stalls of this node do not count.
    /// Corresponds to `Future::after` in Apache's libprocess.
    pub fn after<T: Send + 'static>(&mut self, timeout: Duration, future: Future<T>) -> Future<T> {
        let (promise, limited) = Promise::new();
        let source = future.discarder();
        promise.forward_discard(source.clone());
        let promise = Arc::new(Mutex::new(Some(promise)));
        let settle = move |result| {
            let promise = promise.lock().take();
            promise.map(|promise| promise.settle(result))
        };
        let expire = settle.clone();
        let timer = self.timeout(timeout, move |_, _| {
            expire(Err(FutureError::TimedOut(timeout)));
            source.discard();
        });
        future.settled(move |result| {
            timer.cancel();
            settle(result);
        });
        limited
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
        future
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
        if self.promise.is_discarded() {
            return;
        }
        let iteration = (self.start)(process, ctx);
        self.promise.forward_discard(iteration.discarder());
        ctx.then(iteration, move |process, result, ctx| {
            match result.map(|value| (self.finish)(process, value, ctx)) {
                Ok(ControlFlow::Continue(())) => self.iterate(process, ctx),
                Ok(ControlFlow::Break(value)) => self.promise.set(value),
                Err(error) => self.promise.settle(Err(error)),
            }
        });
    }
}
