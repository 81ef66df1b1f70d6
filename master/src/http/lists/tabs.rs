//! Open web pages, each with some windows. A page is sent only what has changed since its last message. A command that follows a
//! list is a page with one window.
//!
//! The page sends `{"id": 1, "view": "tasks", "filter": "state:failed", "sort": "-since", "from": 0, "rows": 60}` to open or
//! change a window, and `{"id": 1}` to close it. It gets `{"id": 1, "total": …, "matching": …, "rows": {"7": {…}}}` with the
//! changed rows by their place in the list, `{"id": 1, "document": {…}}`, or `{"id": 1, "error": "…"}`.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use auth::{Rights, Scope};
use libprocess::http::{BodyWriter, WebSocket, WriteError};
use web::json::Object;

use super::{Seen, Shown, Wanted, write_counts};

/// The time between two messages to a page.
pub(super) const TICK: Duration = Duration::from_millis(500);
/// Rows also change with the time: `since:1h`. They are looked at after this time, in seconds, even if nothing happened.
const STALE_AFTER: f64 = 5.0;
const TABS_MAX: usize = 500;
const WINDOWS_MAX: usize = 16;
/// A page that has not read so many bytes gets no more before it has.
const BACKLOG_MAX: usize = 256 << 10;

#[derive(Default)]
pub(super) struct Tabs {
    open: BTreeMap<u64, Tab>,
    next: u64,
    ticking: bool,
    /// The version and the time of the last messages, by the rights of their readers.
    sent_at: BTreeMap<Scope, (u64, f64)>,
}

struct Tab {
    socket: Sink,
    rights: Rights,
    scope: Scope,
    windows: BTreeMap<u32, Opened>,
}

/// Where the messages of a page go.
pub(super) enum Sink {
    Socket(WebSocket),
    /// A response that goes on, with a line for each message.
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

struct Opened {
    wanted: Wanted,
    sent: Sent,
    is_new: bool,
}

/// Hashes of what a page has of a window.
#[derive(Debug, Clone, Default, PartialEq)]
struct Sent {
    head: u64,
    rows: Vec<u64>,
}

/// The windows to look at, and what the pages have of them.
pub(super) struct Work(Vec<(u64, u32, Wanted, Sent)>);

/// The new messages, and what the pages have then.
#[derive(Default)]
pub(super) struct Changes(Vec<(u64, u32, Wanted, Sent, String)>);

impl Tabs {
    pub(super) fn next_id(&mut self) -> u64 {
        self.next += 1;
        self.next
    }

    pub(super) fn open(&mut self, id: u64, socket: Sink, rights: Rights) {
        if self.open.len() >= TABS_MAX {
            let why = format!("{TABS_MAX} pages are open, and this master serves no more; close some");
            let _ = socket.send(serde_json::json!({ "error": why }).to_string());
            return;
        }
        let scope = rights.scope();
        self.open.insert(id, Tab { socket, rights, scope, windows: BTreeMap::new() });
    }

    pub(super) fn close(&mut self, id: u64) {
        self.open.remove(&id);
    }

    /// Opens the only window of a command.
    pub(super) fn follow(&mut self, tab: u64, wanted: Wanted) {
        if let Some(tab) = self.open.get_mut(&tab) {
            tab.windows.insert(0, Opened { wanted, sent: Sent::default(), is_new: true });
        }
    }

    /// A page opens, changes or closes a window.
    pub(super) fn received(&mut self, tab: u64, text: &str) {
        let Some(tab) = self.open.get_mut(&tab) else { return };
        let (id, wanted) = match read(text) {
            Ok(read) => read,
            Err((id, why)) => {
                tab.windows.remove(&id);
                let _ = tab.socket.send(serde_json::json!({ "id": id, "error": why }).to_string());
                return;
            }
        };
        let Some(wanted) = wanted else { return drop(tab.windows.remove(&id)) };
        if tab.windows.len() >= WINDOWS_MAX && !tab.windows.contains_key(&id) {
            let why = format!("a page may have {WINDOWS_MAX} windows");
            let _ = tab.socket.send(serde_json::json!({ "id": id, "error": why }).to_string());
            return;
        }
        tab.windows.insert(id, Opened { wanted, sent: Sent::default(), is_new: true });
    }

    pub(super) fn want_events(&self) -> bool {
        self.open.values().flat_map(|tab| tab.windows.values()).any(|window| window.wanted.wants_events())
    }

    /// False if there is nothing to do, or if it is being done.
    pub(super) fn begin_tick(&mut self) -> bool {
        let has_windows = self.open.values().any(|tab| !tab.windows.is_empty());
        has_windows && !std::mem::replace(&mut self.ticking, true)
    }

    pub(super) fn end_tick(&mut self) {
        self.ticking = false;
    }

    /// The rights of those who look at windows.
    pub(super) fn readers(&self) -> BTreeMap<Scope, Rights> {
        let looking = self.open.values().filter(|tab| !tab.windows.is_empty());
        looking.map(|tab| (tab.scope.clone(), tab.rights.clone())).collect()
    }

    /// The windows that were opened or changed by their pages. They are not to wait for the next tick.
    pub(super) fn new_windows(&mut self, scope: &Scope, _version: u64, _now: f64) -> Work {
        self.work(scope, false)
    }

    /// All windows, if anything may have changed since the last tick.
    pub(super) fn all_windows(&mut self, scope: &Scope, version: u64, now: f64) -> Work {
        let sent_at = self.sent_at.get(scope);
        let is_old = sent_at.is_none_or(|(sent, at)| *sent != version || now - at >= STALE_AFTER);
        if is_old {
            self.sent_at.insert(scope.clone(), (version, now));
        }
        self.work(scope, is_old)
    }

    fn work(&mut self, scope: &Scope, all: bool) -> Work {
        let mut work = Vec::new();
        for (tab_id, tab) in self.open.iter_mut().filter(|(_, tab)| tab.scope == *scope) {
            if tab.socket.n_waiting() > BACKLOG_MAX {
                continue;
            }
            for (id, window) in &mut tab.windows {
                if std::mem::take(&mut window.is_new) || all {
                    work.push((*tab_id, *id, window.wanted.clone(), window.sent.clone()));
                }
            }
        }
        Work(work)
    }

    pub(super) fn send(&mut self, changes: Changes) {
        for (tab_id, id, wanted, sent, message) in changes.0 {
            let Some(tab) = self.open.get_mut(&tab_id) else { continue };
            // The page may have closed or changed the window meanwhile.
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

/// The window that a message names, and what it is to show. An error has the window's id, too.
fn read(text: &str) -> Result<(u32, Option<Wanted>), (u32, String)> {
    let message: BTreeMap<String, serde_json::Value> = serde_json::from_str(text)
        .map_err(|error| (0, format!("a message has to be a JSON object: {error}")))?;
    let id = message.get("id").and_then(serde_json::Value::as_u64).and_then(|id| u32::try_from(id).ok());
    let id = id.ok_or_else(|| (0, "a message needs the number of its window as `id`".to_owned()))?;
    let Some(view) = message.get("view").and_then(serde_json::Value::as_str) else { return Ok((id, None)) };
    let texts = message.iter().map(|(name, value)| {
        let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        (name.clone(), text)
    });
    Wanted::parse(view, &texts.collect()).map(|wanted| (id, Some(wanted))).map_err(|why| (id, why))
}

impl Work {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Looks at all windows. Pages that show the same share the work.
    pub(super) fn changes(self, seen: &Seen) -> Changes {
        let mut shown: BTreeMap<Wanted, Result<Shown, String>> = BTreeMap::new();
        let mut changes = Vec::new();
        for (tab, id, wanted, sent) in self.0 {
            let shown = shown.entry(wanted.clone()).or_insert_with(|| wanted.show(seen));
            let from = if let Wanted::List(_, query) = &wanted { query.from } else { 0 };
            if let Some((message, sent)) = change(id, shown, from, &sent) {
                changes.push((tab, id, wanted, sent, message));
            }
        }
        Changes(changes)
    }
}

fn hash(of: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    of.hash(&mut hasher);
    // Zero stands for nothing sent.
    hasher.finish().max(1)
}

/// The message about a window, unless the page has everything.
fn change(id: u32, shown: &Result<Shown, String>, from: usize, sent: &Sent) -> Option<(String, Sent)> {
    let mut out = Vec::new();
    let mut object = Object::new(&mut out);
    object.serialize("id", &id);
    let now = match shown {
        Err(why) => {
            object.field("error", why);
            Sent { head: hash(why), rows: Vec::new() }
        }
        Ok(Shown::Document(document)) => {
            object.raw("document", document);
            Sent { head: hash(document), rows: Vec::new() }
        }
        Ok(Shown::Window(window)) => {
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
            Sent { head: hash(&(window.total, window.matching, &window.facets)), rows: hashes }
        }
    };
    object.end();
    (now != *sent).then(|| (String::from_utf8_lossy(&out).into_owned(), now))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::http::lists::window::Window;

    #[test]
    fn only_changed_rows_are_sent() {
        let window = |rows: &[&str]| {
            let rows: Vec<_> = rows.iter().map(|row| format!("\"{row}\"").into_bytes()).collect();
            Ok(Shown::Window(Window { total: 9, matching: rows.len(), facets: Vec::new(), rows }))
        };
        let (message, sent) = change(7, &window(&["a", "b", "c"]), 10, &Sent::default()).unwrap();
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
    fn a_message_opens_or_closes_a_window_or_is_refused_in_words() {
        assert_eq!(read(r#"{"id":3}"#), Ok((3, None)));
        assert!(matches!(
            read(r#"{"id":3,"view":"tasks","rows":7,"filter":"x"}"#),
            Ok((3, Some(Wanted::List(..))))
        ));
        for (text, id, why) in [
            ("{", 0, "JSON object"),
            (r#"{"view":"tasks"}"#, 0, "`id`"),
            (r#"{"id":3,"view":"cats"}"#, 3, "there is no view `cats`"),
            (r#"{"id":3,"view":"tasks","rows":100000}"#, 3, "from 0 to 1000"),
        ] {
            let (at, told) = read(text).unwrap_err();
            assert!(at == id && told.contains(why), "{told}");
        }
    }
}
