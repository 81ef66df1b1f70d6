//! Time, timers, panics and other small things that all layers use. They use nothing else in this crate.

pub(crate) mod backoff;
pub(crate) mod clock;
pub mod duration;
pub(crate) mod entropy;
pub(crate) mod limiter;
pub(crate) mod loan;
pub(crate) mod outcome;
pub(crate) mod panic;
pub(crate) mod quoted;
pub(crate) mod reason;
pub(crate) mod time;
#[cfg(feature = "http")]
pub(crate) mod variable;
