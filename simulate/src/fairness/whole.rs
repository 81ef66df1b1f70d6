//! Allocations for indivisible tasks.

use super::{Amounts, divisible};

/// The tolerance for comparing amounts, because floating-point sums are inexact.
const TOLERANCE: f64 = 1e-9;

/// Repeatedly gives a task to the user with the smallest measure whose task fits, as the allocator's sorter
/// does.
pub(super) fn fill(demands: &[Amounts], measure: fn(&Amounts) -> f64) -> Vec<f64> {
    let measures: Vec<f64> = demands.iter().map(measure).collect();
    fill_from(vec![0.0; demands.len()], demands, |user, tasks| tasks * measures[user])
}

/// Rounds the divisible solution down, then gives the remainder to the users who are furthest below it.
pub(super) fn ceei(demands: &[Amounts]) -> Vec<f64> {
    let exact = divisible::ceei(demands);
    let whole = exact.iter().map(|tasks| (tasks + TOLERANCE).floor()).collect();
    fill_from(whole, demands, |user, tasks| tasks / exact[user])
}

fn fill_from(mut tasks: Vec<f64>, demands: &[Amounts], has: impl Fn(usize, f64) -> f64) -> Vec<f64> {
    let mut left = [1.0, 1.0];
    for (demand, n) in demands.iter().zip(&tasks) {
        left = [left[0] - demand[0] * n, left[1] - demand[1] * n];
    }
    loop {
        let fits =
            |user: &usize| (0..2).all(|resource| demands[*user][resource] <= left[resource] + TOLERANCE);
        let next = (0..demands.len()).filter(fits);
        let Some(user) = next.min_by(|a, b| has(*a, tasks[*a]).total_cmp(&has(*b, tasks[*b]))) else {
            return tasks;
        };
        tasks[user] += 1.0;
        left = [left[0] - demands[user][0], left[1] - demands[user][1]];
    }
}
