//! Creates a container's sandbox, and starts its launcher there.

use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions};
use std::io::{self, PipeWriter, Write as _};
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt, chown, fchown};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use nix::fcntl::OFlag;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::unistd::{User, geteuid};

use super::error::LaunchError;
use super::fork_server::SANDBOX_VARIABLE;
use super::launcher::look_up;
use super::volumes::{Way, show_volumes};
use super::wishes::refuse_unsupported;
use super::{LaunchPlan, Namespace, Preparation, Program, Run};
use crate::checkpoint::{CheckpointError, Layout, Write};
use crate::containers::fetcher::{Item, Orders};
use crate::containers::rotation::{self, LimitError, limits_of};
use crate::containers::terminal::{self, Terminal};
use crate::containers::tracker::leftovers::note_forked;
use crate::containers::{ContainerConfig, ContainerizerSettings, environment};

/// Why a container could not be launched.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SandboxError {
    #[error("the executor's command names no program")]
    NoProgram,
    #[error("this agent cannot make the container: {0} needs {1}, which its --isolation does not name")]
    Unsupported(&'static str, &'static str),
    #[error("{0} needs an agent with --containerizers=docker,mesos")]
    Containerizer(&'static str),
    #[error("the container around this one does not run")]
    NoOuter,
    #[error("the launcher cannot make {0} yet")]
    Isolation(String),
    #[error("could not make the sandbox: {what}")]
    Sandbox { what: String, source: io::Error },
    #[error(
        "a persistent volume cannot appear at `{0}`: the path has to be relative, and inside the sandbox"
    )]
    VolumePath(String),
    #[error("the variable `{variable}` is invalid")]
    Limit { variable: String, source: LimitError },
    #[error("could not start the launcher `{program}`")]
    Start { program: PathBuf, source: io::Error },
    #[error(transparent)]
    User(#[from] LaunchError),
    #[error("this agent may not run anything as user `{user}`: it is not root")]
    NotRoot { user: String },
    #[error(transparent)]
    Checkpoint(#[from] CheckpointError),
}

/// A launcher that waits for [`Launcher::go`].
#[derive(Debug)]
pub(crate) struct Launcher {
    pub(crate) pid: u32,
    input: PipeWriter,
}

impl Launcher {
    /// Lets the launcher start its program. If the `Launcher` is dropped instead, the launcher exits.
    pub(crate) fn go(&mut self) -> io::Result<()> {
        self.input.write_all(b"\n")
    }

    /// Blocks until the launcher has made its namespaces and mounts, or has ended. Then it closes its end of the pipe.
    pub(crate) fn wait_until_inside(self) {
        let mut pipe = [PollFd::new(self.input.as_fd(), PollFlags::empty())];
        while poll(&mut pipe, PollTimeout::NONE) == Err(nix::Error::EINTR) {}
    }
}

/// Creates the sandbox, and starts the container's first process, which waits. Blocks.
pub(crate) fn start(
    settings: &ContainerizerSettings,
    config: &ContainerConfig,
    preparation: Preparation,
) -> Result<Launcher, SandboxError> {
    let program = preparation.program.or_else(|| Program::of(&config.command));
    let program = program.ok_or(SandboxError::NoProgram)?;
    if !preparation.is_of_agent {
        if !settings.runs_processes {
            return Err(SandboxError::Containerizer("a container of the type MESOS"));
        }
        refuse_unsupported(config.container.as_ref(), &preparation.grants)?;
    }
    let own = config.command.environment.as_ref();
    let owner = owner_of(config)?;
    let mut plan = plan(config, owner.as_ref(), Run::Program(program));
    let mut own: BTreeMap<_, _> = own.into_iter().flat_map(environment::variables).collect();
    if preparation.is_of_agent {
        (plan.user, plan.oom_score) = (None, None);
        // With a variable such as LD_PRELOAD, the container could take over the program.
        std::mem::take(&mut own).into_keys().for_each(|name| drop(plan.environment.remove(name)));
        plan.environment.insert("PATH".to_owned(), environment::DEFAULT_PATH.to_owned());
    }
    let of_isolators =
        preparation.environment.into_iter().filter(|(name, _)| !own.contains_key(name.as_str()));
    plan.environment.extend(of_isolators);
    let has_mounts = preparation.namespaces.contains(&Namespace::Mount);
    if let Some(parent) = config.id.parent.as_ref().filter(|_| preparation.joins) {
        // With a namespace for processes, the first one is outside of it.
        let processes = settings.tracker.processes(parent);
        plan.enter = Some(*processes.get(1).or(processes.first()).ok_or(SandboxError::NoOuter)?);
    }
    plan.directory = preparation.directory.unwrap_or(plan.directory);
    plan.cgroups = preparation.cgroups;
    plan.gids = preparation.gids;
    plan.limits = preparation.limits;
    plan.capabilities = preparation.capabilities;
    plan.no_new_privileges = preparation.no_new_privileges;
    plan.seccomp = preparation.seccomp;
    plan.namespaces = preparation.namespaces;
    plan.network = preparation.network;
    plan.hostname = preparation.hostname;
    plan.mounts = preparation.mounts;
    plan.root = preparation.root;
    plan.overlay = preparation.overlay;
    plan.commands = preparation.commands;
    plan.status = config.forked_pid.as_deref().map(Layout::status);
    make_sandbox(config, owner.as_ref())?;
    if !preparation.is_of_agent {
        let way = if has_mounts { Way::Plan } else { Way::Links };
        show_volumes(settings, config, &config.resources, &way, false)?;
    }
    let mut outputs = outputs(config, preparation.descriptors, owner.as_ref())?;
    if config.stdio.is_none() {
        outputs = limited(settings, config, outputs)?;
    }
    let tty = config.container.as_ref().and_then(|container| container.tty_info.as_ref());
    if let Some(tty) = tty.filter(|_| !preparation.is_of_agent) {
        let (directory, size) = (settings.layout.terminal(&config.id), terminal::size_of(tty));
        let [log, _] = outputs;
        let opened = terminal::start(&settings.launcher, &directory, size, owner.as_ref(), log);
        let Terminal { file, path } = opened.map_err(failed("a terminal"))?;
        plan.input = Some(path);
        outputs = [file.try_clone().map_err(failed("a terminal"))?, file];
    }
    let launcher = launch(settings, config, "launch", &plan, outputs)?;
    if let Some(path) = &config.forked_pid {
        note_forked(path, launcher.pid)?;
    }
    Ok(launcher)
}

/// Starts the fetcher for the command's URIs, and returns its pid. Blocks until it has started.
/// `cached` has the file in the cache for each URI that is there. Without `errors` it writes to the sandbox's `stderr`.
pub(crate) fn fetch(
    settings: &ContainerizerSettings,
    config: &ContainerConfig,
    cached: &[Option<PathBuf>],
    errors: Option<File>,
) -> Result<u32, SandboxError> {
    let owner = owner_of(config)?;
    let cached = cached.iter().cloned().chain(std::iter::repeat(None));
    let items = config.command.uris.iter().zip(cached);
    let orders = Orders {
        items: items.map(|(uri, cached)| Item { cached, ..Item::from(uri) }).collect(),
        // The fetcher already runs there. Its user may be unable to use the absolute path.
        sandbox: ".".into(),
        frameworks_home: settings.fetcher.frameworks_home.clone(),
        hadoop_home: settings.fetcher.hadoop_home.clone(),
        stall_seconds: settings.fetcher.stall.as_secs().max(1),
    };
    let plan = plan(config, owner.as_ref(), Run::Fetch(orders));
    let outputs = outputs(config, errors.into_iter().map(|file| (2, file.into())).collect(), owner.as_ref())?;
    let mut fetcher = launch(settings, config, "fetch", &plan, outputs)?;
    let pid = fetcher.pid;
    fetcher.go().map_err(|source| SandboxError::Start { program: settings.launcher.clone(), source })?;
    Ok(pid)
}

/// Starts the fetcher for a download to the cache.
pub(crate) fn fetch_to_cache(
    settings: &ContainerizerSettings,
    config: &ContainerConfig,
    errors: Option<File>,
) -> Result<u32, SandboxError> {
    let owner = owner_of(config)?;
    let making = || failed(format!("`{}`", config.sandbox.display()));
    fs::create_dir_all(&config.sandbox).map_err(making())?;
    fs::set_permissions(&config.sandbox, fs::Permissions::from_mode(0o700)).map_err(making())?;
    give_to(&config.sandbox, owner.as_ref())?;
    fetch(settings, config, &[], errors)
}

fn plan(config: &ContainerConfig, owner: Option<&User>, run: Run) -> LaunchPlan {
    LaunchPlan {
        // `None` if the launcher already runs as that user.
        user: owner.map(|owner| owner.name.clone()),
        directory: config.sandbox.clone(),
        environment: config.environment.clone(),
        enter: None,
        untrusted: config.outermost_sandbox().to_owned(),
        cgroups: Vec::new(),
        gids: Vec::new(),
        namespaces: Vec::new(),
        network: None,
        hostname: None,
        mounts: Vec::new(),
        root: None,
        overlay: None,
        limits: Vec::new(),
        oom_score: config.limits.oom_score(&config.resources),
        capabilities: None,
        no_new_privileges: false,
        seccomp: Vec::new(),
        commands: Vec::new(),
        run,
        input: config.stdio.as_ref().map(|stdio| stdio.input.clone()),
        status: None,
    }
}

/// The user who will own the sandbox; `None` for the agent's own user.
pub(crate) fn owner_of(config: &ContainerConfig) -> Result<Option<User>, SandboxError> {
    let Some(name) = &config.user else { return Ok(None) };
    let user = look_up(name)?;
    if user.uid == geteuid() {
        return Ok(None);
    }
    if !geteuid().is_root() {
        return Err(SandboxError::NotRoot { user: name.clone() });
    }
    Ok(Some(user))
}

pub(super) fn failed(what: impl Into<String>) -> impl FnOnce(io::Error) -> SandboxError {
    let what = what.into();
    move |source| SandboxError::Sandbox { what, source }
}

pub(crate) fn give_to(path: &Path, owner: Option<&User>) -> Result<(), SandboxError> {
    let Some(owner) = owner else { return Ok(()) };
    chown(path, Some(owner.uid.as_raw()), Some(owner.gid.as_raw())).map_err(failed(format!(
        "giving `{}` to `{}`",
        path.display(),
        owner.name
    )))
}

/// Makes the sandbox of a container inside another one. All on the way to it belongs to that one's user, so no link is
/// followed.
fn make_inner(config: &ContainerConfig) -> io::Result<File> {
    use rustix::fs::{Mode, OFlags, mkdirat, openat};
    let (mut n_around, mut next) = (0, config.id.parent.as_deref());
    while let Some(id) = next {
        n_around += 1;
        next = id.parent.as_deref();
    }
    // Each is at `containers/ID` in the one around it.
    let parts: Vec<_> = config.sandbox.iter().collect();
    let (outermost, below) = parts.split_at(parts.len().saturating_sub(2 * n_around));
    let outermost: PathBuf = outermost.iter().collect();
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let mut at = rustix::fs::open(&outermost, flags, Mode::empty())?;
    for part in below {
        match mkdirat(&at, *part, Mode::from_raw_mode(0o755)) {
            Ok(()) | Err(rustix::io::Errno::EXIST) => {}
            Err(error) => return Err(error.into()),
        }
        at = openat(&at, *part, flags, Mode::empty())?;
    }
    Ok(at.into())
}

pub(crate) fn make_sandbox(config: &ContainerConfig, owner: Option<&User>) -> Result<(), SandboxError> {
    if config.stdio.is_some() {
        // A session is in the sandbox of the container around it.
        return Ok(());
    }
    let sandbox = &config.sandbox;
    let making = || failed(format!("`{}`", sandbox.display()));
    if config.id.parent.is_some() {
        let directory = make_inner(config).map_err(making())?;
        directory.set_permissions(fs::Permissions::from_mode(0o750)).map_err(making())?;
        let Some(owner) = owner else { return Ok(()) };
        return fchown(&directory, Some(owner.uid.as_raw()), Some(owner.gid.as_raw())).map_err(making());
    }
    fs::create_dir_all(sandbox).map_err(making())?;
    fs::set_permissions(sandbox, fs::Permissions::from_mode(0o750)).map_err(making())?;
    give_to(sandbox, owner)?;
    if let (Some(runs), Some(name)) = (sandbox.parent(), sandbox.file_name())
        && runs.ends_with("runs")
    {
        Write::Link { path: runs.join("latest"), target: name.into() }.perform()?;
    }
    Ok(())
}

/// Opens an output file in a sandbox, but follows no symbolic link. The sandbox belongs to its user, who may run other
/// tasks. They could replace the file by a link to any file of the machine, and the agent may run as root.
pub(super) fn open_output(path: &Path) -> io::Result<File> {
    let no_link = OFlag::O_NOFOLLOW.bits();
    OpenOptions::new().create(true).append(true).mode(0o644).custom_flags(no_link).open(path)
}

/// What a container's processes write to: their standard output and error.
fn outputs(
    config: &ContainerConfig,
    mut descriptors: BTreeMap<i32, OwnedFd>,
    owner: Option<&User>,
) -> Result<[OwnedFd; 2], SandboxError> {
    let mut output = |number: i32, name: &str| -> Result<OwnedFd, SandboxError> {
        if let Some(open) = descriptors.remove(&number) {
            return Ok(open);
        }
        if let Some(stdio) = &config.stdio {
            let path = if number == 1 { &stdio.output } else { &stdio.errors };
            // A terminal must not become the one that controls the agent.
            let flags = OFlag::O_NOCTTY.bits();
            let opened = OpenOptions::new().write(true).custom_flags(flags).open(path);
            return Ok(opened.map_err(failed(format!("`{}`", path.display())))?.into());
        }
        let path = config.sandbox.join(name);
        let making = || failed(format!("`{}`", path.display()));
        let file = open_output(&path).map_err(making())?;
        if let Some(owner) = owner {
            fchown(&file, Some(owner.uid.as_raw()), Some(owner.gid.as_raw())).map_err(making())?;
        }
        Ok(file.into())
    };
    let outputs = [output(1, "stdout")?, output(2, "stderr")?];
    match descriptors.keys().next() {
        Some(number) => Err(SandboxError::Isolation(format!("file descriptor {number}"))),
        None => Ok(outputs),
    }
}

/// Puts a logger before the output files that may not grow.
fn limited(
    settings: &ContainerizerSettings,
    config: &ContainerConfig,
    [stdout, stderr]: [OwnedFd; 2],
) -> Result<[OwnedFd; 2], SandboxError> {
    let limits = limits_of(settings.limits, config)
        .map_err(|(variable, source)| SandboxError::Limit { variable, source })?;
    if limits == [None; 2] {
        return Ok([stdout, stderr]);
    }
    let started = rotation::start(&settings.launcher, &config.sandbox, limits);
    let [out, err] = started.map_err(failed("a logger for the output files"))?;
    Ok([out.unwrap_or(stdout), err.unwrap_or(stderr)])
}

/// Executes the launcher. It may run as root, so it must not start with the container's variables, such as LD_PRELOAD; they
/// are in the plan.
fn program(settings: &ContainerizerSettings) -> Command {
    let own = settings.own_program.as_ref().map(|it| format!("/proc/self/fd/{}", it.as_raw_fd()).into());
    let mut command = Command::new(own.as_ref().unwrap_or(&settings.launcher));
    command.arg0(&settings.launcher).arg("containerizer").env_clear();
    command
}

/// Forks or executes a launcher, and returns its pid.
fn spawn(
    settings: &ContainerizerSettings,
    config: &ContainerConfig,
    word: &str,
    files: [OwnedFd; 3],
) -> io::Result<u32> {
    // The launcher ignores the id. It only makes lists of processes readable.
    let (id, sandbox) = (config.id.to_string(), &config.sandbox);
    if let Some(server) = &settings.fork_server {
        match server.fork(|| program(settings), [word, &id], sandbox, files.each_ref().map(OwnedFd::as_fd)) {
            Ok(pid) => return Ok(pid),
            Err(error) => tracing::warn!(%error, "cannot fork a launcher; executing one"),
        }
    }
    let [input, output, errors] = files;
    let mut command = program(settings);
    command.args([word, &id]).env(SANDBOX_VARIABLE, sandbox).stdin(input).stdout(output).stderr(errors);
    Ok(command.spawn()?.id())
}

/// Starts a launcher and sends it the plan.
fn launch(
    settings: &ContainerizerSettings,
    config: &ContainerConfig,
    word: &str,
    plan: &LaunchPlan,
    [stdout, stderr]: [OwnedFd; 2],
) -> Result<Launcher, SandboxError> {
    let starting = |source| SandboxError::Start { program: settings.launcher.clone(), source };
    let (waits, mut input) = io::pipe().map_err(starting)?;
    // This closes the read end here, so that writing the plan fails if the launcher is dead.
    let pid = spawn(settings, config, word, [waits.into(), stdout, stderr]).map_err(starting)?;
    settings.tracker.add(&config.id, pid);
    let mut line = serde_json::to_vec(plan).map_err(|error| starting(error.into()))?;
    line.push(b'\n');
    input.write_all(&line).map_err(starting)?;
    Ok(Launcher { pid, input })
}

#[cfg(test)]
mod tests {
    use api::v1::ContainerId;

    use super::*;

    #[test]
    fn output_is_never_written_through_a_link() {
        let directory = tempfile::tempdir().unwrap();
        let (victim, link) = (directory.path().join("victim"), directory.path().join("stdout"));
        fs::write(&victim, "").unwrap();
        std::os::unix::fs::symlink(&victim, &link).unwrap();
        assert!(open_output(&link).is_err());
        fs::remove_file(&link).unwrap();
        open_output(&link).unwrap().write_all(b"x").unwrap();
        open_output(&link).unwrap().write_all(b"y").unwrap();
        assert_eq!((fs::read(&link).unwrap(), fs::read(&victim).unwrap()), (b"xy".to_vec(), Vec::new()));
    }

    #[test]
    fn the_sandbox_of_an_inner_container_is_never_made_behind_a_link() {
        let directory = tempfile::tempdir().unwrap();
        let (outer, host) = (directory.path().join("outer"), directory.path().join("host"));
        fs::create_dir_all(host.join("etc")).unwrap();
        fs::create_dir(&outer).unwrap();
        let id = ContainerId { value: "etc".into(), parent: Some(Box::new(ContainerId::from("outer"))) };
        let sandbox = outer.join("containers/etc");
        let config = ContainerConfig { id, sandbox: sandbox.clone(), ..ContainerConfig::default() };
        std::os::unix::fs::symlink(&host, outer.join("containers")).unwrap();
        let mode = || fs::metadata(host.join("etc")).unwrap().permissions().mode();
        let before = mode();
        assert!(make_sandbox(&config, None).is_err());
        assert_eq!(mode(), before);
        fs::remove_file(outer.join("containers")).unwrap();
        make_sandbox(&config, None).unwrap();
        assert_eq!(fs::metadata(sandbox).unwrap().permissions().mode() & 0o777, 0o750);
    }
}
