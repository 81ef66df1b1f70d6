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
    /// The priorities of their role's ancestors from the top, and of the role. See [`priority_of`].
    pub priority: Vec<i32>,
    pub frees: Quantities,
    /// Start time, in seconds since the Unix epoch.
    pub started: f64,
}

/// Returns the priorities along the path of `role`, padded with zeros so that the results of all roles are comparable.
pub(super) fn priority_of(role: &str, priorities: &BTreeMap<String, i32>) -> Vec<i32> {
    let depth = priorities.keys().map(|role| role.split('/').count()).max().unwrap_or(0);
    mesos_api::roles::lineage(role)
        .map(|role| priorities.get(role).copied().unwrap_or(0))
        .chain(std::iter::repeat(0))
        .take(depth)
        .collect()
}

/// Selects victims until `lacking` is covered or no role can spare more.
///
/// The lowest priority comes first. Among equal priorities, agents with the most preemptible resources come first, because a large task needs its resources on one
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
    let mut candidates: Vec<_> = agents.into_iter().flatten().collect();
    candidates.sort_by(|one, other| one.priority.cmp(&other.priority));
    let mut victims = Vec::new();
    for candidate in candidates {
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
        let task = |tasks, started| Candidate {
            tasks,
            role: "r".into(),
            priority: Vec::new(),
            frees: amounts((1, 1)),
            started,
        };
        let agents =
            vec![vec![task("alone", 9.0)], vec![task("old", 1.0), task("new", 3.0), task("middle", 2.0)]];
        let accounts = [("r".into(), QuotaUsage { consumed: amounts((4, 4)), ..QuotaUsage::default() })];
        let victims = choose(agents, accounts.into(), amounts((2, 0)));
        assert_eq!(victims.iter().map(|it| it.tasks).collect::<Vec<_>>(), ["new", "middle"]);
    }

    #[test]
    fn the_lowest_priority_is_preempted_first_even_if_its_task_is_older() {
        let priorities =
            [("eng/prod", 10), ("eng/batch", -10), ("ads", 1)].map(|(role, n)| (role.to_owned(), n)).into();
        let task = |(started, role): (usize, &'static str)| Candidate {
            tasks: role,
            role: mesos_api::roles::top_level(role).into(),
            priority: priority_of(role, &priorities),
            frees: amounts((1, 1)),
            started: started as f64,
        };
        let account = QuotaUsage { consumed: amounts((9, 9)), ..QuotaUsage::default() };
        let accounts = ["eng", "ads"].map(|role| (role.to_owned(), account.clone()));
        let oldest_first = ["eng/batch", "eng", "eng/prod", "ads/web"];
        let victims = choose(
            vec![oldest_first.into_iter().enumerate().map(task).collect()],
            accounts.into(),
            amounts((4, 0)),
        );
        assert_eq!(victims.iter().map(|it| it.tasks).collect::<Vec<_>>(), oldest_first);
    }

    proptest! {
        #[test]
        fn victims_are_necessary_and_guarantees_are_preserved(
            agents in vec(vec((0..3usize, (0..4u8, 0..4u8)), 0..6), 0..6),
            guarantees in vec((0..12u8, 0..12u8), 3),
            priorities in vec(-1..2i32, 3),
            lacking in (0..20u8, 0..20u8),
        ) {
            let account = |n: usize| QuotaUsage { guaranteed: amounts(guarantees[n]), ..QuotaUsage::default() };
            let mut before: BTreeMap<_, _> = (0..3).map(|n| (n.to_string(), account(n))).collect();
            let candidate = |&(role, frees): &(usize, _)| {
                Candidate { tasks: (), role: role.to_string(), priority: vec![priorities[role]], frees: amounts(frees), started: 0.0 }
            };
            let agents: Vec<Vec<_>> = agents.iter().map(|it| it.iter().map(candidate).collect()).collect();
            for it in agents.iter().flatten() {
                before.get_mut(&it.role).unwrap().consumed += &it.frees;
            }
            let (mut after, mut lacking) = (before.clone(), amounts(lacking));
            let victims = choose(agents, before.clone(), lacking.clone());
            prop_assert!(victims.is_sorted_by_key(|victim| victim.priority[0]));
            for victim in victims {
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
