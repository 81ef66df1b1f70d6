//! `Future` and `Promise`: a value that is set later, perhaps by another process.

mod callbacks;
mod combinators;

use std::cell::Cell;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context as TaskContext, Poll, Waker};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

use crate::base::panic::{Panic, catch_panic};
use crate::base::reason::{ExitReason, StopError, Undeliverable};

/// Why a [`Future`] has no value.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum FutureError {
    /// The promise was dropped, for example because its process exited.
    #[error("the promise was dropped without a value")]
    Abandoned,
    /// The code that computes the value panicked with this message.
    #[error("panicked: {0}")]
    Panicked(String),
    /// The timeout elapsed. The work may still complete.
    #[error("timed out after {0:?}")]
    TimedOut(Duration),
    /// The future was [discarded](Future::discard).
    #[error("the future was discarded")]
    Discarded,
    /// The request of an [`ask`](crate::Context::ask) did not reach a handler.
    #[error("the request was not delivered: {0}")]
    Undeliverable(Undeliverable),
    /// The receiver of an [`ask`](crate::Context::ask) exited, or its connection was lost, before it replied. The
    /// request may have been handled.
    #[error("no reply, because the receiver {0}")]
    NoReply(ExitReason),
    /// The reply to an [`ask`](crate::Context::ask) has the wrong type, or could not be encoded or decoded.
    #[error("invalid reply: {0}")]
    InvalidReply(String),
    /// The receiver of an [`ask`](crate::Context::ask) has handled the request, but the future of its reply failed, or its promise
    /// was dropped.
    #[error("the receiver could not reply: {0}")]
    ReplyFailed(String),
    /// A [stop](crate::Context::stop) was not clean.
    #[error("the stop was not clean: {0}")]
    Stop(StopError),
}

impl Panic {
    /// Logs a panic that terminates no process, because nobody may be waiting for its future.
    pub(crate) fn logged(self) -> FutureError {
        tracing::error!(panic = %self, "the computation of a future panicked");
        self.into()
    }
}

impl From<Panic> for FutureError {
    fn from(panic: Panic) -> FutureError {
        FutureError::Panicked(panic.0)
    }
}

type Callback<T> = Box<dyn FnOnce(Result<T, FutureError>) + Send>;
type Thunk = Box<dyn FnOnce() + Send>;

thread_local! {
    /// Set by a host on each thread whose own events bypass those that other threads have posted to it. It queues the latter.
    pub(crate) static FLUSH_INBOX: Cell<Option<fn()>> = const { Cell::new(None) };
}

enum State<T> {
    Pending { callback: Option<Callback<T>>, waker: Option<Waker>, on_discard: Option<Thunk> },
    Complete(Option<Result<T, FutureError>>),
    Discarded,
}

impl<T> State<T> {
    /// Takes the result, unless the future is pending.
    fn take(&mut self) -> Option<Result<T, FutureError>> {
        match self {
            State::Pending { .. } => None,
            State::Complete(result) => Some(result.take().unwrap_or(Err(FutureError::Abandoned))),
            State::Discarded => Some(Err(FutureError::Discarded)),
        }
    }
}

struct Shared<T> {
    state: Mutex<State<T>>,
    completed: Condvar,
}

impl<T> Shared<T> {
    /// Moves a pending future to the state `next`. Does nothing to a future that is already complete.
    fn complete(&self, next: State<T>) {
        let is_discarded = matches!(next, State::Discarded);
        let mut state = self.state.lock();
        let State::Pending { callback, waker, on_discard } = &mut *state else { return };
        let (callback, waker, on_discard) = (callback.take(), waker.take(), on_discard.take());
        *state = next;
        let result = callback.as_ref().and_then(|_| state.take());
        drop(state);
        if let Some(on_discard) = on_discard.filter(|_| is_discarded) {
            callbacks::run(on_discard);
        }
        if let Some((callback, result)) = callback.zip(result) {
            return callback(result);
        }
        self.completed.notify_all();
        if let Some(waker) = waker {
            waker.wake();
        }
    }
}

/// A value that is set later, or a [`FutureError`].
///
/// Actors use [`Context::then`](crate::Context::then), other threads [`wait`](Self::wait), and asynchronous code
/// `.await`. Dropping a future does not stop the work behind it; [`discard`](Self::discard) does.
#[must_use = "the result of a future is lost unless it is used"]
pub struct Future<T>(Arc<Shared<T>>);

/// The producing half of a [`Future`]. Dropping it without setting a value abandons the future.
pub struct Promise<T>(Option<Arc<Shared<T>>>);

impl<T: Send + 'static> Promise<T> {
    /// Creates a promise and its future.
    #[allow(clippy::new_ret_no_self)]
    pub fn new() -> (Promise<T>, Future<T>) {
        let shared = Arc::new(Shared {
            state: Mutex::new(State::Pending { callback: None, waker: None, on_discard: None }),
            completed: Condvar::new(),
        });
        (Promise(Some(shared.clone())), Future(shared))
    }

    /// Fulfills the promise. Any callback on the future runs on the calling thread.
    pub fn set(self, value: T) {
        self.complete(Ok(value));
    }

    /// Fulfills the promise, or fails it.
    pub fn complete(mut self, result: Result<T, FutureError>) {
        if let Some(shared) = self.0.take() {
            shared.complete(State::Complete(Some(result)));
        }
    }

    /// Fulfills the promise with the result of `compute`, or fails it with its panic.
    pub(crate) fn set_with(self, compute: impl FnOnce() -> T) {
        self.complete(catch_panic(compute).map_err(Panic::logged));
    }

    /// Completes this promise with the result of `future`. If this promise's future is discarded, so is `future`.
    pub fn follow(self, future: Future<T>) {
        self.forward_discard(future.discarder());
        future.on_complete(move |result| self.complete(result));
    }

    /// Calls `stop` if the future is [discarded](Future::discard) before it has a value: at once if it already
    /// is. Replaces an earlier callback.
    pub fn on_discard(&self, stop: impl FnOnce() + Send + 'static) {
        let Some(shared) = &self.0 else { return };
        let mut state = shared.state.lock();
        match &mut *state {
            State::Pending { on_discard, .. } => {
                let replaced = on_discard.replace(Box::new(stop));
                // Unlocked first, because a destructor may use the future.
                drop(state);
                drop(replaced);
            }
            State::Discarded => {
                drop(state);
                stop();
            }
            State::Complete(_) => {}
        }
    }

    pub(crate) fn forward_discard(&self, source: Discarder) {
        self.on_discard(move || source.discard());
    }

    pub(crate) fn is_discarded(&self) -> bool {
        self.0.as_ref().is_some_and(|shared| matches!(*shared.state.lock(), State::Discarded))
    }

    /// Returns whether the future was dropped or discarded, so that the value is no longer needed.
    pub fn is_cancelled(&self) -> bool {
        self.0.as_ref().is_none_or(|shared| match &*shared.state.lock() {
            // A future that was consumed to register a callback is dropped too, but its value is still needed. The
            // callback is stored under this lock before that drop, so there is no race.
            State::Pending { callback, .. } => callback.is_none() && Arc::strong_count(shared) == 1,
            State::Complete(_) | State::Discarded => true,
        })
    }
}

impl<T> Drop for Promise<T> {
    fn drop(&mut self) {
        if let Some(shared) = self.0.take() {
            shared.complete(State::Complete(Some(Err(FutureError::Abandoned))));
        }
    }
}

trait Discard: Send + Sync {
    fn discard(&self);
    fn is_pending(&self) -> bool;
}

impl<T: Send> Discard for Shared<T> {
    fn discard(&self) {
        self.complete(State::Discarded);
    }

    fn is_pending(&self) -> bool {
        matches!(*self.state.lock(), State::Pending { .. })
    }
}

/// A handle that [discards](Future::discard) a future after the future itself was passed on.
#[derive(Clone)]
pub struct Discarder(Weak<dyn Discard>);

impl Discarder {
    /// Discards the future, unless it is already complete.
    pub fn discard(&self) {
        if let Some(shared) = self.0.upgrade() {
            shared.discard();
        }
    }

    pub(crate) fn is_pending(&self) -> bool {
        self.0.upgrade().is_some_and(|shared| shared.is_pending())
    }
}

impl<T: Send + 'static> Future<T> {
    /// A future that already has its value.
    pub fn ready(value: T) -> Future<T> {
        let (promise, future) = Promise::new();
        promise.set(value);
        future
    }

    /// A future that has already failed.
    pub fn failed(error: FutureError) -> Future<T> {
        let (promise, future) = Promise::new();
        promise.complete(Err(error));
        future
    }

    /// Calls `f` with the result: immediately if the future is complete, otherwise on the thread that completes
    /// it. In an actor, use [`Context::then`](crate::Context::then), which runs `f` on the actor.
    pub fn on_complete(self, f: impl FnOnce(Result<T, FutureError>) + Send + 'static) {
        let mut state = self.0.state.lock();
        if let State::Pending { callback, .. } = &mut *state {
            *callback = Some(Box::new(move |result| callbacks::run(Box::new(move || f(result)))));
        } else if let Some(result) = state.take() {
            drop(state);
            // Another thread may have sent a message before it set the promise. What `f` posts must not overtake it.
            if let Some(flush_inbox) = FLUSH_INBOX.get() {
                flush_inbox();
            }
            f(result);
        }
    }

    /// Fails the future with [`FutureError::Discarded`], and asks its producer to stop. The request passes through
    /// combinators. It cancels a timer, an `ask` or an asynchronous task, and kills a subprocess. Blocking work and
    /// dispatches still run. Corresponds to `Future::discard` in Apache's libprocess.
    pub fn discard(self) {
        self.0.discard();
    }

    /// Returns a handle that can discard this future later.
    pub fn discarder(&self) -> Discarder {
        let shared: Weak<Shared<T>> = Arc::downgrade(&self.0);
        Discarder(shared)
    }

    /// Blocks the current thread until the future is complete, for at most `at_most`.
    ///
    /// Never call this in a handler: it would block every process on the same arbiter, and can deadlock with
    /// the process that sets the value.
    ///
    /// # Errors
    ///
    /// [`FutureError::TimedOut`] if `at_most` elapses, or the future's own error.
    pub fn wait(self, at_most: Duration) -> Result<T, FutureError> {
        let mut state = self.0.state.lock();
        self.0.completed.wait_while_for(&mut state, |state| matches!(state, State::Pending { .. }), at_most);
        state.take().unwrap_or(Err(FutureError::TimedOut(at_most)))
    }
}

impl<T> std::future::Future for Future<T> {
    type Output = Result<T, FutureError>;

    fn poll(self: Pin<&mut Self>, cx: &mut TaskContext<'_>) -> Poll<Self::Output> {
        let mut state = self.0.state.lock();
        if let State::Pending { waker, .. } = &mut *state
            && !waker.as_ref().is_some_and(|waker| waker.will_wake(cx.waker()))
        {
            let before = waker.replace(cx.waker().clone());
            // Drop the old waker outside the lock: it may own the last reference to a task that owns promises.
            drop(state);
            drop(before);
            return Poll::Pending;
        }
        state.take().map_or(Poll::Pending, Poll::Ready)
    }
}
