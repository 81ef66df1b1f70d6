//! The `mesos` command with parts that decide in place of those of Mesos: who somebody is, what he may do, who gets the next offer, and
//! what a machine has.
//!
//! ```console
//! $ cargo run --example own_rules -- local
//! ```

use std::process::ExitCode;

use mesos::agent::{ContainerConfig, Estimate, IsolatorError, Observation, Preparation};
use mesos::api::resources::Resources;
use mesos::api::v1::AgentInfo;
use mesos::libprocess::http::Visitor;
use mesos::{Action, Authenticator, Authorizer, Estimator, Fairness, Hook, Isolator, Mesos};

/// The proxy in front of the cluster says who somebody is.
struct Proxy;

impl Authenticator for Proxy {
    fn identify(&self, client: &Visitor<'_>) -> Option<String> {
        let is_proxy = client.peer.is_some_and(|peer| peer.ip().is_loopback());
        let name = client.headers.get("X-User").filter(|_| is_proxy)?;
        Some(name.to_str().ok()?.to_owned())
    }
}

/// Each team has a role of its own, and sets its weights.
struct Teams;

impl Authorizer for Teams {
    fn allows(&self, client: Option<&str>, action: Action, role: Option<&str>) -> Option<bool> {
        (action == Action::UpdateWeight).then(|| role.is_some() && client == role)
    }
}

/// Only processors count.
struct Processors;

impl Fairness for Processors {
    fn share(&self, parts: &mut dyn Iterator<Item = (&str, f64)>) -> f64 {
        parts.filter(|(name, _)| *name == "cpus").map(|(_, part)| part).sum()
    }
}

/// Temporary files of containers are in memory.
struct Scratch;

impl Isolator for Scratch {
    fn name(&self) -> &'static str {
        "example/scratch"
    }

    fn prepare(&self, _: &ContainerConfig) -> Result<Preparation, IsolatorError> {
        Ok(Preparation::default().variable("TMPDIR", "/dev/shm"))
    }
}

/// Two processors are offered a second time while tasks have four or more.
struct Spare;

impl Estimator for Spare {
    fn estimate(&mut self, seen: &Observation) -> Estimate {
        let cpus = seen.containers.iter().fold(0.0, |all, it| all + it.resources.cpus().to_f64());
        let spare = if cpus >= 4.0 { "cpus:2" } else { "" };
        let resources = Resources::parse(spare, "*").unwrap_or_default();
        Estimate { resources, why: format!("tasks have {cpus} cpus") }
    }
}

/// Each machine has five licenses.
struct Licenses;

impl Hook for Licenses {
    fn agent_resources(&self, _: &AgentInfo) -> String {
        "licenses:5".to_owned()
    }
}

fn main() -> ExitCode {
    Mesos::new()
        .authenticator(Proxy)
        .authorizer(Teams)
        .fairness(Processors)
        .isolator(Scratch)
        .estimator(|| Spare)
        .hook(Licenses)
        .run()
}
