//! The settings of an instance's process.

use std::collections::{BTreeMap, BTreeSet};

use mesos_api::process_options::FileAccess;
use mesos_api::v1::r_limit_info::r_limit;
use nix::sys::signal::Signal;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Resources, is_default};

/// The program of an instance. With an image, each field that is set overrides the image's configuration.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Process {
    /// What to run. Arguments follow the entrypoint.
    #[serde(skip_serializing_if = "is_default")]
    pub command: Option<Command>,
    /// Replaces the image's entrypoint, and drops its command.
    #[serde(skip_serializing_if = "is_default")]
    pub entrypoint: Option<Vec<String>>,
    /// Environment variables by name.
    #[serde(skip_serializing_if = "is_default")]
    pub env: BTreeMap<String, EnvValue>,
    /// The names in `env` whose values have [placeholders](super::placeholders), such as `{{.Task.Slot}}`.
    #[serde(skip_serializing_if = "is_default")]
    pub expanded_env: BTreeSet<String>,
    /// The variables of the image that the program does not get.
    #[serde(skip_serializing_if = "is_default")]
    pub unset_env: BTreeSet<String>,
    /// The owner and the mode of mounted secrets and single files, by path in the container.
    #[serde(skip_serializing_if = "is_default")]
    pub file_access: BTreeMap<String, FileAccess>,
    /// The user: with an image its `USER[:GROUP]`, and otherwise a Unix user of the agents.
    #[serde(skip_serializing_if = "is_default")]
    pub user: Option<String>,
    /// The working directory.
    #[serde(skip_serializing_if = "is_default")]
    pub working_dir: Option<String>,
    /// The signal that asks the program to stop, such as `SIGQUIT`. The default is SIGTERM.
    #[serde(skip_serializing_if = "is_default")]
    pub stop_signal: Option<String>,
    /// The time between the stop signal and SIGKILL. The default is 10 with an image, and otherwise the agent's.
    #[serde(skip_serializing_if = "is_default")]
    pub stop_grace_seconds: Option<u32>,
    /// Whether an init is process 1 in the image, instead of the command.
    #[serde(skip_serializing_if = "is_default")]
    pub init: bool,
    /// Whether the container only waits for an exec session that runs its command, with a client's stdin.
    #[serde(skip_serializing_if = "is_default")]
    pub awaits_session: bool,
    /// Whether to allocate a TTY.
    #[serde(skip_serializing_if = "is_default")]
    pub tty: bool,
    /// Resource limits by their names in `docker run --ulimit`, such as `nofile`.
    #[serde(skip_serializing_if = "is_default")]
    pub ulimits: BTreeMap<String, Ulimit>,
    /// Groups, capabilities and kernel parameters.
    #[serde(skip_serializing_if = "is_default")]
    pub security: Security,
    /// Replaces the agent's seccomp profile.
    #[serde(skip_serializing_if = "is_default")]
    pub seccomp: Option<Seccomp>,
    /// Replaces the agent's default IPC namespace.
    #[serde(skip_serializing_if = "is_default")]
    pub ipc: Option<Ipc>,
    /// A Mesos executor that runs the task instead of the agent. It gets `command` as the task's data.
    #[serde(skip_serializing_if = "is_default")]
    pub executor: Option<Executor>,
}

/// A shell command, or a program with its arguments.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(untagged, expecting = "expected a string for the shell, or a list of arguments")]
pub enum Command {
    /// A command line for `sh -c`.
    Shell(String),
    /// The program and its arguments, run without a shell.
    Argv(Vec<String>),
}

/// Displays the line, or the arguments with spaces between them.
impl std::fmt::Display for Command {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Command::Shell(line) => f.write_str(line),
            Command::Argv(arguments) => f.write_str(&arguments.join(" ")),
        }
    }
}

/// The value of an environment variable.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(untagged, expecting = "expected a string, or an object with `secret`")]
pub enum EnvValue {
    /// A literal value. Plans, events and viewers do not get it.
    Text(String),
    /// The value of a secret, which the agent resolves.
    Secret {
        /// The secret's name, such as `eng/db-password`.
        secret: String,
    },
}

impl EnvValue {
    /// Returns the name of its secret, unless it is plain text.
    pub fn secret(&self) -> Option<&str> {
        match self {
            EnvValue::Secret { secret } => Some(secret),
            EnvValue::Text(_) => None,
        }
    }
}

/// A resource limit. -1 means unlimited. See setrlimit(2).
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Ulimit {
    /// The limit that the kernel enforces.
    pub soft: i64,
    /// The ceiling for the soft limit.
    pub hard: i64,
}

/// The settings of `docker run` that need no privilege, because they affect only the container.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Security {
    /// Whether a team's image has no user namespace. `user` must then be one of the team's Unix users.
    pub host_users: bool,
    /// Supplementary groups of the image, by name or number.
    pub groups: Vec<String>,
    /// Capabilities to add, such as `NET_ADMIN`, or `ALL`. See capabilities(7).
    pub cap_add: BTreeSet<String>,
    /// Capabilities to remove, or `ALL`.
    pub cap_drop: BTreeSet<String>,
    /// Whether the image's root filesystem is read-only.
    pub read_only: bool,
    /// Whether setuid programs gain nothing.
    pub no_new_privileges: bool,
    /// Kernel parameters of the container's network and IPC namespaces, such as `net.core.somaxconn`.
    pub sysctls: BTreeMap<String, String>,
}

impl From<Security> for mesos_api::process_options::Security {
    fn from(it: Security) -> Self {
        let Security { host_users, groups, cap_add, cap_drop, read_only, no_new_privileges, sysctls } = it;
        Self { host_users, groups, cap_add, cap_drop, read_only, no_new_privileges, sysctls }
    }
}

/// A filter for system calls. See seccomp(2).
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Seccomp {
    /// No filter.
    Unconfined,
    /// A file in the agent's `--seccomp_config_dir`.
    Profile(String),
}

/// The IPC namespace and `/dev/shm` of a container. See ipc_namespaces(7).
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Ipc {
    /// Whether the container shares them with its agent.
    pub shared: bool,
    /// The size of a private `/dev/shm`, in MB.
    pub shm_size: Option<u32>,
}

/// A custom Mesos executor.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Executor {
    /// A shell command that starts it.
    pub command: String,
    /// What it needs in addition to the task's resources. It cannot have GPUs.
    pub resources: Resources,
}

impl Process {
    /// Returns the number of a `stop_signal` such as `SIGQUIT`, `quit` or `3`, if it is set and valid.
    pub fn stop_signal_number(&self) -> Option<i32> {
        let text = self.stop_signal.as_ref()?.to_ascii_uppercase();
        let named = format!("SIG{}", text.trim_start_matches("SIG")).parse::<Signal>().ok();
        named.map(|it| it as i32).or(text.parse().ok()).filter(|it| (1..=64).contains(it))
    }
}

impl Ulimit {
    /// Returns the limit that a name such as `nofile` stands for.
    pub fn kind(name: &str) -> Option<r_limit::Type> {
        r_limit::Type::from_str_name(&format!("RLMT_{}", name.to_ascii_uppercase()))
    }

    /// Returns the soft and hard limits as `rlim_t` values, in which -1 is `RLIM_INFINITY`.
    pub fn values(self) -> [u64; 2] {
        [self.soft as u64, self.hard as u64]
    }
}
