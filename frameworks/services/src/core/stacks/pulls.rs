//! Resolves the images of a revision. Each is pulled by a short task, on the agent that will need it if there is one.
//!
//! A task takes the same path as an instance, so the pull has the same admission and the same secrets. Nothing here is stored:
//! after a failover, the pulls start again.

use std::collections::{BTreeMap, BTreeSet};

use mesos_api::process_options::ResolvedImage;
use mesos_api::pull_progress;
use mesos_api::v1::{Offer, TaskInfo, TaskState, TaskStatus};
use mesos_driver::OfferRemainder;
use uuid::Uuid;

use crate::core::ids::AgentId;
use crate::core::offers::is_for_role;
use crate::core::pool::Access;
use crate::core::spec::Spec;
use crate::core::tasks::is_lost_with_agent;
use crate::core::{Services, Timestamp, constraints, launch};
use crate::spec::{PathId, ServiceSpec};
use crate::stacks::{Action, FailureReason, RevisionState};

/// Seconds that a pull waits for a better agent: one that runs the service, or one that has not failed. Longer than the offer
/// filter.
const AGENT_WAIT_SECS: u64 = 6;
/// Separates the service from a unique suffix in the ID of a task that pulls.
const TASK_INFIX: &str = ".pull-";

/// The pull of one service's image.
#[derive(Debug, Clone, Default)]
pub(in crate::core) struct Pull {
    /// The version of the spec.
    version: Timestamp,
    /// The image name to pull.
    name: String,
    /// When the pull last made progress.
    pub(in crate::core) since: Timestamp,
    /// The task's ID and its agent's ID.
    task: Option<(String, AgentId)>,
    progress: Option<String>,
    /// Whether no agent has suited for longer than an offer takes.
    is_unplaced: bool,
    /// The agents that could not pull the image, and the last reason.
    failed_agents: BTreeSet<AgentId>,
    error: Option<String>,
}

impl Pull {
    /// Describes what the pull for `spec` does, or what it waits for.
    pub(super) fn describe(&self, spec: &ServiceSpec) -> Option<String> {
        if !self.is_unplaced || self.task.is_some() {
            return self.progress.clone();
        }
        let constraints = spec.template.constraints.iter().map(|it| format!(", and meets `{it}`"));
        Some(format!("waiting for an agent that its role may use{}", String::from_iter(constraints)))
    }
}

impl Services {
    /// Starts, drops and times out the pulls of a stack.
    pub(super) fn request_pulls(&mut self, stack_id: &PathId, now: Timestamp) {
        let Some(stack) = self.stacks.get(stack_id) else { return };
        let revision = stack.latest();
        let (mut references, mut failures) = (BTreeSet::new(), Vec::new());
        let resolved = stack.specs_of(revision).filter_map(|(id, it)| {
            Some(((revision.services[id], it.written.pinned_reference()?), it.image.as_ref()?))
        });
        let resolved: BTreeMap<_, _> = resolved.collect();
        for (id, spec) in stack.unresolved().filter(|_| revision.state == RevisionState::Deploying) {
            let (version, reference) =
                (revision.services[id], spec.written.pinned_reference().unwrap_or_default());
            // Services with the same tag get the same digest, so only the first of them asks for the tag.
            let name = match resolved.get(&(version, reference)) {
                Some(image) => mesos_api::image_name::pinned(reference, &image.digest),
                None if references.insert(reference) => reference.to_owned(),
                None => continue,
            };
            if self.pulls.get(id).is_none_or(|it| it.version != version) {
                self.pulls.insert(id.clone(), Pull { version, name, since: now, ..Pull::default() });
            }
            let Some(pull) = self.pulls.get_mut(id) else { continue };
            pull.task.take_if(|(_, agent)| self.absent_agents.contains(agent));
            let waited = now.secs_since(pull.since);
            let has_tried_all = self.agents.responsive().all(|it| pull.failed_agents.contains(it));
            pull.is_unplaced = pull.task.is_none() && waited > AGENT_WAIT_SECS;
            let deadline = spec.written.update.rollout.unwrap_or_default().deadline_seconds;
            match &pull.error {
                Some(error) if pull.task.is_none() && (has_tried_all || waited >= AGENT_WAIT_SECS) => {
                    failures.push((id.clone(), FailureReason::Pull(error.clone())));
                }
                _ if waited as f64 >= deadline => {
                    let stalled =
                        pull.progress.as_ref().map(|it| format!("no progress for {waited} s: {it}"));
                    failures.push((id.clone(), stalled.map_or(FailureReason::Unplaced, FailureReason::Pull)));
                }
                _ => {}
            }
        }
        failures.into_iter().for_each(|(id, reason)| self.fail_service(&id, reason));
    }

    /// Returns the spec that a pull is for, unless its revision has ended or has another spec.
    pub(super) fn pulled_spec(&self, id: &PathId, pull: &Pull) -> Option<&Spec> {
        let stack = self.stack_of(id).filter(|it| it.latest().state == RevisionState::Deploying)?;
        let is_current = stack.latest().services.get(id) == Some(&pull.version);
        stack.spec(id).filter(|it| is_current && !it.is_resolved())
    }

    pub(in crate::core) fn drop_obsolete_pulls(&mut self) {
        let mut pulls = std::mem::take(&mut self.pulls);
        pulls.retain(|id, pull| self.pulled_spec(id, pull).is_some());
        self.pulls = pulls;
    }

    /// Returns the specs whose pulls wait for an offer.
    pub(in crate::core) fn waiting_pulls(&self) -> impl Iterator<Item = (&PathId, &Pull, &ServiceSpec)> {
        let waiting = self.pulls.iter().filter(|(_, it)| it.task.is_none());
        waiting.filter_map(|(id, pull)| Some((id, pull, &*self.pulled_spec(id, pull)?.written)))
    }

    /// Returns the tasks that pull on the agent of `offer`. They take a token amount, so that a full agent can still pull.
    pub(in crate::core) fn place_pulls(
        &mut self,
        offer: &Offer,
        pool: &mut OfferRemainder,
        now: Timestamp,
        uuid: &mut impl FnMut() -> Uuid,
    ) -> Vec<TaskInfo> {
        let agent = offer.agent_id.as_str();
        let mut tasks = Vec::new();
        for (id, pull, written) in self.waiting_pulls() {
            let instances = self.all.get(id).into_iter().flat_map(|it| it.instances.values());
            let volumes = self.named_volumes.of(id, written).into_iter().map(|it| it.agent_id.as_str());
            let own = instances.map(|it| it.agent_id.as_str()).chain(volumes);
            let own: Vec<_> = own.filter(|it| !pull.failed_agents.contains(*it)).collect();
            let region = self.settings.region.as_deref();
            let is_best =
                own.is_empty() || own.contains(&agent) || now.secs_since(pull.since) >= AGENT_WAIT_SECS;
            let suits = is_for_role(offer, written)
                && !pull.failed_agents.contains(agent)
                && constraints::are_satisfied(
                    &written.template.constraints,
                    offer,
                    std::iter::empty(),
                    region,
                );
            let access = Access { roles: written.template.accepted_roles.as_deref(), ..Access::default() };
            let mut take = |name, amount| pool.take_scalar(name, amount, |it| access.allows(it));
            if is_best
                && suits
                && let Some(resources) = take("mem", 1.0).or_else(|| take("cpus", 0.01))
            {
                let task_id = format!("{}{TASK_INFIX}{}", id.joined("_"), uuid());
                let task = launch::pull_task(id, written, &pull.name);
                tasks.push((
                    id.clone(),
                    TaskInfo { task_id: task_id.into(), agent_id: agent.into(), resources, ..task },
                ));
            }
        }
        for (id, task) in &tasks {
            self.pulls
                .entry(id.clone())
                .and_modify(|it| it.task = Some((task.task_id.to_string(), agent.into())));
        }
        tasks.into_iter().map(|(_, task)| task).collect()
    }

    /// Applies a status update. Returns false if it is not about a task that pulls.
    pub(in crate::core) fn update_pull(&mut self, status: &TaskStatus, now: Timestamp) -> bool {
        let task_id = status.task_id.as_str();
        if task_id.rsplit_once(TASK_INFIX).is_none_or(|(_, suffix)| Uuid::parse_str(suffix).is_err()) {
            return false;
        }
        self.drop_obsolete_pulls();
        let agent = status.agent_id.as_ref().map(|it| it.as_str());
        let is_it =
            |(task, on): &(String, AgentId)| task == task_id && agent.is_none_or(|agent| *on == agent);
        let Some((id, pull)) = self.pulls.iter_mut().find(|(_, it)| it.task.as_ref().is_some_and(is_it))
        else {
            return true;
        };
        let id = id.clone();
        if pull_progress::is_report(status) {
            if pull.progress != status.message {
                (pull.progress, pull.since) = (status.message.clone(), now);
            }
            return true;
        }
        let error = match status.state() {
            TaskState::TaskStaging
            | TaskState::TaskStarting
            | TaskState::TaskRunning
            | TaskState::TaskKilling => {
                return true;
            }
            TaskState::TaskFinished => match serde_json::from_str(status.message()) {
                Ok(image) => {
                    self.resolve(&id, image);
                    self.drive(&id, now);
                    return true;
                }
                Err(_) => Some("the agent cannot resolve images; Apache Mesos agents cannot"),
            },
            TaskState::TaskFailed | TaskState::TaskError if !is_lost_with_agent(status) => {
                Some(status.message())
            }
            _ => None,
        };
        if let (Some((_, agent)), Some(error)) = (pull.task.take(), error) {
            // An agent that has no images must not hide what the registry has answered to another agent.
            pull.error.get_or_insert_with(|| error.to_owned());
            pull.failed_agents.insert(agent);
            pull.since = now;
        }
        self.drive(&id, now);
        true
    }

    /// Returns the digests that a service has in its stack's latest and last good revision.
    pub(crate) fn pinned_digests(&self, id: &PathId) -> BTreeSet<String> {
        let Some(stack) = self.stack_of(id) else { return BTreeSet::new() };
        let specs =
            stack.last_good().into_iter().chain([stack.latest()]).filter_map(|it| stack.spec_in(it, id));
        specs.filter_map(|it| Some(it.image.as_ref()?.digest.clone())).collect()
    }

    /// Pins the image of a service's latest spec.
    pub(in crate::core) fn resolve(&mut self, id: &PathId, image: ResolvedImage) {
        self.pulls.remove(id);
        let (Some(managed), Some(stack), Some(spec)) = (self.all.get(id), self.stack_of(id), self.spec(id))
        else {
            return;
        };
        let (mut spec, version) = (Spec { image: Some(image), ..spec.clone() }, managed.latest());
        let current = stack
            .versions(id)
            .rev()
            .map(|(_, it)| it)
            .find(|it| it.template_id == managed.status.template_id);
        spec.template_id = stack.known_template_id(id, &spec, current).unwrap_or(version);
        let stack_id = managed.stack.clone();
        // The plan was made without this image, so nobody has agreed to that.
        if let Some(path) = self.current_spec(id).and_then(|it| it.dropped_volume(&spec)) {
            let why = format!(
                "the new image lacks the `VOLUME` {path}, where the service may keep data. Add {path} to its `volumes` to keep that mounted, or remove the service to start without it"
            );
            return self.fail_service(id, FailureReason::Image(why));
        }
        // It may take the ports of a service that it replaces.
        let leaving = stack.latest().removals.keys().map(|it| (it.clone(), None));
        let changed = leaving.chain([(id.clone(), Some(ServiceSpec::clone(&spec.effective(id))))]).collect();
        if let Err(invalid) = self.check_effective(&changed) {
            return self.fail_service(id, FailureReason::Image(invalid.with_field_names().describe()));
        }
        self.define(&stack_id, id, &spec, version, Action::Pull);
        self.stacks.entry(stack_id.clone()).and_modify(|it| it.insert_spec(id.clone(), version, spec));
        self.dirty.specs.insert((stack_id.clone(), id.clone(), version));
        self.stack_changed(&stack_id);
    }
}
