//! What a service should run. These types are the bodies of the stacks API, and the core works on nothing else.
//!
//! | module | contents |
//! | --- | --- |
//! | `template` | what each instance runs, and its resources |
//! | `image`, `process`, `network`, `mounts`, `checks` | the parts of a template |
//! | `lifecycle` | modes, restarts and dependencies |
//! | `placeholders` | the values in a template that differ between instances |
//! | `update` | how instances are replaced |
//! | `validate`, `limits`, `invalid` | the rules of a valid spec, and the error that names what breaks them |
//! | `id` | the IDs of services and stacks |
//!
//! In JSON, an omitted field has its default, and an unknown field is an error.

mod checks;
mod id;
mod image;
mod invalid;
mod lifecycle;
mod limits;
mod mounts;
mod network;
pub mod placeholders;
mod process;
mod template;
pub mod traefik;
mod update;
mod validate;

use std::collections::{BTreeMap, BTreeSet};

pub use checks::{Check, HealthCheck, HttpProbe, PortRef, Probe, ReadinessCheck};
pub use id::{PathId, PathIdError};
pub use image::{DockerOptions, HealthTiming, Image, ImageMode, PullPolicy};
pub use invalid::{Invalid, Problem};
pub use lifecycle::{Backoff, Condition, Mode, Restart, RestartPolicy, ScaleDown, Schedule, Unreachable};
pub use limits::LONG_LIST_MAX;
pub use limits::{Budget, CHECK_TIMEOUT_MAX, INSTANCES_MAX, SERVICES_MAX, length_of};
pub(crate) use limits::{SHORT_LIST_MAX, check_count, check_length};
pub use mesos_api::process_options::FileAccess;
pub use mesos_constraints::Constraint;
pub use mounts::{
    DEFAULT_VOLUME_SIZE, DiskKind, ExternalVolume, Mount, MountArchive, MountSource, PersistentVolume,
    SHIPPED_BYTES_MAX, SHIPPED_ENTRIES_MAX, ShippedFile, ShippedMount, VolumeMount, anonymous_name,
    cannot_resize, name_label, parse_persistence_id, unpacked_path,
};
pub use mounts::{
    HOLDER_PREFIX, INCOMING, ROLE_OF_VOLUMES, is_copy, persistence_id, sandbox_path, split_volume_path,
};
pub use network::{Attachment, HostPort, Membership, Network, NetworkMode, Port, Protocols, Published};
pub use process::{Command, EnvValue, Executor, Ipc, Process, Seccomp, Security, Ulimit};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
pub use template::{Download, Limit, Limits, PRIVATE_TMP_LABEL, Resources, TaskTemplate};
pub use update::{Capacity, FailureAction, RolloutPolicy, UpdatePolicy};

/// Free-form metadata as key-value pairs.
pub type Labels = BTreeMap<String, String>;

/// The spec of one service. Only a change of `template` or `mode` replaces its instances.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ServiceSpec {
    /// What each instance runs.
    pub template: TaskTemplate,
    /// When and where instances run.
    #[serde(skip_serializing_if = "is_default")]
    pub mode: Mode,
    /// The number of instances, or 1 in a global mode. 0 suspends the service.
    pub instances: usize,
    /// How the image is pulled.
    #[serde(skip_serializing_if = "is_default")]
    pub pull: PullPolicy,
    /// How instances are replaced.
    #[serde(skip_serializing_if = "is_default")]
    pub update: UpdatePolicy,
    /// What other services must reach before this service moves to a new template, by their IDs. They may be in other stacks.
    #[serde(skip_serializing_if = "is_default")]
    pub needs: BTreeMap<PathId, Condition>,
    /// What happens to an instance on an unreachable agent. By default it is replaced at once, unless its data is on that agent.
    #[serde(skip_serializing_if = "is_default")]
    pub unreachable: Option<Unreachable>,
    /// Which instances stop first when there are too many.
    #[serde(skip_serializing_if = "is_default")]
    pub scale_down: ScaleDown,
    /// Notes of the server about a service that came from another API. A client can only leave them out, or send them back.
    #[serde(skip_serializing_if = "is_default")]
    pub annotations: Labels,
}

impl Default for ServiceSpec {
    fn default() -> ServiceSpec {
        ServiceSpec {
            template: TaskTemplate::default(),
            mode: Mode::default(),
            instances: 1,
            pull: PullPolicy::default(),
            update: UpdatePolicy::default(),
            needs: BTreeMap::new(),
            unreachable: None,
            scale_down: ScaleDown::default(),
            annotations: Labels::new(),
        }
    }
}

/// For serde's `skip_serializing_if`.
pub fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl ServiceSpec {
    /// Returns a copy with another number of instances.
    pub fn with_instances(&self, instances: usize) -> ServiceSpec {
        ServiceSpec { instances, ..self.clone() }
    }

    /// Returns whether the instances of one spec would do for the other.
    pub fn has_same_template(&self, other: &ServiceSpec) -> bool {
        self.template == other.template && self.mode == other.mode
    }

    /// Returns whether two specs ask for the same privileges and secrets.
    pub fn has_same_access(&self, other: &ServiceSpec) -> bool {
        self.has_same_template(other) && self.pull == other.pull
    }

    /// Returns whether its tasks get a user namespace if they belong to a team. See `mesos_auth::admission::map_image_users`.
    pub fn can_map_users(&self) -> bool {
        let TaskTemplate { image, process, .. } = &self.template;
        image.is_some()
            && !self.runs_in_docker()
            && process.executor.is_none()
            && !process.security.host_users
    }

    /// Returns the team of the service `id`. The scheduler gives a team's services the team's name as their role.
    pub fn team<'a>(&self, id: &'a PathId) -> Option<&'a str> {
        id.parts().next().filter(|first| self.role() == Some(first))
    }

    /// Returns the networks of the service `id` by their cluster-wide names, each with its aliases there.
    pub fn networks(&self, id: &PathId) -> Vec<(String, BTreeSet<String>)> {
        let (team, stack) = (self.team(id), id.parent());
        let stack = stack.parts().skip(usize::from(team.is_some())).collect::<Vec<_>>().join("/");
        let entry = |(name, it): (&String, &Membership)| {
            let name = if it.shared { name.clone() } else { format!("{stack}-{name}") };
            // No team's name is empty.
            (format!("{}/{name}", team.unwrap_or_default()), it.aliases.clone())
        };
        match &self.template.network {
            network if !network.stack => Vec::new(),
            network if network.networks.is_empty() => {
                vec![entry((&"default".to_owned(), &Membership::default()))]
            }
            network => network.networks.iter().map(entry).collect(),
        }
    }

    /// Returns the role that its instances run in. The scheduler fills it in.
    pub fn role(&self) -> Option<&str> {
        self.template.role.as_deref()
    }

    /// Returns whether the server chooses the role. A service that gains a named volume may still have the `*` that it got before.
    pub fn needs_role(&self) -> bool {
        self.role().is_none_or(|it| it == "*" && self.template.has_named_volumes())
    }

    /// Returns the names of all secrets that the service uses.
    pub fn secrets(&self) -> impl Iterator<Item = &str> {
        let variables = self.template.process.env.values().filter_map(EnvValue::secret);
        variables
            .chain(self.template.mounts.iter().filter_map(Mount::secret))
            .chain(self.pull.secret.as_deref())
    }

    /// Returns `update.capacity`, or its default for this spec.
    pub fn capacity(&self) -> Capacity {
        let is_exclusive = self.template.has_data_on_agent() || self.template.at_most_once == Some(true);
        self.update.capacity.unwrap_or(if is_exclusive {
            Capacity::WITH_VOLUMES
        } else {
            Capacity::START_FIRST
        })
    }

    /// Returns `unreachable`, or its default for this spec.
    pub fn on_unreachable(&self) -> Unreachable {
        self.unreachable.unwrap_or(match self.template.has_data_on_agent() {
            true => Unreachable::Wait,
            false => Unreachable::Replace { after_seconds: 0, forget_after_seconds: 0 },
        })
    }

    /// Returns `template.at_most_once`, or its default for this spec: the runs of a schedule or a migration must not overlap.
    pub fn needs_lease(&self) -> bool {
        self.template.at_most_once.unwrap_or(!self.mode.is_continuous() && self.is_protected_by_lease())
    }

    /// Returns whether a lease would prevent an overlap. An instance that is tied to its agent is not replaced elsewhere, and
    /// the supervisor cannot stop a container of Docker Engine.
    pub(crate) fn is_protected_by_lease(&self) -> bool {
        !self.template.has_data_on_agent() && !self.mode.is_global() && !self.runs_in_docker()
    }

    /// Returns whether an instance that may have started is never replaced, however it ends. Half of a command may have had effects.
    pub fn has_one_attempt(&self) -> bool {
        self.mode.is_once() && self.template.restart.condition == Restart::No
    }

    /// Returns whether starting an instance may change data: it is a one-off service, or has a writable volume.
    pub fn may_change_data(&self) -> bool {
        self.mode.is_once() || self.template.writes_volumes()
    }

    /// Returns whether an instance must terminate before its replacement starts: it runs at most once, or both would write the same data.
    pub fn stops_first(&self) -> bool {
        self.template.has_persistent_volumes()
            || self.template.at_most_once == Some(true)
            || (self.template.writes_named_volumes() && self.capacity().max_surge == 0.0)
    }

    /// Returns the names of the named volumes that its instances write to, unless it is suspended.
    pub fn written_volumes(&self) -> BTreeSet<&str> {
        let mounts = self.template.volumes.values().filter(|it| !it.read_only && self.instances > 0);
        mounts.map(|it| it.name.as_str()).collect()
    }

    /// Like [`written_volumes`](Self::written_volumes), but returns their paths. `id` is the service's.
    pub fn written_volume_paths(&self, id: &PathId) -> BTreeSet<String> {
        let written = self.template.volumes.values().filter(|mount| !mount.read_only && self.instances > 0);
        written.map(|mount| mount.path(id)).collect()
    }

    /// Returns a host path to which the only instance can write. Sockets hold no data, and do not count.
    pub fn sole_writers_host_path(&self) -> Option<&str> {
        let writable = self.template.mounts.iter().filter(|it| self.instances == 1 && !it.read_only);
        writable.filter_map(Mount::host_path).find(|it| it.starts_with('/') && !it.ends_with(".sock"))
    }

    /// Returns whether the service has ports or a health check of its own, so that even an exit with status 0 is a failure.
    pub fn is_server(&self) -> bool {
        let listens = |it: &Port| {
            it.target > 0 || !it.published.is_empty() || matches!(it.host, HostPort::Unmanaged(_))
        };
        let has_check = !self.template.health_checks.is_empty() && self.image_check_timing().is_none();
        (self.template.network.ports.iter().any(listens) || has_check) && self.mode.is_continuous()
    }

    /// Returns the spec without the values of its environment variables and the contents of its files.
    pub fn redacted(&self) -> ServiceSpec {
        let mut spec = self.clone();
        for value in spec.template.process.env.values_mut().filter(|it| it.secret().is_none()) {
            *value = EnvValue::Text("(hidden)".to_owned());
        }
        let files = spec.template.files.values_mut().flat_map(|it| it.entries.values_mut());
        files.flat_map(|it| &mut it.data).for_each(String::clear);
        spec
    }

    /// Returns a spec that runs once in this service's environment, and takes none of its traffic.
    pub fn as_one_off(&self, command: Vec<String>) -> ServiceSpec {
        let mut template = self.template.clone();
        if !command.is_empty() {
            template.process.command = Some(Command::Argv(command));
        }
        (template.health_checks, template.readiness_check, template.check) = (Vec::new(), None, None);
        let network = &mut template.network;
        (network.ports, network.aliases, network.hostname) = (Vec::new(), Vec::new(), None);
        network.networks.values_mut().for_each(|it| it.aliases.clear());
        // These decide whether the container can start at all.
        template.labels.retain(|key, _| key.starts_with("mesos."));
        template.restart = RestartPolicy { condition: Restart::No, ..RestartPolicy::default() };
        // The name already has the digest.
        let pinned = template.image.iter_mut().filter(|it| matches!(it.mode, ImageMode::Pinned { .. }));
        pinned.for_each(|it| it.mode = ImageMode::Unpinned);
        ServiceSpec {
            template,
            mode: Mode::Once,
            pull: self.pull.clone(),
            update: UpdatePolicy { rollout: Some(RolloutPolicy::default()), ..self.update },
            unreachable: self.unreachable,
            ..ServiceSpec::default()
        }
    }

    /// Returns whether this is a [holder](Self::as_volume_holder).
    pub fn is_volume_holder(&self) -> bool {
        let program = self.template.process.entrypoint.iter().flatten().next();
        program.is_some_and(|it| it == mesos_api::built_in::volume::HOLD)
    }

    /// Returns a one-off service that has only this service's image and its volume `name`. In an image it is root, to keep owners.
    pub fn as_volume_holder(&self, name: &str) -> ServiceSpec {
        use mesos_api::built_in::volume::{DIRECTORY, HOLD};

        let mut spec = self.as_one_off(Vec::new());
        let TaskTemplate { image, role, constraints, process, volumes, restart, .. } = spec.template;
        let size = volumes.values().filter(|it| it.name == name).find_map(|it| it.size);
        let mount = VolumeMount {
            name: name.to_owned(),
            size,
            read_only: true,
            no_copy: true,
            ..VolumeMount::default()
        };
        let (host_users, root) = (process.security.host_users, image.as_ref().map(|_| "/".to_owned()));
        spec.template = TaskTemplate {
            volumes: [(root.clone().unwrap_or_default() + DIRECTORY, mount)].into(),
            process: Process {
                entrypoint: Some(vec![HOLD.to_owned()]),
                user: if image.is_some() && !host_users { Some("root".to_owned()) } else { process.user },
                working_dir: root,
                init: true,
                stop_grace_seconds: Some(0),
                security: Security { host_users, ..Security::default() },
                ..Process::default()
            },
            resources: Resources { cpus: 0.01, mem: 64.0, ..Resources::default() },
            image,
            role,
            constraints,
            restart,
            ..TaskTemplate::default()
        };
        spec.update = UpdatePolicy { rollout: Some(RolloutPolicy::default()), ..UpdatePolicy::default() };
        spec
    }
}
