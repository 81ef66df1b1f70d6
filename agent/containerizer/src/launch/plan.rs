//! The launch plan: what the launcher does before it executes a container's program.

use std::collections::BTreeMap;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use api::v1::CommandInfo;
use serde::{Deserialize, Serialize};

use super::seccomp::Profile;
use super::secret::Secret;
use crate::containers::fetcher::Orders;

/// A program with its whole argument vector, `argv[0]` included.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Program {
    /// Looked up in `PATH` if it has no slash.
    pub(crate) path: String,
    pub(crate) arguments: Vec<String>,
}

impl Program {
    /// The program that a command executes; `None` if it names none.
    pub(crate) fn of(command: &CommandInfo) -> Option<Program> {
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
    pub(crate) fn command(&self) -> Command {
        let mut command = Command::new(&self.path);
        if let Some((name, arguments)) = self.arguments.split_first() {
            command.arg0(name).args(arguments);
        }
        command
    }
}

/// The namespaces that a container can have for itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Namespace {
    Mount,
    Pid,
    Ipc,
    Hostname,
    Cgroup,
    /// With the loopback interface only.
    Network,
}

/// Something to mount in a container.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Mount {
    pub(crate) source: PathBuf,
    /// As the container sees it. Missing directories are made.
    pub(crate) target: PathBuf,
    /// A directory of the container's user, that `target` is in: no link below it is followed.
    pub(crate) inside: Option<PathBuf>,
    /// `tmpfs`, `proc` and so on; `None` binds `source`.
    pub(crate) file_system: Option<String>,
    /// Of the file system.
    pub(crate) options: String,
    pub(crate) read_only: bool,
    /// Binds a file with this content, not `source`.
    pub(crate) secret: Option<Secret>,
    /// What is mounted at `source` first.
    pub(crate) overlay: Option<Overlay>,
    /// With whose permissions `source` is opened.
    pub(crate) access: Access,
    /// Whether a task or an executor chose `target`.
    pub(crate) is_requested: bool,
}

/// With whose permissions the source of a bind mount is opened.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Access {
    /// The agent's: it chose the path, or the path is in the sandbox.
    #[default]
    Agent,
    /// The container's user must be able to reach it.
    User,
    /// The agent's, because the operator allows this file. The path must still lead to it.
    Allowed(FileId),
}

/// Identifies a file, whatever path or mount leads to it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FileId {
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

/// The files of an image, with the changes of one container on top.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Overlay {
    /// The directory that has those of the layers.
    pub(crate) store: PathBuf,
    /// Their names, the lowest one first.
    pub(crate) layers: Vec<String>,
    pub(crate) upper: PathBuf,
    pub(crate) work: PathBuf,
}

/// What a container may ask for, and an isolator gives it. An agent without the isolator refuses such a container.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Wish {
    Capabilities,
    Cgroups,
    Image,
    Ipc,
    Limits,
    Network,
    Pids,
    Seccomp,
    Secrets,
    Volumes,
}

/// The kernel's numbers of capabilities.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Capabilities {
    pub(crate) effective: Vec<u8>,
    pub(crate) bounding: Vec<u8>,
}

/// A limit of `setrlimit`, by its number in the API, with the soft and the hard value; `None` is unlimited.
pub(crate) type ProcessLimit = (i32, Option<[u64; 2]>);

/// What an isolator needs for the launch of a container.
#[derive(Debug, Default)]
pub struct Preparation {
    pub(crate) grants: Vec<Wish>,
    /// The container is inside another one, and has to see what that one sees.
    pub(crate) joins: bool,
    /// The files by which the launcher enters its control groups.
    pub(crate) cgroups: Vec<PathBuf>,
    /// Groups that its user gets in addition to its own.
    pub(crate) gids: Vec<u32>,
    pub(crate) namespaces: Vec<Namespace>,
    pub(crate) mounts: Vec<Mount>,
    /// The file of a network namespace that is there already.
    pub(crate) network: Option<PathBuf>,
    /// The container's host name, in a namespace of its own.
    pub(crate) hostname: Option<String>,
    /// The directory that becomes `/`.
    pub(crate) root: Option<PathBuf>,
    /// What is mounted there first.
    pub(crate) overlay: Option<Overlay>,
    /// The working directory as the container sees it, if that is not the sandbox of the host.
    pub(crate) directory: Option<PathBuf>,
    /// Instead of the command's own.
    pub(crate) program: Option<Program>,
    /// Environment variables for the container. The variables of its command override them.
    pub(crate) environment: BTreeMap<String, String>,
    /// Programs that run as the agent's user before the container's program starts. Each one must succeed.
    pub(crate) commands: Vec<Program>,
    /// Open files for the container's program, by descriptor: 1 is its standard output.
    pub(crate) descriptors: BTreeMap<i32, OwnedFd>,
    pub(crate) limits: Vec<ProcessLimit>,
    pub(crate) capabilities: Option<Capabilities>,
    /// No program can gain rights by its file, as `su` does.
    pub(crate) no_new_privileges: bool,
    /// The system calls that it may make: all of these have to allow one. A later profile may forbid to add more.
    pub(crate) seccomp: Vec<Profile>,
    /// The program is one of the agent, with the agent's rights. It sees to all that the container asks for.
    pub(crate) is_of_agent: bool,
}

impl Preparation {
    /// Sets an environment variable, if the command of the container does not.
    pub fn variable(mut self, name: impl Into<String>, value: impl Into<String>) -> Preparation {
        self.environment.insert(name.into(), value.into());
        self
    }

    /// Runs a program as the agent's user before that of the container. If it fails, so does the container.
    pub fn command(mut self, path: impl Into<String>, arguments: &[&str]) -> Preparation {
        let path = path.into();
        let arguments = [path.as_str()].iter().chain(arguments).map(|&it| it.to_owned()).collect();
        self.commands.push(Program { path, arguments });
        self
    }

    /// Mounts a file system such as `tmpfs`, which only the container sees. The agent has to run as root.
    pub fn mount(mut self, file_system: &str, options: &str, target: impl Into<PathBuf>) -> Preparation {
        self.namespaces.push(Namespace::Mount);
        self.mounts.push(Mount::file_system(file_system, target, options));
        self
    }

    /// Merges the preparation of another isolator. If both set the same thing, returns its name as the error.
    pub(crate) fn add(&mut self, other: Preparation) -> Result<(), &'static str> {
        if self.root.is_some() && other.root.is_some() {
            return Err("root filesystem");
        }
        if other.descriptors.keys().any(|number| self.descriptors.contains_key(number)) {
            return Err("file descriptor");
        }
        self.root = self.root.take().or(other.root);
        self.overlay = self.overlay.take().or(other.overlay);
        self.network = self.network.take().or(other.network);
        self.hostname = self.hostname.take().or(other.hostname);
        self.directory = self.directory.take().or(other.directory);
        self.program = self.program.take().or(other.program);
        self.capabilities = self.capabilities.take().or(other.capabilities);
        self.joins |= other.joins;
        self.no_new_privileges |= other.no_new_privileges;
        self.is_of_agent |= other.is_of_agent;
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

/// The launcher's input, which it reads from its standard input.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LaunchPlan {
    /// The user to switch to; `None` for the agent's own.
    pub(crate) user: Option<String>,
    /// The working directory of the program.
    pub(crate) directory: PathBuf,
    /// The program's whole environment.
    pub(crate) environment: BTreeMap<String, String>,
    /// A process in the outer container. Its namespaces are entered first.
    pub(crate) enter: Option<u32>,
    /// The sandbox of the outermost container. Tasks can change what is in it, so no mount follows a link there.
    pub(crate) untrusted: PathBuf,
    /// The container's own sandbox on the host.
    pub(crate) sandbox: PathBuf,
    /// The agent's `--work_dir`.
    pub(crate) work_dir: PathBuf,
    pub(crate) cgroups: Vec<PathBuf>,
    pub(crate) gids: Vec<u32>,
    pub(crate) namespaces: Vec<Namespace>,
    pub(crate) network: Option<PathBuf>,
    pub(crate) hostname: Option<String>,
    pub(crate) mounts: Vec<Mount>,
    pub(crate) root: Option<PathBuf>,
    pub(crate) overlay: Option<Overlay>,
    pub(crate) limits: Vec<ProcessLimit>,
    /// See [`Ceiling::oom_score`](crate::containers::Ceiling::oom_score).
    pub(crate) oom_score: Option<u32>,
    pub(crate) capabilities: Option<Capabilities>,
    pub(crate) no_new_privileges: bool,
    pub(crate) seccomp: Vec<Profile>,
    /// See [`Preparation::commands`].
    pub(crate) commands: Vec<Program>,
    pub(crate) run: Run,
    /// What the program reads; `None` for nothing.
    pub(crate) input: Option<PathBuf>,
    /// The file for the wait status of the program, if the container may outlive its agent.
    pub(crate) status: Option<PathBuf>,
}

/// The last step of a launcher.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Run {
    /// Executes this program.
    Program(Program),
    /// Fetches the URIs of a command.
    Fetch(Orders),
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
    fn preparations_are_merged_unless_two_set_the_same_thing() {
        let root = || Preparation { root: Some("/image".into()), ..Default::default() };
        let namespace = Preparation { namespaces: vec![Namespace::Pid], ..Default::default() };
        let mut all = Preparation::default();
        assert_eq!(all.add(root()), Ok(()));
        assert_eq!(all.add(namespace), Ok(()));
        assert_eq!(all.add(root()), Err("root filesystem"));
        assert_eq!((all.root, all.namespaces), (Some("/image".into()), vec![Namespace::Pid]));
    }
}
