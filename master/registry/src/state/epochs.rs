//! Records which copy of an agent's work directory is current, once the work directory has moved.
//!
//! The records outlive agent IDs, because persistent volumes do.

use std::sync::Arc;

use mesos_api::internal::WorkDirEpoch;

use super::Registry;

/// Maximum number of records. The least recently moved work directory is evicted first.
const EPOCHS_MAX: usize = 10_000;

impl Registry {
    fn current_epoch(&self, claim: &WorkDirEpoch) -> Option<&WorkDirEpoch> {
        self.rest.epochs.iter().find(|it| it.origin == claim.origin)
    }

    /// Returns whether another copy of the work directory has taken over from the copy that makes `claim`.
    pub fn is_superseded(&self, claim: &WorkDirEpoch) -> bool {
        !claim.is_forced()
            && self
                .current_epoch(claim)
                .is_some_and(|it| it.holder != claim.holder && it.number >= claim.number)
    }

    /// Returns whether `claim` is a valid move that is not recorded yet.
    pub fn is_new_epoch(&self, claim: &WorkDirEpoch) -> bool {
        if claim.number == 0 || self.is_superseded(claim) {
            return false;
        }
        match self.current_epoch(claim) {
            Some(current) => current.holder != claim.holder || current.number < claim.number,
            None => true,
        }
    }

    pub(super) fn begin_epoch(&mut self, claim: &WorkDirEpoch) {
        if !self.is_new_epoch(claim) {
            return;
        }
        // An operator may force an old copy. The copies with higher numbers must not take over again.
        let number = self.current_epoch(claim).map_or(0, |it| it.number).max(claim.number);
        let epochs = &mut Arc::make_mut(&mut self.rest).epochs;
        epochs.retain(|it| it.origin != claim.origin);
        if epochs.len() >= EPOCHS_MAX {
            epochs.remove(0);
        }
        epochs.push(WorkDirEpoch { number, is_forced: None, ..claim.clone() });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_operator_returns_to_an_older_copy() {
        let copies = [(0, ""), (1, "a"), (2, "b")].map(|(number, holder)| WorkDirEpoch {
            origin: "S0".into(),
            number,
            holder: holder.into(),
            is_forced: None,
        });
        let mut registry = Registry::default();
        registry.begin_epoch(&copies[2]);
        registry.begin_epoch(&copies[1]);
        assert_eq!(copies.each_ref().map(|it| registry.is_superseded(it)), [true, true, false]);
        registry.begin_epoch(&WorkDirEpoch { is_forced: Some(true), ..copies[1].clone() });
        assert_eq!(copies.each_ref().map(|it| registry.is_superseded(it)), [true, false, true]);
    }
}
