//! The worker's monotonic clock.

use std::time::Duration;

use nix::time::ClockId;

/// Reads the worker's monotonic clock, which stands still while the machine is suspended.
pub(crate) fn now() -> Duration {
    ClockId::CLOCK_MONOTONIC.now().expect("Linux has CLOCK_MONOTONIC").into()
}
