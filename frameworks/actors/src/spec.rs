//! `ActorOptions`, and the task that they describe.

use std::collections::BTreeMap;
use std::time::Duration;

use libprocess::RestartPolicy;
use mesos_api::resources::Resources;
use mesos_api::v1::Offer;
use mesos_constraints::{self as constraints, Constraint};

use crate::error::SpawnError;

/// Well below the limit of execve(2).
const MAX_VARIABLE_BYTES: usize = 64 << 10;

/// How to run an actor. A string converts to the default options with those resources.
#[derive(Clone, Debug)]
pub struct ActorOptions {
    /// The resources of the actor's container, such as `cpus:0.5;mem:64;gpus:1`. `cpus` is in cores, and `mem` in megabytes.
    pub resources: String,
    /// Environment variables of the actor's container. They are visible to everyone who may view the task. In one process and in a
    /// simulation, all actors share the program's environment, so a variable is refused unless it already has this value there.
    pub environment: BTreeMap<String, String>,
    /// The Docker image of the actor's container, such as `debian:13`. It must have `/bin/sh` and the program's shared libraries. In one process
    /// and in a simulation there are no containers.
    pub image: Option<String>,
    /// Placement constraints, written as for `mesos run --constraint`: `rack:LIKE:r[12]`, or `hostname:UNIQUE`. An operator that
    /// compares instances counts this program's actors that have the same constraint. In one process there is no placement.
    pub constraints: Vec<String>,
    /// Applies when the actor exits or its process dies. The loss of an agent does not count against the limit.
    /// Set its `stuck_after` to replace an actor that makes no progress on one message.
    pub restart: RestartPolicy,
    /// How long [`ActorRef::stop`](crate::ActorRef::stop) waits for queued messages and their work. The default is 10 s.
    pub stop_timeout: Duration,
    /// An instance is replaced if its process has not acknowledged a message for this long, because it is stopped or cut off from the
    /// program. A slow handler does not cause that. The default is 90 s.
    pub unreachable_timeout: Duration,
}

impl<T: AsRef<str>> From<T> for ActorOptions {
    fn from(resources: T) -> ActorOptions {
        ActorOptions {
            resources: resources.as_ref().to_owned(),
            environment: BTreeMap::new(),
            image: None,
            constraints: Vec::new(),
            restart: RestartPolicy::default(),
            stop_timeout: Duration::from_secs(10),
            unreachable_timeout: Duration::from_secs(90),
        }
    }
}

/// The validated task of each instance of an actor.
#[derive(Clone)]
pub(crate) struct TaskSpec {
    pub(crate) resources: Resources,
    pub(crate) environment: BTreeMap<String, String>,
    pub(crate) image: Option<String>,
    pub(crate) constraints: Vec<Constraint>,
}

/// The values that an agent has for the fields of a task's constraints.
pub(crate) type Fields = BTreeMap<String, String>;

impl TaskSpec {
    pub(crate) fn new(options: &ActorOptions) -> Result<TaskSpec, SpawnError> {
        let resources = Resources::parse(&options.resources, "*")?;
        if resources.cpus().is_zero() || resources.mem().is_zero() {
            return Err(SpawnError::MissingResources(options.resources.clone()));
        }
        for (name, value) in &options.environment {
            let is_bad_name = name.is_empty() || name.contains(['=', '\0']) || name.starts_with("MESOS_");
            if is_bad_name || value.contains('\0') || value.len() > MAX_VARIABLE_BYTES {
                return Err(SpawnError::Variable(name.clone()));
            }
        }
        let constraints = options.constraints.iter().map(|text| text.parse()).collect::<Result<_, _>>()?;
        Ok(TaskSpec {
            resources,
            environment: options.environment.clone(),
            image: options.image.clone(),
            constraints,
        })
    }

    pub(crate) fn fields(&self, agent: &Offer) -> Fields {
        let names = self.constraints.iter().map(|constraint| &constraint.field_name);
        names.filter_map(|name| Some((name.clone(), constraints::value(agent, name)?))).collect()
    }

    /// Returns whether the constraints allow `agent`, given the program's `running` tasks.
    pub(crate) fn allows<'a>(
        &self,
        agent: &Offer,
        running: impl Iterator<Item = (&'a TaskSpec, &'a Fields)> + Clone,
    ) -> bool {
        self.constraints.iter().all(|constraint| {
            let peers = running.clone().filter(|(spec, _)| spec.constraints.contains(constraint));
            constraints::are_satisfied(
                std::slice::from_ref(constraint),
                agent,
                peers.map(|(_, fields)| fields),
                None,
            )
        })
    }
}
