//! What a cluster admin decides about the queue.
//!
//! 1. There is at least one partition, and exactly one is the default.
//! 2. A job names partitions, or gets the default. All its nodes are in one of them.
//! 3. A job without a time limit gets the default of its first partition, or else that partition's maximum.
//! 4. A job does not use a partition whose maximum is below its limit. A later change of a maximum does not affect it.
//! 5. The same holds for memory.
//! 6. A job is preemptible if it asks to be, or if its partitions say so. They have to agree.

use std::collections::{BTreeMap, BTreeSet};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{JobSpec, Memory, is_default};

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
    /// The memory of a job that names none, in MiB for each CPU. It is also the job's limit.
    #[serde(default, skip_serializing_if = "is_default")]
    pub default_mem_per_cpu_mib: Option<u64>,
    /// The most memory of a job on one node, in MiB.
    #[serde(default, skip_serializing_if = "is_default")]
    pub max_mem_mib: Option<u64>,
    /// Whether all its jobs are [preemptible](JobSpec::is_preemptible).
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_preemptible: bool,
    /// How long its preemptible jobs may take to stop. Defaults to [`Partition::GRACE_SECS_DEFAULT`].
    #[serde(default, skip_serializing_if = "is_default")]
    pub grace_secs: Option<u64>,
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

/// New settings of a [`Partition`]. `None` keeps a setting, and a time limit or an amount of memory of 0 removes it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[allow(missing_docs)] // See `Partition`.
pub struct PartitionUpdate {
    pub name: String,
    pub nodes: Option<BTreeSet<String>>,
    pub is_default: Option<bool>,
    pub default_time_secs: Option<u64>,
    pub max_time_secs: Option<u64>,
    #[serde(skip_serializing_if = "is_default")]
    pub default_mem_per_cpu_mib: Option<u64>,
    #[serde(skip_serializing_if = "is_default")]
    pub max_mem_mib: Option<u64>,
    #[serde(skip_serializing_if = "is_default")]
    pub is_preemptible: Option<bool>,
    #[serde(skip_serializing_if = "is_default")]
    pub grace_secs: Option<u64>,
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
    #[error(
        "Memory specification can not be satisfied: the partition {partition} allows at most {max_mib} MiB on a node"
    )]
    Memory { partition: String, max_mib: u64 },
    #[error("only some of these partitions are preemptible; name one kind, or pass --preemptible")]
    MixedPreemption,
    #[error("the grace period can be at most {} s", Partition::GRACE_SECS_MAX)]
    Grace,
    #[error("the name of a partition has 1 to {NAME_LEN_MAX} letters, digits or `-_.`")]
    Name,
    #[error("the default time or memory of a partition cannot exceed its maximum")]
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
    /// The grace period of a partition that sets none.
    pub const GRACE_SECS_DEFAULT: u64 = 30;

    /// The longest grace period. The launch that waits for it must not time out.
    pub const GRACE_SECS_MAX: u64 = 240;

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

    /// Gives a job its default partition, time limit and memory, and decides whether it is preemptible.
    ///
    /// # Errors
    /// [`PolicyError::UnknownPartition`] or [`PolicyError::MixedPreemption`].
    pub fn apply_defaults(&self, spec: &mut JobSpec) -> Result<(), PolicyError> {
        let names = &mut spec.request.partitions;
        if names.is_empty() {
            names.extend(self.partitions.iter().filter(|it| it.is_default).map(|it| it.name.clone()));
        }
        let mut seen = BTreeSet::new();
        names.retain(|name| seen.insert(name.clone()));
        let partitions = names.iter().map(|name| self.partition(name)).collect::<Result<Vec<_>, _>>()?;
        let Some(first) = partitions.first() else { return Ok(()) };
        spec.time_limit_secs = spec.time_limit_secs.or(first.default_time_secs).or(first.max_time_secs);
        if spec.request.memory.is_none() {
            spec.request.memory = partitions.iter().find_map(|partition| default_memory(partition, spec));
        }
        if !spec.preemptible && partitions.iter().any(|other| other.is_preemptible != first.is_preemptible) {
            return Err(PolicyError::MixedPreemption);
        }
        let grace_secs = first.grace_secs.unwrap_or(Partition::GRACE_SECS_DEFAULT);
        spec.grace_secs = (spec.preemptible || first.is_preemptible).then_some(grace_secs);
        Ok(())
    }

    /// Removes a job's partitions that do not allow its memory, and holds it to the maximum of the others.
    ///
    /// # Errors
    /// [`PolicyError::Memory`] if none is left.
    pub fn enforce_memory(&self, spec: &mut JobSpec) -> Result<(), PolicyError> {
        let needed_mib = spec.request.memory.as_ref().map_or(0, |memory| least_on_node(memory, spec));
        let (mut refusal, mut lowest) = (Ok(()), None);
        spec.request.partitions.retain(|name| {
            match self.partition(name).ok().and_then(|found| found.max_mem_mib) {
                Some(max_mib) if needed_mib > max_mib => {
                    refusal = Err(PolicyError::Memory { partition: name.clone(), max_mib });
                    false
                }
                Some(max_mib) => {
                    lowest = Some(max_mib.min(lowest.unwrap_or(max_mib)));
                    true
                }
                None => true,
            }
        });
        spec.request.memory_max_mib = lowest;
        if spec.request.partitions.is_empty() { refusal } else { Ok(()) }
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
        let PartitionUpdate { name, nodes, is_default, default_time_secs, max_time_secs, .. } = update;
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
            default_mem_per_cpu_mib: update
                .default_mem_per_cpu_mib
                .or(old.default_mem_per_cpu_mib)
                .filter(|mib| *mib > 0),
            max_mem_mib: update.max_mem_mib.or(old.max_mem_mib).filter(|mib| *mib > 0),
            is_preemptible: update.is_preemptible.unwrap_or(old.is_preemptible),
            grace_secs: update.grace_secs.or(old.grace_secs),
        };
        let exceeds = |default: Option<u64>, max: Option<u64>| max.is_some() && default > max;
        if exceeds(new.default_time_secs, new.max_time_secs)
            || exceeds(new.default_mem_per_cpu_mib, new.max_mem_mib)
        {
            return Err(PolicyError::DefaultAboveMaximum);
        }
        if new.grace_secs > Some(Partition::GRACE_SECS_MAX) {
            return Err(PolicyError::Grace);
        }
        self.partitions.iter_mut().for_each(|it| it.is_default &= !new.is_default);
        match self.partitions.iter_mut().find(|it| it.name == new.name) {
            Some(partition) => *partition = new,
            None => self.partitions.push(new),
        }
        Ok(())
    }
}

/// Returns the memory of a job that names none: the partition's default, or else its maximum.
fn default_memory(partition: &Partition, spec: &JobSpec) -> Option<Memory> {
    // An exclusive job gets all the memory that it may have.
    if spec.request.is_exclusive {
        return partition.max_mem_mib.map(|_| Memory::PerNode(0));
    }
    let default = partition.default_mem_per_cpu_mib.map(Memory::PerCpu);
    match partition.max_mem_mib {
        Some(max_mib) if default.as_ref().is_none_or(|memory| least_on_node(memory, spec) > max_mib) => {
            Some(Memory::PerNode(max_mib))
        }
        _ => default,
    }
}

/// Returns the MiB that a node of the job has at least, or 0 if the job takes what there is.
fn least_on_node(memory: &Memory, spec: &JobSpec) -> u64 {
    let request = &spec.request;
    let ranks = if request.tasks.is_some() { 1 } else { request.tasks_per_node.unwrap_or(1) };
    match *memory {
        Memory::PerNode(mib) => mib,
        Memory::PerCpu(mib) => {
            (mib as f64 * f64::from(ranks) * request.cpus_per_task.unwrap_or(1.0)).ceil() as u64
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_job_gets_the_default_memory_and_no_more_than_the_maximum() {
        let sizes = |update: &mut PartitionUpdate| {
            (update.default_mem_per_cpu_mib, update.max_mem_mib) = (Some(100), Some(250))
        };
        let policy = set(&Policy::default(), "main", sizes).unwrap();
        let admit = |memory, cpus| {
            let mut spec = JobSpec::default();
            (spec.request.memory, spec.request.cpus_per_task) = (memory, Some(cpus));
            policy.apply_defaults(&mut spec).and_then(|()| policy.enforce_memory(&mut spec)).ok()?;
            spec.request.memory
        };
        assert_eq!(
            [admit(None, 2.0), admit(None, 3.0)],
            [Some(Memory::PerCpu(100)), Some(Memory::PerNode(250))]
        );
        assert_eq!(
            [admit(Some(Memory::PerNode(251)), 1.0), admit(Some(Memory::PerCpu(100)), 3.0)],
            [None, None]
        );
    }

    #[test]
    fn the_job_or_all_its_partitions_make_it_preemptible() {
        let spare =
            |update: &mut PartitionUpdate| (update.is_preemptible, update.grace_secs) = (Some(true), Some(5));
        let policy = set(&Policy::default(), "spare", spare).unwrap();
        let grace = |names: &[&str], preemptible| {
            // Only the queue sets the grace period.
            let mut spec = JobSpec { preemptible, grace_secs: Some(999), ..JobSpec::default() };
            spec.request.partitions = names.iter().map(|name| (*name).to_owned()).collect();
            policy.apply_defaults(&mut spec).map(|()| spec.grace_secs)
        };
        assert_eq!(
            [grace(&[], false), grace(&[], true), grace(&["spare"], false)],
            [Ok(None), Ok(Some(30)), Ok(Some(5))]
        );
        assert_eq!(grace(&["main", "spare"], false), Err(PolicyError::MixedPreemption));
    }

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
