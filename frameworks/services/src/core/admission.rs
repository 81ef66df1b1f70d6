//! The checks of a request that need the other services, and the roles and service ports that it is given.

use std::collections::{BTreeMap, BTreeSet};

use super::{ChangeError, Request, Services};
use crate::spec::ROLE_OF_VOLUMES;
use crate::spec::{Invalid, PathId, ServiceSpec};

/// The range from which service ports are assigned. Load balancers identify services by these ports.
pub(super) const SERVICE_PORTS: std::ops::RangeInclusive<u16> = 10_000..=20_000;

impl Services {
    /// Validates the specs of a request, and returns them with their roles and service ports.
    pub(super) fn admit(
        &self,
        request: &Request,
    ) -> Result<BTreeMap<PathId, Option<ServiceSpec>>, ChangeError> {
        self.check_distinct_ids(request)?;
        let mut services = request.services.clone();
        for (id, service) in services.iter_mut().filter_map(|(id, it)| Some((id, it.as_mut()?))) {
            self.assign_role(id, service)?;
            self.check_volumes(id, service)?;
        }
        self.assign_ports(&mut services)?;
        Ok(services)
    }

    /// Validates changed specs as their instances will be launched, with what their images add.
    pub(super) fn check_effective(
        &self,
        changed: &BTreeMap<PathId, Option<ServiceSpec>>,
    ) -> Result<(), Invalid> {
        for (limits, (id, service)) in
            self.settings.limits.iter().flat_map(|it| changed.iter().map(move |of| (it, of)))
        {
            match (service, self.all.get(id)) {
                // A service that the master no longer allows can still be scaled to zero.
                (Some(service), old) if service.instances > 0 || old.is_none() => {
                    limits.check(id, service)?
                }
                (None, Some(old)) if old.latest_spec().template.has_persistent_volumes() => {
                    limits.check_deletion(&format!("the volumes of {id}"))?;
                }
                _ => {}
            }
        }
        self.check_addresses(changed)?;
        self.check_named_volumes(changed)
    }

    /// Assigns the default role to a service without one, and validates the role.
    fn assign_role(&self, id: &PathId, service: &mut ServiceSpec) -> Result<(), Invalid> {
        let of_group = id.first(1).filter(|group| group != id).map(|group| group.joined("/"));
        let mut default = self.settings.role.clone();
        if default == "*"
            && (service.template.has_named_volumes() || service.template.has_persistent_volumes())
        {
            ROLE_OF_VOLUMES.clone_into(&mut default);
        }
        let Some(role) = service.role().filter(|_| !service.needs_role()).map(str::to_owned) else {
            service.template.role = Some(default);
            return self.check_accepted_roles(service);
        };
        let old = self.all.get(id).and_then(|managed| managed.latest_spec().role());
        let allowed = [Some(&*default), Some(&*self.settings.role), of_group.as_deref(), old];
        if !allowed.contains(&Some(&*role)) {
            let allowed: BTreeSet<_> = allowed.into_iter().flatten().collect();
            let allowed = allowed.into_iter().collect::<Vec<_>>().join(", ");
            return Err(Invalid::value("/template/role", format!("must be one of {allowed}")));
        }
        if role == "*" && service.template.has_persistent_volumes() {
            return Err(Invalid::value(
                "/template/role",
                "must not be * with persistent volumes, whose disk is reserved",
            ));
        }
        self.check_accepted_roles(service)
    }

    fn check_accepted_roles(&self, service: &ServiceSpec) -> Result<(), Invalid> {
        let role = service.role().unwrap_or("*");
        let is_wrong = |roles: &[String]| roles.iter().any(|it| it != "*" && it != role);
        if service.template.accepted_roles.as_deref().is_some_and(is_wrong) {
            return Err(Invalid::value(
                "/template/accepted_roles",
                format!("may contain only * and the role {role}"),
            ));
        }
        Ok(())
    }

    /// Rejects changes to persistent volumes, which are created once with their instances.
    fn check_volumes(&self, id: &PathId, service: &ServiceSpec) -> Result<(), Invalid> {
        let Some(managed) = self.all.get(id).filter(|managed| !managed.is_being_deleted) else {
            return Ok(());
        };
        // A spec that the service has not moved to has created nothing.
        if !managed.latest_spec().template.has_persistent_volumes()
            || !managed.target_spec().template.has_persistent_volumes()
                && managed.instances.values().all(|it| it.volumes.is_empty())
        {
            return Ok(());
        }
        if !managed.latest_spec().template.persistent_volumes().eq(service.template.persistent_volumes()) {
            return Err(Invalid::value(
                "/template/mounts",
                "Persistent volumes can not be updated: delete the service, or create another one",
            ));
        }
        if managed.latest_spec().role() != service.role() {
            return Err(Invalid::value(
                "/template/role",
                "can not change: the persistent volumes are reserved for the old one",
            ));
        }
        Ok(())
    }

    /// Assigns a port to every service port that is 0.
    fn assign_ports(&self, changes: &mut BTreeMap<PathId, Option<ServiceSpec>>) -> Result<(), ChangeError> {
        let old_ports = |id: &PathId| {
            self.all.get(id).map(|it| it.latest_spec().template.network.service_ports()).unwrap_or_default()
        };
        let mut n_replaced: BTreeMap<u16, usize> = BTreeMap::new();
        changes.keys().flat_map(old_ports).for_each(|port| *n_replaced.entry(port).or_default() += 1);
        let has_other_user =
            |port: &u16| self.index.n_uses(*port) > n_replaced.get(port).copied().unwrap_or(0);
        let mut taken: BTreeSet<u16> =
            changes.values().flatten().flat_map(|it| it.template.network.service_ports()).collect();
        // Excludes the ports of the services being changed, which keep them.
        let mut unused = SERVICE_PORTS.filter(|port| self.index.n_uses(*port) == 0);
        for (id, service) in changes.iter_mut() {
            let Some(spec) = service else { continue };
            // A new spec keeps the previous version's ports.
            let old = old_ports(id);
            for (n, port) in spec
                .template
                .network
                .ports
                .iter_mut()
                .map(|it| &mut it.service)
                .enumerate()
                .filter(|(_, port)| **port == 0)
            {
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
