//! The errors of the launcher.

use std::io;
use std::os::fd::AsFd;

use rustix::net::{SendFlags, send};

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

/// What a launcher that has failed sends on its stdin.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Failure {
    /// The container could not be set up.
    Setup(String),
    /// The program could not be executed.
    Exec(String),
}

impl Failure {
    /// The first byte is the kind, so that a truncated message can still be decoded.
    pub(crate) fn send(&self, control: impl AsFd) {
        let text = match self {
            Failure::Setup(why) => format!("S{why}"),
            Failure::Exec(why) => format!("E{why}"),
        };
        let _ = send(control, text.as_bytes(), SendFlags::NOSIGNAL | SendFlags::DONTWAIT);
    }

    /// Returns `None` if the launcher has sent nothing.
    pub(crate) fn decode(text: &str) -> Option<Failure> {
        let (kind, why) = text.split_at_checked(1)?;
        Some(if kind == "E" { Failure::Exec(why.to_owned()) } else { Failure::Setup(why.to_owned()) })
    }
}

/// Tells the supervisor that the program runs, or the second time that it has exited. The supervisor holds back the
/// container's signals until the first time.
pub(crate) fn confirm(control: impl AsFd) {
    let _ = send(control, b"\n", SendFlags::NOSIGNAL | SendFlags::DONTWAIT);
}

pub(crate) fn step<E: Into<io::Error>>(what: impl Into<String>) -> impl FnOnce(E) -> LaunchError {
    let what = what.into();
    move |source| LaunchError::Step { what, source: source.into() }
}
