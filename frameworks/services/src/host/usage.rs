//! How much of its store a scheduler uses, so that it can refuse changes before the store does.

use std::collections::HashMap;

use api::store::{List, Size};

#[derive(Default)]
pub(super) struct Usage {
    /// What the scheduler had at its start, and the room that was left then.
    limits: Option<Size>,
    /// The bytes of each entry, with its name.
    sizes: HashMap<String, u64>,
    n_bytes: u64,
}

impl Usage {
    pub(super) fn of(list: &List) -> Usage {
        let mut usage = Usage::default();
        for (name, entry) in &list.entries {
            usage.note(name.clone(), Some(&entry.value));
        }
        let (entries, bytes) = (usage.sizes.len() as u64, usage.n_bytes);
        usage.limits =
            list.room.map(|room| Size { entries: entries + room.entries, bytes: bytes + room.bytes });
        usage
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.sizes.contains_key(name)
    }

    /// An entry is written, or deleted.
    pub(super) fn note(&mut self, name: String, value: Option<&str>) {
        self.n_bytes -= self.sizes.remove(&name).unwrap_or(0);
        if let Some(value) = value {
            let size = (name.len() + value.len()) as u64;
            self.n_bytes += size;
            self.sizes.insert(name, size);
        }
    }

    /// Whether less than `percent` of the limits would be used with so much more.
    pub(super) fn stays_below(&self, percent: u64, more: Size) -> bool {
        let is_below = |used: u64, limit: u64| used * 100 < limit.saturating_mul(percent);
        self.limits.is_none_or(|it| {
            is_below(self.sizes.len() as u64 + more.entries, it.entries)
                && is_below(self.n_bytes + more.bytes, it.bytes)
        })
    }
}
