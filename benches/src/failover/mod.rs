//! Scenarios of the `failover` benchmark.

pub mod group;
pub mod registry;
pub mod scheduling_delay;
pub mod storm;

use crate::Result;

/// Returns this process's user and system CPU time in seconds. See getrusage(2).
pub fn cpu_seconds() -> f64 {
    use nix::sys::resource::{UsageWho, getrusage};
    let seconds = |time: nix::sys::time::TimeVal| time.tv_sec() as f64 + time.tv_usec() as f64 / 1e6;
    getrusage(UsageWho::RUSAGE_SELF)
        .map_or(f64::NAN, |usage| seconds(usage.user_time()) + seconds(usage.system_time()))
}
