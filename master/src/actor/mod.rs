//! The master actor: turns messages and requests into [`Cluster`] events and executes the resulting effects.

pub(crate) mod admission;
mod authentication;
mod batches;
mod credentials;
mod effects;
mod handlers;
mod hosted;
mod http;
mod leading;
mod lease;
pub(crate) mod metrics;
mod rate_limits;
mod reports;
mod requests;
mod send;
mod streams;
mod subscribers;
pub(crate) mod subscriptions;
mod whitelist;

use std::borrow::Cow;
use std::cell::RefCell;
use std::collections::{BTreeMap, HashMap};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use authentication::WaitingRegistrations;
use handlers::{on, on_driver_call, on_registration};
use lease::LeaseGate;
use libprocess::access::Network;
use libprocess::daemon::{DaemonContext, with_sender};
use libprocess::metrics::Counter;
use libprocess::{Context, Deferred, Message, Peer, Pid, Process, Promise, Time, Upid};
use mesos_allocator::AllocatorProcess;
use mesos_api::internal::*;
use mesos_api::problems::ProblemReport;
use mesos_api::release::ReleaseRequest;
use mesos_api::v0::scheduler;
use mesos_api::v1::TaskState;
use mesos_auth::cram_md5;
use mesos_capacity::CapacityRequest;
use mesos_discovery::AgentFeatures;
use mesos_http::files::PathResolver;
use mesos_registry::{AGENT_DRAINING, Leadership, Lease, QUOTA_V2, Registrar};
use rate_limits::RateLimits;
use streams::EventStreams;
use uuid::Uuid;
use whitelist::Whitelist;

use self::admission::{Admission, Bounds};
use self::batches::Acknowledgements;
use self::http::Reads;
use self::metrics::{Gauges, PerFramework};
use self::subscribers::Subscribed;
use self::subscriptions::Subscriptions;
use crate::cluster::effect::{AllocatorCall, Effect, RequestId};
use crate::cluster::{Cluster, OperatorError, counters};
use crate::endpoints::{self, Serve};
use crate::flags::StoreLimits;
use crate::health::Observer;
use crate::snapshot::{Faults, Report};

/// Interval between heartbeats on an event stream.
pub(crate) const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(15);

/// The capabilities that a registry may require of this master.
const CAPABILITIES: [&str; 2] = [AGENT_DRAINING, QUOTA_V2];

/// The process ID of the master. Make it the node's delegate.
pub const PROCESS_ID: &str = mesos_api::MASTER_ID;

/// Why a master stopped serving without being asked to.
pub(crate) enum StopReason {
    /// The master process with this PID lost leadership and can be replaced by a new standby.
    LostLead(Upid),
    /// An unrecoverable error, with its description.
    Failed(String),
}

/// The ID of a leading master's allocator.
pub const ALLOCATOR_ID: &str = "allocator";

/// Maximum number of concurrent agent and driver authentication sessions.
const MAX_AUTHENTICATING: usize = 10_000;

/// The master actor's configuration.
#[derive(Clone)]
pub(crate) struct MasterConfig {
    pub(crate) allocator: mesos_allocator::Options,
    pub(crate) ping_interval: Duration,
    pub(crate) max_ping_timeouts: u32,
    pub(crate) registry_gc_interval: Duration,
    /// `None` without `--preemption`.
    pub(crate) preemption_grace: Option<Duration>,
    pub(crate) flags: Arc<BTreeMap<String, String>>,
    /// The flags that differ from their defaults, mapped to the default value.
    pub(crate) changed_flags: Arc<BTreeMap<String, Option<String>>>,
    pub(crate) cluster_name: Option<String>,
    pub(crate) whitelist: Option<PathBuf>,
    pub(crate) has_lists: bool,
    pub(crate) has_framework_metrics: bool,
    pub(crate) webui_dir: Option<PathBuf>,
    pub(crate) bounds: Bounds,
    pub(crate) trusted_networks: Arc<[Network]>,
    /// The authentication and authorization policy.
    pub(crate) security: mesos_auth::AuthPolicy,
    /// Whether clients with an unverified sender address (Apache's protocol) may authenticate.
    pub(crate) trusts_apache_wire: bool,
    /// The local files that clients may read.
    pub(crate) places: PathResolver,
    /// Maximum number of concurrent operator event subscribers.
    pub(crate) max_subscribers: usize,
    pub(crate) store_limits: StoreLimits,
}

/// The master actor. It is a standby until the contender makes it leader, and it leads at most once: on
/// losing leadership the process terminates, and a new master with empty state becomes the standby.
pub struct Master {
    cluster: Cluster,
    streams: EventStreams,
    reads: Reads,
    actor_keys: crate::team_store::SeenKeys,
    /// Incremented on every event. A cached response with the same version is up to date.
    version: u64,
    started: Time,
    /// `started` by the wall clock.
    start_time: Time,
    /// When this master started serving.
    elected: Option<Time>,
    /// Whether this master is the leader. The registry may not be recovered yet.
    leads: bool,
    /// The current leader, as last reported by the contender.
    leadership: Option<Leadership>,
    faults: Faults,
    reports: imbl::OrdMap<mesos_api::v1::FrameworkId, Report>,
    gate: LeaseGate,
    setup: MasterConfig,
    gauges: RefCell<Gauges>,
    /// Notifies the contender when this master stops.
    ended: Deferred<StopReason>,
    registrar: Pid<Registrar>,
    /// Runs while this master leads.
    allocator: Option<Pid<AllocatorProcess>>,
    /// Allocator calls batched during the current event.
    for_allocator: Vec<AllocatorCall>,
    acknowledgements: Acknowledgements,
    /// Runs while this master leads.
    observer: Option<Pid<Observer>>,
    /// The actors beside this master that follow its events.
    subscriptions: Subscriptions,
    /// The event streams of operators.
    subscribed: Subscribed,
    counters: HashMap<Cow<'static, str>, Counter>,
    admission: Admission,
    /// Reusable buffer, empty between events. Allocating it per event would cost more than most effects.
    effects: Vec<Effect>,
    per_framework: PerFramework,
    whitelist: Whitelist,
    /// Operator requests waiting for a registry write.
    requests: BTreeMap<RequestId, Promise<Result<(), OperatorError>>>,
    authenticating: cram_md5::Sessions,
    waiting_registrations: WaitingRegistrations,
    /// The credential with which each connected driver or agent has authenticated.
    peer_credentials: BTreeMap<Upid, mesos_auth::Account>,
    rate_limits: RateLimits,
    n_requests: RequestId,
}

impl Process for Master {
    const AUTHORIZES_REQUESTS: bool = true;

    /// Installs every message handler and HTTP route of this actor.
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.open_to(&[Peer::Anonymous], |ctx| {
            // Schedulers.
            ctx.install::<RegisterFrameworkMessage>(on_registration(Cluster::register_framework));
            ctx.install::<ReregisterFrameworkMessage>(on_registration(Cluster::reregister_framework));
            ctx.install::<UnregisterFrameworkMessage>(on(Cluster::unregister_framework));
            ctx.install::<DeactivateFrameworkMessage>(on(Cluster::deactivate_framework_message));
            ctx.install::<ResourceRequestMessage>(on(Cluster::resource_request));
            ctx.install::<LaunchTasksMessage>(on(Cluster::launch_tasks));
            ctx.install::<ReviveOffersMessage>(on(Cluster::revive_offers));
            ctx.install::<KillTaskMessage>(on(Cluster::kill_task));
            ctx.install::<StatusUpdateAcknowledgementMessage>(on(Cluster::acknowledge_status));
            ctx.install::<FrameworkToExecutorMessage>(on(Cluster::framework_to_executor));
            ctx.install::<ReconcileTasksMessage>(on(Cluster::reconcile_tasks));
            ctx.install::<scheduler::Call>(on_driver_call());
            ctx.install_raw(ProblemReport::name(), Self::problem_report);
            ctx.install::<AuthenticateMessage>(with_sender(Self::authenticate));
        });
        ctx.open_to(&[Peer::Member], |ctx| {
            // Agents. Their pongs go to the observer.
            ctx.install::<RegisterSlaveMessage>(on_registration(Cluster::register_agent));
            ctx.install_raw(ReregisterSlaveMessage::name(), Self::reregister_after_authentication);
            ctx.install::<UnregisterSlaveMessage>(on(Cluster::unregister_slave));
            ctx.install::<UpdateSlaveMessage>(on(Cluster::update_agent));
            ctx.install::<AgentHealthMessage>(on(Cluster::agent_health));
            ctx.install::<RenewLeaseMessage>(on(Cluster::renew_lease));
            ctx.install::<AgentFeatures>(on(Cluster::agent_features));
            ctx.install::<StatusUpdateMessage>(on(Cluster::status_update));
            ctx.install::<StatusUpdateBatchMessage>(with_sender(Self::status_updates));
            ctx.install::<UpdateOperationStatusMessage>(on(Cluster::operation_status));
            ctx.install::<ExecutorToFrameworkMessage>(on(Cluster::executor_message));
            ctx.install::<ExitedExecutorMessage>(on(Cluster::executor_exited));
        });
        ctx.install::<SubmitSchedulerRequest>(Self::submit_scheduler);
        ctx.install_raw(CapacityRequest::name(), Self::capacity_request);
        ctx.install_raw(ReleaseRequest::name(), Self::release_request);

        ctx.serve(endpoints::SCHEDULER_API, Self::scheduler);
        ctx.serve(endpoints::OPERATOR_API, Self::operator);
        ctx.serve(endpoints::STORE, Self::store);
        ctx.serve(endpoints::ACTORS_STORE, Self::actors_store);
        ctx.serve(endpoints::STATE, Self::state);
        ctx.serve(endpoints::STATE_SUMMARY, Self::state_summary);
        ctx.serve(endpoints::SLAVES, Self::slaves);
        ctx.serve(endpoints::FRAMEWORKS, Self::frameworks);
        ctx.serve(endpoints::TASKS, Self::tasks);
        ctx.serve(endpoints::ROLES, Self::roles);
        ctx.serve(endpoints::WEIGHTS, Self::weights);
        ctx.serve(endpoints::PRIORITIES, Self::priorities);
        ctx.serve(endpoints::QUOTA, Self::quota);
        ctx.serve(endpoints::FEATURES, Self::features);
        ctx.serve(endpoints::MAINTENANCE_SCHEDULE, Self::maintenance_schedule);
        ctx.serve(endpoints::MAINTENANCE_STATUS, Self::maintenance_states);
        ctx.serve(endpoints::MACHINE_DOWN, Self::machine_down);
        ctx.serve(endpoints::MACHINE_UP, Self::machine_up);
        ctx.serve(endpoints::RESERVE, Self::reserve);
        ctx.serve(endpoints::UNRESERVE, Self::unreserve);
        ctx.serve(endpoints::CREATE_VOLUMES, Self::create_volumes);
        ctx.serve(endpoints::DESTROY_VOLUMES, Self::destroy_volumes);
        ctx.serve(endpoints::TEARDOWN, Self::teardown);
        ctx.serve(endpoints::FLAGS, Self::flags);
        ctx.serve(endpoints::REDIRECT, Self::redirect);
        ctx.serve(endpoints::LEADER, Self::leader);
        self.serve_without_queue(ctx);

        metrics::install(ctx);
        let counter = |name: Cow<'static, str>| {
            let counter = ctx.metrics().counter(&name);
            (name, counter)
        };
        self.counters = counters::all().map(counter).collect();

        (self.started, self.start_time) = (ctx.now(), ctx.wall_time());
        self.watch_time(ctx);
        if self.setup.security.accounts.may_change() {
            self.watch_credentials(0, ctx);
        }
    }

    fn exited(&mut self, pid: &Upid, ctx: &mut Context<Self>) {
        let own = [self.allocator.as_ref().map(Pid::upid), self.observer.as_ref().map(Pid::upid)];
        if own.contains(&Some(pid)) {
            return self.fail_soon(format!("its process {} terminated", pid.id()), ctx);
        }
        if self.are_subscribers(pid) {
            return self.start_subscribers(ctx);
        }
        self.peer_credentials.remove(pid);
        self.acknowledgements.forget(pid);
        // Queue the exit behind any rate-limited messages from this sender.
        let gone = pid.clone();
        self.within_rate_limit(pid, None, ctx, move |master, ctx| {
            master.act_when_allowed(ctx, move |cluster| {
                cluster.driver_exited(&gone);
                cluster.agent_exited(&gone);
            });
        });
    }

    fn unresponsive(&mut self, pid: &Upid, ctx: &mut Context<Self>) {
        let pid = pid.clone();
        self.act_when_allowed(ctx, move |cluster| cluster.set_responsive(&pid, false));
    }

    fn responsive(&mut self, pid: &Upid, ctx: &mut Context<Self>) {
        let pid = pid.clone();
        self.act_when_allowed(ctx, move |cluster| cluster.set_responsive(&pid, true));
    }

    /// Terminates the child processes. The contender starts the next master only after the allocator has
    /// terminated, because both allocators use the same process ID.
    fn finalize(&mut self, ctx: &mut Context<Self>) {
        if let Some(observer) = self.observer.take() {
            ctx.terminate(&observer);
        }
        self.close_subscribers(ctx);
        if let Some(allocator) = self.allocator.take() {
            ctx.terminate(&allocator);
        }
    }
}

impl Master {
    pub(crate) fn new(
        cluster: Cluster,
        setup: MasterConfig,
        ended: Deferred<StopReason>,
        registrar: Pid<Registrar>,
        lease: Lease,
    ) -> Self {
        Master {
            cluster,
            streams: EventStreams::default(),
            reads: Reads::default(),
            actor_keys: Default::default(),
            acknowledgements: Acknowledgements::default(),
            version: 0,
            started: Time::EPOCH,
            start_time: Time::EPOCH,
            elected: None,
            leads: false,
            leadership: None,
            faults: Faults::default(),
            reports: imbl::OrdMap::new(),
            gate: LeaseGate::new(lease),
            gauges: RefCell::default(),
            ended,
            registrar,
            allocator: None,
            for_allocator: Vec::new(),
            observer: None,
            subscriptions: Subscriptions::default(),
            subscribed: Subscribed::default(),
            counters: HashMap::new(),
            admission: Admission::new(setup.bounds),
            effects: Vec::new(),
            per_framework: PerFramework::new(setup.has_framework_metrics),
            whitelist: Whitelist::new(setup.whitelist.clone()),
            requests: BTreeMap::new(),
            authenticating: cram_md5::Sessions::new(MAX_AUTHENTICATING),
            waiting_registrations: WaitingRegistrations::default(),
            peer_credentials: BTreeMap::new(),
            rate_limits: RateLimits::default(),
            n_requests: 0,
            setup,
        }
    }

    /// Returns true if this master is the leader and has recovered the registry. To act it also needs the
    /// lease: see the `lease` module.
    pub(crate) fn serves(&self) -> bool {
        self.elected.is_some()
    }

    /// Returns a one-line description of this master's state.
    pub(crate) fn status_line(&self) -> String {
        let leader = self.leadership.as_ref().and_then(|leadership| leadership.leader.as_ref());
        match leader {
            _ if self.serves() => {
                let n_agents = self.cluster.agents.registered().len();
                let n_tasks = self.cluster.frameworks.n_tasks(TaskState::TaskRunning);
                format!("leads the cluster (agents: {n_agents}, running tasks: {n_tasks})")
            }
            Some(leader) if !self.leads => format!("standby for {}:{}", leader.hostname(), leader.port),
            _ => "waiting for a quorum of masters".to_owned(),
        }
    }

    /// Records a change of leader or of group membership.
    pub(crate) fn set_leadership(&mut self, leadership: Leadership, ctx: &mut Context<Self>) {
        // After a failover, the web UI of one master connects to the others.
        ctx.set_group_origins(leadership.masters.clone());
        self.leadership = Some(leadership);
        self.version += 1;
    }

    /// Returns a counter's value, or 0 if it does not exist.
    pub(crate) fn counted(&self, name: &str) -> i64 {
        self.counters.get(name).map_or(0, Counter::get)
    }

    pub(crate) fn count(&mut self, name: Cow<'static, str>, ctx: &mut Context<Self>) {
        let counter = self.counters.entry(name).or_insert_with_key(|name| ctx.metrics().counter(name));
        counter.inc();
    }

    pub(crate) fn stream_closed(&mut self, id: &Uuid, ctx: &mut Context<Self>) {
        self.streams.close(id);
        let id = *id;
        self.act_when_allowed(ctx, move |cluster| cluster.stream_closed(&id));
    }

    fn submit_scheduler(&mut self, _: SubmitSchedulerRequest, ctx: &mut Context<Self>) {
        ctx.reply(SubmitSchedulerResponse { okay: false });
    }
}
