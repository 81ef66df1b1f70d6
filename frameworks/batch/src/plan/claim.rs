//! Decides what the master keeps from other frameworks for the first waiting job.

use std::collections::BTreeMap;

use mesos_api::Timestamp;
use mesos_api::clock::ClockStep;
use mesos_batch_api::{JobId, NodeState};
use mesos_capacity::{Amounts, Availability, Capacity, amounts};
use mesos_host::{Entry, LoadError};
use serde::{Deserialize, Serialize};

use super::Planner;

const KEY: &str = "claim";
/// How long services have to replace the instances of a lost agent. Marathon apps commonly wait 5 minutes first.
const REPLACEMENT_SECS: u64 = 360;
/// How long a claim keeps others waiting for a job that is not expected to start within [`HORIZON_SECS`].
const CONTESTED_SECS_MAX: u64 = 300;
const HORIZON_SECS: u64 = 86_400;
/// How long a claim waits for its agents to reregister.
const REREGISTRATION_SECS: u64 = 30;

/// A claim that keeps another framework waiting. It is stored, because that framework would take the resources in the
/// first moment without a claim, such as after a failover.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct ContestedClaim {
    job: JobId,
    role: String,
    /// By agent ID.
    resources: BTreeMap<String, Amounts>,
    since: Timestamp,
}

#[derive(Debug, Default)]
pub(super) struct ClaimState {
    /// When each agent that is down was last known to have services. Claims would block their replacements.
    lost_services: BTreeMap<String, Timestamp>,
    contested: Option<ContestedClaim>,
    /// The value of `contested` in the store.
    stored: Option<ContestedClaim>,
    /// Since when an agent of `contested` has been down.
    interrupted_since: Option<Timestamp>,
}

impl ClaimState {
    pub(super) fn load(entries: &mut BTreeMap<String, String>) -> Result<ClaimState, LoadError> {
        let Some((key, value)) = entries.remove_entry(KEY) else { return Ok(ClaimState::default()) };
        let stored: Option<ContestedClaim> =
            serde_json::from_str(&value).map_err(|source| LoadError::Corrupt { key, source })?;
        Ok(ClaimState { contested: stored.clone(), stored, ..ClaimState::default() })
    }

    pub(super) fn take_dirty(&mut self) -> Option<Entry> {
        (self.stored != self.contested).then(|| {
            self.stored.clone_from(&self.contested);
            (KEY.to_owned(), self.stored.as_ref().and_then(|it| serde_json::to_string(it).ok()))
        })
    }

    pub(super) fn clock_stepped(&mut self, step: ClockStep) {
        let times = self.lost_services.values_mut().chain(&mut self.interrupted_since);
        times.chain(self.contested.as_mut().map(|it| &mut it.since)).for_each(|time| step.apply(time));
    }

    /// Returns whether other frameworks are being kept off the agent.
    pub(super) fn is_contested(&self, agent_id: &str) -> bool {
        self.contested.as_ref().is_some_and(|it| it.resources.contains_key(agent_id))
    }

    /// Notes that a job has started, or no longer waits.
    pub(super) fn release(&mut self, job: JobId) {
        self.contested.take_if(|it| it.job == job);
    }
}

impl Planner {
    /// Returns the resources to claim, by agent ID.
    pub(super) fn claimed(&self) -> BTreeMap<String, Amounts> {
        if !self.claim.lost_services.is_empty() {
            return BTreeMap::new();
        }
        if let Some(interrupted) = self.interrupted_claim() {
            return interrupted.resources.clone();
        }
        let now = self.outlook.at;
        let is_overdue =
            self.claim.contested.as_ref().is_some_and(|it| now.secs_since(it.since) >= CONTESTED_SECS_MAX);
        let first = self
            .outlook
            .bookings
            .first()
            .filter(|it| !is_overdue || it.start.secs_since(now) <= HORIZON_SECS);
        let parts = first.into_iter().flat_map(|it| &it.parts);
        parts
            .filter(|it| self.nodes.get(&it.agent_id).is_some_and(|node| node.is_claimable(now)))
            .map(|it| (it.agent_id.clone(), amounts(&it.resources)))
            .collect()
    }

    /// Returns the role of the job that has the claim.
    pub(super) fn claim_role(&self) -> String {
        let first = || self.outlook.bookings.first().map(|it| &it.class.account.role);
        self.interrupted_claim().map(|it| &it.role).or_else(first).cloned().unwrap_or_default()
    }

    /// Returns the contested claim if one of its agents is down, so that the job has lost its booking.
    fn interrupted_claim(&self) -> Option<&ContestedClaim> {
        let is_down =
            |id: &String| self.nodes.get(id).is_none_or(|it| !it.is_reported || it.state == NodeState::Down);
        self.claim.contested.as_ref().filter(|it| it.resources.keys().any(is_down))
    }

    /// Call this before the nodes are updated from `capacity`.
    pub(super) fn update_claim(&mut self, capacity: &Capacity, now: Timestamp) {
        let is_lost =
            |id: &String| capacity.agents.get(id).is_none_or(|it| it.availability == Availability::Down);
        let lost = self.nodes.iter().filter(|(id, node)| !node.services.is_empty() && is_lost(id));
        self.claim.lost_services.extend(lost.map(|(id, _)| (id.clone(), now)));
        self.claim.lost_services.retain(|id, at| is_lost(id) && now.secs_since(*at) < REPLACEMENT_SECS);

        if self.interrupted_claim().is_some() {
            let since = *self.claim.interrupted_since.get_or_insert(now);
            self.claim.contested.take_if(|_| now.secs_since(since) >= REREGISTRATION_SECS);
            return;
        }
        self.claim.interrupted_since = None;
        let Some(first) = self.outlook.bookings.first() else {
            self.claim.contested = None;
            return;
        };
        // A job that only waits for offers is about to start.
        if first.start > self.outlook.at {
            let is_contested = capacity.agents.values().any(|it| it.is_contested);
            let since =
                self.claim.contested.as_ref().map(|it| it.since.min(now)).or(is_contested.then_some(now));
            self.claim.contested = since.map(|since| ContestedClaim {
                job: first.ticket.job,
                role: self.claim_role(),
                resources: self.claimed(),
                since,
            });
        }
    }
}
