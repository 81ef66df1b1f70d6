//! Compares a request with the stacks, and specs with the tasks that run. The result answers a dry run and the review after a
//! restore, and is what `apply` stores.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::one_offs::check_rollback_runs_none;
use super::{OneOff, SERVICES_MAX, Stack};
use crate::core::dependencies::OrderError;
use crate::core::ids::InstanceId;
use crate::core::rollout::Hold;
use crate::core::spec::Spec;
use crate::core::{Instance, ManagedService, Services, Timestamp};
use crate::spec::{Invalid, PathId, ServiceSpec};
use crate::stacks::{Action, Cause, FailureReason};

/// A requested change to services.
#[derive(Debug, Clone, Default)]
pub(crate) struct Request {
    /// New specs. `None` removes the service.
    pub(crate) services: BTreeMap<PathId, Option<ServiceSpec>>,
    /// In a rollback, the kept versions whose images the specs get again.
    pub(crate) restored: BTreeMap<PathId, Timestamp>,
    /// The stacks that new services create. Any other new service joins its parent's stack, or is a stack of its own.
    pub(crate) new_stacks: BTreeSet<PathId>,
    /// The service whose template a one-off command runs with.
    pub(crate) beside: Option<PathId>,
    /// The paths of the lost volumes that may get empty ones.
    pub(crate) abandoned: BTreeSet<String>,
    pub(crate) cause: Cause,
    /// Whether removals wait until the revision is good.
    pub(crate) prunes: bool,
    pub(crate) refresh: Refresh,
    pub(crate) author: Option<String>,
    /// The version of the author's account.
    pub(crate) account_version: Option<u64>,
    pub(crate) source: Option<String>,
    /// The name of the Compose project that `source` is from.
    pub(crate) project: Option<String>,
}

/// Which tags are resolved again although a service's image reference has not changed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Refresh {
    #[default]
    None,
    /// See [`ServiceSpec::always_pulls`].
    ByPolicy,
    All,
}

/// The reason a request was refused. A refused request has no effect.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ChangeError {
    #[error(transparent)]
    Order(#[from] OrderError),
    #[error("No service port is free between 10000 and 20000")]
    NoServicePort,
    #[error("{}", .0.clone().with_field_names().describe())]
    Invalid(#[from] Invalid),
}

/// What a request does to one service.
#[derive(Debug, Clone)]
pub(crate) struct Edit {
    pub(crate) action: Action,
    /// Like `action`, but `Replace` also if an earlier revision has made the change that replaces what runs.
    pub(crate) effect: Action,
    /// Its latest spec.
    pub(crate) old: Option<Spec>,
    /// The spec that a person should compare `new` with: the one that runs, except for a scaling, which moves nothing.
    pub(crate) base: Option<Spec>,
    /// Its `template_id` is the default timestamp if the template is new.
    pub(crate) new: Option<Spec>,
    pub(crate) turnover: Turnover,
    /// `None` unless the new spec is of a one-off service with instances.
    pub(crate) one_off: Option<OneOff>,
}

/// What becomes of a service's tasks on the way to a spec. See [`ManagedService::plan`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Turnover {
    /// The number of tasks in the end, with unpromoted canaries.
    pub(crate) wanted: usize,
    /// The number of tasks that are up to date. It exceeds `wanted` if the service is scaled down.
    pub(crate) current: usize,
    /// The instance IDs of the outdated tasks that get a replacement.
    pub(crate) replaced: Vec<InstanceId>,
    /// The instance IDs of the other outdated tasks.
    pub(crate) stopped: Vec<InstanceId>,
}

impl Turnover {
    /// Returns the number of tasks that run now.
    pub(crate) fn running(&self) -> usize {
        self.current + self.replaced.len() + self.stopped.len()
    }
}

/// The edits of a request, by stack and service.
pub(crate) type Edits = BTreeMap<PathId, BTreeMap<PathId, Edit>>;

impl Request {
    /// Returns the image references to resolve again, for all of the request's services that have them.
    fn refreshed_tags(&self) -> BTreeSet<&str> {
        let is_wanted = |written: &ServiceSpec| {
            self.refresh == Refresh::All || self.refresh == Refresh::ByPolicy && written.always_pulls()
        };
        let specs = self.services.values().flatten().filter(|it| it.has_movable_tag() && is_wanted(it));
        specs.filter_map(ServiceSpec::pinned_reference).collect()
    }
}

impl Services {
    /// Validates a request, and returns what it would change.
    pub(crate) fn plan(&self, request: &Request) -> Result<Edits, ChangeError> {
        self.check_lost_volumes(request)?;
        let specs = self.admit(request)?;
        let (mut edits, refreshed) = (Edits::new(), request.refreshed_tags());
        for (id, written) in
            specs.into_iter().filter(|(id, written)| written.is_some() || self.all.contains_key(id))
        {
            let edit = match written {
                Some(written) => self.edit(&id, written, request, &refreshed),
                None => Edit {
                    action: Action::Remove,
                    effect: Action::Remove,
                    old: self.spec(&id).cloned(),
                    base: self.current_spec(&id).cloned(),
                    new: None,
                    turnover: Turnover::default(),
                    one_off: None,
                },
            };
            edits.entry(self.stack_for(&id, request)).or_default().insert(id, edit);
        }
        let all = || edits.values().flatten();
        let changed = all().filter(|(_, edit)| edit.action != Action::Unchanged);
        let changed = changed.map(|(id, edit)| {
            (id.clone(), edit.new.as_ref().map(|it| ServiceSpec::clone(&it.effective(id))))
        });
        let changed: BTreeMap<_, _> = changed.collect();
        self.check_effective(&changed)?;
        self.check_routes(&changed)?;
        self.check_stacks(&edits, request)?;
        self.check_needs(&edits, &changed, request.cause)?;
        check_rollback_runs_none(request, &edits)?;
        Ok(edits)
    }

    fn check_stacks(&self, edits: &Edits, request: &Request) -> Result<(), Invalid> {
        let with = |actions: &'static [Action]| {
            edits
                .iter()
                .filter(move |(_, it)| it.values().any(|it| actions.contains(&it.action)))
                .map(|(id, _)| id)
        };
        for id in with(&[Action::Create]) {
            let n_old = self.stacks.get(id).map_or(0, |it| it.latest().members().count());
            if n_old + edits[id].values().filter(|it| it.action == Action::Create).count() > SERVICES_MAX {
                return Err(Invalid::value(
                    "/id",
                    format!("the stack {id} can have at most {SERVICES_MAX} services"),
                ));
            }
        }
        // A revision waits only for its own stack.
        let changed: Vec<_> = with(&[Action::Create, Action::Replace, Action::Pull]).take(2).collect();
        let mut pruned = with(&[Action::Remove]).filter(|_| request.prunes);
        match pruned.find_map(|id| Some((id, changed.iter().find(|it| **it != id)?))) {
            Some((id, other)) => Err(Invalid::value(
                "/prune",
                format!(
                    "{id} would be pruned before {other} is ready, which is another stack; deploy without --prune first"
                ),
            )),
            None => Ok(()),
        }
    }

    pub(crate) fn stack_of(&self, id: &PathId) -> Option<&Stack> {
        self.stacks.get(&self.all.get(id)?.stack)
    }

    /// Returns the latest spec of a service that is not being deleted.
    pub(crate) fn spec(&self, id: &PathId) -> Option<&Spec> {
        self.stack_of(id).filter(|_| self.has_service(id))?.spec(id)
    }

    /// Returns the spec that the instances of a service converge to now. That is an earlier spec than the latest while the service waits or is
    /// blocked.
    pub(crate) fn current_spec(&self, id: &PathId) -> Option<&Spec> {
        let (managed, latest) = self.all.get(id).zip(self.spec(id))?;
        let is_behind = managed.status.is_started && managed.status.template_id != latest.template_id;
        self.stack_of(id)?.spec_at(id, managed.status.target).filter(|_| is_behind).or(Some(latest))
    }

    fn stack_for(&self, id: &PathId, request: &Request) -> PathId {
        let parent = id.parent();
        match self.all.get(id) {
            Some(managed) => managed.stack.clone(),
            None if request.new_stacks.contains(id) => id.clone(),
            None if request.new_stacks.contains(&parent) || self.stacks.contains_key(&parent) => parent,
            None => id.clone(),
        }
    }

    /// Returns the edits of the services that have yet to reach their latest spec, and that `edits` do not name. The next revision may let them.
    pub(crate) fn pending_edits(
        &self,
        stack: &PathId,
        edits: &BTreeMap<PathId, Edit>,
    ) -> BTreeMap<PathId, Edit> {
        let specs = self.stacks.get(stack).into_iter().flat_map(|it| it.specs_of(it.latest()));
        let is_behind = |id, latest: &Spec| {
            self.all
                .get(id)
                .is_some_and(|it| !it.status.is_started || it.status.template_id != latest.template_id)
        };
        let pending = specs.filter(|(id, spec)| !edits.contains_key(*id) && is_behind(*id, spec));
        pending
            .map(|(id, it)| {
                (id.clone(), self.edit_to(id, it.clone(), Action::Unchanged, &Request::default()))
            })
            .collect()
    }

    fn edit(&self, id: &PathId, written: ServiceSpec, request: &Request, refreshed: &BTreeSet<&str>) -> Edit {
        let stack = self.stacks.get(&self.stack_for(id, request));
        let old = self.spec(id);
        let is_refreshed = written.pinned_reference().is_some_and(|it| refreshed.contains(it));
        let new = new_spec(id, written, old, stack, request, is_refreshed);
        let action = match old.zip(self.all.get(id)) {
            None => Action::Create,
            Some((old, managed)) => {
                let is_leaving = stack.is_some_and(|it| it.latest().removals.contains_key(id));
                match compare(old, &new, request) {
                    Action::Unchanged if is_leaving => Action::Update,
                    Action::Unchanged if request.cause != Cause::Scale && managed.may_retry() => {
                        Action::Retry
                    }
                    action => action,
                }
            }
        };
        self.edit_to(id, new, action, request)
    }

    fn edit_to(&self, id: &PathId, new: Spec, action: Action, request: &Request) -> Edit {
        let turnover = self.all.get(id).map(|managed| {
            managed.plan(&new, managed.placed_instances().map(|it| (it.id.as_str(), Some(it))))
        });
        let one_off =
            (new.written.mode.is_once() && new.written.instances > 0).then(|| self.predict_run(id, &new));
        let base = match action {
            Action::Scale => self.spec(id),
            Action::Unchanged if self.all.get(id).is_some_and(|it| !it.status.is_started) => None,
            _ => self.current_spec(id),
        };
        let effect = base.map_or(Action::Create, |it| compare(it, &new, request));
        Edit {
            action,
            effect: if matches!(effect, Action::Create | Action::Replace) { effect } else { action },
            old: self.spec(id).cloned(),
            base: base.cloned(),
            new: Some(new),
            turnover: turnover.unwrap_or_default(),
            one_off,
        }
    }
}

/// Gives `service` the image and the template that it shares with a kept spec.
fn new_spec(
    id: &PathId,
    written: ServiceSpec,
    old: Option<&Spec>,
    stack: Option<&Stack>,
    request: &Request,
    is_refreshed: bool,
) -> Spec {
    let version = request.restored.get(id).copied();
    let restored = stack.zip(version).and_then(|(stack, version)| stack.specs.get(id)?.get(&version));
    let reference = written.pinned_reference().filter(|_| !is_refreshed);
    // A new service runs the same code as the others with its tag.
    let known = reference.and_then(|reference| {
        let others = stack.into_iter().flat_map(|it| it.specs_of(it.latest())).map(|(_, it)| it);
        old.into_iter().chain(others).find(|it| it.written.pinned_reference() == Some(reference))
    });
    let image = restored.or(known).and_then(|it| it.image.clone());
    let mut spec = Spec {
        written: Arc::new(written),
        template_id: Timestamp::default(),
        image,
        result: Vec::new(),
        changed_at: Timestamp::default(),
    };
    if let Some(stack) = stack.filter(|_| request.cause != Cause::Restart) {
        // After a failed restart, the last good revision's instances still serve.
        let good = stack.last_good().and_then(|it| stack.spec_in(it, id)).filter(|_| restored.is_some());
        spec.template_id = stack.known_template_id(id, &spec, good.or(old)).unwrap_or_default();
        // The service may not have moved to the spec of a rollback yet.
        let continued = old.filter(|it| it.template_id == spec.template_id);
        spec.result = restored.or(continued).map(|it| it.result.clone()).unwrap_or_default();
    }
    spec
}

fn compare(old: &Spec, new: &Spec, request: &Request) -> Action {
    let is_pulled = !new.is_resolved() && old.is_resolved();
    if is_pulled && request.cause != Cause::Restart && old.written.has_same_template(&new.written) {
        Action::Pull
    } else if old.template_id != new.template_id {
        Action::Replace
    } else if old.written.with_instances(new.written.instances) != *new.written {
        Action::Update
    } else if old.written.instances != new.written.instances {
        Action::Scale
    } else {
        Action::Unchanged
    }
}

impl ManagedService {
    /// Returns what `spec` does to the tasks that run. Each is given by its instance ID, and by its instance unless the scheduler
    /// has not launched it, as after a restore.
    pub(in crate::core) fn plan<'a>(
        &self,
        spec: &Spec,
        tasks: impl Iterator<Item = (&'a str, Option<&'a Instance>)>,
    ) -> Turnover {
        let hold = self.hold().filter(|_| spec.template_id == self.status.template_id);
        let is_current =
            |it: &Instance| !it.is_being_killed() && (hold.is_some() || it.template_id == spec.template_id);
        let (current, outdated): (Vec<_>, Vec<_>) = tasks.partition(|(_, it)| it.is_some_and(is_current));
        let instances = spec.written.instances;
        let wanted = match self.status.requested.filter(|_| instances == self.target_spec().instances) {
            Some(1..) if self.is_global() && spec.written.mode.is_global() => {
                self.status.wanted.max(current.len() + outdated.len())
            }
            // A completed service runs again only with a new template.
            Some(_) if spec.template_id == self.status.template_id => self.status.wanted,
            _ => instances,
        };
        let wanted = wanted + if let Some(Hold::Canaries(n)) = hold { n } else { 0 };
        let mut replaced: Vec<_> = outdated.into_iter().map(|(id, _)| id.into()).collect();
        let stopped = replaced.split_off(wanted.saturating_sub(current.len()).min(replaced.len()));
        Turnover { wanted, current: current.len(), replaced, stopped }
    }

    /// Returns whether the service has failed in a way that applying its spec again undoes. The result of a one-off service
    /// or of a scheduled run stands.
    fn may_retry(&self) -> bool {
        let has_result = self.is_once() || self.status.schedule.is_some();
        match self.status.rollout.failure().map(|it| &it.reason) {
            Some(FailureReason::Exited) | None => self.has_given_up() && !has_result,
            Some(_) => true,
        }
    }
}
