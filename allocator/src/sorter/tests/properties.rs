//! Property tests of the sorter over random operation sequences.

use proptest::prelude::*;
use rand::SeedableRng;
use rand_xoshiro::Xoshiro256PlusPlus;

use super::*;

const PATHS: [&str; 8] = ["a", "a/b", "a/b/c", "a/d", "e", "e/f", "g/h/i", "g"];

#[derive(Clone, Debug)]
enum Action {
    Add(usize),
    Remove(usize),
    Active(usize, bool),
    Weight(usize, u8),
    Give(usize, u16, u16),
    TakeAll(usize),
    Grow(u16, u16),
    Refresh,
}

fn step() -> impl Strategy<Value = Action> {
    let client = 0..PATHS.len();
    prop_oneof![
        3 => client.clone().prop_map(Action::Add),
        1 => client.clone().prop_map(Action::Remove),
        4 => (client.clone(), any::<bool>()).prop_map(|(client, on)| Action::Active(client, on)),
        1 => (client.clone(), 1u8..5).prop_map(|(client, weight)| Action::Weight(client, weight)),
        6 => (client.clone(), 0u16..9, 0u16..9).prop_map(|(client, cpus, mem)| Action::Give(client, cpus, mem)),
        2 => client.prop_map(Action::TakeAll),
        1 => (0u16..5, 0u16..5).prop_map(|(cpus, mem)| Action::Grow(cpus, mem)),
        4 => Just(Action::Refresh),
    ]
}

proptest! {
    /// The incremental order always equals a full sort, however often the sorter is refreshed. The random
    /// order yields each active client exactly once, and no inactive client.
    #[test]
    fn the_lazy_order_is_the_full_order(steps in prop::collection::vec(step(), 1..120)) {
        let mut pool = Pool::default();
        let total = amounts(&mut pool, "100,100");
        pool.grow(&total);
        let mut lazy = Sorter::default();
        let mut eager = Sorter::default();
        let mut random = Sorter::new(SorterKind::Random);
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(steps.len() as u64);
        for step in steps {
            for sorter in [&mut lazy, &mut eager, &mut random] {
                match step.clone() {
                    Action::Add(client) => { sorter.add(PATHS[client], client); }
                    Action::Remove(client) => sorter.remove(client),
                    Action::Active(client, true) => { sorter.activate(client); }
                    Action::Active(client, false) => { sorter.deactivate(client); }
                    Action::Weight(client, weight) => sorter.set_weight(PATHS[client], f64::from(weight)),
                    Action::Give(client, cpus, mem) => {
                        sorter.allocated(client, &amounts(&mut pool, &format!("{cpus},{mem}")));
                    }
                    Action::TakeAll(client) => {
                        let held = sorter.held(client).cloned().unwrap_or_default();
                        sorter.unallocated(client, &held);
                    }
                    Action::Grow(..) | Action::Refresh => {}
                }
            }
            if let Action::Grow(cpus, mem) = step {
                let more = amounts(&mut pool, &format!("{cpus},{mem}"));
                pool.grow(&more);
            }
            eager.refresh(&pool);
            if matches!(step, Action::Refresh) {
                lazy.refresh(&pool);
                random.refresh(&pool);
                prop_assert_eq!(lazy.iter().collect::<Vec<_>>(), eager.turns(&mut rng).collect::<Vec<_>>());
            }
            let mut turns: Vec<usize> = random.turns(&mut rng).collect();
            turns.sort_unstable();
            let mut active: Vec<usize> = eager.iter().collect();
            active.sort_unstable();
            prop_assert_eq!(turns, active);
            for sorter in [&lazy, &eager, &random] {
                sorter.check_invariants(&pool)?;
            }
        }
    }

    /// Shares and ranks equal the values recomputed from the clients.
    #[test]
    fn shares_match_full_recomputation(
        steps in prop::collection::vec(step(), 1..120),
        kind in prop_oneof![Just(SorterKind::Drf), Just(SorterKind::Random)],
    ) {
        let mut pool = Pool::default();
        let total = amounts(&mut pool, "100,100");
        pool.grow(&total);
        let mut sorter = Sorter::new(kind);
        let mut model = Model { total: [100.0; 2], ..Model::default() };
        for step in steps {
            match step {
                Action::Add(client) => {
                    let added = sorter.add(PATHS[client], client);
                    prop_assert_eq!(added, !model.clients.contains_key(PATHS[client]));
                    model.clients.entry(PATHS[client]).or_default();
                }
                Action::Remove(client) => {
                    sorter.remove(client);
                    model.clients.remove(PATHS[client]);
                }
                Action::Active(client, true) => { sorter.activate(client); }
                Action::Active(client, false) => { sorter.deactivate(client); }
                Action::Weight(client, weight) => {
                    sorter.set_weight(PATHS[client], f64::from(weight));
                    model.weights.insert(PATHS[client].to_owned(), f64::from(weight));
                }
                Action::Give(client, cpus, mem) => {
                    sorter.allocated(client, &amounts(&mut pool, &format!("{cpus},{mem}")));
                    model.change(client, |known| {
                        known.held[0] += f64::from(cpus);
                        known.held[1] += f64::from(mem);
                    });
                }
                Action::TakeAll(client) => {
                    let held = sorter.held(client).cloned().unwrap_or_default();
                    sorter.unallocated(client, &held);
                    model.change(client, |known| known.held = [0.0; 2]);
                }
                Action::Grow(cpus, mem) => {
                    let more = amounts(&mut pool, &format!("{cpus},{mem}"));
                    pool.grow(&more);
                    model.total[0] += f64::from(cpus);
                    model.total[1] += f64::from(mem);
                }
                Action::Refresh => sorter.refresh(&pool),
            }
            let shares = model.shares();
            for path in PATHS.iter().copied().chain(["g/h"]) {
                prop_assert_eq!(sorter.weighted_share(path, &pool), shares.get(path).copied(), "{}", path);
            }
            sorter.check_invariants(&pool)?;
        }
        sorter.refresh(&pool);
        if kind == SorterKind::Drf {
            let ranks = |client: &usize| -> Vec<usize> {
                let ranks = sorter.ranks(*client, &pool).unwrap();
                ranks.iter().rev().map(|rank| rank.position.unwrap()).collect()
            };
            let order: Vec<usize> = sorter.iter().collect();
            let mut by_rank = order.clone();
            by_rank.sort_by_key(ranks);
            prop_assert_eq!(order, by_rank);
        } else {
            let chance = |client: usize| -> f64 {
                let ranks = sorter.ranks(client, &pool).unwrap();
                ranks.iter().map(|rank| rank.chance.unwrap()).product()
            };
            let chances: f64 = sorter.iter().map(chance).sum();
            prop_assert!((chances - f64::from(u8::from(sorter.has_active()))).abs() < 1e-9);
        }
    }
}

/// A reference model without a tree, which recomputes shares on every query.
#[derive(Default)]
struct Model {
    clients: BTreeMap<&'static str, ModelClient>,
    weights: BTreeMap<String, f64>,
    total: [f64; 2],
}

#[derive(Default)]
struct ModelClient {
    held: [f64; 2],
}

impl Model {
    fn change(&mut self, client: usize, f: impl Fn(&mut ModelClient)) {
        self.clients.get_mut(PATHS[client]).into_iter().for_each(f);
    }

    /// The weighted share of every path with clients.
    fn shares(&self) -> BTreeMap<&'static str, f64> {
        let mut held: BTreeMap<&'static str, [f64; 2]> = BTreeMap::new();
        for (path, known) in &self.clients {
            let ends = path.match_indices('/').map(|(end, _)| end).chain([path.len()]);
            for end in ends {
                let sum = held.entry(&path[..end]).or_default();
                sum[0] += known.held[0];
                sum[1] += known.held[1];
            }
        }
        let share = |(path, held): (&'static str, [f64; 2])| {
            let share = f64::max(held[0] / self.total[0], held[1] / self.total[1]);
            (path, share / self.weights.get(path).copied().unwrap_or(1.0))
        };
        held.into_iter().map(share).collect()
    }
}
