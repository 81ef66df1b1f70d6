//! Garbage collection of interned resource names, so that agents reporting ever new names cannot exhaust
//! memory.

use std::collections::BTreeSet;

use crate::Allocator;
use crate::amounts::{Amounts, NameId};

impl Allocator {
    /// Collects unused names if many have accumulated. Call this only at the start of an event: it
    /// invalidates name IDs held in local variables.
    ///
    /// Scans the entire state, but only after many names were added.
    pub(crate) fn forget_unused_names(&mut self) {
        if self.pool.needs_collection() {
            let used = self.used_names();
            self.pool.forget(&used);
        }
    }

    pub(crate) fn used_names(&self) -> BTreeSet<NameId> {
        let mut used: BTreeSet<NameId> = self.minimums.names().collect();
        let mut add = |amounts: &Amounts| used.extend(amounts.iter().map(|(name, _)| name));
        // The root aggregates all allocations, including names that no agent has any more.
        add(self.role_sorter.held_by_all());
        for (_, agent) in &self.agents {
            add(&agent.amounts);
            add(&agent.free);
            agent.held.values().for_each(|held| add(&held.allocated));
        }
        for (_, role) in &self.roles {
            add(role.sorter.held_by_all());
            add(&role.held);
            add(&role.allocated);
        }
        self.reservations.values().for_each(&mut add);
        self.ledger.amounts().for_each(&mut add);
        used.extend(self.ledger.iter().flat_map(|(_, account)| account.limited()));
        used
    }
}

#[cfg(test)]
mod tests {
    use libprocess::Time;
    use mesos_api::resources::Resources;
    use mesos_api::v1::{AgentId, AgentInfo, FrameworkId, FrameworkInfo};
    use rand::SeedableRng;
    use rand_xoshiro::Xoshiro256PlusPlus;

    use crate::{Allocator, FrameworkOptions, Options};

    #[test]
    fn ever_new_resource_names_do_not_fill_the_pool() {
        let mut allocator = Allocator::new(Options::default());
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(1);
        let framework = FrameworkId::from("f");
        let info = FrameworkInfo::default();
        allocator.add_framework(&framework, &info, &[], true, &FrameworkOptions::default()).unwrap();
        let total =
            |n: u32| Resources::parse(&format!("cpus:1;mem:100;x{n}:1;y{n}:2;z{n}(r):1"), "*").unwrap();
        let agent = |n: u32| AgentId::from(format!("a{n}"));
        for n in 0..300 {
            allocator.add_agent(&agent(n), &AgentInfo::default(), &[], None, total(n), &[]).unwrap();
            assert_eq!(allocator.cycle(Time::EPOCH, &mut rng).n_offers(), 1);
            allocator.check_invariants().unwrap();
            // The framework then holds resources that the agent does not have any more.
            let info = AgentInfo { hostname: "h".to_owned(), ..AgentInfo::default() };
            allocator.update_agent(&agent(n), &info, Some(total(n + 1)), None).unwrap();
            allocator.check_invariants().unwrap();
            allocator.remove_agent(&agent(n)).unwrap();
        }
        assert_eq!(allocator.scalars().count(), 0);
        let known = (0..300).filter(|n| allocator.pool.find(&format!("x{n}").as_str().into()).is_some());
        assert!(known.count() < 40);
    }
}
