//! What going back to an earlier release means, whether a client or a failure asks for it.
//!
//! A *release* is a change of templates. Scaling and stopping make revisions, but no releases. So a rollback restores the
//! templates of a revision, and each service keeps today's number of instances.

use std::collections::BTreeMap;
use std::mem::discriminant;

use super::{Request, Revision, Stack};
use crate::core::Services;
use crate::spec::{PathId, ServiceSpec};
use crate::stacks::{Action, Cause, RevisionState};

impl Revision {
    fn only_scales(&self) -> bool {
        self.changes.values().all(|action| *action == Action::Scale)
    }
}

impl Stack {
    /// Returns the revision that a rollback without a number restores. After an automatic rollback that is the current release,
    /// so that `deploy || rollback` does not go back twice.
    pub(crate) fn rollback_target(&self) -> Option<&Revision> {
        let Some(release) = self.revisions.iter().rfind(|revision| !revision.only_scales()) else {
            return self.previous_release();
        };
        let has_been_good = Some(release.number) <= self.last_good;
        if !has_been_good || matches!(release.cause, Cause::AutomaticRollback(_)) {
            return self.last_good();
        }
        self.previous_release()
    }

    /// Returns the last good revision that has other templates than the latest revision.
    pub(super) fn previous_release(&self) -> Option<&Revision> {
        self.revisions.iter().rfind(|revision| {
            revision.state == RevisionState::Good && !self.have_same_templates(revision, self.latest())
        })
    }

    fn have_same_templates(&self, one: &Revision, other: &Revision) -> bool {
        one.services.keys().eq(other.services.keys()) && self.changed_between(one, other).next().is_none()
    }

    /// Returns the services of `later` that are new, or have another template than in `earlier`.
    pub(super) fn changed_between<'a>(
        &'a self,
        earlier: &'a Revision,
        later: &'a Revision,
    ) -> impl Iterator<Item = &'a PathId> {
        self.specs_of(later).filter_map(move |(id, spec)| {
            let is_same = self.spec_in(earlier, id).is_some_and(|old| old.has_same_template(spec));
            if is_same { None } else { Some(id) }
        })
    }
}

/// Returns the number of instances that a service gets with a `restored` spec, if it has the spec `today`.
fn restored_instances(restored: &ServiceSpec, today: &ServiceSpec) -> usize {
    if restored.mode.is_once() {
        // Its result is for the number that it had.
        return restored.instances;
    }
    let is_same_kind = discriminant(&restored.mode) == discriminant(&today.mode)
        && restored.template.writes_volumes() == today.template.writes_volumes();
    if is_same_kind {
        today.instances
    } else {
        // Several replicas of a stateless program must not become several writers of a database's files.
        today.instances.min(restored.instances.max(1))
    }
}

impl Services {
    /// Returns the request that makes the templates of a kept revision the next revision.
    pub(crate) fn rollback_request(&self, id: &PathId, number: u64) -> Option<Request> {
        let stack = self.stacks.get(id)?;
        let revision = stack.revision(number)?;
        let latest = stack.latest();
        let mut services = BTreeMap::new();
        // The services that the revision lacks are pruned.
        for service in latest.members() {
            if latest.services.contains_key(service) || latest.is_pruning(service) {
                services.insert(service.clone(), None);
            }
        }
        for (service, spec) in stack.specs_of(revision) {
            let today = self.spec(service).unwrap_or(spec);
            let instances = restored_instances(&spec.written, &today.written);
            services.insert(service.clone(), Some(spec.written.with_instances(instances)));
        }
        Some(Request {
            services,
            restored: revision.services.clone(),
            cause: Cause::Rollback,
            prunes: true,
            source: revision.source.clone(),
            ..Request::default()
        })
    }
}
