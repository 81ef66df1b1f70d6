//! Futures made from other futures. Each one passes errors on, and passes a discard back.

use std::sync::Arc;

use parking_lot::Mutex;

use super::untyped::{self, AnyFuture, AnyPromise, Discarder, Outcome, Value};
use super::{Future, FutureError, boxed, unboxed};
use crate::base::panic::catch_panic;

impl<T: Send + 'static> Future<T> {
    /// Maps the value with `f`, which runs like an [`on_complete`](Self::on_complete) callback. If `f` panics, the new future
    /// fails with [`FutureError::Panicked`].
    pub fn map<U: Send + 'static>(self, f: impl FnOnce(T) -> U + Send + 'static) -> Future<U> {
        Future::typed(self.any.map(Box::new(move |outcome| Ok(boxed(f(unboxed(outcome?)))))))
    }

    /// Converts an error into an `Err` value.
    pub fn outcome(self) -> Future<Result<T, FutureError>> {
        Future::typed(self.any.map(Box::new(|outcome| Ok(boxed(outcome.map(unboxed::<T>))))))
    }

    /// Collects the values of all `futures`, in input order. Fails as soon as any input fails. To get every result,
    /// pass their [outcomes](Self::outcome).
    pub fn all(futures: impl IntoIterator<Item = Future<T>>) -> Future<Vec<T>> {
        let futures = futures.into_iter().map(|future| future.any).collect();
        Future::typed(all(futures, |values| boxed(Vec::from_iter(values.into_iter().map(unboxed::<T>)))))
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
        let futures = futures.into_iter().map(|future| future.any).collect();
        Future::typed(select(futures, |index, value| boxed((index, unboxed::<T>(value)))))
    }
}

impl<T: Send + 'static> Future<Future<T>> {
    /// Returns a future for the inner future's value.
    pub fn flatten(self) -> Future<T> {
        Future::typed(self.any.flatten(|inner| unboxed::<Future<T>>(inner).any))
    }
}

impl AnyFuture {
    fn map(self, f: Box<dyn FnOnce(Outcome) -> Outcome + Send>) -> AnyFuture {
        let (promise, mapped) = untyped::pair();
        promise.depend_on(&self);
        self.on_complete(Box::new(move |outcome| {
            promise.complete(catch_panic(|| f(outcome)).unwrap_or_else(|panic| Err(panic.logged())));
        }));
        mapped
    }

    fn flatten(self, as_future: fn(Value) -> AnyFuture) -> AnyFuture {
        let (promise, flattened) = untyped::pair();
        promise.depend_on(&self);
        self.on_complete(Box::new(move |outcome| match outcome {
            Ok(inner) => promise.follow(as_future(inner)),
            Err(error) => promise.complete(Err(error)),
        }));
        flattened
    }
}

fn all(futures: Vec<AnyFuture>, collect: fn(Vec<Value>) -> Value) -> AnyFuture {
    if futures.is_empty() {
        return AnyFuture::completed(Ok(collect(Vec::new())));
    }
    let (promise, joined) = pair_for(&futures);
    let values = futures.iter().map(|_| None).collect();
    let join = Arc::new(Mutex::new(Join { n_missing: futures.len(), values, promise: Some(promise) }));
    for (index, future) in futures.into_iter().enumerate() {
        let join = join.clone();
        future.on_complete(Box::new(move |outcome| {
            let finished = join.lock().add(index, outcome);
            // The lock is released, because completing a promise runs user code.
            if let Some((promise, values)) = finished {
                promise.complete(values.map(collect));
            }
        }));
    }
    joined
}

fn select(futures: Vec<AnyFuture>, with_index: fn(usize, Value) -> Value) -> AnyFuture {
    let (promise, first) = pair_for(&futures);
    let sources: Arc<[Discarder]> = futures.iter().map(AnyFuture::discarder).collect();
    let race = Arc::new(Mutex::new((futures.len(), Some(promise))));
    for (index, future) in futures.into_iter().enumerate() {
        let race = race.clone();
        let sources = sources.clone();
        future.on_complete(Box::new(move |outcome| {
            let winner = {
                let (n_pending, promise) = &mut *race.lock();
                *n_pending -= 1;
                if outcome.is_ok() || *n_pending == 0 { promise.take() } else { None }
            };
            if let Some(promise) = winner {
                sources.iter().for_each(Discarder::discard);
                promise.complete(outcome.map(|value| with_index(index, value)));
            }
        }));
    }
    first
}

/// Creates a promise whose discard is passed to all `sources`.
fn pair_for(sources: &[AnyFuture]) -> (AnyPromise, AnyFuture) {
    let (promise, future) = untyped::pair();
    let sources: Vec<_> = sources.iter().map(AnyFuture::discarder).collect();
    promise.on_discard(Box::new(move || sources.iter().for_each(Discarder::discard)));
    (promise, future)
}

/// The partial results of `Future::all`.
struct Join {
    n_missing: usize,
    values: Vec<Option<Value>>,
    promise: Option<AnyPromise>,
}

impl Join {
    /// Adds one outcome. After the last value or the first error, returns the promise and its result.
    fn add(
        &mut self,
        index: usize,
        outcome: Outcome,
    ) -> Option<(AnyPromise, Result<Vec<Value>, FutureError>)> {
        match outcome {
            Ok(value) => self.values[index] = Some(value),
            Err(error) => return Some((self.promise.take()?, Err(error))),
        }
        self.n_missing -= 1;
        if self.n_missing > 0 {
            return None;
        }
        Some((self.promise.take()?, Ok(self.values.drain(..).flatten().collect())))
    }
}
