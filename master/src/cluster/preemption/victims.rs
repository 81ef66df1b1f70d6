//! Selects the tasks to preempt.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use mesos_api::resources::{Quantities, Scalar};

/// A top-level role's consumed resources and quota guarantee.
#[derive(Debug, Clone, Default)]
pub(super) struct QuotaUsage {
    pub consumed: Quantities,
    pub guaranteed: Quantities,
}

impl QuotaUsage {
    /// Returns true if the role would still meet its guarantee after losing `amounts`.
    fn can_spare(&self, amounts: &Quantities) -> bool {
        (self.consumed.clone() - &self.guaranteed).contains(amounts)
    }
}

/// Tasks that can only be killed together.
#[derive(Debug, Clone)]
pub(super) struct Candidate<T> {
    pub tasks: T,
    /// Their top-level role.
    pub role: String,
    pub frees: Quantities,
    /// Start time, in seconds since the Unix epoch.
    pub started: f64,
}

/// Selects victims until `lacking` is covered or no role can spare more.
///
/// Agents with the most preemptible resources come first, because a large task needs its resources on one
/// agent. Within an agent the newest tasks come first, because they lose the least work.
pub(super) fn choose<T>(
    mut agents: Vec<Vec<Candidate<T>>>,
    mut accounts: BTreeMap<String, QuotaUsage>,
    mut lacking: Quantities,
) -> Vec<Candidate<T>> {
    let Some(scarce) = lacking.iter().next().map(|(name, _)| name.clone()) else { return Vec::new() };
    for candidates in &mut agents {
        candidates.retain(|it| accounts.get(&it.role).is_some_and(|account| account.can_spare(&it.frees)));
        candidates.sort_by(|one, other| other.started.total_cmp(&one.started));
    }
    agents.sort_by_cached_key(|candidates| {
        Reverse(candidates.iter().map(|it| u128::from(it.frees.get(&scarce).thousandths())).sum::<u128>())
    });
    let mut victims = Vec::new();
    for candidate in agents.into_iter().flatten() {
        let helps = lacking.iter().any(|(name, _)| candidate.frees.get(name) > Scalar::ZERO);
        if let Some(account) = accounts.get_mut(&candidate.role)
            && helps
            && account.can_spare(&candidate.frees)
        {
            account.consumed -= &candidate.frees;
            lacking -= &candidate.frees;
            victims.push(candidate);
        }
    }
    victims
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    fn amounts((cpus, mem): (u8, u8)) -> Quantities {
        [("cpus", cpus), ("mem", mem)]
            .into_iter()
            .map(|(name, n)| (name, Scalar::from_f64(n.into()).unwrap()))
            .collect()
    }

    #[test]
    fn the_youngest_tasks_of_the_fullest_agent_are_chosen() {
        let task = |tasks, started| Candidate { tasks, role: "r".into(), frees: amounts((1, 1)), started };
        let agents =
            vec![vec![task("alone", 9.0)], vec![task("old", 1.0), task("new", 3.0), task("middle", 2.0)]];
        let accounts = [("r".into(), QuotaUsage { consumed: amounts((4, 4)), ..QuotaUsage::default() })];
        let victims = choose(agents, accounts.into(), amounts((2, 0)));
        assert_eq!(victims.iter().map(|it| it.tasks).collect::<Vec<_>>(), ["new", "middle"]);
    }

    proptest! {
        #[test]
        fn victims_are_necessary_and_guarantees_are_preserved(
            agents in vec(vec((0..3usize, (0..4u8, 0..4u8)), 0..6), 0..6),
            guarantees in vec((0..12u8, 0..12u8), 3),
            lacking in (0..20u8, 0..20u8),
        ) {
            let account = |guarantee| QuotaUsage { guaranteed: amounts(guarantee), ..QuotaUsage::default() };
            let mut before: BTreeMap<_, _> = (0..3).map(|n| (n.to_string(), account(guarantees[n]))).collect();
            let candidate = |&(role, frees): &(usize, _)| {
                Candidate { tasks: (), role: role.to_string(), frees: amounts(frees), started: 0.0 }
            };
            let agents: Vec<Vec<_>> = agents.iter().map(|it| it.iter().map(candidate).collect()).collect();
            for it in agents.iter().flatten() {
                before.get_mut(&it.role).unwrap().consumed += &it.frees;
            }
            let (mut after, mut lacking) = (before.clone(), amounts(lacking));
            for victim in choose(agents, before.clone(), lacking.clone()) {
                after.get_mut(&victim.role).unwrap().consumed -= &victim.frees;
                let less = lacking.clone() - &victim.frees;
                prop_assert_ne!(&less, &lacking);
                lacking = less;
            }
            for (before, after) in before.values().zip(after.values()) {
                for (name, guaranteed) in before.guaranteed.iter() {
                    prop_assert!(after.consumed.get(name) >= guaranteed.min(before.consumed.get(name)));
                }
            }
        }
    }
}
