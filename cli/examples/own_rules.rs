//! A custom `mesos` binary that plugs in its own authenticator, authorizer, allocation policy, isolator,
//! resource estimator and hook.
//!
//! ```console
//! $ cargo run --example own_rules -- local
//! ```

use std::process::ExitCode;

use mesos::agent::{ContainerConfig, Estimate, IsolatorError, Observation, Preparation};
use mesos::api::resources::Resources;
use mesos::api::v1::AgentInfo;
use mesos::libprocess::http::RequestInfo;
use mesos::{Action, Authenticator, Authorizer, Claimant, Estimator, Hook, Isolator, Mesos, Policy, Rank};

/// Trusts the `X-User` header set by a reverse proxy on the loopback interface.
struct ProxyAuthenticator;

impl Authenticator for ProxyAuthenticator {
    fn identify(&self, client: &RequestInfo<'_>) -> Option<String> {
        let is_proxy = client.peer.is_some_and(|peer| peer.ip().is_loopback());
        let name = client.headers.get("X-User").filter(|_| is_proxy)?;
        Some(name.to_str().ok()?.to_owned())
    }
}

/// Lets each team update the weight of the role that has the team's name.
struct TeamAuthorizer;

impl Authorizer for TeamAuthorizer {
    fn allows(&self, client: Option<&str>, action: Action, object: Option<&str>) -> Option<bool> {
        // The object of this action is a role.
        (action == Action::UpdateWeight).then(|| object.is_some() && client == object)
    }
}

/// Computes a share from CPUs only.
struct CpuFairness;

impl Policy for CpuFairness {
    fn rank(&self, claimant: &Claimant<'_>) -> Rank {
        let cpus = claimant.shares().find(|(name, _)| *name == "cpus").map_or(0.0, |(_, share)| share);
        Rank { priority: claimant.priority, share: cpus / claimant.weight }
    }
}

/// Points `TMPDIR` in every container at tmpfs.
struct TmpDirIsolator;

impl Isolator for TmpDirIsolator {
    fn name(&self) -> &'static str {
        "example/scratch"
    }

    fn prepare(&self, _: &ContainerConfig) -> Result<Preparation, IsolatorError> {
        Ok(Preparation::default().variable("TMPDIR", "/dev/shm"))
    }
}

/// Oversubscribes two CPUs while tasks hold four or more.
struct SpareCpuEstimator;

impl Estimator for SpareCpuEstimator {
    fn estimate(&mut self, seen: &Observation) -> Estimate {
        let cpus = seen.containers.iter().fold(0.0, |all, it| all + it.resources.cpus().to_f64());
        let spare = if cpus >= 4.0 { "cpus:2" } else { "" };
        let resources = Resources::parse(spare, "*").unwrap_or_default();
        Estimate { resources, why: format!("tasks have {cpus} cpus") }
    }
}

/// Adds five licenses to each agent's resources.
struct Licenses;

impl Hook for Licenses {
    fn agent_resources(&self, _: &AgentInfo) -> String {
        "licenses:5".to_owned()
    }
}

fn main() -> ExitCode {
    Mesos::new()
        .authenticator(ProxyAuthenticator)
        .authorizer(TeamAuthorizer)
        .policy(CpuFairness)
        .isolator(TmpDirIsolator)
        .estimator(|| SpareCpuEstimator)
        .hook(Licenses)
        .run()
}
