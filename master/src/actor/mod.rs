//! The master actor: turns messages and requests into [`Cluster`] events and executes the resulting effects.

mod authentication;
mod backups;
mod capacity;
mod credentials;
pub(crate) mod directory;
mod effects;
mod features;
mod leading;
mod lease;
mod passwords;
mod rate_limits;
pub(crate) mod reports;
mod requests;
mod send;
mod service_table;
mod shipping;
mod streams;
mod whitelist;

use std::borrow::Cow;
use std::cell::RefCell;
use std::collections::{BTreeMap, HashMap};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use authentication::{WaitingRegistrations, after_authentication};
use lease::LeaseGate;
use libprocess::access::Network;
use libprocess::daemon::DaemonContext;
use libprocess::http::{Method, Realm, RouteOptions};
use libprocess::metrics::Counter;
use libprocess::{Context, Deferred, Message, Pid, Process, Promise, Time, Upid};
use mesos_allocator::AllocatorProcess;
use mesos_api::internal::*;
use mesos_api::problems::ProblemReport;
use mesos_api::v1::TaskState;
use mesos_auth::cram_md5;
use mesos_auth::session::LOGIN;
use mesos_capacity::CapacityRequest;
use mesos_discovery::{AgentFeatures, RouterStatus, TableUpdate};
use mesos_http::files::PathResolver;
use mesos_registry::{AGENT_DRAINING, Leadership, Lease, QUOTA_V2, Registrar};
use rate_limits::RateLimits;
use streams::EventStreams;
use uuid::Uuid;
use whitelist::Whitelist;

use crate::admission::{Admission, Bounds};
use crate::cluster::effect::{AllocatorCall, Effect, RequestId};
use crate::cluster::{Cluster, OperatorError};
use crate::distribution::Distribution;
use crate::flags::{BackupFlags, StoreLimits};
use crate::health::Observer;
use crate::http::Reads;
use crate::http::lists::{Event, Viewer};
use crate::http::subscribers::Subscribed;
use crate::metrics::{Gauges, PerFramework, counters};

/// Interval between heartbeats on an event stream.
pub(crate) const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(15);

/// The capabilities that a registry may require of this master.
const CAPABILITIES: [&str; 2] = [AGENT_DRAINING, QUOTA_V2];

/// The process ID of the master. Make it the node's delegate.
pub const PROCESS_ID: &str = "master";

/// Why a master stopped serving without being asked to.
pub(crate) enum StopReason {
    /// The master process with this PID lost leadership and can be replaced by a new standby.
    LostLead(Upid),
    /// An unrecoverable error, with its description.
    Failed(String),
}

pub(crate) const ALLOCATOR_ID: &str = "allocator";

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
    pub(crate) backups: BackupFlags,
}

/// The master actor. It is a standby until the contender makes it leader, and it leads at most once: on
/// losing leadership the process terminates, and a new master with empty state becomes the standby.
pub struct Master {
    pub(crate) cluster: Cluster,
    pub(crate) streams: EventStreams,
    pub(crate) reads: Reads,
    /// Incremented on every event. A cached response with the same version is up to date.
    pub(crate) version: u64,
    pub(crate) started: Time,
    /// `started` by the wall clock.
    pub(crate) start_time: Time,
    /// When this master started serving.
    pub(crate) elected: Option<Time>,
    /// Whether this master is the leader. The registry may not be recovered yet.
    pub(crate) leads: bool,
    /// The current leader, as last reported by the contender.
    pub(crate) leadership: Option<Leadership>,
    /// Why the latest scheduled backup failed, for display.
    pub(crate) backup_failure: Option<String>,
    /// Why the leader is not announced in ZooKeeper, for display.
    pub(crate) announcement_failure: Option<String>,
    pub(crate) reports: imbl::OrdMap<mesos_api::v1::FrameworkId, reports::Report>,
    pub(crate) gate: LeaseGate,
    /// The nodes whose certificate requests are being processed.
    pub(crate) certificate_requests: std::collections::BTreeSet<String>,
    pub(crate) setup: MasterConfig,
    pub(crate) gauges: RefCell<Gauges>,
    /// Notifies the contender when this master stops.
    pub(crate) ended: Deferred<StopReason>,
    pub(crate) registrar: Pid<Registrar>,
    /// Runs while this master leads.
    pub(crate) allocator: Option<Pid<AllocatorProcess>>,
    /// Allocator calls batched during the current event.
    for_allocator: Vec<AllocatorCall>,
    /// Runs while this master leads.
    pub(crate) observer: Option<Pid<Observer>>,
    /// Serves list views and the web UI. Runs while this master leads.
    pub(crate) viewer: Option<Pid<Viewer>>,
    /// The next batch for the viewer's event history.
    pub(crate) unsent_events: Vec<Event>,
    /// The event streams of operators.
    pub(crate) subscribed: Subscribed,
    counters: HashMap<Cow<'static, str>, Counter>,
    pub(crate) admission: Admission,
    /// Reusable buffer, empty between events. Allocating it per event would cost more than most effects.
    pub(crate) effects: Vec<Effect>,
    pub(crate) per_framework: PerFramework,
    whitelist: Whitelist,
    /// Operator requests waiting for a registry write.
    requests: BTreeMap<RequestId, Promise<Result<(), OperatorError>>>,
    authenticating: cram_md5::Sessions,
    waiting_registrations: WaitingRegistrations,
    /// The credential with which each connected driver or agent has authenticated.
    peer_credentials: BTreeMap<Upid, mesos_auth::Account>,
    passwords: passwords::PasswordQueue,
    program_reads: shipping::PendingReads,
    directory_edits: directory::DirectoryEdits,
    distribution: Distribution,
    agent_features: BTreeMap<mesos_api::v1::AgentId, AgentFeatures>,
    rate_limits: RateLimits,
    n_requests: RequestId,
}

impl Process for Master {
    /// Installs every message handler and HTTP route of this actor.
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        // Schedulers.
        ctx.install(Self::submit_scheduler);
        ctx.install_from(after_authentication(on(Cluster::register_framework), |_| true));
        ctx.install_from(after_authentication(on(Cluster::reregister_framework), |_| true));
        ctx.install_from(on(Cluster::unregister_framework));
        ctx.install_from(on(Cluster::deactivate_framework_message));
        ctx.install_from(on(Cluster::resource_request));
        ctx.install_from(on(Cluster::launch_tasks));
        ctx.install_from(on(Cluster::revive_offers));
        ctx.install_from(on(Cluster::kill_task));
        ctx.install_from(on(Cluster::acknowledge_status));
        ctx.install_from(on(Cluster::framework_to_executor));
        ctx.install_from(on(Cluster::reconcile_tasks));
        ctx.install_from(after_authentication(on(Cluster::driver_call), |call| call.subscribe.is_some()));
        ctx.install_raw(ProblemReport::name(), Self::problem_report);
        ctx.install_raw(TableUpdate::name(), Self::table_update);
        ctx.install_raw(CapacityRequest::name(), Self::capacity_request);
        // Agents. Their pongs go to the observer.
        ctx.install_from(after_authentication(on(Cluster::register_agent), |_| true));
        ctx.install_raw(ReregisterSlaveMessage::name(), Self::reregister_after_authentication);
        ctx.install_from(on(Cluster::unregister_slave));
        ctx.install_from(on(Cluster::update_agent));
        ctx.install_from(on(Cluster::agent_health));
        ctx.install_from(on(Cluster::status_update));
        ctx.install_from(on(Cluster::operation_status));
        ctx.install_from(on(Cluster::executor_message));
        ctx.install_from(on(Cluster::executor_exited));
        ctx.install_ask(Self::read_program);
        ctx.install_raw(RouterStatus::name(), Self::router_status);
        ctx.install_raw(AgentFeatures::name(), Self::agent_features);
        // Masters.
        ctx.install_from(Self::table_request);
        // Agents and schedulers.
        ctx.install_from(Self::authenticate);
        // HTTP.
        let help = RouteOptions::help;
        let shown = |summary| help(summary).realm(Realm::ReadOnly);
        let changed = |summary| help(summary).only(Method::POST).realm(Realm::ReadWrite);
        let scheduler = help("The scheduler API.").realm(Realm::Of("scheduler"));
        ctx.route_with("/api/v1/scheduler", scheduler, Self::scheduler);
        let operator = help("The operator API.").realm(Realm::ReadWrite);
        ctx.route_with("/api/v1", operator, Self::operator);
        let store = help("The replicated key-value store for frameworks; POST modifies it.");
        let store =
            RouteOptions { max_body: crate::http::STORE_BODY_MAX, ..store.realm(Realm::Of("scheduler")) };
        ctx.route_with("/store", store, Self::store);
        let secrets = RouteOptions {
            methods: vec![Method::GET, Method::POST, Method::DELETE],
            max_body: 2 * mesos_auth::directory::secrets::VALUE_MAX,
            ..help("The names of secrets; POST /secrets/TEAM/NAME sets one, DELETE removes it.")
        };
        ctx.route_with("/secrets", secrets.realm(Realm::ReadWrite), Self::secrets);
        ctx.route_with("/state", shown("The full cluster state."), Self::state);
        ctx.route_with(
            "/state-summary",
            shown("Agents and frameworks with counts of tasks."),
            Self::state_summary,
        );
        ctx.route_with("/slaves", shown("The agents."), Self::slaves);
        ctx.route_with("/frameworks", shown("The frameworks."), Self::frameworks);
        ctx.route_with("/tasks", shown("The tasks, a page at a time."), Self::tasks);
        ctx.route_with("/roles", shown("The roles, with their usage and quota."), Self::roles);
        let both = |summary| help(summary).realm(Realm::ReadWrite);
        ctx.route_with("/weights", both("The weights of roles; PUT sets them."), Self::weights);
        ctx.route_with("/quota", both("The quotas of roles; POST sets one, DELETE removes it."), Self::quota);
        let teams =
            RouteOptions { max_body: 8 << 10, ..both("The client's teams; POST /teams/NAME changes one.") };
        ctx.route_with("/teams", teams, Self::teams);
        let team = both("The client's default team; POST sets it.");
        let team = RouteOptions { methods: vec![Method::GET, Method::POST], max_body: 1 << 10, ..team };
        ctx.route_with("/team", team, Self::default_team);
        let features = shown("How many agents lack each isolation feature.").only(Method::GET);
        ctx.route_with("/features", features, Self::features);
        let schedule = both("The maintenance schedule; POST replaces it.");
        ctx.route_with("/maintenance/schedule", schedule, Self::maintenance_schedule);
        let states = shown("Machines that are draining or down.").only(Method::GET);
        ctx.route_with("/maintenance/status", states, Self::maintenance_states);
        ctx.route_with("/machine/down", changed("Takes scheduled machines down."), Self::machine_down);
        ctx.route_with("/machine/up", changed("Brings machines up again."), Self::machine_up);
        ctx.route_with("/reserve", changed("Reserves resources of an agent."), Self::reserve);
        ctx.route_with("/unreserve", changed("Unreserves resources of an agent."), Self::unreserve);
        ctx.route_with("/create-volumes", changed("Creates persistent volumes."), Self::create_volumes);
        ctx.route_with("/destroy-volumes", changed("Destroys persistent volumes."), Self::destroy_volumes);
        ctx.route_with("/teardown", changed("Tears down a framework and kills its tasks."), Self::teardown);
        let part = "A page of a list: /views/tasks?filter=state:running&sort=-since&from=0&rows=100.";
        ctx.route_with("/views", shown(part).only(Method::GET), Self::views);
        let live = "A WebSocket with the same lists, and their changes.";
        // Browsers do not expose why a WebSocket handshake failed, so an unauthenticated client gets the
        // error over the socket.
        ctx.route_with("/live", help(live).only(Method::GET).realm(LOGIN), Self::live);
        let files = shown("Files of tasks: /relay/files/AGENT/browse?path=…, also read and download.");
        ctx.route_with("/relay/files", files.only(Method::GET), Self::relay_files);
        let agents = shown("Proxies to an agent: /relay/agents/AGENT/containers, also flags.");
        ctx.route_with("/relay/agents", agents.only(Method::GET), Self::relay_agents);
        let actors = shown("An actor that runs as a task: /relay/actors/NAME/metrics, also activity.");
        ctx.route_with("/relay/actors", actors.only(Method::GET), Self::relay_actors);
        let masters = shown("The flags of another master: /relay/masters/HOST:PORT/flags.");
        ctx.route_with("/relay/masters", masters.only(Method::GET), Self::relay_masters);
        let exec =
            help("A WebSocket to an agent, to run a command in a task's container: /relay/exec/AGENT.");
        let exec = exec.only(Method::GET).realm(Realm::ReadWrite);
        ctx.route_with("/relay/exec", exec, Self::relay_exec);
        let gate = self.setup.security.clone();
        let may = "Checks the client's permissions: /authorized?action=update_quotas&object=dev.";
        ctx.route_shared("/authorized", both(may).only(Method::GET), move |request| {
            gate.permissions(request.principal.clone()).answer(&request).into()
        });
        let login = help("The client's identity; POST signs in, DELETE signs out.").realm(LOGIN);
        let login = RouteOptions {
            methods: vec![Method::GET, Method::POST, Method::DELETE],
            max_body: 16 << 10,
            ..login
        };
        ctx.route_with("/login", login, Self::login);
        let accounts = both("The accounts; POST /accounts/NAME adds one, DELETE removes it.");
        ctx.route_with("/accounts", RouteOptions { max_body: 16 << 10, ..accounts }, Self::accounts);
        ctx.route_with(
            "/tokens",
            both("The tokens of accounts; DELETE /tokens/ID revokes one."),
            Self::tokens,
        );
        ctx.route_with("/flags", shown("The flags."), Self::flags);
        ctx.route_with("/redirect", help("Redirects to the leading master."), Self::redirect);
        ctx.route_with("/leader", help("The current leader and the list of masters."), Self::leader);
        let masters = shown("The masters and their replication progress.").only(Method::GET);
        ctx.route_with("/masters", masters, Self::masters);
        let add = changed("Adds a master: ?master=HOST:PORT.");
        ctx.route_with("/masters/add", add, Self::add_master);
        let remove = changed("Removes a master: ?master=HOST:PORT.");
        ctx.route_with("/masters/remove", remove, Self::remove_master);
        let transfer = changed("Transfers leadership: ?master=HOST:PORT.");
        ctx.route_with("/masters/transfer", transfer, Self::transfer_lead);
        ctx.route_with(
            "/authority",
            help("The cluster's CA certificate.").only(Method::GET),
            Self::authority,
        );
        // Has no realm, because the credential is in the body.
        let issue = help("Issues a certificate to a joining or renewing node.").only(Method::POST);
        ctx.route_with(
            "/nodes/certificate",
            RouteOptions { max_body: 16 << 10, ..issue },
            Self::issue_certificate,
        );
        let keys = help("Sends the current keys to a master that has missed a rotation.").only(Method::POST);
        ctx.route_with("/nodes/keys", RouteOptions { max_body: 4 << 10, ..keys }, Self::send_keys);
        let rotation = both("The progress of the latest rotation of the keys; POST starts one.");
        let rotation = RouteOptions { methods: vec![Method::GET, Method::POST], ..rotation };
        ctx.route_with("/nodes/rotation", rotation, Self::rotation);
        ctx.route_with("/nodes", both("The nodes that have joined.").only(Method::GET), Self::nodes);
        ctx.route_with(
            "/nodes/remove",
            changed("Revokes a node's certificates: ?name=NAME."),
            Self::remove_node,
        );
        let join_tokens = both("The join tokens; POST creates one.");
        let join_tokens =
            RouteOptions { methods: vec![Method::GET, Method::POST], max_body: 16 << 10, ..join_tokens };
        ctx.route_with("/nodes/tokens", join_tokens, Self::join_tokens);
        ctx.route_with("/nodes/revoke", changed("Revokes a join token: ?id=ID."), Self::revoke_join_token);
        let backup = both("A backup of the registry.").only(Method::GET);
        ctx.route_with("/masters/backup", backup, Self::download_backup);
        let accept = changed("Accepts a restore. Use `mesos masters accept`.");
        ctx.route_with("/masters/accept", accept, Self::accept_restore);
        let (health, master) =
            (help("200, or 503 once one of the master's handlers has blocked for 10 s."), ctx.upid().clone());
        ctx.route_shared("/health", health, move |_| crate::http::health(master.running_handler()).into());
        ctx.route_shared("/version", help("Version information."), crate::http::version);
        crate::http::page::install(self.setup.webui_dir.clone(), ctx);
        crate::metrics::install(ctx);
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
        if self.viewer.as_ref().is_some_and(|viewer| viewer.upid() == pid) {
            return self.start_viewer(ctx);
        }
        if self.are_subscribers(pid) {
            return self.start_subscribers(ctx);
        }
        self.peer_credentials.remove(pid);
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
        if let Some(viewer) = self.viewer.take() {
            ctx.terminate(&viewer);
        }
        self.close_subscribers(ctx);
        if let Some(allocator) = self.allocator.take() {
            ctx.terminate(&allocator);
        }
    }
}

/// Adapts a cluster event method into a rate-limited, lease-checked message handler.
fn on<M: Message>(
    event: impl Fn(&mut Cluster, &Upid, M) + Copy + Send + 'static,
) -> impl Fn(&mut Master, &Upid, M, &mut Context<Master>) + Copy + Send + 'static {
    move |master, from, message, ctx| {
        let principal = master.cluster.frameworks.principal_at(from).map(str::to_owned);
        if let Some(principal) = &principal {
            master.per_framework.count_message(principal, false, ctx);
        }
        let (sender, size) = (from.clone(), master.size_of(from, &message));
        master.within_rate_limit(from, Some(size), ctx, move |master, ctx| {
            if !master.act_on_message(ctx, move |cluster| event(cluster, &sender, message)) {
                // The sender retries, with this master or the next leader.
                return master.count(Cow::Borrowed("master/dropped_messages"), ctx);
            }
            if let Some(principal) = &principal {
                master.per_framework.count_message(principal, true, ctx);
            }
        });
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
            version: 0,
            started: Time::EPOCH,
            start_time: Time::EPOCH,
            elected: None,
            leads: false,
            leadership: None,
            backup_failure: None,
            announcement_failure: None,
            reports: imbl::OrdMap::new(),
            gate: LeaseGate::new(lease),
            certificate_requests: Default::default(),
            gauges: RefCell::default(),
            ended,
            registrar,
            allocator: None,
            for_allocator: Vec::new(),
            observer: None,
            viewer: None,
            unsent_events: Vec::new(),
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
            passwords: passwords::PasswordQueue::new(),
            directory_edits: Default::default(),
            program_reads: shipping::PendingReads::new(),
            rate_limits: RateLimits::default(),
            distribution: Distribution::default(),
            agent_features: BTreeMap::new(),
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
                let n_agents = self.cluster.agents.registered.len();
                let n_tasks = self.cluster.n_tasks(TaskState::TaskRunning);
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
