//! A driver's status and its queue of pending callbacks.

use std::collections::VecDeque;

use parking_lot::{Condvar, Mutex};

/// `org.apache.mesos.Protos.Status`, with the same numeric values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Status {
    NotStarted = 1,
    Running = 2,
    Aborted = 3,
    Stopped = 4,
}

/// The next action of the callback thread.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum NextAction<C> {
    Call(C),
    /// Invoke the `error` callback with this reason, then call [`Lifecycle::error_delivered`].
    Error(String),
    /// The queue is empty.
    Idle,
    /// The driver has stopped or aborted.
    End,
}

/// The driver's state machine, with the same transitions as Apache's driver. Callbacks are delivered in
/// order, and never after a stop or abort.
pub(crate) struct Lifecycle<C> {
    state: Mutex<State<C>>,
    changed: Condvar,
}

struct State<C> {
    status: Status,
    callbacks: VecDeque<C>,
    /// Why the driver was aborted. Cleared once the `error` callback has run.
    error: Option<String>,
}

impl<C> Lifecycle<C> {
    pub(crate) fn new() -> Lifecycle<C> {
        let state = State { status: Status::NotStarted, callbacks: VecDeque::new(), error: None };
        Lifecycle { state: Mutex::new(state), changed: Condvar::new() }
    }

    pub(crate) fn status(&self) -> Status {
        self.state.lock().status
    }

    /// True if the driver was not started before.
    pub(crate) fn start(&self) -> bool {
        self.change(|state| match state.status {
            Status::NotStarted => (Status::Running, true),
            other => (other, false),
        })
    }

    /// Returns the status to report to Java, and whether the caller must stop the actor.
    pub(crate) fn stop(&self) -> (Status, bool) {
        self.change(|state| match state.status {
            Status::Running => (Status::Stopped, (Status::Stopped, true)),
            Status::Aborted => (Status::Stopped, (Status::Aborted, true)),
            other => (other, (other, false)),
        })
    }

    /// Returns the status to report to Java, and whether the driver was running.
    pub(crate) fn abort(&self) -> (Status, bool) {
        self.change(|state| match state.status {
            Status::Running => (Status::Aborted, (Status::Aborted, true)),
            other => (other, (other, false)),
        })
    }

    /// Aborts a running driver and schedules the `error` callback with `reason`.
    pub(crate) fn fail(&self, reason: String) {
        self.change(|state| match state.status {
            Status::Running => {
                state.error = Some(reason);
                (Status::Aborted, ())
            }
            other => (other, ()),
        });
    }

    /// Records that the `error` callback has run.
    pub(crate) fn error_delivered(&self) {
        self.change(|state| {
            state.error = None;
            (state.status, ())
        });
    }

    /// Blocks until the driver has terminated and any error has been delivered.
    pub(crate) fn join(&self) -> Status {
        let mut state = self.state.lock();
        self.changed.wait_while(&mut state, |state| state.status == Status::Running || state.error.is_some());
        state.status
    }

    /// Queues a callback.
    pub(crate) fn push(&self, callback: C) {
        self.change(|state| {
            if state.status == Status::Running {
                state.callbacks.push_back(callback);
            }
            (state.status, ())
        });
    }

    /// The number of queued callbacks.
    pub(crate) fn n_waiting(&self) -> usize {
        self.state.lock().callbacks.len()
    }

    /// Blocks until [`next`](Self::next) has something to do.
    pub(crate) fn wait(&self) {
        let mut state = self.state.lock();
        self.changed
            .wait_while(&mut state, |state| state.status == Status::Running && state.callbacks.is_empty());
    }

    pub(crate) fn next(&self) -> NextAction<C> {
        let mut state = self.state.lock();
        match (&state.error, state.status) {
            (Some(reason), _) => NextAction::Error(reason.clone()),
            (None, Status::Running) => state.callbacks.pop_front().map_or(NextAction::Idle, NextAction::Call),
            (None, _) => NextAction::End,
        }
    }

    fn change<T>(&self, change: impl FnOnce(&mut State<C>) -> (Status, T)) -> T {
        let mut state = self.state.lock();
        let (status, result) = change(&mut state);
        state.status = status;
        self.changed.notify_all();
        result
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    fn running() -> Lifecycle<&'static str> {
        let driver = Lifecycle::new();
        assert_eq!(driver.join(), Status::NotStarted);
        assert_eq!(driver.stop(), (Status::NotStarted, false));
        assert_eq!(driver.abort(), (Status::NotStarted, false));
        assert!(driver.start());
        assert!(!driver.start());
        driver
    }

    #[test]
    fn the_status_changes_as_in_apache_mesos() {
        let driver = running();
        assert_eq!(driver.stop(), (Status::Stopped, true));
        assert_eq!(driver.stop(), (Status::Stopped, false));
        assert_eq!(driver.abort(), (Status::Stopped, false));

        let driver = running();
        assert_eq!(driver.abort(), (Status::Aborted, true));
        assert_eq!(driver.abort(), (Status::Aborted, false));
        assert_eq!(driver.join(), Status::Aborted);
        assert_eq!(driver.stop(), (Status::Aborted, true));
        assert_eq!(driver.join(), Status::Stopped);
    }

    #[test]
    fn callbacks_are_ordered_and_stop_at_termination() {
        let driver = running();
        driver.push("a");
        driver.push("b");
        driver.wait();
        assert_eq!(driver.next(), NextAction::Call("a"));
        driver.abort();
        driver.push("c");
        driver.wait();
        assert_eq!(driver.next(), NextAction::End);
    }

    #[test]
    fn join_waits_until_the_error_is_delivered() {
        let driver = Arc::new(running());
        driver.push("a");
        driver.fail("refused".to_owned());
        driver.fail("again".to_owned());
        assert_eq!(driver.status(), Status::Aborted);
        let joins: Vec<_> = (0..2)
            .map(|_| {
                let driver = driver.clone();
                std::thread::spawn(move || driver.join())
            })
            .collect();
        assert_eq!(driver.next(), NextAction::Error("refused".to_owned()));
        assert!(joins.iter().all(|join| !join.is_finished()));
        driver.error_delivered();
        for join in joins {
            assert_eq!(join.join().unwrap(), Status::Aborted);
        }
        assert_eq!(driver.next(), NextAction::End);
    }
}
