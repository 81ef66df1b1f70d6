//! Live view subscriptions. A tab is one connected client, and a window is one view that it subscribes to.
//! Only changes since the previous message are sent. A CLI command that follows a list is a tab with one
//! window.
//!
//! The client sends `{"id": 1, "view": "tasks", "filter": "state:failed", "sort": "-since", "from": 0,
//! "rows": 60}` to open or change a window, and `{"id": 1}` to close it. It receives `{"id": 1, "total": …,
//! "matching": …, "rows": {"7": {…}}}` with the changed rows keyed by list index, `{"id": 1, "document":
//! {…}}`, or `{"id": 1, "error": "…"}`.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use libprocess::http::{BodyWriter, WebSocket, WriteError};
use mesos_auth::share::Share;
use mesos_auth::{Permissions, Scope};
use mesos_http::json::Object;

use super::error::QueryError;
use super::{ViewQuery, ViewResult, ViewSnapshot, write_counts};

/// The interval between updates to a tab.
pub(super) const TICK: Duration = Duration::from_millis(500);
/// Seconds after which windows are re-rendered even without a state change, because filters such as
/// `since:1h` depend on the time.
const STALE_AFTER: f64 = 5.0;
const TABS_MAX: usize = 500;
const WINDOWS_MAX: usize = 16;
/// Backpressure: a tab with more unread bytes than this gets no updates until it catches up.
const BACKLOG_MAX: usize = 256 << 10;

#[derive(Default)]
pub(super) struct Tabs {
    open: BTreeMap<u64, Tab>,
    next: u64,
    ticking: bool,
    /// The snapshot version and time of the last update, per ACL scope.
    sent_at: BTreeMap<Scope, (u64, f64)>,
}

struct Tab {
    socket: Sink,
    permissions: Permissions,
    scope: Scope,
    windows: BTreeMap<u32, OpenWindow>,
}

/// The transport for a tab's messages.
pub(super) enum Sink {
    Socket(WebSocket),
    /// A streaming response with one line per message.
    Lines(BodyWriter),
}

impl Sink {
    fn send(&self, text: String) -> Result<(), WriteError> {
        match self {
            Sink::Socket(socket) => socket.send(text),
            Sink::Lines(body) => body.write(text + "\n"),
        }
    }

    fn n_waiting(&self) -> usize {
        match self {
            Sink::Socket(socket) => socket.n_waiting(),
            Sink::Lines(body) => body.n_waiting(),
        }
    }
}

struct OpenWindow {
    wanted: ViewQuery,
    sent: SentHashes,
    is_new: bool,
}

/// Hashes of the window contents last sent to the client.
#[derive(Debug, Clone, Default, PartialEq)]
struct SentHashes {
    head: u64,
    rows: Vec<u64>,
}

/// The windows to re-render, each with the hashes last sent.
pub(super) struct RenderBatch(Vec<(u64, u32, ViewQuery, SentHashes)>);

/// The updates to send, each with the resulting hashes.
#[derive(Default)]
pub(super) struct WindowUpdates(Vec<(u64, u32, ViewQuery, SentHashes, String)>);

impl Tabs {
    pub(super) fn next_id(&mut self) -> u64 {
        self.next += 1;
        self.next
    }

    pub(super) fn open(&mut self, id: u64, socket: Sink, permissions: Permissions) {
        if self.open.len() >= TABS_MAX {
            let why = format!("{TABS_MAX} live views are open, which is this master's limit; close some");
            let _ = socket.send(serde_json::json!({ "error": why }).to_string());
            return;
        }
        if let Some(account) = permissions.name() {
            let own = self.open.values().filter(|it| it.permissions.name() == Some(account)).count() as u64;
            let share = Share { own, used: self.open.len() as u64, capacity: TABS_MAX as u64 };
            if let Err(error) = share.check(1, account, "live views") {
                let _ = socket.send(serde_json::json!({ "error": error.to_string() }).to_string());
                return;
            }
        }
        let scope = permissions.scope();
        self.open.insert(id, Tab { socket, permissions, scope, windows: BTreeMap::new() });
    }

    pub(super) fn close(&mut self, id: u64) {
        self.open.remove(&id);
    }

    /// Opens the single window of a `?follow` request.
    pub(super) fn follow(&mut self, tab: u64, wanted: ViewQuery) {
        if let Some(tab) = self.open.get_mut(&tab) {
            tab.windows.insert(0, OpenWindow { wanted, sent: SentHashes::default(), is_new: true });
        }
    }

    /// Handles a client message that opens, changes or closes a window.
    pub(super) fn received(&mut self, tab: u64, text: &str) {
        let Some(tab) = self.open.get_mut(&tab) else { return };
        let (id, wanted) = match read(text) {
            Ok(read) => read,
            Err((id, why)) => {
                tab.windows.remove(&id);
                let _ =
                    tab.socket.send(serde_json::json!({ "id": id, "error": why.to_string() }).to_string());
                return;
            }
        };
        let Some(wanted) = wanted else { return drop(tab.windows.remove(&id)) };
        if tab.windows.len() >= WINDOWS_MAX && !tab.windows.contains_key(&id) {
            let why = format!("a page may have {WINDOWS_MAX} windows");
            let _ = tab.socket.send(serde_json::json!({ "id": id, "error": why }).to_string());
            return;
        }
        tab.windows.insert(id, OpenWindow { wanted, sent: SentHashes::default(), is_new: true });
    }

    /// Returns false if no window is open or a tick is already scheduled.
    pub(super) fn begin_tick(&mut self) -> bool {
        let has_windows = self.open.values().any(|tab| !tab.windows.is_empty());
        has_windows && !std::mem::replace(&mut self.ticking, true)
    }

    pub(super) fn end_tick(&mut self) {
        self.ticking = false;
    }

    /// The permissions of all tabs with open windows, per ACL scope.
    pub(super) fn readers(&mut self) -> BTreeMap<Scope, Permissions> {
        let mut readers = BTreeMap::new();
        for tab in self.open.values_mut().filter(|tab| !tab.windows.is_empty()) {
            // The client's teams may have changed since the tab was opened.
            let permissions = tab.permissions.pinned();
            tab.scope = permissions.scope();
            readers.insert(tab.scope.clone(), permissions);
        }
        self.sent_at.retain(|scope, _| readers.contains_key(scope));
        readers
    }

    /// Newly opened or changed windows, which are rendered without waiting for the next tick.
    pub(super) fn new_windows(&mut self, scope: &Scope, _version: u64, _now: f64) -> RenderBatch {
        self.work(scope, false)
    }

    /// All windows, if anything may have changed since the last tick.
    pub(super) fn all_windows(&mut self, scope: &Scope, version: u64, now: f64) -> RenderBatch {
        let sent_at = self.sent_at.get(scope);
        let is_old = sent_at.is_none_or(|(sent, at)| *sent != version || now - at >= STALE_AFTER);
        if is_old {
            self.sent_at.insert(scope.clone(), (version, now));
        }
        self.work(scope, is_old)
    }

    fn work(&mut self, scope: &Scope, all: bool) -> RenderBatch {
        let mut work = Vec::new();
        for (tab_id, tab) in self.open.iter_mut().filter(|(_, tab)| tab.scope == *scope) {
            if tab.socket.n_waiting() > BACKLOG_MAX {
                continue;
            }
            for (id, window) in &mut tab.windows {
                if window.is_new || all {
                    window.is_new = false;
                    work.push((*tab_id, *id, window.wanted.clone(), window.sent.clone()));
                }
            }
        }
        RenderBatch(work)
    }

    pub(super) fn send(&mut self, changes: WindowUpdates) {
        for (tab_id, id, wanted, sent, message) in changes.0 {
            let Some(tab) = self.open.get_mut(&tab_id) else { continue };
            // The client may have closed or changed the window in the meantime.
            let Some(window) = tab.windows.get_mut(&id).filter(|window| window.wanted == wanted) else {
                continue;
            };
            window.sent = sent;
            if tab.socket.send(message).is_err() {
                self.open.remove(&tab_id);
            }
        }
    }
}

/// An invalid WebSocket message from the web UI.
#[derive(Debug, thiserror::Error)]
enum MessageError {
    #[error("a message has to be a JSON object: {0}")]
    NotAnObject(#[source] serde_json::Error),
    #[error("a message needs the number of its window as `id`")]
    MissingId,
    #[error(transparent)]
    Query(#[from] QueryError),
}

/// Parses a client message into a window ID and its query (`None` to close). Errors also carry the window ID.
fn read(text: &str) -> Result<(u32, Option<ViewQuery>), (u32, MessageError)> {
    let message: BTreeMap<String, serde_json::Value> =
        serde_json::from_str(text).map_err(|error| (0, MessageError::NotAnObject(error)))?;
    let id = message.get("id").and_then(serde_json::Value::as_u64).and_then(|id| u32::try_from(id).ok());
    let id = id.ok_or((0, MessageError::MissingId))?;
    let Some(view) = message.get("view").and_then(serde_json::Value::as_str) else { return Ok((id, None)) };
    let texts = message.iter().map(|(name, value)| {
        let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        (name.clone(), text)
    });
    ViewQuery::parse(view, &texts.collect()).map(|wanted| (id, Some(wanted))).map_err(|why| (id, why.into()))
}

impl RenderBatch {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Renders the windows and diffs them against what was sent. Identical queries are rendered once.
    pub(super) fn changes(self, seen: &ViewSnapshot) -> WindowUpdates {
        let mut shown: BTreeMap<ViewQuery, Result<ViewResult, QueryError>> = BTreeMap::new();
        let mut changes = Vec::new();
        for (tab, id, wanted, sent) in self.0 {
            let shown = shown.entry(wanted.clone()).or_insert_with(|| wanted.show(seen));
            let from = if let ViewQuery::List(_, query) = &wanted { query.from } else { 0 };
            if let Some((message, sent)) = change(id, shown, from, &sent) {
                changes.push((tab, id, wanted, sent, message));
            }
        }
        WindowUpdates(changes)
    }
}

fn hash(of: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    of.hash(&mut hasher);
    // Zero means that nothing has been sent.
    hasher.finish().max(1)
}

/// The update for one window, or `None` if the client is up to date.
fn change(
    id: u32,
    shown: &Result<ViewResult, QueryError>,
    from: usize,
    sent: &SentHashes,
) -> Option<(String, SentHashes)> {
    let mut out = Vec::new();
    let mut object = Object::new(&mut out);
    object.serialize("id", &id);
    let now = match shown {
        Err(why) => {
            object.field("error", &why.to_string());
            SentHashes { head: hash(why), rows: Vec::new() }
        }
        Ok(ViewResult::Document(document)) => {
            object.raw("document", document);
            SentHashes { head: hash(document), rows: Vec::new() }
        }
        Ok(ViewResult::Window(window)) => {
            object.serialize("from", &from);
            write_counts(&mut object, window);
            let mut rows = object.object("rows");
            let mut hashes = Vec::with_capacity(window.rows.len());
            for (n, row) in window.rows.iter().enumerate() {
                let hash = hash(row);
                if sent.rows.get(n) != Some(&hash) {
                    rows.raw(&(from + n).to_string(), row);
                }
                hashes.push(hash);
            }
            rows.end();
            SentHashes { head: hash(&(window.total, window.matching, &window.facets)), rows: hashes }
        }
    };
    object.end();
    (now != *sent).then(|| (String::from_utf8_lossy(&out).into_owned(), now))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lists::window::Window;

    #[test]
    fn only_changed_rows_are_sent() {
        let window = |rows: &[&str]| {
            let rows: Vec<_> = rows.iter().map(|row| format!("\"{row}\"").into_bytes()).collect();
            Ok(ViewResult::Window(Window { total: 9, matching: rows.len(), facets: Vec::new(), rows }))
        };
        let (message, sent) = change(7, &window(&["a", "b", "c"]), 10, &SentHashes::default()).unwrap();
        assert_eq!(
            message,
            r#"{"id":7,"from":10,"total":9,"matching":3,"facets":[],"rows":{"10":"a","11":"b","12":"c"}}"#
        );
        assert_eq!(change(7, &window(&["a", "b", "c"]), 10, &sent), None);
        let (message, sent) = change(7, &window(&["a", "x", "c"]), 10, &sent).unwrap();
        assert!(message.ends_with(r#""rows":{"11":"x"}}"#), "{message}");
        let (message, _) = change(7, &window(&["a", "x"]), 10, &sent).unwrap();
        assert!(message.ends_with(r#""matching":2,"facets":[],"rows":{}}"#), "{message}");
    }

    #[test]
    fn a_message_opens_or_closes_a_window_or_gets_an_error() {
        assert_eq!(read(r#"{"id":3}"#).unwrap(), (3, None));
        assert!(matches!(
            read(r#"{"id":3,"view":"tasks","rows":7,"filter":"x"}"#),
            Ok((3, Some(ViewQuery::List(..))))
        ));
        for (text, id, why) in [
            ("{", 0, "JSON object"),
            (r#"{"view":"tasks"}"#, 0, "`id`"),
            (r#"{"id":3,"view":"cats"}"#, 3, "there is no view `cats`"),
            (r#"{"id":3,"view":"tasks","rows":100000}"#, 3, "from 0 to 1000"),
        ] {
            let (at, told) = read(text).unwrap_err();
            assert!(at == id, "{told}");
            assert!(told.to_string().contains(why), "{told}");
        }
    }
}
