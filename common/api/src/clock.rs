//! Support for state machines that count timeouts from wall-clock times, because they store those times.

use libprocess::Time;

use crate::Timestamp;

/// Smaller differences are noise, because the two clocks are not read at the same instant.
const STEP_MIN_MS: u64 = 500;

/// A step of the wall clock, in milliseconds. Negative if the clock was set back.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClockStep(pub i64);

impl ClockStep {
    /// Moves a time from before the step, so that it keeps its distance from the present.
    pub fn apply(self, time: &mut Timestamp) {
        time.0 = time.0.saturating_add_signed(self.0);
    }
}

/// Detects steps of the wall clock by comparing it with the monotonic clock.
#[derive(Debug, Default)]
pub struct StepDetector {
    /// Wall-clock time minus monotonic time, as of the latest step.
    offset_ms: Option<i64>,
}

impl StepDetector {
    /// Returns true until the first call of [`observe`](Self::observe).
    pub fn is_new(&self) -> bool {
        self.offset_ms.is_none()
    }

    /// Takes a reading of both clocks, and returns the step since the previous call, if there was one.
    pub fn observe(&mut self, monotonic: Time, wall_time: Time) -> Option<ClockStep> {
        let offset = Timestamp::of(wall_time).0 as i64 - Timestamp::of(monotonic).0 as i64;
        let step = offset - *self.offset_ms.get_or_insert(offset);
        if step.unsigned_abs() < STEP_MIN_MS {
            return None;
        }
        self.offset_ms = Some(offset);
        Some(ClockStep(step))
    }
}

/// Restarts a stored timeout of `secs` seconds if its `start` is in the future, or if it has already expired. Either
/// may be due to the clock of the machine that stored it.
pub fn resume_timeout(start: &mut Timestamp, secs: u64, now: Timestamp) {
    if *start > now || now.secs_since(*start) >= secs {
        *start = now;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_step_is_reported_once_and_a_stall_is_no_step() {
        let mut detector = StepDetector::default();
        let readings = [(0.0, 100.0), (60.0, 160.25), (61.0, 61.0), (62.0, 62.0), (63.0, 70.0)];
        let steps = readings.map(|(monotonic, wall)| {
            detector.observe(Time::from_secs_f64(monotonic), Time::from_secs_f64(wall))
        });
        assert_eq!(steps, [None, None, Some(ClockStep(-100_000)), None, Some(ClockStep(7_000))]);
    }
}
