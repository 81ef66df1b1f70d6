//! The errors of the launcher.

use std::io;

use crate::plan::Program;

/// Why a container failed to start. The launcher writes it to the container's stderr and sends it to the
/// agent.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LaunchError {
    #[error("the launcher must be started by an agent, which writes a plan to its stdin")]
    Plan(#[source] serde_json::Error),
    #[error("`{}`, a pre-exec command of the container, failed with {status}", program.path)]
    Command { program: Program, status: std::process::ExitStatus },
    #[error("could not {what}")]
    Step { what: String, source: io::Error },
    #[error("there is no user `{0}` on this machine{hint}", hint = crate::host::linkage::unknown_user_hint())]
    UnknownUser(String),
}

pub(crate) fn step<E: Into<io::Error>>(what: impl Into<String>) -> impl FnOnce(E) -> LaunchError {
    let what = what.into();
    move |source| LaunchError::Step { what, source: source.into() }
}
