//! How the master reads the activity and the metrics of an actor that runs as a task. Not part of Apache Mesos.
//!
//! Only the actor's own program can connect to it, so the master asks that program's driver. A framework opts in with [`label`].

use libprocess::Message;
use serde::{Deserialize, Serialize};

use crate::v1::{FrameworkInfo, Label};

const LABEL_KEY: &str = "mesos.runs_actors";

/// The framework label that asks for [`InspectTask`] requests.
pub fn label() -> Label {
    Label { key: LABEL_KEY.to_owned(), value: None }
}

/// Returns whether the framework has the [`label`].
pub fn is_supported_by(framework: &FrameworkInfo) -> bool {
    framework.labels.iter().flat_map(|labels| &labels.labels).any(|label| label.key == LABEL_KEY)
}

/// Asks a scheduler for a built-in endpoint of the libprocess node in one of its tasks.
#[derive(Debug, Clone, Serialize, Deserialize, Message)]
#[message(name = "mesos.InspectTask", reply = Inspection)]
pub struct InspectTask {
    /// The ID of a running task.
    pub task_id: String,
    /// The path and query, such as `/metrics`.
    pub path: String,
}

/// The answer to [`InspectTask`].
#[derive(Debug, Clone, Serialize, Deserialize, Message)]
#[message(name = "mesos.Inspection")]
pub enum Inspection {
    /// The body of a successful response.
    Document(String),
    /// Why there is none.
    Failed(String),
}
