//! `Future` and `Promise`: a value that is set later, perhaps by another process.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context as TaskContext, Poll, Waker};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

use crate::panic::catch_panic;

/// The promise was dropped without a value: its process ended or did not answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the promise was dropped without a value")]
pub struct Abandoned;

/// Why [`Future::wait`] returned no value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WaitError {
    /// See [`Abandoned`].
    #[error("the promise was dropped without a value")]
    Abandoned,
    /// The time is up. The value may still be set, but this future is consumed.
    #[error("no value within {0:?}")]
    TimedOut(Duration),
}

type Callback<T> = Box<dyn FnOnce(Result<T, Abandoned>) + Send>;

enum State<T> {
    Pending { callback: Option<Callback<T>>, waker: Option<Waker> },
    Settled(Option<Result<T, Abandoned>>),
}

struct Shared<T> {
    state: Mutex<State<T>>,
    settled: Condvar,
}

/// A value that is set later, or never ([`Abandoned`]).
///
/// Actors use [`Context::then`](crate::Context::then), other threads [`wait`](Self::wait), and asynchronous code
/// `.await`.
#[must_use = "a future does nothing until its value is used"]
pub struct Future<T>(Arc<Shared<T>>);

/// Sets the value of a [`Future`], once. Dropping it abandons the future.
pub struct Promise<T>(Option<Arc<Shared<T>>>);

impl<T: Send + 'static> Promise<T> {
    /// A promise and its future.
    #[allow(clippy::new_ret_no_self)]
    pub fn new() -> (Promise<T>, Future<T>) {
        let shared = Arc::new(Shared {
            state: Mutex::new(State::Pending { callback: None, waker: None }),
            settled: Condvar::new(),
        });
        (Promise(Some(shared.clone())), Future(shared))
    }

    /// Sets the value.
    pub fn set(mut self, value: T) {
        if let Some(shared) = self.0.take() {
            settle(&shared, Ok(value));
        }
    }

    /// Sets the result of `future` when it is settled.
    pub fn follow(mut self, future: Future<T>) {
        if let Some(shared) = self.0.take() {
            future.settled(move |result| settle(&shared, result));
        }
    }

    /// Whether the future was dropped, so that the value is not needed.
    pub fn is_cancelled(&self) -> bool {
        self.0.as_ref().is_none_or(|shared| {
            // `Future::settled` stores its callback under this lock, before it drops the future.
            let state = shared.state.lock();
            let awaited = matches!(&*state, State::Pending { callback: Some(_), .. });
            Arc::strong_count(shared) == 1 && !awaited
        })
    }
}

impl<T> Drop for Promise<T> {
    fn drop(&mut self) {
        if let Some(shared) = self.0.take() {
            settle(&shared, Err(Abandoned));
        }
    }
}

fn settle<T>(shared: &Shared<T>, result: Result<T, Abandoned>) {
    let mut state = shared.state.lock();
    let State::Pending { callback, waker } = &mut *state else { return };
    let (callback, waker) = (callback.take(), waker.take());
    match callback {
        Some(callback) => {
            *state = State::Settled(None);
            drop(state);
            // A panic in the callback must not end the process that set the value.
            if let Err(panic) = catch_panic(|| callback(result)) {
                tracing::error!(%panic, "the callback of a future panicked");
            }
        }
        None => {
            *state = State::Settled(Some(result));
            drop(state);
            shared.settled.notify_all();
            if let Some(waker) = waker {
                waker.wake();
            }
        }
    }
}

impl<T: Send + 'static> Future<T> {
    /// A future that already has its value.
    pub fn ready(value: T) -> Future<T> {
        let (promise, future) = Promise::new();
        promise.set(value);
        future
    }

    /// Calls `f` with the result: now if it is known, or later on the thread that sets it. In an actor use
    /// [`Context::then`](crate::Context::then), which runs `f` on the actor.
    pub fn settled(self, f: impl FnOnce(Result<T, Abandoned>) + Send + 'static) {
        let mut state = self.0.state.lock();
        match &mut *state {
            State::Pending { callback, .. } => *callback = Some(Box::new(f)),
            State::Settled(result) => {
                let result = result.take().unwrap_or(Err(Abandoned));
                drop(state);
                f(result);
            }
        }
    }

    /// Applies `f` to the value.
    pub fn map<U: Send + 'static>(self, f: impl FnOnce(T) -> U + Send + 'static) -> Future<U> {
        let (promise, future) = Promise::new();
        self.settled(move |result| {
            if let Ok(value) = result {
                promise.set(f(value));
            }
        });
        future
    }

    /// The result as a value. The new future is never abandoned itself.
    pub fn outcome(self) -> Future<Result<T, Abandoned>> {
        let (promise, future) = Promise::new();
        self.settled(move |result| promise.set(result));
        future
    }

    /// The values of all `futures`, in the given order. Abandoned as soon as one of them is. To get every result,
    /// pass their [outcomes](Self::outcome).
    pub fn all(futures: impl IntoIterator<Item = Future<T>>) -> Future<Vec<T>> {
        let futures: Vec<_> = futures.into_iter().collect();
        if futures.is_empty() {
            return Future::ready(Vec::new());
        }
        let (promise, future) = Promise::new();
        let values = futures.iter().map(|_| None).collect();
        let gathering = Gathering { missing: futures.len(), values, promise: Some(promise) };
        let gathering = Arc::new(Mutex::new(gathering));
        for (index, future) in futures.into_iter().enumerate() {
            let gathering = gathering.clone();
            future.settled(move |result| {
                let finished = gathering.lock().add(index, result);
                // Unlocked, because setting or dropping a promise can run user code.
                if let (Some(promise), Some(values)) = finished {
                    promise.set(values);
                }
            });
        }
        future
    }

    /// Blocks this thread until the value is set. Never call it in a handler: it would block all processes on the
    /// same arbiter, perhaps including the one that sets the value.
    pub fn wait(self, at_most: Duration) -> Result<T, WaitError> {
        let mut state = self.0.state.lock();
        if matches!(*state, State::Pending { .. }) {
            let shared = &self.0;
            shared.settled.wait_while_for(&mut state, |s| matches!(s, State::Pending { .. }), at_most);
        }
        match &mut *state {
            State::Pending { .. } => Err(WaitError::TimedOut(at_most)),
            State::Settled(result) => {
                result.take().unwrap_or(Err(Abandoned)).map_err(|_| WaitError::Abandoned)
            }
        }
    }
}

/// The values of several futures that are set so far.
struct Gathering<T> {
    missing: usize,
    values: Vec<Option<T>>,
    promise: Option<Promise<Vec<T>>>,
}

impl<T> Gathering<T> {
    /// Adds one result. After the last value, returns the promise and all values. After a failure, returns the
    /// promise alone.
    fn add(
        &mut self,
        index: usize,
        result: Result<T, Abandoned>,
    ) -> (Option<Promise<Vec<T>>>, Option<Vec<T>>) {
        let Ok(value) = result else { return (self.promise.take(), None) };
        self.values[index] = Some(value);
        self.missing -= 1;
        if self.missing > 0 {
            return (None, None);
        }
        (self.promise.take(), std::mem::take(&mut self.values).into_iter().collect())
    }
}

impl<T: Send + 'static> Future<Future<T>> {
    /// The inner future's value.
    pub fn flatten(self) -> Future<T> {
        let (promise, future) = Promise::new();
        self.settled(move |result| {
            if let Ok(inner) = result {
                promise.follow(inner);
            }
        });
        future
    }
}

impl<T> std::future::Future for Future<T> {
    type Output = Result<T, Abandoned>;

    fn poll(self: Pin<&mut Self>, cx: &mut TaskContext<'_>) -> Poll<Self::Output> {
        let mut state = self.0.state.lock();
        match &mut *state {
            State::Pending { waker: Some(waker), .. } if waker.will_wake(cx.waker()) => Poll::Pending,
            State::Pending { waker, .. } => {
                let before = waker.replace(cx.waker().clone());
                // Unlocked, because the waker may own the last reference to a task, and the task may own promises.
                drop(state);
                drop(before);
                Poll::Pending
            }
            State::Settled(result) => Poll::Ready(result.take().unwrap_or(Err(Abandoned))),
        }
    }
}
