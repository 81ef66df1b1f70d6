//! Turns each kind of [`Change`] into a request of the core.

use std::collections::{BTreeMap, BTreeSet};

use super::no_revision;
use crate::access;
use crate::core::named_volumes::VolumeError;
use crate::core::{Refresh, Request, Stack};
use crate::scheduler::api::marathon::GroupEdits;
use crate::scheduler::api::{ApiError, Call};
use crate::spec::{
    Budget, Capacity, Constraint, HOLDER_PREFIX, INCOMING, Invalid, PRIVATE_TMP_LABEL, PathId, RolloutPolicy,
    ServiceSpec, VolumeMount, length_of,
};
use crate::stacks::{Cause, Change};

/// The maximum size of a revision's source file, as a JSON string.
const SOURCE_BYTES_MAX: usize = 256 << 10;
/// As for the name of a directory.
const PROJECT_BYTES_MAX: usize = 255;

type Specs = BTreeMap<PathId, Option<ServiceSpec>>;

pub(in crate::scheduler::api) fn parse_id(text: &str) -> Result<PathId, Invalid> {
    PathId::resolve(text, &PathId::root()).map_err(|why| Invalid::value("/id", why.to_string()))
}

/// What a client asks for, before it is checked.
#[derive(Default)]
pub(super) struct Proposal {
    pub(super) request: Request,
    pub(super) groups: GroupEdits,
    /// About the services that it leaves alone.
    pub(super) warnings: Vec<String>,
    /// See [`Plan::followers`](crate::stacks::Plan::followers).
    pub(super) followers: Vec<String>,
}

impl Call<'_, '_> {
    pub(super) fn proposal_for(&mut self, change: Change) -> Result<Proposal, ApiError> {
        let of = |services, cause| Request { services, cause, ..Request::default() };
        let request = match change {
            Change::Deploy { stack, services, prune, keep, pull, source, project } => {
                if source.as_ref().is_some_and(|it| length_of(it) > SOURCE_BYTES_MAX) {
                    return Err(Invalid::value(
                        "/source",
                        format!("must not exceed {SOURCE_BYTES_MAX} bytes"),
                    )
                    .into());
                }
                let refresh = if pull { Refresh::All } else { Refresh::ByPolicy };
                let stack = parse_id(&stack)?;
                let mut request =
                    Request { refresh, prunes: prune, ..of(self.accept(services)?, Cause::Deploy) };
                if source.is_some() {
                    request.project = Some(self.check_project(&stack, project)?);
                    request.source = source;
                }
                return self.deploy(&stack, request, &keep);
            }
            Change::Create { service: id, spec } => {
                let services = self.accept([(id.clone(), *spec)])?;
                if self.exists(&id) {
                    let why = format!(
                        "{id} already exists; pass --update to change it, or --one-off to run a command beside it"
                    );
                    return Err(ApiError::already_exists(why));
                }
                of(services, Cause::Deploy)
            }
            Change::Update { service: id, spec, pull } => {
                let services = self.accept([(id.clone(), *spec)])?;
                self.service(&id)?;
                Request {
                    refresh: if pull { Refresh::All } else { Refresh::None },
                    ..of(services, Cause::Update)
                }
            }
            Change::Scale(counts) => {
                let mut scaled = Vec::new();
                for (service, instances) in counts {
                    let (id, spec) = self.current(&service)?;
                    self.check_no_canaries(&id)?;
                    scaled.push((id, ServiceSpec { instances, ..spec }));
                }
                of(self.accept(scaled)?, Cause::Scale)
            }
            Change::Restart(names) => {
                of(names.iter().map(|it| self.restarted(it)).collect::<Result<_, _>>()?, Cause::Restart)
            }
            Change::Remove(names) => of(self.removed(&names)?, Cause::Remove),
            Change::Rollback { stack, revision } => return self.rollback(&parse_id(&stack)?, revision),
            Change::RunOnce { service, command, with_input } => {
                self.run_once(&service, command, with_input)?
            }
            Change::OpenVolume { volume } => self.open_volume(&volume)?,
            Change::OpenDestination { volume, host } => {
                let request = self.open_destination(&volume, host.clone())?;
                let followers =
                    host.map(|host| self.followers(&volume, &host)).transpose()?.unwrap_or_default();
                return Ok(Proposal { request, followers, ..Proposal::default() });
            }
            Change::AbandonVolumes(service) => self.abandon_volumes(&service)?,
            Change::Import { apps, groups, prune } => {
                let (mut request, groups) =
                    self.import(apps, &groups, prune.as_deref().map(parse_id).transpose()?)?;
                for (id, spec) in &mut request.services {
                    if let Some(spec) = spec {
                        self.complete(id, spec);
                        self.make_tmp_private(id, spec);
                    }
                }
                return Ok(Proposal { request, groups, ..Proposal::default() });
            }
        };
        Ok(Proposal { request, ..Proposal::default() })
    }

    /// Authorizes, completes and validates new specs.
    fn accept(&self, specs: impl IntoIterator<Item = (PathId, ServiceSpec)>) -> Result<Specs, ApiError> {
        let (mut accepted, mut budget) = (Specs::new(), Budget::default());
        for (id, mut spec) in specs {
            self.check_change(&id)?;
            let stored = self.service(&id).map(|(_, it)| it.annotations.clone()).unwrap_or_default();
            if !spec.annotations.is_empty() && spec.annotations != stored {
                return Err(Invalid::value(
                    format!("{id}: /annotations"),
                    "cannot be set; leave the field out",
                )
                .into());
            }
            spec.annotations = stored;
            self.complete(&id, &mut spec);
            self.make_tmp_private(&id, &mut spec);
            spec.validate_within(&id, &mut budget).map_err(|invalid| invalid.within(&format!("{id}: ")))?;
            accepted.insert(id, Some(spec));
        }
        Ok(accepted)
    }

    /// Gives a spec the defaults of this API: the role that its service has, and an update policy.
    fn complete(&self, id: &PathId, spec: &mut ServiceSpec) {
        let old = self.service(id).ok().map(|(_, it)| it);
        spec.template.role = spec.template.role.take().or_else(|| old?.template.role.clone());
        let stays_unsupervised =
            old.is_some_and(|old| old.update.rollout.is_none() && keeps_template(old, spec));
        if spec.update.rollout.is_none() && !stays_unsupervised {
            spec.update.rollout = Some(default_policy(spec));
        }
        protect_sole_writer(spec);
    }

    /// Gives each new template of a team's command its own temporary files. A template that runs keeps what it has.
    fn make_tmp_private(&self, id: &PathId, spec: &mut ServiceSpec) {
        let is_of_team = id.parts().next().is_some_and(|name| access::is_team(&self.permissions, name));
        let is_plain_command = spec.template.image.is_none() && spec.template.process.executor.is_none();
        if !is_of_team
            || !is_plain_command
            || self.service(id).is_ok_and(|(_, old)| keeps_template(old, spec))
        {
            return;
        }
        spec.template.labels.entry(PRIVATE_TMP_LABEL.to_owned()).or_insert_with(|| "true".to_owned());
    }

    /// Checks that the volumes of other stacks that a service mounts are its team's, and the client's to change.
    pub(in crate::scheduler::api) fn check_external_volumes(
        &self,
        id: &PathId,
        spec: &ServiceSpec,
    ) -> Result<(), ApiError> {
        let team_of = |id: &PathId| {
            id.parts().next().filter(|name| access::is_team(&self.permissions, name)).map(str::to_owned)
        };
        for mount in spec.template.volumes.values().filter(|mount| mount.is_external()) {
            let (stack, name) = self.volume_at(&mount.name)?;
            if team_of(&stack) != team_of(id) {
                return Err(ApiError::new(403, format!("{} belongs to another team than {id}", mount.name)));
            }
            if let Some(volume) = self.scheduler.services.attached_volume(&stack, name) {
                self.check_volume(volume)?;
            }
        }
        Ok(())
    }

    /// Refuses a second project whose name maps to `stack`, such as `my-app` after `my_app`. Returns the project's name.
    fn check_project(&self, stack: &PathId, project: Option<String>) -> Result<String, ApiError> {
        self.check_change(stack)?;
        let project = project.unwrap_or_else(|| stack.parts().next_back().unwrap_or_default().to_owned());
        if project.len() > PROJECT_BYTES_MAX {
            return Err(
                Invalid::value("/project", format!("must not exceed {PROJECT_BYTES_MAX} bytes")).into()
            );
        }
        match self.scheduler.services.stacks.get(stack).and_then(Stack::project) {
            Some(first) if first != project => {
                let why = format!(
                    "{stack} is the project `{0}`, and `{1}` would replace its services and get its volumes. Choose another name, or `{0}` if it is that project",
                    libprocess::quoted(first),
                    libprocess::quoted(&project)
                );
                Err(ApiError::new(409, why))
            }
            _ => Ok(project),
        }
    }

    /// A service with canaries runs two versions. Whatever starts or stops its instances would choose one of them for the user.
    fn check_no_canaries(&self, id: &PathId) -> Result<(), ApiError> {
        if self.scheduler.services.all.get(id).is_some_and(|managed| managed.n_canaries().is_some()) {
            let why = format!(
                "{id} has canaries. First choose its version, with `mesos promote {id}` or `mesos rollback {id}`"
            );
            return Err(ApiError::new(409, why));
        }
        Ok(())
    }

    fn current(&self, name: &str) -> Result<(PathId, ServiceSpec), ApiError> {
        let id = parse_id(name)?;
        self.check_change(&id)?;
        let service = self.service(&id)?.1.clone();
        Ok((id, service))
    }

    fn deploy(
        &self,
        stack: &PathId,
        mut request: Request,
        keep: &BTreeSet<String>,
    ) -> Result<Proposal, ApiError> {
        self.check_change(stack)?;
        let services = &self.scheduler.services;
        if request.services.is_empty() || *stack == PathId::root() {
            return Err(Invalid::value("/stack", "needs a name, and at least one service").into());
        }
        for id in request.services.keys() {
            if id.parent() != *stack {
                return Err(
                    Invalid::value("/id", format!("{id} must be directly below its stack {stack}")).into()
                );
            } else if services.all.get(id).is_some_and(|it| it.stack != *stack) {
                let why = format!(
                    "{id} was created on its own, outside the stack {stack}; remove it, or name another stack"
                );
                return Err(ApiError::new(409, why));
            }
            services.spec(id).map_or(Ok(()), |it| self.check_rename(id, &it.written, &request))?;
        }
        let members = services.stacks.get(stack).into_iter().flat_map(|it| it.latest().members());
        let others = members
            .filter(|id| !request.services.contains_key(*id))
            .filter_map(|id| Some((id, services.spec(id)?)));
        let mut warnings = Vec::new();
        for (id, spec) in others.collect::<Vec<_>>() {
            self.check_rename(id, &spec.written, &request)?;
            let is_kept = keep.contains(id.as_str());
            if request.prunes && !is_kept {
                request.services.insert(id.clone(), None);
                continue;
            }
            warnings.extend(
                (!is_kept).then(|| format!("{id} is not in the files, and stays; --prune removes it")),
            );
            // A revision that has failed may have been about to prune it.
            if services.stacks.get(stack).is_some_and(|it| it.latest().is_pruning(id)) {
                request.services.insert(id.clone(), Some(ServiceSpec::clone(&spec.written)));
            }
        }
        request.new_stacks.insert(stack.clone());
        Ok(Proposal { request, warnings, ..Proposal::default() })
    }

    /// Refuses a new writer of a volume that `old` leaves only after that writer is ready: `old` has left the files, or depends on
    /// it. Two databases on the same files corrupt them.
    fn check_rename(&self, old_id: &PathId, old: &ServiceSpec, request: &Request) -> Result<(), ApiError> {
        if old.mode.is_once()
            && self.scheduler.services.all.get(old_id).is_some_and(|it| it.instances.is_empty())
        {
            return Ok(());
        }
        let next = request.services.get(old_id).and_then(Option::as_ref);
        let old = &old.written_volumes() - &next.map(ServiceSpec::written_volumes).unwrap_or_default();
        let specs = request.services.iter().take_while(|_| !old.is_empty());
        let awaited = specs.filter(|(id, _)| next.is_none_or(|it| it.needs.contains_key(*id)));
        for (id, new) in awaited.filter_map(|(id, it)| Some((id, it.as_ref()?))) {
            let before =
                self.scheduler.services.spec(id).map(|it| it.written.written_volumes()).unwrap_or_default();
            if let Some(name) = old.intersection(&new.written_volumes()).find(|it| !before.contains(*it)) {
                let why = format!(
                    "{id} and {old_id} would both write to the volume `{name}`. First run `mesos scale {old_id} 0`. If they can safely share files, which databases cannot, deploy them together"
                );
                return Err(ApiError::new(409, why));
            }
        }
        Ok(())
    }

    fn restarted(&self, name: &str) -> Result<(PathId, Option<ServiceSpec>), ApiError> {
        let (id, service) = self.current(name)?;
        if service.instances == 0 {
            let why = format!("{id} has no instances to restart; `mesos scale {id} 1` starts one");
            return Err(ApiError::new(409, why));
        }
        if self.scheduler.services.all.get(&id).is_some_and(|it| it.has_active_run()) {
            let why = format!(
                "{id} is in a scheduled run, which a restart would not end. Wait for it, or end it with `mesos stop {id}` and resume the schedule with `mesos scale {id} {}`",
                service.instances
            );
            return Err(ApiError::new(409, why));
        }
        self.check_no_canaries(&id)?;
        if self.scheduler.services.spec(&id).is_some_and(|it| !it.is_resolved()) {
            return Err(not_pulled(&id));
        }
        Ok((id, Some(service)))
    }

    fn abandon_volumes(&self, name: &str) -> Result<Request, ApiError> {
        let (id, _) = self.current(name)?;
        let nothing_lost = || {
            let why = format!(
                "{id} waits for no lost volume; a volume is lost once its machine is declared gone (`mesos agents gone`)"
            );
            ApiError::new(409, why)
        };
        self.scheduler.services.abandon_request(&id).ok_or_else(nothing_lost)
    }

    fn removed(&self, names: &[String]) -> Result<Specs, ApiError> {
        let mut removed = Specs::new();
        for name in names {
            let id = parse_id(name)?;
            self.check_change(&id)?;
            let below = self.scheduler.services.within(&id).map(|(id, _)| id.clone());
            let ids: Vec<_> = below.chain(self.exists(&id).then(|| id.clone())).collect();
            if ids.is_empty() {
                return Err(self.no_service(&id));
            }
            removed.extend(ids.into_iter().map(|id| (id, None)));
        }
        Ok(removed)
    }

    fn rollback(&self, id: &PathId, number: Option<u64>) -> Result<Proposal, ApiError> {
        self.check_change(id)?;
        let (id, stack) = self.stack(id)?;
        let no_target = || {
            ApiError::new(
                409,
                format!("{id} has no earlier good release; name a revision from `mesos show {id}`"),
            )
        };
        let number = number.or(stack.rollback_target().map(|it| it.number)).ok_or_else(no_target)?;
        let services = &self.scheduler.services;
        let request = services.rollback_request(id, number).ok_or_else(|| no_revision(id, number))?;
        self.check_rollback(&request.services)?;
        for id in request.services.iter().filter(|(_, it)| it.is_none()).map(|(id, _)| id) {
            services.spec(id).map_or(Ok(()), |it| self.check_rename(id, &it.written, &request))?;
        }
        let mut warnings = Vec::new();
        for id in stack.revision(number).into_iter().flat_map(|revision| stack.one_offs_since(revision)) {
            warnings.push(format!("{id} has run since revision {number}, and what it has changed stays"));
        }
        for (id, restored) in &request.services {
            if let Some(restored) = restored
                && let Some(today) = services.current_spec(id)
                && today.written.may_change_data()
                && !restored.mode.is_once()
                && today.written.template.image != restored.template.image
            {
                warnings.push(format!(
                    "{id} gets its earlier image, but its volume keeps what the later one has written"
                ));
            }
        }
        Ok(Proposal { request, warnings, ..Proposal::default() })
    }

    /// Adds a one-off service beside `name`, with the spec that its instances run. It is a stack of its own, so that it neither
    /// supersedes nor fails a revision.
    fn run_once(&mut self, name: &str, command: Vec<String>, with_input: bool) -> Result<Request, ApiError> {
        let (id, _) = self.current(name)?;
        let service = self.scheduler.services.spec_to_lend(&id).ok_or_else(|| not_pulled(&id))?;
        if service.template.has_persistent_volumes() {
            return Err(ApiError::new(
                409,
                format!("the volumes of {id} belong to its instances; use `mesos exec`"),
            ));
        }
        let beside = Some(id.clone());
        let id = parse_id(&format!("{id}-run-{:08x}", self.calls.uuid().as_u128() as u32))?;
        let mut spec = service.as_one_off(command);
        if with_input {
            let process = &mut spec.template.process;
            process.awaits_session = true;
            // The container's own program only waits, and has nothing to save.
            process.tty = false;
            process.stop_grace_seconds = Some(0);
        }
        let (new_stacks, services) = ([id.clone()].into(), self.accept([(id, spec)])?);
        Ok(Request { services, new_stacks, beside, cause: Cause::Deploy, ..Request::default() })
    }

    /// Adds a one-off service that mounts the named volume `path`.
    fn open_volume(&mut self, path: &str) -> Result<Request, ApiError> {
        let (group, name) = self.volume_at(path)?;
        let spec = self.holder(&group, name)?;
        if self.scheduler.services.attached_volume(&group, name).is_none() {
            return Err(ApiError::new(404, VolumeError::NoVolume.to_string()));
        }
        self.add_holder(&group, spec)
    }

    /// Adds a one-off service that mounts the destination of an import or a move.
    fn open_destination(&mut self, path: &str, host: Option<String>) -> Result<Request, ApiError> {
        let (group, name) = self.volume_at(path)?;
        let mut spec = self.holder(&group, name)?;
        // Now, so that the new holder cannot get a half-filled one.
        self.scheduler.services.clean_up_copies(self.now);
        let size = self.scheduler.services.check_move(&group, name, host.as_deref());
        let size = size.map_err(|why| ApiError::new(409, why.to_string()))?;
        let template = &mut spec.template;
        for (target, old) in std::mem::take(&mut template.volumes) {
            let (name, size) = (format!("{name}{INCOMING}"), size.or(old.size));
            template
                .volumes
                .insert(target.clone(), VolumeMount { name, size, read_only: false, ..old.clone() });
            // Mounting the volume places the holder with it, and with the other volumes of its services.
            template.volumes.extend(host.is_none().then(|| (format!("{target}-old"), old)));
        }
        if host.is_some() {
            let (field_name, operator) = ("hostname".to_owned(), "IS".to_owned());
            template.constraints = vec![Constraint { field_name, operator, value: host }];
        }
        self.add_holder(&group, spec)
    }

    fn followers(&self, path: &str, host: &str) -> Result<Vec<String>, ApiError> {
        let (group, name) = self.volume_at(path)?;
        let followers = self.scheduler.services.check_followers(&group, name, host);
        followers.map_err(|why| {
            ApiError::new(409, format!("another volume has to move with {path}, but cannot: {why}"))
        })
    }

    /// Returns the spec of a holder, with the image of a service that mounts the volume.
    fn holder(&self, group: &PathId, name: &str) -> Result<ServiceSpec, ApiError> {
        let services = &self.scheduler.services;
        let Some((id, _)) = services
            .mounting(group, name)
            .min_by_key(|(id, managed)| (id.parent() != *group, managed.latest_spec().mode.is_once()))
        else {
            let name = libprocess::quoted(name);
            let why = format!(
                "no service of {group} mounts a volume `{name}`; deploy one, perhaps with 0 replicas"
            );
            return Err(ApiError::new(404, why));
        };
        Ok(services.spec_to_lend(id).ok_or_else(|| not_pulled(id))?.as_volume_holder(name))
    }

    fn add_holder(&mut self, group: &PathId, spec: ServiceSpec) -> Result<Request, ApiError> {
        let id = parse_id(&format!("{group}/{HOLDER_PREFIX}{:08x}", self.calls.uuid().as_u128() as u32))?;
        let (new_stacks, services) = ([id.clone()].into(), self.accept([(id, spec)])?);
        Ok(Request { services, new_stacks, cause: Cause::Deploy, ..Request::default() })
    }
}

fn not_pulled(id: &PathId) -> ApiError {
    ApiError::new(
        409,
        format!("the image of {id} has not been pulled; wait for its deploy, or deploy it again"),
    )
}

/// Keeps two versions of a single instance from writing to one host path at the same time, unless the client has chosen.
fn protect_sole_writer(spec: &mut ServiceSpec) {
    if spec.update.capacity.is_none() && spec.sole_writers_host_path().is_some() {
        spec.update.capacity = Some(Capacity::STOP_FIRST);
        // If the service is scaled out later, an upgrade must not stop all its instances at once.
        spec.update.rollout.iter_mut().for_each(|it| it.parallelism = it.parallelism.max(1));
    }
}

/// Compares with a spec that does not have its user and its service ports yet.
fn keeps_template(old: &ServiceSpec, new: &ServiceSpec) -> bool {
    let mut new = new.clone();
    new.template.process.user = new.template.process.user.or(old.template.process.user.clone());
    let ports = new.template.network.ports.iter_mut().zip(&old.template.network.ports);
    ports.filter(|(port, _)| port.service == 0).for_each(|(port, old)| port.service = old.service);
    old.has_same_template(&new)
}

/// The deadline covers the health checks' grace period.
fn default_policy(service: &ServiceSpec) -> RolloutPolicy {
    let policy = RolloutPolicy::default();
    let grace = service.template.health_checks.iter().map(|it| f64::from(it.grace_seconds));
    RolloutPolicy {
        deadline_seconds: grace.fold(policy.deadline_seconds, f64::max).min(RolloutPolicy::SECONDS_MAX),
        ..policy
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_only_writer_of_a_host_path_stops_first() {
        let update = |instances: usize, read_only: bool| {
            let mounts = json!([{"target": "/data", "source": {"host": "/srv"}, "read_only": read_only}]);
            let spec =
                json!({"instances": instances, "template": {"mounts": mounts}, "update": {"rollout": {}}});
            let mut spec = serde_json::from_value(spec).unwrap();
            protect_sole_writer(&mut spec);
            (spec.capacity(), spec.update.rollout.unwrap().parallelism)
        };
        assert_eq!(update(1, false), (Capacity::STOP_FIRST, 1));
        assert_eq!([update(1, true), update(2, false)], [(Capacity::START_FIRST, 0); 2]);
    }
}
