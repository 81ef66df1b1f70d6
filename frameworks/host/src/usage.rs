//! Tracks a scheduler's store usage, so that it can reject changes before the store is full.

use std::collections::HashMap;

use mesos_api::store::{List, Size};
use mesos_auth::share::{Share, ShareExceeded};

#[derive(Default)]
pub(super) struct Usage {
    /// The scheduler's usage at startup plus the space that was free then.
    limits: Option<Size>,
    /// The size of each entry in bytes, including its name.
    sizes: HashMap<String, u64>,
    n_bytes: u64,
}

impl Usage {
    pub(super) fn of(list: &List) -> Usage {
        let mut usage = Usage::default();
        for (name, entry) in &list.entries {
            usage.record(name.clone(), Some(&entry.value));
        }
        let (entries, bytes) = (usage.sizes.len() as u64, usage.n_bytes);
        usage.limits =
            list.room.map(|room| Size { entries: entries + room.entries, bytes: bytes + room.bytes });
        usage
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.sizes.contains_key(name)
    }

    /// Records that an entry was written or deleted.
    pub(super) fn record(&mut self, name: String, value: Option<&str>) {
        self.n_bytes -= self.sizes.remove(&name).unwrap_or(0);
        if let Some(value) = value {
            let size = (name.len() + value.len()) as u64;
            self.n_bytes += size;
            self.sizes.insert(name, size);
        }
    }

    /// Returns the size of the entries whose names `is_own` accepts.
    pub(super) fn size_of(&self, is_own: impl Fn(&str) -> bool) -> Size {
        let own = self.sizes.iter().filter(|(name, _)| is_own(name));
        own.fold(Size::default(), |sum, (_, bytes)| Size {
            entries: sum.entries + 1,
            bytes: sum.bytes + bytes,
        })
    }

    /// `withheld` does not count as free.
    pub(super) fn check_share(
        &self,
        holder: &str,
        own: Size,
        withheld: Size,
        more: Size,
    ) -> Result<(), ShareExceeded> {
        let Some(limits) = self.limits else { return Ok(()) };
        let entries = Share {
            own: own.entries,
            used: self.sizes.len() as u64 + withheld.entries,
            capacity: limits.entries,
        };
        let bytes = Share { own: own.bytes, used: self.n_bytes + withheld.bytes, capacity: limits.bytes };
        entries.check(more.entries, holder, "entries in the store")?;
        bytes.check(more.bytes, holder, "bytes in the store")
    }

    /// Returns whether usage would stay below `percent` of the limits after adding `more`.
    pub(super) fn stays_below(&self, percent: u64, more: Size) -> bool {
        let is_below = |used: u64, limit: u64| used * 100 < limit.saturating_mul(percent);
        self.limits.is_none_or(|it| {
            is_below(self.sizes.len() as u64 + more.entries, it.entries)
                && is_below(self.n_bytes + more.bytes, it.bytes)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_who_fills_their_share_leaves_room_for_a_teammate() {
        let mut usage = Usage { limits: Some(Size { entries: 900, bytes: u64::MAX }), ..Usage::default() };
        let entries = |entries| Size { entries, bytes: 0 };
        let mut n_held = 0;
        while usage.check_share("ada", entries(n_held), entries(n_held), entries(1)).is_ok() {
            usage.record(format!("job-{n_held}"), Some(""));
            n_held += 1;
        }
        assert_eq!(n_held, 300);
        assert_eq!(usage.check_share("bea", entries(0), entries(n_held), entries(100)), Ok(()));
        assert_eq!(usage.check_share("the team", entries(n_held), entries(0), entries(100)), Ok(()));
    }
}
