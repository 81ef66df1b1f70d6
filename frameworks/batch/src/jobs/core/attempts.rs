//! Submits each attempt of a run to the queue, and builds its task once the queue has placed it.

use mesos_api::Timestamp;
use mesos_api::v1::{DurationInfo, Offer, TaskInfo, TaskState};
use mesos_batch_api::{Gpus, JobSpec, Memory, NodeShare, Owner, Request};
use mesos_driver::OfferRemainder;
use mesos_services::app_task;
use mesos_services::definition::{App, Constraint, EnvValue};

use super::{Job, Jobs, Run, Task};
use crate::queue::Queue;

/// The scheduled jobs of a role count as one user in its fair share.
const ACCOUNT: &str = "(scheduled)";
/// Runs with more earlier runs of their job than this have the same priority.
const BACKLOG_MAX: usize = 100;

impl Jobs {
    /// Submits and cancels attempts. The caller must store the changes of both state machines as one write. `user` is
    /// the framework's user.
    pub(crate) fn sync(&mut self, queue: &mut Queue, user: &str, now: Timestamp) {
        for task_id in std::mem::take(&mut self.withdrawn) {
            queue.cancel_task(&task_id, now);
        }
        while let Some(id) = self.unsynced.pop_first() {
            let Some(run) = self.runs.get(&id) else { continue };
            let (task_id, is_stopped) = (task_id(run), run.is_stopped);
            if queue.job_of_task(&task_id).is_none() {
                if run.is_queued && run.task().is_none() {
                    // A user has cancelled the attempt in the queue.
                    self.stop(&id, now);
                } else if run.task().is_some() || run.is_due(now) {
                    self.enqueue(&id, queue, user, now);
                }
            }
            if is_stopped {
                queue.cancel_task(&task_id, now);
            }
        }
    }

    fn enqueue(&mut self, id: &str, queue: &mut Queue, user: &str, now: Timestamp) {
        let Some(run) = self.runs.get_mut(id) else { return };
        let Some(job) = self.jobs.get(&run.job).map(|record| &record.job) else { return };
        let of_job = self.runs_by_job.get(&job.id).into_iter().flatten();
        let spec = spec(job, run, of_job.take(BACKLOG_MAX).take_while(|other| *other != id).count() as u32);
        let user = job.app.user.as_deref().unwrap_or(user).to_owned();
        let owner = Owner { principal: Some(ACCOUNT.to_owned()), user, ..Owner::default() };
        // Only the definition shows the command, which may contain credentials.
        let label = format!("run {id}");
        if let Some(task) = run.task() {
            // An older release has launched it.
            queue.adopt_task(spec, owner, label, node_share(&job.app, task), now);
        } else if let Err(error) = queue.submit_task(spec, owner, label, task_id(run), now) {
            tracing::debug!(job = job.id, %error, "the queue is full; the run tries again until its launch timeout");
            return;
        }
        run.is_queued = true;
        self.dirty_runs.insert(id.to_owned());
    }

    /// Takes the run's current attempt out of the queue, which kills its task.
    pub(super) fn withdraw(&mut self, id: &str) {
        if let Some(run) = self.runs.get_mut(id).filter(|run| run.is_queued) {
            run.is_queued = false;
            self.withdrawn.push(task_id(run));
            self.unsynced.insert(id.to_owned());
            self.dirty_runs.insert(id.to_owned());
        }
    }

    /// Builds the task of an attempt from the resources that the queue has granted to it. Returns `None` if the run has
    /// ended, or fails because it cannot use them. The caller must store the run before it launches the task.
    pub(crate) fn launch(&mut self, attempt: &str, grant: &Offer, now: Timestamp) -> Option<TaskInfo> {
        let id = run_id(attempt)?;
        let run = self.runs.get_mut(id).filter(|run| run.task().is_none() && task_id(run) == attempt)?;
        let Some(task) = launch(&self.jobs.get(&run.job)?.job, run, grant, now) else {
            self.finish(id, false, &format!("the resources of {} do not suit its task", grant.hostname), now);
            return None;
        };
        self.owners.insert(attempt.to_owned(), id.to_owned());
        self.dirty_runs.insert(id.to_owned());
        Some(task)
    }
}

/// `n_earlier` counts the job's earlier runs. It lowers the priority, so that one job's backlog does not delay the others.
fn spec(job: &Job, run: &Run, n_earlier: u32) -> JobSpec {
    let app = &job.app;
    let parts = |it: &Constraint| (it.field_name.clone(), it.operator.clone(), it.value.clone());
    let request = Request {
        cpus_per_task: Some(app.cpus.max(0.001)),
        memory: Some(Memory::PerNode(mem_mib(app))),
        gpus: (app.gpus > 0).then_some(Gpus::PerNode(app.gpus)),
        other: (app.disk > 0.0).then(|| ("disk".to_owned(), app.disk)).into_iter().collect(),
        constraints: run
            .overrides
            .constraints
            .as_ref()
            .unwrap_or(&app.constraints)
            .iter()
            .map(parts)
            .collect(),
        ..Request::default()
    };
    JobSpec {
        name: job.id.clone(),
        role: job.role().to_owned(),
        request,
        time_limit_secs: job.max_completion_secs.map(u64::from),
        nice: if job.has_high_priority() { 0 } else { 1 + n_earlier },
        ..JobSpec::default()
    }
}

/// At least 1, because 0 requests all of a node's memory.
fn mem_mib(app: &App) -> u64 {
    (app.mem.ceil() as u64).max(1)
}

fn node_share(app: &App, task: &Task) -> NodeShare {
    NodeShare {
        host: task.host.clone(),
        agent_id: task.agent_id.clone(),
        task_id: task.id.clone(),
        tasks: 1,
        cpus: app.cpus,
        mem_mib: mem_mib(app),
        gpus: app.gpus,
        ..NodeShare::default()
    }
}

/// Builds the run's task, if it fits the offer.
fn launch(job: &Job, run: &mut Run, offer: &Offer, now: Timestamp) -> Option<TaskInfo> {
    let id = task_id(run);
    let mut app = app(job, run);
    for (name, value) in variables(job, run, &app, &id, offer) {
        app.env.entry(name.to_owned()).or_insert(EnvValue::Text(value));
    }
    let mut task = app_task(&job.id, &id, app, offer, &mut OfferRemainder::new(offer))?;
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

/// Returns the task ID of the current or next attempt, such as `mail_20160715130259A34HX.1`: the job, the run and the attempt number.
fn task_id(run: &Run) -> String {
    let job: String = run
        .job
        .chars()
        .map(|c| if c.is_ascii_alphanumeric() || "-.".contains(c) { c } else { '_' })
        .collect();
    format!("{job}_{}.{}", run.id, run.n_launched + u32::from(run.task().is_none()))
}

/// Returns the run that a [`task_id`] names.
pub(super) fn run_id(task_id: &str) -> Option<&str> {
    Some(task_id.rsplit_once('_')?.1.split_once('.')?.0)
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
