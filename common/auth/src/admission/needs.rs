//! Finds the users and privileges that a workload asks for.
//!
//! The messages that describe a container are destructured without `..`, so a new protobuf field does not compile
//! until someone has decided whether it needs a privilege.

use std::collections::BTreeSet;
use std::path::{Component, Path, PathBuf};
use std::time::Duration;

use mesos_api::v1::container_info::{self, DockerInfo};
use mesos_api::v1::linux_info::IpcMode;
use mesos_api::v1::{
    CommandInfo, ContainerInfo, DurationInfo, ExecutorInfo, LinuxInfo, TaskInfo, Volume, volume,
};

use crate::privilege::{GUARDED_RLIMITS, PLAIN_GRACE_PERIOD, Privilege, absolute, capability};

/// The options of `docker run` that give a container no access to the host. Every other option is a privilege.
///
/// That includes the options that name a file, such as `env-file`, which root opens, and `network-alias` and `ip`,
/// which can take the place of another team's container.
#[rustfmt::skip]
const PLAIN_DOCKER_OPTIONS: &[&str] = &[
    "add-host", "cap-drop", "dns", "dns-opt", "dns-option", "dns-search", "domainname", "entrypoint", "env", "e", "expose",
    "health-cmd", "health-interval", "health-retries", "health-start-interval", "health-start-period", "health-timeout",
    "hostname", "h", "init", "interactive", "i", "label", "l", "no-healthcheck", "read-only", "rm", "shm-size",
    "stop-signal", "stop-timeout", "tmpfs", "tty", "t", "user", "u", "workdir", "w",
];

/// The host's files that any container may mount read-only.
const TIME_ZONE_FILES: [&str; 2] = ["/etc/localtime", "/etc/timezone"];

/// Whether a container shares namespaces with the host or with a parent container.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Nesting {
    /// The container of an executor or a command task.
    TopLevel,
    /// A container inside an executor's container.
    Nested,
}

/// The users and privileges that a workload asks for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Needs {
    /// The Unix users that its commands name.
    pub users: BTreeSet<String>,
    /// The privileges that its commands and containers require.
    pub privileges: BTreeSet<Privilege>,
}

impl Needs {
    /// Returns the needs of a task, its checks and its executor. `executor` is the executor of the task's group.
    pub fn of_task(task: &TaskInfo, executor: Option<&ExecutorInfo>) -> Needs {
        let (mut needs, mut nesting) = (Needs::default(), Nesting::TopLevel);
        for executor in task.executor.iter().chain(executor) {
            needs.add(executor.command.as_ref(), executor.container.as_ref(), Nesting::TopLevel);
            needs.add_grace_period(executor.shutdown_grace_period);
            nesting = Nesting::Nested;
        }
        needs.add_grace_period(task.kill_policy.and_then(|it| it.grace_period));
        needs.add(task.command.as_ref(), task.container.as_ref(), nesting);
        let health_check = task.health_check.iter().flat_map(|it| &it.command);
        let check = task.check.iter().flat_map(|it| &it.command).map(|it| &it.command);
        health_check.chain(check).for_each(|command| needs.add_command(command));
        needs
    }

    /// Adds the needs of one container.
    pub fn add(
        &mut self,
        command: Option<&CommandInfo>,
        container: Option<&ContainerInfo>,
        nesting: Nesting,
    ) {
        if let Some(command) = command {
            self.add_command(command);
        }
        if let Some(container) = container {
            self.add_container(container, nesting);
        }
    }

    /// Returns the first needed privilege that `granted` does not cover.
    pub fn missing(&self, granted: &BTreeSet<Privilege>) -> Option<&Privilege> {
        self.privileges.iter().find(|wanted| !granted.iter().any(|it| it.covers(wanted)))
    }

    fn add_grace_period(&mut self, period: Option<DurationInfo>) {
        let period = period.and_then(|it| Duration::try_from(it).ok());
        self.privileges.extend(period.filter(|it| *it > PLAIN_GRACE_PERIOD).map(Privilege::GracePeriod));
    }

    fn add_command(&mut self, command: &CommandInfo) {
        let CommandInfo { uris, user, environment: _, shell: _, value: _, arguments: _ } = command;
        self.users.extend(user.clone());
        self.privileges.extend(uris.iter().filter_map(|uri| of_uri(&uri.value)));
    }

    fn add_container(&mut self, container: &ContainerInfo, nesting: Nesting) {
        let ContainerInfo {
            volumes,
            docker,
            linux_info,
            rlimit_info,
            network_infos,
            r#type: _,
            hostname: _,
            mesos: _,
            tty_info: _,
        } = container;
        let is_docker = container.r#type() == container_info::Type::Docker;
        if is_docker {
            self.privileges.insert(Privilege::Docker);
            // The engine reads the name `container:ID` as the network namespace of another container.
            if network_infos.iter().any(|network| network.name().contains(':')) {
                self.privileges.insert(docker_option("network"));
            }
        }
        volumes.iter().for_each(|volume| self.add_volume(volume, is_docker));
        if let Some(docker) = docker {
            self.add_docker(docker);
        }
        if let Some(linux) = linux_info {
            self.add_linux(linux, nesting);
        }
        for limit in rlimit_info.iter().flat_map(|it| &it.rlimits) {
            let guarded = GUARDED_RLIMITS.iter().find(|it| it.1 == limit.r#type());
            self.privileges.extend(guarded.map(|it| Privilege::Rlimit(it.0)));
        }
    }

    /// Every source that is set counts, whatever the volume's `type` says.
    fn add_volume(&mut self, volume: &Volume, is_docker: bool) {
        let Volume { host_path, source, mode: _, container_path: _, image: _ } = volume;
        let is_public = |path: &&str| volume.mode() == volume::Mode::Ro && TIME_ZONE_FILES.contains(path);
        let host_path = host_path.as_deref().filter(|path| !is_public(path));
        self.privileges.extend(host_path.and_then(|path| of_host_path(path, is_docker)));
        // Agents reject CSI volumes. Secrets are authorized by their team.
        let Some(volume::Source {
            host_path,
            docker_volume,
            r#type: _,
            sandbox_path,
            secret: _,
            csi_volume: _,
        }) = source
        else {
            return;
        };
        self.privileges.extend(host_path.as_ref().and_then(|it| of_host_path(&it.path, is_docker)));
        self.privileges
            .extend(sandbox_path.iter().filter(|_| is_docker).filter_map(|it| of_host_path(&it.path, true)));
        // A named volume has no owner, and the options of the `local` driver can bind any host path.
        self.privileges.extend(docker_volume.as_ref().map(|_| docker_option("volume-driver")));
    }

    fn add_linux(&mut self, linux: &LinuxInfo, nesting: Nesting) {
        let LinuxInfo {
            capability_info,
            bounding_capabilities,
            effective_capabilities,
            share_pid_namespace,
            seccomp,
            ipc_mode: _,
            shm_size: _,
            share_cgroups: _,
        } = linux;
        for set in [capability_info, bounding_capabilities, effective_capabilities].into_iter().flatten() {
            // An unknown number becomes `UNKNOWN`, which cannot be granted.
            let capabilities = set
                .capabilities
                .iter()
                .map(|&number| Privilege::Capability(number.try_into().unwrap_or_default()));
            self.privileges.extend(capabilities);
        }
        if nesting == Nesting::TopLevel {
            self.privileges.extend((*share_pid_namespace == Some(true)).then_some(Privilege::HostPid));
            self.privileges.extend((linux.ipc_mode() == IpcMode::ShareParent).then_some(Privilege::HostIpc));
        }
        if let Some(seccomp) = seccomp {
            self.privileges.extend(seccomp.profile_name.clone().map(Privilege::Seccomp));
            self.privileges.extend(seccomp.unconfined().then(|| Privilege::Seccomp("unconfined".to_owned())));
        }
    }

    fn add_docker(&mut self, docker: &DockerInfo) {
        let DockerInfo {
            privileged,
            parameters,
            volume_driver,
            image: _,
            network: _,
            port_mappings: _,
            force_pull_image: _,
        } = docker;
        self.privileges.extend((*privileged == Some(true)).then(|| docker_option("privileged")));
        self.privileges.extend(volume_driver.as_ref().map(|_| docker_option("volume-driver")));
        for parameter in parameters {
            let key = parameter.key.trim_start_matches('-');
            let specific = match (key, parameter.value.as_str()) {
                _ if PLAIN_DOCKER_OPTIONS.contains(&key) => continue,
                ("cap-add", name) => capability(name).map(Privilege::Capability),
                ("device", value) => value
                    .split(':')
                    .next()
                    .and_then(absolute)
                    .filter(|it| it.starts_with("/dev"))
                    .map(Privilege::Device),
                ("pid", "host") => Some(Privilege::HostPid),
                ("ipc", "host") => Some(Privilege::HostIpc),
                _ => None,
            };
            self.privileges.insert(specific.unwrap_or_else(|| docker_option(key)));
        }
    }
}

fn docker_option(name: &str) -> Privilege {
    Privilege::DockerOption(name.to_owned())
}

/// Returns the part of the host that a path can refer to.
fn reach(path: &str) -> PathBuf {
    absolute(path).unwrap_or_else(|| "/".into())
}

fn of_host_path(path: &str, is_docker: bool) -> Option<Privilege> {
    // A relative path is in the sandbox, but the Docker engine follows the symlinks that an archive can put there.
    let is_in_sandbox =
        Path::new(path).components().all(|it| matches!(it, Component::Normal(_) | Component::CurDir));
    if is_in_sandbox && !is_docker {
        return None;
    }
    let path = reach(path);
    Some(if path.starts_with("/dev") { Privilege::Device(path) } else { Privilege::HostPath(path) })
}

/// Classifies a URI as the fetcher does.
fn of_uri(uri: &str) -> Option<Privilege> {
    let uri = uri.rsplit_once("#sha256=").map_or(uri, |(uri, _)| uri).trim_start();
    match uri.split_once("://") {
        Some(("http" | "https" | "ftp" | "ftps", _)) => None,
        Some(("file", path)) => {
            Some(Privilege::FileUri(reach(path.strip_prefix("localhost").unwrap_or(path))))
        }
        Some((scheme, _)) => Some(Privilege::UriScheme(scheme.to_owned())),
        None => Some(Privilege::FileUri(reach(uri))),
    }
}
