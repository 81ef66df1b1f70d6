//! The scheduler that connects the jobs state machine to the cluster.
//!
//! Every change is persisted before its side effects: a task is launched only after its run is stored, and a
//! client gets a response only after its change is stored.

use std::collections::BTreeMap;
use std::time::Duration;

use libprocess::http::{Request, Response};
use mesos_api::Timestamp;
use mesos_api::clock::StepDetector;
use mesos_api::problems::{ProblemRequest, WorkloadProblem};
use mesos_api::v1::framework_info::capability::Type;
use mesos_api::v1::{DurationInfo, FrameworkId, FrameworkInfo, KillPolicy, MasterInfo, Offer, TaskStatus};
use mesos_auth::Permissions;
use mesos_driver::{ReconciliationSchedule, Scheduler, SchedulerCalls, refuse_for};
use mesos_services::host::{
    DeferredEffect, Difference, Entry, Hosted, Inventory, LoadError, PendingWrites, subscribe_roles,
};

use super::core::{Jobs, Kill};

/// Ticks are aligned so that runs start on whole seconds.
const TICK_MS: u64 = 1000;
/// The offer filter duration while no run is waiting. A new run revives offers immediately.
const IDLE_FILTER: Duration = Duration::from_secs(120);
/// The offer filter duration for an offer that fits no waiting run.
const SHORT_FILTER: Duration = Duration::from_secs(5);

pub(super) type Calls<'a> = SchedulerCalls<'a, JobScheduler>;

/// The scheduler's state.
pub struct JobScheduler {
    pub(super) jobs: Jobs,
    /// See [`Hosted::set_user`].
    pub(super) default_user: Option<String>,
    /// The `FrameworkInfo` as last sent to the master.
    framework: FrameworkInfo,
    clock: StepDetector,
    pending_writes: PendingWrites<JobScheduler>,
}

impl Hosted for JobScheduler {
    const ID: &'static str = super::ID;
    const FRAMEWORK: &'static str = super::FRAMEWORK;
    const CAPABILITIES: &'static [Type] =
        &[Type::MultiRole, Type::PartitionAware, Type::ReservationRefinement, Type::GpuResources];
    const PATHS: &'static [(&'static str, &'static str)] = super::api::PATHS;
    type Listener = ();
    type Effect = Kill;

    fn load(
        entries: BTreeMap<String, String>,
        pending_writes: PendingWrites<JobScheduler>,
    ) -> Result<JobScheduler, LoadError> {
        Ok(JobScheduler {
            jobs: Jobs::load(entries)?,
            default_user: None,
            framework: FrameworkInfo::default(),
            clock: StepDetector::default(),
            pending_writes,
        })
    }

    fn compare(
        entries: BTreeMap<String, String>,
        inventory: &Inventory<'_>,
    ) -> Result<(Vec<Difference>, Vec<Entry>), LoadError> {
        let mut jobs = Jobs::load(entries)?;
        Ok((jobs.compare(inventory), jobs.take_dirty()))
    }

    fn set_user(&mut self, user: &str) {
        self.default_user = Some(user.to_owned());
    }

    fn roles(&self) -> Vec<String> {
        self.jobs.roles().into_iter().map(str::to_owned).collect()
    }

    fn begin(&mut self, framework: &FrameworkInfo, (): &()) {
        self.framework = framework.clone();
    }

    fn on_stopped((): &()) {}

    fn pending_writes(&mut self) -> &mut PendingWrites<JobScheduler> {
        &mut self.pending_writes
    }

    fn after_change(&mut self, calls: &mut Calls<'_>) {
        self.pending_writes.add(self.jobs.take_dirty());
        for kill in self.jobs.take_kills() {
            self.pending_writes.defer(DeferredEffect::Custom(kill));
        }
        if !calls.is_connected() && self.jobs.iter().next().is_some() && !self.pending_writes.is_held() {
            calls.register();
        }
        let now = self.now(calls);
        let wanted = self.jobs.wanted_roles(now);
        subscribe_roles(&mut self.framework, &self.jobs.roles(), |role| wanted.contains(role), calls);
        PendingWrites::write(self, calls);
    }

    fn apply_effect(&mut self, kill: Kill, calls: &mut Calls<'_>) {
        let period = |secs: u32| DurationInfo { nanoseconds: i64::from(secs) * 1_000_000_000 };
        let policy = kill.grace_secs.map(|secs| KillPolicy { grace_period: Some(period(secs)) });
        calls.kill(kill.task_id.as_str().into(), Some(kill.agent_id.as_str().into()), policy);
    }

    fn answer(
        &mut self,
        calls: &mut Calls<'_>,
        path: &str,
        request: Request,
        permissions: Permissions,
    ) -> Response {
        super::api::answer(self, calls, path, request, permissions)
    }
}

impl Scheduler for JobScheduler {
    const RECONCILIATION: Option<ReconciliationSchedule> = Some(ReconciliationSchedule::BACKOFF);

    fn registered(&mut self, calls: &mut Calls<'_>, id: &FrameworkId, _: &MasterInfo) {
        self.pending_writes.set_framework_id(Some(id));
        self.framework.id = Some(id.clone());
        self.jobs.set_seed(calls.uuid().as_u64_pair().0);
        self.tick(calls);
    }

    fn reregistered(&mut self, calls: &mut Calls<'_>, _: &MasterInfo) {
        self.after_change(calls);
    }

    /// Runs explicit reconciliation for known tasks, then implicit reconciliation to find orphans.
    fn reconcile(&mut self, calls: &mut Calls<'_>) {
        let known = self.jobs.tasks().map(|(task, agent)| (task.into(), Some(agent.into()))).collect();
        self.pending_writes.defer(DeferredEffect::Reconcile(known));
        PendingWrites::write(self, calls);
    }

    fn resource_offers(&mut self, calls: &mut Calls<'_>, offers: Vec<Offer>) {
        let now = self.now(calls);
        let mut unused = Vec::new();
        for offer in offers {
            let tasks = self.jobs.offer(&offer, now);
            if tasks.is_empty() {
                unused.push(offer.id);
            } else {
                self.pending_writes.defer(DeferredEffect::Launch(offer.id, tasks, refuse_for(SHORT_FILTER)));
            }
        }
        if !unused.is_empty() {
            let refusal = if self.jobs.wants_offers(now) { SHORT_FILTER } else { IDLE_FILTER };
            calls.decline(unused, Some(refuse_for(refusal)));
        }
        self.after_change(calls);
    }

    fn status_update(&mut self, calls: &mut Calls<'_>, status: TaskStatus) {
        let now = self.now(calls);
        self.jobs.status(&status, now);
        // Acknowledge only after persisting, so that the agent resends the update if the scheduler crashes
        // first.
        self.pending_writes.defer(DeferredEffect::Acknowledge(Box::new(status)));
        self.after_change(calls);
    }

    fn problems(&mut self, calls: &mut Calls<'_>, request: ProblemRequest) -> Vec<WorkloadProblem> {
        let now = self.now(calls);
        self.jobs.problems(&request.absent_agents, now)
    }

    fn error(&mut self, calls: &mut Calls<'_>, message: &str) {
        tracing::error!(message, "the master rejected the jobs scheduler");
        // The next start registers a new framework with the same jobs.
        if message == "Framework has been removed" {
            self.pending_writes.set_framework_id(None);
            PendingWrites::write(self, calls);
        }
    }
}

impl JobScheduler {
    /// Reads the wall clock. First adjusts the state if it was just loaded, or if the clock was set.
    pub(super) fn now(&mut self, calls: &Calls<'_>) -> Timestamp {
        let (monotonic, wall_time) = (calls.now(), calls.wall_time());
        let now = Timestamp::of(wall_time);
        if self.clock.is_new() {
            self.jobs.adopt_stored_times(now);
        }
        if let Some(step) = self.clock.observe(monotonic, wall_time) {
            tracing::info!(step_ms = step.0, "the system clock was set");
            self.jobs.clock_stepped(step, now);
        }
        now
    }

    fn tick(&mut self, calls: &mut Calls<'_>) {
        let now = self.now(calls);
        self.jobs.tick(now);
        self.after_change(calls);
        calls.after(Duration::from_millis(TICK_MS - now.0 % TICK_MS), Self::tick);
    }
}
