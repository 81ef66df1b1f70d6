//! An app with its instances.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::agents::Search;
use super::crashes::Crashes;
use super::global::Coverage;
use super::residency::DataLoss;
use super::restart::Exits;
use super::rollout::Rollout;
use super::{Instance, Timestamp};
use crate::definition::App;
use crate::definition::extensions::process::SHIPPED_BYTES_MAX;
use crate::responses::ScheduleStatus;

/// The number of definition versions retained.
const VERSIONS: usize = 25;
/// Fewer versions are retained if their shipped files exceed this size, because they are all in one store entry.
const SHIPPED_HISTORY_BYTES: usize = 5 * SHIPPED_BYTES_MAX;

/// An app: its persisted versions and its runtime state.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ManagedService {
    /// Definitions by version time. The last one is the desired definition.
    #[serde(serialize_with = "write_versions", deserialize_with = "read_versions")]
    pub(crate) versions: Versions,
    /// The version that instances currently converge to. It lags behind the latest until a deployment reaches
    /// this service.
    pub(crate) enforced: Timestamp,
    /// The current target instance count.
    pub(crate) wanted: usize,
    /// The configuration that instances must have; all others are replaced. It is identified by the version
    /// that introduced it, or by the version of a restart.
    pub(crate) config: Timestamp,
    /// The configuration of each version.
    pub(super) configs: BTreeMap<Timestamp, Timestamp>,
    /// The first version, which may have been evicted from `versions`.
    pub(super) created: Timestamp,
    /// The wall-clock time of the latest change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) changed_at: Option<Timestamp>,
    /// Set when the service is deleted, while its instances are being killed.
    #[serde(default)]
    pub(crate) is_being_deleted: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) data_loss: Option<DataLoss>,
    #[serde(default)]
    pub(super) rollout: Rollout,
    /// The number of stable instances. It does not drop when instances die during an upgrade, so that they are restored.
    #[serde(default)]
    pub(super) capacity: usize,
    /// Assigned when the service joins a stack.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) virtual_ip: Option<super::addresses::VirtualIp>,
    /// The instance count that the latest deployment asked for, if `wanted` is derived from it: see `restart`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) requested: Option<usize>,
    #[serde(default, skip_serializing_if = "Exits::is_empty")]
    pub(super) exits: Exits,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) schedule: Option<ScheduleStatus>,
    #[serde(skip)]
    pub(super) coverage: Coverage,
    #[serde(skip)]
    pub(super) search: Option<Search>,
    /// The IDs of the agents whose drains stop an instance with volumes, until the service has all its instances again.
    #[serde(skip)]
    pub(super) drained_agents: BTreeSet<String>,
    /// Instances by ID. Each is persisted as a separate entry.
    #[serde(skip)]
    pub(crate) instances: BTreeMap<String, Instance>,
    #[serde(skip)]
    pub(crate) delay: LaunchBackoff,
    #[serde(skip)]
    pub(crate) last_failure: Option<TaskFailure>,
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

type Versions = BTreeMap<Timestamp, Arc<App>>;

fn write_versions<S: Serializer>(versions: &Versions, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_map(versions.iter().map(|(version, service)| (version, &**service)))
}

fn read_versions<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Versions, D::Error> {
    let versions: BTreeMap<Timestamp, App> = Deserialize::deserialize(deserializer)?;
    Ok(versions.into_iter().map(|(version, service)| (version, Arc::new(service))).collect())
}

/// The launch backoff after failures.
///
/// It cannot use `libprocess::Backoff`, which always doubles: Marathon's API lets each app set its `backoffFactor`.
#[derive(Debug, Clone, Default)]
pub(crate) struct LaunchBackoff {
    pub(crate) until: Timestamp,
    /// The current backoff in milliseconds.
    pub(crate) length: u64,
}

/// The most recent task failure, reported as `lastTaskFailure`.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct TaskFailure {
    pub(crate) app_id: String,
    pub(crate) host: String,
    pub(crate) message: String,
    pub(crate) state: String,
    pub(crate) task_id: String,
    pub(crate) timestamp: Timestamp,
    pub(crate) version: Timestamp,
    pub(crate) slave_id: String,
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
    pub(crate) rejected: BTreeMap<String, (Arc<mesos_api::v1::Offer>, super::Mismatch, Timestamp)>,
}

impl ManagedService {
    pub(crate) fn new(service: App, version: Timestamp) -> ManagedService {
        ManagedService {
            versions: [(version, Arc::new(service))].into(),
            enforced: version,
            wanted: 0,
            config: version,
            configs: [(version, version)].into(),
            created: version,
            changed_at: None,
            is_being_deleted: false,
            data_loss: None,
            virtual_ip: None,
            requested: None,
            exits: Exits::default(),
            schedule: None,
            coverage: Coverage::default(),
            search: None,
            drained_agents: BTreeSet::new(),
            rollout: Rollout::default(),
            instances: BTreeMap::new(),
            delay: LaunchBackoff::default(),
            last_failure: None,
            crashes: None,
            to_launch: 0,
            to_restore: 0,
            restore_delay: LaunchBackoff::default(),
            capacity: 0,
            queue: OfferStats::default(),
        }
    }

    pub(crate) fn latest(&self) -> Timestamp {
        self.versions.last_key_value().map_or(self.enforced, |(version, _)| *version)
    }

    /// Returns when the definition last changed. The version may be later: see `Services::next_version`.
    pub(crate) fn changed_at(&self) -> Timestamp {
        self.changed_at.unwrap_or_else(|| self.latest())
    }

    /// Returns the latest definition.
    pub(crate) fn service(&self) -> &Arc<App> {
        self.versions.last_key_value().map(|(_, service)| service).expect("a service has a version")
    }

    /// Returns the latest definition, unless the app is being deleted.
    pub(crate) fn app(&self) -> Option<&App> {
        Some(&**self.service()).filter(|_| !self.is_being_deleted)
    }

    /// Returns the definition that instances currently converge to.
    pub(crate) fn enforced(&self) -> &Arc<App> {
        self.versions.get(&self.enforced).unwrap_or_else(|| self.service())
    }

    /// Returns the definition that `instance` was launched with.
    pub(crate) fn of(&self, instance: &Instance) -> &Arc<App> {
        self.versions.get(&instance.version).unwrap_or_else(|| self.enforced())
    }

    /// Returns whether volumes tie `instance` to its agent.
    pub(super) fn has_volumes(&self, instance: &Instance) -> bool {
        !instance.volumes.is_empty() || self.of(instance).has_named_volumes()
    }

    /// Returns the configuration of an earlier version that differs from `service` only in instance count.
    /// Rolling back to it keeps its instances.
    pub(crate) fn config_of(&self, service: &App) -> Option<Timestamp> {
        let same = self.versions.iter().rev().find(|(_, other)| other.has_same_config(service));
        same.and_then(|(version, _)| self.configs.get(version).copied())
    }

    /// Returns the configuration of the latest version.
    pub(crate) fn latest_config(&self) -> Timestamp {
        self.configs.get(&self.latest()).copied().unwrap_or(self.config)
    }

    pub(crate) fn add_version(&mut self, service: App, version: Timestamp, config: Timestamp) {
        self.configs.insert(version, config);
        self.versions.insert(version, Arc::new(service));
        let shipped =
            |all: &Versions| all.values().map(|it| it.extensions.process.shipped_bytes()).sum::<usize>();
        while self.versions.len() > VERSIONS || shipped(&self.versions) > SHIPPED_HISTORY_BYTES {
            let needed = [Some(self.enforced), self.last_healthy()];
            let oldest = self.versions.keys().copied().find(|version| !needed.contains(&Some(*version)));
            oldest.and_then(|version| self.versions.remove(&version));
            self.configs.retain(|version, _| self.versions.contains_key(version));
            self.rollout.healthy.retain(|version| self.versions.contains_key(version));
        }
    }

    /// Returns whether the service was created after `time`.
    pub(crate) fn is_younger_than(&self, time: Timestamp) -> bool {
        self.created > time
    }

    /// Returns the version that was current at `time`, or `None` if the service is younger or that version
    /// was evicted.
    pub(crate) fn at(&self, time: Timestamp) -> Option<&Arc<App>> {
        self.versions.range(..=time).next_back().map(|(_, service)| service)
    }

    /// Returns the [`Instance::sequence`] of the next launch.
    pub(super) fn next_sequence(&self) -> u64 {
        self.instances.values().map(|it| it.sequence).max().unwrap_or(0) + 1
    }

    /// Increases the launch backoff after an instance has failed or finished. Outdated instances have a backoff of their
    /// own, so that neither version of an upgrade delays the other.
    pub(crate) fn record_failure(&mut self, instance_id: &str, now: Timestamp) {
        let delays = self.enforced().backoff_policy();
        let is_outdated = self.instances.get(instance_id).is_some_and(|it| it.config != self.config);
        let has_policy = self.enforced().extensions.update.is_some();
        let delay = if is_outdated { &mut self.restore_delay } else { &mut self.delay };
        // Marathon counts every instance. With 20 instances, the third attempt and the rollback would take minutes.
        if has_policy && now < delay.until {
            return;
        }
        // Reset the backoff if nothing has failed for long enough.
        let since = delay.until.0.saturating_add(delay.length).saturating_add(delays.max_ms);
        let next = if delay.length == 0 || now.0 > since {
            delays.initial_ms
        } else {
            (delay.length as f64 * delays.factor) as u64
        };
        delay.length = next.min(delays.max_ms.max(delays.initial_ms));
        delay.until = Timestamp(now.0.saturating_add(delay.length));
    }
}
