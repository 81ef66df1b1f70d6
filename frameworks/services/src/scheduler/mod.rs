//! The scheduler that connects the services state machine to the cluster.
//!
//! Every change is persisted before its side effects: a task is launched only after its instance is stored,
//! and a client gets a response only after its change is stored.

mod actors;
pub(crate) mod api;
mod archives;
mod capacity;
mod check_queue;
mod exclusions;
mod health;

use std::collections::BTreeMap;
use std::time::Duration;

use libprocess::metrics::GaugeSet;
use libprocess::{Future, Pid};
use mesos_api::clock::StepDetector;
use mesos_api::internal::{ProgramChunkMessage, ReadProgramMessage};
use mesos_api::problems::{ProblemRequest, WorkloadProblem};
use mesos_api::release::ReleaseRequest;
use mesos_api::v1::framework_info::capability::Type;
use mesos_api::v1::scheduler::OfferConstraints;
use mesos_api::v1::{
    AgentId, DurationInfo, ExecutorId, FrameworkId, FrameworkInfo, KillPolicy, MasterInfo, Offer, TaskStatus,
};
use mesos_auth::keyring::Keyring;
use mesos_auth::{Action, Permissions};
use mesos_batch_shipping::store::ShipmentStore;
use mesos_discovery::Subnet;
use mesos_driver::{ReconciliationSchedule, Scheduler, SchedulerCalls, refuse_for};
use serde_json::Value;

use self::api::marathon;
use super::access::Audience;
use super::core::{self, MasterLimits, SEARCH_ROUND, Services, Timestamp};
use super::endpoints::{EndpointDirectory, NameServer};
use super::spec::PathId;
use mesos_host::{
    DeferredEffect, Difference, Entry, Exchange, Hosted, Inventory, LoadError, PendingWrites, subscribe_roles,
};

/// The interval for time-driven work, such as backoff expiry and unreachable timeouts.
const TICK: Duration = Duration::from_secs(1);
/// The resolution of the minimum healthy time and the shutdown delay.
const WAKE_INTERVAL: Duration = Duration::from_millis(100);
/// The offer filter duration while nothing is waiting to launch. New demand revives offers immediately.
const IDLE_FILTER: Duration = Duration::from_secs(120);
/// The offer filter duration for an offer that fits no waiting instance.
const SHORT_FILTER: Duration = Duration::from_secs(5);
/// The interval between reconciliations of unreachable tasks.
const UNREACHABLE_INTERVAL: Duration = Duration::from_secs(5);
/// The delay that batches endpoint changes into one publication.
const PUBLISH_AFTER: Duration = Duration::from_millis(100);
/// The interval between updates of the metrics.
const METRICS_INTERVAL: Duration = Duration::from_secs(5);
/// The heartbeat interval of the endpoints stream.
const HEARTBEAT_SECS: u64 = 15;

pub(super) type Calls<'a> = SchedulerCalls<'a, ServiceScheduler>;

/// The scheduler's state.
pub struct ServiceScheduler {
    /// See [`Hosted::set_user`].
    pub(super) default_user: Option<String>,
    /// See [`Hosted::set_permissions`].
    anonymous: Permissions,
    pub(super) services: Services,
    pending_writes: PendingWrites<ServiceScheduler>,
    /// The `FrameworkInfo` as last sent to the master.
    pub(super) framework: FrameworkInfo,
    pub(super) leader: Option<MasterInfo>,
    pub(super) adapter: marathon::Adapter,
    clock: StepDetector,
    is_wake_scheduled: bool,
    is_search_scheduled: bool,
    /// The offer constraints as last sent to the master.
    constraints: OfferConstraints,
    pub(super) directory: EndpointDirectory,
    /// Whether an update of the service table is in flight, or scheduled.
    pub(super) is_syncing: bool,
    checks: health::Checks,
    /// When the master was last asked for the capacity.
    capacity_asked_at: Option<libprocess::Time>,
    gauges: GaugeSet,
    shipments: Option<Pid<ShipmentStore>>,
    actor_access: actors::Settings,
}

/// The other parts of a master that the scheduler works with.
#[derive(Clone, Default)]
pub struct Companions {
    /// Gets the names of the services.
    pub names: Option<NameServer>,
    /// Has the files of large mounts.
    pub shipments: Option<Pid<ShipmentStore>>,
    /// Has the CA, in a cluster from `mesos init`.
    pub keyring: Option<Keyring>,
}

/// What the scheduler does once its changes are stored.
pub struct Effect(EffectKind);

enum EffectKind {
    Core(core::Effect),
    /// An event that is already in the format of the stream.
    Publish(Value, Audience),
    Release(ReleaseRequest),
}

impl Hosted for ServiceScheduler {
    const ID: &'static str = super::ID;
    const FRAMEWORK: &'static str = super::FRAMEWORK;
    const CAPABILITIES: &'static [Type] = &[
        Type::MultiRole,
        Type::PartitionAware,
        Type::TaskKillingState,
        Type::ReservationRefinement,
        Type::GpuResources,
        Type::RegionAware,
        Type::SharedResources,
    ];
    const PATHS: &'static [(&'static str, &'static str)] = &[
        ("/v1", "Stacks: apply a change, and follow its revision."),
        ("/v2", "Marathon's API: apps, groups, deployments."),
        ("/metrics", "Service metrics in Marathon's format."),
        ("/metrics/prometheus", "Service metrics in Prometheus's text format."),
        ("/logging", "Shows and sets the log level."),
    ];
    const VACATES_AGENTS: bool = true;
    type Listener = Companions;
    type Effect = Effect;

    fn load(
        mut entries: BTreeMap<String, String>,
        pending_writes: PendingWrites<ServiceScheduler>,
    ) -> Result<ServiceScheduler, LoadError> {
        let groups = marathon::Groups::load(&mut entries)?;
        let mut services = Services::load(entries)?;
        services.settings.variables = marathon::variables;
        Ok(ServiceScheduler {
            default_user: None,
            anonymous: Permissions::default(),
            directory: EndpointDirectory::new(&services),
            is_syncing: false,
            adapter: marathon::Adapter::new(groups, &services),
            services,
            pending_writes,
            framework: FrameworkInfo::default(),
            leader: None,
            clock: StepDetector::default(),
            is_wake_scheduled: false,
            is_search_scheduled: false,
            constraints: OfferConstraints::default(),
            checks: health::Checks::default(),
            capacity_asked_at: None,
            gauges: GaugeSet::default(),
            shipments: None,
            actor_access: actors::Settings::default(),
        })
    }

    fn compare(
        mut entries: BTreeMap<String, String>,
        inventory: &Inventory<'_>,
    ) -> Result<(Vec<Difference>, Vec<Entry>), LoadError> {
        marathon::Groups::load(&mut entries)?;
        let mut services = Services::load(entries)?;
        Ok((services.compare(inventory), services.take_dirty()))
    }

    fn set_role(&mut self, role: &str) {
        role.clone_into(&mut self.services.settings.role);
    }

    fn set_allowed_roles(&mut self, roles: &[String]) {
        self.services.settings.limits = Some(MasterLimits { roles: roles.to_vec(), permissions: None });
    }

    fn set_subnet(&mut self, subnet: Subnet) {
        self.services.settings.subnet = subnet;
        let in_use = self.services.subnet();
        if in_use != subnet {
            tracing::warn!(%in_use, "--services_subnet={subnet} takes effect once all stacks are removed");
        }
    }

    fn set_permissions(&mut self, anonymous: &Permissions) {
        self.anonymous = anonymous.clone();
    }

    fn set_user(&mut self, user: &str) {
        self.default_user = Some(user.to_owned());
    }

    fn set_masters(&mut self, own: std::net::SocketAddr, masters: &[String]) {
        self.actor_access.masters = mesos_host::master_list(own, masters);
    }

    fn roles(&self) -> Vec<String> {
        self.services.roles().into_iter().map(str::to_owned).collect()
    }

    fn begin(&mut self, framework: &FrameworkInfo, Companions { names, shipments, keyring }: &Companions) {
        self.actor_access.keyring.clone_from(keyring);
        self.framework = framework.clone();
        self.shipments.clone_from(shipments);
        self.services.settings.principal.clone_from(&framework.principal);
        if let Some(server) = names {
            server.set_names(Some(self.directory.watch_names()));
        }
    }

    fn on_stopped(companions: &Companions) {
        if let Some(server) = &companions.names {
            server.set_names(None);
        }
    }

    fn pending_writes(&mut self) -> &mut PendingWrites<ServiceScheduler> {
        &mut self.pending_writes
    }

    /// Persists the changes, then runs their side effects.
    fn after_change(&mut self, calls: &mut Calls<'_>) {
        let events = self.adapter.follow(self.services.take_transitions(), Timestamp::of(calls.wall_time()));
        self.pending_writes
            .add(self.services.take_dirty().into_iter().chain(self.adapter.groups.take_dirty()));
        for effect in self.services.take_effects() {
            self.pending_writes.defer(DeferredEffect::Custom(Effect(EffectKind::Core(effect))));
        }
        events.into_iter().for_each(|(event, audience)| self.publish_when_stored(event, audience));
        if self.directory.mark_changed(self.services.take_changed()) {
            calls.after(PUBLISH_AFTER, Self::publish);
        }
        if self.leader.is_none() && !self.services.all.is_empty() && !self.pending_writes.is_held() {
            calls.register();
        }
        if self.services.has_wakeups() && !self.is_wake_scheduled {
            self.is_wake_scheduled = true;
            calls.after(WAKE_INTERVAL, Self::wake);
        }
        self.update_offer_demand(calls);
        PendingWrites::write(self, calls);
    }

    fn apply_effect(&mut self, effect: Effect, calls: &mut Calls<'_>) {
        match effect.0 {
            EffectKind::Core(core::Effect::Kill { task_id, agent_id, grace }) => {
                let period = |secs: f64| DurationInfo { nanoseconds: (secs * 1e9) as i64 };
                let policy = grace.map(|secs| KillPolicy { grace_period: Some(period(secs)) });
                calls.kill(task_id.as_str().into(), Some(agent_id.as_str().into()), policy);
            }
            EffectKind::Core(core::Effect::Event(event, audience)) => {
                self.adapter.events.report(&event, &audience)
            }
            EffectKind::Publish(event, audience) => self.adapter.events.publish(&event, &audience),
            EffectKind::Release(request) => {
                let Some(reply) = calls.ask_master(mesos_api::MASTER_ID, request, TICK) else { return };
                calls.then(reply.outcome(), |scheduler, status, calls| {
                    let Ok(status) = status else { return };
                    let now = scheduler.now(calls);
                    scheduler.services.releases.update(&status, now);
                    scheduler.after_change(calls);
                });
            }
        }
    }

    fn receive(&mut self, calls: &mut Calls<'_>, exchange: Exchange) {
        // In a cluster from `mesos init`, the directory allows this scheduler everything that it needs.
        if let Some(limits) = &mut self.services.settings.limits
            && exchange.permissions.directory().is_none()
        {
            limits.permissions = Some(exchange.permissions.of_principal(Some(Self::ID)));
        }
        exchange.answer_now(self, calls, self::api::answer);
    }
}

impl Scheduler for ServiceScheduler {
    const RECONCILIATION: Option<ReconciliationSchedule> = Some(ReconciliationSchedule::BACKOFF);

    fn registered(&mut self, calls: &mut Calls<'_>, id: &FrameworkId, master: &MasterInfo) {
        self.pending_writes.set_framework_id(Some(id));
        self.framework.id = Some(id.clone());
        self.follow(master);
        let now = self.now(calls);
        self.directory.table.begin(calls.uuid().as_u64_pair().0);
        self.services.set_salt(calls.uuid());
        self.services.await_report();
        self.services.resume(now);
        self.after_change(calls);
        calls.after(TICK, Self::tick);
        calls.after(UNREACHABLE_INTERVAL, Self::reconcile_unreachable);
        self.publish_metrics(calls);
        self.retain_archives(calls);
    }

    fn read_file(&mut self, read: &ReadProgramMessage) -> Option<Future<ProgramChunkMessage>> {
        self.read_archive(read)
    }

    fn reregistered(&mut self, calls: &mut Calls<'_>, master: &MasterInfo) {
        self.follow(master);
        self.after_change(calls);
    }

    fn disconnected(&mut self, _: &mut Calls<'_>) {
        self.leader = None;
    }

    /// Asks for the states of all instances, and then for tasks that have none.
    fn reconcile(&mut self, calls: &mut Calls<'_>) {
        let stopped = self.services.resident_tasks(|instance| instance.is_waiting());
        let known = self
            .services
            .tasks()
            .chain(stopped)
            .map(|(task, agent)| (task.into(), Some(agent.into())))
            .collect();
        // Wait until pending launches have been sent, or the master would report those tasks as gone.
        self.pending_writes.defer(DeferredEffect::Reconcile(known));
        PendingWrites::write(self, calls);
    }

    fn resource_offers(&mut self, calls: &mut Calls<'_>, offers: Vec<Offer>) {
        let now = self.now(calls);
        let responses = if self.pending_writes.has_room_to_launch() {
            self.services.offers(&offers, now, || calls.uuid())
        } else {
            tracing::warn!(
                "no instance can start: the store is full; see --max_store_entries and --max_store_size"
            );
            vec![Vec::new(); offers.len()]
        };
        self.pending_writes.add(self.services.take_dirty());
        let mut unused = Vec::new();
        for (offer, mut operations) in offers.into_iter().zip(responses) {
            self.actor_access.add_to(&mut operations, &offer);
            if operations.is_empty() {
                unused.push(offer.id);
            } else {
                self.pending_writes.defer(DeferredEffect::Accept(
                    offer.id,
                    operations,
                    refuse_for(SHORT_FILTER),
                ));
            }
        }
        if !unused.is_empty() {
            let is_wanted = !self.services.wanted_roles(now).is_empty();
            let refusal = if is_wanted { SHORT_FILTER } else { IDLE_FILTER };
            calls.decline(unused, Some(refuse_for(refusal)));
        }
        self.after_change(calls);
    }

    fn status_update(&mut self, calls: &mut Calls<'_>, status: TaskStatus) {
        let now = self.now(calls);
        self.services.status(&status, now);
        // Acknowledge only after persisting, so that the agent resends the update if the scheduler crashes
        // first.
        self.pending_writes.defer(DeferredEffect::Acknowledge(Box::new(status)));
        self.after_change(calls);
    }

    fn agent_lost(&mut self, calls: &mut Calls<'_>, agent: &AgentId) {
        self.services.forget_agent(agent.as_str());
        let resident = self.services.resident_tasks(|instance| instance.agent_id == agent.as_str());
        calls.reconcile_tasks(resident.map(|(task, agent)| (task.into(), Some(agent.into()))).collect());
    }

    fn problems(&mut self, calls: &mut Calls<'_>, request: ProblemRequest) -> Vec<WorkloadProblem> {
        let now = self.now(calls);
        self.services.observe_agents(request, now);
        self.after_change(calls);
        let addresses = self.directory.table.addresses();
        let failing = addresses.filter_map(|(id, it)| self.services.address_problem(id, &it.failure?, now));
        self.services.problems(now).into_iter().chain(failing).collect()
    }

    fn framework_message(
        &mut self,
        calls: &mut Calls<'_>,
        executor: &ExecutorId,
        agent: &AgentId,
        data: &[u8],
    ) {
        self.adapter.events.framework_message(executor, agent, data, Timestamp::of(calls.wall_time()));
    }

    fn error(&mut self, calls: &mut Calls<'_>, message: &str) {
        tracing::error!(message, "the master rejected the services scheduler");
        // The next start registers a new framework with the same services.
        if message == "Framework has been removed" {
            self.pending_writes.set_framework_id(None);
            PendingWrites::write(self, calls);
        }
    }
}

impl ServiceScheduler {
    /// Reads the wall clock. First adjusts the state if it was just loaded, or if the clock was set.
    pub(super) fn now(&mut self, calls: &Calls<'_>) -> Timestamp {
        let (monotonic, wall_time) = (calls.now(), calls.wall_time());
        let now = Timestamp::of(wall_time);
        if self.clock.is_new() {
            self.services.adopt_stored_times(now);
        }
        if let Some(step) = self.clock.observe(monotonic, wall_time) {
            tracing::info!(step_ms = step.0, "the system clock was set");
            self.services.clock_stepped(step);
        }
        now
    }

    /// Returns whether a restore awaits review, so that the stored instances may not be the running instances.
    pub(super) fn is_held(&self) -> bool {
        self.pending_writes.is_held()
    }

    /// Publishes an event to the event stream once all pending writes are stored.
    pub(super) fn publish_when_stored(&mut self, event: Value, audience: Audience) {
        self.pending_writes.defer(DeferredEffect::Custom(Effect(EffectKind::Publish(event, audience))));
    }

    fn follow(&mut self, master: &MasterInfo) {
        let domain = master.domain.as_ref().and_then(|it| it.fault_domain.as_ref());
        self.services.settings.region = domain.map(|it| it.region.name.clone());
        self.leader = Some(master.clone());
    }

    /// Updates the framework's roles to match the services, and revives or suppresses offers per role
    /// according to demand.
    fn update_offer_demand(&mut self, calls: &mut Calls<'_>) {
        let now = self.now(calls);
        self.refresh_capacity(calls, now);
        let wanted = self.services.wanted_roles(now);
        let roles = self.services.roles();
        if !roles.iter().eq(self.framework.roles.iter()) {
            // The update of the roles lifts them.
            self.constraints = OfferConstraints::default();
        }
        subscribe_roles(&mut self.framework, &roles, |role| wanted.contains(role), calls);
        // The round after a search lifts its constraints.
        let is_constrained = !self.constraints.role_constraints.is_empty();
        if !self.is_search_scheduled && (is_constrained || self.services.is_searching(now)) {
            self.is_search_scheduled = true;
            calls.after(SEARCH_ROUND, Self::continue_searches);
        }
    }

    fn continue_searches(&mut self, calls: &mut Calls<'_>) {
        self.is_search_scheduled = false;
        // Registration resumes the searches.
        if self.leader.is_none() {
            return;
        }
        let now = self.now(calls);
        let wanted = self.services.next_search_round(now);
        let mut roles = calls.offered_roles();
        if !self.update_constraints(calls, now) {
            roles.retain(|role| wanted.contains(role));
        }
        if !roles.is_empty() {
            calls.revive(roles);
        }
        self.update_offer_demand(calls);
    }

    /// The master sends no update if an unreachable agent returns without a task, as after a lost launch.
    fn reconcile_unreachable(&mut self, calls: &mut Calls<'_>) {
        let now = self.now(calls);
        let tasks = self.services.unreachable_tasks().chain(self.services.named_volume_probes(now));
        calls.reconcile_tasks(tasks.map(|(task, agent)| (task.into(), Some(agent.into()))).collect());
        calls.after(UNREACHABLE_INTERVAL, Self::reconcile_unreachable);
    }

    fn release_reservations(&mut self, calls: &mut Calls<'_>) {
        let reservations = self.services.releases.reservations();
        let Some(id) = calls.framework_id().filter(|_| !reservations.is_empty() && !self.is_held()) else {
            return;
        };
        let request = ReleaseRequest { framework_id: id.to_string(), reservations };
        self.pending_writes.defer(DeferredEffect::Custom(Effect(EffectKind::Release(request))));
        PendingWrites::write(self, calls);
    }

    /// Like a batch job, a one-off command ends when its account is removed or leaves the team.
    fn revoke_commands(&mut self, now: Timestamp) {
        let directory = self.anonymous.directory().filter(|it| it.version > 0 && !self.is_held());
        let Some(directory) = directory else { return };
        let may_run = |account: &str, version: Option<u64>, id: &PathId| {
            !version.is_some_and(|it| directory.is_name_reused(account, it))
                && self.anonymous.of_principal(Some(account)).allow(Action::DeployService, Some(id.as_str()))
        };
        self.services.revoke_commands(may_run, now);
    }

    fn publish_metrics(&mut self, calls: &mut Calls<'_>) {
        self.gauges.replace(&calls.metrics(), self.services.gauges());
        calls.after(METRICS_INTERVAL, Self::publish_metrics);
    }

    fn wake(&mut self, calls: &mut Calls<'_>) {
        self.is_wake_scheduled = false;
        let now = self.now(calls);
        self.services.wake(now);
        self.after_change(calls);
    }

    fn tick(&mut self, calls: &mut Calls<'_>) {
        let now = self.now(calls);
        if self.leader.is_none() {
            self.services.postpone_deadlines(now);
        }
        self.revoke_commands(now);
        if !self.is_held() {
            let directory = self.anonymous.directory();
            let has_team = |role: &str| directory.as_ref().is_some_and(|it| it.team_of_role(role).is_some());
            self.services.abandon_outside_teams(has_team, now);
        }
        self.services.tick(now);
        if (now.0 / 1000).is_multiple_of(HEARTBEAT_SECS) {
            self.directory.heartbeat();
        }
        health::due(self, calls);
        self.after_change(calls);
        self.sync_table(calls);
        self.release_reservations(calls);
        calls.after(TICK, Self::tick);
    }
}
