//! Limits a request to the services that its client may see and change.
//!
//! A client sees a service only if it may see its tasks. Handlers read services through this module, and no
//! event can be published without an `Audience`.

use std::collections::BTreeMap;
use std::collections::BTreeSet;

use libprocess::quoted;
use mesos_auth::admission::admit_to_team;
use mesos_auth::directory::secrets::{SecretError, SecretName};
use mesos_auth::directory::teams::Level;
use mesos_auth::{Action, Permissions, admission};
use mesos_host::access::check_run;

use super::{ApiError, Call};
use crate::access::{self, Denied};
use crate::core::{ManagedService, Request, needs_of};
use crate::endpoints::dns_label;
use crate::spec::{HostPort, Invalid, PathId, PortRef, ServiceSpec, TaskTemplate};

impl From<Denied> for ApiError {
    fn from(denied: Denied) -> ApiError {
        ApiError::new(denied.status(), denied.to_string())
    }
}

impl Call<'_, '_> {
    pub(super) fn may_view(&self, service: &ServiceSpec) -> bool {
        access::may_view_service(&self.permissions, service)
    }

    /// Returns the services that the client may see. Every list starts from here.
    pub(super) fn visible(&self) -> impl Iterator<Item = (&PathId, &ManagedService)> {
        self.scheduler.services.all.iter().filter(|(_, managed)| self.may_view(managed.latest_spec()))
    }

    /// Looks up a service. A hidden service does not exist, except for a change that the client may make.
    pub(super) fn find(&self, id: &PathId) -> Option<&ManagedService> {
        let managed = self.scheduler.services.all.get(id)?;
        (self.may_view(managed.latest_spec()) || !self.is_read() && self.check_change(id).is_ok())
            .then_some(managed)
    }

    /// Like [`find`](Self::find), for a service that is not being deleted. Returns its latest spec too.
    pub(super) fn service(&self, id: &PathId) -> Result<(&ManagedService, &ServiceSpec), ApiError> {
        let found = self.find(id).filter(|it| !it.is_being_deleted).map(|it| (it, &**it.latest_spec()));
        found.ok_or_else(|| self.no_service(id))
    }

    pub(super) fn exists(&self, id: &PathId) -> bool {
        self.scheduler.services.has_service(id)
    }

    /// Refuses a change. `why` is the reason in a cluster without teams.
    fn refuse(&self, why: &str) -> Result<(), ApiError> {
        let denied = Denied::outside_teams(&self.permissions, |team| format!("/{team}/"));
        Err(denied.map_or_else(|| ApiError::new(403, why), ApiError::from))
    }

    /// Checks that the client may run tasks as the service's users, which is required to change or kill its
    /// tasks.
    pub(super) fn check_users(&self, service: &ServiceSpec) -> Result<(), ApiError> {
        Ok(access::check_run_service(&self.permissions, service)?)
    }

    /// Runs the admission check. Scaling down is exempt, so that a team can stop what it may no longer launch.
    pub(super) fn admit(&self, id: &PathId, new: &ServiceSpec) -> Result<(), ApiError> {
        let old = self.scheduler.services.all.get(id).map(ManagedService::latest_spec);
        if old.is_some_and(|old| new.instances < old.instances && old.has_same_access(new)) {
            return Ok(());
        }
        admit(&self.permissions, new, &self.planned_secrets)?;
        Ok(self.check_own_address(id, new)?)
    }

    /// Checks that the client may change at least something. Runs before the body is parsed.
    pub(super) fn check_any_change(&self) -> Result<(), ApiError> {
        if !self.permissions.allow_some(Action::DeployService) {
            return self.refuse("not authorized to change services; see `deploy_services` in --acls");
        }
        if !self.permissions.allow_some(Action::RunTask) {
            return self.refuse("not authorized to run tasks; see `run_tasks` in --acls");
        }
        Ok(())
    }

    /// Checks that the client may change the service or group `id`, which need not exist yet.
    pub(super) fn check_change(&self, id: &PathId) -> Result<(), ApiError> {
        if !self.permissions.allow(Action::DeployService, Some(id.as_str())) {
            let team = id.first(1).map(|it| it.joined("/")).unwrap_or_default();
            if self.permissions.directory().is_some() && self.permissions.has_level(&team, Level::Member) {
                let why = format!(
                    "not authorized to change {id}: an ACL or a custom authorizer denies `deploy_services`"
                );
                return Err(ApiError::new(403, why));
            }
            return self.refuse(&format!(
                "not authorized to change {}; see `deploy_services` in --acls",
                quoted(id)
            ));
        }
        self.scheduler.services.all.get(id).map_or(Ok(()), |managed| self.check_users(managed.latest_spec()))
    }

    /// Refuses a group outside a tenant's teams, before another error can reveal what the group contains.
    pub(super) fn check_group(&self, group: &PathId) -> Result<(), ApiError> {
        if access::is_tenant(&self.permissions) { self.check_change(group) } else { Ok(()) }
    }

    /// Gives each spec the role of its team, or outside teams the default user.
    pub(super) fn assign_owners(&self, request: &mut Request) -> Result<(), ApiError> {
        for (id, service) in &mut request.services {
            let Some(service) = service else { continue };
            self.check_change(id)?;
            let old = self.scheduler.services.all.get(id).filter(|it| !it.is_being_deleted);
            let old = old.map(|managed| &**managed.latest_spec());
            if let Some(team) = id.parts().next().filter(|name| access::is_team(&self.permissions, name)) {
                assign_team(id, team, service, old)?;
            } else if let Some(user) = &self.scheduler.default_user {
                // A service that runs as the scheduler's user keeps that user, who owns its files.
                if old.is_none_or(|old| old.template.process.user.is_some()) {
                    service.template.process.user.get_or_insert_with(|| user.clone());
                }
            }
        }
        Ok(())
    }

    /// Checks that a tenant's change does not reach beyond the team by a dependency, a DNS name or a probe.
    pub(super) fn check_isolation(&self, request: &Request) -> Result<(), ApiError> {
        if !access::is_tenant(&self.permissions) {
            return Ok(());
        }
        let services = &self.scheduler.services;
        let mut new_labels = BTreeMap::new();
        for (id, service) in &request.services {
            let Some(service) = service else { continue };
            let old = services.all.get(id).map(|it| &**it.latest_spec());
            let mut needs =
                service.needs.keys().filter(|it| !old.is_some_and(|old| old.needs.contains_key(*it)));
            needs.try_for_each(|need| self.check_dependency(need))?;
            match old {
                // A tenant may scale and restart what an admin has defined.
                Some(old) if old.has_same_access(service) => continue,
                Some(_) => {}
                None => _ = new_labels.insert(dns_label(id.as_str()), id),
            }
            if service.template.network.ingress {
                return Err(ApiError::new(
                    403,
                    "only a cluster admin can define an ingress, because it serves all teams",
                ));
            }
            check_probes(&service.template)?;
            self.check_published_ports(service, old)?;
        }
        for other in services.all.keys().take_while(|_| !new_labels.is_empty()) {
            if let Some(id) = new_labels.get(&dns_label(other.as_str()))
                && self.check_change(other).is_err()
            {
                return Err(Invalid::value(
                    "/id",
                    format!("the DNS name of {id} is taken; choose another id"),
                )
                .into());
            }
        }
        Ok(())
    }

    pub(super) fn check_dependency(&self, need: &PathId) -> Result<(), Invalid> {
        if self.permissions.allow(Action::DeployService, Some(need.as_str())) {
            return Ok(());
        }
        Err(Invalid::value("/needs", format!("{} is outside your teams", quoted(need))))
    }
}

/// Sets the role of a service below `/team`. A service that is older than the team keeps its role, and thus stays
/// hidden from the members, until an admin changes the role.
fn assign_team(
    id: &PathId,
    team: &str,
    service: &mut ServiceSpec,
    old: Option<&ServiceSpec>,
) -> Result<(), Invalid> {
    if old.is_none() && id.parent() == PathId::root() {
        return Err(Invalid::value(
            "/id",
            format!("{id} is the group of a team; use an id such as {id}/web"),
        ));
    }
    let kept = old.and_then(ServiceSpec::role).unwrap_or(team);
    match service.role() {
        None => service.template.role = Some(kept.to_owned()),
        Some(role) if role == team || role == kept => {}
        Some(_) => {
            return Err(Invalid::value(
                "/template/role",
                format!("must be {team}, the role of its team, or omitted"),
            ));
        }
    }
    Ok(())
}

/// Limits the checks that the scheduler runs to the instance's own host ports. These checks come from a master's
/// machine and report the response, so neither the spec nor the task's executor may choose their target.
fn check_probes(template: &TaskTemplate) -> Result<(), Invalid> {
    let is_on_host = |port| match port {
        PortRef::Index(n) => template.network.ports.get(n).is_some_and(|it| it.host != HostPort::None),
        PortRef::Number(_) => false,
    };
    let mut health =
        template.health_checks.iter().filter(|it| it.from_scheduler).filter_map(|it| it.probe.port());
    if !health.all(is_on_host) {
        let why = "a check that the scheduler runs needs the index of a host port; use a check that the agent runs, such as MESOS_HTTP";
        return Err(Invalid::value("/template/health_checks", why));
    }
    if template.readiness_check.as_ref().is_some_and(|it| !is_on_host(it.http.port)) {
        return Err(Invalid::value("/template/readiness_check", "needs a port that has a host port"));
    }
    Ok(())
}

/// Runs the master's admission check on a spec, so that a client gets an error instead of failing tasks.
///
/// # Errors
///
/// `Admission` if the team lacks a user or privilege, even if the client is a cluster admin. `Secret` if the
/// spec refers to a secret that its team does not have, and that is not among `planned_secrets`.
fn admit(
    permissions: &Permissions,
    service: &ServiceSpec,
    planned_secrets: &BTreeSet<String>,
) -> Result<(), Denied> {
    let Some(directory) = permissions.directory() else { return Ok(()) };
    for secret in service.secrets() {
        let name = SecretName::for_role(secret, service.role().unwrap_or("*"))?;
        if !directory.secrets.contains_key(name.as_str()) && !planned_secrets.contains(name.as_str()) {
            return Err(SecretError::NotFound(name).into());
        }
    }
    let role = service.role().unwrap_or("*");
    if directory.team_of_role(role).is_none() && service.template.image.is_some() {
        // Outside teams, the image defines the user.
        check_run(permissions, Some(role), Some("root"))?;
    }
    let mut needs = needs_of(service);
    Ok(match directory.team_of_role(role) {
        Some((name, team)) => {
            needs.users.retain(|_| !service.can_map_users());
            admit_to_team(name, team, &needs)
        }
        // Outside teams the master trusts the scheduler, so only this check limits an account from an ACL file.
        None => admission::admit(permissions, role, &needs),
    }?)
}
