//! The runtime for containers of the type `MESOS`, which the launcher sets up as the isolators ask.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use mesos_api::built_in::OWN_COMMAND;
use mesos_api::built_in::volume::HOLD;
use mesos_api::process_options;
use mesos_api::v1::{Image, Resource, TaskInfo};
use mesos_supervisor::{Deadlines, Scope, Stop};
use nix::unistd::User;
use prost::Message as _;

use super::features::refuse_unsupported;
use super::rootless;
use super::settings::ContainerizerSettings;
use super::start::{Launch, LaunchFailure, Runtime, plan, record, role_variable};
use super::volumes::{AttachMethod, attach_volumes, detach_volumes};
use crate::host::environment::variables;
use crate::host::namespaces::{inner_process, shares_mounts_with_agent};
use crate::host::user_namespace::is_rootless;
use crate::images::stop_signal_of;
use crate::plan::{
    ContainerConfig, ImageSemantics, Isolators, LaunchPlan, LaunchRecord, Namespace, Preparation, Program,
    Run, image_of, in_mount_order,
};
use crate::sandbox::SandboxError;
use crate::sandbox::storage::verify_storage;

pub(super) struct Native(pub(super) Arc<ContainerizerSettings>);

impl Runtime for Native {
    fn isolators(&self) -> &Isolators {
        &self.0.isolators
    }

    fn images(&self, config: &ContainerConfig) -> Vec<Image> {
        let of_volumes =
            config.container.iter().flat_map(|it| &it.volumes).filter_map(|it| it.image.as_ref());
        of_volumes.chain(image_of(config.container.as_ref())).cloned().collect()
    }

    fn plan(
        &self,
        config: &ContainerConfig,
        preparation: Preparation,
        owner: Option<&User>,
    ) -> Result<Launch, SandboxError> {
        let settings = &*self.0;
        let stop = self.stop(config, &preparation);
        let program = preparation.program.or_else(|| Program::of(&config.command));
        let program = program.ok_or(SandboxError::NoProgram)?;
        if !settings.runs_processes {
            return Err(SandboxError::Containerizer("a container of the type MESOS"));
        }
        refuse_unsupported(config.container.as_ref(), &preparation.grants)
            .map_err(|error| error.explained(&settings.left_out))?;
        let (program, own_command) = hand_over_command(config, stoppable(program, stop));
        let run = if config.task.is_some() { Run::Task(program) } else { Run::Program(program) };
        let in_image = sandbox_in_image(settings, config);
        // A check or an exec session has its task's working directory and rlimits.
        let of_task = config.parent.as_ref().filter(|_| config.stdio.is_some());
        let directory = preparation.directory.or(of_task.map(|it| it.directory.clone())).or(in_image.clone());
        let mut directory = directory.unwrap_or_else(|| config.sandbox.clone());
        directory.extend(config.options().working_dir);
        let mut plan = LaunchPlan {
            has_init: stop.has_init,
            enter: if preparation.joins { self.process_of_parent(config)? } else { None },
            is_in_image: in_image.is_some(),
            directory,
            environment: environment(config, preparation.environment, in_image.as_ref()),
            limits: match of_task {
                Some(task) if preparation.limits.is_empty() => task.limits.clone(),
                _ => preparation.limits,
            },
            cgroups: preparation.cgroups,
            gids: preparation.gids,
            capabilities: preparation.capabilities,
            no_new_privileges: preparation.no_new_privileges,
            seccomp: preparation.seccomp,
            namespaces: preparation.namespaces,
            network: preparation.network,
            hostname: preparation.hostname,
            mounts: in_mount_order(preparation.mounts, preparation.root.is_some()),
            root: preparation.root,
            overlay: preparation.overlay,
            libraries: preparation.libraries,
            commands: preparation.commands,
            slirp: preparation.slirp,
            leased: preparation.leased,
            ..plan(settings, config, owner, run)?
        };
        if let Some(directory) = preparation.program_directory
            && let Some(path) = plan.environment.get_mut("PATH")
            && !path.split(':').any(|entry| entry == "/usr/bin" || entry == directory)
        {
            *path = format!("{path}:{directory}");
        }
        if is_rootless() {
            let joins_namespaces = plan.enter.is_some_and(|pid| !shares_mounts_with_agent(pid));
            rootless::adapt_plan(&mut plan, config, joins_namespaces, settings.isolates_on_request);
        }
        if plan.team_ids().is_some() {
            plan.capabilities.get_or_insert_with(|| rootless::capabilities(config.account.as_ref()));
        } else if config.parent.as_ref().is_some_and(|it| it.team_ids().is_some()) {
            return Err(SandboxError::Unsupported("a container with host users inside a team's image"));
        }
        let security = of_task.map_or_else(|| config.options().security, |task| task.security.clone());
        plan.restrict_process(&security, settings.limits_capabilities)?;
        if of_task.is_none() {
            plan.restrict_container(&security)?;
        }
        let has_mounts = plan.namespaces.contains(&Namespace::Mount);
        let method = if has_mounts { AttachMethod::Plan } else { AttachMethod::Links };
        attach_volumes(settings, config, &config.resources, &method, None)?;
        let record = LaunchRecord {
            sandbox_in_image: in_image,
            security,
            stop,
            own_command,
            failure_hint: preparation.failure_hint,
            checks: config.task.as_ref().map(|task| checks_of(&task.info)).unwrap_or_default(),
            reports_details: config.task.as_ref().is_some_and(|it| it.reports_details),
            ..record(config, &plan)
        };
        let tty = config.container.as_ref().and_then(|container| container.tty_info);
        Ok(Launch { plan, record, deadlines: deadlines(config, stop), tty })
    }

    fn update_volumes(
        &self,
        config: &ContainerConfig,
        before: &[Resource],
        resources: &[Resource],
        runs: bool,
    ) -> Result<(), LaunchFailure> {
        let settings = &*self.0;
        let inner = || inner_process(&settings.supervisor.processes(&config.id.to_string()));
        let method = match settings.has("filesystem/linux") {
            // The processes still see the host's mounts. An executor gets another update when it registers, and the
            // volumes of a command task do not change.
            true if !runs => AttachMethod::Plan,
            true => inner().map_or(AttachMethod::Plan, AttachMethod::of_running),
            false => AttachMethod::Links,
        };
        verify_storage(&settings.layout, resources, &config.resources)?;
        detach_volumes(settings, config, before, resources, &method);
        Ok(attach_volumes(settings, config, resources, &method, Some(before))?)
    }

    fn updates_promptly(&self) -> bool {
        true
    }
}

impl Native {
    /// Decides how the program is asked to exit, and whether it has an init.
    fn stop(&self, config: &ContainerConfig, preparation: &Preparation) -> Stop {
        let is_task = config.task.is_some() || config.parent.is_some() && config.stdio.is_none();
        let scope = if is_task && config.command.shell() { Scope::Shell } else { Scope::All };
        let stop = preparation.stop.unwrap_or(Stop { scope, ..Stop::default() });
        let options = config.options();
        let is_like_docker = config.image.is_some() && self.0.image_semantics == ImageSemantics::Docker;
        let is_process_1 =
            is_task && is_like_docker && preparation.namespaces.contains(&Namespace::Pid) && !options.init;
        Stop { signal: stop_signal_of(&options).unwrap_or(stop.signal), has_init: !is_process_1, ..stop }
    }

    /// Returns a process in the namespaces of the container's parent, if it has one.
    fn process_of_parent(&self, config: &ContainerConfig) -> Result<Option<u32>, SandboxError> {
        let (settings, Some(parent)) = (&self.0, &config.id.parent) else { return Ok(None) };
        let processes = settings.supervisor.processes(&parent.to_string());
        let pid = inner_process(&processes).ok_or(SandboxError::ParentNotRunning)?;
        // A parent that is still fetching or starting is in the host's namespaces.
        let is_in_image = config.parent.as_ref().is_some_and(|it| it.sandbox_in_image.is_some());
        // Without root there is one user, and a parent may be an ordinary process for all its life.
        let is_confined = is_in_image || settings.separates_teams && !is_rootless();
        if is_confined && settings.has("filesystem/linux") && shares_mounts_with_agent(pid) {
            return Err(SandboxError::ParentNotRunning);
        }
        Ok(Some(pid))
    }
}

/// Returns the program to run, and the one to keep for a session. See [`process_options::ProcessOptions::awaits_session`].
fn hand_over_command(config: &ContainerConfig, program: Program) -> (Program, Option<Program>) {
    if config.task.is_some() && config.options().awaits_session {
        return (Program { path: HOLD.to_owned(), arguments: vec![HOLD.to_owned()] }, Some(program));
    }
    match config.parent.as_ref().and_then(|task| task.own_command.as_ref()) {
        Some(command) if program.path == OWN_COMMAND => (command.clone(), None),
        _ => (program, None),
    }
}

/// Gives a shell that is process 1 a handler for its stop signal. Without one, the kernel drops the signal, and the script
/// would go on to its next command when the current one is stopped. See pid_namespaces(7).
fn stoppable(mut program: Program, stop: Stop) -> Program {
    if let (Scope::Shell, false, Some(script)) = (stop.scope, stop.has_init, program.arguments.last_mut()) {
        *script = format!("trap 'wait; exit {}' {}; {script}", 128 + stop.signal, stop.signal);
    }
    program
}

/// Adds the variables of the isolators, except those that the command sets itself.
fn environment(
    config: &ContainerConfig,
    mut added: BTreeMap<String, String>,
    sandbox_in_image: Option<&PathBuf>,
) -> BTreeMap<String, String> {
    added.extend(sandbox_in_image.map(|path| ("MESOS_SANDBOX".to_owned(), path.display().to_string())));
    for (name, _) in config.command.environment.iter().flat_map(variables) {
        added.remove(name);
    }
    let mut all = config.environment.clone();
    all.extend(added);
    all.remove(process_options::VARIABLE);
    if config.task.is_some() {
        all.extend(role_variable(config));
    }
    all
}

/// Returns [`LaunchRecord::checks`].
fn checks_of(task: &TaskInfo) -> Vec<u8> {
    TaskInfo { check: task.check.clone(), health_check: task.health_check.clone(), ..TaskInfo::default() }
        .encode_to_vec()
}

/// An executor keeps its own deadlines.
fn deadlines(config: &ContainerConfig, stop: Stop) -> Option<Deadlines> {
    let Some(task) = &config.task else {
        // Only the agent that has launched a session waits for it.
        let (agent_timeout, grace) = (Duration::ZERO, Duration::ZERO);
        return config.stdio.is_some().then_some(Deadlines { stop, time_limit: None, agent_timeout, grace });
    };
    let nanos = task.info.max_completion_time.and_then(|it| u64::try_from(it.nanoseconds).ok());
    Some(Deadlines {
        stop,
        time_limit: nanos.map(Duration::from_nanos),
        agent_timeout: task.agent_timeout,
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
