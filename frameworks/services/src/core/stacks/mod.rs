//! Stacks: numbered revisions of service specs, and the rules that bring services to the latest revision.
//!
//! 1. Every service belongs to one stack. A request gives each stack that it changes one new revision, which replaces
//!    the wanted state. Nothing is queued, locked or inherited.
//! 2. Nothing starts or stops for a revision until all its images are resolved to digests.
//! 3. A service moves to its new spec when its own dependencies hold for their new specs. `converge` does the rest.
//! 4. A one-off service runs whenever a deploy changes it, and runs to its end. A later deploy waits for that. A rollback runs none.
//! 5. A revision is good once every service has been ready. Only then are the services that it prunes removed.
//! 6. If a service fails, the last good release is applied again. Where that is not safe, no further instance is replaced.
//!
//! | module | contents |
//! | --- | --- |
//! | `plan` | what a request changes, or why it is refused |
//! | `apply` | stores a plan as new revisions |
//! | `pulls` | rule 2 |
//! | `needs`, `reconcile` | rule 3 |
//! | `one_offs` | rule 4 |
//! | `supervise`, `removals` | rule 5 |
//! | `rollback` | rule 6 |
//! | `previous` | what going back to an earlier release means |
//! | `status` | what clients see |

mod apply;
mod needs;
mod one_offs;
mod plan;
mod previous;
mod pulls;
mod reconcile;
mod removals;
mod rollback;
mod status;
mod supervise;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

pub(crate) use self::one_offs::OneOff;
pub(crate) use self::plan::{ChangeError, Edit, Edits, Refresh, Request, Turnover};
pub(super) use self::pulls::Pull;
#[cfg(test)]
pub(super) use self::supervise::PromoteError;
pub(crate) use self::supervise::Promotion;
use super::Timestamp;
use super::spec::Spec;
pub(crate) use crate::spec::SERVICES_MAX;
use crate::spec::{PathId, ServiceSpec, length_of};
use crate::stacks::{Action, Cause, RevisionState};

/// The number of revisions that are kept, besides the last good revision and the previous release.
const REVISIONS_MAX: usize = 25;
/// Older revisions are dropped once they and their specs exceed this size.
const HISTORY_BYTES_MAX: usize = 2 << 20;

/// The kept revisions of a stack. It has at least one, and exists until its last service is gone.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Stack {
    revisions: Vec<Revision>,
    /// The specs that the revisions refer to, by service and version. Each has a store entry of its own.
    #[serde(skip)]
    specs: BTreeMap<PathId, BTreeMap<Timestamp, Spec>>,
    last_good: Option<u64>,
    /// What stands in the way of an automatic rollback.
    #[serde(flatten)]
    data: rollback::DataChanges,
    /// The name of the Compose project that it was first deployed from.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    project: Option<String>,
    /// The account whose one-off command this stack is. Any other stack belongs to its team.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    command_of: Option<String>,
    /// That account's version, which tells it from a later one of its name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    account_version: Option<u64>,
}

/// The specs of a stack's services.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Revision {
    pub(crate) number: u64,
    /// The version of the specs that it has added. Increases with each revision, even if the clock steps back.
    pub(crate) version: Timestamp,
    pub(crate) at: Timestamp,
    /// Shared by the revisions of all stacks that one request has changed.
    pub(crate) request_id: String,
    pub(crate) author: Option<String>,
    pub(crate) cause: Cause,
    pub(crate) source: Option<String>,
    /// The version of each service's spec.
    pub(crate) services: BTreeMap<PathId, Timestamp>,
    /// The services that have left the stack, but existed when the revision was applied.
    removals: BTreeMap<PathId, Removal>,
    pub(crate) changes: BTreeMap<PathId, Action>,
    pub(crate) state: RevisionState,
}

/// A service that has left its stack.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
struct Removal {
    /// The version of its last spec.
    version: Timestamp,
    /// Whether it stays until the revision is good.
    is_pruned: bool,
}

impl Revision {
    /// Returns its services, and those that it removes.
    pub(crate) fn members(&self) -> impl Iterator<Item = &PathId> {
        self.services.keys().chain(self.removals.keys())
    }

    pub(crate) fn is_removing(&self, id: &PathId) -> bool {
        self.removals.contains_key(id)
    }

    pub(crate) fn is_pruning(&self, id: &PathId) -> bool {
        self.removals.get(id).is_some_and(|it| it.is_pruned)
    }
}

impl Stack {
    pub(crate) fn latest(&self) -> &Revision {
        self.revisions.last().expect("a stack has a revision")
    }

    fn latest_mut(&mut self) -> &mut Revision {
        self.revisions.last_mut().expect("a stack has a revision")
    }

    /// Returns whether a stored stack has the revision and the specs that the other methods rely on.
    pub(super) fn is_complete(&self) -> bool {
        self.revisions.last().is_some_and(|it| self.specs_of(it).count() == it.services.len())
    }

    pub(crate) fn revision(&self, number: u64) -> Option<&Revision> {
        self.revisions.iter().find(|it| it.number == number)
    }

    /// Oldest first.
    pub(crate) fn revisions(&self) -> &[Revision] {
        &self.revisions
    }

    pub(crate) fn last_good(&self) -> Option<&Revision> {
        self.revision(self.last_good?)
    }

    pub(crate) fn project(&self) -> Option<&str> {
        self.project.as_deref()
    }

    /// Returns the kept specs of a service by version.
    pub(crate) fn versions(
        &self,
        id: &PathId,
    ) -> impl DoubleEndedIterator<Item = (&Timestamp, &Spec)> + use<'_> {
        self.specs.get(id).into_iter().flatten()
    }

    pub(crate) fn spec_in(&self, revision: &Revision, id: &PathId) -> Option<&Spec> {
        self.specs.get(id)?.get(revision.services.get(id)?)
    }

    pub(crate) fn specs_of<'a>(
        &'a self,
        revision: &'a Revision,
    ) -> impl Iterator<Item = (&'a PathId, &'a Spec)> {
        revision.services.keys().filter_map(move |id| Some((id, self.spec_in(revision, id)?)))
    }

    /// Returns a service's spec in the latest revision, or its last spec if it is leaving.
    pub(crate) fn spec(&self, id: &PathId) -> Option<&Spec> {
        let leaving = || self.specs.get(id)?.get(&self.latest().removals.get(id)?.version);
        self.spec_in(self.latest(), id).or_else(leaving)
    }

    /// Returns the specs of all kept revisions.
    pub(crate) fn kept_specs(&self) -> impl Iterator<Item = (&PathId, &ServiceSpec)> {
        self.specs.iter().flat_map(|(id, versions)| versions.values().map(move |spec| (id, &*spec.written)))
    }

    /// Returns whether the latest revision has only suspended a template that has failed since the last good revision. That is
    /// nothing to go back to.
    fn hides_failure(&self) -> bool {
        let mut since_good = self.revisions.iter().filter(|it| Some(it.number) > self.last_good);
        since_good.any(|revision| {
            let RevisionState::Failed(failure, _) = &revision.state else { return false };
            let mut suspended = self.specs_of(self.latest()).filter(|(_, it)| it.written.instances == 0);
            suspended.any(|(id, spec)| {
                id.as_str() == failure.service
                    && self.spec_in(revision, id).is_some_and(|it| it.template_id == spec.template_id)
            })
        })
    }

    fn unresolved(&self) -> impl Iterator<Item = (&PathId, &Spec)> {
        self.specs_of(self.latest()).filter(|(_, spec)| !spec.is_resolved())
    }

    /// Returns the template of a kept spec whose instances can run `spec`. `preferred` is tried first.
    fn known_template_id(&self, id: &PathId, spec: &Spec, preferred: Option<&Spec>) -> Option<Timestamp> {
        let mut known = preferred.into_iter().chain(self.versions(id).rev().map(|(_, it)| it));
        known
            .find(|it| it.image == spec.image && it.written.has_same_template(&spec.written))
            .map(|it| it.template_id)
    }

    pub(in crate::core) fn spec_at(&self, id: &PathId, version: Timestamp) -> Option<&Spec> {
        self.specs.get(id)?.get(&version)
    }

    pub(super) fn insert_spec(&mut self, id: PathId, version: Timestamp, spec: Spec) {
        self.specs.entry(id).or_default().insert(version, spec);
    }

    fn spec_keys(&self) -> BTreeSet<(PathId, Timestamp)> {
        self.specs.iter().flat_map(|(id, specs)| specs.keys().map(|it| (id.clone(), *it))).collect()
    }

    /// Adds a revision, and drops the oldest revisions with everything that only they refer to.
    fn push(&mut self, revision: Revision) {
        if let Some(previous) = self.revisions.last_mut().filter(|it| it.state == RevisionState::Deploying) {
            previous.state = RevisionState::Superseded;
        }
        self.revisions.push(revision);
        // However often the stack is scaled, it can still go back.
        let previous_release = self.previous_release().map(|revision| revision.number);
        let (mut n_kept, mut n_bytes, mut used) = (0, 0, BTreeSet::new());
        for revision in std::mem::take(&mut self.revisions).into_iter().rev() {
            // A client may still be waiting for the latest revision's predecessor.
            let is_needed = n_kept < 2 || [self.last_good, previous_release].contains(&Some(revision.number));
            let removed = revision.removals.iter().map(|(id, it)| (id, &it.version));
            let specs = revision.services.iter().chain(removed).map(|(id, version)| (id.clone(), *version));
            let specs: Vec<_> = specs.filter(|it| !used.contains(it)).collect();
            if !is_needed && n_bytes <= HISTORY_BYTES_MAX {
                let specs = specs.iter().filter_map(|(id, version)| self.spec_at(id, *version));
                n_bytes += length_of(&revision) + specs.map(length_of).sum::<usize>();
            }
            if is_needed || n_kept < REVISIONS_MAX && n_bytes <= HISTORY_BYTES_MAX {
                n_kept += 1;
                used.extend(specs);
                self.revisions.insert(0, revision);
            }
        }
        self.specs.retain(|id, specs| {
            specs.retain(|version, _| used.contains(&(id.clone(), *version)));
            !specs.is_empty()
        });
    }
}
