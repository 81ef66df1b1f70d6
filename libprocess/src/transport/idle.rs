//! Keeps the connections of proxied requests open for a moment, to save the next request a TLS handshake.

use std::sync::Arc;
use std::thread::{self, ThreadId};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

use crate::net::Address;
use crate::tls::Socket;

/// Long enough for a client that polls a log.
const IDLE_TIMEOUT: Duration = Duration::from_secs(2);
const MAX_IDLE: usize = 32;

#[derive(Clone, Default)]
pub(super) struct IdleConnections(Arc<Mutex<Vec<Idle>>>);

struct Idle {
    /// The thread whose reactor the socket is registered with.
    thread: ThreadId,
    to: Address,
    expires: Instant,
    socket: Socket,
}

impl IdleConnections {
    /// Takes a connection that this thread has opened. The peer may have closed it.
    pub(super) fn take(&self, to: Address) -> Option<Socket> {
        let (thread, mut idle) = (thread::current().id(), self.0.lock());
        let index = idle.iter().rposition(|it| it.to == to && it.thread == thread)?;
        Some(idle.remove(index).socket)
    }

    /// Keeps a connection whose response has been read to its end, or closes it if too many are idle.
    pub(super) fn put(&self, to: Address, socket: Socket) {
        let mut idle = self.0.lock();
        if idle.len() >= MAX_IDLE {
            return;
        }
        let (expires, all) = (Instant::now() + IDLE_TIMEOUT, self.0.clone());
        idle.push(Idle { thread: thread::current().id(), to, expires, socket });
        actix_rt::spawn(async move {
            sleep_until(expires).await;
            all.lock().retain(|it| it.expires > expires);
        });
    }
}
