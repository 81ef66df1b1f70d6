//! Hidden commands, which agents start: the launcher, the fetcher and the executors.

use std::process::ExitCode;

use frameworks::driver::Outcome;

/// `mesos containerizer launch`: prepares a container and becomes its executor.
pub(crate) fn launch() -> ExitCode {
    agent::programs::containerizer()
}

/// `mesos containerizer fetch`: downloads the URIs of a command into its sandbox.
pub(crate) fn fetch() -> ExitCode {
    agent::programs::containerizer()
}

/// `mesos containerizer fork-server`: forks launchers and fetchers.
pub(crate) fn fork_server() -> ExitCode {
    agent::programs::fork_server()
}

/// `mesos containerizer log`: writes the output of a container to files of limited size.
pub(crate) fn log() -> ExitCode {
    agent::programs::logger()
}

/// `mesos containerizer docker`: runs an executor in a Docker container.
pub(crate) fn docker() -> ExitCode {
    agent::programs::docker()
}

/// `mesos containerizer terminal`: serves the terminal of a task.
pub(crate) fn terminal() -> ExitCode {
    agent::programs::terminal()
}

/// `mesos executor command`: the executor for tasks without one of their own.
pub(crate) fn command_executor() -> ExitCode {
    agent::programs::command_executor()
}

/// `mesos executor default`: the executor for task groups.
pub(crate) fn default_executor() -> ExitCode {
    agent::programs::default_executor()
}

/// `mesos pi-executor`: the executor of `mesos pi`.
pub(crate) fn pi_executor() -> anyhow::Result<ExitCode> {
    Ok(exit_code(frameworks::pi::executor()?))
}

/// `mesos particles-executor`: the executor of `mesos particles`.
pub(crate) fn particles_executor() -> anyhow::Result<ExitCode> {
    Ok(exit_code(frameworks::particles::executor()?))
}

/// `mesos submit-executor`: the executor of `mesos submit`.
pub(crate) fn submit_executor() -> anyhow::Result<ExitCode> {
    Ok(exit_code(frameworks::arrays::executor()?))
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
