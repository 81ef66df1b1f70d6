//! `org.apache.mesos.state`: variables of a framework in ZooKeeper.
//!
//! Every method of `AbstractState` returns a `java.util.concurrent.Future`, whose methods call this library with a number.

mod natives;
mod pending;

use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;
use std::time::Duration;

use frameworks::state::{StateError, Variable, ZooKeeperState};
use jni::jni_str;

use crate::handles::{Handles, Table};
use crate::java::{Error, Result};
use pending::{Answer, Pending};

/// A silent session would need pings. After this time without a request it ends.
const IDLE: Duration = Duration::from_secs(1);

static STATES: Handles<State> = Handles::new(jni_str!("__state"));
static VARIABLES: Handles<Variable> = Handles::new(jni_str!("__variable"));
static FUTURES: Table<Pending> = Table::new();

type Request = Box<dyn FnOnce(&mut ZooKeeperState) + Send>;

/// The native half of a `ZooKeeperState`. Its thread makes one request after the other.
struct State(Sender<Request>);

impl State {
    fn start(state: ZooKeeperState) -> Result<State> {
        let (requests, thread) = channel();
        thread::Builder::new().name("state".to_owned()).spawn(move || serve(state, &thread))?;
        Ok(State(requests))
    }

    /// Queues a request. Returns the number of its future.
    fn ask(
        &self,
        request: impl FnOnce(&mut ZooKeeperState) -> std::result::Result<Answer, StateError> + Send + 'static,
    ) -> Result<i64> {
        let pending = Arc::new(Pending::default());
        let settled = pending.clone();
        let request = move |state: &mut ZooKeeperState| {
            if !settled.is_cancelled() {
                settled.settle(request(state).map_err(|error| crate::causes(&error)));
            }
        };
        self.0.send(Box::new(request)).map_err(|_| Error::State("the thread of this state has ended"))?;
        Ok(FUTURES.add(pending))
    }
}

fn serve(mut state: ZooKeeperState, requests: &Receiver<Request>) {
    while let Ok(request) = requests.recv() {
        let mut next = Some(request);
        while let Some(request) = next.take() {
            request(&mut state);
            next = requests.recv_timeout(IDLE).ok();
        }
        state.disconnect();
    }
}
