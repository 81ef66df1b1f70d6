//! Cluster-wide totals and their recent history.

use std::collections::BTreeMap;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// The body of `/views/summary`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Summary {
    /// Cluster name, from the master's `--cluster` flag.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster: Option<String>,
    /// `HOST:PORT` of the leading master.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub leader: Option<String>,
    /// When the leader was elected, in Unix seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub elected: Option<f64>,
    /// `HOST:PORT` of every master.
    pub masters: Vec<String>,
    /// The master's `--trusted_networks`, in CIDR notation.
    pub trusted_networks: Vec<String>,
    /// Number of rows in `/views/problems`.
    pub problems: usize,
    /// Whether the leader is so new that it may not report all problems yet. This lasts at most 15 seconds.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub settling: bool,
    /// Number of registered and recovering agents.
    pub agents: usize,
    /// Number of unreachable agents.
    pub unreachable_agents: usize,
    /// Number of active and unreachable tasks.
    pub tasks: usize,
    /// Number of frameworks, without completed ones.
    pub frameworks: usize,
    /// Number of known roles.
    pub roles: usize,
    /// Number of outstanding offers.
    pub offers: usize,
    /// Number of machines in the maintenance schedule.
    pub machines: usize,
    /// Number of tasks per state. A JSON object; deserializing sorts it by name.
    #[serde(serialize_with = "pairs_to_map", deserialize_with = "map_to_pairs")]
    pub states: Vec<(String, usize)>,
    /// Usage of the standard resources.
    pub resources: ClusterUsage,
}

/// Usage of each standard resource, summed over the registered agents.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct ClusterUsage {
    /// In CPUs.
    pub cpus: ResourceUsage,
    /// In megabytes.
    pub mem: ResourceUsage,
    /// In megabytes.
    pub disk: ResourceUsage,
    /// In GPUs.
    pub gpus: ResourceUsage,
}

impl ClusterUsage {
    /// Returns `cpus`, `mem`, `disk` and `gpus`, in this order, each with its name.
    pub fn by_name(&self) -> [(&'static str, &ResourceUsage); 4] {
        [("cpus", &self.cpus), ("mem", &self.mem), ("disk", &self.disk), ("gpus", &self.gpus)]
    }
}

/// Cluster-wide usage of one resource.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct ResourceUsage {
    /// Capacity.
    pub total: f64,
    /// Amount allocated to tasks and executors.
    pub used: f64,
    /// Amount in outstanding offers.
    pub offered: f64,
    /// Largest free amount on a single active agent. Absent if nothing is free.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub largest: Option<f64>,
    /// Hostname of the agent that has `largest`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub on: Option<String>,
    /// ID of the agent that has `largest`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub on_id: Option<String>,
}

/// The body of `/views/history`: time series of equal length for the last 15 minutes, oldest sample first.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct History {
    /// Seconds between samples.
    pub interval: u64,
    /// Time of the last sample, in Unix seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub until: Option<f64>,
    /// Allocated fraction of CPUs, from 0 to 1.
    pub cpus: Vec<f64>,
    /// Allocated fraction of memory, from 0 to 1.
    pub mem: Vec<f64>,
    /// Allocated fraction of disk, from 0 to 1.
    pub disk: Vec<f64>,
    /// Allocated fraction of GPUs, from 0 to 1.
    pub gpus: Vec<f64>,
    /// Number of running tasks.
    pub running: Vec<usize>,
    /// Number of staging and starting tasks.
    pub staging: Vec<usize>,
    /// Number of unreachable tasks.
    pub unreachable: Vec<usize>,
    /// Number of tasks that failed in the minute before each sample.
    pub failed_per_minute: Vec<i64>,
}

fn pairs_to_map<S: Serializer>(pairs: &[(String, usize)], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_map(pairs.iter().map(|(name, count)| (name, count)))
}

fn map_to_pairs<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<(String, usize)>, D::Error> {
    Ok(BTreeMap::<String, usize>::deserialize(deserializer)?.into_iter().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn states_are_serialized_as_an_object_in_the_given_order() {
        let states = vec![("staging".to_owned(), 1), ("running".to_owned(), 2)];
        let json = crate::json::to_string(&Summary { states, ..Summary::default() });
        assert!(json.contains(r#""states":{"staging":1,"running":2},"resources":{"cpus":{"#), "{json}");
        let parsed: Summary = serde_json::from_str(&json).unwrap();
        assert_eq!(parsed.states, [("running".to_owned(), 2), ("staging".to_owned(), 1)]);
    }
}
