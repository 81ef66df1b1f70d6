//! What the worker's threads tell the executor.

use std::sync::Arc;
use std::sync::mpsc::SyncSender;

use mesos_batch_shipping::protocol::Reply;

use crate::error::WorkerError;
use crate::steps;

/// What the other threads tell the executor.
pub(crate) enum Event {
    Ready(Arc<steps::Server>),
    /// The runner could not be set up.
    Failed(WorkerError),
    /// An attempt has started or finished.
    Changed,
    Step(u64, steps::Event),
    /// A batch of requests for shipped files, to be sent to the queue.
    Transfer {
        number: u64,
        message: Vec<u8>,
        reply: SyncSender<Vec<Reply>>,
    },
    Stopped,
}
