//! The JSON response of `GET /__processes__/activity?duration=1secs`, which records what a node's processes handle.

use serde::{Deserialize, Serialize};

use crate::net::Address;

/// What the processes of one node did during a recording.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Activity {
    /// The node's advertised address.
    pub address: Address,
    /// The length of the recording.
    pub seconds: f64,
    /// The processes at the end of the recording, sorted by ID.
    pub processes: Vec<ProcessActivity>,
    /// The handled events, by receiver, name and sender. At most 10,000 entries.
    pub flows: Vec<FlowActivity>,
    /// The traffic whose sender `flows` cannot show: messages to other nodes, and dispatches. At most 10,000 entries.
    pub sent: Vec<SentActivity>,
    /// The number of events that did not fit into `flows` or `sent`.
    pub omitted: u64,
}

/// The state of one process.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ProcessActivity {
    /// The process's ID.
    pub id: String,
    /// The number of events in its queue. `None` if its worker is blocked.
    pub queued: Option<usize>,
    /// The messages to it that were [undeliverable](crate::Undeliverable) since it was spawned.
    pub dropped: u64,
    /// The handler that has kept it from its next message for more than a second, if any.
    pub blocked_in: Option<String>,
}

/// The events of one name that one process handled from one sender.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct FlowActivity {
    /// The sender of a message, as `id@ip:port`. `None` for other events.
    pub from: Option<String>,
    /// The ID of the process that handled the events.
    pub to: String,
    /// The wire name of a message, or `(dispatch)`, `(http)` or `(exited)`. Timers and futures are dispatches.
    pub name: String,
    /// The number of events.
    pub count: u64,
    /// The total time in their handlers.
    pub handler_seconds: f64,
}

/// The messages of one name that a process sent to a process on another node, or its dispatches to a local process.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct SentActivity {
    /// The ID of the sender.
    pub from: String,
    /// The receiver, as `id@ip:port`.
    pub to: String,
    /// The wire name of a message. For a dispatch, the function that made it, or the type of its argument.
    pub name: String,
    /// The number of messages or dispatches.
    pub count: u64,
}
