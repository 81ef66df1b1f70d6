//! What runs processes: the actix host in production, the simulation host in tests.
//!
//! Both hosts keep processes in [`Arena`]s and give them an [`Environment`]. All other code is the same.

pub(crate) mod children;
pub(crate) mod runtime;
pub(crate) mod worker;

use std::sync::Arc;
use std::time::Duration;

use crate::clock::{Owner, Stalls, Timer};
use crate::event::Event;
use crate::future::Promise;
use crate::http::{Outgoing, Response, StatusCode};
use crate::message::AnyMessage;
use crate::process::AnyCell;
use crate::time::Time;
use crate::transport::TcpTransport;
use crate::upid::{Address, Upid};

/// Keeps processes with their queues and runs them. Each process handles one event at a time.
pub(crate) trait Arena: Send + Sync {
    /// Reserves a key for a new process. Events may be posted to it before the process is adopted.
    fn reserve(&self) -> u64;

    /// Adds a process. It is initialized before its first event.
    fn adopt(&self, key: u64, cell: Box<dyn AnyCell>);

    /// Appends an event to a process's queue, or drops it if the process has ended.
    fn post(&self, key: u64, event: Event);

    /// The kinds of events in a process's queue. A future, because only the arena's own thread can read the queue.
    fn queued(&self, key: u64, answer: Promise<Vec<&'static str>>);
}

/// What differs between a real host and a simulation: time, randomness, blocking work and child processes.
pub(crate) trait Environment: Send + Sync {
    fn now(&self) -> Time;
    fn stalls(&self) -> Stalls;
    /// Runs `thunk` after `after`, unless this timer or all timers of the owner are cancelled.
    fn schedule(&self, after: Duration, owner: Option<Owner>, thunk: Box<dyn FnOnce() + Send>) -> Timer;
    /// The seed of a process's random numbers.
    fn seed(&self, upid: &Upid) -> u64;
    fn blocking(&self, work: Box<dyn FnOnce() + Send>);
    fn reap(&self, os_pid: u32, promise: Promise<Option<i32>>);
    /// The arena of the dedicated thread with this name. `None` on a host that has only one thread.
    fn dedicated_arena(&self, _name: &'static str) -> Result<Option<Arc<dyn Arena>>, runtime::RuntimeError> {
        Ok(None)
    }
}

/// Carries messages to other nodes.
pub(crate) trait Transport: Send + Sync {
    /// Sends or drops a message. Never waits.
    fn send(&self, from: &Upid, to: &Upid, name: &str, body: Vec<u8>);

    /// Like [`send`](Self::send). `encode` appends the body to a buffer of the transport.
    fn send_with(&self, from: &Upid, to: &Upid, name: &str, encode: &mut dyn FnMut(&mut Vec<u8>)) {
        let mut body = Vec::new();
        encode(&mut body);
        self.send(from, to, name, body);
    }

    /// Whether messages are to be given to [`send_value`](Self::send_value).
    fn takes_values(&self) -> bool {
        false
    }

    /// Like [`send`](Self::send), for a message that is not encoded yet.
    fn send_value(&self, from: &Upid, to: &Upid, message: Box<dyn AnyMessage>) {
        self.send_with(from, to, message.wire_name(), &mut |out| message.encode_into(out));
    }

    /// Ensures that there is a connection to `to`'s node, a new one if `reconnect`. Later calls
    /// [`NodeInner::connection_lost`](crate::node::NodeInner::connection_lost) if the connection is lost, or
    /// [`NodeInner::remote_exited`](crate::node::NodeInner::remote_exited) if the peer reports that the process has
    /// ended.
    fn link(&self, to: &Upid, reconnect: bool);

    /// See [`Context::is_same_process`](crate::Context::is_same_process). Only called if the two references differ.
    fn is_same_process(&self, _from: &Upid, _linked: &Upid) -> bool {
        false
    }

    /// A process of this node has ended. Notifies peers that linked to it.
    fn local_exited(&self, upid: &Upid);

    /// Sends an HTTP request to another node. A simulated network carries none.
    fn forward(&self, _to: Address, _request: Outgoing, answer: Promise<Response>) {
        answer.set(Response::new(StatusCode::NOT_IMPLEMENTED));
    }

    /// Closes all connections. Sets `done` when all queued messages are sent.
    fn close(&self, done: Promise<()>);

    /// This transport, if it is the one over TCP. It serves the links that arrive at the node's port.
    fn as_tcp(self: Arc<Self>) -> Option<Arc<TcpTransport>> {
        None
    }
}
