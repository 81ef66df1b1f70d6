//! The parts of the bench `failover`.

pub mod group;
pub mod registry;
pub mod storm;
pub mod turns;

use crate::Result;

/// The processor time that this process has used, in seconds.
pub fn processor_seconds() -> f64 {
    use nix::sys::resource::{UsageWho, getrusage};
    let seconds = |time: nix::sys::time::TimeVal| time.tv_sec() as f64 + time.tv_usec() as f64 / 1e6;
    getrusage(UsageWho::RUSAGE_SELF)
        .map_or(f64::NAN, |usage| seconds(usage.user_time()) + seconds(usage.system_time()))
}
