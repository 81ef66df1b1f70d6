//! `cargo bench -p mesos-benches --bench allocator_memory`: the allocator's heap usage per agent, framework,
//! offer and offer filter, and the latency of `explain`.

use std::error::Error;
use std::time::Duration;

use libprocess::Time;
use mesos_allocator::explain::{ExplainQuery, Page};
use mesos_allocator::{Allocator, FrameworkOptions, Options};
use mesos_api::resources::Resources;
use mesos_api::v1::{AgentId, AgentInfo, Filters, FrameworkId, FrameworkInfo, agent_info, framework_info};
use mesos_benches::allocator::cluster::{AGENT, expect};
use mesos_benches::allocator::figures::timed;
use mesos_benches::allocator::heap;
use mesos_benches::sized;
use rand::SeedableRng;
use rand_xoshiro::Xoshiro256PlusPlus;

#[global_allocator]
static HEAP: heap::Counting = heap::Counting;

type Result<T> = std::result::Result<T, Box<dyn Error>>;

fn bytes_in_use() -> usize {
    heap::restart_peak();
    heap::peak_bytes()
}

/// Prints the heap growth in bytes for each of the `n` items that `f` adds.
fn print_bytes(what: &str, n: usize, f: impl FnOnce() -> Result<usize>) -> Result<()> {
    let before = bytes_in_use();
    expect(what, f()?, n)?;
    println!("{what:<52}{:>8.0}", (bytes_in_use() as f64 - before as f64) / n as f64);
    Ok(())
}

struct Cluster {
    allocator: Allocator,
    now: Time,
    rng: Xoshiro256PlusPlus,
}

impl Cluster {
    fn new() -> Cluster {
        let allocator = Allocator::new(Options::default());
        Cluster { allocator, now: Time::from_secs_f64(1.7e9), rng: Xoshiro256PlusPlus::seed_from_u64(7) }
    }

    fn add_agents(&mut self, n: usize) -> Result<usize> {
        use agent_info::capability::Type;
        let capabilities = [Type::MultiRole, Type::HierarchicalRole]
            .map(|it| agent_info::Capability { r#type: Some(it.into()) });
        for n in 0..n {
            let info = AgentInfo { hostname: format!("node{n}.example.org"), ..AgentInfo::default() };
            let id = AgentId::from(format!("{}-S{n}", "01234567-89ab-cdef-0123-456789abcdef"));
            let total = Resources::parse(AGENT, "*")?;
            self.allocator.add_agent(&id, &info, &capabilities, None, total, &[])?;
        }
        Ok(n)
    }

    fn add_frameworks(&mut self, n: usize, n_roles: usize) -> Result<usize> {
        use framework_info::capability::Type;
        for n in 0..n {
            let info = FrameworkInfo {
                roles: vec![format!("role{}", n % n_roles)],
                capabilities: vec![framework_info::Capability { r#type: Some(Type::MultiRole.into()) }],
                ..FrameworkInfo::default()
            };
            self.allocator.add_framework(&framework(n), &info, &[], true, &FrameworkOptions::default())?;
        }
        Ok(n)
    }

    fn offer(&mut self) -> mesos_allocator::Allocation {
        self.now += Duration::from_secs(1);
        self.allocator.consider_all_agents();
        self.allocator.cycle(self.now, &mut self.rng)
    }

    fn decline_all(&mut self) -> Result<usize> {
        let allocation = self.offer();
        let filters = Filters { refuse_seconds: Some(1e9) };
        let n_offers = allocation.n_offers();
        for of in allocation.frameworks {
            for offer in of.offers {
                let (agent, resources) = (&offer.agent_id, &offer.resources);
                let (framework, filters) = (&of.framework_id, Some(&filters));
                self.allocator.recover_resources(self.now, framework, agent, resources, filters, false)?;
            }
        }
        Ok(n_offers)
    }

    fn explain(&self, n_agents: usize, limit: usize) -> Result<()> {
        let id = framework(0);
        let question = ExplainQuery { page: Page { limit, offset: 0 }, ..ExplainQuery::default() };
        let (took, explanation) = timed(|| self.allocator.explain(self.now, &id, &question));
        let explanation = explanation?;
        expect("explained agents", explanation.n_agents, n_agents)?;
        let size = serde_json::to_vec(&explanation)?.len();
        let took = took.as_secs_f64() * 1e3;
        println!("explain {n_agents} agents, {limit} for each reason{took:>12.1} ms, {size} bytes");
        Ok(())
    }
}

fn framework(n: usize) -> FrameworkId {
    FrameworkId::from(format!("{}-{n:04}", "01234567-89ab-cdef-0123-456789abcdef"))
}

fn main() -> Result<()> {
    println!("{:<52}{:>8}", "one more", "bytes");
    let (n_agents, n_frameworks) = (sized(4_000), sized(1_000));
    let mut cluster = Cluster::new();
    print_bytes("free agent", n_agents, || cluster.add_agents(n_agents))?;
    print_bytes("framework with its own role", n_frameworks, || {
        cluster.add_frameworks(n_frameworks, n_frameworks)
    })?;
    print_bytes("offer of a whole agent", n_agents, || Ok(cluster.offer().n_offers()))?;
    let mut cluster = Cluster::new();
    cluster.add_agents(n_agents)?;
    print_bytes("framework in a shared role", n_frameworks, || cluster.add_frameworks(n_frameworks, 1))?;
    print_bytes("first offer filter on an agent", n_agents, || cluster.decline_all())?;
    // Run many rounds to amortize one-time allocations per agent.
    let n_rounds = sized(100);
    print_bytes("additional offer filter on an agent", n_rounds * n_agents, || {
        (0..n_rounds).map(|_| cluster.decline_all()).sum()
    })?;
    let n_agents = sized(50_000);
    let mut cluster = Cluster::new();
    cluster.add_frameworks(n_frameworks, 100)?;
    cluster.add_agents(n_agents)?;
    cluster.explain(n_agents, 20)?;
    cluster.decline_all()?;
    cluster.explain(n_agents, 1000)
}
