//! Oversubscription: allocated but unused resources are offered again as revocable resources.
//!
//! An [`Estimator`] decides how much to offer. A [`Controller`] decides which revocable containers to preempt
//! when the machine is overloaded. Neither reads a clock or files: `actor/oversubscription.rs` collects the
//! observations. To add one, create a file here and register it in [`estimator`] or [`controller`].

mod error;
mod fixed;
mod load;
mod measured;
mod parameters;
mod pressure;
mod system_load;

use mesos_api::resources::Resources;
use mesos_api::v1::ContainerId;

pub(crate) use self::error::ConfigError;
use self::parameters::Parameters;
pub use self::system_load::SystemLoad;

/// A snapshot of container usage and system load.
#[derive(Debug, Clone, Default)]
pub struct Observation {
    /// The time of the snapshot, in seconds.
    pub now: f64,
    /// All executor containers that have not terminated.
    pub containers: Vec<ObservedContainer>,
    /// The machine's load averages and pressure.
    pub system_load: SystemLoad,
}

/// The allocation and usage of one live container.
#[derive(Debug, Clone, Default)]
pub struct ObservedContainer {
    /// The container's ID.
    pub id: ContainerId,
    /// The resources of its executor and tasks, without allocation info.
    pub resources: Resources,
    /// Whether the executor is already shutting down.
    pub is_terminating: bool,
    /// Cumulative CPU time in seconds, or `None` if no isolator measures it.
    pub cpu_secs: Option<f64>,
    /// Resident memory in bytes.
    pub mem_bytes: u64,
}

impl ObservedContainer {
    fn is_revocable(&self) -> bool {
        !self.resources.revocable().is_empty()
    }
}

impl Observation {
    /// The revocable resources that are in use.
    pub fn revocable(&self) -> Resources {
        let mut all = Resources::new();
        self.containers.iter().for_each(|it| all += &it.resources.revocable());
        all
    }

    /// Returns the containers that are eligible for preemption.
    fn candidates(&self) -> impl Iterator<Item = &ObservedContainer> {
        self.containers.iter().filter(|it| it.is_revocable() && !it.is_terminating)
    }
}

/// An estimate of the resources available for oversubscription.
#[derive(Debug, Clone, PartialEq)]
pub struct Estimate {
    /// The resources to offer in addition to the revocable resources already in use. The agent marks them as
    /// revocable.
    pub resources: Resources,
    /// A human-readable explanation of the estimate.
    pub why: String,
}

/// Estimates the resources available for oversubscription. Corresponds to Apache Mesos's `ResourceEstimator`.
pub trait Estimator: Send {
    /// Called every `--oversubscribed_resources_interval`. It may block, and the last estimate holds meanwhile. After a panic,
    /// nothing is offered until the next call.
    fn estimate(&mut self, seen: &Observation) -> Estimate;
}

/// A factory that creates an agent's estimator.
pub type MakeEstimator = dyn Fn() -> Box<dyn Estimator> + Send + Sync;

/// A QoS correction: the containers to preempt.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Correction {
    pub(crate) containers: Vec<ContainerId>,
    /// The reason reported to their frameworks.
    pub(crate) why: String,
}

/// A QoS controller. Selects revocable containers to preempt so that non-revocable tasks get their
/// allocation.
pub(crate) trait Controller: Send {
    /// Called every `--qos_correction_interval_min`.
    fn correct(&mut self, seen: &Observation) -> Option<Correction>;
}

/// Parses `--resource_estimator`. The error describes the valid values.
pub(crate) fn estimator(text: &str) -> Result<Option<Box<dyn Estimator>>, ConfigError> {
    let (name, mut parameters) = Parameters::parse(text)?;
    let found: Option<Box<dyn Estimator>> = match name {
        "none" => None,
        "fixed" => Some(Box::new(fixed::Fixed::new(&mut parameters)?)),
        "measured" => Some(Box::new(measured::Measured::new(&mut parameters)?)),
        _ => return Err(ConfigError::UnknownEstimator(name.to_owned())),
    };
    parameters.finish(name)?;
    Ok(found)
}

/// Parses `--qos_controller`.
pub(crate) fn controller(text: &str) -> Result<Option<Box<dyn Controller>>, ConfigError> {
    let (name, mut parameters) = Parameters::parse(text)?;
    let found: Option<Box<dyn Controller>> = match name {
        "none" => None,
        "load" => Some(Box::new(load::LoadController::new(&mut parameters)?)),
        "pressure" => Some(Box::new(pressure::Pressure::new(&mut parameters)?)),
        _ => return Err(ConfigError::UnknownController(name.to_owned())),
    };
    parameters.finish(name)?;
    Ok(found)
}

/// Marks resources as revocable.
pub(crate) fn revocable(resources: &Resources) -> Resources {
    let mut messages = resources.to_messages();
    messages.iter_mut().for_each(|it| it.revocable = Some(Default::default()));
    Resources::from_checked(&messages)
}

#[cfg(test)]
pub(super) mod testing {
    use super::*;

    /// A container with `regular` resources and others that are revocable.
    pub(in crate::resources) fn container(id: &str, regular: &str, other: &str) -> ObservedContainer {
        let parse = |text| Resources::parse(text, "*").unwrap();
        let resources = parse(regular) + &revocable(&parse(other));
        ObservedContainer { id: id.into(), resources, ..ObservedContainer::default() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_flag_error_describes_valid_values() {
        let estimate = |text| estimator(text).err().map(|error| error.to_string()).unwrap_or_default();
        let control = |text| controller(text).err().map(|error| error.to_string()).unwrap_or_default();
        assert!(matches!((estimator("none"), controller("none")), (Ok(None), Ok(None))));
        let actual = estimate("fix");
        assert!(actual.contains("none, fixed and measured"), "{actual:?}");
        let actual = estimate("fixed");
        assert!(actual.contains("resources=cpus:4"), "{actual:?}");
        let actual = estimate("fixed:resources=cpus(web):4");
        assert!(actual.contains("reserved"), "{actual:?}");
        let actual = estimate("fixed:resources");
        assert!(actual.contains("KEY=VALUE"), "{actual:?}");
        let actual = estimate("fixed:resources=cpus:1;gpus:1");
        assert!(actual.contains("only one task can have each of the gpus"), "{actual:?}");
        let actual = estimate("measured:margin=2");
        assert!(actual.contains("0 to 1"), "{actual:?}");
        let actual = estimate("measured:width=2");
        assert!(actual.contains("has no parameter `width`"), "{actual:?}");
        let actual = control("load");
        assert!(actual.contains("load_threshold_5min"), "{actual:?}");
        let actual = control("load:load_threshold_5min=high");
        assert!(actual.contains("load_threshold_5min"), "{actual:?}");
        let actual = control("pressure:cpu=101");
        assert!(actual.contains("0 to 100"), "{actual:?}");
    }
}
