//! `ExitReason`: why a process has exited.

use serde::{Deserialize, Serialize};

use crate::links::Loss;
use crate::panic::Panic;
use crate::quoted::quoted;

/// Why a process has exited, or why its link was removed. See
/// [`Context::exit_reason`](crate::Context::exit_reason). It displays as a predicate: "the worker {reason}".
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub enum ExitReason {
    /// It called [`terminate_self`](crate::Context::terminate_self).
    #[error("has finished")]
    Finished,
    /// It was terminated by another process, by the exit of its parent, or by the shutdown of its node.
    #[error("was terminated")]
    Terminated,
    /// It called [`fail`](crate::Context::fail) with this message. Other nodes get the first 200 characters.
    #[error("failed: {0}")]
    Failed(String),
    /// It panicked with this message. Other nodes get the first 200 characters.
    #[error("panicked: {0}")]
    Panicked(String),
    /// It did not exist when the link was created.
    #[error("does not exist")]
    NoProcess,
    /// Its node refuses connections or has restarted.
    #[error("is on a node that is down")]
    NodeDown,
    /// The connection to its node was lost. The process may still be running.
    #[error("is on a node whose connection was lost")]
    ConnectionLost,
    /// Its node gave no reason.
    #[error("has exited")]
    Unknown,
}

impl ExitReason {
    /// Returns whether the process exited on purpose: it has finished, or was terminated.
    pub fn is_normal(&self) -> bool {
        matches!(self, ExitReason::Finished | ExitReason::Terminated)
    }

    /// Returns the form that is sent to other nodes, with at most 200 characters of the message.
    pub fn truncated(&self) -> ExitReason {
        match self {
            ExitReason::Failed(text) => ExitReason::Failed(quoted(text).to_string()),
            ExitReason::Panicked(text) => ExitReason::Panicked(quoted(text).to_string()),
            other => other.clone(),
        }
    }
}

impl From<Panic> for ExitReason {
    fn from(panic: Panic) -> ExitReason {
        ExitReason::Panicked(panic.0)
    }
}

impl From<Loss> for ExitReason {
    fn from(loss: Loss) -> ExitReason {
        match loss {
            Loss::Node => ExitReason::NodeDown,
            Loss::Connection => ExitReason::ConnectionLost,
        }
    }
}
