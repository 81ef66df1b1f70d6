//! What the actors beside the master get from it: snapshots and events. [`LocalMaster`](crate::LocalMaster) is their side.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use libprocess::{Context, Deferred, Pid, Time, Upid};
use mesos_allocator::AllocatorProcess;
use mesos_api::v1::{AgentInfo, FrameworkInfo};
use mesos_auth::Permissions;

use super::Master;
use crate::cluster::ClusterChange;
use crate::redirect::NotLeading;
use crate::snapshot::{Fault, Snapshot};

/// Changes are sent in batches, because one message for each would wake a subscriber three times per task.
const BATCH_SIZE: usize = 64;
const BATCH_DELAY: Duration = Duration::from_millis(50);
/// A subscriber with more unhandled batches gets no further changes, and a snapshot once it has caught up.
const BACKLOG_MAX: usize = 1024;

/// What a [subscriber](crate::LocalMaster::subscribe) learns.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum ClusterEvent {
    /// This master does not lead.
    Standby,
    /// This master leads, and this is the state that the following changes apply to. It is sent again, in place of the changes, to a
    /// subscriber that has fallen behind.
    Leading(Arc<Snapshot>),
    /// The next changes, in order. After a failover, an agent's running tasks come with the agent, and have no changes of their own.
    Changed(Arc<[Change]>),
}

/// A change of the cluster, and what it refers to.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Change {
    /// When it happened, by the wall clock.
    pub time: Time,
    /// What has changed.
    pub what: ClusterChange,
    /// The framework of a task.
    pub framework: Option<Arc<FrameworkInfo>>,
    /// The agent of a task.
    pub agent: Option<Arc<AgentInfo>>,
    /// Whether an agent that was lost is unreachable, and may return.
    pub is_unreachable: bool,
}

/// Takes an event, and a token that the subscriber drops when it has handled it.
pub(crate) type Sink = Deferred<(ClusterEvent, Arc<()>)>;

struct Subscription {
    sink: Sink,
    /// Has one more reference for each unhandled event.
    backlog: Arc<()>,
    /// Whether it has a snapshot and all changes since.
    is_current: bool,
}

impl Subscription {
    fn send(&self, event: ClusterEvent) -> bool {
        self.sink.call((event, self.backlog.clone()))
    }
}

#[derive(Default)]
pub(super) struct Subscriptions {
    all: BTreeMap<Upid, Subscription>,
    unsent: Vec<Change>,
    is_timer_set: bool,
}

impl Subscriptions {
    pub(super) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    fn send_changes(&mut self) {
        if self.unsent.is_empty() {
            return;
        }
        let changes = ClusterEvent::Changed(self.unsent.drain(..).collect());
        self.all.retain(|_, subscription| {
            subscription.is_current &= Arc::strong_count(&subscription.backlog) <= BACKLOG_MAX;
            !subscription.is_current || subscription.send(changes.clone())
        });
    }
}

impl Master {
    pub(crate) fn subscribe_actor(&mut self, subscriber: Upid, sink: Sink, ctx: &mut Context<Self>) {
        let subscription = Subscription { sink, backlog: Arc::default(), is_current: false };
        if !self.serves() {
            subscription.send(ClusterEvent::Standby);
        }
        self.subscriptions.all.insert(subscriber, subscription);
        self.act(ctx, |_| ());
    }

    pub(super) fn queue_change(&mut self, what: &ClusterChange, ctx: &mut Context<Self>) {
        if self.subscriptions.is_empty() {
            return;
        }
        let (cluster, time) = (&self.cluster, ctx.wall_time());
        let mut change =
            Change { time, what: what.clone(), framework: None, agent: None, is_unreachable: false };
        match what {
            ClusterChange::TaskAdded(task) | ClusterChange::TaskUpdated { task, .. } => {
                change.framework = cluster.frameworks.get(&task.framework_id).map(|it| it.info.clone());
                change.agent = cluster.agents.get(&task.agent_id).map(|it| it.info.clone());
            }
            ClusterChange::AgentLost(agent) | ClusterChange::AgentRemoved(agent) => {
                change.is_unreachable = cluster.agents.unreachable().contains_key(&agent.id);
            }
            _ => {}
        }
        self.subscriptions.unsent.push(change);
        if self.subscriptions.unsent.len() >= BATCH_SIZE {
            self.subscriptions.send_changes();
        } else if !std::mem::replace(&mut self.subscriptions.is_timer_set, true) {
            ctx.delay(BATCH_DELAY, |master, _| {
                master.subscriptions.is_timer_set = false;
                master.subscriptions.send_changes();
            });
        }
    }

    /// Sends a snapshot to the subscribers that wait for one. Call it between events, while this master may act.
    pub(super) fn send_snapshots(&mut self) {
        let is_due = |it: &Subscription| !it.is_current && Arc::strong_count(&it.backlog) <= BACKLOG_MAX / 2;
        if !self.subscriptions.all.values().any(is_due) {
            return;
        }
        self.subscriptions.send_changes();
        let leading = ClusterEvent::Leading(Arc::new(self.snapshot()));
        for subscription in self.subscriptions.all.values_mut().filter(|it| is_due(it)) {
            subscription.is_current = true;
            subscription.send(leading.clone());
        }
    }

    /// Takes a snapshot for another actor, which gets all earlier events first.
    pub(crate) fn share_snapshot(&mut self, ctx: &mut Context<Self>) -> Result<Snapshot, NotLeading> {
        self.check_lead(ctx)?;
        self.subscriptions.send_changes();
        Ok(self.snapshot())
    }

    pub(crate) fn set_fault(&mut self, fault: Fault, why: Option<String>) {
        if self.faults.own.get(&fault) != why.as_ref() {
            self.faults.own = self.faults.own.alter(|_| why, fault);
            self.version += 1;
        }
    }

    pub(crate) fn set_standby_faults(&mut self, faults: imbl::OrdMap<String, Vec<(Fault, String)>>) {
        if self.faults.standbys != faults {
            self.faults.standbys = faults;
            self.version += 1;
        }
    }

    /// See [`crate::Faults::no_space`].
    pub(crate) fn no_space(&self) -> Option<String> {
        self.faults.no_space(&self.cluster.info)
    }

    /// Returns the allocator, which runs while this master leads.
    pub(crate) fn allocator(&self) -> Option<&Pid<AllocatorProcess>> {
        self.allocator.as_ref()
    }

    pub(super) fn snapshot(&self) -> Snapshot {
        let cluster = &self.cluster;
        Snapshot {
            permissions: Permissions::default(),
            directory: cluster.directory(),
            whole: None,
            version: self.version,
            info: cluster.info.clone(),
            started: self.start_time,
            elected: self.elected,
            leading_since: self.elected.map(|_| cluster.recovery.at()),
            trusted_networks: self.setup.trusted_networks.clone(),
            cluster_name: self.setup.cluster_name.clone(),
            flags: self.setup.flags.clone(),
            allowed_roles: cluster.config.roles.clone(),
            frameworks: cluster.frameworks.registered().clone(),
            completed: cluster.frameworks.completed().clone(),
            agents: cluster.agents.registered().clone(),
            sums: *cluster.agents.sums(),
            recovered: cluster.agents.recovered().clone(),
            allocated_ids: cluster.agents.allocated_ids(),
            admin_states: cluster.agents.admin_states().clone(),
            offers: cluster.offers.clone(),
            contested: cluster.contested_agents(),
            inverse_offers: cluster.offers.inverse().clone(),
            unreachable: cluster.agents.unreachable().clone(),
            lost: cluster.agents.lost().clone(),
            duplicates: cluster.agents.duplicates().clone(),
            reports: self.reports.clone(),
            policy: cluster.policy.clone(),
            audit: self.setup.security.audit.clone(),
            masters: self.leadership.as_ref().map(|it| it.masters.clone()).unwrap_or_default(),
            faults: self.faults.clone(),
            lineage_conflicts: self.leadership.iter().flat_map(|it| it.conflicts.clone()).collect(),
            tasks: cluster.frameworks.tasks_by_state().clone(),
            n_failed: self.counted("master/tasks_failed"),
        }
    }
}
