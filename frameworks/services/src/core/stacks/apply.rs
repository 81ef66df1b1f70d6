//! Stores a plan as new revisions.

use std::collections::BTreeMap;

use super::{ChangeError, Edit, Edits, Removal, Request, Revision};
use crate::access::Audience;
use crate::core::instance::Data;
use crate::core::rollout::Rollout;
use crate::core::spec::Spec;
use crate::core::{ManagedService, Services, Timestamp, Transition};
use crate::spec::PathId;
use crate::stacks::{Action, Cause, RevisionState};

/// What the revisions of one request have in common.
struct Stamp<'a> {
    request: &'a Request,
    request_id: &'a str,
    version: Timestamp,
    now: Timestamp,
}

impl Services {
    /// Applies a request. Returns the version of its new specs.
    pub(crate) fn update(
        &mut self,
        request: &Request,
        id: &str,
        now: Timestamp,
    ) -> Result<Timestamp, ChangeError> {
        let edits = self.plan(request)?;
        request.beside.iter().for_each(|it| self.lend_template(it));
        for name in &request.abandoned {
            self.abandon_named_volume(name);
            self.abandon_instance(&name.as_str().into(), now);
        }
        let version = self.store(request, edits, id, now);
        self.reconcile(now);
        Ok(version)
    }

    /// Removes each one-off command whose account is no longer allowed to run it. `may_run` also takes that account's version.
    pub(crate) fn revoke_commands(
        &mut self,
        may_run: impl Fn(&str, Option<u64>, &PathId) -> bool,
        now: Timestamp,
    ) {
        let mut revoked = Vec::new();
        for (id, stack) in &self.stacks {
            if let Some(account) = &stack.command_of
                && self.has_service(id)
                && !may_run(account, stack.account_version, id)
            {
                revoked.push(id.clone());
            }
        }
        for id in revoked {
            let request =
                Request { services: [(id.clone(), None)].into(), cause: Cause::Remove, ..Request::default() };
            match self.update(&request, id.as_str(), now) {
                Ok(_) => {
                    tracing::info!(service = %id, "removing a one-off command, because its account has lost access")
                }
                Err(error) => {
                    tracing::warn!(service = %id, %error, "cannot remove a revoked one-off command")
                }
            }
        }
    }

    /// Returns whether `edits` give `stack` a new revision.
    pub(crate) fn revises(&self, stack: &PathId, edits: &BTreeMap<PathId, Edit>, cause: Cause) -> bool {
        // A deploy needs a new revision if the latest has failed, or if its outcome would only cover removals.
        let covers_deploy = |it: &Revision| match it.state {
            RevisionState::Failed(..) => false,
            RevisionState::Deploying => it.cause != Cause::Remove,
            _ => true,
        };
        let is_uncovered = self.stacks.get(stack).is_some_and(|it| !covers_deploy(it.latest()));
        let changes_a_service = edits.values().any(|it| it.action != Action::Unchanged);
        changes_a_service || (cause == Cause::Deploy && is_uncovered)
    }

    pub(super) fn store(
        &mut self,
        request: &Request,
        edits: Edits,
        request_id: &str,
        now: Timestamp,
    ) -> Timestamp {
        let previous = edits.keys().filter_map(|id| self.stacks.get(id)).map(|it| it.latest().version.0 + 1);
        // Versions order the changes of different stacks too, even in the same millisecond. A wrong clock must not spread.
        let after_last = Some(self.last_version.0 + 1).filter(|it| *it < now.after_secs(1).0);
        let version = Timestamp(previous.chain(after_last).fold(now.0, Ord::max));
        self.last_version = version;
        for (stack, edits) in edits {
            if self.revises(&stack, &edits, request.cause) {
                self.revise(stack, edits, &Stamp { request, request_id, version, now });
            }
        }
        version
    }

    fn revise(&mut self, stack_id: PathId, edits: BTreeMap<PathId, Edit>, stamp: &Stamp<'_>) {
        let Stamp { request, version, .. } = *stamp;
        let mut stack = self.stacks.remove(&stack_id).unwrap_or_default();
        if request.beside.is_some() {
            (stack.command_of, stack.account_version) = (request.author.clone(), request.account_version);
        }
        if stack.project.is_none() {
            stack.project.clone_from(&request.project);
        }
        let (previous, specs_before) = (stack.revisions.last(), stack.spec_keys());
        let mut revision = Revision {
            number: previous.map_or(0, |it| it.number) + 1,
            version,
            at: stamp.now,
            request_id: stamp.request_id.to_owned(),
            author: request.author.clone(),
            cause: request.cause,
            source: request.source.clone(),
            services: previous.map(|it| it.services.clone()).unwrap_or_default(),
            removals: previous.map(|it| it.removals.clone()).unwrap_or_default(),
            changes: BTreeMap::new(),
            state: RevisionState::Deploying,
        };
        let was_good = previous.is_some_and(|it| it.state == RevisionState::Good);
        for (id, removal) in std::mem::take(&mut revision.removals) {
            // Pruning was conditional on its own revision. The service stays unless this request removes it too.
            if removal.is_pruned && !was_good && self.has_service(&id) {
                revision.services.insert(id, removal.version);
            } else if self.all.contains_key(&id) {
                revision.removals.insert(id, Removal { is_pruned: false, ..removal });
            }
        }
        for (id, Edit { action, old, new, .. }) in
            edits.into_iter().filter(|(_, it)| it.action != Action::Unchanged)
        {
            revision.changes.insert(id.clone(), action);
            let left = revision.removals.remove(&id).map(|it| it.version);
            let Some(mut spec) = new else {
                let version = revision.services.remove(&id).or(left).unwrap_or_default();
                revision.removals.insert(id, Removal { version, is_pruned: request.prunes });
                continue;
            };
            spec.set_version(version, old.as_ref());
            self.define(&stack_id, &id, &spec, version, action);
            if let Some(managed) = self.all.get_mut(&id) {
                managed.changed_at = stamp.now;
            }
            revision.services.insert(id.clone(), version);
            stack.insert_spec(id, version, spec);
        }
        stack.push(revision);
        // No rollback brings an abandoned volume back, so it must not restore the results of one-off services.
        if !request.abandoned.is_empty()
            && let Some(id) = request.services.keys().next()
        {
            stack.forbid_rollback(id);
        }
        let specs = stack.spec_keys();
        let changed = specs.symmetric_difference(&specs_before);
        self.dirty.specs.extend(changed.map(|(id, version)| (stack_id.clone(), id.clone(), *version)));
        self.stacks.insert(stack_id.clone(), stack);
        self.stack_changed(&stack_id);
        self.transitions.extend(self.start_of(&stack_id));
    }

    /// Describes the start of a stack's latest revision.
    pub(crate) fn start_of(&self, id: &PathId) -> Option<Transition> {
        let Revision { request_id, version, changes, .. } = self.stacks.get(id)?.latest();
        Some(Transition::Started {
            stack: id.clone(),
            request_id: request_id.clone(),
            version: *version,
            changes: changes.clone(),
            audience: Audience::of(changes.keys().filter_map(|it| Some(&**self.all.get(it)?.latest_spec()))),
        })
    }

    /// Makes `spec` the latest spec of a service. The service moves to it later, in `reconcile`.
    pub(super) fn define(
        &mut self,
        stack: &PathId,
        id: &PathId,
        spec: &Spec,
        version: Timestamp,
        action: Action,
    ) {
        let new = || ManagedService::new(id, stack.clone(), spec, version);
        self.all.get(id).inspect(|managed| self.index.remove(id, managed));
        let managed = self.all.entry(id.clone()).or_insert_with(new);
        if std::mem::take(&mut managed.is_being_deleted) {
            (managed.status.is_started, managed.status.rollout) = (false, Rollout::default());
            // A deleted service's data must not be mounted into different volumes of its successor.
            if !managed
                .latest_spec()
                .template
                .persistent_volumes()
                .eq(spec.written.template.persistent_volumes())
            {
                for instance in managed.instances.values_mut() {
                    instance.data = Data::Discarded;
                }
                self.dirty.instances.extend(managed.instances.keys().cloned());
            }
        }
        // Scaling does not resume an upgrade that has failed.
        if action != Action::Scale || !managed.is_upgrading() {
            managed.retry();
        }
        managed.add_version(id, spec, version);
        self.index.insert(id, managed);
        self.dirty.services.insert(id.clone());
        self.changed.insert(id.clone());
    }
}

impl Spec {
    fn set_version(&mut self, version: Timestamp, old: Option<&Spec>) {
        if self.template_id == Timestamp::default() {
            self.template_id = version;
        }
        let unchanged = old.filter(|it| it.written.has_same_template(&self.written));
        self.changed_at = unchanged.map_or(version, |it| it.changed_at);
    }
}
