//! Divides the ports for tasks among the agents of an in-process cluster, which share one network.

use anyhow::Context;
use mesos_api::resources::{Entry, Name, Ranges, Value, parse_list};
use mesos_api::v1::{Resource, value};

/// The first port of an agent's default range.
const DEFAULT_BEGIN: u64 = 31_000;
/// The number of ports below the default range that further agents share. Ephemeral ports start above it.
const POOL_SIZE: u64 = 20_000;
/// The maximum number of ports that an agent gets from the pool.
const BLOCK_MAX: u64 = 1_000;

/// Returns `--resources` for the agent with the zero-based `index`, with ports that no other agent has.
///
/// Ports that `resources` names are divided evenly. Otherwise the first agent has the default range, and each
/// further agent has the next block below it, so that adding an agent does not move reserved ports.
pub(super) fn agent_resources(
    resources: Option<&str>,
    index: u16,
    n_agents: u16,
) -> anyhow::Result<Option<String>> {
    if n_agents == 1 {
        return Ok(resources.map(str::to_owned));
    }
    let (index, n_agents) = (u64::from(index), u64::from(n_agents));
    let entries = parse_list(resources.unwrap_or_default(), "*").context("--resources")?;
    let mut own = Vec::new();
    for entry in &entries {
        let mut resource = Resource::from(entry);
        if let (true, Value::Ranges(ports)) = (*entry.name() == Name::PORTS, entry.value()) {
            anyhow::ensure!(
                ports.is_empty() || ports.count() >= n_agents,
                "--resources: {n_agents} agents cannot share the ports {}; name at least one port for each",
                entry.value()
            );
            let size = ports.count() / n_agents;
            let take = if index + 1 == n_agents { u64::MAX } else { size };
            resource.ranges = Some(slice(ports, index * size, take));
        }
        own.push(resource);
    }
    if index > 0 && entries.iter().all(|entry| *entry.name() != Name::PORTS) {
        let size = BLOCK_MAX.min(POOL_SIZE / (n_agents - 1));
        let begin = DEFAULT_BEGIN - index * size;
        let block = Ranges::coalesced([(begin, begin + size - 1)])?;
        own.push(Resource::from(&Entry::new("ports", Value::Ranges(block))));
    }
    Ok((!own.is_empty()).then(|| mesos_api::json::to_string(&own)))
}

/// Returns up to `take` ports that follow the first `skip` ports.
fn slice(ports: &Ranges, mut skip: u64, mut take: u64) -> value::Ranges {
    let mut sliced = Vec::new();
    for range in ports.iter() {
        let skipped = skip.min(range.count());
        let taken = take.min(range.count() - skipped);
        if taken > 0 {
            let begin = range.begin + skipped;
            sliced.push(value::Range { begin, end: begin + (taken - 1) });
        }
        (skip, take) = (skip - skipped, take - taken);
    }
    value::Ranges { range: sliced }
}

#[cfg(test)]
mod tests {
    use mesos_api::resources::Resources;

    use super::*;

    #[track_caller]
    fn assert_shares(resources: &str, expected: [&str; 3]) {
        let parse = |text: &str| Resources::parse(text, "*").unwrap();
        let shares = [0, 1, 2].map(|n| parse(&agent_resources(Some(resources), n, 3).unwrap().unwrap()));
        assert_eq!(shares, expected.map(parse));
    }

    #[test]
    fn further_agents_get_blocks_below_the_default_range() {
        assert_shares("cpus:1", ["cpus:1", "cpus:1;ports:[30000-30999]", "cpus:1;ports:[29000-29999]"]);
        assert_eq!(agent_resources(None, 0, 2).unwrap(), None);
    }

    #[test]
    fn named_ports_are_divided() {
        assert_shares("ports(a):[1-3,7-10]", ["ports(a):[1-2]", "ports(a):[3-3,7-7]", "ports(a):[8-10]"]);
        assert!(agent_resources(Some("ports:[1-2]"), 0, 3).is_err());
    }
}
