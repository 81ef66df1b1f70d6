//! An allocator with an emulated cluster that tracks only the outstanding offers.

use std::time::Duration;

use libprocess::Time;
use mesos_allocator::{Allocation, Allocator, FrameworkOptions, Options};
use mesos_api::resources::{Entry, Ranges, Resources, Value};
use mesos_api::v1::{AgentId, AgentInfo, Filters, FrameworkId, FrameworkInfo, agent_info, framework_info};
use rand::SeedableRng;
use rand_xoshiro::Xoshiro256PlusPlus;

use super::figures::timed;

/// The result of a workload.
pub type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

/// The resources of an agent.
pub const AGENT: &str = "cpus:24;mem:4096;disk:4096;ports:[31000-32000]";

/// An allocator, its clock, and the outstanding offers.
pub struct Cluster {
    /// The allocator under test.
    pub allocator: Allocator,
    /// Outstanding offers.
    pub offers: Vec<Offer>,
    /// Framework IDs, in the order in which they were added.
    pub frameworks: Vec<FrameworkId>,
    agents: usize,
    now: Time,
    interval: Duration,
    rng: Xoshiro256PlusPlus,
}

/// An outstanding offer.
pub struct Offer {
    /// The framework that holds the offer.
    pub framework: FrameworkId,
    /// The agent that the resources belong to.
    pub agent: AgentId,
    /// The offered resources, allocated to a role.
    pub resources: Resources,
}

/// The data that an agent registers with.
pub struct NewAgent {
    /// The agent ID.
    pub id: AgentId,
    /// Only the hostname is set.
    pub info: AgentInfo,
    /// All resources of the agent.
    pub total: Resources,
    /// The resources in use, per framework.
    pub used: Vec<(FrameworkId, Resources)>,
}

impl Cluster {
    /// Creates an empty cluster with default options.
    pub fn new() -> Cluster {
        Cluster::with(Options::default())
    }

    /// Creates an empty cluster whose allocator uses `options`.
    pub fn with(options: Options) -> Cluster {
        Cluster {
            interval: options.allocation_interval,
            allocator: Allocator::new(options),
            offers: Vec::new(),
            frameworks: Vec::new(),
            agents: 0,
            now: Time::from_secs_f64(1.7e9),
            rng: Xoshiro256PlusPlus::seed_from_u64(7),
        }
    }

    /// Adds `n` frameworks, framework `i` in `role(i)`, and returns the CPU time taken.
    ///
    /// # Errors
    ///
    /// Fails if the allocator rejects a framework.
    pub fn add_frameworks(
        &mut self,
        n: usize,
        capabilities: &[framework_info::capability::Type],
        role: impl Fn(usize) -> String,
    ) -> Result<Duration> {
        let infos: Vec<FrameworkInfo> = (0..n).map(|n| framework_info(role(n), capabilities)).collect();
        let ids = infos.iter().enumerate().map(|(n, _)| FrameworkId::from(format!("framework{n}")));
        self.frameworks = ids.collect();
        let options = FrameworkOptions::default();
        let (took, done) = timed(|| {
            self.frameworks
                .iter()
                .zip(&infos)
                .try_for_each(|(id, info)| self.allocator.add_framework(id, info, &[], true, &options))
        });
        done?;
        Ok(took)
    }

    /// Builds an agent to pass to [`Cluster::add_agents`].
    pub fn new_agent(&mut self, total: Resources, used: Vec<(FrameworkId, Resources)>) -> NewAgent {
        let n = self.agents;
        self.agents += 1;
        let info = AgentInfo { hostname: format!("agent{n}"), ..AgentInfo::default() };
        NewAgent { id: AgentId::from(format!("agent{n}")), info, total, used }
    }

    /// Builds `n` agents with `total` resources each. On each agent one framework, chosen round-robin, uses
    /// `used`.
    pub fn new_agents(&mut self, n: usize, total: &Resources, used: &Resources) -> Vec<NewAgent> {
        (0..n)
            .map(|n| {
                let used = match used.is_empty() {
                    true => Vec::new(),
                    false => vec![(self.framework_for(n), used.clone())],
                };
                self.new_agent(total.clone(), used)
            })
            .collect()
    }

    /// Returns the framework that uses the `n`th agent.
    pub fn framework_for(&self, n: usize) -> FrameworkId {
        self.frameworks[n % self.frameworks.len()].clone()
    }

    /// Adds agents, runs one allocation cycle, and returns the CPU time of both.
    ///
    /// # Errors
    ///
    /// Fails if the allocator rejects an agent.
    pub fn add_agents(&mut self, agents: Vec<NewAgent>) -> Result<Duration> {
        let capabilities = agent_capabilities();
        let (added, done) = timed(|| {
            agents.into_iter().try_for_each(|it| {
                self.allocator.add_agent(&it.id, &it.info, &capabilities, None, it.total, &it.used)
            })
        });
        done?;
        Ok(added + self.cycle())
    }

    /// Runs an allocation cycle for the agents that changed and returns its CPU time.
    pub fn cycle(&mut self) -> Duration {
        let (took, allocation) = timed(|| self.allocator.cycle(self.now, &mut self.rng));
        self.take_offers(allocation);
        took
    }

    /// Advances the clock by one interval, runs a cycle for all agents, and returns its CPU time.
    pub fn next_interval(&mut self) -> Duration {
        self.now += self.interval;
        let (took, allocation) = timed(|| {
            self.allocator.consider_all_agents();
            self.allocator.cycle(self.now, &mut self.rng)
        });
        self.take_offers(allocation);
        took
    }

    fn take_offers(&mut self, allocation: Allocation) {
        for framework in allocation.frameworks {
            let id = framework.framework_id;
            self.offers.extend(framework.offers.into_iter().map(|offer| Offer {
                framework: id.clone(),
                agent: offer.agent_id,
                resources: offer.resources,
            }));
        }
    }

    /// Declines all outstanding offers with `filters` and returns the CPU time taken.
    ///
    /// # Errors
    ///
    /// Fails if the allocator cannot recover the resources.
    pub fn decline_with(&mut self, filters: Option<&Filters>) -> Result<Duration> {
        let offers = std::mem::take(&mut self.offers);
        let (took, done) = timed(|| {
            offers.iter().try_for_each(|it| {
                let (now, Offer { framework, agent, resources }) = (self.now, it);
                self.allocator.recover_resources(now, framework, agent, resources, filters, false)
            })
        });
        done?;
        Ok(took)
    }

    /// Recovers resources that were offered to a framework, without a filter.
    pub fn recover(&mut self, framework: &FrameworkId, agent: &AgentId, resources: &Resources) -> Result<()> {
        Ok(self.allocator.recover_resources(self.now, framework, agent, resources, None, false)?)
    }

    /// Declines all outstanding offers with the longest possible filter.
    pub fn decline(&mut self) -> Result<Duration> {
        self.decline_with(Some(&Filters { refuse_seconds: Some(f64::from(i32::MAX)) }))
    }

    /// Returns the number of framework-agent pairs with an active offer filter.
    pub fn n_filtered(&self) -> usize {
        self.allocator.roles().filter_map(|role| self.allocator.n_refusals(role)).sum()
    }

    /// Checks the allocator's invariants, because timing an incorrect run is meaningless.
    pub fn check(&self) -> Result<()> {
        Ok(self.allocator.check_invariants()?)
    }
}

fn framework_info(role: String, capabilities: &[framework_info::capability::Type]) -> FrameworkInfo {
    let capabilities = std::iter::once(&framework_info::capability::Type::MultiRole).chain(capabilities);
    FrameworkInfo {
        roles: vec![role],
        capabilities: capabilities
            .map(|it| framework_info::Capability { r#type: Some((*it).into()) })
            .collect(),
        ..FrameworkInfo::default()
    }
}

fn agent_capabilities() -> Vec<agent_info::Capability> {
    use agent_info::capability::Type;
    [Type::MultiRole, Type::HierarchicalRole, Type::ReservationRefinement]
        .map(|it| agent_info::Capability { r#type: Some(it.into()) })
        .into()
}

/// Parses unreserved resources.
pub fn resources(text: &str) -> Result<Resources> {
    Ok(Resources::parse(text, "*")?)
}

/// Returns ports between 31000 and 32000 in `n` ranges: non-adjacent single ports, then one long range.
pub fn fragmented_ports(n: u64) -> Result<Entry> {
    let last = 31_000 + 2 * (n - 1);
    let single = (31_000..last).step_by(2).map(|port| (port, port));
    let ranges = Ranges::disjoint(single.chain([(last, 32_000)]))?;
    Ok(Entry::new("ports", Value::Ranges(ranges)))
}

/// Returns the resources in `text` plus `n_ports` port ranges, allocated to `role`.
pub fn used(text: &str, n_ports: u64, role: &str) -> Result<Resources> {
    let mut used = resources(text)?;
    used.push(fragmented_ports(n_ports)?);
    Ok(used.allocated(role))
}

/// Checks a count that a workload produced, because timing an incorrect run is meaningless.
///
/// # Errors
///
/// Fails if `measured` differs from `expected`.
pub fn expect(what: &str, measured: usize, expected: usize) -> Result<()> {
    match measured == expected {
        true => Ok(()),
        false => Err(format!("{what}: {measured}, not {expected}").into()),
    }
}

impl Default for Cluster {
    fn default() -> Cluster {
        Cluster::new()
    }
}
