//! Dependencies between jobs. See `--dependency` in sbatch(1).
//!
//! A dependency is evaluated when its target changes, and the verdict is stored with the dependent job. So a failed
//! dependency stays failed after the history has evicted its target, and recovers if the target is retried.

use std::collections::{BTreeMap, BTreeSet};

use mesos_batch_api::{Dependency, IndexSet, Job, JobId, JobRef, JobSpec, Origin, State};
use serde::{Deserialize, Serialize};

use super::query::Found;
use super::record::Record;
use super::tasks::{self, union};
use super::validate::DEPENDENCIES_MAX;
use super::{Caller, InvalidRequest, Queue, QueueError};

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Verdict {
    Open,
    /// This is final.
    Satisfied,
    Failed,
    /// For `aftercorr`: the tasks of the dependent array for which it is satisfied, and for which it has failed.
    ByIndex(IndexSet, IndexSet),
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Condition {
    /// With a raw ID resolved. `None` for `singleton` and for an unknown job.
    target: Option<JobRef>,
    verdict: Verdict,
}

/// The state of each of [`JobSpec::dependencies`].
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Conditions(Vec<Condition>);

impl Conditions {
    /// Returns the `tasks` that may start.
    pub(super) fn satisfied(&self, spec: &JobSpec, tasks: &IndexSet) -> IndexSet {
        let sets = self.0.iter().map(|condition| match &condition.verdict {
            Verdict::Satisfied => tasks.clone(),
            Verdict::ByIndex(satisfied, _) => tasks.intersection(satisfied),
            Verdict::Open | Verdict::Failed => IndexSet::default(),
        });
        combine(sets, spec.needs_any_dependency).unwrap_or_else(|| tasks.clone())
    }

    /// Returns the `tasks` that can never start.
    pub(super) fn failed(&self, spec: &JobSpec, tasks: &IndexSet) -> IndexSet {
        let sets = self.0.iter().map(|condition| match &condition.verdict {
            Verdict::Failed => tasks.clone(),
            Verdict::ByIndex(_, failed) => tasks.intersection(failed),
            Verdict::Open | Verdict::Satisfied => IndexSet::default(),
        });
        combine(sets, !spec.needs_any_dependency).unwrap_or_default()
    }

    /// Names the job that is in the way.
    pub(super) fn describe(&self) -> String {
        let failed = self.0.iter().find(|it| it.verdict == Verdict::Failed).and_then(|it| it.target.as_ref());
        match (failed, self.awaited().next()) {
            (Some(job), _) => format!("job {job} did not end as required"),
            (None, Some(job)) => format!("depends on job {job}"),
            (None, None) => "waits for an earlier job with the same name".to_owned(),
        }
    }

    /// Iterates over the targets of the conditions that are not satisfied.
    fn awaited(&self) -> impl Iterator<Item = &JobRef> {
        self.0.iter().filter(|it| it.verdict != Verdict::Satisfied).filter_map(|it| it.target.as_ref())
    }
}

fn combine(sets: impl Iterator<Item = IndexSet>, is_union: bool) -> Option<IndexSet> {
    sets.reduce(|a, b| if is_union { union([&a, &b]) } else { a.intersection(&b) })
}

fn target_of(dependency: &Dependency) -> Option<&JobRef> {
    use Dependency::*;
    match dependency {
        After(job) | AfterOk(job) | AfterNotOk(job) | AfterAny(job) | AfterCorr(job) => Some(job),
        Singleton => None,
    }
}

/// The changes to a target that can change a verdict.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Change {
    /// Some of its tasks have started or ended.
    Progress,
    /// It has left the queue, or has returned to it.
    Membership,
}

/// Finds the jobs that a change affects.
#[derive(Default)]
pub(super) struct DependencyIndex {
    /// The target, the change that matters, and the dependent job.
    edges: BTreeSet<(JobId, Change, JobId)>,
    /// All jobs, by owner and name.
    namesakes: BTreeMap<(String, String), BTreeSet<JobId>>,
}

fn name_key(job: &Job) -> (String, String) {
    (job.owner.name().to_owned(), job.spec.name.clone())
}

fn edges(record: &Record) -> impl Iterator<Item = (JobId, Change, JobId)> {
    record.job.spec.dependencies.iter().zip(&record.conditions.0).filter_map(|(dependency, condition)| {
        let target = condition.target.as_ref()?;
        let follows_tasks =
            target.indices.is_some() || matches!(dependency, Dependency::After(_) | Dependency::AfterCorr(_));
        Some((target.id, if follows_tasks { Change::Progress } else { Change::Membership }, record.job.id))
    })
}

impl DependencyIndex {
    pub(super) fn insert(&mut self, record: &Record) {
        self.edges.extend(edges(record));
        self.namesakes.entry(name_key(&record.job)).or_default().insert(record.job.id);
    }

    pub(super) fn remove(&mut self, record: &Record) {
        for edge in edges(record) {
            self.edges.remove(&edge);
        }
        let key = name_key(&record.job);
        if self.namesakes.get_mut(&key).is_some_and(|ids| ids.remove(&record.job.id) && ids.is_empty()) {
            self.namesakes.remove(&key);
        }
    }

    fn first_namesake(&self, job: &Job) -> Option<JobId> {
        self.namesakes.get(&name_key(job))?.first().copied()
    }
}

impl Queue {
    /// Evaluates all dependencies of a job.
    pub(super) fn conditions(&self, job: &Job) -> Conditions {
        let evaluate = |dependency| match target_of(dependency).map(|target| self.resolve(target)) {
            Some(Some((found, target))) if target.id != job.id => {
                Condition { verdict: self.verdict(job, dependency, &found, &target), target: Some(target) }
            }
            None if self.dependencies.first_namesake(job).is_some_and(|first| first < job.id) => {
                Condition { target: None, verdict: Verdict::Open }
            }
            _ => Condition { target: None, verdict: Verdict::Satisfied },
        };
        Conditions(job.spec.dependencies.iter().map(evaluate).collect())
    }

    /// Refuses a dependency on an unknown job. Slurm counts it as satisfied, so Slurm's commands get a warning instead.
    pub(super) fn check_dependencies(&self, spec: &JobSpec) -> Result<Vec<String>, QueueError> {
        let unknown = spec.dependencies.iter().filter_map(target_of).filter(|it| self.resolve(it).is_none());
        let judge = |job: &JobRef| match spec.origin {
            Origin::Submit => Err(InvalidRequest::UnknownDependency(job.clone()).into()),
            _ => Ok(format!("there is no job {job}, so the dependency on it counts as satisfied")),
        };
        unknown.map(judge).collect()
    }

    /// Refuses the `dependencies` of a job if it would not see their files.
    pub(super) fn check_same_files(
        &self,
        job: &Job,
        dependencies: &[Dependency],
    ) -> Result<(), InvalidRequest> {
        let targets = dependencies.iter().filter_map(|it| Some(self.resolve(target_of(it)?)?.1.id));
        let namesakes = self.dependencies.namesakes.get(&name_key(job));
        let namesakes =
            namesakes.filter(|_| dependencies.contains(&Dependency::Singleton)).into_iter().flatten();
        for found in targets.chain(namesakes.copied()).filter_map(|id| self.find(id)) {
            job.spec.ship_mode().check_follows(found.job().id, found.job().spec.ship_mode())?;
        }
        Ok(())
    }

    /// Returns whether job `id` would wait for itself with these dependencies.
    pub(super) fn is_cyclic(&self, id: JobId, dependencies: &[Dependency]) -> bool {
        let targets = dependencies.iter().filter_map(|it| Some(self.resolve(target_of(it)?)?.1.id));
        let (mut stack, mut visited) = (Vec::from_iter(targets), BTreeSet::new());
        while let Some(next) = stack.pop() {
            if let Some(record) = self.jobs.get(&next).filter(|_| visited.insert(next)) {
                stack.extend(record.conditions.awaited().map(|target| target.id));
            }
        }
        visited.contains(&id)
    }

    /// Refuses dependencies on jobs that the caller may not see, which would reveal when and how they end.
    pub(crate) fn check_visible(
        &self,
        dependencies: &[Dependency],
        caller: &Caller<'_>,
    ) -> Result<(), QueueError> {
        let is_hidden =
            |job: &&JobRef| self.resolve(job).is_some_and(|(found, _)| !(caller.may_view)(found.job()));
        // Validation refuses a longer list.
        let mut targets = dependencies.iter().take(DEPENDENCIES_MAX).filter_map(target_of);
        targets.find(is_hidden).map_or(Ok(()), |job| Err(QueueError::Forbidden(job.id)))
    }

    /// Refuses a job that would get the files of a job in another role. Its code could read and replace them.
    pub(crate) fn check_inherited_files(&self, spec: &JobSpec) -> Result<(), QueueError> {
        for inherited in spec.shipment.iter().flat_map(|it| &it.after) {
            let is_foreign = |other: &JobSpec| {
                other.role != spec.role && other.shipment.as_ref().is_some_and(|it| it.id == inherited.id)
            };
            if self.resolve(&inherited.job.into()).is_some_and(|(found, _)| is_foreign(&found.job().spec)) {
                return Err(InvalidRequest::FilesOfOtherRole(inherited.job).into());
            }
        }
        Ok(())
    }

    fn verdict(&self, job: &Job, dependency: &Dependency, found: &Found<'_>, target: &JobRef) -> Verdict {
        let (selected, by_state) = (found.selected(target.indices.as_ref()), found.ended());
        let ended = selected.intersection(&union(by_state.values()));
        let completed = by_state.get(&State::Completed).map(|it| ended.intersection(it)).unwrap_or_default();
        let decided = |is_satisfied| if is_satisfied { Verdict::Satisfied } else { Verdict::Failed };
        match dependency {
            Dependency::AfterCorr(_) if job.spec.array.is_some() && found.job().spec.array.is_some() => {
                // A task without a counterpart waits for the whole array.
                let is_over = ended == selected;
                let unpaired =
                    if is_over { tasks::all_of(job).difference(&selected) } else { IndexSet::default() };
                match completed == selected {
                    true => Verdict::Satisfied,
                    false => {
                        Verdict::ByIndex(completed.clone(), union([&ended.difference(&completed), &unpaired]))
                    }
                }
            }
            Dependency::After(_) => match self.indices(found).get(&State::Pending) {
                Some(pending) if !selected.intersection(pending).is_empty() => Verdict::Open,
                _ => Verdict::Satisfied,
            },
            _ if ended != selected => Verdict::Open,
            Dependency::AfterOk(_) | Dependency::AfterCorr(_) => decided(completed == selected),
            Dependency::AfterNotOk(_) => decided(completed != selected),
            Dependency::AfterAny(_) | Dependency::Singleton => Verdict::Satisfied,
        }
    }

    /// Evaluates the dependencies on a job again.
    pub(super) fn wake_dependents(&mut self, id: JobId, change: Change) {
        let mut edges =
            self.dependencies.edges.range((id, Change::Progress, 0)..=(id, change, JobId::MAX)).peekable();
        let Some(found) = edges.peek().and_then(|_| self.find(id)) else { return };
        let mut verdicts = Vec::new();
        for record in edges.filter_map(|(_, _, dependent)| self.jobs.get(dependent)) {
            for (n, (dependency, condition)) in
                record.job.spec.dependencies.iter().zip(&record.conditions.0).enumerate()
            {
                if let Some(target) = condition.target.as_ref().filter(|target| target.id == id)
                    && condition.verdict != Verdict::Satisfied
                {
                    verdicts.push((record.job.id, n, self.verdict(&record.job, dependency, &found, target)));
                }
            }
        }
        verdicts.into_iter().for_each(|(dependent, n, verdict)| self.set_verdict(dependent, n, verdict));
    }

    /// Satisfies `singleton` for the first job with the name that `job` had.
    pub(super) fn wake_singleton(&mut self, job: &Job) {
        let Some(first) = self.dependencies.first_namesake(job).and_then(|id| self.job(id)) else { return };
        let singletons =
            first.spec.dependencies.iter().enumerate().filter(|(_, it)| **it == Dependency::Singleton);
        for (id, n) in singletons.map(|(n, _)| (first.id, n)).collect::<Vec<_>>() {
            self.set_verdict(id, n, Verdict::Satisfied);
        }
    }

    fn set_verdict(&mut self, id: JobId, n: usize, verdict: Verdict) {
        let condition = self.jobs.get_mut(&id).and_then(|record| record.conditions.0.get_mut(n));
        if let Some(condition) = condition.filter(|condition| condition.verdict != verdict) {
            condition.verdict = verdict;
            self.touch(id);
        }
    }
}
