//! The `fixed` estimator: offers a constant amount of revocable resources, regardless of usage.

use mesos_api::resources::{Entry, Name, Resources};

use super::{ConfigError, Estimate, Estimator, Observation, Parameters, revocable};

pub(super) struct Fixed {
    resources: Resources,
}

impl Fixed {
    pub(super) fn new(parameters: &mut Parameters<'_>) -> Result<Fixed, ConfigError> {
        let text = parameters.take::<String>("resources")?;
        let text = text.ok_or(ConfigError::MissingResources)?;
        let resources = Resources::parse(&text, "*")
            .map_err(|source| ConfigError::InvalidResources { text: text.clone(), source })?;
        if resources.iter().any(Entry::is_reserved) {
            return Err(ConfigError::ReservedResources { text });
        }
        let is_shareable = |entry: &Entry| entry.scalar().is_some() && *entry.name() != Name::GPUS;
        if let Some(entry) = resources.iter().find(|entry| !is_shareable(entry)) {
            return Err(ConfigError::ExclusiveResource { text, name: entry.name().to_string() });
        }
        Ok(Fixed { resources: revocable(&resources) })
    }
}

impl Estimator for Fixed {
    fn estimate(&mut self, seen: &Observation) -> Estimate {
        Estimate {
            resources: self.resources.clone() - &seen.revocable(),
            why: "fixed by --resource_estimator".to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::container;
    use super::*;

    #[test]
    fn resources_in_use_are_not_offered_again() {
        let (_, mut parameters) = Parameters::parse("fixed:resources=cpus:4;mem:100").unwrap();
        let mut fixed = Fixed::new(&mut parameters).unwrap();
        let mut left = |containers| {
            let resources = fixed.estimate(&Observation { containers, ..Observation::default() }).resources;
            assert_eq!(resources, resources.revocable());
            (resources.cpus().to_f64(), resources.mem().to_f64())
        };
        assert_eq!(left(vec![]), (4.0, 100.0));
        assert_eq!(
            left(vec![container("a", "cpus:2", ""), container("b", "mem:10", "cpus:1")]),
            (3.0, 100.0)
        );
        // An earlier agent may have offered more.
        assert_eq!(left(vec![container("b", "", "cpus:9;mem:1")]), (0.0, 99.0));
    }
}
