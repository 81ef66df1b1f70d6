//! The outcome of a driver, and waiting for it.

use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use libprocess::Future;

/// How a driver terminated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The driver was stopped.
    Stopped,
    /// The driver was aborted, by the caller or after an error, with an optional reason.
    Aborted(Option<String>),
}

/// Blocks threads until a driver terminates.
pub(super) struct OutcomeReceiver {
    receiver: Mutex<Receiver<Outcome>>,
}

impl OutcomeReceiver {
    pub(super) fn of(outcome: Future<Outcome>) -> OutcomeReceiver {
        let (sender, receiver) = channel();
        outcome.on_complete(move |outcome| {
            // Fails only when the driver's handle was dropped.
            let _ = sender.send(outcome.unwrap_or_else(|_| actor_terminated()));
        });
        OutcomeReceiver { receiver: Mutex::new(receiver) }
    }

    /// Blocks until the driver terminates.
    pub(super) fn wait(&self) -> Outcome {
        let receiver = self.receiver.lock().unwrap_or_else(PoisonError::into_inner);
        receiver.recv().unwrap_or_else(|_| actor_terminated())
    }

    /// Blocks until the driver terminates or the timeout expires.
    pub(super) fn wait_for(&self, timeout: Duration) -> Option<Outcome> {
        let receiver = self.receiver.lock().unwrap_or_else(PoisonError::into_inner);
        match receiver.recv_timeout(timeout) {
            Ok(outcome) => Some(outcome),
            Err(RecvTimeoutError::Timeout) => None,
            Err(RecvTimeoutError::Disconnected) => Some(actor_terminated()),
        }
    }
}

pub(super) fn actor_terminated() -> Outcome {
    Outcome::Aborted(Some("the driver's actor terminated".to_owned()))
}
