//! The master's flags and their validation.
//!
//! To add a flag, add a field to [`Flags`]. The command line, `--help`, the environment variables and
//! `/flags` are derived from it.

mod backup;
mod security;
mod shown;
mod store;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt::Display;
use std::path::PathBuf;
use std::time::Duration;

pub use backup::BackupFlags;
use clap::{ArgAction, Parser, ValueEnum};
use libprocess::access::{AccessPolicy, PeerIdentity, Senders};
use mesos_allocator::constraints::RegexLimits;
use mesos_allocator::sorter::SorterKind;
use mesos_allocator::{FairSharing, SharedPolicy};
use mesos_api::flag;
use mesos_api::hooks::Hooks;
use mesos_api::v1::{DomainInfo, WeightInfo};
use mesos_detector::{HostPort, zookeeper};
pub use security::SecurityFlags;
pub(crate) use security::may_read;
use serde::{Serialize, Serializer};
pub use store::StoreLimits;

/// A healthy agent can take this long to find a restarted master: its detector retries every 5 s.
const MIN_RECOVERY_TIMEOUT: Duration = Duration::from_secs(6);
/// A restarted agent answers pings while it recovers its containers. Shorter ping timeouts do not speed that up.
const MIN_RESTART_TIMEOUT: Duration = Duration::from_secs(75);

/// Why the value of `--weights` is invalid.
#[derive(Debug, thiserror::Error)]
enum WeightsError {
    #[error("it is a list of roles with their weights, such as `a=2,b=0.5`")]
    Syntax,
    #[error("role `{role}` is not among `--roles`")]
    RoleNotAllowed { role: String },
    #[error("the weight of `{role}` is a number above zero")]
    InvalidWeight { role: String },
    #[error("role `{role}` has more than one weight")]
    DuplicateRole { role: String },
    #[error(transparent)]
    InvalidRole(#[from] mesos_api::roles::RoleError),
}

/// The storage backend of the registry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "snake_case")]
#[value(rename_all = "snake_case")]
pub enum RegistryKind {
    /// On disk, replicated to the other masters.
    ReplicatedLog,
    /// In memory; lost when the master exits.
    InMemory,
}

/// The master's flags, with the names and defaults of Apache Mesos.
#[derive(Clone, Debug, Parser, Serialize)]
#[command(rename_all = "snake_case")]
pub struct Flags {
    /// Directory for the registry. Required unless --registry=in_memory.
    #[arg(long, value_name = "DIR")]
    pub work_dir: Option<PathBuf>,
    /// All masters of the cluster, including this one. Use the same list on every master. By default, the
    /// master runs standalone.
    ///
    /// A master identifies itself in the list by its port and by --hostname, --ip, --advertise_ip, or a name
    /// that resolves to a local address. The list only bootstraps the group; change membership later with
    /// `mesos admin masters`.
    #[arg(long, value_name = "HOST:PORT,…", value_delimiter = ',', action = ArgAction::Set, value_parser = master)]
    #[serde(serialize_with = "texts")]
    pub masters: Vec<HostPort>,
    /// Announce the leader in ZooKeeper for Apache Mesos agents, frameworks and tools, for example
    /// zk://z1:2181,z2:2181/mesos.
    ///
    /// Leader election does not use ZooKeeper. With credentials (zk://user:password@z1:2181/mesos), only that
    /// user may modify the path. Use --zk=file:///etc/mesos/zk to keep the password out of the process list.
    #[arg(long, value_name = "ADDRESS")]
    pub zk: Option<zookeeper::Address>,
    /// ZooKeeper session timeout, after which the leader's announcement expires.
    #[arg(long, value_name = "DURATION", default_value = "10secs")]
    pub zk_session_timeout: flag::Duration,
    /// Accepted for compatibility and only validated. The quorum is a majority of --masters.
    #[arg(long, value_name = "N")]
    pub quorum: Option<usize>,
    /// Registry storage: `replicated_log` persists it on disk, `in_memory` loses it when the master exits.
    #[arg(long, value_enum, default_value_t = RegistryKind::ReplicatedLog)]
    pub registry: RegistryKind,
    /// Timeout for reading the registry during recovery.
    #[arg(long, value_name = "DURATION", default_value = "1mins")]
    pub registry_fetch_timeout: flag::Duration,
    /// Timeout for one registry write.
    #[arg(long, value_name = "DURATION", default_value = "20secs")]
    pub registry_store_timeout: flag::Duration,
    /// Interval for pruning old unreachable and gone agents from the registry.
    #[arg(long, value_name = "DURATION", default_value = "15mins")]
    pub registry_gc_interval: flag::Duration,
    /// Maximum time to keep an unreachable or gone agent in the registry. A gone agent is kept for at least a minute.
    #[arg(long, value_name = "DURATION", default_value = "2weeks")]
    pub registry_max_agent_age: flag::Duration,
    /// Maximum number of unreachable agents, and of gone agents, to keep in the registry.
    #[arg(long, default_value_t = 102_400)]
    pub registry_max_agent_count: usize,
    /// Limits of the key-value store for frameworks.
    #[command(flatten)]
    #[serde(flatten)]
    pub store_limits: StoreLimits,
    /// Scheduled backups.
    #[command(flatten)]
    #[serde(flatten)]
    pub backups: BackupFlags,
    /// Display name of the cluster.
    #[arg(long, value_name = "NAME")]
    pub cluster: Option<String>,
    /// Hostname to advertise. Defaults to the IP address, or to this machine's name in a certificate that has no address.
    #[arg(long, value_name = "NAME")]
    pub hostname: Option<String>,
    /// The fault domain of this master: {"fault_domain":{"region":{"name":"r"},"zone":{"name":"z"}}}.
    #[arg(long, value_name = "JSON", value_parser = domain)]
    pub domain: Option<DomainInfo>,
    /// Allow only these roles. Deprecated.
    #[arg(long, value_name = "ROLE,…", value_delimiter = ',', action = ArgAction::Set, value_parser = trimmed)]
    pub roles: Vec<String>,
    /// The allocator: `hierarchical`, also called `HierarchicalDRF`.
    #[arg(long, value_name = "NAME", default_value = "hierarchical")]
    pub allocator: String,
    /// Who is offered resources first: `priority` (the role with the highest priority, then by dominant resource fairness) or `drf`
    /// (priorities are refused and ignored).
    #[arg(long, value_name = "POLICY", default_value = "priority")]
    pub allocation_policy: String,
    /// Sorter for roles: `drf` (dominant resource fairness) or `random`.
    #[arg(long, alias = "user_sorter", value_name = "SORTER", default_value = "drf")]
    pub role_sorter: String,
    /// Sorter for the frameworks within a role. Must match --role_sorter.
    #[arg(long, value_name = "SORTER", default_value = "drf")]
    pub framework_sorter: String,
    /// Maximum time to pause offers after a failover while agents reregister. Applies only if quota is set.
    /// Defaults to --agent_reregister_timeout.
    #[arg(long, value_name = "DURATION")]
    pub allocator_recovery_timeout: Option<flag::Duration>,
    /// Fraction of agents (0 to 1) that must reregister after a failover before offers resume. Applies only
    /// if quota is set.
    #[arg(long, default_value_t = 0.8)]
    pub allocator_agent_recovery_factor: f64,
    /// Offer only agents on the hosts listed in this file, which is reloaded every 5 s. By default, or with
    /// `*`, all agents are offered.
    #[arg(long, value_name = "FILE")]
    pub whitelist: Option<PathBuf>,
    /// Serve the web UI from this directory (such as master/ui/assets) instead of the built-in copy, for
    /// development.
    #[arg(long, value_name = "DIR")]
    pub webui_dir: Option<PathBuf>,
    /// Path of this master's log file, to serve in `/files` as `/master/log`. The master itself logs to
    /// stderr.
    #[arg(long, value_name = "FILE")]
    pub external_log_file: Option<PathBuf>,
    /// Maximum memory for one compiled regular expression in an offer constraint.
    #[arg(long, value_name = "SIZE", default_value = "4KB")]
    pub offer_constraints_re2_max_mem: flag::Bytes,
    /// Maximum number of instructions in one compiled regular expression in an offer constraint.
    #[arg(long, default_value_t = 100)]
    pub offer_constraints_re2_max_program_size: u32,
    /// Time between allocation cycles over all agents.
    #[arg(long, value_name = "DURATION", default_value = "1secs")]
    pub allocation_interval: flag::Duration,
    /// Minimum resources of an offer, which must contain at least one of these sets. Separate resources with
    /// `;` and sets with `|`.
    #[arg(long, value_name = "RESOURCES", default_value = "cpus:0.01|mem:32")]
    pub min_allocatable_resources: String,
    /// Send offers that contain no CPUs or no memory, as Apache Mesos does.
    ///
    /// Such offers arise when an agent's CPUs or memory are withheld to satisfy the quota guarantees of other roles. By
    /// default, they go only to frameworks that set their own minimum offer size.
    #[arg(long, default_value_t = false, action = ArgAction::Set)]
    pub headroom_scraps: bool,
    /// Kill tasks of roles above their guarantee when another role stays below its guarantee. By default,
    /// that role waits for tasks to finish.
    #[arg(long, default_value_t = false, action = ArgAction::Set)]
    pub preemption: bool,
    /// How long a role must stay below its guarantee before --preemption kills tasks for it.
    #[arg(long, value_name = "DURATION", default_value = "30secs")]
    pub preemption_grace: flag::Duration,
    /// Resources to exclude from fair share calculations.
    #[arg(long, value_name = "NAME,…", value_delimiter = ',', action = ArgAction::Set, value_parser = trimmed)]
    pub fair_sharing_excluded_resource_names: Vec<String>,
    /// Offer agents with GPUs only to frameworks with the capability GPU_RESOURCES.
    #[arg(long, default_value_t = true, action = ArgAction::Set)]
    pub filter_gpu_resources: bool,
    /// Rescind offers that are not answered within this time. By default, only offers to the frameworks of team
    /// members expire, after 10secs.
    #[arg(long, value_name = "DURATION")]
    pub offer_timeout: Option<flag::Duration>,
    /// Let frameworks run tasks as root.
    #[arg(long, default_value_t = true, action = ArgAction::Set)]
    pub root_submissions: bool,
    /// Timeout for an agent to answer a ping, from 1secs to 15mins.
    #[arg(long, alias = "slave_ping_timeout", value_name = "DURATION", default_value = "15secs")]
    pub agent_ping_timeout: flag::Duration,
    /// Number of consecutive missed pings after which an agent is marked unreachable.
    #[arg(long, alias = "max_slave_ping_timeouts", default_value_t = 5)]
    pub max_agent_ping_timeouts: u32,
    /// Maximum number of operator API event subscribers. At the limit, a new subscriber disconnects the
    /// oldest.
    #[arg(long, value_name = "N", default_value_t = 1000)]
    pub max_operator_event_stream_subscribers: usize,
    /// Timeout for an agent to reregister after a failover or a disconnection, at least 6secs. Defaults to
    /// --agent_ping_timeout times --max_agent_ping_timeouts.
    #[arg(long, alias = "slave_reregister_timeout", value_name = "DURATION")]
    pub agent_reregister_timeout: Option<flag::Duration>,
    /// While more than this percentage of agents is missing after a failover, mark none unreachable, and exit
    /// after 10mins.
    #[arg(long, alias = "recovery_slave_removal_limit", value_name = "PERCENT%", default_value = "100%")]
    pub recovery_agent_removal_limit: String,
    /// Maximum rate at which agents are marked unreachable, such as `10/1mins`. Unlimited by default.
    #[arg(long, alias = "slave_removal_rate_limit", value_name = "NUMBER/DURATION")]
    pub agent_removal_rate_limit: Option<String>,
    /// Initial role weights, such as `a=2,b=0.5`. Ignored once the registry holds weights.
    #[arg(long, value_name = "ROLE=WEIGHT,…")]
    pub weights: Option<String>,
    /// Refuse agents without a fault domain.
    #[arg(long, default_value_t = false, action = ArgAction::Set)]
    pub require_agent_domain: bool,
    /// Maximum number of completed frameworks to keep in memory.
    #[arg(long, default_value_t = 50)]
    pub max_completed_frameworks: usize,
    /// Maximum number of completed tasks to keep in memory per framework.
    #[arg(long, default_value_t = 1000)]
    pub max_completed_tasks_per_framework: usize,
    /// Maximum number of unreachable tasks to keep in memory per framework.
    #[arg(long, default_value_t = 1000)]
    pub max_unreachable_tasks_per_framework: usize,
    /// Publish about 60 metrics for each framework, for at most 1,000 frameworks.
    #[arg(long, default_value_t = true, action = ArgAction::Set)]
    pub publish_per_framework_metrics: bool,
    /// Authentication and authorization settings.
    #[command(flatten)]
    #[serde(flatten)]
    pub security: SecurityFlags,
    /// Flags of the embedding program, also shown in `/flags`.
    #[arg(skip)]
    #[serde(flatten)]
    pub others: BTreeMap<String, String>,
    /// Whether this master has belonged to a cluster. With an empty registry, it then waits to be added, and creates no new cluster.
    #[arg(skip)]
    #[serde(skip)]
    pub has_joined: bool,
    /// Custom hooks that the master calls.
    #[arg(skip)]
    #[serde(skip)]
    pub hooks: Hooks,
    /// Whether to serve the web UI's list views. Recording their history would take a tenth of a simulation's
    /// run time.
    #[arg(skip = true)]
    #[serde(skip)]
    pub has_lists: bool,
    /// A custom allocation policy, in place of `--allocation_policy`.
    #[arg(skip)]
    #[serde(skip)]
    pub policy: Option<SharedPolicy>,
}

impl Default for Flags {
    /// Returns the flags of an empty command line.
    fn default() -> Flags {
        Flags::parse_from(["master"])
    }
}

fn master(text: &str) -> Result<HostPort, mesos_detector::InvalidHostPort> {
    text.trim().parse()
}

fn domain(text: &str) -> Result<DomainInfo, mesos_api::json::JsonError> {
    mesos_api::json::from_slice(text.as_bytes())
}

fn trimmed(text: &str) -> Result<String, !> {
    Ok(text.trim().to_owned())
}

fn texts<T: Display, S: Serializer>(values: &[T], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(values.iter().map(T::to_string))
}

/// An invalid or missing flag value.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`--{flag}` is {}; {expected}", if value.is_empty() { "missing".to_owned() } else { format!("`{value}`") })]
pub struct InvalidFlag {
    /// The flag name, without leading dashes.
    pub flag: &'static str,
    /// The value given. Empty if the flag is missing.
    pub value: String,
    /// A description of the valid values.
    pub expected: String,
}

impl Flags {
    /// Returns the access policy for this master's nodes. Messages from untrusted hosts are accepted only if
    /// both agents and drivers must authenticate, because either can cause commands to run.
    pub fn access_policy(&self) -> AccessPolicy {
        let security = &self.security;
        let authenticates = security.authenticate_agents && security.authenticate_frameworks;
        let names = self.masters.iter().map(|master| master.host().to_owned()).chain(self.hostname.clone());
        let senders = if authenticates { Senders::Anyone } else { Senders::Trusted };
        AccessPolicy {
            peer_identity: PeerIdentity::AliasForClients,
            ..security.http.access_policy(senders, names)
        }
    }

    /// Returns `--agent_reregister_timeout`. The default is the total ping timeout, and at least `min`.
    fn reregister_timeout(&self, min: Duration) -> Duration {
        let total_ping_timeout = self.agent_ping_timeout.saturating_mul(self.max_agent_ping_timeouts);
        self.agent_reregister_timeout.map_or(total_ping_timeout.max(min), |it| *it)
    }

    /// Validates the flags and converts them to the state machine's configuration.
    pub(crate) fn cluster_config(&self) -> Result<crate::cluster::ClusterConfig, InvalidFlag> {
        let invalid =
            |flag, value: String, expected: &str| Err(InvalidFlag { flag, value, expected: expected.into() });
        if self.work_dir.is_none() && self.registry == RegistryKind::ReplicatedLog {
            return invalid(
                "work_dir",
                String::new(),
                "the registry needs a directory, or `--registry=in_memory`",
            );
        }
        if *self.backups.backup_interval < Duration::from_secs(1) {
            let value = mesos_api::duration::format(*self.backups.backup_interval);
            return invalid("backup_interval", value, "expected at least 1secs");
        }
        if let Some(quorum) = self.quorum.filter(|quorum| *quorum > self.masters.len().max(1)) {
            // Apache Mesos masters discover each other through ZooKeeper. Here, without `--masters`, each
            // would lead a separate cluster.
            let expected = "name all masters, for example with `--masters=m1:5050,m2:5050,m3:5050`";
            return invalid("quorum", quorum.to_string(), expected);
        }
        let ping = self.agent_ping_timeout;
        if !(Duration::from_secs(1)..=Duration::from_mins(15)).contains(&*ping) {
            return invalid("agent_ping_timeout", ping.to_string(), "it is from 1secs to 15mins");
        }
        if self.max_agent_ping_timeouts == 0 {
            return invalid("max_agent_ping_timeouts", "0".into(), "it is at least 1");
        }
        if let Some(timeout) = self.agent_reregister_timeout.filter(|it| **it < MIN_RECOVERY_TIMEOUT) {
            return invalid("agent_reregister_timeout", timeout.to_string(), "it is at least 6secs");
        }
        let periods = [
            ("allocation_interval", Some(self.allocation_interval)),
            ("offer_timeout", self.offer_timeout),
            ("registry_gc_interval", Some(self.registry_gc_interval)),
        ];
        if let Some((name, _)) = periods.iter().find(|(_, period)| period.is_some_and(|it| it.is_zero())) {
            return invalid(name, "0ns".into(), "it must be greater than zero");
        }
        for role in &self.roles {
            if let Err(error) = mesos_api::roles::validate(role) {
                return invalid("roles", role.clone(), &error.to_string());
            }
        }
        let limit = &self.recovery_agent_removal_limit;
        let percentage = limit.strip_suffix('%').and_then(|number| number.parse::<f64>().ok());
        let Some(percentage) = percentage.filter(|it| (0.0..=100.0).contains(it)) else {
            return invalid(
                "recovery_agent_removal_limit",
                limit.clone(),
                "it is a percentage from 0% to 100%",
            );
        };
        let rate = |text: &str| {
            let (agents, per) = text.split_once('/')?;
            let agents = agents.trim().parse().ok().filter(|agents: &u32| *agents > 0)?;
            let per = mesos_api::duration::parse(per.trim()).ok().filter(|per| !per.is_zero())?;
            Some((agents, per))
        };
        let agent_removal_limit = match &self.agent_removal_rate_limit {
            None => None,
            Some(text) => match rate(text) {
                Some(limit) => Some(limit),
                None => {
                    let expected = "it is a number of agents per time, such as `10/1mins`";
                    return invalid("agent_removal_rate_limit", text.clone(), expected);
                }
            },
        };
        let weights = match self.weights.as_deref().map(|text| weights(text, &self.roles)) {
            None => Vec::new(),
            Some(Ok(weights)) => weights,
            Some(Err(expected)) => {
                return invalid("weights", self.weights.clone().unwrap_or_default(), &expected.to_string());
            }
        };
        Ok(crate::cluster::ClusterConfig {
            agent_removal_limit,
            weights,
            has_priorities: (self.policy.is_some() || self.allocation_policy == "priority")
                && self.role_sorter == "drf",
            acls: None,
            managed: self.security.http.managed.clone(),
            hooks: self.hooks.clone(),
            authenticate_agents: self.security.authenticate_agents,
            node_certificates: self.security.http.managed.is_some(),
            authenticate_drivers: self.security.authenticate_frameworks,
            roles: (!self.roles.is_empty()).then(|| self.roles.clone()),
            has_audit_log: false,
            root_submissions: self.root_submissions,
            offer_timeout: self.offer_timeout.map(|it| *it),
            agent_reregister_timeout: self.reregister_timeout(MIN_RESTART_TIMEOUT),
            recovery_timeout: self.reregister_timeout(MIN_RECOVERY_TIMEOUT),
            total_ping_timeout: *ping * self.max_agent_ping_timeouts,
            max_completed_frameworks: self.max_completed_frameworks,
            max_completed_tasks: self.max_completed_tasks_per_framework,
            max_unreachable_tasks: self.max_unreachable_tasks_per_framework,
            require_agent_domain: self.require_agent_domain,
            registry_max_agent_age: *self.registry_max_agent_age,
            registry_max_agent_count: self.registry_max_agent_count,
            recovery_agent_removal_limit: percentage / 100.0,
            regex: RegexLimits {
                bytes: usize::try_from(*self.offer_constraints_re2_max_mem).unwrap_or(usize::MAX),
                instructions: usize::try_from(self.offer_constraints_re2_max_program_size)
                    .unwrap_or(usize::MAX),
            },
        })
    }

    /// Validates the allocator flags and converts them to allocator options.
    pub(crate) fn allocator(&self) -> Result<mesos_allocator::Options, InvalidFlag> {
        let invalid = |flag, value: &str, expected: &str| InvalidFlag {
            flag,
            value: value.to_owned(),
            expected: expected.to_owned(),
        };
        if !matches!(self.allocator.as_str(), "hierarchical" | "HierarchicalDRF") {
            let expected = "the allocator here is `hierarchical`, also called `HierarchicalDRF`";
            return Err(invalid("allocator", &self.allocator, expected));
        }
        let sorter = |flag, value: &str| match value {
            "drf" => Ok(SorterKind::Drf),
            "random" => Ok(SorterKind::Random),
            _ => Err(invalid(flag, value, "it is `drf` or `random`")),
        };
        let roles = sorter("role_sorter", &self.role_sorter)?;
        if sorter("framework_sorter", &self.framework_sorter)? != roles {
            let expected = format!("it must match `--role_sorter`, `{}`", self.role_sorter);
            return Err(invalid("framework_sorter", &self.framework_sorter, &expected));
        }
        let built_in = match self.allocation_policy.as_str() {
            "priority" => None,
            "drf" => Some(SharedPolicy(std::sync::Arc::new(FairSharing))),
            other => return Err(invalid("allocation_policy", other, "it is `priority` or `drf`")),
        };
        if roles == SorterKind::Random && self.policy.is_some() {
            return Err(invalid(
                "role_sorter",
                &self.role_sorter,
                "this program has its own allocation policy, which needs `drf`",
            ));
        }
        let factor = self.allocator_agent_recovery_factor;
        if !(0.0..=1.0).contains(&factor) {
            let expected = "it must be a fraction from 0 to 1";
            return Err(invalid("allocator_agent_recovery_factor", &factor.to_string(), expected));
        }
        let least = &self.min_allocatable_resources;
        let fault_domain = self.domain.as_ref().and_then(|domain| domain.fault_domain.as_ref());
        Ok(mesos_allocator::Options {
            allocation_interval: *self.allocation_interval,
            min_allocatable_resources: mesos_allocator::parse_min_allocatable_resources(least)
                .map_err(|error| invalid("min_allocatable_resources", least, &error.to_string()))?,
            fair_sharing_excluded_resource_names: self
                .fair_sharing_excluded_resource_names
                .iter()
                .cloned()
                .collect(),
            filter_gpu_resources: self.filter_gpu_resources,
            headroom_scraps: self.headroom_scraps,
            sorter: roles,
            policy: self.policy.clone().or(built_in),
            region: fault_domain.map(|domain| domain.region.name.clone()),
            recovery_timeout: self
                .allocator_recovery_timeout
                .map_or(self.reregister_timeout(MIN_RECOVERY_TIMEOUT), |it| *it),
            agent_recovery_factor: factor,
        })
    }
}

/// Parses `role=weight,role=weight`. The error describes the expected format.
fn weights(text: &str, allowed: &[String]) -> Result<Vec<WeightInfo>, WeightsError> {
    let mut weights: Vec<WeightInfo> = Vec::new();
    for one in text.split(',').map(str::trim).filter(|one| !one.is_empty()) {
        let (role, weight) = one.split_once('=').ok_or(WeightsError::Syntax)?;
        let role = role.trim();
        mesos_api::roles::validate(role)?;
        if !allowed.is_empty() && role != "*" && !allowed.iter().any(|it| it == role) {
            return Err(WeightsError::RoleNotAllowed { role: role.to_string() });
        }
        let weight = weight.trim().parse().ok().filter(|weight: &f64| weight.is_finite() && *weight > 0.0);
        let weight = weight.ok_or_else(|| WeightsError::InvalidWeight { role: role.to_string() })?;
        if weights.iter().any(|other| other.role() == role) {
            return Err(WeightsError::DuplicateRole { role: role.to_string() });
        }
        weights.push(WeightInfo { role: Some(role.to_owned()), weight });
    }
    Ok(weights)
}
