//! Hidden subcommands that agents spawn: the launcher, the fetcher and the executors.

use std::process::ExitCode;

use mesos_driver::Outcome;

/// `mesos containerizer launch`: sets up a container and execs its executor.
pub(crate) fn launch() -> ExitCode {
    mesos_agent::programs::containerizer(Some(mesos_batch_worker::main))
}

/// `mesos containerizer fetch`: downloads the URIs of a command into its sandbox.
pub(crate) fn fetch() -> ExitCode {
    mesos_agent::programs::containerizer(None)
}

/// `mesos containerizer fork-server`: forks launchers and fetchers.
pub(crate) fn fork_server() -> ExitCode {
    mesos_agent::programs::fork_server(Some(mesos_batch_worker::main))
}

/// `mesos containerizer log`: writes a container's output to size-limited files.
pub(crate) fn log() -> ExitCode {
    mesos_agent::programs::logger()
}

/// `mesos containerizer reclaim`: returns the files of rootless containers to the calling user.
pub(crate) fn reclaim() -> ExitCode {
    mesos_agent::programs::reclaim()
}

/// `mesos containerizer docker`: runs an executor in a Docker container.
pub(crate) fn docker() -> ExitCode {
    mesos_agent::programs::docker()
}

/// `mesos containerizer terminal`: serves the terminal of a task.
pub(crate) fn terminal() -> ExitCode {
    mesos_agent::programs::terminal()
}

/// `mesos executor command`: the executor for tasks without a custom executor.
pub(crate) fn command_executor() -> ExitCode {
    mesos_agent::programs::command_executor()
}

/// `mesos executor default`: the executor for task groups.
pub(crate) fn default_executor() -> ExitCode {
    mesos_agent::programs::default_executor()
}

/// `mesos pi-executor`: the executor of `mesos pi`.
pub(crate) fn pi_executor() -> anyhow::Result<ExitCode> {
    Ok(exit_code(mesos_pi::executor()?))
}

/// `mesos particles-executor`: the executor of `mesos particles`.
pub(crate) fn particles_executor() -> anyhow::Result<ExitCode> {
    Ok(exit_code(mesos_particles::executor()?))
}

fn exit_code(outcome: Outcome) -> ExitCode {
    match outcome {
        Outcome::Stopped => ExitCode::SUCCESS,
        Outcome::Aborted(reason) => {
            eprintln!("aborted{}", reason.map(|reason| format!(": {reason}")).unwrap_or_default());
            ExitCode::FAILURE
        }
    }
}
