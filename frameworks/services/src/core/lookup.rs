//! Finds services by the paths of their IDs.

use mesos_auth::Permissions;

use super::{ManagedService, Request, Services, Spec, Timestamp};
use crate::access::may_view_service;
use crate::spec::{Invalid, PathId, ServiceSpec};

impl Services {
    /// Returns the services in a group and its subgroups, excluding a service whose ID equals the group's.
    pub(crate) fn within<'a>(
        &'a self,
        group: &'a PathId,
    ) -> impl Iterator<Item = (&'a PathId, &'a ManagedService)> {
        let from = self.all.range::<PathId, _>(group..);
        from.take_while(|(id, _)| id.as_str().starts_with(group.as_str()))
            .filter(move |(id, managed)| !managed.is_being_deleted && id.is_within(group) && **id != *group)
    }

    /// Like [`within`](Self::within), but only the services that `client` may see.
    pub(crate) fn visible_within<'a>(
        &'a self,
        group: &'a PathId,
        client: &'a Permissions,
    ) -> impl Iterator<Item = (&'a PathId, &'a ManagedService)> {
        self.within(group).filter(move |(_, managed)| may_view_service(client, managed.latest_spec()))
    }

    pub(crate) fn has_service(&self, id: &PathId) -> bool {
        self.all.get(id).is_some_and(|it| !it.is_being_deleted)
    }

    /// Like [`within`](Self::within), with the specs that the services have after `request`.
    pub(crate) fn within_after<'a>(
        &'a self,
        group: &'a PathId,
        request: &'a Request,
    ) -> impl Iterator<Item = (&'a PathId, &'a ServiceSpec)> {
        let kept = self.within(group).filter(|(id, _)| !request.services.contains_key(*id));
        let changed = request.services.iter().filter_map(|(id, it)| Some((id, it.as_ref()?)));
        kept.map(|(id, it)| (id, &**it.latest_spec())).chain(changed.filter(|(id, _)| id.is_within(group)))
    }

    /// Returns whether the service `id` exists after `request`.
    pub(crate) fn has_service_after(&self, id: &PathId, request: &Request) -> bool {
        request.services.get(id).map_or(self.has_service(id), Option::is_some)
    }

    /// Rejects a request after which one service would be below another.
    pub(super) fn check_distinct_ids(&self, request: &Request) -> Result<(), Invalid> {
        for id in request.services.iter().filter(|(_, it)| it.is_some()).map(|(id, _)| id) {
            let is_group = self.within(id).any(|(member, _)| self.has_service_after(member, request));
            let clash = id
                .ancestors()
                .find(|it| self.has_service_after(it, request))
                .or(is_group.then(|| id.clone()));
            clash.map_or(Ok(()), |it| Err(Invalid::same_id(&it)))?;
        }
        Ok(())
    }

    /// Returns the kept specs of a service by version, oldest first.
    pub(crate) fn versions<'a>(
        &'a self,
        id: &'a PathId,
    ) -> impl DoubleEndedIterator<Item = (Timestamp, &'a Spec)> {
        let specs = self.stack_of(id).into_iter().flat_map(|stack| stack.versions(id));
        specs.map(|(version, spec)| (*version, spec))
    }
}
