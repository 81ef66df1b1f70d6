//! Validates definition changes and turns them into deployments.

use std::collections::{BTreeMap, BTreeSet};

use super::dependencies::{OrderError, levels};
use super::deployment::{ActionKind, ServiceChange, Step, steps};
use super::index::service_ports;
use super::{Deployment, Group, ManagedService, Services, Timestamp};
use crate::definition::{App, Invalid, PathId, VersionInfo};

/// The range from which service ports are assigned. Load balancers identify apps by these ports.
pub(super) const SERVICE_PORTS: std::ops::RangeInclusive<u16> = 10_000..=20_000;
/// The maximum number of concurrent deployments per top-level group, so that one team's stuck deployments do
/// not block the others.
const DEPLOYMENTS_OF_GROUP_MAX: usize = 100;
/// The maximum number of concurrent deployments. Deletions are exempt from both limits.
const DEPLOYMENTS_MAX: usize = 1_000;
/// The maximum number of groups with settings plus their dependencies. They are all stored in one entry.
pub(super) const GROUPS_MAX: usize = 20_000;
/// The default role of services with persistent volumes, which cannot be reserved for `*`.
const ROLE_OF_VOLUMES: &str = "marathon";

/// The reason a change was rejected. A rejected change has no effect.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum ChangeError {
    /// The services are locked by these deployments.
    Locked(Vec<String>),
    Order(OrderError),
    TooManyDeployments,
    NoServicePort,
    /// A one-off service depends on this service, which is down and is not part of the change.
    DependencyDown(PathId),
    Invalid(Invalid),
}

/// A requested change to services and groups.
#[derive(Debug, Clone, Default)]
pub(crate) struct Request {
    /// New definitions. `None` deletes the service.
    pub(crate) services: BTreeMap<PathId, Option<App>>,
    /// New group settings. `None` deletes the settings.
    pub(crate) groups: BTreeMap<PathId, Option<Group>>,
    /// Restarts the instances even if the definition is unchanged.
    pub(crate) restarts: bool,
    /// Keeps the instances of the last healthy version, even if a restart has made them outdated.
    pub(crate) reverts: bool,
    /// Cancels conflicting deployments.
    pub(crate) force: bool,
}

impl Request {
    fn restarts(&self, service: &PathId) -> bool {
        self.restarts && self.services.contains_key(service)
    }

    /// Returns the existing configuration whose instances can run `new`.
    fn config(&self, id: &PathId, managed: &ManagedService, new: &App) -> Option<Timestamp> {
        let healthy =
            (self.reverts && self.services.contains_key(id)).then(|| managed.healthy_config_of(new));
        healthy.flatten().or_else(|| managed.config_of(new)).filter(|_| !self.restarts(id))
    }
}

/// The ID and version of a started deployment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct StartedDeployment {
    pub(crate) id: String,
    pub(crate) version: Timestamp,
}

/// A validated change.
struct Plan {
    /// The definitions, with roles and service ports assigned.
    services: BTreeMap<PathId, Option<App>>,
    changes: BTreeMap<PathId, ServiceChange>,
    steps: Vec<Step>,
    locked: Vec<String>,
}

impl Services {
    /// Applies a request as a deployment with the new ID `id`.
    pub(crate) fn update(
        &mut self,
        request: Request,
        id: String,
        now: Timestamp,
    ) -> Result<StartedDeployment, ChangeError> {
        let plan = self.plan(&request)?;
        let version = self.next_version(now);
        for other in &plan.locked {
            self.cancel_deployment(other, now);
        }
        for (group, settings) in &request.groups {
            self.dirty.groups = true;
            match settings {
                Some(settings) => {
                    _ = self.groups.insert(group.clone(), Group { version, ..settings.clone() })
                }
                None => _ = self.groups.remove(group),
            }
        }
        self.remove_replaced_groups(&request);
        let old = |id: &PathId| {
            self.all.get(id).filter(|it| !it.is_being_deleted).map(|it| App::clone(it.service()))
        };
        let before = plan.changes.keys().map(|id| (id.clone(), old(id))).collect();
        for (id, new) in plan.services {
            match (plan.changes.get(&id), new) {
                (Some(change), Some(service)) => {
                    self.define(id.clone(), service, *change, &request, version);
                    self.all.entry(id).and_modify(|managed| managed.changed_at = Some(now));
                }
                (Some(_), None) => self.record_deletion(&id, version),
                (None, _) => {}
            }
        }
        if self.dirty.groups {
            self.trim_removed();
        }
        if !plan.steps.is_empty() {
            self.deployments.push(Deployment {
                id: id.clone(),
                version,
                steps: plan.steps,
                current: 0,
                waits_at: 0.into(),
                shown_plan: Default::default(),
                awaited: self.awaited(&plan.changes),
                before,
            });
            self.begin_step(self.deployments.len() - 1, now);
            for service in plan.changes.keys() {
                self.settle(service, now);
            }
            self.advance_deployments(now);
        }
        Ok(StartedDeployment { id, version })
    }

    /// Makes the definition that each service runs its latest version again. No instance is affected.
    pub(super) fn drop_pending_definitions<'a>(
        &mut self,
        ids: impl Iterator<Item = &'a PathId>,
        now: Timestamp,
    ) {
        let version = self.next_version(now);
        for id in ids {
            let Some(managed) = self.all.get(id).filter(|it| !it.is_being_deleted && !it.awaits_start())
            else {
                continue;
            };
            let (service, config) = (App::clone(managed.enforced()), managed.config);
            self.define(id.clone(), service, ServiceChange::Scale, &Request::default(), version);
            self.all.entry(id.clone()).and_modify(|managed| {
                managed.configs.insert(version, config);
                (managed.enforced, managed.changed_at) = (version, Some(now));
            });
        }
    }

    /// Returns the deployment steps for a request without applying it.
    pub(crate) fn dry_run(&self, request: &Request) -> Result<Vec<Step>, ChangeError> {
        self.plan(request).map(|plan| plan.steps)
    }

    fn plan(&self, request: &Request) -> Result<Plan, ChangeError> {
        let locks = |it: &&Deployment| request.services.keys().any(|service| it.affects(service));
        let locked: Vec<_> = self.deployments.iter().filter(locks).map(|it| it.id.clone()).collect();
        if !request.force && !locked.is_empty() {
            return Err(ChangeError::Locked(locked));
        }
        let only_deletes =
            request.services.values().all(Option::is_none) && request.groups.values().all(Option::is_none);
        if !only_deletes {
            self.check_deployments(request, &locked)?;
            self.check_groups(request).map_err(ChangeError::Invalid)?;
            self.check_distinct_ids(request).map_err(ChangeError::Invalid)?;
        }
        let mut services = request.services.clone();
        for (id, service) in &mut services {
            if let Some(service) = service {
                self.assign_role(id, service, request).map_err(ChangeError::Invalid)?;
                self.check_volumes(id, service).map_err(ChangeError::Invalid)?;
                // An app that the master no longer allows can still be scaled to zero.
                if let Some(limits) = self
                    .settings
                    .limits
                    .as_ref()
                    .filter(|_| service.instances > 0 || !self.all.contains_key(id))
                {
                    limits.check(id, service).map_err(ChangeError::Invalid)?;
                }
            } else if let Some(limits) = self.settings.limits.as_ref().filter(|_| !request.reverts)
                && self.all.get(id).is_some_and(|it| it.service().has_persistent_volumes())
            {
                limits.check_deletion(&format!("the volumes of {id}")).map_err(ChangeError::Invalid)?;
            }
        }
        self.check_addresses(&services).map_err(ChangeError::Invalid)?;
        self.check_named_volumes(&services).map_err(ChangeError::Invalid)?;
        self.assign_ports(&mut services)?;
        for (id, service) in self.deployments.iter().filter(locks).flat_map(|it| self.unfinished_changes(it))
        {
            services.entry(id).or_insert(service);
        }
        self.drop_unawaited_failures(&mut services, request);
        let change = |(id, new): (&PathId, &Option<App>)| {
            // An action inherited from a cancelled deployment may have started already, but its dependents
            // must still wait for it.
            let waiting = (!request.services.contains_key(id)).then_some(ServiceChange::Scale);
            let change = self.change(id, new.as_ref(), request).or(waiting)?;
            (new.is_some() || self.all.contains_key(id)).then(|| (id.clone(), change))
        };
        let changes: BTreeMap<_, _> = services.iter().filter_map(change).collect();
        for (id, service) in request.services.iter().filter(|_| !request.reverts) {
            if let (Some(service), Some(ServiceChange::Start { .. } | ServiceChange::Restart)) =
                (service, changes.get(id))
            {
                self.check_conditions(service, &services, &changes).map_err(ChangeError::Invalid)?;
                self.check_running_dependencies(service, &changes)?;
            }
        }
        let steps = match self.order(&services, &changes, request) {
            // Always allow deletions, or an oversized dependency graph could never shrink.
            Err(OrderError::TooManyEdges) if only_deletes => steps(&changes, |_| 0),
            ordered => ordered,
        };
        Ok(Plan { steps: steps.map_err(ChangeError::Order)?, services, changes, locked })
    }

    /// Orders changes into steps by dependency. `services` holds the definitions that differ from the current
    /// ones.
    fn order(
        &self,
        services: &BTreeMap<PathId, Option<App>>,
        changes: &BTreeMap<PathId, ServiceChange>,
        request: &Request,
    ) -> Result<Vec<Step>, OrderError> {
        let starting_with = |path: &PathId| {
            let has_prefix = |id: &&PathId| id.as_str().starts_with(path.as_str());
            let old = self.all.range::<PathId, _>(path..).map(|(id, _)| id).take_while(has_prefix);
            let changed = changes.range::<PathId, _>(path..).map(|(id, _)| id).take_while(has_prefix);
            old.chain(changed.filter(|id| !self.all.contains_key(*id))).collect()
        };
        let dependencies_of = |id: &PathId| match (services.get(id), self.all.get(id)) {
            (Some(Some(new)), _) => self.effective_dependencies(id, new, request),
            // A deleted service stops in the dependency order that applied while it ran.
            (Some(None), Some(old)) => self.effective_dependencies(id, old.service(), &Request::default()),
            (None, Some(old)) => self.effective_dependencies(id, old.service(), request),
            (_, None) => Vec::new(),
        };
        // Any new cycle passes through a service that changes or whose group gains dependencies.
        let groups =
            request.groups.iter().filter(|(_, it)| it.as_ref().is_some_and(|it| !it.dependencies.is_empty()));
        let in_groups = groups.flat_map(|(group, _)| self.within(group)).map(|(id, _)| id);
        let levels = levels(changes.keys().chain(in_groups), starting_with, dependencies_of)?;
        let level = |id: &PathId| levels.get(id).copied().unwrap_or(0);
        // A return to the last healthy version must not wait for another failure, or the failed version would keep running.
        let kept =
            changes.iter().filter(|(_, change)| request.reverts && matches!(change, ServiceChange::Scale));
        let stuck = kept.filter(|(id, _)| self.all.get(*id).is_some_and(ManagedService::is_stuck));
        let stuck_level = stuck.map(|(id, _)| level(id)).min();
        let is_restored = |id: &PathId| match (request.services.get(id), self.all.get(id)) {
            (Some(Some(new)), Some(managed)) => managed.healthy_config_of(new).is_some(),
            _ => false,
        };
        steps(changes, |id| stuck_level.filter(|_| is_restored(id)).map_or(level(id), |it| it.min(level(id))))
    }

    /// Enforces the limits on concurrent deployments. `cancelled` holds the IDs of the deployments that the
    /// request replaces.
    fn check_deployments(&self, request: &Request, cancelled: &[String]) -> Result<(), ChangeError> {
        let top_level_group = |id: &PathId| id.parent().first(1);
        let groups: BTreeSet<_> = request.services.keys().map(top_level_group).collect();
        let others = self.deployments.iter().filter(|it| !cancelled.contains(&it.id));
        let first_services = others.filter_map(|it| it.before.keys().next());
        let n_in_groups = first_services.filter(|id| groups.contains(&top_level_group(id))).count();
        if n_in_groups >= DEPLOYMENTS_OF_GROUP_MAX
            || self.deployments.len() - cancelled.len() >= DEPLOYMENTS_MAX
        {
            return Err(ChangeError::TooManyDeployments);
        }
        Ok(())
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

    /// Returns a deployment's unfinished changes, which the change that cancels it inherits.
    fn unfinished_changes(&self, deployment: &Deployment) -> Vec<(PathId, Option<App>)> {
        let actions = deployment.steps.iter().skip(deployment.current).flat_map(|step| &step.actions);
        let left = actions.filter_map(|action| {
            let service = self.all.get(&action.id)?.service();
            Some((action.id.clone(), (action.kind != ActionKind::Stop).then(|| App::clone(service))))
        });
        left.collect()
    }

    /// Removes the inherited steps of failed migrations that no service depends on any longer. They would never finish.
    fn drop_unawaited_failures(&self, services: &mut BTreeMap<PathId, Option<App>>, request: &Request) {
        let has_failed = |it: &ManagedService| {
            it.exits.must_complete
                && it.has_given_up()
                && it.enforced == it.latest()
                && it.instances.is_empty()
        };
        let inherited =
            services.iter().filter(|(id, new)| new.is_some() && !request.services.contains_key(*id));
        let failed = inherited.map(|(id, _)| id).filter(|id| self.all.get(*id).is_some_and(has_failed));
        let mut unawaited: Vec<_> = failed.cloned().collect();
        if unawaited.is_empty() {
            return;
        }
        let changed = services.iter().filter_map(|(id, new)| Some((id, new.as_ref()?)));
        // The services that depend on a deleted service still wait for that service's dependencies.
        let only_deletes = changed.clone().all(|(id, _)| unawaited.contains(id));
        let unchanged = self
            .all
            .iter()
            .filter(|(id, _)| services.get(*id).is_none_or(|new| new.is_none() && !only_deletes));
        for (id, service) in changed.chain(unchanged.map(|(id, it)| (id, &**it.service()))) {
            unawaited.retain(|failed| !self.depends_on(id, service, failed, request));
        }
        services.retain(|id, _| !unawaited.contains(id));
    }

    /// Classifies the change that a new definition causes. Returns `None` if there is nothing to do.
    fn change(&self, id: &PathId, new: Option<&App>, request: &Request) -> Option<ServiceChange> {
        match (self.all.get(id), new) {
            (None, Some(new)) => Some(ServiceChange::Start { instances: new.instances }),
            (Some(managed), Some(new)) if request.config(id, managed, new) == Some(managed.config) => {
                let is_same = !managed.is_being_deleted
                    && managed.service().instances == new.instances
                    && managed.service().extensions.update == new.extensions.update;
                // A scheduled app wants no instances between its runs.
                let is_scaled = managed.schedule.is_some()
                    || managed.requested.unwrap_or(managed.wanted) == new.instances;
                // A deployment that this request cancels needs a successor, or nothing would supervise the upgrade.
                let is_done = is_scaled
                    && !managed.has_given_up()
                    && managed.enforced == managed.latest()
                    && !self.deployments.iter().any(|it| it.affects(id));
                (!is_same || !is_done).then_some(ServiceChange::Scale)
            }
            (Some(_), Some(_)) => Some(ServiceChange::Restart),
            (Some(_), None) => Some(ServiceChange::Stop),
            (None, None) => None,
        }
    }

    /// Records a definition as the service's latest version.
    fn define(
        &mut self,
        id: PathId,
        mut service: App,
        change: ServiceChange,
        request: &Request,
        version: Timestamp,
    ) {
        let managed = self.all.get(&id);
        let last = managed.and_then(|managed| managed.service().version_info.clone()).unwrap_or_default();
        let config = managed.and_then(|it| request.config(&id, it, &service)).unwrap_or(version);
        let now = version.to_string();
        let is_config = !matches!(change, ServiceChange::Scale) && !request.restarts(&id);
        let last_config_change_at = if is_config || last.last_config_change_at.is_empty() {
            now.clone()
        } else {
            last.last_config_change_at
        };
        service.set_version(now.clone(), Some(VersionInfo { last_scaling_at: now, last_config_change_at }));
        match self.all.get_mut(&id) {
            Some(managed) => {
                self.index.remove(&id, managed);
                // A deleted service's data must not be mounted into different volumes of its successor.
                if managed.is_being_deleted
                    && !managed.service().persistent_volumes().eq(service.persistent_volumes())
                {
                    for instance in managed.instances.values_mut() {
                        instance.is_wiped = true;
                        self.dirty.instances.insert(instance.id.clone());
                    }
                }
                managed.add_version(service, version, config);
                if request.services.contains_key(&id) {
                    managed.forget_failure();
                    // A rollback that only drops the deletion of a failed migration must not run that migration again.
                    let is_kept = request.reverts && matches!(change, ServiceChange::Scale);
                    managed.exits.is_retry_requested = managed.has_given_up() && !is_kept;
                }
                managed.is_being_deleted = false;
            }
            None => _ = self.all.insert(id.clone(), ManagedService::new(service, version)),
        }
        self.index.insert(&id, &self.all[&id]);
        self.dirty.services.insert(id);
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
        if !managed.service().has_persistent_volumes() {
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
