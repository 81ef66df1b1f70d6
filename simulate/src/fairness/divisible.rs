//! Exact allocations for divisible tasks.

use super::{Amounts, dominant};

/// Progressive filling: raises all users' allocations at rates that keep `measure` equal, until a resource is
/// exhausted. Every task needs both resources, so no user can get more after that.
pub(super) fn fill(demands: &[Amounts], measure: fn(&Amounts) -> f64) -> Vec<f64> {
    let speeds: Vec<f64> = demands.iter().map(|demand| 1.0 / measure(demand)).collect();
    let used =
        |resource: usize| demands.iter().zip(&speeds).map(|(it, speed)| it[resource] * speed).sum::<f64>();
    let time = 1.0 / used(0).max(used(1));
    speeds.into_iter().map(|speed| speed * time).collect()
}

/// The market equilibrium when all users have equal budgets. The price is found by bisection, because demand
/// for a resource falls as its price rises.
pub(super) fn ceei(demands: &[Amounts]) -> Vec<f64> {
    let n = demands.len() as f64;
    let tasks = |price: f64| -> Vec<f64> {
        demands.iter().map(|demand| 1.0 / (n * (price * demand[0] + (1.0 - price) * demand[1]))).collect()
    };
    let asks_more_of_first = |price: f64| {
        let excess = |(it, tasks): (&Amounts, f64)| tasks * (it[0] - it[1]);
        demands.iter().zip(tasks(price)).map(excess).sum::<f64>() > 0.0
    };
    let (mut low, mut high) = (0.0, 1.0);
    // 52 iterations reach the full precision of an `f64`.
    for _ in 0..52 {
        let middle = (low + high) / 2.0;
        if asks_more_of_first(middle) {
            low = middle;
        } else {
            high = middle;
        }
    }
    tasks((low + high) / 2.0)
}

/// Each user gets the same number of slots, and a task occupies enough slots to cover its dominant resource.
pub(super) fn slots(demands: &[Amounts], n_slots: u32) -> Vec<f64> {
    let n_slots = f64::from(n_slots);
    let each = n_slots / demands.len() as f64;
    demands.iter().map(|demand| each / (dominant(demand) * n_slots - 1e-9).ceil().max(1.0)).collect()
}
