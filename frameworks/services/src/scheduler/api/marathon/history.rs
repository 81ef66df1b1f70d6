//! The earlier versions of a group, reconstructed from the kept specs of its members, including deleted ones.

use std::collections::{BTreeMap, BTreeSet};

use mesos_auth::Permissions;
use serde::{Deserialize, Serialize};

use super::Groups;
use crate::access::may_view_service;
use crate::core::{Deletion, Request, Services, Spec, Timestamp};
use crate::spec::{PathId, ServiceSpec, length_of};
use crate::stacks::Cause;

/// Limits on the count and total size of the kept deletions. Every group change rewrites all of them.
const DELETIONS_MAX: usize = 100;
const DELETIONS_BYTES_MAX: usize = 512 << 10;

/// Why an earlier version of a group cannot be reconstructed.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum HistoryError {
    /// The definition that this service had then is no longer retained.
    DefinitionEvicted(PathId),
    /// Some services that were deleted since then, from any group, are no longer known.
    DeletionsEvicted,
}

/// The services that were deleted last.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Deletions {
    kept: Vec<Deletion>,
    /// When the latest service that is no longer kept was deleted.
    last_evicted: Option<Timestamp>,
}

impl Deletions {
    pub(super) fn extend(&mut self, new: Vec<Deletion>) {
        self.kept.extend(new);
        let mut n_bytes = 0;
        let fits = |it: &&Deletion| {
            n_bytes += length_of(it);
            n_bytes <= DELETIONS_BYTES_MAX
        };
        let n_kept = self.kept.iter().rev().take(DELETIONS_MAX).take_while(fits).count();
        let evicted = self.kept.drain(..self.kept.len() - n_kept);
        self.last_evicted = evicted.map(|it| it.until).max().or(self.last_evicted);
    }
}

/// A kept spec with its version.
pub(super) type Version<'a> = (Timestamp, &'a Spec);

impl Request {
    /// Sets a service to a kept spec, with the image that it had then.
    pub(super) fn restore(&mut self, id: &PathId, (version, spec): Version<'_>) {
        self.services.insert(id.clone(), Some(ServiceSpec::clone(&spec.written)));
        self.restored.insert(id.clone(), version);
        self.cause = Cause::Rollback;
    }
}

impl Groups {
    /// Returns every time at which something in the group changed that `client` may see.
    pub(crate) fn versions(
        &self,
        services: &Services,
        group: &PathId,
        client: &Permissions,
    ) -> BTreeSet<Timestamp> {
        let members = services
            .visible_within(group, client)
            .flat_map(|(id, _)| services.versions(id))
            .map(|(it, _)| it);
        let groups = self.visible_within(group, client).map(|(_, it)| it.version);
        let deleted = self
            .deletions
            .kept
            .iter()
            .filter(|it| it.id.is_within(group) && may_view_service(client, &it.spec.written));
        let deleted = deleted.flat_map(|it| [it.since, it.until]);
        members.chain(groups).chain(deleted).filter(|it| *it > Timestamp::default()).collect()
    }

    /// Returns whether `time` identifies a state of the group. A time after the last change does not: a rollback to it would
    /// restore nothing.
    pub(super) fn has_version(&self, services: &Services, group: &PathId, time: Timestamp) -> bool {
        let everything = Permissions::default();
        let first = self.versions(services, group, &everything).first().copied();
        let last = self.versions(services, &PathId::root(), &everything).last().copied();
        first.zip(last).is_some_and(|(first, last)| (first..=last).contains(&time))
    }

    /// Returns the members that a group had at `time`, and that `client` may see. Fails if the result could be incomplete.
    pub(crate) fn members_at<'a>(
        &'a self,
        services: &'a Services,
        group: &'a PathId,
        time: Timestamp,
        client: &'a Permissions,
    ) -> Result<BTreeMap<&'a PathId, Version<'a>>, HistoryError> {
        if self.deletions.last_evicted.is_some_and(|deletion| deletion > time) {
            return Err(HistoryError::DeletionsEvicted);
        }
        let is_visible = |spec: &Spec| may_view_service(client, &spec.written);
        let deleted = || {
            self.deletions.kept.iter().filter(|it| it.id.parent().is_within(group) && is_visible(&it.spec))
        };
        let deleted_since = deleted().filter(|it| (it.since..it.until).contains(&time));
        let mut members: BTreeMap<_, _> = deleted_since.map(|it| (&it.id, (it.since, &it.spec))).collect();
        for (id, managed) in services.visible_within(group, client) {
            match services.versions(id).rev().find(|(version, _)| *version <= time) {
                Some(version) => _ = members.insert(id, version),
                // A service that was deleted and recreated since then keeps its deleted spec.
                None if managed.created > time => {}
                None => return Err(HistoryError::DefinitionEvicted(id.clone())),
            }
        }
        // Only the last spec of a deleted service is kept.
        if let Some(lost) =
            deleted().find(|it| (it.created..it.since).contains(&time) && !members.contains_key(&it.id))
        {
            return Err(HistoryError::DefinitionEvicted(lost.id.clone()));
        }
        members.retain(|_, (_, spec)| is_visible(spec));
        Ok(members)
    }

    /// Returns the request that rolls a group's members back to `time`.
    pub(crate) fn rollback_to(
        &self,
        services: &Services,
        group: &PathId,
        time: Timestamp,
    ) -> Result<Request, HistoryError> {
        let current = services.within(group).map(|(id, _)| (id.clone(), None)).collect();
        let mut request = Request { services: current, cause: Cause::Rollback, ..Request::default() };
        for (id, version) in self.members_at(services, group, time, &Permissions::default())? {
            request.restore(id, version);
        }
        Ok(request)
    }
}
