//! A service with its instances.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::agents::Search;
use super::crash_history::CrashHistory;
use super::crashes::Crashes;
use super::global::Coverage;
use super::ids::{AgentId, InstanceId};
use super::overcommit::Established;
use super::residency::DataLoss;
use super::restart::Exits;
use super::rollout::Rollout;
use super::spec::Spec;
use super::timetable::Timetable;
use super::{Instance, Timestamp};
use crate::spec::{PathId, ServiceSpec};

/// A service: the versions that it runs, and its instances.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ManagedService {
    pub(crate) stack: PathId,
    /// The versions that are in use, as instances are launched from them. The last is the latest spec. The history is in the stack.
    pub(super) versions: BTreeMap<Timestamp, Arc<ServiceSpec>>,
    /// The latest spec as the client wrote it, if its image has added to it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    unpinned: Option<Arc<ServiceSpec>>,
    /// The template of each version.
    pub(super) template_ids: BTreeMap<Timestamp, Timestamp>,
    /// The first version, which may no longer be kept.
    pub(crate) created: Timestamp,
    /// The wall-clock time of the latest change. Its version may be later.
    pub(crate) changed_at: Timestamp,
    /// Set when the service is deleted, while its instances are being killed.
    pub(crate) is_being_deleted: bool,
    pub(crate) status: Status,
    #[serde(skip)]
    pub(super) coverage: Coverage,
    #[serde(skip)]
    pub(super) search: Option<Search>,
    /// The IDs of the agents whose drains stop an instance with volumes, until the service has all its instances again.
    #[serde(skip)]
    pub(super) drained_agents: BTreeSet<AgentId>,
    /// Instances by ID. Each is persisted as a separate entry.
    #[serde(skip)]
    pub(crate) instances: BTreeMap<InstanceId, Instance>,
    #[serde(skip)]
    pub(crate) delay: LaunchBackoff,
    #[serde(skip)]
    pub(crate) last_failure: Option<TaskFailure>,
    /// How many instances have failed since the scheduler started.
    #[serde(skip)]
    pub(super) n_failures: u64,
    #[serde(skip)]
    pub(super) crashes: Option<Crashes>,
    /// The number of instances waiting for offers.
    #[serde(skip)]
    pub(crate) to_launch: usize,
    /// How many of `to_launch` get the last healthy version.
    #[serde(skip)]
    pub(super) to_restore: usize,
    #[serde(skip)]
    pub(super) restore_delay: LaunchBackoff,
    #[serde(skip)]
    pub(crate) queue: OfferStats,
}

/// How far a service has got with its specs. Clients change the specs, and the scheduler changes this.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Status {
    /// Whether the service has moved to any of its specs. Until then it wants no instances.
    pub(super) is_started: bool,
    /// The version that instances currently converge to. It lags behind the latest until the service may move.
    pub(crate) target: Timestamp,
    /// The current target instance count.
    pub(crate) wanted: usize,
    /// The template that instances must have; all others are replaced. It is identified by the version
    /// that introduced it, or by the version of a restart.
    pub(crate) template_id: Timestamp,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) data_loss: Option<DataLoss>,
    pub(super) rollout: Rollout,
    /// The number of stable instances. It does not drop when instances die during an upgrade, so that they are restored.
    pub(super) capacity: usize,
    /// Stored only with other changes. The instances that have run restore it.
    #[serde(default, skip_serializing_if = "Established::is_empty")]
    pub(super) established: Established,
    /// Assigned when the service joins a stack.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) virtual_ip: Option<super::addresses::VirtualIp>,
    /// The instance count that the target version asks for, if `wanted` is derived from it: see `restart`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) requested: Option<usize>,
    #[serde(default, skip_serializing_if = "Exits::is_empty")]
    pub(super) exits: Exits,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) schedule: Option<Timetable>,
    #[serde(default, skip_serializing_if = "CrashHistory::is_empty")]
    pub(crate) crash_history: CrashHistory,
}

/// The launch backoff after failures.
///
/// It cannot use `libprocess::Backoff`, which always doubles: each spec has its own factor.
#[derive(Debug, Clone, Default)]
pub(crate) struct LaunchBackoff {
    pub(crate) until: Timestamp,
    /// The current backoff in milliseconds.
    pub(crate) length: u64,
}

/// The most recent task failure.
#[derive(Debug, Clone)]
pub(crate) struct TaskFailure {
    pub(crate) host: String,
    pub(crate) message: String,
    pub(crate) state: String,
    pub(crate) task_id: String,
    pub(crate) timestamp: Timestamp,
    pub(crate) version: Timestamp,
    pub(crate) agent_id: AgentId,
}

/// Offer statistics for a service that is in the launch queue.
#[derive(Debug, Clone, Default)]
pub(crate) struct OfferStats {
    pub(crate) since: Option<Timestamp>,
    pub(crate) processed: usize,
    pub(crate) unused: usize,
    /// The number of unused offers per reason.
    pub(crate) reasons: BTreeMap<super::Mismatch, usize>,
    pub(crate) last_unused_at: Option<Timestamp>,
    pub(crate) last_used_at: Option<Timestamp>,
    /// The last rejected offer from each agent, with the reason and the time.
    pub(crate) rejected: BTreeMap<AgentId, (Arc<mesos_api::v1::Offer>, super::Mismatch, Timestamp)>,
}

impl ManagedService {
    pub(super) fn new(id: &PathId, stack: PathId, spec: &Spec, version: Timestamp) -> ManagedService {
        ManagedService {
            stack,
            versions: [(version, spec.effective(id))].into(),
            unpinned: None,
            template_ids: [(version, spec.template_id)].into(),
            created: version,
            changed_at: version,
            is_being_deleted: false,
            coverage: Coverage::default(),
            search: None,
            drained_agents: BTreeSet::new(),
            instances: BTreeMap::new(),
            delay: LaunchBackoff::default(),
            last_failure: None,
            n_failures: 0,
            crashes: None,
            to_launch: 0,
            to_restore: 0,
            restore_delay: LaunchBackoff::default(),
            queue: OfferStats::default(),
            status: Status { target: version, template_id: spec.template_id, ..Status::default() },
        }
    }

    pub(crate) fn latest(&self) -> Timestamp {
        self.versions.last_key_value().map_or(self.status.target, |(version, _)| *version)
    }

    /// Returns the latest spec, as the client wrote it.
    pub(crate) fn latest_spec(&self) -> &Arc<ServiceSpec> {
        self.unpinned.as_ref().or(self.versions.values().next_back()).expect("a service has a version")
    }

    /// Returns whether the service runs to completion once for each template.
    pub(crate) fn is_once(&self) -> bool {
        self.target_spec().mode.is_once()
    }

    /// Returns the spec that instances currently converge to.
    pub(crate) fn target_spec(&self) -> &Arc<ServiceSpec> {
        self.versions.get(&self.status.target).unwrap_or_else(|| self.latest_spec())
    }

    /// Returns the spec that `instance` was launched with.
    pub(crate) fn spec_of(&self, instance: &Instance) -> &Arc<ServiceSpec> {
        self.versions.get(&instance.version).unwrap_or_else(|| self.target_spec())
    }

    /// Returns whether volumes tie `instance` to its agent.
    pub(super) fn has_volumes(&self, instance: &Instance) -> bool {
        !instance.volumes.is_empty() || self.spec_of(instance).template.has_named_volumes()
    }

    /// Returns the template of the latest version.
    pub(crate) fn latest_template_id(&self) -> Timestamp {
        self.template_ids.get(&self.latest()).copied().unwrap_or(self.status.template_id)
    }

    /// Sets the latest spec, and forgets the versions that are no longer in use.
    pub(super) fn add_version(&mut self, id: &PathId, spec: &Spec, version: Timestamp) {
        self.template_ids.insert(version, spec.template_id);
        self.versions.insert(version, spec.effective(id));
        self.unpinned = spec.image.as_ref().map(|_| spec.written.clone());
        let launched = self.instances.values().map(|it| it.version);
        let used: BTreeSet<_> =
            launched.chain([version, self.status.target]).chain(self.last_healthy()).collect();
        self.versions.retain(|version, _| used.contains(version));
        self.template_ids.retain(|version, _| used.contains(version));
    }

    /// Returns the [`Instance::sequence`] of the next launch.
    pub(super) fn next_sequence(&self) -> u64 {
        self.instances.values().map(|it| it.sequence).max().unwrap_or(0) + 1
    }

    /// Increases the launch backoff after an instance has failed or finished. Outdated instances have a backoff of their
    /// own, so that neither version of an upgrade delays the other.
    pub(crate) fn record_failure(&mut self, instance_id: &InstanceId, now: Timestamp) {
        let backoff = self.target_spec().template.restart.backoff;
        let [initial_ms, max_ms] =
            [backoff.initial_seconds, backoff.max_seconds].map(|it| it.saturating_mul(1000));
        let is_outdated =
            self.instances.get(instance_id).is_some_and(|it| it.template_id != self.status.template_id);
        let has_policy = self.target_spec().update.rollout.is_some();
        let delay = if is_outdated { &mut self.restore_delay } else { &mut self.delay };
        // If each of 20 instances counted, the third attempt and the rollback would take minutes.
        if has_policy && now < delay.until {
            return;
        }
        // Reset the backoff if nothing has failed for long enough.
        let since = delay.until.0.saturating_add(delay.length).saturating_add(max_ms);
        let next = if delay.length == 0 || now.0 > since {
            initial_ms
        } else {
            (delay.length as f64 * backoff.factor) as u64
        };
        delay.length = next.min(max_ms.max(initial_ms));
        delay.until = Timestamp(now.0.saturating_add(delay.length));
    }
}
