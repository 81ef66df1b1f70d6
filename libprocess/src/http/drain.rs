//! Lets a node's HTTP clients finish before its processes stop.
//!
//! A connection is a client from its first request for a route. Links and messages in Apache's wire protocol are no clients,
//! because processes need them until they have stopped.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::watch;

use crate::future::{Future, Promise};

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Phase {
    #[default]
    Serving,
    /// New clients are refused, and the others are closed after their current response.
    Draining,
    CutOff,
}

/// The clients of one node, on all its ports.
#[derive(Default)]
pub(crate) struct Clients {
    phase: watch::Sender<Phase>,
    count: Mutex<Count>,
}

#[derive(Default)]
struct Count {
    n_open: usize,
    /// Set when none is open.
    waiting: Vec<Promise<()>>,
}

/// Counts one client until it is dropped.
pub(crate) struct Client(Arc<Clients>);

impl Clients {
    /// Returns `None` once the drain has begun.
    pub(crate) fn admit(self: &Arc<Self>) -> Option<Client> {
        let mut count = self.count.lock();
        (*self.phase.borrow() == Phase::Serving).then(|| {
            count.n_open += 1;
            Client(self.clone())
        })
    }

    /// Closes all clients after their current response, or at `deadline`. Resolves to the number of those that were cut off.
    pub(crate) fn drain(self: &Arc<Self>, deadline: impl FnOnce() -> Future<()>) -> Future<usize> {
        self.enter(Phase::Draining);
        let mut count = self.count.lock();
        if count.n_open == 0 {
            return Future::ready(0);
        }
        let (clients, (promise, closed)) = (self.clone(), Promise::new());
        count.waiting.push(promise);
        drop(count);
        Future::select([closed, deadline()]).map(move |_| {
            let n_left = clients.count.lock().n_open;
            clients.enter(Phase::CutOff);
            n_left
        })
    }

    pub(crate) fn phase(&self) -> watch::Receiver<Phase> {
        self.phase.subscribe()
    }

    fn enter(&self, next: Phase) {
        self.phase.send_modify(|phase| *phase = next.max(*phase));
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        let mut count = self.0.count.lock();
        count.n_open -= 1;
        let waiting = if count.n_open == 0 { std::mem::take(&mut count.waiting) } else { Vec::new() };
        drop(count);
        waiting.into_iter().for_each(|promise| promise.set(()));
    }
}

/// A handle for stopping a node's HTTP server.
pub(crate) struct ServerHandle {
    stop: watch::Sender<bool>,
    stopped: Option<Future<()>>,
}

impl ServerHandle {
    /// The server must stop when `stop` becomes true, and then complete `stopped`.
    pub(crate) fn new(stop: watch::Sender<bool>, stopped: Future<()>) -> ServerHandle {
        ServerHandle { stop, stopped: Some(stopped) }
    }

    /// Closes the listener and its connections. The future resolves once the port is released.
    pub(crate) fn stop(mut self) -> Future<()> {
        self.stop.send_replace(true);
        self.stopped.take().unwrap_or_else(|| Future::ready(()))
    }
}
