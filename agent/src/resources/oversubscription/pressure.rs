//! The `pressure` QoS controller: preempts revocable containers one at a time while CPU, memory or I/O
//! pressure is too high. See <https://docs.kernel.org/accounting/psi.html>.

use super::{ConfigError, Controller, Correction, Observation, ObservedContainer, Parameters, SystemLoad};

/// Cooldown between preemptions. PSI averages over 10 seconds, so it takes that long to reflect the last
/// preemption.
const COOLDOWN_SECS: f64 = 10.0;

pub(super) struct Pressure {
    /// Thresholds in percent for CPU, memory and I/O pressure.
    most: [Option<f64>; 3],
    /// Time of the last preemption.
    last: Option<f64>,
}

const KINDS: [(&str, &str); 3] = [("cpu", "processors"), ("memory", "memory"), ("io", "disks")];

impl Pressure {
    pub(super) fn new(parameters: &mut Parameters<'_>) -> Result<Pressure, ConfigError> {
        let mut most = [None; 3];
        for (most, (key, _)) in most.iter_mut().zip(KINDS) {
            *most = parameters.number(key, 0.0, 100.0)?;
        }
        if most == [None; 3] {
            return Err(ConfigError::MissingPressureLimit);
        }
        if !SystemLoad::has_pressure() {
            return Err(ConfigError::PressureUnavailable);
        }
        Ok(Pressure { most, last: None })
    }
}

/// Returns the container whose preemption relieves the pressure most.
fn largest<'a>(
    candidates: impl Iterator<Item = &'a ObservedContainer>,
    kind: &str,
) -> Option<&'a ObservedContainer> {
    if kind == "memory" {
        candidates.max_by_key(|it| it.mem_bytes)
    } else {
        candidates.max_by_key(|it| it.resources.revocable().cpus())
    }
}

impl Controller for Pressure {
    fn correct(&mut self, seen: &Observation) -> Option<Correction> {
        if self.last.is_some_and(|last| seen.now - last < COOLDOWN_SECS) {
            return None;
        }
        let mut compared = self.most.iter().zip(seen.system_load.pressure).zip(KINDS);
        let (kind, why) = compared.find_map(|((most, percent), (kind, noun))| {
            let most = most.filter(|most| percent > *most)?;
            let why = format!(
                "processes wait for {noun} {percent}% of the time, which exceeds the limit of {most}%"
            );
            Some((kind, why))
        })?;
        let container = largest(seen.candidates(), kind)?;
        self.last = Some(seen.now);
        Some(Correction { containers: vec![container.id.clone()], why })
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::container;
    use super::*;

    #[test]
    fn pressure_preempts_the_largest_revocable_container_first() {
        let mut controller = Pressure { most: [Some(80.0), Some(10.0), None], last: None };
        let containers = vec![
            ObservedContainer { mem_bytes: 900, ..container("regular", "cpus:9", "") },
            ObservedContainer { mem_bytes: 100, ..container("wide", "", "cpus:2") },
            ObservedContainer { mem_bytes: 500, ..container("deep", "", "cpus:1") },
        ];
        let mut at = |now, pressure| {
            let system_load = SystemLoad { pressure, ..SystemLoad::default() };
            let correction =
                controller.correct(&Observation { now, containers: containers.clone(), system_load });
            correction.map(|it| format!("{}: {}", it.containers[0], it.why))
        };
        assert_eq!(at(0.0, [80.0, 10.0, 99.0]), None);
        let why = "processes wait for processors 81.5% of the time, which exceeds the limit of 80%";
        assert_eq!(at(1.0, [81.5, 0.0, 0.0]), Some(format!("wide: {why}")));
        assert_eq!(at(10.0, [90.0, 90.0, 0.0]), None, "the end of the first one has to show first");
        assert!(at(11.0, [0.0, 90.0, 0.0]).is_some_and(|it| it.starts_with("deep: ")));
    }
}
