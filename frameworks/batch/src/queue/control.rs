//! The changes that users make to jobs.

use std::collections::BTreeMap;

use mesos_api::Timestamp;
use mesos_batch_api::protocol::Signal;
use mesos_batch_api::{
    Action, Control, Controlled, Dependency, Filter, IndexSet, JobId, JobRef, JobSpec, Output, Query,
    Refusal, SignalTarget, State, Update,
};

use super::dependencies::Change;
use super::record::Backoff;
use super::selection::Selection;
use super::slot::{Slot, SlotId, Stop};
use super::submit::stored_size;
use super::tasks::union;
use super::{Caller, InvalidRequest, Queue, QueueError, validate};

/// The maximum number of undelivered signals for one slot.
const SIGNALS_MAX: usize = 64;
/// How many jobs one request changes.
pub(super) const PAGE_JOBS: usize = 250;

/// Returns whether an action applies to a task in this state.
fn applies(action: &Action, state: State) -> bool {
    match action {
        Action::Hold | Action::Release | Action::Cancel | Action::Update(_) => !state.is_terminal(),
        Action::Signal { .. } => matches!(state, State::Running | State::Completing),
        Action::Requeue => state != State::Pending,
        Action::Retry => state.is_terminal() && state != State::Completed,
    }
}

impl Queue {
    /// Applies an action to one page of the selected jobs. Ended jobs are selected only by ID.
    ///
    /// # Errors
    ///
    /// [`QueueError::Invalid`] or [`QueueError::Limit`]. An update can also fail as a submission does, or need an admin.
    pub fn control(
        &mut self,
        control: &Control,
        caller: &Caller<'_>,
        now: Timestamp,
    ) -> Result<Controlled, QueueError> {
        if control.filter == Filter::default() {
            return Err(InvalidRequest::EmptyFilter.into());
        }
        validate::check_filter(&control.filter)?;
        let selection = self.select_for(control, caller);
        let mut result = Controlled { next: selection.next, ..Controlled::default() };
        let targets = self.targets(selection, control, caller, &mut result.refused);
        self.check_action(&control.action, targets.iter().map(|(id, _)| *id), caller)?;
        if control.dry_run {
            return Ok(Controlled { changed: targets.into_iter().map(|(id, _)| id).collect(), ..result });
        }
        for (id, indices) in targets {
            match &control.action {
                Action::Hold => self.hold(id, &indices, now),
                Action::Release => {
                    if let Some(it) = self.jobs.get_mut(&id) {
                        it.tasks.held.remove_all(&indices);
                    }
                }
                Action::Cancel => self.cancel(id, &indices, caller.uid, now),
                Action::Signal { signal, target } => self.signal(id, &indices, *signal, *target),
                Action::Requeue | Action::Retry => self.requeue(id, &indices, now),
                Action::Update(update) => self.update(id, update, caller, now),
            }
            self.touch(id);
            result.changed.push(id);
        }
        self.propagate(now);
        Ok(result)
    }

    /// Pages that cancel or hold go from the newest job to the oldest. Otherwise the jobs of later pages would start, on
    /// the freed resources or because their dependencies have ended.
    fn select_for(&self, control: &Control, caller: &Caller<'_>) -> Selection<'_> {
        let query = Query {
            filter: control.filter.clone(),
            is_newest_first: matches!(control.action, Action::Cancel | Action::Hold),
            from: control.from.map(Into::into),
            ..Query::default()
        };
        let mut selection = self.select(&query, PAGE_JOBS, caller);
        selection.jobs.sort_by_key(|(found, _)| found.job().id);
        selection
    }

    /// Returns the tasks that the action applies to.
    fn targets(
        &self,
        selection: Selection<'_>,
        Control { filter, action, .. }: &Control,
        caller: &Caller<'_>,
        refused: &mut Vec<(JobId, Refusal)>,
    ) -> Vec<(JobId, IndexSet)> {
        refused.extend(selection.unknown.iter().map(|job| (job.id, Refusal::Unknown)));
        let restarts = matches!(action, Action::Requeue | Action::Retry);
        let mut targets = Vec::new();
        for (found, only) in selection.jobs {
            let id = found.job().id;
            let selected =
                found.selected(only.as_ref()).difference(&self.tasks_outside(id, &filter.partitions));
            let mut by_state = self.indices(&found);
            by_state.retain(|state, set| {
                *set = set.intersection(&selected);
                !set.is_empty() && (filter.states.is_empty() || filter.states.contains(state))
            });
            let indices = self.affected_tasks(id, action, &by_state);
            let has_program = self.has_program(id) && !self.programs.is_discarded(id);
            let may_requeue = has_program && !found.job().spec.no_requeue;
            let has_results = matches!(found.job().output, Output::Directory(_));
            if by_state.is_empty() {
                continue;
            } else if !(caller.may_change)(found.job()) {
                refused.push((id, Refusal::Forbidden));
            } else if restarts && !indices.is_empty() && !may_requeue {
                refused.push((id, Refusal::NoRequeue));
            } else if *action == Action::Requeue && has_results && by_state.contains_key(&State::Completed) {
                refused.push((id, Refusal::Succeeded));
            } else if !restarts && by_state.keys().all(|state| state.is_terminal()) {
                refused.push((id, Refusal::Ended));
            } else if indices.is_empty() || self.is_unsupported(id, action, only.is_some()) {
                refused.push((id, Refusal::WrongState));
            } else if *action == Action::Retry && self.lacks_dependency(&found.job().spec, &targets) {
                refused.push((id, Refusal::DependencyFailed));
            } else {
                targets.push((id, indices));
            }
        }
        targets
    }

    /// Returns whether a job would be cancelled again at once, because a job that it needs has failed, and is not `retried` too.
    fn lacks_dependency(&self, spec: &JobSpec, retried: &[(JobId, IndexSet)]) -> bool {
        let has_failed = |id: JobId| {
            let states = self.find(id).map(|it| self.indices(&it)).unwrap_or_default();
            let states =
                Vec::from_iter(states.into_iter().filter(|(_, it)| !it.is_empty()).map(|(it, _)| it));
            states.iter().all(|it| it.is_terminal()) && states.iter().any(|it| *it != State::Completed)
        };
        let is_lacking = |it: &Dependency| matches!(it, Dependency::AfterOk(JobRef { id, indices: None }) if has_failed(*id) && retried.iter().all(|(it, _)| it != id));
        spec.cancels_on_failed_dependency
            && !spec.needs_any_dependency
            && spec.dependencies.iter().any(is_lacking)
    }

    /// Returns the tasks that are placed in none of these `partitions`, unless that list is empty.
    fn tasks_outside(&self, id: JobId, partitions: &[String]) -> IndexSet {
        let slots = self
            .jobs
            .get(&id)
            .filter(|_| !partitions.is_empty())
            .into_iter()
            .flat_map(|record| self.slots_of(record));
        let outside =
            slots.filter(|slot| slot.workers.iter().any(|it| !partitions.contains(&it.node.partition)));
        outside.flat_map(|slot| slot.attempts.values().copied()).collect()
    }

    /// Returns the tasks of `by_state` that the action applies to.
    fn affected_tasks(&self, id: JobId, action: &Action, by_state: &BTreeMap<State, IndexSet>) -> IndexSet {
        let indices =
            union(by_state.iter().filter(|(state, _)| applies(action, **state)).map(|(_, set)| set));
        let cancelling = || {
            let slots = self.jobs.get(&id).into_iter().flat_map(|record| self.slots_of(record));
            slots
                .flat_map(Slot::cancelled_tasks)
                .collect::<IndexSet>()
                .intersection(&union(by_state.values()))
        };
        match action {
            // A retry right after a cancellation also covers the tasks that are still terminating.
            Action::Retry => union([&indices, &cancelling()]),
            // Otherwise, a script that requeues itself on SIGTERM could never be cancelled.
            Action::Requeue => {
                let sent = self.sent_tasks(id).intersection(&union(by_state.values()));
                union([&indices, &sent]).difference(&cancelling())
            }
            _ => indices,
        }
    }

    /// Returns the tasks that workers have got. Reports lag behind tiny tasks, so any of them may be running.
    fn sent_tasks(&self, id: JobId) -> IndexSet {
        let slots = self.jobs.get(&id).into_iter().flat_map(|record| self.slots_of(record));
        slots
            .filter(|slot| slot.has_passed_barrier)
            .flat_map(|slot| slot.attempts.values().copied())
            .collect()
    }

    fn is_unsupported(&self, id: JobId, action: &Action, selects_tasks: bool) -> bool {
        self.jobs.get(&id).is_some_and(|record| match action {
            Action::Signal { .. } => self.slots_of(record).any(|it| it.signals.len() >= SIGNALS_MAX),
            // All tasks of an array share their settings.
            Action::Update(update) => {
                selects_tasks
                    || (update.running_max.is_some() && record.job.spec.array.is_none())
                    || (update.partitions.is_some() && !record.slots.is_empty())
            }
            _ => false,
        })
    }

    /// Checks the action for all jobs of a page before any job changes.
    fn check_action(
        &self,
        action: &Action,
        ids: impl Iterator<Item = JobId>,
        caller: &Caller<'_>,
    ) -> Result<(), QueueError> {
        let (mut n_jobs, mut n_bytes) = (0, 0);
        for found in ids.filter_map(|id| self.find(id)) {
            let job = found.job();
            match action {
                Action::Signal { signal, .. } => validate::signal(*signal)?,
                Action::Update(update) => {
                    self.jobs
                        .get(&job.id)
                        .map(|record| self.updated(record, update, caller.is_admin))
                        .transpose()?;
                    if update.dependencies.as_ref().is_some_and(|it| self.is_cyclic(job.id, it)) {
                        return Err(InvalidRequest::DependencyCycle(job.id).into());
                    }
                    if update.dependencies.is_some() && job.spec.runs_in_copy() {
                        return Err(InvalidRequest::DependenciesOfCopy(job.id).into());
                    }
                    self.check_same_files(job, update.dependencies.as_deref().unwrap_or_default())?;
                    n_bytes += serde_json::to_string(update).map_err(InvalidRequest::from)?.len();
                    self.check_limits(&job.owner, 0, n_bytes)?;
                }
                Action::Requeue | Action::Retry if !self.jobs.contains_key(&job.id) => {
                    (n_jobs, n_bytes) = (n_jobs + 1, n_bytes + stored_size(job));
                    self.check_limits(&job.owner, n_jobs, n_bytes)?;
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Returns the sequence numbers of a job's attempts that match, for each of its slots.
    fn attempts_of(&self, id: JobId, matches: impl Fn(u32, State) -> bool) -> Vec<(SlotId, Vec<u64>)> {
        let slots = self.jobs.get(&id).into_iter().flat_map(|record| &record.slots);
        let sequences = |id| {
            let attempts = self.slots.get(id).into_iter().flat_map(|slot| slot.states());
            attempts
                .filter(|(_, index, state)| matches(*index, *state))
                .map(|(sequence, ..)| sequence)
                .collect()
        };
        slots.map(|id| (*id, sequences(id))).collect()
    }

    pub(super) fn stop_attempts(
        &mut self,
        id: JobId,
        stop: Stop,
        now: Timestamp,
        matches: impl Fn(u32, State) -> bool,
    ) {
        for (slot, sequences) in self.attempts_of(id, matches) {
            self.stop(slot, &sequences, stop, now);
        }
    }

    /// As in Slurm, the hold of a running task takes effect if the task is requeued.
    fn hold(&mut self, id: JobId, indices: &IndexSet, now: Timestamp) {
        if let Some(record) = self.jobs.get_mut(&id) {
            record.tasks.held.insert_all(indices);
        }
        self.stop_attempts(id, Stop::Recalled, now, |index, state| {
            state == State::Pending && indices.contains(index)
        });
    }

    fn cancel(&mut self, id: JobId, indices: &IndexSet, uid: Option<u32>, now: Timestamp) {
        self.stop_attempts(id, Stop::Cancelled(uid), now, |index, _| indices.contains(index));
        self.end_pending(id, indices, now, |row| (row.state, row.cancelled_by) = (State::Cancelled, uid));
    }

    fn signal(&mut self, id: JobId, indices: &IndexSet, signal: i32, target: SignalTarget) {
        for (id, sequences) in self.attempts_of(id, |index, _| indices.contains(index)) {
            if let (Some(slot), Some(&sequence)) = (self.slots.get_mut(&id), sequences.first()) {
                slot.last_signal += 1;
                slot.signals.push(Signal { id: slot.last_signal, sequence, signal, target });
                slot.notify();
                self.touch_slot(id);
            }
        }
    }

    fn requeue(&mut self, id: JobId, indices: &IndexSet, now: Timestamp) {
        if !self.jobs.contains_key(&id) {
            self.reopen(id);
        }
        let Some(record) = self.jobs.get_mut(&id) else { return };
        record.tasks.revive(&indices.intersection(&union(record.tasks.ended.values())));
        record.backoff = Backoff::default();
        self.stop_attempts(id, Stop::Requeued, now, |index, _| indices.contains(index));
        self.wake_dependents(id, Change::Membership);
    }

    fn update(&mut self, id: JobId, update: &Update, caller: &Caller<'_>, now: Timestamp) {
        let Some(Ok(spec)) = self.jobs.get(&id).map(|record| self.updated(record, update, caller.is_admin))
        else {
            return;
        };
        let Some(mut record) = self.jobs.remove(&id) else { return };
        self.dependencies.remove(&record);
        let old = record.job.clone();
        record.job.spec = spec;
        if update.dependencies.is_some() {
            record.conditions = self.conditions(&record.job);
        }
        let old_size = std::mem::replace(&mut record.n_bytes, stored_size(&record.job));
        let footprint = self.footprints.entry(old.owner.name().to_owned()).or_default();
        footprint.n_bytes = footprint.n_bytes + record.n_bytes - old_size;
        self.dependencies.insert(&record);
        let (new, slots) = (record.job.clone(), record.slots.clone());
        self.jobs.insert(id, record);
        self.wake_singleton(&old);
        self.wake_singleton(&new);
        for slot in slots {
            if let Some(slot) = self.slots.get_mut(&slot) {
                slot.notify();
            }
            self.stale_slots.insert(slot);
            self.announce_slot(slot, now);
        }
        if update.begin.is_some() || update.dependencies.is_some() {
            self.stop_attempts(id, Stop::Recalled, now, |_, state| state == State::Pending);
        }
    }
}
