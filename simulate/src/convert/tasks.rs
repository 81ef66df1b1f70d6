//! Collects the tasks of a trace into jobs.

use std::collections::{BTreeMap, BTreeSet};

use super::ConvertedTrace;
use crate::scenario::trace::Job;

/// A task event, normalized across trace formats.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Event {
    Submit,
    Start,
    /// The task becomes pending again.
    Evict,
    End,
}

/// A task that has not finished yet.
#[derive(Clone, Debug, Default)]
struct UnfinishedTask {
    framework: String,
    resources: String,
    submitted: f64,
    started: Option<f64>,
}

#[derive(Debug, Default)]
pub(super) struct Tasks {
    machines: BTreeMap<String, u32>,
    machine_ids: BTreeSet<String>,
    /// Keyed by job and task index.
    open: BTreeMap<(String, u64), UnfinishedTask>,
    /// Keyed by job and task resources.
    jobs: BTreeMap<(String, String), Job>,
}

impl Tasks {
    /// Adds a machine. A machine that reappears is counted once.
    pub(super) fn add_machine(&mut self, id: &str, resources: String) {
        if self.machine_ids.insert(id.to_owned()) {
            *self.machines.entry(resources).or_default() += 1;
        }
    }

    /// Adds tasks to a job, with their run times in seconds.
    pub(super) fn add(
        &mut self,
        job: &str,
        framework: &str,
        resources: String,
        submit: f64,
        durations: &[f64],
    ) {
        let new = || Job {
            submit,
            framework: framework.to_owned(),
            durations: Vec::new(),
            resources: resources.clone(),
        };
        let job = self.jobs.entry((job.to_owned(), resources.clone())).or_insert_with(new);
        job.submit = job.submit.min(submit);
        job.durations.extend(durations.iter().map(|seconds| seconds.max(0.0)));
    }

    pub(super) fn event(
        &mut self,
        task: (&str, u64),
        event: Event,
        at: f64,
        framework: &str,
        resources: &str,
    ) {
        let key = (task.0.to_owned(), task.1);
        if event == Event::End {
            let Some(open) = self.open.remove(&key) else { return };
            let Some(started) = open.started else { return };
            return self.add(task.0, &open.framework, open.resources, open.submitted, &[at - started]);
        }
        let new = || UnfinishedTask { submitted: at, ..UnfinishedTask::default() };
        let open = self.open.entry(key).or_insert_with(new);
        framework.clone_into(&mut open.framework);
        resources.clone_into(&mut open.resources);
        match event {
            Event::Start => open.started = Some(at),
            Event::Evict => open.started = None,
            Event::Submit | Event::End => {}
        }
    }

    /// Finishes the conversion. Times are shifted so that the first job is submitted at 0.
    pub(super) fn converted(self) -> ConvertedTrace {
        let mut jobs: Vec<Job> = self.jobs.into_values().collect();
        jobs.sort_by(|one, other| one.submit.total_cmp(&other.submit));
        let first = jobs.first().map_or(0.0, |job| job.submit);
        // No trace is more precise than a microsecond.
        jobs.iter_mut().for_each(|job| job.submit = ((job.submit - first) * 1e6).round() / 1e6);
        let agents = self.machines.into_iter().map(|(resources, count)| (count, resources)).collect();
        ConvertedTrace { agents, jobs, n_incomplete: self.open.len() }
    }
}
