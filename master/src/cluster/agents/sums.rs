//! What all agents have and use together. It is kept up to date, because a walk over 100,000 agents would delay offers.

use api::resources::{Name, Resources};
use api::v1::FrameworkId;

use super::Agent;

/// The resources that metrics and the web page show.
const NAMES: [Name; 4] = [Name::CPUS, Name::MEM, Name::DISK, Name::GPUS];

/// Thousandths of cpus, mem, disk and gpus: first those that are not revocable, then those that are. Wide enough for agents
/// that report the largest amount.
type Amounts = [[i128; 2]; 4];

/// Sums over registered agents.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Sums {
    pub total: Amounts,
    pub used: Amounts,
    pub n_disconnected: i128,
    pub n_inactive: i128,
}

impl Sums {
    pub(crate) fn of<'a>(agents: impl Iterator<Item = &'a Agent>) -> Sums {
        let mut sums = Sums::default();
        agents.for_each(|agent| sums.count(agent, 1));
        sums
    }

    /// Adds an agent, or takes it out with a `sign` of -1.
    pub(super) fn count(&mut self, agent: &Agent, sign: i128) {
        add(&mut self.total, &agent.total, sign);
        agent.used.values().for_each(|used| add(&mut self.used, used, sign));
        self.n_disconnected += sign * i128::from(!agent.connected);
        self.n_inactive += sign * i128::from(!agent.active);
    }

    /// Changes what a framework uses on an agent. The change itself cannot be added: copies of a shared volume count once.
    pub(crate) fn change_used(
        &mut self,
        agent: &mut Agent,
        id: &FrameworkId,
        change: impl FnOnce(&mut Resources),
    ) {
        let used = agent.used.entry(id.clone()).or_default();
        add(&mut self.used, used, -1);
        change(used);
        add(&mut self.used, used, 1);
        if used.is_empty() {
            agent.used.remove(id);
        }
    }
}

fn add(sums: &mut Amounts, resources: &Resources, sign: i128) {
    let names = NAMES;
    for entry in resources.iter() {
        if let (Some(n), Some(amount)) = (names.iter().position(|it| it == entry.name()), entry.scalar()) {
            sums[n][usize::from(entry.is_revocable())] += sign * i128::from(amount.thousandths());
        }
    }
}

pub(crate) fn sum<'a>(many: impl IntoIterator<Item = &'a Resources>) -> Resources {
    let mut total = Resources::new();
    for resources in many {
        total += resources;
    }
    total
}
