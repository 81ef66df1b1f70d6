//! The native side of a `java.util.concurrent.Future` for a state request.

use std::time::Duration;

use mesos_api::error::with_causes;
use mesos_driver::state::{StateError, Variable};
use parking_lot::{Condvar, Mutex};

use crate::java::{Error, Result};

#[derive(Clone, Debug, PartialEq)]
pub(super) enum StateResponse {
    /// `None` if the store failed because of a version conflict.
    Variable(Option<Variable>),
    Expunged(bool),
    Names(Vec<String>),
}

#[derive(Default)]
enum Outcome {
    #[default]
    Waiting,
    Cancelled,
    Completed(std::result::Result<StateResponse, StateError>),
}

#[derive(Default)]
pub(super) struct PendingRequest {
    outcome: Mutex<Outcome>,
    changed: Condvar,
}

impl PendingRequest {
    pub(super) fn complete(&self, answer: std::result::Result<StateResponse, StateError>) {
        self.finish(Outcome::Completed(answer));
    }

    /// Returns false if the request has already completed or been cancelled.
    pub(super) fn cancel(&self) -> bool {
        self.finish(Outcome::Cancelled)
    }

    pub(super) fn is_cancelled(&self) -> bool {
        matches!(*self.outcome.lock(), Outcome::Cancelled)
    }

    pub(super) fn is_done(&self) -> bool {
        !matches!(*self.outcome.lock(), Outcome::Waiting)
    }

    /// Blocks until the request completes, or until `timeout` expires.
    pub(super) fn wait(&self, timeout: Option<Duration>) -> Result<StateResponse> {
        let mut outcome = self.outcome.lock();
        let is_waiting = |outcome: &mut Outcome| matches!(outcome, Outcome::Waiting);
        match timeout {
            Some(timeout) => drop(self.changed.wait_while_for(&mut outcome, is_waiting, timeout)),
            None => self.changed.wait_while(&mut outcome, is_waiting),
        }
        match &*outcome {
            Outcome::Waiting => Err(Error::Timeout),
            Outcome::Cancelled => Err(Error::Cancelled),
            Outcome::Completed(Ok(answer)) => Ok(answer.clone()),
            Outcome::Completed(Err(error)) => Err(Error::Execution(with_causes(error))),
        }
    }

    fn finish(&self, end: Outcome) -> bool {
        let mut outcome = self.outcome.lock();
        let is_waiting = matches!(*outcome, Outcome::Waiting);
        if is_waiting {
            *outcome = end;
            self.changed.notify_all();
        }
        is_waiting
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_completes_once() {
        let pending = PendingRequest::default();
        assert!(matches!(pending.wait(Some(Duration::ZERO)), Err(Error::Timeout)));
        assert!(!pending.is_done());
        pending.complete(Ok(StateResponse::Expunged(true)));
        assert!(!pending.cancel());
        assert!(pending.is_done());
        assert!(!pending.is_cancelled());
        pending.complete(Err(StateError::Name("later".to_owned())));
        assert_eq!(pending.wait(None).unwrap(), StateResponse::Expunged(true));
    }

    #[test]
    fn a_cancelled_request_has_no_result() {
        let pending = PendingRequest::default();
        assert!(pending.cancel());
        assert!(!pending.cancel());
        pending.complete(Ok(StateResponse::Expunged(true)));
        assert!(matches!(pending.wait(None), Err(Error::Cancelled)));
    }
}
