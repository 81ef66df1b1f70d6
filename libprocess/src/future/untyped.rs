//! The state that a promise shares with its future.
//!
//! The value is boxed and its type is erased, so that this code exists once in a program, and not once for each type of value.

use std::any::Any;
use std::cell::Cell;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Poll, Waker};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

use super::{FutureError, callbacks};

pub(crate) type Value = Box<dyn Any + Send>;
pub(crate) type Outcome = Result<Value, FutureError>;
pub(crate) type Callback = Box<dyn FnOnce(Outcome) + Send>;
pub(crate) type Thunk = Box<dyn FnOnce() + Send>;

/// Stands for no process. The number of a process is never 0.
const NOBODY: u64 = 0;

thread_local! {
    /// Set by a host on each thread whose own events bypass those that other threads have posted to it. It queues the latter.
    pub(crate) static FLUSH_INBOX: Cell<Option<fn()>> = const { Cell::new(None) };
    /// The number of the process whose async handler this thread is polling.
    static AWAITER: Cell<u64> = const { Cell::new(NOBODY) };
}

/// Tells the futures that this thread polls which process awaits them, until it is dropped. See [`AnyFuture::needs`].
pub(crate) struct Awaiter(());

impl Awaiter {
    #[inline]
    pub(crate) fn enter(process: u64) -> Awaiter {
        AWAITER.set(process);
        Awaiter(())
    }
}

impl Drop for Awaiter {
    #[inline]
    fn drop(&mut self) {
        AWAITER.set(NOBODY);
    }
}

enum State {
    Pending { callback: Option<Callback>, waker: Option<Waker>, on_discard: Option<Thunk> },
    Complete(Option<Outcome>),
    Discarded,
}

impl State {
    /// Takes the outcome, unless the future is pending.
    fn take(&mut self) -> Option<Outcome> {
        match self {
            State::Pending { .. } => None,
            State::Complete(outcome) => Some(outcome.take().unwrap_or(Err(FutureError::Abandoned))),
            State::Discarded => Some(Err(FutureError::Discarded)),
        }
    }
}

struct Shared {
    state: Mutex<State>,
    completed: Condvar,
    /// The process that must handle an event before the future can complete, if that is known.
    needed: AtomicU64,
}

impl Shared {
    /// Moves a pending future to the state `next`. Does nothing to a future that is already complete.
    fn complete(&self, next: State) {
        let is_discarded = matches!(next, State::Discarded);
        let mut state = self.state.lock();
        let State::Pending { callback, waker, on_discard } = &mut *state else { return };
        let (callback, waker, on_discard) = (callback.take(), waker.take(), on_discard.take());
        *state = next;
        let outcome = if callback.is_some() { state.take() } else { None };
        drop(state);
        if is_discarded && let Some(on_discard) = on_discard {
            callbacks::run(Box::new(|_| on_discard()), Err(FutureError::Discarded));
        }
        if let Some((callback, outcome)) = callback.zip(outcome) {
            return callbacks::run(callback, outcome);
        }
        self.completed.notify_all();
        if let Some(waker) = waker {
            waker.wake();
        }
    }
}

/// A [`Future`](super::Future) of any type.
pub(crate) struct AnyFuture(Arc<Shared>);

/// A [`Promise`](super::Promise) of any type.
pub(crate) struct AnyPromise(Option<Arc<Shared>>);

pub(crate) fn pair() -> (AnyPromise, AnyFuture) {
    let shared = Arc::new(Shared {
        state: Mutex::new(State::Pending { callback: None, waker: None, on_discard: None }),
        completed: Condvar::new(),
        needed: AtomicU64::new(NOBODY),
    });
    (AnyPromise(Some(shared.clone())), AnyFuture(shared))
}

impl AnyPromise {
    pub(crate) fn complete(mut self, outcome: Outcome) {
        if let Some(shared) = self.0.take() {
            shared.complete(State::Complete(Some(outcome)));
        }
    }

    pub(crate) fn follow(self, source: AnyFuture) {
        self.depend_on(&source);
        source.on_complete(Box::new(move |outcome| self.complete(outcome)));
    }

    /// Passes a discard back to `source`, and needs the process that `source` needs.
    pub(crate) fn depend_on(&self, source: &AnyFuture) {
        if let Some(shared) = &self.0 {
            shared.needed.store(source.0.needed.load(Ordering::Relaxed), Ordering::Relaxed);
        }
        self.forward_discard(source.discarder());
    }

    pub(crate) fn forward_discard(&self, source: Discarder) {
        self.on_discard(Box::new(move || source.discard()));
    }

    pub(crate) fn on_discard(&self, stop: Thunk) {
        let Some(shared) = &self.0 else { return };
        let mut state = shared.state.lock();
        match &mut *state {
            State::Pending { on_discard, .. } => {
                let replaced = on_discard.replace(stop);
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

    pub(crate) fn is_discarded(&self) -> bool {
        self.0.as_ref().is_some_and(|shared| matches!(*shared.state.lock(), State::Discarded))
    }

    pub(crate) fn is_cancelled(&self) -> bool {
        self.0.as_ref().is_none_or(|shared| match &*shared.state.lock() {
            // A future that was consumed to register a callback is dropped too, but its value is still needed. The
            // callback is stored under this lock before that drop, so there is no race.
            State::Pending { callback, .. } => callback.is_none() && Arc::strong_count(shared) == 1,
            State::Complete(_) | State::Discarded => true,
        })
    }
}

impl Drop for AnyPromise {
    fn drop(&mut self) {
        if let Some(shared) = self.0.take() {
            shared.complete(State::Complete(Some(Err(FutureError::Abandoned))));
        }
    }
}

impl AnyFuture {
    pub(crate) fn completed(outcome: Outcome) -> AnyFuture {
        let (promise, future) = pair();
        promise.complete(outcome);
        future
    }

    /// Declares that this future cannot complete until `process` has handled another event. An async handler of that process would
    /// wait for ever, so it gets [`FutureError::Deadlock`].
    pub(crate) fn needs(self, process: u64) -> AnyFuture {
        self.0.needed.store(process, Ordering::Relaxed);
        self
    }

    pub(crate) fn on_complete(self, f: Callback) {
        let mut state = self.0.state.lock();
        if let State::Pending { callback, .. } = &mut *state {
            *callback = Some(f);
        } else if let Some(outcome) = state.take() {
            drop(state);
            // Another thread may have sent a message before it set the promise. What `f` posts must not overtake it.
            if let Some(flush_inbox) = FLUSH_INBOX.get() {
                flush_inbox();
            }
            f(outcome);
        }
    }

    pub(crate) fn discarder(&self) -> Discarder {
        Discarder(Arc::downgrade(&self.0))
    }

    pub(crate) fn wait(self, at_most: Duration) -> Outcome {
        let mut state = self.0.state.lock();
        self.0.completed.wait_while_for(&mut state, |state| matches!(state, State::Pending { .. }), at_most);
        state.take().unwrap_or(Err(FutureError::TimedOut(at_most)))
    }

    pub(crate) fn poll(&self, task: &Waker) -> Poll<Outcome> {
        let mut state = self.0.state.lock();
        let State::Pending { waker, .. } = &mut *state else {
            let outcome = state.take();
            drop(state);
            // As in `on_complete`: what the handler sends next must not overtake what was sent before the promise was set.
            if AWAITER.get() != NOBODY
                && let Some(flush_inbox) = FLUSH_INBOX.get()
            {
                flush_inbox();
            }
            return outcome.map_or(Poll::Pending, Poll::Ready);
        };
        let needed = self.0.needed.load(Ordering::Relaxed);
        if needed != NOBODY && needed == AWAITER.get() {
            return Poll::Ready(Err(FutureError::Deadlock));
        }
        if !waker.as_ref().is_some_and(|waker| waker.will_wake(task)) {
            let before = waker.replace(task.clone());
            // Drop the old waker outside the lock: it may own the last reference to a task that owns promises.
            drop(state);
            drop(before);
        }
        Poll::Pending
    }
}

/// A handle that [discards](super::Future::discard) a future after the future itself was passed on.
#[derive(Clone)]
pub struct Discarder(Weak<Shared>);

impl Discarder {
    /// Discards the future, unless it is already complete.
    pub fn discard(&self) {
        if let Some(shared) = self.0.upgrade() {
            shared.complete(State::Discarded);
        }
    }

    pub(crate) fn is_pending(&self) -> bool {
        self.0.upgrade().is_some_and(|shared| matches!(*shared.state.lock(), State::Pending { .. }))
    }
}
