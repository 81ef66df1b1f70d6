//! The order in which waiting operations are proposed: in turn by team, so that a heavy writer slows only its own team.
//!
//! This is self-clocked fair queueing (Golestani, INFOCOM 1994). Each team gets the same number of bytes, so a small write passes the
//! large writes of other teams. The operations of one team keep their order.

use std::collections::BTreeMap;

/// Items that wait, by the virtual time at which each would be complete, and then by arrival. Virtual time is in bytes.
pub(super) struct Turns<T> {
    waiting: BTreeMap<(u64, u64), (usize, T)>,
    /// When the last item of each team is complete.
    busy_until: BTreeMap<String, u64>,
    now: u64,
    n_arrived: u64,
}

impl<T> Turns<T> {
    pub(super) fn new() -> Turns<T> {
        Turns { waiting: BTreeMap::new(), busy_until: BTreeMap::new(), now: 0, n_arrived: 0 }
    }

    pub(super) fn len(&self) -> usize {
        self.waiting.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    pub(super) fn push(&mut self, team: &str, n_bytes: usize, item: T) {
        let until = self.busy_until.entry(team.to_owned()).or_default();
        *until = self.now.max(*until) + n_bytes as u64;
        self.n_arrived += 1;
        self.waiting.insert((*until, self.n_arrived), (n_bytes, item));
    }

    /// Adds an item before all others.
    pub(super) fn push_front(&mut self, n_bytes: usize, item: T) {
        self.n_arrived += 1;
        self.waiting.insert((0, self.n_arrived), (n_bytes, item));
    }

    /// Removes the next item, and returns it with its size.
    pub(super) fn pop(&mut self) -> Option<(usize, T)> {
        let ((complete_at, _), next) = self.waiting.pop_first()?;
        self.now = self.now.max(complete_at);
        if self.waiting.is_empty() {
            self.busy_until.clear();
        }
        Some(next)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_small_write_passes_the_backlog_of_another_team_but_not_its_own() {
        let mut turns = Turns::new();
        for name in ["large 1", "large 2", "large 3"] {
            turns.push("eng", 4000, name);
        }
        assert_eq!(turns.pop(), Some((4000, "large 1")));
        turns.push("eng", 10, "small of eng");
        turns.push("ops", 10, "small of ops");
        turns.push("lab", 6000, "larger of lab");
        let order = Vec::from_iter(std::iter::from_fn(|| turns.pop()).map(|(_, name)| name));
        assert_eq!(order, ["small of ops", "large 2", "larger of lab", "large 3", "small of eng"]);
    }
}
