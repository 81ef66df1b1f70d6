//! The outcome of a driver, and waiting for it.

use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use libprocess::Future;

/// Why a driver ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The driver was stopped.
    Stopped,
    /// The driver was aborted, or gave up for this reason.
    Aborted(Option<String>),
}

/// Waits for the end of a driver.
pub(super) struct Ending {
    receiver: Mutex<Receiver<Outcome>>,
}

impl Ending {
    pub(super) fn of(outcome: Future<Outcome>) -> Ending {
        let (sender, receiver) = channel();
        outcome.settled(move |outcome| {
            // Fails only when the driver's handle was dropped.
            let _ = sender.send(outcome.unwrap_or_else(|_| process_ended()));
        });
        Ending { receiver: Mutex::new(receiver) }
    }

    /// Blocks until the end.
    pub(super) fn wait(&self) -> Outcome {
        let receiver = self.receiver.lock().unwrap_or_else(PoisonError::into_inner);
        receiver.recv().unwrap_or_else(|_| process_ended())
    }

    /// Blocks until the end or the timeout.
    pub(super) fn wait_for(&self, timeout: Duration) -> Option<Outcome> {
        let receiver = self.receiver.lock().unwrap_or_else(PoisonError::into_inner);
        match receiver.recv_timeout(timeout) {
            Ok(outcome) => Some(outcome),
            Err(RecvTimeoutError::Timeout) => None,
            Err(RecvTimeoutError::Disconnected) => Some(process_ended()),
        }
    }
}

fn process_ended() -> Outcome {
    Outcome::Aborted(Some("the driver's process has ended".to_owned()))
}
