//! Hidden subcommands that agents spawn: the supervisor, the fork server and the executors.

use std::process::ExitCode;

use mesos_driver::Outcome;

/// `mesos containerizer fork-server`: forks launchers and fetchers.
pub(crate) fn fork_server() -> ExitCode {
    mesos_agent::programs::fork_server(Some(mesos_batch_worker::main))
}

/// `mesos containerizer supervisor`: the parent of an agent's containers.
pub(crate) fn supervisor() -> ExitCode {
    mesos_agent::programs::supervisor()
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

/// `mesos executor command`: the executor for command tasks in Docker containers.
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
