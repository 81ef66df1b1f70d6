//! An app or pod with its instances.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::replace::Counts;
use super::{Instance, Moment};
use crate::services::definition::{App, Service};

/// How many versions of a definition are kept.
const VERSIONS: usize = 25;
/// How many ended instances of a pod are remembered.
const TERMINATIONS: usize = 10;

/// An app or pod, as it is stored.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Managed {
    /// By time. The last one is what the user wants.
    #[serde(serialize_with = "write_versions", deserialize_with = "read_versions")]
    pub(crate) versions: Versions,
    /// The version that its instances are kept to. While a deployment has not come to this service yet, that is an earlier one.
    pub(crate) enforced: Moment,
    /// How many instances are kept now.
    pub(crate) wanted: usize,
    /// The configuration that instances should have; all others are replaced. It is named by the version that had it first, or
    /// by a restart.
    pub(crate) config: Moment,
    /// The configuration of each version.
    configs: BTreeMap<Moment, Moment>,
    /// Its first version, which may have been dropped from `versions`. Older releases did not store it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    created: Option<Moment>,
    /// Set when the service is deleted, and its instances end.
    #[serde(default)]
    pub(crate) is_leaving: bool,
    /// By their ids. Stored one by one.
    #[serde(skip)]
    pub(crate) instances: BTreeMap<String, Instance>,
    #[serde(skip)]
    pub(crate) delay: Delay,
    #[serde(skip)]
    pub(crate) last_failure: Option<Failure>,
    /// The last instances that have ended, for the status of pods.
    #[serde(skip)]
    pub(crate) terminated: VecDeque<(Instance, Moment)>,
    /// How many instances to launch as soon as offers come.
    #[serde(skip)]
    pub(crate) to_launch: usize,
    #[serde(skip)]
    pub(crate) queue: Queue,
}

type Versions = BTreeMap<Moment, Arc<Service>>;

fn write_versions<S: Serializer>(versions: &Versions, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_map(versions.iter().map(|(version, service)| (version, &**service)))
}

fn read_versions<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Versions, D::Error> {
    let versions: BTreeMap<Moment, Service> = Deserialize::deserialize(deserializer)?;
    Ok(versions.into_iter().map(|(version, service)| (version, Arc::new(service))).collect())
}

/// After failures the next launch waits.
#[derive(Debug, Clone, Default)]
pub(crate) struct Delay {
    pub(crate) until: Moment,
    /// In milliseconds.
    pub(crate) length: u64,
}

/// The last instance that failed.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Failure {
    pub(crate) app_id: String,
    pub(crate) host: String,
    pub(crate) message: String,
    pub(crate) state: String,
    pub(crate) task_id: String,
    pub(crate) timestamp: Moment,
    pub(crate) version: Moment,
    pub(crate) slave_id: String,
}

/// What happened to offers while instances wait for them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Queue {
    pub(crate) since: Option<Moment>,
    pub(crate) processed: usize,
    pub(crate) unused: usize,
    /// How many were unused for which reason.
    pub(crate) reasons: BTreeMap<super::Mismatch, usize>,
    pub(crate) last_unused_at: Option<Moment>,
    pub(crate) last_used_at: Option<Moment>,
    /// The last offer of each agent that did not fit, and why.
    pub(crate) rejected: BTreeMap<String, (Arc<api::v1::Offer>, super::Mismatch, Moment)>,
}

impl Managed {
    pub(crate) fn new(service: Service, version: Moment) -> Managed {
        Managed {
            versions: [(version, Arc::new(service))].into(),
            enforced: version,
            wanted: 0,
            config: version,
            configs: [(version, version)].into(),
            created: Some(version),
            is_leaving: false,
            instances: BTreeMap::new(),
            delay: Delay::default(),
            last_failure: None,
            terminated: VecDeque::new(),
            to_launch: 0,
            queue: Queue::default(),
        }
    }

    pub(crate) fn latest(&self) -> Moment {
        self.versions.last_key_value().map_or(self.enforced, |(version, _)| *version)
    }

    /// What the user wants.
    pub(crate) fn service(&self) -> &Arc<Service> {
        self.versions.last_key_value().map(|(_, service)| service).expect("a service has a version")
    }

    /// The same, if it is an app that is not deleted.
    pub(crate) fn app(&self) -> Option<&App> {
        self.service().as_app().filter(|_| !self.is_leaving)
    }

    /// What its instances are kept to.
    pub(crate) fn enforced(&self) -> &Arc<Service> {
        self.versions.get(&self.enforced).unwrap_or_else(|| self.service())
    }

    /// What an instance was launched with.
    pub(crate) fn of(&self, instance: &Instance) -> &Arc<Service> {
        self.versions.get(&instance.version).unwrap_or_else(|| self.enforced())
    }

    /// The configuration of a definition, if an earlier version had the same: going back to that one keeps its instances.
    pub(crate) fn config_of(&self, service: &Service) -> Option<Moment> {
        let same = self.versions.iter().rev().find(|(_, other)| other.differs_only_in_instances(service));
        same.and_then(|(version, _)| self.configs.get(version).copied())
    }

    /// The configuration of the last version.
    pub(crate) fn latest_config(&self) -> Moment {
        self.configs.get(&self.latest()).copied().unwrap_or(self.config)
    }

    pub(crate) fn add_version(&mut self, service: Service, version: Moment, config: Moment) {
        self.configs.insert(version, config);
        self.versions.insert(version, Arc::new(service));
        while self.versions.len() > VERSIONS {
            let oldest = self.versions.keys().copied().find(|version| *version != self.enforced);
            oldest.and_then(|version| self.versions.remove(&version));
            self.configs.retain(|version, _| self.versions.contains_key(version));
        }
    }

    /// Whether it is certain that the service was created after this time.
    pub(crate) fn is_younger_than(&self, time: Moment) -> bool {
        let first_kept = self.versions.keys().next().copied().filter(|_| self.versions.len() < VERSIONS);
        self.created.or(first_kept).is_some_and(|created| created > time)
    }

    /// The last version that was there at this time. `None` if the service is younger, or that version was dropped.
    pub(crate) fn at(&self, time: Moment) -> Option<&Arc<Service>> {
        self.versions.range(..=time).next_back().map(|(_, service)| service)
    }

    pub(crate) fn counts(&self) -> Counts {
        let is_gated = self.enforced().as_app().is_some_and(|app| !app.readiness_checks.is_empty());
        let mut counts = Counts::default();
        for instance in self.instances.values() {
            let is_healthy = instance.is_healthy();
            let count = match instance.phase {
                super::Phase::Leaving(_) => &mut counts.leaving,
                super::Phase::Inactive(_) | super::Phase::Waiting => continue,
                _ if instance.config != self.config => match instance.counts_as_healthy() {
                    true => &mut counts.old,
                    false if instance.is_checked() && instance.awaits_check => &mut counts.old_unknown,
                    false => &mut counts.old_unhealthy,
                },
                _ if is_healthy && (!is_gated || instance.is_ready) => &mut counts.new,
                _ => &mut counts.new_waiting,
            };
            *count += 1;
        }
        counts
    }

    /// Whether it is as it should be.
    pub(crate) fn is_settled(&self) -> bool {
        let counts = self.counts();
        counts.are_done(self.wanted) && counts.new == self.wanted
    }

    /// Up to so many instances for which `may` is true, in the order in which they should end.
    pub(crate) fn select(&self, n: usize, may: impl Fn(&Instance) -> bool) -> Vec<String> {
        if n == 0 {
            return Vec::new();
        }
        let may_end = |it: &&Instance| !it.is_leaving() && !it.is_waiting() && may(it);
        let mut instances: Vec<_> = self.instances.values().filter(may_end).collect();
        let is_youngest_first = self.enforced().is_youngest_first();
        instances.sort_by_key(|it| {
            let age = if is_youngest_first { u64::MAX - it.staged_at.0 } else { it.staged_at.0 };
            (it.is_healthy(), age, it.id.clone())
        });
        instances.into_iter().take(n).map(|it| it.id.clone()).collect()
    }

    /// An instance has failed or finished: the next launch waits longer.
    pub(crate) fn note_failure(&mut self, now: Moment) {
        let delays = self.enforced().delays();
        // When nothing failed for long enough, it begins anew.
        let since = self.delay.until.0.saturating_add(self.delay.length).saturating_add(delays.most_ms);
        let next = if self.delay.length == 0 || now.0 > since {
            delays.first_ms
        } else {
            (self.delay.length as f64 * delays.factor) as u64
        };
        self.delay.length = next.min(delays.most_ms.max(delays.first_ms));
        self.delay.until = Moment(now.0.saturating_add(self.delay.length));
    }

    pub(crate) fn note_end(&mut self, instance: Instance, now: Moment) {
        if self.service().is_pod() {
            self.terminated.push_front((instance, now));
            self.terminated.truncate(TERMINATIONS);
        }
    }
}
