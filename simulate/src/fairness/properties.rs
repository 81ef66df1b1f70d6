//! Checks sharing incentive, envy-freeness, Pareto efficiency and strategy-proofness.

use super::{Amounts, bundle, dominant, tasks_in};

/// Smaller differences are rounding errors.
const TOLERANCE: f64 = 1e-6;

/// The violations of each fairness property.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Failures {
    /// Sharing incentive: a user would run more tasks on a private, equal partition of the machine.
    pub share: Failure,
    /// Envy-freeness: a user would run more tasks with another user's allocation.
    pub envy: Failure,
    /// Pareto efficiency: a user could get more without reducing any other allocation.
    pub efficiency: Failure,
    /// Strategy-proofness: a user gained by misreporting a demand.
    pub lies: Failure,
}

/// The violations of one property.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Failure {
    /// The number of problems with a violation.
    pub n: u32,
    /// The largest violation, as the dominant share of the tasks that a user was denied.
    pub worst: f64,
}

impl Failure {
    /// Records one problem. Each case is a user's demand, actual task count, and the task count to compare it
    /// with.
    fn add<'a>(&mut self, cases: impl Iterator<Item = (&'a Amounts, f64, f64)>) {
        let mut failed = false;
        for (demand, has, would_have) in cases.filter(|(_, has, would)| would - has > TOLERANCE * would) {
            failed = true;
            self.worst = self.worst.max((would_have - has) * dominant(demand));
        }
        self.n += u32::from(failed);
    }
}

impl Failures {
    /// The number of problems that violate each property, in the order share, envy, efficiency, lies.
    pub fn counts(&self) -> [u32; 4] {
        self.all().map(|failure| failure.n)
    }

    /// The largest violation of each property, in the same order as `counts`.
    pub fn worst(&self) -> [f64; 4] {
        self.all().map(|failure| failure.worst)
    }

    fn all(&self) -> [Failure; 4] {
        [self.share, self.envy, self.efficiency, self.lies]
    }

    pub(super) fn add(
        &mut self,
        demands: &[Amounts],
        lies: &[Amounts],
        is_whole: bool,
        divide: impl Fn(&[Amounts]) -> Vec<f64>,
    ) {
        let whole = |tasks: f64| if is_whole { (tasks + TOLERANCE).floor() } else { tasks };
        let tasks = divide(demands);
        let users = || demands.iter().zip(tasks.iter().copied());
        let equal = 1.0 / demands.len() as f64;
        self.share.add(users().map(|(demand, has)| (demand, has, whole(equal / dominant(demand)))));
        self.envy.add(users().flat_map(|(demand, has)| {
            users().map(move |(other, n)| (demand, has, whole(tasks_in(bundle(n, other), demand))))
        }));
        let used = users()
            .fold([0.0, 0.0], |sum: Amounts, (demand, n)| [sum[0] + n * demand[0], sum[1] + n * demand[1]]);
        let left = used.map(|used| (1.0 - used).max(0.0));
        self.efficiency.add(users().map(|(demand, has)| (demand, has, has + whole(tasks_in(left, demand)))));
        self.lies.add(lies.iter().enumerate().map(|(n, lie)| {
            let liar = n % demands.len();
            let mut told = demands.to_vec();
            told[liar] = *lie;
            let gets = bundle(divide(&told)[liar], lie);
            (&demands[liar], tasks[liar], whole(tasks_in(gets, &demands[liar])))
        }));
    }
}
