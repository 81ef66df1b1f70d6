//! The master's flags: name, type, default and help of each, and what their values mean.
//!
//! A new flag is a field of [`Flags`]. The command line, `--help`, the environment and `/flags` follow from it.

mod security;
mod store;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt::Display;
use std::path::PathBuf;
use std::time::Duration;

use allocator::constraints::RegexLimits;
use allocator::sorter::SorterKind;
use api::flag;
use api::hooks::Hooks;
use api::v1::{DomainInfo, WeightInfo};
use clap::{ArgAction, Parser, ValueEnum};
use detector::{HostPort, zookeeper};
use libprocess::access::{AccessPolicy, Senders};
use serde::{Serialize, Serializer};

pub use security::SecurityFlags;
pub(crate) use security::may_read;
pub use store::StoreLimits;

/// Where the registry is kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "snake_case")]
#[value(rename_all = "snake_case")]
pub enum RegistryKind {
    /// On disk, replicated to the other masters.
    ReplicatedLog,
    /// In memory: it is lost with the master.
    InMemory,
}

/// The flags of a master, with Apache's names and defaults.
#[derive(Clone, Debug, Parser, Serialize)]
#[command(rename_all = "snake_case")]
pub struct Flags {
    /// Where the registry is kept. Required unless --registry=in_memory.
    #[arg(long, value_name = "DIR")]
    pub work_dir: Option<PathBuf>,
    /// All masters of the cluster, this one included: the same list on each. Without it this master is alone.
    ///
    /// This master finds itself in the list by its port and by --hostname, --ip, --advertise_ip or the addresses that the
    /// names have on this machine. Once the group exists, `mesos masters` changes it, not this list.
    #[arg(long, value_name = "HOST:PORT,…", value_delimiter = ',', action = ArgAction::Set, value_parser = master)]
    #[serde(serialize_with = "texts")]
    pub masters: Vec<HostPort>,
    /// Where the leader announces itself for agents, frameworks and tools of Apache Mesos: zk://z1:2181,z2:2181/mesos.
    ///
    /// The masters do not need it. With an account, zk://user:password@z1:2181/mesos, only that may change the path;
    /// --zk=file:///etc/mesos/zk keeps the password out of the list of processes.
    #[arg(long, value_name = "ADDRESS")]
    pub zk: Option<zookeeper::Address>,
    /// After what time without a connection ZooKeeper forgets the leader.
    #[arg(long, value_name = "DURATION", default_value = "10secs")]
    pub zk_session_timeout: flag::Duration,
    /// Only checked: the masters find their majority by themselves, once --masters names them all.
    #[arg(long, value_name = "N")]
    pub quorum: Option<usize>,
    /// `replicated_log` keeps the registry on disk, `in_memory` loses it with the master.
    #[arg(long, value_enum, default_value_t = RegistryKind::ReplicatedLog)]
    pub registry: RegistryKind,
    /// How long reading the registry at the start may take.
    #[arg(long, value_name = "DURATION", default_value = "1mins")]
    pub registry_fetch_timeout: flag::Duration,
    /// How long one change of the registry may take.
    #[arg(long, value_name = "DURATION", default_value = "20secs")]
    pub registry_store_timeout: flag::Duration,
    /// How often old unreachable and gone agents are forgotten.
    #[arg(long, value_name = "DURATION", default_value = "15mins")]
    pub registry_gc_interval: flag::Duration,
    /// How long an unreachable or gone agent is remembered.
    #[arg(long, value_name = "DURATION", default_value = "2weeks")]
    pub registry_max_agent_age: flag::Duration,
    /// How many unreachable agents, and how many gone ones, are remembered.
    #[arg(long, default_value_t = 102_400)]
    pub registry_max_agent_count: usize,
    /// How much frameworks may keep there.
    #[command(flatten)]
    #[serde(flatten)]
    pub store_limits: StoreLimits,
    /// A name for the cluster, to be shown.
    #[arg(long, value_name = "NAME")]
    pub cluster: Option<String>,
    /// The host name that is announced; by default the IP address.
    #[arg(long, value_name = "NAME")]
    pub hostname: Option<String>,
    /// The fault domain of this master: {"fault_domain":{"region":{"name":"r"},"zone":{"name":"z"}}}.
    #[arg(long, value_name = "JSON", value_parser = domain)]
    pub domain: Option<DomainInfo>,
    /// The only roles allowed. Deprecated.
    #[arg(long, value_name = "ROLE,…", value_delimiter = ',', action = ArgAction::Set, value_parser = trimmed)]
    pub roles: Vec<String>,
    /// The allocator: `hierarchical`, also called `HierarchicalDRF`.
    #[arg(long, value_name = "NAME", default_value = "hierarchical")]
    pub allocator: String,
    /// How roles take turns: `drf` by dominant share, `random` by lot.
    #[arg(long, alias = "user_sorter", value_name = "SORTER", default_value = "drf")]
    pub role_sorter: String,
    /// How the frameworks of a role take turns; the same as --role_sorter.
    #[arg(long, value_name = "SORTER", default_value = "drf")]
    pub framework_sorter: String,
    /// After a failover with quota set, offers wait no longer than this for agents to reregister.
    #[arg(long, value_name = "DURATION", default_value = "10mins")]
    pub allocator_recovery_timeout: flag::Duration,
    /// After a failover with quota set, offers wait for this part of the agents, 0 to 1.
    #[arg(long, default_value_t = 0.8)]
    pub allocator_agent_recovery_factor: f64,
    /// A file of host names, read again every 5 s: only agents on these hosts are offered. Without it, or with `*`, all are.
    #[arg(long, value_name = "FILE")]
    pub whitelist: Option<PathBuf>,
    /// Serve the web page from this directory, to work on it: ui/assets. By default, it comes from this program.
    #[arg(long, value_name = "DIR")]
    pub webui_dir: Option<PathBuf>,
    /// Where this master's log ends up, for `/files` as `/master/log`. The log itself goes to stderr.
    #[arg(long, value_name = "FILE")]
    pub external_log_file: Option<PathBuf>,
    /// How much memory a regular expression of an offer constraint may take once compiled.
    #[arg(long, value_name = "SIZE", default_value = "4KB")]
    pub offer_constraints_re2_max_mem: flag::Bytes,
    /// How many instructions the program of such an expression may have.
    #[arg(long, default_value_t = 100)]
    pub offer_constraints_re2_max_program_size: u32,
    /// How long after one allocation over all agents the next one starts.
    #[arg(long, value_name = "DURATION", default_value = "1secs")]
    pub allocation_interval: flag::Duration,
    /// An offer holds at least one of these sets: names and amounts, `;` within a set, `|` between sets.
    #[arg(long, value_name = "RESOURCES", default_value = "cpus:0.01|mem:32")]
    pub min_allocatable_resources: String,
    /// Also offer what is left where all cpus or all memory of an agent are kept for guarantees of other roles, as Apache
    /// Mesos does. By default only frameworks that name their own least amounts are offered that.
    #[arg(long, default_value_t = false, action = ArgAction::Set)]
    pub headroom_scraps: bool,
    /// Kill tasks above their role's guarantee when another role stays below its own. By default that role waits until tasks end.
    #[arg(long, default_value_t = false, action = ArgAction::Set)]
    pub preemption: bool,
    /// How long a role stays below its guarantee before --preemption kills tasks for it.
    #[arg(long, value_name = "DURATION", default_value = "30secs")]
    pub preemption_grace: flag::Duration,
    /// Resources that do not count towards a share.
    #[arg(long, value_name = "NAME,…", value_delimiter = ',', action = ArgAction::Set, value_parser = trimmed)]
    pub fair_sharing_excluded_resource_names: Vec<String>,
    /// Offer agents with GPUs only to frameworks with the capability GPU_RESOURCES.
    #[arg(long, default_value_t = true, action = ArgAction::Set)]
    pub filter_gpu_resources: bool,
    /// Rescind offers that are not answered within this time; by default never.
    #[arg(long, value_name = "DURATION")]
    pub offer_timeout: Option<flag::Duration>,
    /// Let frameworks run tasks as root.
    #[arg(long, default_value_t = true, action = ArgAction::Set)]
    pub root_submissions: bool,
    /// How long an agent may take to answer a ping: 1secs to 15mins.
    #[arg(long, alias = "slave_ping_timeout", value_name = "DURATION", default_value = "15secs")]
    pub agent_ping_timeout: flag::Duration,
    /// How many pings in a row may go unanswered before an agent is unreachable.
    #[arg(long, alias = "max_slave_ping_timeouts", default_value_t = 5)]
    pub max_agent_ping_timeouts: u32,
    /// How many clients may follow the events of the operator API. A new one cuts off the oldest.
    #[arg(long, value_name = "N", default_value_t = 1000)]
    pub max_operator_event_stream_subscribers: usize,
    /// How long a disconnected or recovered agent may take to reregister; at least 10mins.
    #[arg(long, alias = "slave_reregister_timeout", value_name = "DURATION", default_value = "10mins")]
    pub agent_reregister_timeout: flag::Duration,
    /// Exit when a larger part of the agents than this does not reregister after a failover.
    #[arg(long, alias = "recovery_slave_removal_limit", value_name = "PERCENT%", default_value = "100%")]
    pub recovery_agent_removal_limit: String,
    /// How many agents per time may be marked unreachable, such as `10/1mins`; by default any number.
    #[arg(long, alias = "slave_removal_rate_limit", value_name = "NUMBER/DURATION")]
    pub agent_removal_rate_limit: Option<String>,
    /// Weights of roles, such as `a=2,b=0.5`, until the registry holds weights.
    #[arg(long, value_name = "ROLE=WEIGHT,…")]
    pub weights: Option<String>,
    /// Refuse agents without a fault domain.
    #[arg(long, default_value_t = false, action = ArgAction::Set)]
    pub require_agent_domain: bool,
    /// How many completed frameworks are remembered.
    #[arg(long, default_value_t = 50)]
    pub max_completed_frameworks: usize,
    /// How many completed tasks of a framework are remembered.
    #[arg(long, default_value_t = 1000)]
    pub max_completed_tasks_per_framework: usize,
    /// How many unreachable tasks of a framework are remembered.
    #[arg(long, default_value_t = 1000)]
    pub max_unreachable_tasks_per_framework: usize,
    /// Who has to prove who it is, and who may do what.
    #[command(flatten)]
    #[serde(flatten)]
    pub security: SecurityFlags,
    /// Flags of the program around the master, which `/flags` shows too.
    #[arg(skip)]
    #[serde(flatten)]
    pub others: BTreeMap<String, String>,
    /// Code of the operator that the master calls.
    #[arg(skip)]
    #[serde(skip)]
    pub hooks: Hooks,
    /// Whether it serves the lists of the web page. Their history would take a tenth of the time of a simulation.
    #[arg(skip = true)]
    #[serde(skip)]
    pub has_lists: bool,
    /// How the allocator measures shares, if not by DRF.
    #[arg(skip)]
    #[serde(skip)]
    pub measure: Option<allocator::Measure>,
}

impl Default for Flags {
    /// The flags of a command line without any.
    fn default() -> Flags {
        Flags::parse_from(["master"])
    }
}

fn master(text: &str) -> Result<HostPort, String> {
    text.trim().parse().map_err(|error: detector::InvalidHostPort| error.to_string())
}

fn domain(text: &str) -> Result<DomainInfo, String> {
    api::json::from_slice(text.as_bytes()).map_err(|error| error.to_string())
}

fn trimmed(text: &str) -> Result<String, String> {
    Ok(text.trim().to_owned())
}

fn texts<T: Display, S: Serializer>(values: &[T], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(values.iter().map(T::to_string))
}

/// A flag whose value cannot be.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`--{flag}` is {}; {expected}", if value.is_empty() { "missing".to_owned() } else { format!("`{value}`") })]
pub struct InvalidFlag {
    /// Its name.
    pub flag: &'static str,
    /// What was given.
    pub value: String,
    /// What may be given.
    pub expected: String,
}

impl Flags {
    /// The access policy for this master's nodes. Messages from untrusted machines are accepted only if both agents and drivers
    /// must authenticate, because either can have commands run.
    pub fn access_policy(&self) -> AccessPolicy {
        let security = &self.security;
        let authenticates = security.authenticate_agents && security.authenticate_frameworks;
        let names = self.masters.iter().map(|master| master.host().to_owned()).chain(self.hostname.clone());
        security.http.access.policy(if authenticates { Senders::Anyone } else { Senders::Trusted }, names)
    }

    /// Checks the values, and puts them in the form the state works with.
    pub(crate) fn rules(&self) -> Result<crate::cluster::Rules, InvalidFlag> {
        let invalid =
            |flag, value: String, expected: &str| Err(InvalidFlag { flag, value, expected: expected.into() });
        if self.work_dir.is_none() && self.registry == RegistryKind::ReplicatedLog {
            return invalid(
                "work_dir",
                String::new(),
                "the registry needs a directory, or `--registry=in_memory`",
            );
        }
        if let Some(quorum) = self.quorum.filter(|quorum| *quorum > self.masters.len().max(1)) {
            // Apache's masters find each other in ZooKeeper. Here, each of them would lead a cluster of its own.
            let expected = "name all masters, for example with `--masters=m1:5050,m2:5050,m3:5050`";
            return invalid("quorum", quorum.to_string(), expected);
        }
        let ping = self.agent_ping_timeout;
        if !(Duration::from_secs(1)..=Duration::from_secs(15 * 60)).contains(&*ping) {
            return invalid("agent_ping_timeout", ping.to_string(), "it is from 1secs to 15mins");
        }
        if self.max_agent_ping_timeouts == 0 {
            return invalid("max_agent_ping_timeouts", "0".into(), "it is at least 1");
        }
        if *self.agent_reregister_timeout < Duration::from_secs(600) {
            return invalid(
                "agent_reregister_timeout",
                self.agent_reregister_timeout.to_string(),
                "it is at least 10mins",
            );
        }
        if self.offer_timeout.is_some_and(|it| it.is_zero()) {
            return invalid("offer_timeout", "0ns".into(), "it is longer than nothing");
        }
        for role in &self.roles {
            if let Err(error) = api::roles::validate(role) {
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
            let per = api::duration::parse(per.trim()).ok().filter(|per| !per.is_zero())?;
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
                return invalid("weights", self.weights.clone().unwrap_or_default(), &expected);
            }
        };
        Ok(crate::cluster::Rules {
            agent_removal_limit,
            weights,
            acls: None,
            hooks: self.hooks.clone(),
            authenticate_agents: self.security.authenticate_agents,
            authenticate_drivers: self.security.authenticate_frameworks,
            roles: (!self.roles.is_empty()).then(|| self.roles.clone()),
            root_submissions: self.root_submissions,
            offer_timeout: self.offer_timeout.map(|it| *it),
            agent_reregister_timeout: *self.agent_reregister_timeout,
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

    /// Checks the values that concern the allocator, and puts them in its words.
    pub(crate) fn allocator(&self) -> Result<allocator::Options, InvalidFlag> {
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
            let expected = format!("it has to be that of `--role_sorter`, `{}`", self.role_sorter);
            return Err(invalid("framework_sorter", &self.framework_sorter, &expected));
        }
        let factor = self.allocator_agent_recovery_factor;
        if !(0.0..=1.0).contains(&factor) {
            let expected = "it is a part of all agents, from 0 to 1";
            return Err(invalid("allocator_agent_recovery_factor", &factor.to_string(), expected));
        }
        let least = &self.min_allocatable_resources;
        let fault_domain = self.domain.as_ref().and_then(|domain| domain.fault_domain.as_ref());
        Ok(allocator::Options {
            allocation_interval: *self.allocation_interval,
            min_allocatable_resources: allocator::parse_min_allocatable_resources(least)
                .map_err(|error| invalid("min_allocatable_resources", least, &error.to_string()))?,
            fair_sharing_excluded_resource_names: self
                .fair_sharing_excluded_resource_names
                .iter()
                .cloned()
                .collect(),
            filter_gpu_resources: self.filter_gpu_resources,
            headroom_scraps: self.headroom_scraps,
            sorter: roles,
            measure: self.measure.clone(),
            region: fault_domain.map(|domain| domain.region.name.clone()),
            recovery_timeout: *self.allocator_recovery_timeout,
            agent_recovery_factor: factor,
        })
    }
}

/// Reads `role=weight,role=weight`; the error says what would be right.
fn weights(text: &str, allowed: &[String]) -> Result<Vec<WeightInfo>, String> {
    let mut weights: Vec<WeightInfo> = Vec::new();
    for one in text.split(',').map(str::trim).filter(|one| !one.is_empty()) {
        let (role, weight) =
            one.split_once('=').ok_or("it is a list of roles with their weights, such as `a=2,b=0.5`")?;
        let role = role.trim();
        api::roles::validate(role).map_err(|error| error.to_string())?;
        if !allowed.is_empty() && role != "*" && !allowed.iter().any(|it| it == role) {
            return Err(format!("role `{role}` is not among `--roles`"));
        }
        let weight = weight.trim().parse().ok().filter(|weight: &f64| weight.is_finite() && *weight > 0.0);
        let weight = weight.ok_or_else(|| format!("the weight of `{role}` is a number above zero"))?;
        if weights.iter().any(|other| other.role() == role) {
            return Err(format!("role `{role}` has one weight, not two"));
        }
        weights.push(WeightInfo { role: Some(role.to_owned()), weight });
    }
    Ok(weights)
}
