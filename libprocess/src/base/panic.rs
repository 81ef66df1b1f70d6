//! Catches panics in user code, so that a panic terminates only its own process.
//!
//! Linked processes then get `exited`, and the process's pending promises are abandoned. In a simulation, any
//! panic fails the run.

use std::any::Any;
use std::cell::RefCell;
use std::panic::{AssertUnwindSafe, catch_unwind};

/// The message of a caught panic.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct Panic(pub(crate) String);

impl Panic {
    #[cold]
    pub(crate) fn caught(payload: Box<dyn Any + Send>) -> Panic {
        let text = payload.downcast_ref::<&str>().copied();
        let text = text.or_else(|| payload.downcast_ref::<String>().map(String::as_str));
        let panic = Panic(text.unwrap_or("a panic without a message").to_owned());
        let _ = FIRST_CAUGHT.try_with(|first| _ = first.borrow_mut().get_or_insert_with(|| panic.clone()));
        panic
    }

    /// Continues to unwind, without calling the panic hook again.
    pub(crate) fn resume(self) -> ! {
        std::panic::resume_unwind(Box::new(self.0))
    }
}

thread_local! {
    static FIRST_CAUGHT: RefCell<Option<Panic>> = const { RefCell::new(None) };
}

/// Returns the first panic that was caught on this thread since the last call. A simulation runs all user code on
/// its own thread, so no panic escapes it.
pub(crate) fn take_caught() -> Option<Panic> {
    FIRST_CAUGHT.take()
}

/// Runs `step`, and returns the panic message if it panics. The process that panicked must not run again.
pub(crate) fn catch_panic<R>(step: impl FnOnce() -> R) -> Result<R, Panic> {
    catch_unwind(AssertUnwindSafe(step)).map_err(Panic::caught)
}

/// Drops a value whose destructor may be user code and panic.
pub(crate) fn discard<T>(what: T) {
    if let Err(panic) = catch_panic(|| drop(what)) {
        tracing::error!(%panic, kind = std::any::type_name::<T>(), "a destructor panicked");
    }
}
