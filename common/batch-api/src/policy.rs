//! What a cluster admin decides about the queue.
//!
//! 1. There is at least one partition, and exactly one is the default.
//! 2. A job names partitions, or gets the default. All its nodes are in one of them.
//! 3. A job without a time limit gets the default of its first partition, or else that partition's maximum.
//! 4. A job does not use a partition whose maximum is below its limit. A later change of a maximum does not affect it.

use std::collections::{BTreeMap, BTreeSet};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::JobSpec;

const PARTITIONS_MAX: usize = 64;
const NAME_LEN_MAX: usize = 64;
/// The bound on the nodes of a partition, and on the users with a limit.
const LIST_MAX: usize = 10_000;

/// The partitions and limits of the queue.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "QueuePolicy")]
pub struct Policy {
    /// In the order of their creation.
    pub partitions: Vec<Partition>,
    /// By [user](crate::Owner::name). The entry [`Policy::ANY_USER`] applies to each user without another.
    pub user_limits: BTreeMap<String, UserLimit>,
    /// How many CPUs the jobs without GPUs leave for each GPU of a node. Only a job that could otherwise never run takes them.
    pub cpus_per_gpu: u32,
    /// By team, how many bytes its shipped files may take on each master. See [`Policy::file_limit`].
    pub file_limits: BTreeMap<String, u64>,
}

/// A named set of nodes, as in slurm.conf(5).
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Partition {
    /// Letters, digits and `-_.`.
    pub name: String,
    /// Hostnames. Empty stands for all nodes.
    pub nodes: BTreeSet<String>,
    /// Whether it has the jobs that name no partition.
    pub is_default: bool,
    /// The time limit of a job that has none.
    pub default_time_secs: Option<u64>,
    /// The highest time limit.
    pub max_time_secs: Option<u64>,
}

/// The most that the running jobs of one user hold together, in all teams. `None` is unlimited.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[allow(missing_docs)] // The fields are counts.
pub struct UserLimit {
    pub cpus: Option<u32>,
    pub gpus: Option<u32>,
}

/// A change of the [`Policy`]. Each is idempotent.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum PolicyChange {
    /// Creates or changes a partition.
    SetPartition(PartitionUpdate),
    /// Removes a partition that no active job names.
    RemovePartition(String),
    /// Replaces a user's limit. `None` removes it.
    SetUserLimit(String, Option<UserLimit>),
    /// See [`Policy::cpus_per_gpu`].
    SetCpusPerGpu(u32),
    /// Sets a team's entry in [`Policy::file_limits`].
    SetFileLimit(String, u64),
}

/// New settings of a [`Partition`]. `None` keeps a setting, and a time of 0 removes it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[allow(missing_docs)] // See `Partition`.
pub struct PartitionUpdate {
    pub name: String,
    pub nodes: Option<BTreeSet<String>>,
    pub is_default: Option<bool>,
    pub default_time_secs: Option<u64>,
    pub max_time_secs: Option<u64>,
}

/// A job or a change contradicts the [`Policy`].
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
#[allow(missing_docs)] // The messages document the variants.
pub enum PolicyError {
    // Tools look for Slurm's words.
    #[error("Invalid partition name specified: `{:.64}`; the partitions are {known}", name.escape_debug().to_string())]
    UnknownPartition { name: String, known: String },
    #[error("Requested time limit is invalid: the partition {partition} allows at most {} minutes", max_secs.div_ceil(60))]
    TimeLimit { partition: String, max_secs: u64 },
    #[error("the name of a partition has 1 to {NAME_LEN_MAX} letters, digits or `-_.`")]
    Name,
    #[error("the default time of a partition cannot exceed its maximum time")]
    DefaultAboveMaximum,
    #[error("{0} is the default partition; first make another partition the default")]
    NoDefault(String),
    #[error(
        "there can be {PARTITIONS_MAX} partitions with {LIST_MAX} nodes each, and limits for {LIST_MAX} users"
    )]
    TooMany,
}

impl Default for Policy {
    fn default() -> Policy {
        let main = Partition { name: "main".to_owned(), is_default: true, ..Partition::default() };
        Policy {
            partitions: vec![main],
            user_limits: BTreeMap::new(),
            cpus_per_gpu: 1,
            file_limits: BTreeMap::new(),
        }
    }
}

impl Partition {
    /// Returns whether the node with this hostname is in the partition.
    pub fn contains(&self, host: &str) -> bool {
        self.nodes.is_empty() || self.nodes.contains(host)
    }
}

impl Policy {
    /// See [`Policy::user_limits`].
    pub const ANY_USER: &str = "*";
    /// The limit for the shipped files of a team without another, in bytes.
    pub const FILE_LIMIT_DEFAULT: u64 = 10 << 30;

    /// Looks up a partition.
    ///
    /// # Errors
    /// [`PolicyError::UnknownPartition`].
    pub fn partition(&self, name: &str) -> Result<&Partition, PolicyError> {
        self.partitions.iter().find(|it| it.name == name).ok_or_else(|| {
            let known = Vec::from_iter(self.partitions.iter().map(|it| it.name.as_str())).join(", ");
            PolicyError::UnknownPartition { name: name.to_owned(), known }
        })
    }

    /// Returns the names of the partitions that have a node.
    pub fn partitions_of<'a>(&'a self, host: &'a str) -> impl Iterator<Item = &'a str> {
        self.partitions.iter().filter(|it| it.contains(host)).map(|it| it.name.as_str())
    }

    /// Returns the limit that applies to a user.
    pub fn limit_of(&self, user: &str) -> UserLimit {
        self.user_limits.get(user).or(self.user_limits.get(Policy::ANY_USER)).copied().unwrap_or_default()
    }

    /// Returns how many bytes the shipped files of a team may take.
    pub fn file_limit(&self, team: &str) -> u64 {
        self.file_limits.get(team).copied().unwrap_or(Policy::FILE_LIMIT_DEFAULT)
    }

    /// Gives a job its default partition and time limit.
    ///
    /// # Errors
    /// [`PolicyError::UnknownPartition`].
    pub fn apply_defaults(&self, spec: &mut JobSpec) -> Result<(), PolicyError> {
        let names = &mut spec.request.partitions;
        if names.is_empty() {
            names.extend(self.partitions.iter().filter(|it| it.is_default).map(|it| it.name.clone()));
        }
        let mut seen = BTreeSet::new();
        names.retain(|name| seen.insert(name.clone()));
        let partitions = names.iter().map(|name| self.partition(name)).collect::<Result<Vec<_>, _>>()?;
        let default = partitions.first().and_then(|it| it.default_time_secs.or(it.max_time_secs));
        spec.time_limit_secs = spec.time_limit_secs.or(default);
        Ok(())
    }

    /// Removes a job's partitions that do not allow its time limit.
    ///
    /// # Errors
    /// [`PolicyError::TimeLimit`] if none is left.
    pub fn enforce_time_limit(&self, spec: &mut JobSpec) -> Result<(), PolicyError> {
        let (secs, mut refusal) = (spec.time_limit_secs.unwrap_or(u64::MAX), Ok(()));
        spec.request.partitions.retain(|name| {
            let exceeded =
                self.partition(name).ok().and_then(|it| it.max_time_secs).filter(|max| secs > *max);
            if let Some(max_secs) = exceeded {
                refusal = Err(PolicyError::TimeLimit { partition: name.clone(), max_secs });
            }
            exceeded.is_none()
        });
        if spec.request.partitions.is_empty() { refusal } else { Ok(()) }
    }

    /// Returns the policy after a change.
    ///
    /// # Errors
    /// If the result would be invalid.
    pub fn changed(mut self, change: PolicyChange) -> Result<Policy, PolicyError> {
        let default = self.partitions.iter().find(|it| it.is_default).map(|it| it.name.clone());
        match change {
            PolicyChange::SetPartition(update) => self.set_partition(update)?,
            PolicyChange::RemovePartition(name) => self.partitions.retain(|it| it.name != name),
            PolicyChange::SetUserLimit(user, Some(limit)) => _ = self.user_limits.insert(user, limit),
            PolicyChange::SetUserLimit(user, None) => _ = self.user_limits.remove(&user),
            PolicyChange::SetCpusPerGpu(cpus) => self.cpus_per_gpu = cpus,
            PolicyChange::SetFileLimit(team, n_bytes) => _ = self.file_limits.insert(team, n_bytes),
        }
        self.file_limits.retain(|_, n_bytes| *n_bytes != Policy::FILE_LIMIT_DEFAULT);
        let lengths = self
            .partitions
            .iter()
            .map(|it| it.nodes.len())
            .chain([self.user_limits.len(), self.file_limits.len()]);
        if !self.partitions.iter().any(|it| it.is_default) {
            Err(PolicyError::NoDefault(default.unwrap_or_default()))
        } else if self.partitions.len() > PARTITIONS_MAX || lengths.max() > Some(LIST_MAX) {
            Err(PolicyError::TooMany)
        } else {
            Ok(self)
        }
    }

    fn set_partition(&mut self, update: PartitionUpdate) -> Result<(), PolicyError> {
        let PartitionUpdate { name, nodes, is_default, default_time_secs, max_time_secs } = update;
        let is_allowed = |it: char| it.is_ascii_alphanumeric() || "-_.".contains(it);
        if !(1..=NAME_LEN_MAX).contains(&name.len()) || !name.chars().all(is_allowed) {
            return Err(PolicyError::Name);
        }
        let old = self.partition(&name).cloned().unwrap_or_default();
        let new = Partition {
            name,
            nodes: nodes.unwrap_or(old.nodes),
            is_default: is_default.unwrap_or(old.is_default),
            default_time_secs: default_time_secs.or(old.default_time_secs).filter(|it| *it > 0),
            max_time_secs: max_time_secs.or(old.max_time_secs).filter(|it| *it > 0),
        };
        if new.max_time_secs.is_some_and(|max| new.default_time_secs > Some(max)) {
            return Err(PolicyError::DefaultAboveMaximum);
        }
        self.partitions.iter_mut().for_each(|it| it.is_default &= !new.is_default);
        match self.partitions.iter_mut().find(|it| it.name == new.name) {
            Some(partition) => *partition = new,
            None => self.partitions.push(new),
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(policy: &Policy, name: &str, edit: impl Fn(&mut PartitionUpdate)) -> Result<Policy, PolicyError> {
        let mut update = PartitionUpdate { name: name.to_owned(), ..PartitionUpdate::default() };
        edit(&mut update);
        policy.clone().changed(PolicyChange::SetPartition(update))
    }

    #[test]
    fn exactly_one_partition_is_the_default() {
        let policy = set(&Policy::default(), "gpu", |it| it.is_default = Some(true)).unwrap();
        assert_eq!(Vec::from_iter(policy.partitions.iter().map(|it| it.is_default)), [false, true]);
        let no_default = Err(PolicyError::NoDefault("gpu".to_owned()));
        assert_eq!(set(&policy, "gpu", |it| it.is_default = Some(false)), no_default);
        assert_eq!(policy.changed(PolicyChange::RemovePartition("gpu".to_owned())), no_default);
    }

    #[test]
    fn a_job_keeps_the_partitions_that_allow_its_time_limit() {
        let policy = set(&Policy::default(), "short", |it| it.max_time_secs = Some(60)).unwrap();
        let admit = |names: &[&str], time_limit_secs| {
            let mut spec = JobSpec { time_limit_secs, ..JobSpec::default() };
            spec.request.partitions = names.iter().map(|it| (*it).to_owned()).collect();
            policy.apply_defaults(&mut spec).and_then(|()| policy.enforce_time_limit(&mut spec)).ok()?;
            Some((spec.request.partitions.join(","), spec.time_limit_secs))
        };
        assert_eq!(admit(&[], None), Some(("main".to_owned(), None)));
        assert_eq!(admit(&["short", "main"], None), Some(("short,main".to_owned(), Some(60))));
        assert_eq!(admit(&["short", "main"], Some(61)), Some(("main".to_owned(), Some(61))));
        assert_eq!([admit(&["short"], Some(61)), admit(&["main", "none"], None)], [None, None]);
    }
}
