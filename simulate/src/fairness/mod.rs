//! Measures the four fairness properties of DRF and its alternatives on random demands. See the DRF paper
//! (Ghodsi et al., NSDI 2011), sections 3 to 6.
//!
//! The model is one machine with two resources, and users whose tasks each need a fixed amount of both. All
//! amounts are fractions of the machine.

mod divisible;
mod properties;
mod whole;

pub use properties::Failures;
use rand::{RngExt, SeedableRng};
use rand_xoshiro::Xoshiro256PlusPlus;

/// Amounts of the two resources, as fractions of the machine.
pub type Amounts = [f64; 2];

/// An allocation policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Policy {
    /// Dominant resource fairness: equalizes the users' dominant shares.
    Drf,
    /// Asset fairness: equalizes the sum of each user's resource shares.
    AssetFairness,
    /// Competitive equilibrium from equal incomes: users start with equal shares of everything and trade.
    /// This maximizes the product of their task counts.
    Ceei,
    /// The machine is split into this many equal slots. Users get equal numbers of slots, and a task occupies
    /// whole slots.
    Slots(u32),
}

impl Policy {
    /// The number of tasks that each user gets if tasks are divisible.
    pub fn divide(self, demands: &[Amounts]) -> Vec<f64> {
        match self {
            Policy::Drf => divisible::fill(demands, dominant),
            Policy::AssetFairness => divisible::fill(demands, sum),
            Policy::Ceei => divisible::ceei(demands),
            Policy::Slots(n_slots) => divisible::slots(demands, n_slots),
        }
    }

    /// The number of tasks that each user gets if tasks are indivisible.
    pub fn divide_whole(self, demands: &[Amounts]) -> Vec<f64> {
        match self {
            Policy::Drf => whole::fill(demands, dominant),
            Policy::AssetFairness => whole::fill(demands, sum),
            Policy::Ceei => whole::ceei(demands),
            Policy::Slots(n_slots) => {
                divisible::slots(demands, n_slots).iter().map(|n| (n + 1e-9).floor()).collect()
            }
        }
    }
}

fn dominant(demand: &Amounts) -> f64 {
    demand[0].max(demand[1])
}

fn sum(demand: &Amounts) -> f64 {
    demand[0] + demand[1]
}

/// How many tasks with this demand fit into `amounts`.
fn tasks_in(amounts: Amounts, demand: &Amounts) -> f64 {
    (amounts[0] / demand[0]).min(amounts[1] / demand[1])
}

/// The resources that `n_tasks` tasks use.
fn bundle(n_tasks: f64, demand: &Amounts) -> Amounts {
    [n_tasks * demand[0], n_tasks * demand[1]]
}

/// Measures how often and by how much `policy` violates each property, on `n_problems` random problems.
/// `is_whole` makes tasks indivisible.
pub fn measure(policy: Policy, is_whole: bool, n_problems: u32, seed: u64) -> Failures {
    let mut rng = Xoshiro256PlusPlus::seed_from_u64(seed);
    let mut failures = Failures::default();
    for _ in 0..n_problems {
        let n_users = rng.random_range(2..=5);
        // Log-uniform between 0.1% and 10% of the machine.
        let mut part = || 10f64.powf(rng.random_range(-3.0..-1.0));
        let demands: Vec<Amounts> = (0..n_users).map(|_| [part(), part()]).collect();
        let lies: Vec<Amounts> = (0..10).map(|_| [part(), part()]).collect();
        let divide = |demands: &[Amounts]| match is_whole {
            true => policy.divide_whole(demands),
            false => policy.divide(demands),
        };
        failures.add(&demands, &lies, is_whole, divide);
    }
    failures
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The example from the DRF paper: 9 CPUs and 18 GB, with tasks of ⟨1 CPU, 4 GB⟩ and ⟨3 CPUs, 1 GB⟩.
    const EXAMPLE: [Amounts; 2] = [[1.0 / 9.0, 4.0 / 18.0], [3.0 / 9.0, 1.0 / 18.0]];

    #[test]
    fn the_example_is_divided_as_in_the_paper() {
        let cases = [
            (Policy::Drf, [3.0, 2.0]),
            (Policy::AssetFairness, [2.52, 2.16]),
            // 45/11 and 18/11.
            (Policy::Ceei, [4.0909, 1.6364]),
        ];
        for (policy, expected) in cases {
            let tasks = policy.divide(&EXAMPLE);
            let is_near = tasks.iter().zip(expected).all(|(one, other)| (one - other).abs() < 1e-4);
            assert!(is_near, "{policy:?}: {tasks:?}, not {expected:?}");
        }
        assert_eq!(Policy::Drf.divide_whole(&EXAMPLE), [3.0, 2.0]);
    }

    #[test]
    fn with_divisible_tasks_only_drf_has_all_four_properties() {
        let of = |policy| measure(policy, false, 1_000, 1);
        let drf = of(Policy::Drf);
        assert_eq!(drf.counts(), [0; 4], "{drf:?}");
        // [share, envy, efficiency, lies]
        let [share, envy, efficiency, lies] = of(Policy::AssetFairness).counts();
        assert!(share > 50, "{share} {envy} {efficiency} {lies}");
        assert!(envy == 0, "{share} {envy} {efficiency} {lies}");
        assert!(efficiency == 0, "{share} {envy} {efficiency} {lies}");
        let [share, envy, efficiency, lies] = of(Policy::Ceei).counts();
        assert!(share == 0, "{share} {envy} {efficiency} {lies}");
        assert!(envy == 0, "{share} {envy} {efficiency} {lies}");
        assert!(efficiency == 0, "{share} {envy} {efficiency} {lies}");
        assert!(lies > 50, "{share} {envy} {efficiency} {lies}");
        let [_, _, efficiency, _] = of(Policy::Slots(14)).counts();
        assert!(efficiency > 500, "{efficiency}");
    }

    #[test]
    fn with_whole_tasks_drf_fails_by_no_more_than_the_largest_tasks() {
        let drf = measure(Policy::Drf, true, 500, 1);
        // No task needs more than a tenth of a resource. Rounding costs a user at most one task, and a lie
        // can avoid that loss and gain one more.
        let [share, envy, efficiency, lies] = drf.worst();
        assert!(share <= 0.1, "{drf:?}");
        assert!(envy <= 0.1, "{drf:?}");
        assert!(efficiency == 0.0, "{drf:?}");
        assert!(lies <= 0.2, "{drf:?}");
    }
}
