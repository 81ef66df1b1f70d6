//! The subcommands of `mesos` that an agent starts as separate processes.

use std::process::ExitCode;

use crate::containers::launch::launcher::{self, BuiltIn};
use crate::containers::launch::{Program, fork_server};
use crate::containers::{docker, logger, terminal};
use crate::executors;
use crate::workload::{DEFAULT_EXECUTOR_ARGUMENTS, EXECUTOR_ARGUMENTS};

/// `mesos containerizer launch` and `mesos containerizer fetch`: carry out the plan on standard input. Returns after an
/// error, after a fetch, or when the command executor has ended.
pub fn containerizer() -> ExitCode {
    // These executors are part of this program. Calling them is faster than `exec`.
    launcher::main(|program| {
        let built_in: [(_, BuiltIn); 2] = [
            (EXECUTOR_ARGUMENTS, executors::command::main),
            (DEFAULT_EXECUTOR_ARGUMENTS, executors::default::main),
        ];
        built_in.into_iter().find(|(arguments, _)| is_own(program, *arguments)).map(|(_, main)| main)
    })
}

/// `mesos containerizer fork-server`: does the same in processes that it forks.
pub fn fork_server() -> ExitCode {
    fork_server::main(containerizer)
}

/// `mesos containerizer log`: writes the output of a container to the files in its sandbox.
pub fn logger() -> ExitCode {
    logger::main()
}

/// `mesos containerizer docker`: runs an executor in a Docker container.
pub fn docker() -> ExitCode {
    docker::main()
}

/// `mesos containerizer terminal`: serves the terminal of a task.
pub fn terminal() -> ExitCode {
    terminal::main()
}

/// `mesos executor command`: runs the command of a task that has no executor of its own.
pub fn command_executor() -> ExitCode {
    executors::command::main()
}

/// `mesos executor default`: runs task groups.
pub fn default_executor() -> ExitCode {
    executors::default::main()
}

fn is_own(program: &Program, arguments: [&str; 2]) -> bool {
    let own = std::env::args().next();
    own.as_ref() == Some(&program.path) && program.arguments.iter().skip(1).map(String::as_str).eq(arguments)
}
