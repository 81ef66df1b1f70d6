//! `org.apache.mesos.state`: framework state stored in ZooKeeper.
//!
//! Every method of `AbstractState` returns a `java.util.concurrent.Future`, whose methods call this library
//! with a handle.

mod natives;
mod pending;

use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;
use std::time::Duration;

use jni::jni_str;
use mesos_driver::state::{StateError, Variable, ZooKeeperState};
use pending::{PendingRequest, StateResponse};

use crate::handles::{HandleTable, Handles};
use crate::java::{Error, Result};

/// The ZooKeeper session is closed after this idle time, because keeping it open would require pings.
const IDLE_TIMEOUT: Duration = Duration::from_secs(1);

static STATES: Handles<State> = Handles::new(jni_str!("__state"));
static VARIABLES: Handles<Variable> = Handles::new(jni_str!("__variable"));
static FUTURES: HandleTable<PendingRequest> = HandleTable::new();

type Request = Box<dyn FnOnce(&mut ZooKeeperState) + Send>;

/// The native peer of a `ZooKeeperState`. Its worker thread executes requests sequentially.
struct State(Sender<Request>);

impl State {
    fn start(state: ZooKeeperState) -> Result<State> {
        let (requests, thread) = channel();
        thread::Builder::new().name("state".to_owned()).spawn(move || serve(state, &thread))?;
        Ok(State(requests))
    }

    /// Queues a request and returns the handle of its future.
    fn submit(
        &self,
        request: impl FnOnce(&mut ZooKeeperState) -> std::result::Result<StateResponse, StateError>
        + Send
        + 'static,
    ) -> Result<i64> {
        let pending = Arc::new(PendingRequest::default());
        let in_flight = pending.clone();
        let request = move |state: &mut ZooKeeperState| {
            if !in_flight.is_cancelled() {
                in_flight.complete(request(state));
            }
        };
        self.0
            .send(Box::new(request))
            .map_err(|_| Error::State("the worker thread of this state has exited"))?;
        Ok(FUTURES.add(pending))
    }
}

fn serve(mut state: ZooKeeperState, requests: &Receiver<Request>) {
    while let Ok(request) = requests.recv() {
        let mut next = Some(request);
        while let Some(request) = next.take() {
            request(&mut state);
            next = requests.recv_timeout(IDLE_TIMEOUT).ok();
        }
        state.disconnect();
    }
}
