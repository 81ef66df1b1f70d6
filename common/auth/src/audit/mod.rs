//! The audit log: one JSON line for each change, exec session, login and refusal.
//!
//! HTTP requests are recorded by an observer of the whole node, so a route cannot forget to. The master adds the calls
//! of schedulers, whose outcome is not in a response.

mod files;
mod requests;
mod writer;

use std::fmt::Display;
use std::net::IpAddr;
use std::path::Path;
use std::sync::{Arc, OnceLock};

use libprocess::{Node, Pid, SpawnError, quoted};
use mesos_api::Timestamp;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use self::files::Stream;
use self::writer::Writer;
use crate::Acls;

/// The maximum number of entries in one response.
pub const LIMIT_MAX: usize = 100_000;

/// How a request ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum Outcome {
    /// The request was accepted.
    Ok,
    /// The credentials were missing or wrong. The account is only what the client claimed.
    Unauthenticated,
    /// The client was not authorized, or exceeded a rate limit.
    Denied,
    /// The request was invalid, and had no effect.
    Failed,
    /// The client disconnected or the server failed. The request may have had an effect.
    Unknown,
}

impl Outcome {
    /// The name in JSON and on the command line.
    pub fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }
}

/// One line of the audit log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// When the daemon recorded the entry, by its wall clock.
    pub time: Timestamp,
    /// `None` for an anonymous client.
    pub account: Option<String>,
    /// `None` for a client in the same process.
    pub address: Option<IpAddr>,
    /// An HTTP method, the type of a call such as `DRAIN_AGENT`, or `LOGIN`, `LOGOUT` or `EXEC`.
    pub action: String,
    /// The path and the identifiers in the request, such as `/v2/apps id=/eng/web`.
    pub object: String,
    /// How the request ended.
    pub outcome: Outcome,
}

impl Entry {
    /// Creates an entry without an address. The log sets its time.
    pub fn new(account: Option<&str>, action: &str, object: impl Display, outcome: Outcome) -> Entry {
        Entry {
            time: Timestamp(0),
            account: account.map(|name| quoted(name).to_string()),
            address: None,
            action: quoted(action).to_string(),
            object: object.to_string(),
            outcome,
        }
    }
}

/// A handle to a daemon's audit log. It discards entries until [`start_audit_log`](crate::AuthPolicy::start_audit_log) has started the log.
#[derive(Clone, Default)]
pub struct AuditLog {
    writer: Arc<OnceLock<Pid<Writer>>>,
    failure: Arc<Mutex<Option<String>>>,
}

impl AuditLog {
    /// Spawns the writer, and records the requests of `node`. `acls` decide who may read the log.
    pub(crate) fn start(
        &self,
        node: &Node,
        work_dir: Option<&Path>,
        acls: Option<Arc<Acls>>,
    ) -> Result<(), SpawnError> {
        let writer = Writer::new(work_dir.map(|it| it.join("audit")), acls, self.failure.clone());
        let _ = self.writer.set(node.spawn("audit", writer)?);
        self.observe(node);
        Ok(())
    }

    /// Records a call of a scheduler, without waiting for the disk.
    pub fn record_call(&self, entry: Entry) {
        if let Some(writer) = self.writer.get() {
            writer.call(move |writer, ctx| writer.record(Stream::Schedulers, entry, ctx));
        }
    }

    /// Records the HTTP requests of `node`.
    pub fn observe(&self, node: &Node) {
        let Some(writer) = self.writer.get().cloned() else { return };
        node.set_observer(Arc::new(move |request, response| {
            let (stream, entry) = requests::entry(request, response)?;
            if stream.for_outcome(entry.outcome) == Stream::Changes {
                return Some(writer.dispatch(move |writer, ctx| writer.record_change(entry, ctx)).flatten());
            }
            // Waiting for the actor applies backpressure to a flood of requests.
            Some(writer.dispatch(move |writer, ctx| writer.record(stream, entry, ctx)))
        }));
    }

    /// Describes why the latest write failed, or returns `None` if it succeeded.
    pub fn failure(&self) -> Option<String> {
        self.failure.lock().clone()
    }
}

impl std::fmt::Debug for AuditLog {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("AuditLog").finish_non_exhaustive()
    }
}

/// The response header that names the account that the guard refused, or that a route has authenticated itself. The audit
/// log gets no principal for such a request.
pub const ACCOUNT_HEADER: &str = "mesos-account";
