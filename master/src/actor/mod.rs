//! The master's actor: turns messages and requests into events of the [`Cluster`], and carries out its effects.

mod authentication;
mod effects;
mod leading;
mod lease;
mod rate_limits;
mod requests;
mod send;
mod streams;
mod whitelist;

use std::borrow::Cow;
use std::cell::RefCell;
use std::collections::{BTreeMap, HashMap};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use allocator::AllocatorProcess;
use api::internal::*;
use api::v1::TaskState;
use auth::cram_md5;
use auth::session::LOGIN;
use libprocess::access::Network;
use libprocess::http::{Method, Realm, RouteOptions};
use libprocess::metrics::Counter;
use libprocess::{Context, Deferred, Message, Pid, Process, Promise, Time, Upid};
use uuid::Uuid;
use web::files::Places;

use crate::admission::{Admission, Bounds};
use crate::cluster::effect::{AllocatorCall, Effect, RequestId};
use crate::cluster::{Cluster, OperatorError};
use crate::flags::StoreLimits;
use crate::health::Observer;
use crate::http::Reads;
use crate::http::lists::Viewer;
use crate::http::subscribers::Subscribed;
use crate::metrics::{Gauges, PerFramework, counters};
use crate::registry::{AGENT_DRAINING, Leadership, Lease, QUOTA_V2, Registrar, STORE};
use lease::LeaseGate;
use rate_limits::RateLimits;
use streams::EventStreams;
use whitelist::Whitelist;

/// How often an event stream gets a heartbeat.
pub(crate) const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(15);

/// The capabilities that a registry may require of this master.
const CAPABILITIES: [&str; 3] = [AGENT_DRAINING, QUOTA_V2, STORE];

/// The id of the master's process; make it the delegate of its node.
pub const PROCESS_ID: &str = "master";

/// How a master's service ends by itself.
pub(crate) enum Ended {
    /// The process at that address does not lead any more; another one may take its place.
    LostLead(Upid),
    /// It cannot go on, for this reason.
    Failed(String),
}

pub(crate) const ALLOCATOR_ID: &str = "allocator";

/// How many agents and drivers may prove who they are at the same time.
const MAX_AUTHENTICATING: usize = 10_000;

/// What a master needs beside its state.
#[derive(Clone)]
pub(crate) struct Setup {
    pub(crate) allocator: allocator::Options,
    pub(crate) ping_interval: Duration,
    pub(crate) max_ping_timeouts: u32,
    pub(crate) registry_gc_interval: Duration,
    /// `None` without `--preemption`.
    pub(crate) preemption_grace: Option<Duration>,
    pub(crate) flags: Arc<BTreeMap<String, String>>,
    /// Those that differ from their defaults, with these.
    pub(crate) changed_flags: Arc<BTreeMap<String, Option<String>>>,
    pub(crate) cluster_name: Option<String>,
    pub(crate) whitelist: Option<PathBuf>,
    pub(crate) has_lists: bool,
    pub(crate) webui_dir: Option<PathBuf>,
    pub(crate) bounds: Bounds,
    pub(crate) trusted_networks: Arc<[Network]>,
    /// Who has to prove who it is, and who may do what.
    pub(crate) security: auth::Gate,
    /// Whether a sender that is only claimed may authenticate.
    pub(crate) trusts_apache_wire: bool,
    /// Files of this master that clients may read.
    pub(crate) places: Places,
    /// How many operators may follow the events at a time.
    pub(crate) max_subscribers: usize,
    pub(crate) store_limits: StoreLimits,
}

/// The master. It is on standby until the contender tells it to lead, and leads once: when it loses the lead its process
/// ends, and a new master without its state is the next standby.
pub struct Master {
    pub(crate) cluster: Cluster,
    pub(crate) streams: EventStreams,
    pub(crate) reads: Reads,
    /// Counts events. A document made at the same version is current.
    pub(crate) version: u64,
    pub(crate) started: Time,
    /// When it began to serve.
    pub(crate) elected: Option<Time>,
    /// It was told to lead. The registry may still be unread.
    pub(crate) leads: bool,
    /// Which master leads, as the contender told it last.
    pub(crate) leadership: Option<Leadership>,
    pub(crate) gate: LeaseGate,
    pub(crate) setup: Setup,
    pub(crate) gauges: RefCell<Gauges>,
    /// Tells the contender.
    pub(crate) ended: Deferred<Ended>,
    pub(crate) registrar: Pid<Registrar>,
    /// Runs while this master leads.
    pub(crate) allocator: Option<Pid<AllocatorProcess>>,
    /// What the current event has for the allocator.
    for_allocator: Vec<AllocatorCall>,
    /// Runs while this master leads.
    pub(crate) observer: Option<Pid<Observer>>,
    /// Serves lists and web pages. Runs while this master leads.
    pub(crate) viewer: Option<Pid<Viewer>>,
    /// The event streams of operators.
    pub(crate) subscribed: Subscribed,
    /// Until when somebody wants to know what happens.
    pub(crate) events_until: Option<Time>,
    counters: HashMap<Cow<'static, str>, Counter>,
    pub(crate) admission: Admission,
    /// Empty between events, and used again: to allocate it for each event costs more than most effects.
    pub(crate) effects: Vec<Effect>,
    pub(crate) per_framework: PerFramework,
    whitelist: Whitelist,
    /// Requests of operators that wait for the registry.
    requests: BTreeMap<RequestId, Promise<Result<(), OperatorError>>>,
    authenticating: cram_md5::Sessions,
    rate_limits: RateLimits,
    n_requests: RequestId,
}

impl Process for Master {
    /// Every way into this actor, in one list.
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        // Schedulers.
        ctx.install(Self::submit_scheduler);
        ctx.install(on(Cluster::register_framework));
        ctx.install(on(Cluster::reregister_framework));
        ctx.install(on(Cluster::unregister_framework));
        ctx.install(on(Cluster::deactivate_framework_message));
        ctx.install(on(Cluster::resource_request));
        ctx.install(on(Cluster::launch_tasks));
        ctx.install(on(Cluster::revive_offers));
        ctx.install(on(Cluster::kill_task));
        ctx.install(on(Cluster::acknowledge_status));
        ctx.install(on(Cluster::framework_to_executor));
        ctx.install(on(Cluster::reconcile_tasks));
        ctx.install(on(Cluster::driver_call));
        // Agents. Their pongs go to the observer.
        ctx.install(on(Cluster::register_agent));
        ctx.install_raw(ReregisterSlaveMessage::name(), Self::reregister_agent);
        ctx.install(on(Cluster::unregister_slave));
        ctx.install(on(Cluster::update_agent));
        ctx.install(on(Cluster::status_update));
        ctx.install(on(Cluster::operation_status));
        ctx.install(on(Cluster::executor_message));
        ctx.install(on(Cluster::executor_exited));
        // Either.
        ctx.install(Self::authenticate);
        // HTTP.
        let help = RouteOptions::help;
        let shown = |summary| help(summary).realm(Realm::ReadOnly);
        let changed = |summary| help(summary).only(Method::POST).realm(Realm::ReadWrite);
        let scheduler = help("The scheduler API.").realm(Realm::Of("scheduler"));
        ctx.route_with("/api/v1/scheduler", scheduler, Self::scheduler);
        let operator = help("Operators change the cluster.").realm(Realm::ReadWrite);
        ctx.route_with("/api/v1", operator, Self::operator);
        let store = help("Entries that frameworks keep with the masters; POST changes them.");
        let store =
            RouteOptions { max_body: crate::http::STORE_BODY_MAX, ..store.realm(Realm::Of("scheduler")) };
        ctx.route_with("/store", store, Self::store);
        ctx.route_with("/state", shown("Everything the master knows."), Self::state);
        ctx.route_with(
            "/state-summary",
            shown("Agents and frameworks with counts of tasks."),
            Self::state_summary,
        );
        ctx.route_with("/slaves", shown("The agents."), Self::slaves);
        ctx.route_with("/frameworks", shown("The frameworks."), Self::frameworks);
        ctx.route_with("/tasks", shown("The tasks, a page at a time."), Self::tasks);
        ctx.route_with("/roles", shown("The roles, with what they use and may use."), Self::roles);
        let both = |summary| help(summary).realm(Realm::ReadWrite);
        ctx.route_with("/weights", both("The weights of roles; PUT sets them."), Self::weights);
        ctx.route_with("/quota", both("The quotas of roles; POST sets one, DELETE removes it."), Self::quota);
        let schedule = both("The maintenance schedule; POST replaces it.");
        ctx.route_with("/maintenance/schedule", schedule, Self::maintenance_schedule);
        let states = shown("Machines that are draining or down.").only(Method::GET);
        ctx.route_with("/maintenance/status", states, Self::maintenance_states);
        ctx.route_with("/machine/down", changed("Takes scheduled machines down."), Self::machine_down);
        ctx.route_with("/machine/up", changed("Brings machines up again."), Self::machine_up);
        ctx.route_with("/reserve", changed("Reserves resources of an agent."), Self::reserve);
        ctx.route_with("/unreserve", changed("Ends reservations on an agent."), Self::unreserve);
        ctx.route_with("/create-volumes", changed("Makes persistent volumes."), Self::create_volumes);
        ctx.route_with("/destroy-volumes", changed("Destroys persistent volumes."), Self::destroy_volumes);
        ctx.route_with("/teardown", changed("Ends a framework and its tasks."), Self::teardown);
        let part = "A part of a list: /views/tasks?filter=state:running&sort=-since&from=0&rows=100.";
        ctx.route_with("/views", shown(part).only(Method::GET), Self::views);
        let live = "A WebSocket with the same lists, and their changes.";
        // Browsers do not tell pages why a WebSocket was refused, so the page of a stranger is told through it.
        ctx.route_with("/live", help(live).only(Method::GET).realm(LOGIN), Self::live);
        let files = shown("Files of tasks: /relay/files/AGENT/browse?path=…, also read and download.");
        ctx.route_with("/relay/files", files.only(Method::GET), Self::relay_files);
        let agents = shown("What an agent says of itself: /relay/agents/AGENT/containers, also flags.");
        ctx.route_with("/relay/agents", agents.only(Method::GET), Self::relay_agents);
        let masters = shown("The flags of another master: /relay/masters/HOST:PORT/flags.");
        ctx.route_with("/relay/masters", masters.only(Method::GET), Self::relay_masters);
        let exec = help("A WebSocket to an agent, for a command beside a task: /relay/exec/AGENT.");
        let exec = exec.only(Method::GET).realm(Realm::ReadWrite);
        ctx.route_with("/relay/exec", exec, Self::relay_exec);
        let gate = self.setup.security.clone();
        let may = "What the client may do: /authorized?action=update_quotas&object=dev.";
        ctx.route_shared("/authorized", both(may).only(Method::GET), move |request| {
            gate.rights(request.principal.clone()).answer(&request).into()
        });
        let login = help("Who the client is; POST signs in on the web page, DELETE signs out.").realm(LOGIN);
        let login = RouteOptions {
            methods: vec![Method::GET, Method::POST, Method::DELETE],
            max_body: 16 << 10,
            ..login
        };
        ctx.route_with("/login", login, Self::login);
        ctx.route_with("/flags", shown("The flags."), Self::flags);
        ctx.route_with("/redirect", help("Redirects to the leading master."), Self::redirect);
        ctx.route_with("/leader", help("Which master leads, and which there are."), Self::leader);
        let masters = shown("The masters, and how far each has got.").only(Method::GET);
        ctx.route_with("/masters", masters, Self::masters);
        let add = changed("Takes a master in: ?master=HOST:PORT.");
        ctx.route_with("/masters/add", add, Self::add_master);
        let remove = changed("Lets a master go: ?master=HOST:PORT.");
        ctx.route_with("/masters/remove", remove, Self::remove_master);
        let transfer = changed("Lets another master lead: ?master=HOST:PORT.");
        ctx.route_with("/masters/transfer", transfer, Self::transfer_lead);
        ctx.route_shared("/health", help("Whether the master serves."), crate::http::health);
        ctx.route_shared("/version", help("What this is."), crate::http::version);
        crate::http::page::install(self.setup.webui_dir.clone(), ctx);
        crate::metrics::install(ctx);
        let counter = |name: Cow<'static, str>| {
            let counter = ctx.metrics().counter(&name);
            (name, counter)
        };
        self.counters = counters::all().map(counter).collect();

        self.started = ctx.now();
        self.watch_time(ctx);
    }

    fn exited(&mut self, pid: &Upid, ctx: &mut Context<Self>) {
        let own = [self.allocator.as_ref().map(Pid::upid), self.observer.as_ref().map(Pid::upid)];
        if own.contains(&Some(pid)) {
            return self.fail_soon(format!("its process {} ended", pid.id()), ctx);
        }
        if self.viewer.as_ref().is_some_and(|viewer| viewer.upid() == pid) {
            return self.start_viewer(ctx);
        }
        if self.are_subscribers(pid) {
            return self.start_subscribers(ctx);
        }
        // After all messages that it has sent.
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

    /// The contender starts the next master when the allocator has ended, as both allocators have the same id.
    fn finalize(&mut self, ctx: &mut Context<Self>) {
        if let Some(observer) = self.observer.take() {
            ctx.terminate(&observer);
        }
        if let Some(viewer) = self.viewer.take() {
            ctx.terminate(&viewer);
        }
        self.end_subscribers(ctx);
        if let Some(allocator) = self.allocator.take() {
            ctx.terminate(&allocator);
        }
    }
}

/// A message as an event of the cluster.
fn on<M: Message>(
    event: impl Fn(&mut Cluster, &Upid, M) + Copy + Send + 'static,
) -> impl Fn(&mut Master, &Upid, M, &mut Context<Master>) + Send + 'static {
    move |master, from, message, ctx| {
        let principal = master.cluster.frameworks.principal_at(from).map(str::to_owned);
        if let Some(principal) = &principal {
            master.per_framework.count_message(principal, false, ctx);
        }
        let (sender, size) = (from.clone(), master.size_of(from, &message));
        master.within_rate_limit(from, Some(size), ctx, move |master, ctx| {
            if !master.act_on_message(ctx, move |cluster| event(cluster, &sender, message)) {
                // The sender repeats it, here or at the next leader.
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
        setup: Setup,
        ended: Deferred<Ended>,
        registrar: Pid<Registrar>,
        lease: Lease,
    ) -> Self {
        Master {
            cluster,
            streams: EventStreams::default(),
            reads: Reads::default(),
            version: 0,
            started: Time::EPOCH,
            elected: None,
            leads: false,
            leadership: None,
            gate: LeaseGate::new(lease),
            gauges: RefCell::default(),
            ended,
            registrar,
            allocator: None,
            for_allocator: Vec::new(),
            observer: None,
            viewer: None,
            subscribed: Subscribed::default(),
            events_until: None,
            counters: HashMap::new(),
            admission: Admission::new(setup.bounds),
            effects: Vec::new(),
            per_framework: PerFramework::default(),
            whitelist: Whitelist::new(setup.whitelist.clone()),
            requests: BTreeMap::new(),
            authenticating: cram_md5::Sessions::new(MAX_AUTHENTICATING),
            rate_limits: RateLimits::default(),
            n_requests: 0,
            setup,
        }
    }

    /// Whether it leads and has read the registry. It may act only while it holds the lease as well: see `lease`.
    pub(crate) fn serves(&self) -> bool {
        self.elected.is_some()
    }

    /// What it does.
    pub(crate) fn in_words(&self) -> String {
        let leader = self.leadership.as_ref().and_then(|leadership| leadership.leader.as_ref());
        match leader {
            _ if self.serves() => {
                let n_agents = self.cluster.agents.registered.len();
                let n_tasks = self.cluster.n_tasks(TaskState::TaskRunning);
                format!("leads the cluster (agents: {n_agents}, running tasks: {n_tasks})")
            }
            Some(leader) if !self.leads => format!("standby for {}:{}", leader.hostname(), leader.port),
            _ => "waits for a majority of the masters".to_owned(),
        }
    }

    /// Another master leads, or the group of masters has changed.
    pub(crate) fn set_leadership(&mut self, leadership: Leadership, ctx: &mut Context<Self>) {
        // After a failover, the web UI of one master connects to the others.
        ctx.set_group_origins(leadership.masters.clone());
        self.leadership = Some(leadership);
    }

    /// The value of a counter.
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
