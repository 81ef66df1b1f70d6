//! Launches runs on offers.

use std::collections::BTreeSet;

use mesos_api::Timestamp;
use mesos_api::v1::{DurationInfo, Offer, TaskInfo, TaskState};
use mesos_driver::OfferRemainder;
use mesos_services::definition::{App, EnvValue};
use mesos_services::{app_may_fit, app_task, has_gpus, is_in_maintenance};
use prost::Message as _;

use super::{Job, Jobs, Run, Task};

/// The maximum encoded size of the tasks launched on one offer. The remaining resources are offered again a
/// few seconds later.
const TASK_BYTES_MAX: usize = 8 << 20;
/// Seconds that a run without GPUs waits for an agent without GPUs. Longer than the offer filter.
const GPU_AGENT_AFTER_SECS: u64 = 6;

impl Jobs {
    /// Returns whether any run is waiting for an offer.
    pub(crate) fn wants_offers(&self, now: Timestamp) -> bool {
        self.runs.values().any(|run| run.wants_offer(now))
    }

    /// Returns the roles in which a run is waiting for an offer.
    pub(crate) fn wanted_roles(&self, now: Timestamp) -> BTreeSet<&str> {
        let mut wanted = BTreeSet::new();
        for run in self.runs.values().filter(|run| run.wants_offer(now)) {
            wanted.extend(self.jobs.get(&run.job).map(|record| record.job.role()));
            // All team roles and `*` are wanted, so the rest of a long queue can add nothing.
            if wanted.len() > self.roles.len() {
                break;
            }
        }
        wanted
    }

    /// Returns the tasks to launch on `offer`, if any fit. The caller must persist their runs before
    /// launching them.
    pub(crate) fn offer(&mut self, offer: &Offer, now: Timestamp) -> Vec<TaskInfo> {
        if is_in_maintenance(offer, now) {
            return Vec::new();
        }
        let role = offer.allocation_info.as_ref().and_then(|it| it.role.as_deref()).unwrap_or("*");
        let mut remainder = OfferRemainder::new(offer);
        // Serve jobs round-robin, so that one job's backlog does not delay the others. Ties go by run ID,
        // which starts with the creation time.
        let mut waiting = Vec::new();
        for (job, ids) in &self.runs_by_job {
            let Some(record) = self.jobs.get(job).filter(|it| it.job.role() == role) else { continue };
            let wants_offer =
                |(_, id): &(usize, &String)| self.runs.get(*id).is_some_and(|run| run.wants_offer(now));
            let turns = ids.iter().enumerate().filter(wants_offer);
            waiting
                .extend(turns.map(|(turn, id)| ((!record.job.has_high_priority(), turn, id), &record.job)));
        }
        waiting.sort_by_key(|(order, _)| *order);
        let (mut tasks, mut n_bytes, mut without_room) = (Vec::new(), 0, BTreeSet::new());
        for ((.., id), job) in waiting {
            if n_bytes >= TASK_BYTES_MAX {
                break;
            }
            let Some(run) = self.runs.get_mut(id).filter(|_| !without_room.contains(&job.id)) else {
                continue;
            };
            let constraints = run.overrides.constraints.as_ref().unwrap_or(&job.app.constraints);
            let spares_gpus = job.app.gpus == 0 && now.secs_since(run.waits_since) < GPU_AGENT_AFTER_SECS;
            if (spares_gpus && has_gpus(offer)) || !app_may_fit(&job.app, constraints, offer, &remainder) {
                continue;
            }
            let Some(task) = launch(job, run, offer, &mut remainder, now) else {
                // All runs of a job need the same resources.
                without_room.insert(&job.id);
                continue;
            };
            n_bytes += task.encoded_len();
            self.owners.insert(task.task_id.to_string(), run.id.clone());
            self.dirty_runs.insert(run.id.clone());
            tasks.push(task);
        }
        tasks
    }
}

/// Builds the run's task, if it fits the offer.
fn launch(
    job: &Job,
    run: &mut Run,
    offer: &Offer,
    remainder: &mut OfferRemainder,
    now: Timestamp,
) -> Option<TaskInfo> {
    let id = task_id(run);
    let mut app = app(job, run);
    for (name, value) in variables(job, run, &app, &id, offer) {
        app.env.entry(name.to_owned()).or_insert(EnvValue::Text(value));
    }
    let mut task = app_task(&job.id, &id, app, offer, remainder)?;
    task.max_completion_time =
        job.max_completion_secs.map(|secs| DurationInfo { nanoseconds: i64::from(secs) * 1_000_000_000 });
    run.launched(Task {
        id,
        agent_id: offer.agent_id.to_string(),
        host: offer.hostname.clone(),
        state: TaskState::TaskStaging.as_str_name().to_owned(),
        staged_at: now,
        started_at: None,
        completed_at: None,
        killed_at: None,
    });
    Some(task)
}

/// Returns the job's app definition with the run's overrides applied.
fn app(job: &Job, run: &Run) -> App {
    let mut app = job.app.clone();
    let overrides = &run.overrides;
    app.env.extend(overrides.env.clone());
    if let Some(constraints) = &overrides.constraints {
        app.constraints.clone_from(constraints);
    }
    if let Some(args) = &mut app.args {
        args.extend(overrides.arguments.iter().cloned());
    } else if let Some(cmd) = &mut app.cmd {
        // Quote each argument as one shell word, and append it to the command's last line.
        cmd.truncate(cmd.trim_end().len());
        cmd.extend(overrides.arguments.iter().map(|it| format!(" '{}'", it.replace('\'', r"'\''"))));
    }
    app
}

/// Returns a task ID such as `mail_20160715130259A34HX.1`: the job, the run and the attempt number.
fn task_id(run: &Run) -> String {
    let job: String = run
        .job
        .chars()
        .map(|c| if c.is_ascii_alphanumeric() || "-.".contains(c) { c } else { '_' })
        .collect();
    format!("{job}_{}.{}", run.id, run.n_launched + 1)
}

/// Returns the default environment variables of a task, which the job may override. The `CHRONOS_*` variables
/// are for scripts written for Chronos.
fn variables(job: &Job, run: &Run, app: &App, task_id: &str, offer: &Offer) -> [(&'static str, String); 12] {
    let owner = job.notes.get("owner").and_then(|owner| owner.as_str()).unwrap_or_default();
    [
        ("HOST", offer.hostname.clone()),
        ("MESOS_TASK_ID", task_id.to_owned()),
        ("MESOS_JOB_ID", job.id.clone()),
        ("MESOS_JOB_RUN_ID", run.id.clone()),
        ("mesos_task_id", task_id.to_owned()),
        ("CHRONOS_JOB_NAME", job.id.clone()),
        ("CHRONOS_JOB_OWNER", owner.to_owned()),
        ("CHRONOS_JOB_RUN_TIME", run.created_at.0.to_string()),
        ("CHRONOS_JOB_RUN_ATTEMPT", run.n_launched.to_string()),
        ("CHRONOS_RESOURCE_CPU", app.cpus.to_string()),
        ("CHRONOS_RESOURCE_MEM", app.mem.to_string()),
        ("CHRONOS_RESOURCE_DISK", app.disk.to_string()),
    ]
}
