//! When each service that waits for a point in time must converge again.

use std::collections::{BTreeMap, BTreeSet};

use mesos_api::Timestamp;
use mesos_api::clock::ClockStep;

use crate::spec::PathId;

/// A service has at most one wakeup, and both indexes have the same ones.
#[derive(Default)]
pub(super) struct Wakeups {
    by_service: BTreeMap<PathId, Timestamp>,
    by_time: BTreeSet<(Timestamp, PathId)>,
}

impl Wakeups {
    /// Makes a service converge again, at `at` or earlier.
    pub(super) fn wake_by(&mut self, id: &PathId, at: Timestamp) {
        if self.by_service.get(id).is_some_and(|planned| *planned <= at) {
            return;
        }
        self.cancel(id);
        self.by_service.insert(id.clone(), at);
        self.by_time.insert((at, id.clone()));
    }

    pub(super) fn cancel(&mut self, id: &PathId) {
        if let Some((id, at)) = self.by_service.remove_entry(id) {
            self.by_time.remove(&(at, id));
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.by_service.is_empty()
    }

    /// Returns the services whose time has come.
    pub(super) fn due(&self, now: Timestamp) -> BTreeSet<PathId> {
        self.by_time.iter().take_while(|(at, _)| *at <= now).map(|(_, id)| id.clone()).collect()
    }

    pub(super) fn clock_stepped(&mut self, step: ClockStep) {
        for (id, mut at) in std::mem::take(self).by_service {
            step.apply(&mut at);
            self.wake_by(&id, at);
        }
    }
}
