//! The checks of a request that need the other services, and the roles and service ports that it is given.

use std::collections::{BTreeMap, BTreeSet};

use super::index::service_ports;
use super::{ChangeError, Group, Request, Services};
use crate::definition::extensions::volumes::ROLE_OF_VOLUMES;
use crate::definition::{App, Invalid, PathId};

/// The range from which service ports are assigned. Load balancers identify apps by these ports.
pub(super) const SERVICE_PORTS: std::ops::RangeInclusive<u16> = 10_000..=20_000;
/// The maximum number of groups with settings plus their dependencies. They are all stored in one entry.
pub(super) const GROUPS_MAX: usize = 20_000;

impl Services {
    /// Validates the specs of a request, and returns them with their roles and service ports.
    pub(super) fn admit(&self, request: &Request) -> Result<BTreeMap<PathId, Option<App>>, ChangeError> {
        if request.services.values().any(Option::is_some) || request.groups.values().any(Option::is_some) {
            self.check_groups(request)?;
            self.check_distinct_ids(request)?;
        }
        let mut services = request.services.clone();
        for (id, service) in services.iter_mut().filter_map(|(id, it)| Some((id, it.as_mut()?))) {
            self.assign_role(id, service, request)?;
            self.check_volumes(id, service)?;
        }
        self.assign_ports(&mut services)?;
        Ok(services)
    }

    /// Validates changed specs as their instances will be launched, with what their images add.
    pub(super) fn check_effective(&self, changed: &BTreeMap<PathId, Option<App>>) -> Result<(), Invalid> {
        for (limits, (id, service)) in
            self.settings.limits.iter().flat_map(|it| changed.iter().map(move |of| (it, of)))
        {
            match (service, self.all.get(id)) {
                // A service that the master no longer allows can still be scaled to zero.
                (Some(service), old) if service.instances > 0 || old.is_none() => {
                    limits.check(id, service)?
                }
                (None, Some(old)) if old.service().has_persistent_volumes() => {
                    limits.check_deletion(&format!("the volumes of {id}"))?;
                }
                _ => {}
            }
        }
        self.check_addresses(changed)?;
        self.check_named_volumes(changed)
    }

    fn check_groups(&self, request: &Request) -> Result<(), Invalid> {
        let size = |group: &Group| 1 + group.dependencies.len();
        let added: usize = request.groups.values().flatten().map(size).sum();
        let removed: usize = request.groups.keys().filter_map(|id| self.groups.get(id)).map(size).sum();
        if added > removed && self.groups.values().map(size).sum::<usize>() + added - removed > GROUPS_MAX {
            let why =
                format!("there can be at most {GROUPS_MAX} groups and dependencies of groups; delete some");
            return Err(Invalid::value("/groups", why));
        }
        self.check_implied_groups(request)
    }

    /// Enforces the group limit on implicit groups: each ID segment is a group that `GET /v2/groups` lists,
    /// even without settings.
    fn check_implied_groups(&self, request: &Request) -> Result<(), Invalid> {
        let of_services = request.services.iter().filter(|(_, it)| it.is_some()).map(|(id, _)| id.parent());
        let named = request.groups.iter().filter(|(_, it)| it.is_some()).map(|(id, _)| id.clone());
        let new: Vec<_> = of_services.chain(named).filter(|group| !self.has_group(group)).collect();
        if new.is_empty() {
            return Ok(());
        }
        let services = self.all.keys().filter(|id| !matches!(request.services.get(id), Some(None)));
        let settings = self.groups.keys().filter(|id| !matches!(request.groups.get(id), Some(None)));
        let parents = services.filter_map(|id| Some(id.as_str().rsplit_once('/')?.0));
        let mut groups = BTreeSet::new();
        for mut group in parents.chain(settings.chain(&new).map(PathId::as_str)) {
            while group.len() > 1 && groups.insert(group) {
                group = group.rsplit_once('/').map_or("", |(parent, _)| parent);
            }
            if groups.len() > GROUPS_MAX {
                let why = format!(
                    "there can be at most {GROUPS_MAX} groups, and each part of an id is one; delete some"
                );
                return Err(Invalid::value("/groups", why));
            }
        }
        Ok(())
    }

    /// Assigns the default role to a service without one, and validates the role.
    fn assign_role(&self, id: &PathId, service: &mut App, request: &Request) -> Result<(), Invalid> {
        let group = id.first(1).filter(|group| group != id);
        let settings = group.as_ref().and_then(|group| {
            let changed = request.groups.get(group).map(Option::as_ref);
            changed.unwrap_or_else(|| self.groups.get(group))
        });
        let of_group = group.as_ref().map(|group| group.joined("/"));
        let mut default = match &of_group {
            Some(role) if settings.is_some_and(|it| it.enforce_role) => role.clone(),
            _ => self.settings.role.clone(),
        };
        if default == "*" && (service.has_named_volumes() || service.has_persistent_volumes()) {
            ROLE_OF_VOLUMES.clone_into(&mut default);
        }
        // An app that gains a named volume still has the role `*` that it was assigned before.
        let Some(role) =
            service.role().filter(|it| *it != "*" || !service.has_named_volumes()).map(str::to_owned)
        else {
            service.role = Some(default);
            return self.check_accepted_roles(service);
        };
        let old = self.all.get(id).and_then(|managed| managed.service().role());
        let allowed = [Some(&*default), Some(&*self.settings.role), of_group.as_deref(), old];
        if !allowed.contains(&Some(&*role)) {
            let allowed: BTreeSet<_> = allowed.into_iter().flatten().collect();
            let allowed = allowed.into_iter().collect::<Vec<_>>().join(", ");
            return Err(Invalid::value("/role", format!("must be one of {allowed}")));
        }
        if role == "*" && service.has_persistent_volumes() {
            return Err(Invalid::value(
                "/role",
                "must not be * with persistent volumes, whose disk is reserved",
            ));
        }
        self.check_accepted_roles(service)
    }

    fn check_accepted_roles(&self, service: &App) -> Result<(), Invalid> {
        let role = service.role().unwrap_or("*");
        let is_wrong = |roles: &[String]| roles.iter().any(|it| it != "*" && it != role);
        if service.accepted_roles().is_some_and(is_wrong) {
            return Err(Invalid::value(
                "/acceptedResourceRoles",
                format!("may contain only * and the role {role}"),
            ));
        }
        Ok(())
    }

    /// Rejects changes to persistent volumes, which are created once with their instances.
    fn check_volumes(&self, id: &PathId, service: &App) -> Result<(), Invalid> {
        let Some(managed) = self.all.get(id).filter(|managed| !managed.is_being_deleted) else {
            return Ok(());
        };
        // A spec that the service has not moved to has created nothing.
        if !managed.service().has_persistent_volumes()
            || !managed.enforced().has_persistent_volumes()
                && managed.instances.values().all(|it| it.volumes.is_empty())
        {
            return Ok(());
        }
        if !managed.service().persistent_volumes().eq(service.persistent_volumes()) {
            return Err(Invalid::value(
                "/container/volumes",
                "Persistent volumes can not be updated: delete the service, or create another one",
            ));
        }
        if managed.service().role() != service.role() {
            return Err(Invalid::value(
                "/role",
                "can not change: the persistent volumes are reserved for the old one",
            ));
        }
        Ok(())
    }

    /// Assigns a port to every service port that is 0.
    fn assign_ports(&self, changes: &mut BTreeMap<PathId, Option<App>>) -> Result<(), ChangeError> {
        let old_ports =
            |id: &PathId| self.all.get(id).map(|it| service_ports(it.service())).unwrap_or_default();
        let mut n_replaced: BTreeMap<u16, usize> = BTreeMap::new();
        changes.keys().flat_map(old_ports).for_each(|port| *n_replaced.entry(port).or_default() += 1);
        let has_other_user =
            |port: &u16| self.index.n_uses(*port) > n_replaced.get(port).copied().unwrap_or(0);
        let mut taken: BTreeSet<u16> = changes.values().flatten().flat_map(service_ports).collect();
        // Excludes the ports of the services being changed, which keep them.
        let mut unused = SERVICE_PORTS.filter(|port| self.index.n_uses(*port) == 0);
        for (id, service) in changes.iter_mut() {
            let Some(app) = service else { continue };
            // A new definition keeps the previous version's ports.
            let old = old_ports(id);
            for (n, port) in app.service_ports_mut().into_iter().enumerate().filter(|(_, port)| **port == 0) {
                let kept = old
                    .get(n)
                    .copied()
                    .filter(|port| *port > 0 && !taken.contains(port) && !has_other_user(port));
                let free = || unused.find(|port| !taken.contains(port));
                *port = kept.or_else(free).ok_or(ChangeError::NoServicePort)?;
                taken.insert(*port);
            }
        }
        Ok(())
    }
}
