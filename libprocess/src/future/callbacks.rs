//! Runs the callbacks of futures on a bounded stack.
//!
//! A callback usually completes the next future of a chain, which runs the next callback. A long chain would
//! overflow the stack, so callbacks beyond a fixed depth are queued, and the outermost callback runs them.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;

use super::untyped::{Callback, Outcome};
use crate::base::panic::catch_panic;

const MAX_DEPTH: usize = 32;

thread_local! {
    static DEPTH: Cell<usize> = const { Cell::new(0) };
    static QUEUED: RefCell<VecDeque<(Callback, Outcome)>> = const { RefCell::new(VecDeque::new()) };
}

/// Runs `callback` on this thread, before the outermost call of this function returns.
pub(super) fn run(callback: Callback, outcome: Outcome) {
    let depth = DEPTH.get();
    let mut next = Some((callback, outcome));
    if depth >= MAX_DEPTH {
        // Fails only while the thread exits. The callback then runs directly.
        let _ = QUEUED.try_with(|queued| queued.borrow_mut().extend(next.take()));
    }
    DEPTH.set(depth + 1);
    while let Some((callback, outcome)) = next.take() {
        // A panic in the callback must not terminate the process that set the value.
        if let Err(panic) = catch_panic(|| callback(outcome)) {
            tracing::error!(%panic, "the callback of a future panicked");
        }
        if depth == 0 {
            next = QUEUED.try_with(|queued| queued.borrow_mut().pop_front()).ok().flatten();
        }
    }
    DEPTH.set(depth);
}
