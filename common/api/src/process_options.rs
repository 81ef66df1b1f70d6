//! The settings of a command task that `TaskInfo` has no fields for. Not part of Apache Mesos.
//!
//! They are JSON in a variable of the task's command. Only [`JobProfile::Login`] grants a privilege, and only to the batch queue.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::v1::CommandInfo;
use crate::v1::environment::Variable;

/// The environment variable that holds the [`ProcessOptions`].
pub const VARIABLE: &str = "MESOS_PROCESS_OPTIONS";

/// Overrides of the image's configuration, and details of the container's volumes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ProcessOptions {
    /// Replaces the image's `WorkingDir`, or the sandbox.
    pub working_dir: Option<String>,
    /// The number of the signal that replaces the image's `StopSignal`, or SIGTERM.
    pub stop_signal: Option<i32>,
    /// Whether an init is process 1 in an image, instead of the command. It reaps orphans, as with `docker run --init`.
    pub init: bool,
    /// The `container_path` of each secret volume whose value is an encoded [`FileTree`].
    pub file_trees: BTreeSet<String>,
    /// The `container_path` of each volume that gets the image's files at that path if it is empty.
    pub seeded_volumes: BTreeSet<String>,
    /// Whether shared persistent volumes are mounted only where the container's `volumes` map them.
    pub has_named_volumes: bool,
    /// Whether the task only pulls its image. It then finishes with a [`ResolvedImage`] in JSON as its message.
    pub resolves_image: bool,
    /// If set, the container has a user namespace with its [team's IDs](crate::team_ids), and runs there as this `USER[:GROUP]`
    /// of its image. Empty selects the image's `User`. The master moves `CommandInfo.user` here. An exec session in
    /// such a container can name another user of the image.
    pub image_user: Option<String>,
    /// Restrictions, and permissions within the container's own namespaces.
    pub security: Security,
    /// Whether the container only waits, so that a session with [`OWN_COMMAND`](crate::built_in::OWN_COMMAND) can run its command
    /// with a client's stdin.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub awaits_session: bool,
    /// The variables of the image that the process does not get.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub unset_variables: BTreeSet<String>,
    /// The owner and the mode of secrets and of single shipped files, by `container_path`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub file_access: BTreeMap<String, FileAccess>,
    /// Whether `/tmp` of a container without an image is a directory in its sandbox, like `PrivateTmp` of systemd.exec(5). It stays
    /// shared if the sandbox, the program or a volume is in it. `/var/tmp` is always shared, because programs expect its files to outlive them.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub private_tmp: bool,
    /// Set for the worker of a batch job. Out of memory then kills one process, instead of the container.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub job: Option<JobProfile>,
}

/// The owner and the mode of a mounted file.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct FileAccess {
    /// A user ID of the image. By default, a secret belongs to root, and another file to the container's user.
    pub uid: Option<u16>,
    /// A group ID of the image, with the same default.
    pub gid: Option<u16>,
    /// The permission bits of a secret. The default is 0o444. See chmod(2).
    pub mode: Option<u32>,
}

/// What limits a batch job, besides its CPUs, memory and GPUs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum JobProfile {
    /// All isolators of the agent.
    Confined,
    /// Only its Unix user, as in a login shell: it has the host's process IDs, IPC, system calls, setuid programs and devices.
    Login,
}

/// The settings of `docker run` that an agent applies without a privilege, or else refuses.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Security {
    /// Whether a team's image has no user namespace, and so runs as one of the team's Unix users.
    pub host_users: bool,
    /// Supplementary groups of the image, by name or number.
    pub groups: Vec<String>,
    /// Capabilities to add, such as `NET_ADMIN`, or `ALL`. See capabilities(7).
    pub cap_add: BTreeSet<String>,
    /// Capabilities to remove, or `ALL`.
    pub cap_drop: BTreeSet<String>,
    /// Whether the image's root filesystem is read-only.
    pub read_only: bool,
    /// Whether setuid programs gain nothing. That is always so without a user namespace. See PR_SET_NO_NEW_PRIVS(2const).
    pub no_new_privileges: bool,
    /// Kernel parameters by name. See [`SysctlNamespace`].
    pub sysctls: BTreeMap<String, String>,
}

/// The namespace to which a kernel parameter belongs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SysctlNamespace {
    /// `net.*`
    Network,
    /// `kernel.msg*`, `kernel.sem`, `kernel.shm*` and `fs.mqueue.*`. See ipc_namespaces(7).
    Ipc,
}

impl SysctlNamespace {
    /// Returns the namespace of a parameter such as `net.core.somaxconn`, or `None` if it is the whole machine's or malformed.
    pub fn of(name: &str) -> Option<SysctlNamespace> {
        let is_word =
            |it: &str| !it.is_empty() && it.chars().all(|c| c.is_ascii_alphanumeric() || "_-".contains(c));
        match name.split('.').collect::<Vec<_>>()[..] {
            ref parts if !parts.iter().copied().all(is_word) => None,
            // Before Linux 5.13, some of these change the whole machine from any network namespace.
            ["net", "netfilter", ..] | ["net", "ipv4", "tcp_allowed_congestion_control"] => None,
            ["net", _, ..] => Some(SysctlNamespace::Network),
            ["fs", "mqueue", _] => Some(SysctlNamespace::Ipc),
            [
                "kernel",
                "msgmax" | "msgmnb" | "msgmni" | "sem" | "shmall" | "shmmax" | "shmmni" | "shm_rmid_forced",
            ] => Some(SysctlNamespace::Ipc),
            _ => None,
        }
    }
}

impl ProcessOptions {
    /// Returns the options of a command, or the defaults if it has none.
    ///
    /// # Errors
    /// Fails if the variable is invalid, or has an option of a later release.
    pub fn of(command: &CommandInfo) -> serde_json::Result<ProcessOptions> {
        let found = command.environment.iter().flat_map(|it| &it.variables).find(|it| it.name == VARIABLE);
        found.map_or_else(|| Ok(ProcessOptions::default()), |it| serde_json::from_str(it.value()))
    }

    /// Replaces the options of a command.
    pub fn store_in(&self, command: &mut CommandInfo) {
        let variables = &mut command.environment.get_or_insert_default().variables;
        variables.retain(|it| it.name != VARIABLE);
        let value = Some(serde_json::json!(self).to_string());
        variables.push(Variable { name: VARIABLE.to_owned(), value, ..Variable::default() });
    }
}

/// What an agent has read from an image. See the OCI image specification's `config.md`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResolvedImage {
    /// The digest of the manifest or index, such as `sha256:…`.
    pub digest: String,
    /// The image's `HEALTHCHECK`.
    pub health_check: Option<ImageHealthCheck>,
    /// The absolute paths of its `VOLUME`s.
    pub volumes: BTreeSet<String>,
}

/// The `Healthcheck` of a Docker image's config. Durations are in nanoseconds, and 0 selects Docker's default.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ImageHealthCheck {
    /// `["CMD", PROGRAM, …]`, `["CMD-SHELL", COMMAND]` or `["NONE"]`.
    pub test: Option<Vec<String>>,
    /// The time between two checks.
    pub interval: i64,
    /// The time after which a check has failed.
    pub timeout: i64,
    /// The time after the start in which failures do not count.
    pub start_period: i64,
    /// The number of consecutive failures that make a container unhealthy.
    pub retries: i64,
}

/// A file, or a directory with its contents.
#[derive(Clone, PartialEq, prost::Message)]
pub struct FileTree {
    /// The entries by relative path. The root has the empty path. Parent directories are implied.
    #[prost(btree_map = "string, message", tag = "1")]
    pub entries: BTreeMap<String, TreeEntry>,
}

/// An entry of a [`FileTree`].
#[derive(Clone, PartialEq, prost::Message)]
pub struct TreeEntry {
    /// The contents, or `None` for a directory.
    #[prost(bytes = "vec", optional, tag = "1")]
    pub data: Option<Vec<u8>>,
    /// The permission bits. See chmod(2).
    #[prost(uint32, tag = "2")]
    pub mode: u32,
}

/// Returns whether `path` is relative, and consists of file names other than `.` and `..`.
pub fn is_plain_path(path: &str) -> bool {
    path.len() <= 1024
        && path.split('/').all(|it| !matches!(it, "" | "." | "..") && it.len() <= 255 && !it.contains('\0'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_parameters_of_a_namespace_can_be_named() {
        assert_eq!(SysctlNamespace::of("net.ipv4.conf.eth0.rp_filter"), Some(SysctlNamespace::Network));
        assert_eq!(SysctlNamespace::of("kernel.shmmax"), Some(SysctlNamespace::Ipc));
        for name in
            ["vm.max_map_count", "kernel.core_pattern", "net", "net./../kernel.core_pattern", "net..x"]
        {
            assert_eq!(SysctlNamespace::of(name), None, "{name}");
        }
    }
}
