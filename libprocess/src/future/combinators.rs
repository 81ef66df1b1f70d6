//! Futures made from other futures. Each one passes errors on, and passes a discard back.

use std::sync::Arc;

use parking_lot::Mutex;

use super::{Discarder, Future, FutureError, Promise};

impl<T: Send + 'static> Future<T> {
    /// Returns a future that `f` completes, given this future's result.
    fn chain<U: Send + 'static>(
        self,
        f: impl FnOnce(Result<T, FutureError>, Promise<U>) + Send + 'static,
    ) -> Future<U> {
        let (promise, future) = Promise::new();
        promise.forward_discard(self.discarder());
        self.on_complete(move |result| f(result, promise));
        future
    }

    /// Maps the value with `f`, which runs like an [`on_complete`](Self::on_complete) callback. If `f` panics, the new future
    /// fails with [`FutureError::Panicked`].
    pub fn map<U: Send + 'static>(self, f: impl FnOnce(T) -> U + Send + 'static) -> Future<U> {
        self.chain(move |result, promise| match result {
            Ok(value) => promise.set_with(|| f(value)),
            Err(error) => promise.complete(Err(error)),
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
            future.on_complete(move |result| {
                let finished = join.lock().add(index, result);
                // The lock is released, because completing a promise runs user code.
                if let Some((promise, values)) = finished {
                    promise.complete(values);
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
            future.on_complete(move |result| {
                let winner = {
                    let (n_pending, promise) = &mut *race.lock();
                    *n_pending -= 1;
                    promise.take_if(|_| result.is_ok() || *n_pending == 0)
                };
                if let Some(promise) = winner {
                    sources.iter().for_each(Discarder::discard);
                    promise.complete(result.map(|value| (index, value)));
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
            Err(error) => promise.complete(Err(error)),
        })
    }
}
