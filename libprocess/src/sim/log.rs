//! The log of a simulation: one line per event, and a digest of all lines.

use std::fmt::Write;

use super::diagram::{Diagram, Entry};
use crate::actor::event::Event;
use crate::actor::undeliverable::Header;
use crate::actor::upid::Upid;
use crate::base::reason::ExitReason;
use crate::base::time::Time;

/// One line per event, and a digest of all lines.
pub(super) struct Log {
    text: Option<String>,
    digest: u64,
    line: String,
    is_off: bool,
    /// Recorded as long as the text is kept.
    pub(super) diagram: Diagram,
}

impl Log {
    pub(super) fn new() -> Log {
        // FNV-1a's offset basis.
        Log {
            text: Some(String::new()),
            digest: 0xcbf2_9ce4_8422_2325,
            line: String::new(),
            is_off: false,
            diagram: Diagram::default(),
        }
    }

    pub(super) fn keep_no_text(&mut self) {
        self.text = None;
    }

    pub(super) fn turn_off(&mut self) {
        self.keep_no_text();
        self.is_off = true;
    }

    pub(super) fn text(&self) -> String {
        self.text.clone().unwrap_or_default()
    }

    pub(super) fn digest(&self) -> u64 {
        self.digest
    }

    pub(super) fn event(&mut self, at: Time, upid: &Upid, event: &Event) {
        if self.is_off {
            return;
        }
        if let Some((from, name)) = event.message() {
            self.draw(at, || Entry::Message {
                from: from.clone(),
                to: upid.clone(),
                name: name.to_owned(),
                is_lost: false,
            });
        }
        let _ = match event.content() {
            Event::Message { from, message } => {
                write!(self.line, "{at:?} {upid} message {} from {from}", message.wire_name())
            }
            Event::Wire(message) => {
                write!(self.line, "{at:?} {upid} message {} from {}", message.name, message.from)
            }
            Event::Exited(pid, reason) => match **reason {
                ExitReason::ConnectionLost => write!(self.line, "{at:?} {upid} connection lost {pid}"),
                _ => write!(self.line, "{at:?} {upid} exited {pid}"),
            },
            Event::Unresponsive(pid) => write!(self.line, "{at:?} {upid} unresponsive {pid}"),
            Event::Responsive(pid) => write!(self.line, "{at:?} {upid} responsive {pid}"),
            #[cfg(feature = "http")]
            Event::Http { request, .. } => {
                write!(self.line, "{at:?} {upid} http {} {}", request.method, request.path)
            }
            Event::Call(_)
            | Event::Continuation(_)
            | Event::Alarm(_)
            | Event::Resume
            | Event::Names(_)
            | Event::Mailbox
            | Event::Traced(_) => {
                write!(self.line, "{at:?} {upid} dispatch")
            }
            Event::Wake => write!(self.line, "{at:?} {upid} wake"),
            Event::Drain(_) => write!(self.line, "{at:?} {upid} drain"),
            Event::Terminate => write!(self.line, "{at:?} {upid} terminate"),
        };
        self.end_line();
    }

    pub(super) fn lost(&mut self, at: Time, Header { from, to, name }: Header<'_>, why: &str) {
        self.draw(at, || Entry::Message {
            from: from.clone(),
            to: to.clone(),
            name: name.to_owned(),
            is_lost: true,
        });
        self.write(at, format_args!("lost {name} from {from} to {to}: {why}"));
    }

    pub(super) fn exit(&mut self, at: Time, upid: &Upid, reason: &ExitReason) {
        self.draw(at, || Entry::Note(Some(upid.clone()), reason.truncated().to_string()));
        self.write(at, format_args!("{upid} {reason}"));
    }

    /// Adds a line that is also a note in the diagram.
    pub(super) fn note(&mut self, at: Time, what: std::fmt::Arguments<'_>) {
        self.draw(at, || Entry::Note(None, what.to_string()));
        self.write(at, what);
    }

    fn draw(&mut self, at: Time, entry: impl FnOnce() -> Entry) {
        if self.text.is_some() {
            self.diagram.add(at, entry());
        }
    }

    pub(super) fn write(&mut self, at: Time, what: std::fmt::Arguments<'_>) {
        if self.is_off {
            return;
        }
        let _ = write!(self.line, "{at:?} {what}");
        self.end_line();
    }

    fn end_line(&mut self) {
        self.line.push('\n');
        for byte in self.line.bytes() {
            self.digest = (self.digest ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3);
        }
        if let Some(text) = &mut self.text {
            text.push_str(&self.line);
        }
        self.line.clear();
    }
}
