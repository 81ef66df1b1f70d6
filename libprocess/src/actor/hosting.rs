//! Hosts run processes: the actix host in production, and the simulation host in tests.
//!
//! Both hosts store processes in [`Arena`]s and provide an [`Environment`]. All other code is shared.

use std::any::Any;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;

use super::event::Event;
use super::instance::Instance;
use super::trace::TraceContext;
use super::undeliverable::Header;
use super::upid::Upid;
use crate::base::clock::{Owner, Stalls, Timer, TimerTable};
use crate::base::reason::{ExitReason, Undeliverable};
use crate::base::time::Time;
use crate::future::{Future, Promise};
#[cfg(feature = "http")]
use crate::http::{Outgoing, Response, StatusCode};
use crate::message::AnyMessage;
#[cfg(feature = "http")]
use crate::net::Address;
use crate::os::subprocess::Subprocess;

/// An asynchronous task that a host runs to completion.
pub(crate) type Task = std::pin::Pin<Box<dyn std::future::Future<Output = ()> + Send>>;

/// Reads the events in a queue. It returns the work to do once the queue is no longer borrowed.
pub(crate) type QueueReader = Box<dyn FnOnce(&mut dyn Iterator<Item = &Event>) -> Box<dyn FnOnce()> + Send>;

pub(crate) type SubprocessRun =
    std::pin::Pin<Box<dyn std::future::Future<Output = std::io::Result<std::process::Output>> + Send>>;

/// Owns processes and their queues, and runs them. Each process handles one event at a time.
pub(crate) trait Arena: Send + Sync {
    /// Reserves a key for a new process. Events may be posted to it before the process is adopted.
    fn reserve(&self) -> u64;

    /// Adds a process. It is initialized before its first event.
    fn adopt(&self, key: u64, instance: Box<Instance>);

    /// Appends an event to a process's queue, or drops the event if the process has exited.
    fn post(&self, key: u64, event: Event);

    /// Calls `read` with a process's queue. Asynchronous, because only the arena's own thread can read the queue.
    fn read_queue(&self, key: u64, read: QueueReader);

    /// Returns whether a slow handler blocks this arena.
    fn is_blocked(&self) -> bool {
        false
    }

    /// Reports that a handler which blocks this arena was abandoned. A dedicated thread is then replaced for new processes.
    fn retire(&self) {}

    /// Returns whether the handler that has [retired](Self::retire) this arena still blocks it.
    fn is_lost(&self) -> bool {
        false
    }

    /// If the process is running now, returns how long ago its time slice began.
    fn running_for(&self, _key: u64) -> Option<Duration> {
        None
    }
}

/// What differs between a real host and a simulation: time, randomness, blocking work and child processes.
pub(crate) trait Environment: Send + Sync {
    fn now(&self) -> Time;
    fn wall_time(&self) -> Time;
    fn stalls(&self) -> Stalls;
    /// Runs `thunk` once `after` has elapsed, unless the timer or all of its owner's timers are cancelled.
    fn schedule(&self, after: Duration, owner: Option<Owner>, thunk: Box<dyn FnOnce() + Send>) -> Timer;
    /// The table that holds those timers.
    fn timer_table(&self) -> Weak<Mutex<TimerTable>>;
    /// Cancels all timers, because the node shuts down.
    fn cancel_timers(&self) {}
    /// Returns the seed for a process's RNG.
    fn seed(&self, upid: &Upid) -> u64;
    fn blocking(&self, work: Box<dyn FnOnce() + Send>);
    fn reap(&self, os_pid: u32, promise: Promise<Option<i32>>);
    fn spawn_task(&self, task: Task);
    fn subprocess(&self, subprocess: Subprocess) -> SubprocessRun;
    /// Adds a line to the log of a simulation.
    fn record(&self, _line: std::fmt::Arguments<'_>) {}
    /// Returns the arena of the named dedicated thread, or `None` on a single-threaded host.
    fn dedicated_arena(&self, _name: &str) -> std::io::Result<Option<Arc<dyn Arena>>> {
        Ok(None)
    }
}

/// Carries messages to other nodes.
pub(crate) trait Transport: Any + Send + Sync {
    /// Queues a message. Never blocks.
    fn send(&self, header: Header<'_>, body: &[u8], trace: Option<TraceContext>)
    -> Result<(), Undeliverable>;

    /// Returns whether messages should be passed unencoded to [`send_value`](Self::send_value).
    fn takes_values(&self) -> bool {
        false
    }

    /// Like [`send`](Self::send), for a message that is not encoded yet.
    fn send_value(
        &self,
        _from: &Upid,
        _to: &Upid,
        _message: Box<dyn AnyMessage>,
        _trace: Option<TraceContext>,
    ) {
    }

    /// Ensures that there is a connection to `to`'s node; `reconnect` forces a new one. Later calls
    /// [`NodeInner::connection_lost`](crate::actor::node::NodeInner::connection_lost) if the connection breaks, or
    /// [`NodeInner::remote_exited`](crate::actor::node::NodeInner::remote_exited) if the peer reports that the
    /// process has exited.
    fn link(&self, to: &Upid, reconnect: bool);

    /// See [`DaemonContext::is_same_process`](crate::daemon::DaemonContext::is_same_process). Only called if the two references differ.
    fn is_same_process(&self, _from: &Upid, _linked: &Upid) -> bool {
        false
    }

    /// See [`DaemonContext::path_to`](crate::daemon::DaemonContext::path_to).
    fn path_to(&self, _to: &Upid) -> crate::MessagePath {
        crate::MessagePath::Direct
    }

    /// See [`DaemonContext::has_alias_at`](crate::daemon::DaemonContext::has_alias_at).
    fn has_alias_at(&self, _peer: &Upid) -> bool {
        false
    }

    /// See [`DaemonContext::refusal_by`](crate::daemon::DaemonContext::refusal_by).
    fn refusal_by(&self, _peer: &Upid) -> Option<String> {
        None
    }

    /// Notifies linked peers that a local process has exited.
    fn local_exited(&self, upid: &Upid, reason: &ExitReason);

    /// Notifies linked peers whether the process behind a local proxy responds.
    fn report_responsive(&self, proxy: &Upid, is_responsive: bool);

    /// Sends an HTTP request to another node. The simulated network does not support this.
    #[cfg(feature = "http")]
    fn forward(&self, _to: Address, _request: Outgoing, answer: Promise<Response>) {
        answer.set(Response::new(StatusCode::NOT_IMPLEMENTED));
    }

    /// Resolves when no message waits for a connection that is likely to be established soon.
    fn finish_connecting(&self) -> Future<()> {
        Future::ready(())
    }

    /// Makes [`close`](Self::close) wait until the peers have acknowledged what was sent, for at most `timeout` from now.
    fn flush_within(&self, _timeout: Duration) {}

    /// Returns how many links were closed before that.
    fn n_unflushed(&self) -> usize {
        0
    }

    /// Closes all connections. Sets `done` once all queued messages are flushed.
    fn close(&self, done: Promise<()>);
}
