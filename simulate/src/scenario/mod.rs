//! The scenario file: a TOML description of a cluster, its frameworks and its faults.
//!
//! **Invariant:** every error in a file is detected here, before the cluster runs, and is reported with its
//! line and what was expected.

mod check;
mod copies;
mod draw;
mod error;
mod load;
mod sweep;
pub mod trace;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

pub(crate) use self::error::{open, read_text};
pub(crate) use check::flag;
pub use draw::{Draw, seconds};
pub use error::{InvalidLine, ScenarioError};
pub(crate) use load::{Arrival, Durations, Workload, mix};
use mesos_api::resources::Resources;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer};
pub use sweep::{Sweep, SweepError};
use toml::Spanned;

/// A cluster, its workload and its faults.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Scenario {
    /// The title shown above the results.
    #[serde(default)]
    pub title: String,
    /// The seed for all randomness. Defaults to 1.
    #[serde(default = "first_seed")]
    pub seed: u64,
    /// The virtual time at which the run stops. By default it stops when all jobs have completed.
    #[serde(default, deserialize_with = "draw::some_span")]
    pub end: Option<Duration>,
    /// Also stop when all jobs of this framework have completed.
    pub until: Option<Spanned<String>>,
    /// Flags of `mesos master` that concern the allocator, agents and roles.
    #[serde(default)]
    pub master: BTreeMap<String, Spanned<toml::Value>>,
    /// Classes of identical agents.
    pub agents: Vec<Agents>,
    /// The frameworks that use the cluster.
    #[serde(default)]
    pub frameworks: Vec<Framework>,
    /// The faults to inject.
    #[serde(default)]
    pub faults: Vec<Fault>,
    /// A file with additional jobs in the [`trace`] format, relative to the scenario file.
    pub trace: Option<Spanned<PathBuf>>,
}

/// A class of identical agents.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Agents {
    /// The class name, which is also the hostname prefix.
    pub name: Spanned<String>,
    /// The number of agents. Defaults to 1.
    #[serde(default = "one")]
    pub count: Spanned<u32>,
    /// Replicates the class as `NAME-1`, `NAME-2` and so on.
    pub copies: Option<Spanned<u32>>,
    /// The resources of each agent, such as `cpus:8;mem:32768`. May include reservations: `cpus(ads):2`.
    #[serde(deserialize_with = "resources")]
    pub resources: Resources,
}

/// A framework, its role configuration and its jobs.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Framework {
    /// The framework's name.
    pub name: Spanned<String>,
    /// Replicates the framework as `NAME-1`, `NAME-2` and so on. A `#` in an agent class name is replaced
    /// with the copy's number.
    pub copies: Option<Spanned<u32>>,
    /// The framework's role. Defaults to its name.
    pub role: Option<String>,
    /// The role's weight.
    pub weight: Option<Spanned<f64>>,
    /// The role's priority.
    pub priority: Option<Spanned<i32>>,
    /// The role's quota guarantee.
    #[serde(default, deserialize_with = "some_resources")]
    pub guarantee: Option<Resources>,
    /// The role's quota limit.
    #[serde(default, deserialize_with = "some_resources")]
    pub limit: Option<Resources>,
    /// The filter duration for declined resources. Defaults to 5 s, as in Apache Mesos.
    #[serde(default = "five_seconds", deserialize_with = "draw::span")]
    pub refuse: Duration,
    /// The framework's jobs.
    #[serde(default)]
    pub jobs: Vec<Jobs>,
    /// The framework's jobs from the trace file.
    #[serde(skip)]
    pub(crate) traced: Vec<Arrival>,
}

/// A series of jobs with the same parameters.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Jobs {
    /// The number of jobs. Defaults to 1.
    #[serde(default = "one_job")]
    pub count: u32,
    /// The submission time of the first job.
    #[serde(default, deserialize_with = "draw::span")]
    pub first: Duration,
    /// The time between submissions. Defaults to 0.
    #[serde(default = "at_once", deserialize_with = "draw::duration")]
    pub every: Draw,
    /// The number of tasks per job. Defaults to 1.
    #[serde(default = "one_task", deserialize_with = "draw::count")]
    pub tasks: Draw,
    /// The resources per task.
    #[serde(deserialize_with = "spanned_resources")]
    pub resources: Spanned<Resources>,
    /// How long a task runs.
    #[serde(deserialize_with = "draw::duration")]
    pub duration: Draw,
    /// Gang scheduling, as for MPI: a job's tasks start working only when all are running, and then finish
    /// together.
    #[serde(default)]
    pub together: bool,
    /// The maximum number of tasks that a job launches per offer. Defaults to as many as fit.
    pub per_offer: Option<u32>,
    /// Tasks run only on agents of this class.
    pub agents: Option<Spanned<String>>,
    /// Tasks prefer agents of this class.
    pub prefers: Option<Spanned<String>>,
    /// The number of agents that hold each task's input. The task prefers those agents.
    #[serde(default = "none")]
    pub replicas: Spanned<u32>,
    /// Delay scheduling: how long a job waits for preferred agents before it accepts others.
    #[serde(default, deserialize_with = "draw::span")]
    pub patience: Duration,
    /// The slowdown factor for tasks on non-preferred agents. Defaults to 1.
    #[serde(default = "as_long")]
    pub slower: Spanned<f64>,
}

/// A power failure of some agents.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Fault {
    /// The time of the failure, relative to the start of the run.
    #[serde(deserialize_with = "draw::span")]
    pub at: Duration,
    /// The class of the agents that fail, together with all their tasks.
    pub agents: Spanned<String>,
    /// The number of agents that fail. Defaults to 1.
    #[serde(default = "one")]
    pub count: Spanned<u32>,
    /// How long the agents stay down. Defaults to forever.
    #[serde(default, deserialize_with = "draw::some_span")]
    pub lasts: Option<Duration>,
}

impl Scenario {
    /// Reads a scenario file and its trace. `changes` override values in it, as described for [`Sweep`].
    ///
    /// # Errors
    ///
    /// Fails if either file cannot be read or is invalid.
    pub fn read(path: &Path, changes: &[(&str, &str)]) -> Result<Scenario, ScenarioError> {
        let text = error::read(path)?;
        let mut scenario =
            Scenario::parse(&text, changes).map_err(|fault| match Scenario::parse(&text, &[]) {
                Ok(_) => fault.in_changes(path, changes),
                Err(own) => own.in_file(path),
            })?;
        if let Some(trace) = scenario.trace.take() {
            let path = path.parent().unwrap_or(Path::new("")).join(trace.get_ref());
            scenario.add_trace(&path)?;
        }
        Ok(scenario)
    }

    /// Parses a scenario, without reading its trace file.
    ///
    /// # Errors
    ///
    /// Fails if the text is not a valid scenario, or if a change names unknown agents or an unknown
    /// framework.
    pub fn parse(text: &str, changes: &[(&str, &str)]) -> Result<Scenario, InvalidLine> {
        let mut text = text.to_owned();
        for (key, value) in changes {
            text = sweep::set(&text, key, value)?;
        }
        let at = |error: toml::de::Error| {
            InvalidLine::new(&text, error.span().unwrap_or_default(), error.message())
        };
        let mut scenario: Scenario = toml::from_str(&text).map_err(at)?;
        scenario
            .expand()
            .and_then(|()| scenario.check())
            .map_err(|(span, message)| InvalidLine::new(&text, span, &message))?;
        Ok(scenario)
    }
}

impl Framework {
    /// The framework's role, which defaults to its name.
    pub fn role(&self) -> &str {
        self.role.as_deref().unwrap_or(self.name.get_ref())
    }
}

fn first_seed() -> u64 {
    1
}

fn one() -> Spanned<u32> {
    Spanned::new(0..0, 1)
}

fn none() -> Spanned<u32> {
    Spanned::new(0..0, 0)
}

fn one_job() -> u32 {
    1
}

fn one_task() -> Draw {
    Draw::Constant(1.0)
}

fn at_once() -> Draw {
    Draw::Constant(0.0)
}

fn as_long() -> Spanned<f64> {
    Spanned::new(0..0, 1.0)
}

fn five_seconds() -> Duration {
    Duration::from_secs(5)
}

fn resources<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Resources, D::Error> {
    let text = String::deserialize(deserializer)?;
    let resources = Resources::parse(&text, "*").map_err(|error| {
        D::Error::custom(format!("expected resources such as `cpus:8;mem:32768`: {error}"))
    })?;
    match resources.is_empty() {
        true => Err(D::Error::custom("expected resources such as `cpus:8;mem:32768`, found nothing")),
        false => Ok(resources),
    }
}

fn some_resources<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Resources>, D::Error> {
    resources(deserializer).map(Some)
}

fn spanned_resources<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Spanned<Resources>, D::Error> {
    #[derive(Deserialize)]
    struct Parsed(#[serde(deserialize_with = "resources")] Resources);
    let parsed = Spanned::<Parsed>::deserialize(deserializer)?;
    let span = parsed.span();
    Ok(Spanned::new(span, parsed.into_inner().0))
}
