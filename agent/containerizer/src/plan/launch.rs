//! The launch plan: what the launcher does before it executes a container's program.

use std::collections::BTreeMap;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{fmt, io};

use mesos_api::team_ids::TeamIds;
use mesos_api::v1::CommandInfo;
use mesos_supervisor::Stop;
use serde::{Deserialize, Serialize};

use super::fetch::FetchRequest;
use super::image::Account;
use super::network::SlirpPlan;
use super::seccomp::Profile;

/// A program with its whole argument vector, `argv[0]` included.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Program {
    /// Looked up in `PATH` if it has no slash.
    pub path: String,
    /// The `argv` of execve(2).
    pub arguments: Vec<String>,
}

impl Program {
    /// Returns the program that a command executes, or `None` if the command has no value.
    pub fn of(command: &CommandInfo) -> Option<Program> {
        let value = command.value.as_ref().filter(|value| !value.is_empty())?;
        if command.shell.unwrap_or(true) {
            let arguments = ["sh", "-c", value].map(str::to_owned).into();
            return Some(Program { path: "/bin/sh".to_owned(), arguments });
        }
        let arguments =
            if command.arguments.is_empty() { vec![value.clone()] } else { command.arguments.clone() };
        Some(Program { path: value.clone(), arguments })
    }

    /// The program as a [`Command`], for `spawn` or `exec`.
    pub fn command(&self) -> Command {
        let mut command = Command::new(&self.path);
        if let Some((name, arguments)) = self.arguments.split_first() {
            command.arg0(name).args(arguments);
        }
        command
    }
}

/// A namespace that the launcher can create for a container.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Namespace {
    /// Mount points. See mount_namespaces(7).
    Mount,
    /// Process ids. See pid_namespaces(7).
    Pid,
    /// System V IPC and POSIX message queues. See ipc_namespaces(7).
    Ipc,
    /// The UTS namespace. See uts_namespaces(7).
    Hostname,
    /// The root of the visible cgroup tree. See cgroup_namespaces(7).
    Cgroup,
    /// A new network namespace with only the loopback interface.
    Network,
}

/// The directory of a cgroup that a container joins.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Cgroup {
    V1(PathBuf),
    V2(PathBuf),
}

/// A mount in a container.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mount {
    pub(crate) source: PathBuf,
    /// The persistent volume that contains `source`. Tasks can modify it, so symlinks under it are not followed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) source_volume: Option<PathBuf>,
    /// The path inside the container. Missing directories are created.
    pub(crate) target: PathBuf,
    /// An ancestor of `target` that the container's user controls. Symlinks under it are not followed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) inside: Option<PathBuf>,
    /// The filesystem type, such as `tmpfs` or `proc`. `None` bind-mounts `source`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) file_system: Option<String>,
    /// The filesystem's mount options.
    pub(crate) options: String,
    pub(crate) read_only: bool,
    /// If set, a file with this content is bind-mounted instead of `source`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) secret: Option<Secret>,
    /// Replaces the default owner and mode of `secret`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) secret_access: Option<SecretAccess>,
    /// An overlay to mount at `source` first.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) overlay: Option<Overlay>,
    /// Whose permissions are used to open `source`.
    pub(crate) access: Access,
    /// Whether a task or an executor chose `target`.
    pub(crate) is_requested: bool,
    /// Whether `source` first gets a copy of the image's directory `target`.
    pub(crate) is_populated: bool,
    /// Whether `source` is a named volume that gets that copy only while it is empty.
    pub(crate) is_seeded: bool,
    /// Whether `secret` is an encoded [`FileTree`](mesos_api::process_options::FileTree).
    pub(crate) is_tree: bool,
    /// Whether `target` is missing on the host, and must be created only in the mount namespace.
    pub(crate) needs_mirror: bool,
}

/// Whose permissions are used to open the source of a bind mount.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Access {
    /// The agent's, because the agent chose the path or the path is in the sandbox.
    #[default]
    Agent,
    /// The permissions of the container's user.
    User,
    /// The agent's, because the operator allows this file. The path must still resolve to the same file.
    Allowed(FileId),
}

/// A file's device and inode numbers, which identify it regardless of path or mount.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileId {
    device: u64,
    inode: u64,
}

impl FileId {
    pub(crate) fn of(file: impl AsFd) -> io::Result<FileId> {
        let stat = rustix::fs::fstat(file)?;
        Ok(FileId { device: stat.st_dev, inode: stat.st_ino })
    }

    /// Follows symbolic links.
    pub(crate) fn at(path: impl AsRef<Path>) -> io::Result<FileId> {
        let stat = rustix::fs::stat(path.as_ref())?;
        Ok(FileId { device: stat.st_dev, inode: stat.st_ino })
    }
}

impl Mount {
    pub(crate) fn bind(source: impl Into<PathBuf>, target: impl Into<PathBuf>) -> Mount {
        Mount { source: source.into(), target: target.into(), ..Mount::default() }
    }

    pub(crate) fn file_system(kind: &str, target: impl Into<PathBuf>, options: &str) -> Mount {
        Mount { file_system: Some(kind.to_owned()), options: options.to_owned(), ..Mount::bind(kind, target) }
    }

    pub(crate) fn read_only(self) -> Mount {
        Mount { read_only: true, ..self }
    }
}

/// Orders mounts so that no volume hides a volume below it.
pub(crate) fn in_mount_order(mut mounts: Vec<Mount>, has_image: bool) -> Vec<Mount> {
    if has_image {
        // The isolators' mounts are first: after a volume, the launcher creates mount points only as the container's user.
        mounts.sort_by_key(|it| it.is_requested.then(|| it.target.components().count()));
        return mounts;
    }
    // Without an image, a mount changes what later sources resolve to, so move as few as possible.
    let mut ordered: Vec<Mount> = Vec::new();
    for mount in mounts {
        let hides = |it: &Mount| {
            mount.is_requested
                && it.is_requested
                && it.target.parent().is_some_and(|it| it.starts_with(&mount.target))
        };
        let index = ordered.iter().position(hides).unwrap_or(ordered.len());
        ordered.insert(index, mount);
    }
    ordered
}

/// An overlayfs mount of an image's layers, with one container's writable layer on top.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Overlay {
    /// The directory that contains the layer directories.
    pub(crate) store: PathBuf,
    /// The layer names, lowest first.
    pub(crate) layers: Vec<String>,
    pub(crate) upper: PathBuf,
    pub(crate) work: PathBuf,
}

/// Libraries of the host that are mounted into an image, and that its dynamic linker must find.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HostLibraries {
    /// Their directory in the container.
    pub(crate) directory: PathBuf,
    pub(crate) names: Vec<String>,
}

/// A feature that a container can request and an isolator provides. An agent without that isolator rejects
/// the container.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IsolationFeature {
    /// Effective or bounding capabilities, from `linux/capabilities`.
    Capabilities,
    /// A separate cgroup, from `cgroups/*`.
    Cgroups,
    /// Limits on disk I/O, from `cgroups/blkio`.
    DiskRates,
    /// An image, from `docker/runtime`.
    Image,
    /// A private IPC namespace or a size for `/dev/shm`, from `namespaces/ipc`.
    Ipc,
    /// Resource sets rlimits(2), from `posix/rlimits`.
    Limits,
    /// Named networks, from `network/cni`.
    Network,
    /// Limits on bandwidth, from `network/cni`.
    NetworkRates,
    /// A private PID namespace, from `namespaces/pid`.
    Pids,
    /// A seccomp profile, from `linux/seccomp`.
    Seccomp,
    /// Secrets mounted as files, from `volume/secret`.
    Secrets,
    /// Volumes, from `filesystem/linux` or `volume/sandbox_path`.
    Volumes,
}

/// Capability sets, as the kernel's capability numbers.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Capabilities {
    pub(crate) effective: Vec<u8>,
    pub(crate) bounding: Vec<u8>,
}

/// An rlimit: its type's number in the Mesos API, and `[soft, hard]` or `None` for unlimited. See
/// setrlimit(2).
pub type ProcessLimit = (i32, Option<[u64; 2]>);

/// The setup that an isolator requires for a container's launch.
#[derive(Debug, Default)]
pub struct Preparation {
    pub(crate) grants: Vec<IsolationFeature>,
    /// Whether the container joins its parent container's namespaces.
    pub(crate) joins: bool,
    pub(crate) cgroups: Vec<Cgroup>,
    /// Additional supplementary groups for the container's user.
    pub(crate) gids: Vec<u32>,
    pub(crate) namespaces: Vec<Namespace>,
    pub(crate) mounts: Vec<Mount>,
    /// The path of an existing network namespace to join.
    pub(crate) network: Option<PathBuf>,
    /// The network that a rootless launcher creates.
    pub(crate) slirp: Option<SlirpPlan>,
    /// The directories in which a rootless launcher restores the recorded file owners.
    pub(crate) leased: Vec<PathBuf>,
    /// The hostname in the container's UTS namespace.
    pub(crate) hostname: Option<String>,
    /// The directory that becomes `/`.
    pub(crate) root: Option<PathBuf>,
    /// An overlay to mount at `root` first.
    pub(crate) overlay: Option<Overlay>,
    pub(crate) libraries: Option<HostLibraries>,
    /// A directory that is appended to a `PATH` without `/usr/bin`. It has the programs that are also mounted there.
    pub(crate) program_directory: Option<String>,
    /// The working directory inside the container, if it is not the sandbox's host path.
    pub(crate) directory: Option<PathBuf>,
    /// Overrides the command's program.
    pub(crate) program: Option<Program>,
    /// Overrides how the program is asked to exit.
    pub(crate) stop: Option<Stop>,
    /// Explains a likely cause if the program fails.
    pub(crate) failure_hint: Option<String>,
    /// Environment variables for the container. The variables of its command override them.
    pub(crate) environment: BTreeMap<String, String>,
    /// Programs that run as the agent's user before the container's program starts. Each one must succeed.
    pub(crate) commands: Vec<Program>,
    /// Open files for the container's program, by file descriptor number: 1 is stdout.
    pub(crate) descriptors: BTreeMap<i32, OwnedFd>,
    pub(crate) limits: Vec<ProcessLimit>,
    pub(crate) capabilities: Option<Capabilities>,
    /// Sets no_new_privs, so that setuid binaries such as `su` gain no privileges.
    pub(crate) no_new_privileges: bool,
    /// Seccomp profiles, installed in order. A system call must pass all of them. A profile may forbid
    /// installing further filters.
    pub(crate) seccomp: Vec<Profile>,
}

impl Preparation {
    /// Sets an environment variable. The container's command can override it.
    pub fn variable(mut self, name: impl Into<String>, value: impl Into<String>) -> Preparation {
        self.environment.insert(name.into(), value.into());
        self
    }

    /// Runs a program as the agent's user before the container's program. If it fails, the launch fails.
    pub fn command(mut self, path: impl Into<String>, arguments: &[&str]) -> Preparation {
        let path = path.into();
        let arguments = [path.as_str()].iter().chain(arguments).map(|&it| it.to_owned()).collect();
        self.commands.push(Program { path, arguments });
        self
    }

    /// Mounts a filesystem such as `tmpfs` in the container's own mount namespace. The agent must run as
    /// root.
    pub fn mount(mut self, file_system: &str, options: &str, target: impl Into<PathBuf>) -> Preparation {
        self.namespaces.push(Namespace::Mount);
        self.mounts.push(Mount::file_system(file_system, target, options));
        self
    }

    /// Merges the preparation of another isolator. If both set the same thing, returns its name as the error.
    pub(crate) fn add(&mut self, other: Preparation) -> Result<(), MergeConflict> {
        if self.root.is_some() && other.root.is_some() {
            return Err(MergeConflict::RootFilesystem);
        }
        if other.descriptors.keys().any(|number| self.descriptors.contains_key(number)) {
            return Err(MergeConflict::FileDescriptor);
        }
        self.root = self.root.take().or(other.root);
        self.overlay = self.overlay.take().or(other.overlay);
        self.libraries = self.libraries.take().or(other.libraries);
        self.program_directory = self.program_directory.take().or(other.program_directory);
        self.network = self.network.take().or(other.network);
        self.hostname = self.hostname.take().or(other.hostname);
        self.directory = self.directory.take().or(other.directory);
        self.stop = self.stop.or(other.stop);
        self.program = self.program.take().or(other.program);
        self.capabilities = self.capabilities.take().or(other.capabilities);
        self.slirp = self.slirp.take().or(other.slirp);
        self.leased.extend(other.leased);
        self.failure_hint = self.failure_hint.take().or(other.failure_hint);
        self.joins |= other.joins;
        self.no_new_privileges |= other.no_new_privileges;
        self.grants.extend(other.grants);
        self.cgroups.extend(other.cgroups);
        self.gids.extend(other.gids);
        self.limits.extend(other.limits);
        self.seccomp.extend(other.seccomp);
        self.namespaces.extend(other.namespaces);
        self.mounts.extend(other.mounts);
        self.environment.extend(other.environment);
        self.commands.extend(other.commands);
        self.descriptors.extend(other.descriptors);
        Ok(())
    }
}

/// Two isolators set the same part of a [`Preparation`].
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum MergeConflict {
    #[error("another isolator sets the same root filesystem")]
    RootFilesystem,
    #[error("another isolator sets the same file descriptor")]
    FileDescriptor,
}

/// A user of the host. The agent looks it up, because loading the name services into each launcher costs more than a short task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HostUser {
    pub(crate) name: String,
    pub(crate) uid: u32,
    pub(crate) gid: u32,
    pub(crate) groups: Vec<u32>,
}

/// The launcher's input, read as JSON from stdin.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LaunchPlan {
    /// The user to switch to; `None` for the agent's own, and with an `account`.
    pub(crate) user: Option<HostUser>,
    /// The user in an image.
    pub(crate) account: Option<Account>,
    /// Whether the root filesystem is the image of this container or of an ancestor.
    pub(crate) is_in_image: bool,
    /// Whether the container is in a user namespace of a rootless agent.
    pub(crate) is_rootless: bool,
    pub(crate) slirp: Option<SlirpPlan>,
    pub(crate) leased: Vec<PathBuf>,
    /// The working directory of the program.
    pub(crate) directory: PathBuf,
    /// The program's whole environment.
    pub(crate) environment: BTreeMap<String, String>,
    /// A process in the parent container, whose namespaces are joined first.
    pub(crate) enter: Option<u32>,
    /// The top-level container's sandbox. Tasks can modify it, so mounts never follow symlinks in it.
    pub(crate) untrusted: PathBuf,
    /// The container's own sandbox on the host.
    pub(crate) sandbox: PathBuf,
    /// The agent's `--work_dir`.
    pub(crate) work_dir: PathBuf,
    pub(crate) cgroups: Vec<Cgroup>,
    pub(crate) gids: Vec<u32>,
    pub(crate) namespaces: Vec<Namespace>,
    pub(crate) network: Option<PathBuf>,
    pub(crate) hostname: Option<String>,
    pub(crate) mounts: Vec<Mount>,
    pub(crate) root: Option<PathBuf>,
    pub(crate) overlay: Option<Overlay>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) libraries: Option<HostLibraries>,
    pub(crate) limits: Vec<ProcessLimit>,
    /// The `oom_score_adj`. See proc_pid_oom_score_adj(5).
    pub(crate) oom_score: Option<u32>,
    pub(crate) capabilities: Option<Capabilities>,
    pub(crate) no_new_privileges: bool,
    pub(crate) seccomp: Vec<Profile>,
    /// See [`Preparation::commands`].
    pub(crate) commands: Vec<Program>,
    pub(crate) run: Run,
    /// Whether the program is the child of an init. Otherwise it is process 1 of the new PID namespace.
    pub(crate) has_init: bool,
    /// The program's stdin. `None` means `/dev/null`.
    pub(crate) input: Option<PathBuf>,
    /// Whether `root` is read-only.
    pub(crate) is_read_only: bool,
    /// The kernel parameters of the container's own namespaces, by name.
    pub(crate) sysctls: BTreeMap<String, String>,
}

impl LaunchPlan {
    /// Returns the IDs of the user namespace in which the program runs. A fetcher has the same user, but no namespace.
    pub(crate) fn team_ids(&self) -> Option<TeamIds> {
        self.account.as_ref()?.team_ids.filter(|_| self.is_in_image)
    }
}

/// The last step of a launcher.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Run {
    /// Executes this program, or calls it if it is built in.
    Program(Program),
    /// Executes the program of a command task, in a session of its own.
    Task(Program),
    /// Fetches the URIs of a command.
    Fetch(FetchRequest),
}

/// A [`FileAccess`](mesos_api::process_options::FileAccess) with the IDs that the launcher sees.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SecretAccess {
    pub(crate) uid: Option<u32>,
    pub(crate) gid: Option<u32>,
    pub(crate) mode: Option<u32>,
}

/// The content of a secret. `Debug` redacts it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Secret(pub(crate) Vec<u8>);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("(hidden)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_is_a_shell_line_or_an_argument_vector() {
        let shown = |shell, value: &str, arguments: &[&str]| {
            let command = CommandInfo {
                shell,
                value: Some(value.into()),
                arguments: arguments.iter().map(|it| it.to_string()).collect(),
                ..Default::default()
            };
            Program::of(&command).map(|program| format!("{} {:?}", program.path, program.arguments))
        };
        assert_eq!(shown(None, "a b", &["c"]).unwrap(), r#"/bin/sh ["sh", "-c", "a b"]"#);
        assert_eq!(shown(Some(false), "/a", &["x", "y"]).unwrap(), r#"/a ["x", "y"]"#);
        assert_eq!(shown(Some(false), "/a", &[]).unwrap(), r#"/a ["/a"]"#);
        assert_eq!(shown(None, "", &[]), None);
    }

    #[test]
    fn a_volume_is_mounted_before_the_volumes_below_it() {
        let mounts =
            ["/a/b", "/proc", "/a"].map(|it| Mount { is_requested: it != "/proc", ..Mount::bind(it, it) });
        for (has_image, order) in [(true, [1, 2, 0]), (false, [2, 0, 1])] {
            assert_eq!(in_mount_order(mounts.to_vec(), has_image), order.map(|n| mounts[n].clone()));
        }
    }

    #[test]
    fn preparations_are_merged_unless_two_set_the_same_thing() {
        let root = || Preparation { root: Some("/image".into()), ..Default::default() };
        let namespace = Preparation { namespaces: vec![Namespace::Pid], ..Default::default() };
        let mut all = Preparation::default();
        assert_eq!(all.add(root()), Ok(()));
        assert_eq!(all.add(namespace), Ok(()));
        assert_eq!(all.add(root()), Err(MergeConflict::RootFilesystem));
        assert_eq!((all.root, all.namespaces), (Some("/image".into()), vec![Namespace::Pid]));
    }
}
