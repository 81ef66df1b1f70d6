//! Turns each kind of [`Change`] into a request of the core.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value};

use super::no_revision;
use crate::access;
use crate::api::{ApiError, Call, GroupReader, id_in};
use crate::core::{Refresh, Request, SERVICES_MAX};
use crate::definition::extensions::update::UpdatePolicy;
use crate::definition::{self, App, INSTANCES_MAX, Invalid, PathId, RequestBudget, refuse_ignored};
use crate::stacks::{Cause, Change, SpecDocument};

/// The maximum size of a revision's source file, as a JSON string.
const SOURCE_BYTES_MAX: usize = 256 << 10;

type Specs = BTreeMap<PathId, Option<App>>;

fn parse_id(text: &str) -> Result<PathId, Invalid> {
    PathId::resolve(text, &PathId::root()).map_err(|why| Invalid::value("/id", why.to_string()))
}

impl Call<'_, '_> {
    /// Returns the request, and warnings about the services that it leaves alone.
    pub(super) fn request_for(&mut self, change: Change) -> Result<(Request, Vec<String>), ApiError> {
        let of = |services, cause| Request { services, cause, ..Request::default() };
        let request = match change {
            Change::Deploy { stack, services, prune, keep, pull, source } => {
                if source.as_ref().is_some_and(|it| definition::length_of(it) > SOURCE_BYTES_MAX) {
                    return Err(Invalid::value(
                        "/source",
                        format!("must not exceed {SOURCE_BYTES_MAX} bytes"),
                    )
                    .into());
                }
                let refresh = if pull { Refresh::All } else { Refresh::ByPolicy };
                let request = Request {
                    refresh,
                    source,
                    prunes: prune,
                    ..of(self.read_specs(services)?, Cause::Deploy)
                };
                return self.deploy(&parse_id(&stack)?, request, &keep);
            }
            Change::Create(spec) => {
                let services = self.read_specs(vec![spec])?;
                if let Some(id) = services.keys().find(|id| self.exists(id)) {
                    let why = format!("app {id} already exists; `mesos apps update {id}` changes it");
                    return Err(ApiError::already_exists(why));
                }
                of(services, Cause::Deploy)
            }
            Change::Update { service, pull } => {
                let services = self.read_specs(vec![service])?;
                services.keys().try_for_each(|id| self.app(id).map(drop))?;
                Request {
                    refresh: if pull { Refresh::All } else { Refresh::None },
                    ..of(services, Cause::Update)
                }
            }
            Change::Scale { service, instances } => {
                let (id, app) = self.current(&service)?;
                let most = if app.extensions.lifecycle.global { 1 } else { INSTANCES_MAX };
                if instances > most {
                    return Err(
                        Invalid::value("/instances", format!("must not be greater than {most}")).into()
                    );
                }
                // Other limits of the spec depend on the number too.
                let (_, app) = definition::read(document(&app.with_instances(instances)), &PathId::root())?;
                of([(id, Some(app))].into(), Cause::Scale)
            }
            Change::Restart(names) => {
                of(names.iter().map(|it| self.restarted(it)).collect::<Result<_, _>>()?, Cause::Restart)
            }
            Change::Remove(names) => of(self.removed(&names)?, Cause::Remove),
            Change::Rollback { stack, revision } => self.rollback(&parse_id(&stack)?, revision)?,
            Change::RunOnce { service, command } => self.run_once(&service, command)?,
            Change::Import { apps, groups, prune } => self.import(apps, &groups, prune.as_deref())?,
        };
        Ok((request, Vec::new()))
    }

    /// Validates specs, and gives them the defaults of this API: the role that they have, and an update policy.
    fn read_specs(&self, documents: Vec<SpecDocument>) -> Result<Specs, ApiError> {
        let (mut specs, mut budget) = (Specs::new(), RequestBudget::default());
        for document in documents {
            let id = id_in(&document, &PathId::root())?;
            self.check_change(&id)?;
            let read = definition::read_within(document, &PathId::root(), &mut budget);
            let (_, mut app) = read.map_err(|invalid| invalid.within(&format!("{id}: ")))?;
            let old = self.app(&id).ok().map(|(_, it)| it);
            app.role = app.role.or_else(|| old?.role.clone());
            // An imported app keeps Marathon's behaviour until its instances are replaced.
            let is_as_imported =
                old.is_some_and(|old| old.extensions.update.is_none() && self.has_same_template(old, &app));
            if app.extensions.update.is_none() && !is_as_imported {
                app.extensions.update = Some(default_policy(&app));
            }
            if specs.insert(id.clone(), Some(app)).is_some() {
                return Err(Invalid::value("/id", format!("`{id}` is listed twice")).into());
            }
        }
        refuse_ignored(budget.ignored)?;
        Ok(specs)
    }

    /// Compares with a spec that does not have its user and its service ports yet.
    fn has_same_template(&self, old: &App, new: &App) -> bool {
        let mut new = App { user: new.user.clone().or(old.user.clone()), ..new.clone() };
        let assigned = new.service_ports_mut().into_iter().zip(old.ports());
        assigned.filter(|(port, _)| **port == 0).for_each(|(port, old)| *port = old.service);
        old.has_same_template(&new)
    }

    fn current(&self, name: &str) -> Result<(PathId, App), ApiError> {
        let id = parse_id(name)?;
        self.check_change(&id)?;
        let app = self.app(&id)?.1.clone();
        Ok((id, app))
    }

    fn deploy(
        &self,
        stack: &PathId,
        mut request: Request,
        keep: &BTreeSet<String>,
    ) -> Result<(Request, Vec<String>), ApiError> {
        self.check_change(stack)?;
        let services = &self.marathon.services;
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
        }
        let members = services.stacks.get(stack).into_iter().flat_map(|it| it.latest().members());
        let others = members
            .filter(|id| !request.services.contains_key(*id))
            .filter_map(|id| Some((id, services.spec(id)?)));
        let mut warnings = Vec::new();
        for (id, spec) in others.collect::<Vec<_>>() {
            self.check_rename(id, &spec.app, &request)?;
            let is_kept = keep.contains(id.as_str());
            if request.prunes && !is_kept {
                request.services.insert(id.clone(), None);
                continue;
            }
            warnings.extend(
                (!is_kept)
                    .then(|| format!("{id} is not in the files, and keeps running; --prune removes it")),
            );
            // A revision that has failed may have been about to prune it.
            if services.stacks.get(stack).is_some_and(|it| it.latest().is_pruning(id)) {
                request.services.insert(id.clone(), Some(App::clone(&spec.app)));
            }
        }
        request.new_stacks.insert(stack.clone());
        Ok((request, warnings))
    }

    /// Refuses a new service that writes to a volume where `old`, which has left the files, still does. The new service would
    /// start first, and two databases on the same files corrupt them.
    fn check_rename(&self, old_id: &PathId, old: &App, request: &Request) -> Result<(), ApiError> {
        let written = |app: &App| -> BTreeSet<_> {
            let mounts = app.extensions.volumes.iter().filter(|(_, it)| !it.read_only && app.instances > 0);
            mounts.map(|(path, it)| (it.name.clone(), path.clone())).collect()
        };
        let old = written(old);
        let specs = request.services.iter().filter_map(|(id, it)| Some((id, it.as_ref()?)));
        for (id, new) in specs.take_while(|_| !old.is_empty()) {
            let starts = |_: &_| self.marathon.services.spec(id).is_none_or(|it| it.app.instances == 0);
            if let Some((name, _)) = old.intersection(&written(new)).next().filter(starts) {
                let why = format!(
                    "{id} and {old_id} would both write to the volume `{name}`. First run `mesos apps scale {old_id} 0`. If they can safely share files, which databases cannot, deploy them together"
                );
                return Err(ApiError::new(409, why));
            }
        }
        Ok(())
    }

    fn restarted(&self, name: &str) -> Result<(PathId, Option<App>), ApiError> {
        let (id, app) = self.current(name)?;
        if app.instances == 0 {
            let why = format!("{id} has no instances to restart; `mesos apps scale {id} 1` starts one");
            return Err(ApiError::new(409, why));
        }
        Ok((id, Some(app)))
    }

    fn removed(&self, names: &[String]) -> Result<Specs, ApiError> {
        let mut removed = Specs::new();
        for name in names {
            let id = parse_id(name)?;
            self.check_change(&id)?;
            let below = self.marathon.services.within(&id).map(|(id, _)| id.clone());
            let ids: Vec<_> = below.chain(self.exists(&id).then(|| id.clone())).collect();
            if ids.is_empty() {
                return Err(ApiError::no_app(id.as_str()));
            }
            removed.extend(ids.into_iter().map(|id| (id, None)));
        }
        Ok(removed)
    }

    fn rollback(&self, id: &PathId, number: Option<u64>) -> Result<Request, ApiError> {
        self.check_change(id)?;
        let (id, stack) = self.stack(id)?;
        let no_target = || {
            ApiError::new(
                409,
                format!("{id} has no earlier good revision; name one from `mesos apps history {id}`"),
            )
        };
        let number = number.or(stack.rollback_target().map(|it| it.number)).ok_or_else(no_target)?;
        let services = &self.marathon.services;
        let request = services.rollback_request(id, number).ok_or_else(|| no_revision(id, number))?;
        self.check_rollback(&request.services)?;
        for id in request.services.iter().filter(|(_, it)| it.is_none()).map(|(id, _)| id) {
            services.spec(id).map_or(Ok(()), |it| self.check_rename(id, &it.app, &request))?;
        }
        Ok(request)
    }

    /// Adds a one-off service beside `name`, with the spec that its instances run. It is a stack of its own, so that it neither
    /// supersedes nor fails a revision.
    fn run_once(&mut self, name: &str, command: Vec<String>) -> Result<Request, ApiError> {
        let (id, _) = self.current(name)?;
        let app = App::clone(self.app(&id)?.0.enforced());
        if app.has_persistent_volumes() {
            return Err(ApiError::new(
                409,
                format!("the volumes of {id} belong to its instances; use `mesos exec`"),
            ));
        }
        let id = format!("{id}-run-{:08x}", self.calls.uuid().as_u128() as u32);
        let (id, app) = definition::read(document(&App { id, ..app.as_one_off(command) }), &PathId::root())?;
        let (new_stacks, services) = ([id.clone()].into(), [(id, Some(app))].into());
        Ok(Request { services, new_stacks, cause: Cause::Deploy, ..Request::default() })
    }

    fn import(
        &self,
        apps: Vec<SpecDocument>,
        groups: &[SpecDocument],
        prune: Option<&str>,
    ) -> Result<Request, ApiError> {
        let services = &self.marathon.services;
        let has_no_apps = |_: &PathId, _: &mut Map<String, Value>| {
            Err(Invalid::value("/groups", "must have no apps").into())
        };
        let mut reader = GroupReader::new(&services.groups, &has_no_apps);
        for group in groups {
            reader.read(group, &id_in(group, &PathId::root())?)?;
        }
        let mut request = Request { cause: Cause::Deploy, prunes: true, ..reader.finish().0 };
        request.groups.retain(|id, new| {
            let old = services.groups.get(id).cloned().unwrap_or_default();
            new.as_ref().is_some_and(|new| {
                (&new.dependencies, new.enforce_role) != (&old.dependencies, old.enforce_role)
            })
        });
        request.services = self.read_specs(apps)?;
        let is_stack = |group: &PathId| {
            *group != PathId::root() && !access::is_team(&self.permissions, &group.joined("/"))
        };
        let mut sizes = BTreeMap::<_, usize>::new();
        request.services.keys().for_each(|id| *sizes.entry(id.parent()).or_default() += 1);
        request.new_stacks = sizes
            .into_iter()
            .filter(|(id, n)| is_stack(id) && *n <= SERVICES_MAX)
            .map(|(id, _)| id)
            .collect();
        if let Some(group) = prune.map(parse_id).transpose()? {
            let existing: Vec<_> =
                services.visible_within(&group, &self.permissions).map(|(id, _)| id.clone()).collect();
            if existing.is_empty() && !request.services.keys().any(|id| id.is_within(&group)) {
                return Err(ApiError::new(
                    404,
                    format!("--prune: the group {group} has no apps, here or in the files"),
                ));
            }
            existing.into_iter().for_each(|id| _ = request.services.entry(id).or_insert(None));
        }
        Ok(request)
    }
}

fn document(app: &App) -> SpecDocument {
    crate::responses::fields(serde_json::json!(app))
}

/// The deadline covers the health checks' grace period.
fn default_policy(app: &App) -> UpdatePolicy {
    let policy = UpdatePolicy::default();
    let grace = app.health_checks.iter().map(|it| f64::from(it.grace_period_seconds));
    UpdatePolicy {
        deadline_seconds: grace.fold(policy.deadline_seconds, f64::max).min(UpdatePolicy::SECONDS_MAX),
        ..policy
    }
}
