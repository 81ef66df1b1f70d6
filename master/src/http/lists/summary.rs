//! The cluster in a few numbers, and what its resources are used for.

use api::v1::TaskState;
use web::json::Object;

use super::Seen;
use super::rows::{agents, machines, state_name};
use super::value::{Row, Value};
use crate::http::views::Snapshot;

pub(crate) const RESOURCES: [&str; 4] = ["cpus", "mem", "disk", "gpus"];

/// What all registered agents have, in the order of [`RESOURCES`].
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Totals([f64; 4]);

impl Totals {
    pub(crate) fn of(snapshot: &Snapshot) -> Totals {
        Totals(snapshot.sums.total.map(|[plain, revocable]| (plain + revocable) as f64 / 1e3))
    }

    pub(crate) fn amounts(&self) -> [(&'static str, f64); 4] {
        std::array::from_fn(|n| (RESOURCES[n], self.0[n]))
    }
}

/// What one resource is used for.
#[derive(Debug, Clone, Default)]
pub(crate) struct Use {
    pub(crate) total: f64,
    pub(crate) used: f64,
    pub(crate) offered: f64,
    /// The largest free piece, with the host and the id of its agent.
    pub(crate) largest: Option<(f64, String, String)>,
}

/// In the order of [`RESOURCES`].
pub(crate) fn usage(snapshot: &Snapshot) -> [Use; 4] {
    let mut all: [Use; 4] = Default::default();
    let mut largest = [None; 4];
    for agent in agents(snapshot).filter(|agent| !matches!(agent.state(), "unreachable" | "recovering")) {
        for (n, name) in RESOURCES.into_iter().enumerate() {
            let (total, used, offered) = (agent.total(name), agent.used(name), agent.offered(name));
            all[n].total += total;
            all[n].used += used;
            all[n].offered += offered;
            // Mesos counts in thousandths.
            let free = ((total - used - offered) * 1000.0).round() / 1000.0;
            if agent.state() == "active" && free > largest[n].map_or(0.0, |(most, _)| most) {
                largest[n] = Some((free, agent));
            }
        }
    }
    for (it, largest) in all.iter_mut().zip(largest) {
        it.largest = largest.map(|(free, agent)| {
            let id = if let Value::Text(id) = agent.value("id") { id.into_owned() } else { String::new() };
            (free, agent.host().to_owned(), id)
        });
    }
    all
}

pub(super) fn n_unreachable_tasks(snapshot: &Snapshot) -> usize {
    snapshot.frameworks.values().map(|framework| framework.unreachable_tasks.len()).sum()
}

/// The document of `/views/summary`.
pub(super) fn summary(seen: &Seen, n_problems: usize) -> Vec<u8> {
    let snapshot = &seen.snapshot;
    let mut out = Vec::new();
    let mut object = Object::new(&mut out);
    object.optional("cluster", snapshot.cluster_name.as_ref());
    let leader = seen.masters.iter().find(|master| master.leader).map(|master| master.host_port.as_str());
    object.optional("leader", leader);
    object.optional("elected", snapshot.elected.map(|at| at.as_secs_f64()).as_ref());
    object.serialize("masters", &seen.masters.iter().map(|master| &master.host_port).collect::<Vec<_>>());
    object.serialize("trusted_networks", &snapshot.trusted_networks.to_vec());
    object.serialize("problems", &n_problems);
    object.serialize("agents", &(snapshot.agents.len() + snapshot.recovered.len()));
    object.serialize("unreachable_agents", &snapshot.unreachable.len());
    let n_unreachable = n_unreachable_tasks(snapshot);
    object.serialize("tasks", &(snapshot.tasks.values().sum::<usize>() + n_unreachable));
    object.serialize("frameworks", &snapshot.frameworks.len());
    object.serialize("roles", &seen.roles.n_roles);
    object.serialize("offers", &snapshot.offers.len());
    object.serialize("machines", &machines(snapshot).count());
    let mut states = object.object("states");
    for (state, n) in
        snapshot.tasks.iter().filter(|(state, n)| **n > 0 && **state != TaskState::TaskUnreachable)
    {
        states.serialize(state_name(*state), n);
    }
    states.serialize("unreachable", &n_unreachable);
    states.end();
    let mut resources = object.object("resources");
    for (name, it) in RESOURCES.into_iter().zip(usage(snapshot)) {
        let mut resource = resources.object(name);
        resource.serialize("total", &it.total);
        resource.serialize("used", &it.used);
        resource.serialize("offered", &it.offered);
        if let Some((free, host, id)) = it.largest {
            resource.serialize("largest", &free);
            resource.field("on", &host);
            resource.field("on_id", &id);
        }
        resource.end();
    }
    resources.end();
    object.end();
    out
}
