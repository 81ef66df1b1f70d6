//! The volumes that await destruction: a removed instance's volumes, and destroyed named volumes. The master releases them.

use std::collections::BTreeMap;

use mesos_api::Timestamp;
use mesos_api::clock::{ClockStep, resume_timeout};
use mesos_api::release::{Progress, ReleaseStatus, Reservation};
use serde::{Deserialize, Serialize};

/// Stop waiting for an absent agent after this many seconds.
const GIVEN_UP_AFTER: u64 = 7 * 24 * 60 * 60;

#[derive(Debug, Clone, Serialize, Deserialize)]
struct Release {
    reservation: Reservation,
    since: Timestamp,
}

/// An *owner* is the ID of an instance, or the persistence ID of a named volume.
#[derive(Default, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct Releases {
    by_owner: BTreeMap<String, Release>,
    #[serde(skip)]
    is_dirty: bool,
}

impl Releases {
    /// Schedules all that is reserved for `owner` for destruction.
    pub(super) fn add(&mut self, owner: String, reservation: Reservation, now: Timestamp) {
        self.by_owner.insert(owner, Release { reservation, since: now });
        self.is_dirty = true;
    }

    pub(crate) fn contains(&self, owner: &str) -> bool {
        self.by_owner.contains_key(owner)
    }

    /// Returns what to ask the master to release, by owner. The caller must persist the state first.
    pub(crate) fn reservations(&self) -> BTreeMap<String, Reservation> {
        self.by_owner.iter().map(|(owner, release)| (owner.clone(), release.reservation.clone())).collect()
    }

    /// Applies the master's answer.
    pub(crate) fn update(&mut self, status: &ReleaseStatus, now: Timestamp) {
        let n_before = self.by_owner.len();
        self.by_owner.retain(|owner, release| match status.0.get(owner) {
            Some(Progress::Released) => false,
            Some(Progress::Pending(agent_id)) => {
                release.reservation.agent_id.clone_from(agent_id);
                true
            }
            None => now.secs_since(release.since) < GIVEN_UP_AFTER,
        });
        self.is_dirty |= self.by_owner.len() != n_before;
    }

    /// Returns whether it has to be stored again.
    pub(super) fn take_dirty(&mut self) -> bool {
        std::mem::take(&mut self.is_dirty)
    }

    pub(super) fn clock_stepped(&mut self, step: ClockStep) {
        for release in self.by_owner.values_mut() {
            step.apply(&mut release.since);
        }
    }

    /// Restarts the timeouts that do not fit this scheduler's clock.
    pub(super) fn adopt_stored_times(&mut self, now: Timestamp) {
        for release in self.by_owner.values_mut() {
            resume_timeout(&mut release.since, GIVEN_UP_AFTER, now);
        }
    }
}
