//! The agent's side of a launch: builds the plan, spawns a launcher, and sends it the plan.

use std::collections::BTreeMap;
use std::io::{self, Write as _};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::time::Duration;

use mesos_api::process_options::{self, ProcessOptions};
use mesos_api::resources::Resources;
use mesos_api::v1::TaskInfo;
use mesos_supervisor::{Capture, Deadlines, Files, Refusal, Spec, Stop, Title};
use nix::unistd::User;
use prost::Message as _;
use rustix::fs::{Mode, fchmod};

use super::features::{refuse_unenforced, refuse_unsupported};
use super::rootless;
use super::settings::ContainerizerSettings;
use super::supervision::Events;
use super::volumes::{AttachMethod, attach_volumes};
use crate::host::namespaces::{inner_process, shares_mounts_with_agent};
use crate::host::terminal::Terminal;
use crate::host::user_namespace::is_rootless;
use crate::host::{environment, terminal};
use crate::images::{stop_without_image, with_stop_signal_of};
use crate::plan::{
    ContainerConfig, LaunchPlan, LaunchRecord, Namespace, Preparation, Program, Run, in_mount_order,
};
use crate::sandbox::rotation::limits_of;
use crate::sandbox::{SandboxError, failed, make_private, make_sandbox, open_sandbox, outputs, owner_of};

/// A launcher that has its plan, and waits until the supervisor is told to start it.
pub(crate) struct Launcher {
    pub(crate) pid: u32,
    pub(crate) events: Events,
}

/// Creates the sandbox and the container's launcher. Blocks.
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
    let run = if config.task.is_some() { Run::Task(program) } else { Run::Program(program) };
    let mut plan = plan(settings, config, owner.as_ref(), run);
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
        let processes = settings.supervisor.processes(&parent.to_string());
        let pid = inner_process(&processes).ok_or(SandboxError::ParentNotRunning)?;
        // A parent that is still fetching or starting is in the host's namespaces.
        let is_in_image = config.parent.as_ref().is_some_and(|it| it.sandbox_in_image.is_some());
        // Without root there is one user, and a parent may be an ordinary process for all its life.
        let is_confined = is_in_image || settings.separates_teams && !is_rootless();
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
    let is_task = config.task.is_some() || config.parent.is_some() && config.stdio.is_none();
    let mut stop =
        preparation.stop.or(is_task.then(|| stop_without_image(&config.command))).unwrap_or_default();
    if config.task.is_some() {
        stop = with_stop_signal_of(&config.command, stop);
        plan.environment.remove(process_options::VARIABLE);
        plan.environment.extend(role_variable(config));
    }
    let record = LaunchRecord {
        failure_hint: preparation.failure_hint,
        ephemeral_volumes: preparation.ephemeral_volumes,
        ..record(config, &plan, in_image, stop)
    };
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
    if is_rootless() {
        let joins_namespaces = plan.enter.is_some_and(|pid| !shares_mounts_with_agent(pid));
        rootless::adapt_plan(&mut plan, config, joins_namespaces, settings.isolates_on_request);
    }
    let has_mounts = plan.namespaces.contains(&Namespace::Mount);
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
    let (mut capture, mut captured) = (None, None);
    if config.stdio.is_none() {
        let limits = limits_of(settings.limits, config)
            .map_err(|(variable, source)| SandboxError::Limit { variable, source })?;
        capture = Some(Capture { limits, user: owner.as_ref().map(|it| (it.uid.as_raw(), it.gid.as_raw())) });
        let (pipes, files) = pipes_to(config, outputs).map_err(failed("the pipes for its output"))?;
        (outputs, captured) = (pipes, Some(files));
    }
    if let Some(tty) = tty.filter(|_| !preparation.runs_as_agent) {
        let (directory, size) = (settings.layout.terminal(&config.id), terminal::size_of(tty));
        let [log, _] = outputs;
        let opened = terminal::start(&settings.launcher, &directory, size, owner.as_ref(), log);
        let Terminal { file, path } = opened.map_err(failed("a terminal"))?;
        plan.input = Some(path);
        outputs = [file.try_clone().map_err(failed("a terminal"))?, file];
    }
    let spec = Spec {
        name: config.id.to_string(),
        parent: config.id.parent.as_ref().map(ToString::to_string),
        is_checkpointed: config.is_checkpointed,
        // Only a restarted agent reads it. The plan has the same paths, so the launch fails if one is not UTF-8.
        record: serde_json::to_string(&record).ok().filter(|_| config.is_checkpointed).unwrap_or_default(),
        title: title("launch", config),
        capture,
        // The relay of a session in a Docker container must live to kill its command.
        deadlines: deadlines(config, stop).filter(|_| !preparation.runs_as_agent),
    };
    Ok((launch(settings, spec, &plan, outputs, captured)?, record))
}

/// An executor keeps its own deadlines.
fn deadlines(config: &ContainerConfig, stop: Stop) -> Option<Deadlines> {
    let Some(task) = &config.task else {
        // Only the agent that has launched a session waits for it.
        let (lease, grace) = (Duration::ZERO, Duration::ZERO);
        return config.stdio.is_some().then_some(Deadlines { stop, time_limit: None, lease, grace });
    };
    let nanos = task.info.max_completion_time.and_then(|it| u64::try_from(it.nanoseconds).ok());
    Some(Deadlines {
        stop,
        time_limit: nanos.map(Duration::from_nanos),
        lease: task.lease,
        grace: task.grace,
    })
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
    let checks = config.task.as_ref().map(|task| {
        let (check, health_check) = (task.info.check.clone(), task.info.health_check.clone());
        TaskInfo { check, health_check, ..TaskInfo::default() }.encode_to_vec()
    });
    LaunchRecord {
        limits: plan.limits.clone(),
        environment: plan.environment.clone().into_iter().chain(role_variable(config)).collect(),
        user: config.user.clone(),
        account: config.account.clone(),
        directory: plan.directory.clone(),
        sandbox_in_image,
        stop,
        checks: checks.unwrap_or_default(),
        reports_details: config.task.as_ref().is_some_and(|it| it.reports_details),
        ..LaunchRecord::default()
    }
}

fn role_variable(config: &ContainerConfig) -> Option<(String, String)> {
    let resources = Resources::from_checked(&config.resources);
    Some(("MESOS_ALLOCATION_ROLE".to_owned(), resources.allocation_role()?.to_owned()))
}

/// Returns the write ends of two pipes for the container, and [`Files::capture`].
fn pipes_to(
    config: &ContainerConfig,
    [stdout, stderr]: [OwnedFd; 2],
) -> io::Result<([OwnedFd; 2], [OwnedFd; 5])> {
    let ((from_stdout, to_stdout), (from_stderr, to_stderr)) = (io::pipe()?, io::pipe()?);
    for pipe in [&to_stdout, &to_stderr] {
        // Opening `/dev/stderr` checks the pipe's mode, and a task may switch to any user. Other
        // processes cannot reach the pipe, because `/proc/PID/fd` requires ptrace access.
        fchmod(pipe, Mode::from_raw_mode(0o666))?;
    }
    let captured = [from_stdout.into(), from_stderr.into(), stdout, stderr, open_sandbox(config)?];
    Ok(([to_stdout.into(), to_stderr.into()], captured))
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
    }
}

pub(super) fn title(verb: &str, config: &ContainerConfig) -> Title {
    Title { verb: verb.to_owned(), id: config.id.to_string(), sandbox: config.sandbox.clone() }
}

/// Creates a launcher and sends it the plan. The launcher may run as root, so the container's variables, such as
/// LD_PRELOAD, are in the plan instead of its environment.
pub(super) fn launch(
    settings: &ContainerizerSettings,
    spec: Spec,
    plan: &LaunchPlan,
    [stdout, stderr]: [OwnedFd; 2],
    capture: Option<[OwnedFd; 5]>,
) -> Result<Launcher, SandboxError> {
    let starting = |source| SandboxError::Start { program: settings.launcher.clone(), source };
    let failed = |error: io::Error| starting(error.into());
    let mut line = serde_json::to_vec(plan).map_err(|error| failed(error.into()))?;
    line.push(b'\n');
    let (input, mut control) = UnixStream::pair().map_err(failed)?;
    let streams = [input.into(), stdout, stderr];
    let files = Files { streams, control: control.try_clone().map_err(failed)?.into(), capture };
    let (watcher, events) = Events::new();
    let pid = settings.supervisor.create(spec, files, watcher).map_err(|error| match error {
        mesos_supervisor::Error::Refused(Refusal::NoParent) => SandboxError::ParentNotRunning,
        error => starting(error),
    })?;
    libprocess::open_files::restore_limit_of(pid);
    // Only the launcher has the other end by now, so this fails if it has died.
    control.write_all(&line).map_err(failed)?;
    Ok(Launcher { pid, events })
}
