//! The answer to a request, for which Java may wait.

use std::time::Duration;

use frameworks::state::Variable;
use parking_lot::{Condvar, Mutex};

use crate::java::{Error, Result};

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Answer {
    /// `None` if it was not stored.
    Variable(Option<Variable>),
    Expunged(bool),
    Names(Vec<String>),
}

#[derive(Default)]
enum Outcome {
    #[default]
    Waiting,
    Cancelled,
    Settled(std::result::Result<Answer, String>),
}

#[derive(Default)]
pub(super) struct Pending {
    outcome: Mutex<Outcome>,
    changed: Condvar,
}

impl Pending {
    pub(super) fn settle(&self, answer: std::result::Result<Answer, String>) {
        self.end(Outcome::Settled(answer));
    }

    /// False if the answer is there already.
    pub(super) fn cancel(&self) -> bool {
        self.end(Outcome::Cancelled)
    }

    pub(super) fn is_cancelled(&self) -> bool {
        matches!(*self.outcome.lock(), Outcome::Cancelled)
    }

    pub(super) fn is_done(&self) -> bool {
        !matches!(*self.outcome.lock(), Outcome::Waiting)
    }

    /// Blocks, for `most` at most.
    pub(super) fn wait(&self, most: Option<Duration>) -> Result<Answer> {
        let mut outcome = self.outcome.lock();
        let is_waiting = |outcome: &mut Outcome| matches!(outcome, Outcome::Waiting);
        match most {
            Some(most) => drop(self.changed.wait_while_for(&mut outcome, is_waiting, most)),
            None => self.changed.wait_while(&mut outcome, is_waiting),
        }
        match &*outcome {
            Outcome::Waiting => Err(Error::Timeout),
            Outcome::Cancelled => Err(Error::Cancelled),
            Outcome::Settled(Ok(answer)) => Ok(answer.clone()),
            Outcome::Settled(Err(why)) => Err(Error::Execution(why.clone())),
        }
    }

    fn end(&self, end: Outcome) -> bool {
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
    fn an_answer_is_given_once() {
        let pending = Pending::default();
        assert!(matches!(pending.wait(Some(Duration::ZERO)), Err(Error::Timeout)));
        assert!(!pending.is_done());
        pending.settle(Ok(Answer::Expunged(true)));
        assert!(!pending.cancel() && pending.is_done() && !pending.is_cancelled());
        pending.settle(Err("later".to_owned()));
        assert_eq!(pending.wait(None).unwrap(), Answer::Expunged(true));
    }

    #[test]
    fn a_cancelled_request_has_no_answer() {
        let pending = Pending::default();
        assert!(pending.cancel() && !pending.cancel());
        pending.settle(Ok(Answer::Expunged(true)));
        assert!(matches!(pending.wait(None), Err(Error::Cancelled)));
    }
}
