//! The command that starts a framework's executor.

use std::any::Any;
use std::io;
use std::sync::Arc;

use mesos_api::v1::CommandInfo;

/// The directory of the sandbox that a shipped program is fetched into.
pub(crate) const SHIPPED_DIRECTORY: &str = "shipped";

/// The command with which agents start the executor.
///
/// With the cargo feature `ship`, `ExecutorCommand::ship` sends the running program to the agents.
#[derive(Clone, Debug)]
pub struct ExecutorCommand {
    pub(crate) info: CommandInfo,
    /// Serves a shipped program until the last clone of this command is dropped.
    pub(crate) _server: Option<Arc<dyn Any + Send + Sync>>,
}

impl ExecutorCommand {
    /// Returns a command that runs `program` with `argument`. The program must have that path on every agent.
    pub fn installed(program: &str, argument: &str) -> ExecutorCommand {
        let (value, arguments) = (Some(program.to_owned()), vec![program.to_owned(), argument.to_owned()]);
        let info = CommandInfo { shell: Some(false), value, arguments, ..Default::default() };
        ExecutorCommand { info, _server: None }
    }

    /// Like [`installed`](Self::installed), with the path of the current executable. `argument` must select its executor
    /// mode.
    ///
    /// # Errors
    ///
    /// Fails if the path of the current executable cannot be determined.
    pub fn this_program(argument: &str) -> io::Result<ExecutorCommand> {
        Ok(ExecutorCommand::installed(&std::env::current_exe()?.to_string_lossy(), argument))
    }

    /// Sets the Unix user that runs the executor. `None` is the framework's user.
    #[must_use]
    pub fn with_user(mut self, user: Option<String>) -> ExecutorCommand {
        self.info.user = user;
        self
    }

    /// Returns the command for an `ExecutorInfo`.
    pub fn to_command_info(&self) -> CommandInfo {
        self.info.clone()
    }
}

/// Deletes this executor's copy of a shipped program, because a sandbox is kept for days after its executor has exited.
pub(crate) fn delete_shipped_copy() {
    let sandbox = || std::fs::canonicalize(std::env::var_os("MESOS_SANDBOX")?).ok();
    if let Ok(program) = std::env::current_exe()
        && let Some(directory) = program.parent().filter(|it| it.ends_with(SHIPPED_DIRECTORY))
        && sandbox().is_some_and(|sandbox| directory == sandbox.join(SHIPPED_DIRECTORY))
    {
        // After a failure, the agent's garbage collector deletes the copy.
        let _ = std::fs::remove_file(program);
    }
}
