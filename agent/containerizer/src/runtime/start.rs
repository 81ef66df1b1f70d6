//! The agent's side of a launch: builds the plan, spawns a launcher, and sends it the plan.

use std::fs::File;
use std::io::{self, Write as _};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;

use mesos_api::process_options::ProcessOptions;
use mesos_api::resources::Resources;
use mesos_api::v1::{Image, Resource, TtyInfo};
use mesos_supervisor::{Capture, Deadlines, Files, Refusal, Spec, Title};
use nix::unistd::{Gid, User};
use rustix::fs::{Mode, fchmod};

use super::features::refuse_unenforced;
use super::settings::ContainerizerSettings;
use super::supervision::Events;
use crate::host::terminal::{self, Terminal};
use crate::host::users::groups_of;
use crate::plan::{
    Cgroup, ContainerConfig, HostUser, IsolatorError, Isolators, LaunchPlan, LaunchRecord, Preparation, Run,
};
use crate::sandbox::rotation::limits_of;
use crate::sandbox::storage::StorageError;
use crate::sandbox::{SandboxError, failed, make_private, make_sandbox, open_sandbox, outputs, owner_of};

/// What differs between containers of the types `MESOS` and `DOCKER`. A nested container has its root's runtime.
pub(super) trait Runtime: Send + Sync {
    fn isolators(&self) -> &Isolators;

    /// Returns the images to pull before the launch: volume images, then the root filesystem image.
    fn images(&self, config: &ContainerConfig) -> Vec<Image>;

    /// Turns what the isolators have prepared into a launch, and attaches the volumes. The sandbox exists, and belongs to
    /// `owner`. Blocks.
    fn plan(
        &self,
        config: &ContainerConfig,
        preparation: Preparation,
        owner: Option<&User>,
    ) -> Result<Launch, SandboxError>;

    /// Replaces the persistent volumes in `before` with those in `resources`. `runs` says whether the program has been
    /// executed. Blocks.
    fn update_volumes(
        &self,
        config: &ContainerConfig,
        before: &[Resource],
        resources: &[Resource],
        runs: bool,
    ) -> Result<(), LaunchFailure>;

    /// Returns whether a new task may wait until an update has taken effect.
    fn updates_promptly(&self) -> bool;
}

/// How to start a container.
pub(super) struct Launch {
    pub(super) plan: LaunchPlan,
    pub(super) record: LaunchRecord,
    /// `None` for a container that keeps its own deadlines.
    pub(super) deadlines: Option<Deadlines>,
    /// Set if the agent must provide a terminal.
    pub(super) tty: Option<TtyInfo>,
}

/// Why a container could not be launched or updated.
#[derive(Debug, thiserror::Error)]
pub(super) enum LaunchFailure {
    #[error(transparent)]
    Sandbox(#[from] SandboxError),
    #[error(transparent)]
    Isolator(#[from] IsolatorError),
    #[error(transparent)]
    Storage(#[from] StorageError),
}

/// A launcher that has its plan, and waits until the supervisor is told to start it.
pub(crate) struct Launcher {
    pub(crate) pid: u32,
    pub(crate) events: Events,
}

/// Creates the sandbox and the container's launcher. Blocks.
pub(super) fn start(
    runtime: &dyn Runtime,
    settings: &ContainerizerSettings,
    config: &ContainerConfig,
    mut preparation: Preparation,
) -> Result<(Launcher, LaunchRecord), SandboxError> {
    refuse_unenforced(&config.rates, &preparation.grants)
        .map_err(|error| error.explained(&settings.left_out))?;
    ProcessOptions::of(&config.command).map_err(SandboxError::ProcessOptions)?;
    let owner = owner_of(config)?;
    make_sandbox(config, owner.as_ref())?;
    if settings.separates_teams && config.id.parent.is_none() {
        // The users of two teams may have the same primary group.
        make_private(&config.sandbox)?;
    }
    let descriptors = std::mem::take(&mut preparation.descriptors);
    let Launch { mut plan, record, deadlines, tty } = runtime.plan(config, preparation, owner.as_ref())?;
    let mut outputs = outputs(config, descriptors, owner.as_ref())?;
    let (mut capture, mut captured) = (None, None);
    if config.stdio.is_none() {
        let limits = limits_of(settings.limits, config)
            .map_err(|(variable, source)| SandboxError::Limit { variable, source })?;
        capture = Some(Capture { limits, user: owner.as_ref().map(|it| (it.uid.as_raw(), it.gid.as_raw())) });
        let (pipes, files) =
            pipes_to(config, outputs, owner.as_ref()).map_err(failed("the pipes for its output"))?;
        (outputs, captured) = (pipes, Some(files));
    }
    if let Some(tty) = &tty {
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
        deadlines,
        is_leased: config.is_leased,
    };
    Ok((launch(settings, spec, &plan, outputs, captured)?, record))
}

/// Returns what every container records of its launch.
pub(super) fn record(config: &ContainerConfig, plan: &LaunchPlan) -> LaunchRecord {
    LaunchRecord {
        limits: plan.limits.clone(),
        environment: plan.environment.clone().into_iter().chain(role_variable(config)).collect(),
        user: config.user.clone(),
        account: config.account.clone(),
        directory: plan.directory.clone(),
        ..LaunchRecord::default()
    }
}

pub(super) fn role_variable(config: &ContainerConfig) -> Option<(String, String)> {
    let resources = Resources::from_checked(&config.resources);
    Some(("MESOS_ALLOCATION_ROLE".to_owned(), resources.allocation_role()?.to_owned()))
}

/// Returns the write ends of two pipes for the container, and [`Files::capture`].
fn pipes_to(
    config: &ContainerConfig,
    [stdout, stderr]: [OwnedFd; 2],
    owner: Option<&User>,
) -> io::Result<([OwnedFd; 2], [OwnedFd; 5])> {
    let ((from_stdout, to_stdout), (from_stderr, to_stderr)) = (io::pipe()?, io::pipe()?);
    for pipe in [&to_stdout, &to_stderr] {
        // Opening `/dev/stderr` checks the pipe's mode, and a task may switch to any user. Other
        // processes cannot reach the pipe, because `/proc/PID/fd` requires ptrace access.
        fchmod(pipe, Mode::from_raw_mode(0o666))?;
        // Entrypoints pass `/dev/stdout` on to their own user.
        std::os::unix::fs::fchown(pipe, owner.map(|it| it.uid.as_raw()), owner.map(|it| it.gid.as_raw()))?;
    }
    let captured = [from_stdout.into(), from_stderr.into(), stdout, stderr, open_sandbox(config)?];
    Ok(([to_stdout.into(), to_stderr.into()], captured))
}

pub(super) fn plan(
    settings: &ContainerizerSettings,
    config: &ContainerConfig,
    owner: Option<&User>,
    run: Run,
) -> Result<LaunchPlan, SandboxError> {
    let user = match owner {
        Some(owner) if config.account.is_none() => Some(host_user(owner)?),
        _ => None,
    };
    Ok(LaunchPlan {
        user,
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
        libraries: None,
        limits: Vec::new(),
        oom_score: config.oom_score(),
        capabilities: None,
        no_new_privileges: false,
        seccomp: Vec::new(),
        commands: Vec::new(),
        run,
        has_init: true,
        input: config.stdio.as_ref().map(|stdio| stdio.input.clone()),
        is_read_only: false,
        sysctls: Default::default(),
    })
}

fn host_user(user: &User) -> Result<HostUser, SandboxError> {
    let groups = groups_of(user)?.into_iter().map(Gid::as_raw).collect();
    Ok(HostUser { name: user.name.clone(), uid: user.uid.as_raw(), gid: user.gid.as_raw(), groups })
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
    let cgroup = match &plan.cgroups[..] {
        [Cgroup::V2(directory)] => File::open(directory).ok().map(OwnedFd::from),
        _ => None,
    };
    let files = Files { streams, control: control.try_clone().map_err(failed)?.into(), capture, cgroup };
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
