//! Catches panics of user code, so that they end only their own process.

use std::panic::{AssertUnwindSafe, catch_unwind};

/// Runs `step`. If it panics, returns the panic's text; its process must not run again.
pub(crate) fn catch_panic<R>(step: impl FnOnce() -> R) -> Result<R, String> {
    catch_unwind(AssertUnwindSafe(step)).map_err(|payload| {
        payload
            .downcast_ref::<&str>()
            .map(|text| (*text).to_owned())
            .or_else(|| payload.downcast_ref::<String>().cloned())
            .unwrap_or_else(|| "a panic without text".to_owned())
    })
}

/// Drops a value whose destructor may be user code and panic.
pub(crate) fn discard<T>(what: T) {
    if let Err(panic) = catch_panic(|| drop(what)) {
        tracing::error!(%panic, kind = std::any::type_name::<T>(), "a destructor panicked");
    }
}
