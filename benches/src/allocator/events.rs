//! Workloads that measure event handling: agent registration, agent updates and REVIVE calls.

use mesos_api::resources::{Entry, Resources};
use mesos_api::v1::framework_info::capability::Type;

use super::cluster::{AGENT, Cluster, Result, expect, resources};
use super::figures::{Figures, timed};

/// Adds agents that are partly used, then adds revocable cpus to each of them.
pub(super) fn add_and_update(to: &mut Figures, n_agents: usize, n_frameworks: usize) -> Result<()> {
    let (upstream, reach) = match n_agents {
        10_000 => ((510.0, 371.0), (50.0, 40.0)),
        _ => ((3_700.0, 2_400.0), (300.0, 250.0)),
    };
    let name = format!("AddAndUpdateSlave: {n_agents} x {n_frameworks}");
    let mut cluster = Cluster::new();
    cluster.add_frameworks(n_frameworks, &[Type::RevocableResources], |_| "*".to_owned())?;
    cluster.cycle();
    let total = resources("cpus:2;mem:1024;disk:4096;ports:[31000-32000]")?;
    let used = resources("cpus:1;mem:128;disk:1024;ports:[31126-31510,31512-31623,31810-31852,31854-31964]")?;
    let agents = cluster.new_agents(n_agents, &total, &used.allocated("*"));
    let infos: Vec<_> = agents.iter().map(|agent| (agent.id.clone(), agent.info.clone())).collect();
    let took = cluster.add_agents(agents)?;
    expect("offers of new agents", cluster.offers.len(), n_agents)?;
    to.note(format!("{name}: add all, and their cycle"), took, n_agents, 0)
        .with_baseline(upstream.0, reach.0);

    let revocable = mesos_api::v1::Resource {
        name: "cpus".to_owned(),
        r#type: mesos_api::v1::value::Type::Scalar.into(),
        scalar: Some(mesos_api::v1::value::Scalar { value: 10.0 }),
        revocable: Some(Default::default()),
        ..mesos_api::v1::Resource::default()
    };
    let more: Resources = total.into_iter().chain([Entry::try_from(&revocable)?]).collect();
    let totals = vec![more; n_agents];
    cluster.offers.clear();
    let (updated, done) = timed(|| {
        infos
            .iter()
            .zip(totals)
            .try_for_each(|((id, info), total)| cluster.allocator.update_agent(id, info, Some(total), None))
    });
    done?;
    let took = updated + cluster.cycle();
    expect("offers of updated agents", cluster.offers.len(), n_agents)?;
    to.note(format!("{name}: update all, and their cycle"), took, n_agents, 0)
        .with_baseline(upstream.1, reach.1);
    cluster.check()
}

/// Adds agents and offers all their resources, then revives every framework while nothing is left to offer.
pub(super) fn backlog(to: &mut Figures, n_agents: usize, n_frameworks: usize) -> Result<()> {
    let name = format!("AllocatorBacklog: {n_agents} x {n_frameworks}");
    let mut cluster = Cluster::new();
    cluster.add_frameworks(n_frameworks, &[], |_| "*".to_owned())?;
    cluster.cycle();
    let agents = cluster.new_agents(n_agents, &resources(AGENT)?, &Resources::new());
    let took = cluster.add_agents(agents)?;
    expect("offers of new agents", cluster.offers.len(), n_agents)?;
    to.note(format!("{name}: add agents, and their cycle"), took, n_agents, 0).with_baseline(386.0, 40.0);

    // One cycle per REVIVE. Apache Mesos batches calls that arrive together into one cycle.
    let everywhere = std::collections::BTreeSet::new();
    cluster.offers.clear();
    let ids = cluster.frameworks.clone();
    let mut took = std::time::Duration::ZERO;
    for id in &ids {
        let (revived, done) = timed(|| cluster.allocator.revive_offers(id, &everywhere));
        done?;
        took += revived + cluster.cycle();
    }
    expect("offers after the revivals", cluster.offers.len(), 0)?;
    to.note(format!("{name}: revive every framework, a cycle after each"), took, 0, 0)
        .with_baseline(1_634.0, 100.0);
    cluster.check()
}
