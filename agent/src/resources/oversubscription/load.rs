//! The `load` QoS controller: preempts all containers with revocable resources while the load average is too
//! high.

use super::{ConfigError, Controller, Correction, Observation, Parameters};

pub(super) struct LoadController {
    /// Thresholds for the 5- and 15-minute load averages.
    most: [Option<f64>; 2],
}

impl LoadController {
    pub(super) fn new(parameters: &mut Parameters<'_>) -> Result<LoadController, ConfigError> {
        let most = [parameters.take("load_threshold_5min")?, parameters.take("load_threshold_15min")?];
        if most == [None; 2] {
            return Err(ConfigError::MissingLoadLimit);
        }
        Ok(LoadController { most })
    }
}

impl Controller for LoadController {
    fn correct(&mut self, seen: &Observation) -> Option<Correction> {
        let mut compared = self.most.iter().zip(seen.system_load.load).zip([5, 15]);
        let why = compared.find_map(|((most, load), minutes)| {
            let most = most.filter(|most| load > *most)?;
            Some(format!("the load average over {minutes} minutes is {load}, and must not exceed {most}"))
        })?;
        Some(Correction { containers: seen.candidates().map(|it| it.id.clone()).collect(), why })
    }
}

#[cfg(test)]
mod tests {
    use super::super::SystemLoad;
    use super::super::testing::container;
    use super::*;

    #[test]
    fn high_load_preempts_only_revocable_containers() {
        let (_, mut parameters) = Parameters::parse("load:load_threshold_15min=4").unwrap();
        let mut controller = LoadController::new(&mut parameters).unwrap();
        let mut at = |load| {
            let mut ending = container("ending", "", "cpus:1");
            ending.is_terminating = true;
            let containers = vec![
                container("a", "cpus:1", ""),
                container("b", "mem:1", "cpus:1"),
                ending,
                container("c", "", "mem:1"),
            ];
            let system_load = SystemLoad { load, ..SystemLoad::default() };
            controller.correct(&Observation { containers, system_load, ..Observation::default() })
        };
        assert_eq!(at([9.0, 4.0]), None);
        let correction = at([1.0, 4.5]).unwrap();
        assert_eq!(correction.containers, ["b".into(), "c".into()]);
        assert_eq!(correction.why, "the load average over 15 minutes is 4.5, and must not exceed 4");
    }
}
