//! The agent's side of a launch: builds the plan, spawns a launcher, and sends it the plan.

use std::collections::BTreeMap;
use std::io::{self, Write as _};
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use mesos_api::process_options::ProcessOptions;
use mesos_api::resources::Resources;
use mesos_checkpoint::Layout;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::unistd::User;
use rustix::net::{RecvFlags, recv};

use super::features::refuse_unenforced;
use super::features::refuse_unsupported;
use super::fork_server::{LOGGER, SANDBOX_VARIABLE};
use super::plan::in_mount_order;
use super::sandbox::{SandboxError, failed, make_private, make_sandbox, open_sandbox, outputs, owner_of};
use super::volumes::{AttachMethod, attach_volumes, shares_mounts_with_agent};
use super::{LaunchPlan, LaunchRecord, Namespace, Preparation, Program, Run, inner_process};
use crate::images::Stop;
use crate::isolators::docker_runtime::IMAGE_VARIABLE;
use crate::logger::LoggerConfig;
use crate::rotation::{Limits, limits_of};
use crate::terminal::Terminal;
use crate::tracker::orphans::checkpoint_pid;
use crate::{ContainerConfig, ContainerizerSettings, environment, rootless, terminal};

/// A launcher that waits for [`Launcher::start_program`].
#[derive(Debug)]
pub(crate) struct Launcher {
    pub(crate) pid: u32,
    input: UnixStream,
}

impl Launcher {
    /// Lets the launcher start its program. If the `Launcher` is dropped instead, the launcher exits.
    pub(crate) fn start_program(&mut self) -> io::Result<()> {
        self.input.write_all(b"\n")
    }

    /// Blocks until the launcher closes its end of the socket, which happens once it has set up its
    /// namespaces and mounts and started the program, or has exited.
    pub(crate) fn wait_until_set_up(&self) {
        let mut socket = [PollFd::new(self.input.as_fd(), PollFlags::empty())];
        while poll(&mut socket, PollTimeout::NONE) == Err(nix::Error::EINTR) {}
    }

    /// Returns the launcher's error message if it failed before starting the program.
    pub(crate) fn failure(&self) -> Option<String> {
        let mut text = [0; 1024];
        let (length, _) = recv(&self.input, &mut text, RecvFlags::DONTWAIT).ok()?;
        (length > 0).then(|| String::from_utf8_lossy(&text[..length]).into_owned())
    }
}

/// Creates the sandbox and spawns the container's launcher, which waits for [`Launcher::start_program`]. Blocks.
pub(crate) fn start(
    settings: &ContainerizerSettings,
    config: &ContainerConfig,
    preparation: Preparation,
) -> Result<(Launcher, LaunchRecord), SandboxError> {
    let program = preparation.program.or_else(|| Program::of(&config.command));
    let program = program.ok_or(SandboxError::NoProgram)?;
    refuse_unenforced(&config.rates, &preparation.grants)
        .map_err(|error| error.explained(&settings.left_out))?;
    if !preparation.runs_as_agent {
        if !settings.runs_processes {
            return Err(SandboxError::Containerizer("a container of the type MESOS"));
        }
        refuse_unsupported(config.container.as_ref(), &preparation.grants)
            .map_err(|error| error.explained(&settings.left_out))?;
    }
    let options = ProcessOptions::of(&config.command).map_err(SandboxError::ProcessOptions)?;
    let own = config.command.environment.as_ref();
    let owner = owner_of(config)?;
    let mut plan = plan(settings, config, owner.as_ref(), Run::Program(program));
    let mut own: BTreeMap<_, _> = own.into_iter().flat_map(environment::variables).collect();
    if preparation.runs_as_agent {
        (plan.user, plan.oom_score) = (None, None);
        // A variable such as LD_PRELOAD would let the container take over the privileged program.
        std::mem::take(&mut own).into_keys().for_each(|name| drop(plan.environment.remove(name)));
        plan.environment.insert("PATH".to_owned(), environment::DEFAULT_PATH.to_owned());
    }
    let of_isolators =
        preparation.environment.into_iter().filter(|(name, _)| !own.contains_key(name.as_str()));
    plan.environment.extend(of_isolators);
    if let Some(parent) = config.id.parent.as_ref().filter(|_| preparation.joins) {
        let processes = settings.tracker.processes(parent);
        let pid = inner_process(&processes).ok_or(SandboxError::ParentNotRunning)?;
        // A parent that is still fetching or starting is in the host's namespaces.
        let is_in_image = config.parent.as_ref().is_some_and(|it| it.sandbox_in_image.is_some());
        // Without root there is one user, and a parent may be an ordinary process for all its life.
        let is_confined = is_in_image || settings.separates_teams && !rootless::is_rootless();
        if is_confined && settings.has("filesystem/linux") && shares_mounts_with_agent(pid) {
            return Err(SandboxError::ParentNotRunning);
        }
        plan.enter = Some(pid);
    }
    let in_image = sandbox_in_image(settings, config);
    if let Some(sandbox) = in_image.as_ref().filter(|_| !own.contains_key("MESOS_SANDBOX")) {
        plan.environment.insert("MESOS_SANDBOX".to_owned(), sandbox.display().to_string());
    }
    let of_task = config.parent.as_ref().filter(|_| config.stdio.is_some()).map(|it| it.directory.clone());
    plan.directory = preparation.directory.or(of_task).or(in_image.clone()).unwrap_or(plan.directory);
    if let Some(directory) = options.working_dir.filter(|_| !preparation.runs_as_agent) {
        plan.directory.push(directory);
    }
    plan.is_in_image = in_image.is_some();
    plan.limits = match &config.parent {
        // A check or an exec session has its task's rlimits.
        Some(task) if config.stdio.is_some() && preparation.limits.is_empty() => task.limits.clone(),
        _ => preparation.limits,
    };
    let is_task = config.parent.is_some() && config.stdio.is_none();
    let stop = preparation.stop.or(is_task.then(|| Stop::without_image(&config.command)));
    let record = record(config, &plan, in_image, stop.unwrap_or_default());
    plan.record = config.forked_pid.is_some().then(|| record.clone());
    plan.cgroups = preparation.cgroups;
    plan.gids = preparation.gids;
    plan.capabilities = preparation.capabilities;
    plan.no_new_privileges = preparation.no_new_privileges;
    plan.seccomp = preparation.seccomp;
    plan.namespaces = preparation.namespaces;
    plan.network = preparation.network;
    plan.hostname = preparation.hostname;
    plan.mounts = in_mount_order(preparation.mounts, preparation.root.is_some());
    plan.root = preparation.root;
    plan.overlay = preparation.overlay;
    plan.commands = preparation.commands;
    plan.slirp = preparation.slirp;
    plan.leased = preparation.leased;
    if rootless::is_rootless() {
        let joins_namespaces = plan.enter.is_some_and(|pid| !shares_mounts_with_agent(pid));
        rootless::adapt_plan(&mut plan, config, joins_namespaces, settings.isolates_on_request);
    }
    let has_mounts = plan.namespaces.contains(&Namespace::Mount);
    plan.status = config.forked_pid.as_deref().map(Layout::status);
    make_sandbox(config, owner.as_ref())?;
    if settings.separates_teams && config.id.parent.is_none() {
        // The users of two teams may have the same primary group.
        make_private(&config.sandbox)?;
    }
    if !preparation.runs_as_agent {
        let method = if has_mounts { AttachMethod::Plan } else { AttachMethod::Links };
        attach_volumes(settings, config, &config.resources, &method, None)?;
    }
    let mut outputs = outputs(config, preparation.descriptors, owner.as_ref())?;
    let tty = config.container.as_ref().and_then(|container| container.tty_info.as_ref());
    if config.stdio.is_none() {
        let limits = limits_of(settings.limits, config)
            .map_err(|(variable, source)| SandboxError::Limit { variable, source })?;
        // With a terminal or a Docker engine, the task already has no direct access to the files.
        if limits != [None; 2] || (tty.is_none() && !preparation.runs_as_agent) {
            let logged = start_logger(settings, config, owner.as_ref(), limits, outputs);
            outputs = logged.map_err(failed("a logger for the output files"))?;
        }
    }
    if let Some(tty) = tty.filter(|_| !preparation.runs_as_agent) {
        let (directory, size) = (settings.layout.terminal(&config.id), terminal::size_of(tty));
        let [log, _] = outputs;
        let opened = terminal::start(&settings.launcher, &directory, size, owner.as_ref(), log);
        let Terminal { file, path } = opened.map_err(failed("a terminal"))?;
        plan.input = Some(path);
        outputs = [file.try_clone().map_err(failed("a terminal"))?, file];
    }
    let launcher = launch(settings, config, "launch", &plan, outputs)?;
    if let Some(path) = &config.forked_pid {
        checkpoint_pid(path, launcher.pid)?;
    }
    Ok((launcher, record))
}

/// Returns the sandbox's path inside the image of the container or of an ancestor.
fn sandbox_in_image(settings: &ContainerizerSettings, config: &ContainerConfig) -> Option<PathBuf> {
    if config.image.is_some() {
        return Some(settings.sandbox_directory.clone());
    }
    let of_parent = config.parent.as_ref()?.sandbox_in_image.clone()?;
    Some(if config.stdio.is_some() { of_parent } else { of_parent.join("containers").join(&config.id.value) })
}

fn record(
    config: &ContainerConfig,
    plan: &LaunchPlan,
    sandbox_in_image: Option<PathBuf>,
    stop: Stop,
) -> LaunchRecord {
    // The command executor makes the same two changes for its task.
    let mut environment = plan.environment.clone();
    environment.remove(IMAGE_VARIABLE);
    if let Some(role) = Resources::from_checked(&config.resources).allocation_role() {
        environment.insert("MESOS_ALLOCATION_ROLE".to_owned(), role.to_owned());
    }
    let (user, account) = (config.user.clone(), config.account.clone());
    LaunchRecord {
        limits: plan.limits.clone(),
        environment,
        user,
        account,
        directory: plan.directory.clone(),
        sandbox_in_image,
        stop,
    }
}

/// Starts the container's logger, and returns the pipes that it copies to the two files.
fn start_logger(
    settings: &ContainerizerSettings,
    config: &ContainerConfig,
    owner: Option<&User>,
    limits: Limits,
    [stdout, stderr]: [OwnedFd; 2],
) -> io::Result<[OwnedFd; 2]> {
    let user = owner.map(|it| (it.uid.as_raw(), it.gid.as_raw()));
    LoggerConfig { limits, user }.connect(open_sandbox(config)?, |input| {
        // Pass no sandbox in the logger's environment, so that it is not killed with the container's processes.
        let pid = spawn(settings, config, LOGGER, Path::new(""), [input, stdout, stderr])?;
        settings.tracker.add_logger(&config.id, pid);
        Ok(())
    })
}

pub(super) fn plan(
    settings: &ContainerizerSettings,
    config: &ContainerConfig,
    owner: Option<&User>,
    run: Run,
) -> LaunchPlan {
    LaunchPlan {
        // `None` if the launcher already runs as that user.
        user: owner.map(|owner| owner.name.clone()),
        account: config.account.clone(),
        is_in_image: false,
        is_rootless: false,
        slirp: None,
        leased: Vec::new(),
        record: None,
        directory: config.sandbox.clone(),
        environment: config.environment.clone(),
        enter: None,
        untrusted: config.outermost_sandbox().to_owned(),
        sandbox: config.sandbox.clone(),
        work_dir: settings.layout.work_dir().to_owned(),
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

/// Returns the command that runs the launcher. The launcher may run as root, so the container's variables,
/// such as LD_PRELOAD, are passed in the plan instead of its environment.
fn program(settings: &ContainerizerSettings) -> Command {
    super::inheritance::close_files_on_exec();
    let own = settings.own_program.as_ref().map(|it| format!("/proc/self/fd/{}", it.as_raw_fd()).into());
    let mut command = Command::new(own.as_ref().unwrap_or(&settings.launcher));
    command.arg0(&settings.launcher).arg("containerizer").env_clear();
    command
}

/// Spawns a launcher or a logger, through the fork server if possible, and returns its pid.
fn spawn(
    settings: &ContainerizerSettings,
    config: &ContainerConfig,
    word: &str,
    sandbox: &Path,
    files: [OwnedFd; 3],
) -> io::Result<u32> {
    // The launcher ignores the ID. It is only for process listings.
    let id = config.id.to_string();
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
pub(super) fn launch(
    settings: &ContainerizerSettings,
    config: &ContainerConfig,
    word: &str,
    plan: &LaunchPlan,
    [stdout, stderr]: [OwnedFd; 2],
) -> Result<Launcher, SandboxError> {
    let starting = |source| SandboxError::Start { program: settings.launcher.clone(), source };
    let (waits, mut input) = UnixStream::pair().map_err(starting)?;
    // `spawn` closes the launcher's end in this process, so writing the plan fails if the launcher has died.
    let pid =
        spawn(settings, config, word, &config.sandbox, [waits.into(), stdout, stderr]).map_err(starting)?;
    settings.tracker.add(&config.id, pid);
    let mut line = serde_json::to_vec(plan).map_err(|error| starting(error.into()))?;
    line.push(b'\n');
    input.write_all(&line).map_err(starting)?;
    Ok(Launcher { pid, input })
}
