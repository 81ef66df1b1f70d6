//! Why a process has exited, a message was not delivered, or a stop was not clean.

use serde::{Deserialize, Serialize};

use super::panic::Panic;
use super::quoted::quoted;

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

/// Why a message did not reach a handler.
///
/// The node that drops a message counts it in the metric `libprocess/undeliverable/<reason>`, such as
/// `libprocess/undeliverable/no_handler`, and logs up to five per reason and minute. Messages that are in transit
/// when a connection breaks cannot be counted; linked processes get
/// [`connection_lost`](crate::Process::connection_lost).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub enum Undeliverable {
    /// The receiver does not exist or is stopping, or exited with the message in its mailbox.
    #[error("the receiver does not exist")]
    NoProcess,
    /// The receiver has installed no handler for the message.
    #[error("the receiver has no handler for the message")]
    NoHandler,
    /// The receiver's [mailbox](crate::Mailbox) is full.
    #[error("the receiver's mailbox is full")]
    MailboxFull,
    /// The receiver accepts messages [only from another sender](crate::daemon::DaemonContext::accept_only_from), or the peer sent
    /// on behalf of a process that is not its own, or the receiver has not [opened](crate::Context::open_to) the message to that peer.
    #[error("the sender is not accepted")]
    SenderRefused,
    /// [`Message::encode`](crate::Message::encode) failed, or the result exceeds 64 MiB.
    #[error("the message cannot be encoded, or is too large")]
    Unencodable,
    /// [`Message::decode`](crate::Message::decode) failed.
    #[error("the message cannot be decoded")]
    Undecodable,
    /// There is no connection to the receiver's node.
    #[error("the receiver's node is unreachable")]
    Unreachable,
    /// The receiver's node does not read, and 64 MiB are queued for it.
    #[error("the send queue for the receiver's node is full")]
    SendQueueFull,
    /// A later message arrived first, over a new connection.
    #[error("a later message arrived first")]
    Overtaken,
    /// The node at the receiver's address has a certificate that this node's access policy rejects for the message.
    #[error("the receiver's node has the wrong certificate")]
    ReceiverRefused,
    /// The message is a request whose `ask` timed out or was discarded before its handler started.
    #[error("the asker has given up")]
    Cancelled,
}

/// Why a [stop](crate::Context::stop) was not clean.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub enum StopError {
    /// The process does not exist on this node, or has already exited.
    #[error("the process does not run on this node")]
    NotRunning,
    /// The process or a descendant failed or panicked during the stop, or its work panicked.
    #[error("`{process}` {reason}")]
    Failed {
        /// The ID of the first process that failed.
        process: String,
        /// How it exited.
        reason: ExitReason,
    },
    /// The deadline passed, a process exited early, or this node dropped a message that a stopping process had sent. The numbers include all descendants.
    #[error("{n_queued} queued messages were dropped, and the work of {n_started} more was cut short")]
    Unfinished {
        /// Messages and HTTP requests that were never handled.
        n_queued: usize,
        /// Events whose handler has run, but whose work was not finished.
        n_started: usize,
    },
    /// A handler or blocking work has not returned by the deadline. It may still be running.
    #[error("a handler or its blocking work has not returned")]
    Stuck,
    /// This many HTTP requests were still being received or answered at the deadline of a shutdown.
    #[error("{0} HTTP requests had not finished in time, and were cut off")]
    HttpCutOff(usize),
    /// At the deadline of a shutdown, the peers of this many links had not taken all messages.
    #[error("{0} other nodes had not taken their last messages in time")]
    Unflushed(usize),
}
