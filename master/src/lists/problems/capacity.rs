//! Compares what a waiting task needs with what the agents have.

use mesos_allocator::explain::RoleView;

use crate::Snapshot;
use crate::lists::rows::agents;
use crate::lists::totals::RESOURCES;

/// The singular and plural unit of each of the [`RESOURCES`].
const UNITS: [[&str; 2]; 4] = [["CPU", "CPUs"], ["MB of memory"; 2], ["MB of disk"; 2], ["GPU", "GPUs"]];

/// The [`RESOURCES`] of an agent that accepts tasks.
pub(super) struct Capacity {
    total: [f64; 4],
    free: [f64; 4],
}

pub(super) fn capacities(snapshot: &Snapshot) -> Vec<Capacity> {
    let active = agents(snapshot).filter(|agent| agent.state() == "active");
    active
        .map(|agent| Capacity {
            total: RESOURCES.map(|name| agent.total(name)),
            free: RESOURCES.map(|name| agent.free(name)),
        })
        .collect()
}

/// Mesos scalars have three decimal places.
fn rounded(amount: f64) -> f64 {
    if amount > 0.0 { (amount * 1000.0).round() / 1000.0 } else { 0.0 }
}

/// Returns a text such as `0.3 of 1 cpus`.
pub(super) fn share_of_guarantee(name: &str, guaranteed: f64, missing: f64) -> String {
    format!("{} of {guaranteed} {name}", rounded(guaranteed - missing))
}

/// Returns a text such as `needs 2 CPUs; eng uses 7 of its quota of 8`, if a limit of `role` or of a role above it is in the way.
pub(super) fn exceeded_quota(needs: [f64; 4], role: &str, roles: &[RoleView]) -> Option<String> {
    let applies = |it: &&RoleView| {
        role.strip_prefix(&it.name).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    };
    roles.iter().filter(applies).find_map(|view| {
        RESOURCES.iter().zip(needs.map(rounded)).zip(UNITS).find_map(|((name, needed), units)| {
            let (limit, used) =
                (*view.quota.as_ref()?.limits.get(*name)?, view.consumed.get(*name).copied().unwrap_or(0.0));
            let unit = units[usize::from(needed != 1.0)];
            (needed > 0.0 && rounded(used + needed) > limit)
                .then(|| format!("needs {needed} {unit}; {} uses {used} of its quota of {limit}", view.name))
        })
    })
}

/// Returns a text such as `needs 64 CPUs; the largest agent has 24, and 13 free`.
pub(super) fn shortage(needs: [f64; 4], agents: &[Capacity]) -> String {
    let needs = needs.map(rounded);
    let amount = |n: usize| format!("{} {}", needs[n], UNITS[n][usize::from(needs[n] != 1.0)]);
    let needed = || (0..needs.len()).filter(|n| needs[*n] > 0.0);
    let lacking = needed().filter_map(|n| {
        let freest = agents
            .iter()
            .max_by(|a, b| a.free[n].total_cmp(&b.free[n]))
            .filter(|it| it.free[n] < needs[n])?;
        let largest = agents
            .iter()
            .max_by(|a, b| a.total[n].total_cmp(&b.total[n]).then(a.free[n].total_cmp(&b.free[n])))?;
        let mut text = format!(
            "needs {}; the largest agent has {}, and {} free",
            amount(n),
            largest.total[n],
            largest.free[n]
        );
        if freest.free[n] > largest.free[n] {
            text.push_str(&format!("; another has {} free", freest.free[n]));
        }
        Some(text)
    });
    let lacking: Vec<_> = lacking.collect();
    if !lacking.is_empty() {
        return lacking.join("; ");
    }
    let cause = if agents.is_empty() {
        "no agent is active"
    } else if agents.iter().any(|agent| needed().all(|n| agent.free[n] >= needs[n])) {
        "an agent has that free, but it is set aside for other work, or a constraint is in the way"
    } else {
        "no single agent has all of that free"
    };
    format!("needs {}; {cause}", needed().map(amount).collect::<Vec<_>>().join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_share_of_a_guarantee_has_at_most_three_decimal_places() {
        assert_eq!(share_of_guarantee("cpus", 1.0, 0.7), "0.3 of 1 cpus");
    }

    #[test]
    fn a_shortage_has_the_real_amounts() {
        let agents = [
            Capacity { total: [24.0, 900.0, 0.0, 0.0], free: [13.0, 100.0, 0.0, 0.0] },
            Capacity { total: [4.0, 500.0, 0.0, 0.0], free: [4.0, 500.0, 0.0, 0.0] },
        ];
        let text = |cpus, mem| shortage([cpus, mem, 0.0, 0.0], &agents);
        assert_eq!(text(64.0, 32.0), "needs 64 CPUs; the largest agent has 24, and 13 free");
        assert_eq!(
            text(1.0, 600.0),
            "needs 600 MB of memory; the largest agent has 900, and 100 free; another has 500 free"
        );
        assert_eq!(text(8.0, 200.0), "needs 8 CPUs, 200 MB of memory; no single agent has all of that free");
        assert!(text(0.1 + 0.2, 0.0).starts_with("needs 0.3 CPUs; an agent has that free"));
        assert_eq!(shortage([1.0, 0.0, 0.0, 0.0], &[]), "needs 1 CPU; no agent is active");
    }
}
