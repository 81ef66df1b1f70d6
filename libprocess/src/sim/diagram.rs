//! Draws the end of a run as a [Mermaid sequence diagram](https://mermaid.js.org/syntax/sequenceDiagram.html).

use std::collections::VecDeque;
use std::fmt::Write;

use super::world::START_TIME;
use crate::actor::upid::Upid;
use crate::base::time::Time;

/// The most entries in a diagram. Earlier ones are dropped.
const MAX_ENTRIES: usize = 200;

pub(super) enum Entry {
    Message {
        from: Upid,
        to: Upid,
        name: String,
        is_lost: bool,
    },
    /// Something that happened to one process, or to the whole simulation.
    Note(Option<Upid>, String),
}

#[derive(Default)]
pub(super) struct Diagram {
    entries: VecDeque<(Time, Entry)>,
    n_dropped: usize,
}

impl Diagram {
    pub(super) fn add(&mut self, at: Time, entry: Entry) {
        if self.entries.len() == MAX_ENTRIES {
            self.entries.pop_front();
            self.n_dropped += 1;
        }
        self.entries.push_back((at, entry));
    }

    pub(super) fn to_mermaid(&self) -> String {
        let mut participants: Vec<String> = Vec::new();
        let mut index = |upid: &Upid| {
            let label = match upid.id() {
                "" => "outside".to_owned(),
                id if crate::actor::ask::token(id).is_some() => format!("ask@{}", upid.address()),
                _ => upid.to_string(),
            };
            participants.iter().position(|known| *known == label).unwrap_or_else(|| {
                participants.push(label);
                participants.len() - 1
            })
        };
        let earlier = (self.n_dropped > 0).then(|| (None, format!("{} earlier steps", self.n_dropped)));
        let entries = self.entries.iter().map(|(at, entry)| {
            let at = format!("{:.3} s", at.saturating_since(START_TIME).as_secs_f64());
            match entry {
                Entry::Message { from, to, name, is_lost } => {
                    let (arrow, lost) = if *is_lost { ("--x", " (lost)") } else { ("->>", "") };
                    let name = name.rsplit("::").next().unwrap_or(name);
                    (Some(format!("p{}{arrow}p{}", index(from), index(to))), format!("{at} {name}{lost}"))
                }
                Entry::Note(process, text) => (
                    process.as_ref().map(|process| format!("Note over p{}", index(process))),
                    format!("{at} {text}"),
                ),
            }
        });
        let lines: Vec<_> = earlier.into_iter().chain(entries).collect();
        let mut text = "sequenceDiagram\n".to_owned();
        for (n, label) in participants.iter().enumerate() {
            let _ = writeln!(text, "    participant p{n} as {}", escaped(label));
        }
        let everyone = format!("Note over p0,p{}", participants.len().saturating_sub(1));
        for (subject, label) in lines {
            let _ = writeln!(text, "    {}: {}", subject.as_ref().unwrap_or(&everyone), escaped(&label));
        }
        text
    }
}

/// Replaces the characters that end a statement or start markup by Mermaid's entity codes.
fn escaped(text: &str) -> String {
    let escape = |c: char| match c {
        '#' | ';' | '<' | '>' | '`' => format!("#{};", u32::from(c)),
        c if c.is_control() => " ".to_owned(),
        c => c.to_string(),
    };
    text.chars().map(escape).collect()
}
