//! The scheduler that connects the queue to the cluster.
//!
//! Every change is persisted before its side effects: a task is launched only after its attempt is stored, and a
//! client gets a response only after its change is stored.

pub(crate) mod http;
pub(crate) mod launch;
mod metrics;
pub(crate) mod revocation;
mod settings;
mod shares;
pub(crate) mod shipping;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use mesos_api::Timestamp;
use mesos_api::clock::StepDetector;
use mesos_api::v1::framework_info::capability::Type;
use mesos_api::v1::scheduler::OfferConstraints;
use mesos_api::v1::{
    AgentId, ExecutorId, FrameworkId, FrameworkInfo, MasterInfo, Offer, OfferId, TaskInfo, TaskStatus,
};
use mesos_auth::token::Key;
use mesos_batch_api::Owner;
use mesos_batch_api::protocol::{QueueAccess, ToWorker, check_version, with_version};
use mesos_driver::{ReconciliationSchedule, Scheduler, SchedulerCalls, refuse_for};
use mesos_host::{
    DeferredEffect, Difference, Entry, Exchange, Hosted, Inventory, LoadError, PendingWrites, subscribe_roles,
};

pub use self::metrics::QueueMetrics;
pub use self::settings::Settings;
use crate::queue::{self, Queue};
use crate::scheduler::http::Requests;

/// Ticks are aligned so that delayed jobs start on whole seconds.
const TICK_MS: u64 = 1000;
/// How often the master is asked about the lost workers.
const LOST_INTERVAL: Duration = Duration::from_secs(5);
/// How long the master may take to report its agents.
pub(crate) const CAPACITY_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) type Calls<'a> = SchedulerCalls<'a, JobScheduler>;

/// A call to the master that waits for pending writes.
pub enum Effect {
    Launch(Vec<OfferId>, Vec<TaskInfo>),
    Send { task_id: String, agent_id: String, message: Box<ToWorker> },
    Kill { task_id: String, agent_id: String },
}

/// The scheduler's state.
pub struct JobScheduler {
    pub(crate) queue: Queue,
    pub(crate) requests: Requests,
    /// The owners, with the user names of their clients, that this leader has told which Unix user their jobs run as.
    pub(crate) warned: BTreeSet<(Owner, String)>,
    /// The version of the directory against which the jobs were last checked.
    directory_version: u64,
    /// `None` until the master has reported its agents.
    pub(crate) cluster_name: Option<String>,
    pub(crate) settings: Settings,
    /// `HOST:PORT,…`, the leader first.
    masters: String,
    /// Whether every master would see the same owner of a client's socket.
    pub(crate) masters_share_machine: bool,
    /// See [`Hosted::set_user`].
    pub(crate) default_user: Option<String>,
    /// The `FrameworkInfo` as last sent to the master.
    framework: FrameworkInfo,
    /// As last sent to the master.
    constraints: OfferConstraints,
    /// Whether a submitter has discarded a shipment since the masters last deleted such files.
    pub(crate) has_discarded_files: bool,
    clock: StepDetector,
    role_gauges: libprocess::metrics::GaugeSet,
    pending_writes: PendingWrites<JobScheduler>,
}

impl Hosted for JobScheduler {
    const ID: &'static str = crate::ID;
    const FRAMEWORK: &'static str = "batch";
    const CAPABILITIES: &'static [Type] =
        &[Type::MultiRole, Type::PartitionAware, Type::ReservationRefinement, Type::GpuResources];
    const PATHS: &'static [(&'static str, &'static str)] = &[
        (http::QUEUE, "The batch queue."),
        (http::NESTED, "The batch queue, for commands that have the token of a running job."),
    ];
    const UNGUARDED_PATHS: &'static [&'static str] = &[http::NESTED];
    type Listener = Settings;
    type Effect = Effect;

    fn load(
        mut entries: BTreeMap<String, String>,
        pending_writes: PendingWrites<JobScheduler>,
    ) -> Result<JobScheduler, LoadError> {
        Ok(JobScheduler {
            queue: Queue::load(&mut entries)?,
            directory_version: 0,
            requests: Requests::default(),
            warned: BTreeSet::new(),
            cluster_name: None,
            settings: Settings::default(),
            masters: String::new(),
            masters_share_machine: true,
            default_user: None,
            framework: FrameworkInfo::default(),
            constraints: OfferConstraints::default(),
            has_discarded_files: false,
            clock: StepDetector::default(),
            role_gauges: Default::default(),
            pending_writes,
        })
    }

    fn compare(
        mut entries: BTreeMap<String, String>,
        inventory: &Inventory<'_>,
    ) -> Result<(Vec<Difference>, Vec<Entry>), LoadError> {
        let mut queue = Queue::load(&mut entries)?;
        Ok((queue.compare(inventory), queue.take_dirty()))
    }

    fn set_user(&mut self, user: &str) {
        self.default_user = Some(user.to_owned());
    }

    fn set_masters(&mut self, own: SocketAddr, masters: &[String]) {
        self.masters = mesos_host::master_list(own, masters);
        self.masters_share_machine = http::share_machine(masters);
    }

    fn roles(&self) -> Vec<String> {
        self.queue.roles().into_iter().map(str::to_owned).collect()
    }

    fn begin(&mut self, framework: &FrameworkInfo, settings: &Settings) {
        self.settings = settings.clone();
        self.framework = framework.clone();
    }

    fn on_stopped(settings: &Settings) {
        metrics::reset(settings);
    }

    fn pending_writes(&mut self) -> &mut PendingWrites<JobScheduler> {
        &mut self.pending_writes
    }

    fn after_change(&mut self, calls: &mut Calls<'_>) {
        let now = self.now(calls);
        self.revoke_jobs(now);
        self.queue.schedule(now);
        let effects = self.take_effects();
        self.pending_writes.add(self.queue.take_dirty());
        effects.into_iter().for_each(|effect| self.pending_writes.defer(DeferredEffect::Custom(effect)));
        for id in self.queue.take_changed() {
            self.wake(http::Event::Job(id), calls);
        }
        if !self.queue.is_empty() {
            self.connect(calls);
        }
        self.update_offers(calls);
        PendingWrites::write(self, calls);
    }

    fn apply_effect(&mut self, effect: Effect, calls: &mut Calls<'_>) {
        match effect {
            Effect::Launch(offers, tasks) => {
                calls.launch(offers, tasks, Some(refuse_for(Duration::ZERO)));
                self.resources_returned(calls);
            }
            Effect::Send { task_id, agent_id, message } => {
                calls.send_framework_message(
                    task_id.into(),
                    agent_id.into(),
                    with_version(&mesos_api::json::to_vec(&message)),
                );
            }
            Effect::Kill { task_id, agent_id } => calls.kill(task_id.into(), Some(agent_id.into()), None),
        }
    }

    fn receive(&mut self, calls: &mut Calls<'_>, exchange: Exchange) {
        self.enqueue(exchange, calls);
    }
}

impl Scheduler for JobScheduler {
    const RECONCILIATION: Option<ReconciliationSchedule> = Some(ReconciliationSchedule::BACKOFF);

    fn registered(&mut self, calls: &mut Calls<'_>, id: &FrameworkId, _: &MasterInfo) {
        self.pending_writes.set_framework_id(Some(id));
        self.framework.id = Some(id.clone());
        self.tick(calls);
        self.reconcile_lost(calls);
        Self::schedule_sweep(calls);
        self.publish_metrics(calls);
    }

    fn reregistered(&mut self, calls: &mut Calls<'_>, _: &MasterInfo) {
        self.queue.planner.clear_offers();
        self.after_change(calls);
    }

    fn disconnected(&mut self, _: &mut Calls<'_>) {
        self.queue.planner.clear_offers();
    }

    /// Runs explicit reconciliation for known tasks, then implicit reconciliation to find orphans.
    fn reconcile(&mut self, calls: &mut Calls<'_>) {
        let known = self.queue.tasks().map(|(task, agent)| (task.into(), Some(agent.into()))).collect();
        self.pending_writes.defer(DeferredEffect::Reconcile(known));
        PendingWrites::write(self, calls);
    }

    fn resource_offers(&mut self, calls: &mut Calls<'_>, offers: Vec<Offer>) {
        self.queue.planner.add_offers(offers);
        self.after_change(calls);
    }

    fn offer_rescinded(&mut self, calls: &mut Calls<'_>, offer: &OfferId) {
        self.queue.planner.rescind(offer);
        self.after_change(calls);
    }

    fn executor_lost(&mut self, calls: &mut Calls<'_>, _: &ExecutorId, _: &AgentId, _: i32) {
        self.resources_returned(calls);
    }

    fn framework_message(
        &mut self,
        calls: &mut Calls<'_>,
        executor: &ExecutorId,
        agent: &AgentId,
        data: &[u8],
    ) {
        let Ok(data) = check_version(data) else {
            let now = self.now(calls);
            self.queue.refuse_worker(executor.as_str(), agent.as_str(), now);
            return self.after_change(calls);
        };
        if self.transfer(data, executor, agent, calls) {
            return;
        }
        let now = self.now(calls);
        // A worker runs as the job's user, so its messages are a tenant's input.
        match http::parse(data) {
            Ok(report) => self.queue.report(executor.as_str(), agent.as_str(), report, now),
            Err(error) => return tracing::debug!(%executor, %error, "dropped an invalid report"),
        }
        self.after_change(calls);
    }

    fn status_update(&mut self, calls: &mut Calls<'_>, status: TaskStatus) {
        let now = self.now(calls);
        self.queue.status(&status, now);
        // Acknowledge only after persisting, so that the agent resends the update if the scheduler crashes
        // first.
        self.pending_writes.defer(DeferredEffect::Acknowledge(Box::new(status)));
        self.after_change(calls);
    }

    fn error(&mut self, calls: &mut Calls<'_>, message: &str) {
        tracing::error!(message, "the master rejected the batch queue");
        // The next start registers a new framework with the same jobs.
        if message == "Framework has been removed" {
            self.pending_writes.set_framework_id(None);
            PendingWrites::write(self, calls);
        }
    }
}

impl JobScheduler {
    /// Reads the wall clock. First adjusts the state if it was just loaded, or if the clock was set.
    pub(crate) fn now(&mut self, calls: &Calls<'_>) -> Timestamp {
        let (monotonic, wall_time) = (calls.now(), calls.wall_time());
        let now = Timestamp::of(wall_time);
        if self.clock.is_new() {
            self.queue.start(now);
        }
        if let Some(step) = self.clock.observe(monotonic, wall_time) {
            tracing::info!(step_ms = step.0, "the system clock was set");
            self.queue.clock_stepped(step);
        }
        now
    }

    /// Registers the framework, unless a restore awaits the operator.
    fn connect(&self, calls: &mut Calls<'_>) {
        if !calls.is_connected() && !self.pending_writes.is_held() {
            calls.register();
        }
    }

    /// Asks the master for its agents, and then resumes the requests that wait for them.
    pub(crate) fn refresh_capacity(&mut self, calls: &mut Calls<'_>) {
        let mut request = self.queue.planner.capacity_request();
        request.framework_id = calls.framework_id().map(ToString::to_string).unwrap_or_default();
        let Some(reply) = calls.ask_master(mesos_api::MASTER_ID, request, CAPACITY_TIMEOUT) else {
            return self.connect(calls);
        };
        calls.then(reply.outcome(), |scheduler, capacity, calls| {
            let Ok(capacity) = capacity else { return };
            let now = scheduler.now(calls);
            let name = if capacity.cluster_name.is_empty() { "mesos" } else { &capacity.cluster_name };
            scheduler.queue.configure(name, capacity.agent_timeout);
            scheduler.cluster_name = Some(name.to_owned());
            scheduler.queue.planner.set_capacity(capacity, now);
            scheduler.wake(http::Event::Capacity, calls);
            scheduler.after_change(calls);
        });
    }

    /// Converts the queue's effects. An offer can be accepted only once, so all tasks on it are launched together.
    fn take_effects(&mut self) -> Vec<Effect> {
        let (mut launches, mut others) = (BTreeMap::<_, Vec<_>>::new(), Vec::new());
        for effect in self.queue.take_effects() {
            match effect {
                queue::Effect::Launch { placement, mut launch, preemptible } => {
                    launch.access = self.queue_access();
                    launch.nonce = nonce();
                    launch.takes_batches = true;
                    for (index, grant) in placement.grants.into_iter().enumerate() {
                        launch.node_index = index;
                        launches.entry(grant.offer_ids).or_default().push(launch::worker(
                            &launch,
                            &grant.offer,
                            preemptible,
                        ));
                    }
                }
                queue::Effect::Send { task_id, agent_id, message } => {
                    others.push(Effect::Send { task_id, agent_id, message })
                }
                queue::Effect::Kill { task_id, agent_id } => others.push(Effect::Kill { task_id, agent_id }),
            }
        }
        let launches = launches.into_iter().map(|(offers, tasks)| Effect::Launch(offers, tasks));
        launches.chain(others).collect()
    }

    fn queue_access(&self) -> Option<QueueAccess> {
        let settings = Some(&self.settings).filter(|it| it.issues_tokens)?;
        let current = settings.keyring.as_ref().map(|it| it.get().authority.anchor().pem().to_owned());
        Some(QueueAccess { masters: self.masters.clone(), ca: current.or_else(|| settings.ca.clone()) })
    }

    /// Revives offers if a job waits for the resources that the master has just got back.
    fn resources_returned(&mut self, calls: &mut Calls<'_>) {
        self.queue.planner.resources_returned();
        let roles = calls.offered_roles();
        if self.queue.planner.take_revive() && !roles.is_empty() {
            calls.revive(roles);
        }
    }

    /// Returns the offers that no job needs, and asks for offers in the roles that have waiting jobs.
    fn update_offers(&mut self, calls: &mut Calls<'_>) {
        let (declines, revives) = (self.queue.planner.take_declines(), self.queue.planner.take_revive());
        for (offer, refusal) in declines {
            calls.decline(vec![offer], Some(refuse_for(refusal)));
        }
        let wanted = self.queue.planner.wanted_roles();
        // A role that is suppressed now is revived by the subscription.
        let mut filtered = if revives { calls.offered_roles() } else { Vec::new() };
        filtered.retain(|role| wanted.contains(role.as_str()));
        let roles = self.queue.roles();
        if !roles.iter().eq(&self.framework.roles) {
            // The update of the roles clears the constraints.
            self.constraints = OfferConstraints::default();
        }
        subscribe_roles(&mut self.framework, &roles, |role| wanted.contains(role), calls);
        let constraints = self.queue.planner.offer_constraints();
        if constraints != self.constraints {
            filtered = calls.offered_roles();
            let suppressed =
                self.framework.roles.iter().filter(|role| !filtered.contains(role)).cloned().collect();
            // It fails only before the registration, and is then repeated.
            if calls.update_framework(self.framework.clone(), suppressed, Some(constraints.clone())).is_ok() {
                self.constraints = constraints;
            }
        }
        if !filtered.is_empty() {
            calls.revive(filtered);
        }
    }

    /// The master sends no update if an unreachable agent returns without a task.
    fn reconcile_lost(&mut self, calls: &mut Calls<'_>) {
        let lost = self.queue.lost_tasks().map(|(task, agent)| (task.into(), Some(agent.into())));
        calls.reconcile_tasks(lost.collect());
        calls.after(LOST_INTERVAL, Self::reconcile_lost);
    }

    fn tick(&mut self, calls: &mut Calls<'_>) {
        let now = self.now(calls);
        self.expire_clients(calls.wall_time());
        self.queue.tick(now);
        if self.cluster_name.is_none() || !self.queue.is_empty() {
            self.refresh_capacity(calls);
        }
        self.after_change(calls);
        calls.after(Duration::from_millis(TICK_MS - now.0 % TICK_MS), Self::tick);
    }
}

/// Bypasses the context's random numbers, which are predictable. No decision depends on the value.
fn nonce() -> String {
    BASE64_STANDARD.encode(Key::random().as_bytes())
}
