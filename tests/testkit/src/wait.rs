//! Polling with a deadline. A timeout panics at the caller's location.

use std::fmt::{Debug, Display};
use std::time::{Duration, Instant};

/// The default timeout for polling.
pub const SOON: Duration = Duration::from_secs(60);

/// Polls until `poll` returns `Ok`, and returns the value. Panics with `what` and the last error after
/// `timeout`.
///
/// The interval grows from 1 ms to 100 ms, so that short waits stay short and long waits use little CPU.
#[track_caller]
pub fn eventually_ok<T, E: Display>(
    timeout: Duration,
    what: &str,
    mut poll: impl FnMut() -> Result<T, E>,
) -> T {
    let start = Instant::now();
    loop {
        match poll() {
            Ok(value) => return value,
            Err(seen) => assert!(start.elapsed() < timeout, "not within {timeout:?}: {what}: {seen}"),
        }
        std::thread::sleep(
            (start.elapsed() / 10).clamp(Duration::from_millis(1), Duration::from_millis(100)),
        );
    }
}

/// Polls until `is_true` returns true. Panics with `what` after `timeout`.
#[track_caller]
pub fn eventually(timeout: Duration, what: &str, mut is_true: impl FnMut() -> bool) {
    eventually_ok(timeout, what, || is_true().then_some(()).ok_or("still false"));
}

/// Polls until `poll` returns `Some`, and returns the value. Panics with `what` after `timeout`.
#[track_caller]
pub fn eventually_some<T>(timeout: Duration, what: &str, mut poll: impl FnMut() -> Option<T>) -> T {
    eventually_ok(timeout, what, || poll().ok_or("still `None`"))
}

/// Polls until `poll` returns `expected`. Panics with `what` and the last value after `timeout`.
#[track_caller]
pub fn eventually_is<T: PartialEq + Debug>(
    timeout: Duration,
    what: &str,
    expected: T,
    mut poll: impl FnMut() -> T,
) {
    eventually_ok(timeout, what, || {
        let seen = poll();
        if seen == expected { Ok(()) } else { Err(format!("{seen:?} is not {expected:?}")) }
    });
}
