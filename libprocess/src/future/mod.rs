//! `Future` and `Promise`: a value that is set later, perhaps by another process.

mod callbacks;
mod combinators;
pub(crate) mod untyped;

use std::marker::PhantomData;
use std::pin::Pin;
use std::task::{Context as TaskContext, Poll};
use std::time::Duration;

pub use untyped::Discarder;
pub(crate) use untyped::FLUSH_INBOX;
use untyped::{AnyFuture, AnyPromise, Value};

use crate::base::panic::Panic;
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
    /// The receiver of an [`ask`](crate::Context::ask) has handled the request, but its handler has returned this error, the future of
    /// its reply has failed, or its promise was dropped.
    #[error("the receiver could not reply: {0}")]
    ReplyFailed(String),
    /// A [stop](crate::Context::stop) was not clean.
    #[error("the stop was not clean: {0}")]
    Stop(StopError),
    /// An async handler has awaited something that its own process must do, such as a continuation or the reply to its own `ask`.
    #[error(
        "an async handler has awaited its own process, which handles nothing until the handler returns; call the method directly"
    )]
    Deadlock,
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

pub(crate) fn boxed<T: Send + 'static>(value: T) -> Value {
    Box::new(value)
}

pub(crate) fn unboxed<T: 'static>(value: Value) -> T {
    match value.downcast() {
        Ok(value) => *value,
        Err(_) => unreachable!("a future has the type of its promise"),
    }
}

/// A value that is set later, or a [`FutureError`].
///
/// Async code uses `.await`, synchronous handlers [`Context::then`](crate::Context::then), and other threads [`wait`](Self::wait).
/// Dropping a future does not stop the work behind it; [`discard`](Self::discard) does.
#[must_use = "the result of a future is lost unless it is used"]
pub struct Future<T> {
    pub(crate) any: AnyFuture,
    unbox: fn(Value) -> T,
}

/// The producing half of a [`Future`]. Dropping it without setting a value abandons the future.
pub struct Promise<T> {
    pub(crate) any: AnyPromise,
    value: PhantomData<fn(T)>,
}

impl<T: Send + 'static> Promise<T> {
    /// Creates a promise and its future.
    #[allow(clippy::new_ret_no_self)]
    pub fn new() -> (Promise<T>, Future<T>) {
        let (promise, future) = untyped::pair();
        (Promise { any: promise, value: PhantomData }, Future::typed(future))
    }

    /// Fulfills the promise. Any callback on the future runs on the calling thread.
    pub fn set(self, value: T) {
        self.any.complete(Ok(boxed(value)));
    }

    /// Fulfills the promise, or fails it.
    pub fn complete(self, result: Result<T, FutureError>) {
        self.any.complete(result.map(boxed));
    }

    /// Completes this promise with the result of `future`. If this promise's future is discarded, so is `future`.
    pub fn follow(self, future: Future<T>) {
        self.any.follow(future.any);
    }

    /// Calls `stop` if the future is [discarded](Future::discard) before it has a value: at once if it already
    /// is. Replaces an earlier callback.
    pub fn on_discard(&self, stop: impl FnOnce() + Send + 'static) {
        self.any.on_discard(Box::new(stop));
    }

    /// Returns whether the future was dropped or discarded, so that the value is no longer needed.
    pub fn is_cancelled(&self) -> bool {
        self.any.is_cancelled()
    }
}

impl<T: Send + 'static> Future<T> {
    /// `any` must get a value of the type `T`.
    pub(crate) fn typed(any: AnyFuture) -> Future<T> {
        Future { any, unbox: unboxed }
    }

    /// A future that already has its value.
    pub fn ready(value: T) -> Future<T> {
        Future::typed(AnyFuture::completed(Ok(boxed(value))))
    }

    /// A future that has already failed.
    pub fn failed(error: FutureError) -> Future<T> {
        Future::typed(AnyFuture::completed(Err(error)))
    }

    /// Calls `f` with the result: immediately if the future is complete, otherwise on the thread that completes
    /// it. In an actor, use [`Context::then`](crate::Context::then), which runs `f` on the actor.
    pub fn on_complete(self, f: impl FnOnce(Result<T, FutureError>) + Send + 'static) {
        self.any.on_complete(Box::new(move |outcome| f(outcome.map(unboxed))));
    }

    /// Fails the future with [`FutureError::Discarded`], and asks its producer to stop. The request passes through
    /// combinators. It cancels a timer, an `ask` or an asynchronous task, and kills a subprocess. Blocking work and
    /// dispatches still run. Corresponds to `Future::discard` in Apache's libprocess.
    pub fn discard(self) {
        self.discarder().discard();
    }

    /// Returns a handle that can discard this future later.
    pub fn discarder(&self) -> Discarder {
        self.any.discarder()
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
        self.any.wait(at_most).map(unboxed)
    }
}

impl<T> std::future::Future for Future<T> {
    type Output = Result<T, FutureError>;

    fn poll(self: Pin<&mut Self>, cx: &mut TaskContext<'_>) -> Poll<Self::Output> {
        self.any.poll(cx.waker()).map_ok(self.unbox)
    }
}
