//! The idle connections of a client. A new one costs two round trips, for TCP and TLS.

use std::sync::Mutex;
use std::time::{Duration, Instant};

use mesos_detector::HostPort;

use crate::http::Connection;
use crate::socket::lock;

const IDLE_MAX: usize = 32;
/// How long a connection is kept. A firewall may silently drop one that is idle for long.
const IDLE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long ago "a moment ago" may be: long enough for a command's next request, and shorter than a failover.
const MOMENT: Duration = Duration::from_millis(200);

/// Whether a request may arrive twice. That decides how old its connection may be.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Delivery {
    /// It is repeated on a new connection if the old one fails (RFC 9112, section 9.3.1).
    Repeatable,
    /// Its outcome is unknown if its connection fails, so the server must have answered on it a moment ago.
    AtMostOnce,
}

pub(crate) struct Pool {
    idle_timeout: Duration,
    moment: Duration,
    /// Each with the time of its last response, oldest first.
    idle: Mutex<Vec<(Connection, Instant)>>,
    /// The master that has last answered as the leader, unless it has turned a request away since.
    leader: Mutex<Option<HostPort>>,
}

impl Default for Pool {
    fn default() -> Pool {
        Pool::new(IDLE_TIMEOUT, MOMENT)
    }
}

impl Pool {
    pub(crate) fn new(idle_timeout: Duration, moment: Duration) -> Pool {
        Pool { idle_timeout, moment, idle: Mutex::default(), leader: Mutex::default() }
    }

    /// Returns the most recently used connection to `address` that has these credentials.
    pub(crate) fn take(
        &self,
        address: &HostPort,
        authorization: Option<&str>,
        delivery: Delivery,
    ) -> Option<Connection> {
        let mut idle = lock(&self.idle);
        idle.retain(|(_, since)| since.elapsed() < self.idle_timeout);
        let index = idle.iter().rposition(|(connection, since)| {
            connection.address == *address
                && connection.authorization.as_deref() == authorization
                && (delivery == Delivery::Repeatable || since.elapsed() < self.moment)
        })?;
        Some(idle.remove(index).0).filter(|connection| connection.socket.is_quiet())
    }

    /// Keeps a connection whose response has been read to its end.
    #[expect(clippy::disallowed_methods, reason = "not an actor")]
    pub(crate) fn keep(&self, connection: Connection) {
        let mut idle = lock(&self.idle);
        if idle.len() < IDLE_MAX {
            idle.push((connection, Instant::now()));
        }
    }

    pub(crate) fn set_leader(&self, address: &HostPort) {
        *lock(&self.leader) = Some(address.clone());
    }

    pub(crate) fn forget_leader(&self, address: &HostPort) {
        lock(&self.leader).take_if(|leader| leader == address);
    }

    /// Returns the leader if it has answered a moment ago, and is still connected. It then gets requests without a probe.
    pub(crate) fn recent_leader(&self) -> Option<HostPort> {
        let leader = lock(&self.leader).clone()?;
        let has_just_answered = lock(&self.idle).iter().any(|(connection, since)| {
            connection.address == leader && since.elapsed() < self.moment && connection.socket.is_quiet()
        });
        has_just_answered.then_some(leader)
    }
}
