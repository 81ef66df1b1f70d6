//! The way of a change into the core. Both APIs take it.

use std::collections::{BTreeMap, BTreeSet};

use mesos_api::store::Size;
use mesos_auth::share::ShareExceeded;
use mesos_host::Hosted as _;

use super::marathon::GroupEdits;
use super::{ApiError, Call, Submitted};
use crate::core::Request;
use crate::spec::{PathId, ServiceSpec, length_of};

impl Call<'_, '_> {
    /// Completes the specs. Checks that the client is authorized for the change, and that the store has room.
    pub(super) fn check(&mut self, request: &mut Request, groups: &GroupEdits) -> Result<(), ApiError> {
        self.assign_owners(request)?;
        request.author = self.permissions.name().map(str::to_owned);
        request.account_version =
            self.permissions.directory().and_then(|it| it.version_of_account(self.permissions.name()?));
        self.authorize_groups(groups)?;
        for (id, service) in &request.services {
            self.check_change(id)?;
            let Some(service) = service else { continue };
            self.admit(id, service)?;
            self.check_users(service)?;
            self.check_external_volumes(id, service)?;
        }
        self.check_isolation(request)?;
        self.scheduler.adapter.apply_rules(&self.scheduler.services, request, groups)?;
        let mut needed = Size::default();
        for (id, service) in request.services.iter().filter_map(|(id, it)| Some((id, it.as_ref()?))) {
            let length = length_of(service);
            // A large change is staged next to the old entries. The stack and the service each store the spec.
            let old = self.scheduler.services.all.get(id).map_or(0, length_of);
            needed = Size { entries: needed.entries + 3, bytes: needed.bytes + 2 * (length + old) as u64 };
        }
        needed.bytes += request.source.as_ref().map_or(0, |it| it.len() as u64);
        // Stopping instances may be the way to make room.
        let is_smaller = |id, new: &ServiceSpec| {
            let old = self.scheduler.services.spec(id).map(|it| &it.written);
            old.is_some_and(|old| new.instances < old.instances && old.has_same_template(new))
        };
        let adds =
            request.services.iter().any(|(id, new)| new.as_ref().is_some_and(|it| !is_smaller(id, it)));
        if adds || groups.values().any(Option::is_some) {
            let room = self.scheduler.pending_writes().check_room(needed);
            room.map_err(|error| ApiError::new(507, error.to_string()))?;
        }
        self.check_shares(request, groups, needed).map_err(|error| ApiError::new(507, error.to_string()))
    }

    /// Keeps each team that the request adds to within its share. `needed` is what the request takes of the store.
    fn check_shares(
        &mut self,
        request: &Request,
        groups: &GroupEdits,
        needed: Size,
    ) -> Result<(), ShareExceeded> {
        let tops: BTreeSet<_> =
            request.services.keys().chain(groups.keys()).filter_map(|id| id.first(1)).collect();
        for group in tops {
            let team = group.joined("/");
            if crate::access::is_team(&self.permissions, &team) {
                self.scheduler.adapter.groups.check_share(
                    &self.scheduler.services,
                    &group,
                    request,
                    groups,
                )?;
                self.scheduler.services.check_share(&group, request)?;
                // The keys of services, of a stack with the name of the team, and of instances.
                let (prefixes, store) = (
                    [format!("{group}/"), format!("{group}#"), format!("{team}_")],
                    self.scheduler.pending_writes(),
                );
                store.check_share(
                    &team,
                    store.size_of(|key| prefixes.iter().any(|it| key.starts_with(it))),
                    needed,
                )?;
            }
        }
        Ok(())
    }

    /// Rejects a rollback that would delete persistent volumes. The client only names a version or a
    /// deployment, and may not know about the volumes.
    pub(super) fn check_rollback(
        &self,
        services: &BTreeMap<PathId, Option<ServiceSpec>>,
    ) -> Result<(), ApiError> {
        let has_data = |id: &PathId| {
            let mut instances =
                self.scheduler.services.all.get(id).into_iter().flat_map(|it| it.instances.values());
            self.scheduler.services.has_service(id)
                && instances.any(|it| !it.volumes.is_empty() && (it.has_run() || it.is_waiting()))
        };
        let Some((id, _)) = services.iter().find(|(id, service)| service.is_none() && has_data(id)) else {
            return Ok(());
        };
        self.check_change(id)?;
        let why = format!(
            "The rollback would delete {id} with the data in its persistent volumes. If you want that, delete {id} first."
        );
        Err(ApiError::new(409, why))
    }

    /// Applies a request that has passed [`check`](Self::check).
    pub(super) fn submit(&mut self, request: &Request, groups: &GroupEdits) -> Result<Submitted, ApiError> {
        let id = self.calls.uuid().to_string();
        let version = self.scheduler.services.update(request, &id, self.now)?;
        self.scheduler.adapter.groups.store(groups, version);
        self.announce(request);
        Ok(Submitted { id, version })
    }
}
