//! The scheduler: between the apps and the cluster.
//!
//! What changes is written to the disk before anything follows from it: a task is launched after its instance is stored, and
//! a client hears of its change after the definition is.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use api::v1::framework_info::capability::Type;
use api::v1::offer::Operation;
use api::v1::{
    AgentId, DurationInfo, ExecutorId, FrameworkId, FrameworkInfo, KillPolicy, MasterInfo, Offer, OfferId,
    TaskId, TaskStatus,
};
use auth::Rights;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use libprocess::http::{BodyWriter, Request, Response};
use serde_json::{Value, json};

use super::core::{Effect, Moment, Services};
use super::endpoints::{Directory, NameServer};
use super::health;
use crate::driver::{Scheduler, SchedulerCalls, refuse_for};
use crate::host::{Hosted, Unstored};

/// How often time brings something: launches after a delay, agents that are away for too long.
const TICK: Duration = Duration::from_secs(1);
/// How often masters are asked for the states of all tasks. After a failover often at first: a new master does not answer for agents
/// that have not reregistered.
const RECONCILIATION_FIRST: Duration = Duration::from_secs(5);
const RECONCILIATION: Duration = Duration::from_secs(10 * 60);
/// For how long offers are refused that nobody needs. New needs ask for them at once.
const REFUSAL: Duration = Duration::from_secs(120);
/// For how long an offer is refused that does not fit those who wait.
const SHORT_REFUSAL: Duration = Duration::from_secs(5);
/// Endpoints that change at about the same time are published together.
const PUBLISH_AFTER: Duration = Duration::from_millis(100);
/// How often those who follow endpoints get something, even if nothing changes.
const HEARTBEAT_SECS: u64 = 15;

pub(super) type Calls<'a> = SchedulerCalls<'a, Marathon>;

/// The scheduler's state.
pub struct Marathon {
    /// The user of tasks, if their app names none.
    pub(super) user: String,
    pub(super) services: Services,
    unstored: Unstored<Marathon>,
    /// As the masters know it.
    pub(super) framework: FrameworkInfo,
    /// The roles for which offers come.
    offered_roles: BTreeSet<String>,
    pub(super) leader: Option<MasterInfo>,
    n_registrations: u64,
    listeners: Vec<Listener>,
    pub(super) directory: Directory,
    pub(super) checks: health::Checks,
}

/// A client that follows the events.
struct Listener {
    /// Empty for all.
    kinds: Vec<String>,
    writer: BodyWriter,
    address: String,
}

impl Listener {
    fn wants(&self, kind: &str) -> bool {
        self.kinds.is_empty() || self.kinds.iter().any(|it| it == kind)
    }
}

impl Hosted for Marathon {
    const ID: &'static str = super::ID;
    const FRAMEWORK: &'static str = "marathon";
    const CAPABILITIES: &'static [Type] = &[
        Type::MultiRole,
        Type::PartitionAware,
        Type::TaskKillingState,
        Type::ReservationRefinement,
        Type::GpuResources,
        Type::RegionAware,
    ];
    const PATHS: &'static [(&'static str, &'static str)] = &[
        ("/v2", "Marathon's API: apps, pods, groups, deployments."),
        ("/metrics", "Counts of services, as Marathon has them."),
        ("/metrics/prometheus", "The same in Prometheus's text format."),
        ("/logging", "Shows and sets the level of the log."),
    ];
    type Listener = Option<NameServer>;

    fn load(entries: BTreeMap<String, String>, unstored: Unstored<Marathon>) -> Result<Marathon, String> {
        let services = Services::load(entries)?;
        Ok(Marathon {
            user: crate::user(),
            directory: Directory::new(&services),
            services,
            unstored,
            framework: FrameworkInfo::default(),
            offered_roles: BTreeSet::new(),
            leader: None,
            n_registrations: 0,
            listeners: Vec::new(),
            checks: health::Checks::default(),
        })
    }

    fn set_role(&mut self, role: &str) {
        role.clone_into(&mut self.services.settings.role);
    }

    fn roles(&self) -> Vec<String> {
        self.services.roles().into_iter().map(str::to_owned).collect()
    }

    fn begin(&mut self, framework: &FrameworkInfo, names: &Option<NameServer>) {
        self.framework = framework.clone();
        self.services.settings.principal.clone_from(&framework.principal);
        if let Some(server) = names {
            server.know(Some(self.directory.names()));
        }
    }

    fn ended(names: &Option<NameServer>) {
        if let Some(server) = names {
            server.know(None);
        }
    }

    fn unstored(&mut self) -> &mut Unstored<Marathon> {
        &mut self.unstored
    }

    /// Stores what has changed, and then does what follows from it.
    fn after_change(&mut self, calls: &mut Calls<'_>) {
        let effects = self.services.take_effects();
        self.unstored.add(self.services.take_unstored());
        if !effects.is_empty() {
            self.when_stored(move |marathon, calls| {
                effects.into_iter().for_each(|it| marathon.carry_out(it, calls))
            });
        }
        if self.directory.note(self.services.take_changed()) {
            calls.after(PUBLISH_AFTER, |marathon, _| marathon.directory.publish(&marathon.services));
        }
        if self.leader.is_none() && !self.services.all.is_empty() {
            calls.register();
        }
        self.choose_offers(calls);
        Unstored::write(self, calls);
    }

    fn answer(&mut self, calls: &mut Calls<'_>, path: &str, request: Request, rights: Rights) -> Response {
        super::api::answer(self, calls, path, request, rights)
    }
}

impl Scheduler for Marathon {
    fn registered(&mut self, calls: &mut Calls<'_>, id: &FrameworkId, master: &MasterInfo) {
        self.unstored.framework_is(Some(id));
        self.framework.id = Some(id.clone());
        self.follow(master);
        let now = Moment::of(calls.now());
        self.services.resume(now);
        self.reconcile_from_now(calls);
        self.after_change(calls);
        calls.after(TICK, Self::tick);
    }

    fn reregistered(&mut self, calls: &mut Calls<'_>, master: &MasterInfo) {
        self.follow(master);
        self.reconcile_from_now(calls);
        self.after_change(calls);
    }

    fn disconnected(&mut self, _: &mut Calls<'_>) {
        self.leader = None;
    }

    fn resource_offers(&mut self, calls: &mut Calls<'_>, offers: Vec<Offer>) {
        let now = Moment::of(calls.now());
        let mut launches: Vec<(OfferId, Vec<Operation>)> = Vec::new();
        let mut unused = Vec::new();
        for offer in offers {
            if !self.unstored.has_room_to_launch() {
                tracing::warn!(
                    "no instance can start: the store is full; see --max_store_entries and --max_store_size"
                );
                unused.push(offer.id);
                continue;
            }
            let operations = self.services.offer(&offer, now, || calls.uuid());
            self.unstored.add(self.services.take_unstored());
            if operations.is_empty() { unused.push(offer.id) } else { launches.push((offer.id, operations)) }
        }
        if !unused.is_empty() {
            let is_wanted = !self.services.wanted_roles(now).is_empty();
            let refusal = if is_wanted { SHORT_REFUSAL } else { REFUSAL };
            calls.decline(unused, Some(refuse_for(refusal)));
        }
        if !launches.is_empty() {
            self.when_stored(move |_, calls| {
                for (offer, operations) in launches {
                    calls.accept(vec![offer], operations, Some(refuse_for(SHORT_REFUSAL)));
                }
            });
        }
        self.after_change(calls);
    }

    fn status_update(&mut self, calls: &mut Calls<'_>, status: TaskStatus) {
        self.services.status(&status, Moment::of(calls.now()));
        // So that the agent tells it again if this program dies before it is stored.
        self.when_stored(move |_, calls| calls.acknowledge(&status));
        self.after_change(calls);
    }

    fn framework_message(
        &mut self,
        calls: &mut Calls<'_>,
        executor: &ExecutorId,
        agent: &AgentId,
        data: &[u8],
    ) {
        self.tell(&json!({
            "eventType": "framework_message_event", "slaveId": agent.to_string(), "executorId": executor.to_string(),
            "message": STANDARD.encode(data), "timestamp": Moment::of(calls.now()),
        }));
    }

    fn error(&mut self, calls: &mut Calls<'_>, message: &str) {
        tracing::error!(message, "the master refuses the scheduler of services");
        // The next start registers anew, with the same apps.
        if message == "Framework has been removed" {
            self.unstored.framework_is(None);
            Unstored::write(self, calls);
        }
    }
}

impl Marathon {
    /// Does this when all changes so far are stored.
    pub(super) fn when_stored(&mut self, then: impl FnOnce(&mut Marathon, &mut Calls<'_>) + Send + 'static) {
        self.unstored.then(then);
    }

    fn follow(&mut self, master: &MasterInfo) {
        let domain = master.domain.as_ref().and_then(|it| it.fault_domain.as_ref());
        self.services.settings.region = domain.map(|it| it.region.name.clone());
        self.leader = Some(master.clone());
        // A new master offers for all roles, until it is told otherwise.
        self.offered_roles = self.framework.roles.iter().cloned().collect();
    }

    /// Gives the framework the roles of the services, and asks for offers where something waits for them.
    fn choose_offers(&mut self, calls: &mut Calls<'_>) {
        let wanted = self.services.wanted_roles(Moment::of(calls.now()));
        let roles = self.services.roles();
        if !roles.iter().eq(self.framework.roles.iter()) && calls.framework_id().is_some() {
            self.framework.roles = roles.into_iter().map(str::to_owned).collect();
            let suppressed =
                self.framework.roles.iter().filter(|role| !wanted.contains(*role)).cloned().collect();
            if let Err(error) = calls.update_framework(self.framework.clone(), suppressed, None) {
                tracing::error!(%error, "the framework cannot have the roles of its services");
            }
        }
        let more: Vec<_> = wanted.difference(&self.offered_roles).cloned().collect();
        if !more.is_empty() {
            calls.revive(more);
        }
        let fewer: Vec<_> =
            self.framework.roles.iter().filter(|role| !wanted.contains(*role)).cloned().collect();
        if !fewer.is_empty() && fewer.iter().any(|role| self.offered_roles.contains(role)) {
            calls.suppress(fewer);
        }
        self.offered_roles = wanted;
    }

    fn carry_out(&mut self, effect: Effect, calls: &mut Calls<'_>) {
        match effect {
            Effect::Kill { task_id, agent_id, grace } => {
                let period = |secs: f64| DurationInfo { nanoseconds: (secs * 1e9) as i64 };
                let policy = grace.map(|secs| KillPolicy { grace_period: Some(period(secs)) });
                calls.kill(task_id.as_str().into(), Some(agent_id.as_str().into()), policy);
            }
            Effect::Event(event) => self.tell(&event),
            Effect::DeploymentEvent { mut event, plan } => {
                let kind = event["eventType"].as_str().unwrap_or_default();
                if self.listeners.iter().any(|listener| listener.wants(kind)) {
                    event["plan"] = Value::clone(&plan);
                    self.tell(&event);
                }
            }
        }
    }

    /// Sends an event to those who listen. One that does not read is cut off by the bound of its stream.
    pub(super) fn tell(&mut self, event: &Value) {
        if self.listeners.is_empty() {
            return;
        }
        let kind = event["eventType"].as_str().unwrap_or_default();
        let text = format!("event: {kind}\r\ndata: {event}\r\n\r\n");
        let mut left = Vec::new();
        self.listeners.retain(|listener| {
            let wants = listener.wants(kind);
            let is_there =
                !listener.writer.is_closed() && (!wants || listener.writer.write(text.clone()).is_ok());
            if !is_there {
                left.push(listener.address.clone());
            }
            is_there
        });
        for address in left {
            self.tell(&json!({
                "eventType": "event_stream_detached", "remoteAddress": address, "timestamp": event["timestamp"],
            }));
        }
    }

    /// The first event tells a listener that others will follow.
    pub(super) fn listen(&mut self, kinds: Vec<String>, writer: BodyWriter, address: String, now: Moment) {
        let first = json!({"eventType": "event_stream_attached", "remoteAddress": address, "timestamp": now});
        let _ = writer.write(format!("event: event_stream_attached\r\ndata: {first}\r\n\r\n"));
        self.tell(&first);
        self.listeners.push(Listener { kinds, writer, address });
    }

    fn tick(&mut self, calls: &mut Calls<'_>) {
        let now = Moment::of(calls.now());
        self.services.tick(now);
        if (now.0 / 1000).is_multiple_of(HEARTBEAT_SECS) {
            self.directory.beat();
        }
        health::due(self, calls);
        self.after_change(calls);
        calls.after(TICK, Self::tick);
    }

    fn reconcile_from_now(&mut self, calls: &mut Calls<'_>) {
        self.n_registrations += 1;
        self.reconcile(self.n_registrations, RECONCILIATION_FIRST, calls);
    }

    /// Asks for the states of all instances, and then for tasks that have none. Does it again after `wait`, until the next
    /// registration.
    fn reconcile(&mut self, registration: u64, wait: Duration, calls: &mut Calls<'_>) {
        if self.n_registrations != registration {
            return;
        }
        let known: Vec<_> =
            self.services.tasks().map(|(task, agent)| (task.into(), Some(agent.into()))).collect();
        // After their launch, or the master would say that they are gone.
        self.when_stored(move |_, calls| ask_for_states(known, calls));
        Unstored::write(self, calls);
        let next = (2 * wait).min(RECONCILIATION);
        calls.after(wait, move |marathon, calls| marathon.reconcile(registration, next, calls));
    }
}

/// Asks for the states of these tasks, a part at a time so that other events come in between, and then for all.
fn ask_for_states(mut tasks: Vec<(TaskId, Option<AgentId>)>, calls: &mut Calls<'_>) {
    const PART: usize = 1_000;
    const PAUSE: Duration = Duration::from_millis(50);
    if !tasks.is_empty() {
        calls.reconcile(tasks.split_off(tasks.len().saturating_sub(PART)));
    }
    if tasks.is_empty() {
        return calls.reconcile(Vec::new());
    }
    calls.after(PAUSE, move |_, calls| ask_for_states(tasks, calls));
}
