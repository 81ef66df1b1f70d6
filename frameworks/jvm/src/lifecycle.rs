//! The status of a driver, and the callbacks that wait for its program.

use std::collections::VecDeque;

use parking_lot::{Condvar, Mutex};

/// `org.apache.mesos.Protos.Status`, with its numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Status {
    NotStarted = 1,
    Running = 2,
    Aborted = 3,
    Stopped = 4,
}

/// What the thread of the callbacks does next.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Next<C> {
    Call(C),
    /// Call `error` with this reason, then [`Lifecycle::told`].
    Error(String),
    /// Nothing waits.
    Idle,
    /// The driver has ended.
    End,
}

/// The status of a driver, as Apache's changes it. Callbacks are handed out in order, and none after the end.
pub(crate) struct Lifecycle<C> {
    state: Mutex<State<C>>,
    changed: Condvar,
}

struct State<C> {
    status: Status,
    callbacks: VecDeque<C>,
    /// Why the driver was aborted, until the program was told.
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

    /// Returns the status for the program, and whether the driver has to end now.
    pub(crate) fn stop(&self) -> (Status, bool) {
        self.change(|state| match state.status {
            Status::Running => (Status::Stopped, (Status::Stopped, true)),
            Status::Aborted => (Status::Stopped, (Status::Aborted, true)),
            other => (other, (other, false)),
        })
    }

    /// Returns the status for the program, and whether the driver was running.
    pub(crate) fn abort(&self) -> (Status, bool) {
        self.change(|state| match state.status {
            Status::Running => (Status::Aborted, (Status::Aborted, true)),
            other => (other, (other, false)),
        })
    }

    /// Aborts a running driver. Its program is told why.
    pub(crate) fn fail(&self, reason: String) {
        self.change(|state| match state.status {
            Status::Running => {
                state.error = Some(reason);
                (Status::Aborted, ())
            }
            other => (other, ()),
        });
    }

    /// The program was told why the driver has failed.
    pub(crate) fn told(&self) {
        self.change(|state| {
            state.error = None;
            (state.status, ())
        });
    }

    /// Blocks while the driver runs, and until the program was told of a failure.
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

    /// How many callbacks wait.
    pub(crate) fn n_waiting(&self) -> usize {
        self.state.lock().callbacks.len()
    }

    /// Blocks until [`next`](Self::next) has something to do.
    pub(crate) fn wait(&self) {
        let mut state = self.state.lock();
        self.changed
            .wait_while(&mut state, |state| state.status == Status::Running && state.callbacks.is_empty());
    }

    pub(crate) fn next(&self) -> Next<C> {
        let mut state = self.state.lock();
        match (&state.error, state.status) {
            (Some(reason), _) => Next::Error(reason.clone()),
            (None, Status::Running) => state.callbacks.pop_front().map_or(Next::Idle, Next::Call),
            (None, _) => Next::End,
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
        assert!(driver.start() && !driver.start());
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
    fn callbacks_keep_their_order_and_none_follows_the_end() {
        let driver = running();
        driver.push("a");
        driver.push("b");
        driver.wait();
        assert_eq!(driver.next(), Next::Call("a"));
        driver.abort();
        driver.push("c");
        driver.wait();
        assert_eq!(driver.next(), Next::End);
    }

    #[test]
    fn join_waits_until_the_program_was_told_of_a_failure() {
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
        assert_eq!(driver.next(), Next::Error("refused".to_owned()));
        assert!(joins.iter().all(|join| !join.is_finished()));
        driver.told();
        for join in joins {
            assert_eq!(join.join().unwrap(), Status::Aborted);
        }
        assert_eq!(driver.next(), Next::End);
    }
}
