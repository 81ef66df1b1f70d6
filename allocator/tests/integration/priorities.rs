//! The rules of strict priorities, over random histories of frameworks that take what they need and decline the rest.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use mesos_allocator::{
    Allocation, Claimant, FairSharing, FrameworkOptions, Options, Policy, Rank, SharedPolicy,
};
use mesos_api::resources::Resources;
use proptest::collection::vec;
use proptest::prelude::*;

use crate::common::{
    AllocatorFixture, agent_capabilities, agent_id, agent_info, framework_id, framework_info, quota,
    resources,
};

const ROLES: [&str; 4] = ["a", "b", "c", "d"];
const N_AGENTS: usize = 6;

/// Each role has one framework of the same name, and each agent has room for one task.
struct World {
    fixture: AllocatorFixture,
    priorities: [i32; 4],
    /// The tasks that each role waits to launch.
    n_wanted: [usize; 4],
    running: Vec<(usize, String, Resources)>,
    /// Each offer that was used, as its role and the state before it.
    launches: Vec<Launch>,
}

struct Launch {
    role: usize,
    priorities: [i32; 4],
    n_wanted: [usize; 4],
    n_running: [usize; 4],
}

impl World {
    fn new(policy: Option<SharedPolicy>, seed: u64) -> World {
        let mut fixture = AllocatorFixture::new(Options { policy, ..Options::default() }, seed);
        for n in 0..N_AGENTS {
            let (id, capabilities) = (format!("agent{n}"), agent_capabilities(false));
            let total = resources("cpus:1;mem:64");
            fixture
                .allocator
                .add_agent(&agent_id(&id), &agent_info(&id, None), &capabilities, None, total, &[])
                .unwrap();
        }
        for role in ROLES {
            let info = framework_info(&["framework", role, &format!("role={role}")]);
            fixture
                .allocator
                .add_framework(&framework_id(role), &info, &[], true, &FrameworkOptions::default())
                .unwrap();
        }
        World { fixture, priorities: [0; 4], n_wanted: [0; 4], running: Vec::new(), launches: Vec::new() }
    }

    fn n_running(&self) -> [usize; 4] {
        [0, 1, 2, 3].map(|role| self.running.iter().filter(|(owner, ..)| *owner == role).count())
    }

    fn apply(&mut self, step: &Action) {
        let AllocatorFixture { allocator, now, .. } = &mut self.fixture;
        match *step {
            Action::Prioritize(role, priority) => {
                self.priorities[role] = priority;
                allocator.update_priorities(&BTreeMap::from([(ROLES[role].to_owned(), priority)])).unwrap();
            }
            Action::Want(role, n) => {
                self.n_wanted[role] += n;
                allocator.revive_offers(&framework_id(ROLES[role]), &Default::default()).unwrap();
            }
            Action::End(_) if self.running.is_empty() => {}
            Action::End(nth) => {
                let (role, agent, held) = self.running.remove(nth % self.running.len());
                allocator
                    .recover_resources(*now, &framework_id(ROLES[role]), &agent_id(&agent), &held, None, true)
                    .unwrap();
            }
        }
    }

    /// Runs a full cycle, and those that declines cause.
    fn settle(&mut self) {
        self.fixture.now += Duration::from_secs(1);
        self.fixture.allocator.consider_all_agents();
        while self.fixture.allocator.is_due() {
            let AllocatorFixture { allocator, now, rng, .. } = &mut self.fixture;
            let allocation = allocator.cycle(*now, rng);
            self.answer(allocation);
        }
    }

    fn answer(&mut self, allocation: Allocation) {
        let (n_wanted, n_running) = (self.n_wanted, self.n_running());
        for framework in allocation.frameworks {
            let (id, AllocatorFixture { allocator, now, .. }) = (&framework.framework_id, &mut self.fixture);
            let role = ROLES.iter().position(|role| framework_id(role) == *id).unwrap();
            for offer in framework.offers {
                if self.n_wanted[role] == 0 {
                    allocator
                        .recover_resources(*now, id, &offer.agent_id, &offer.resources, None, false)
                        .unwrap();
                    allocator.pass_on(*now, id, &offer.agent_id, &offer.role);
                    continue;
                }
                self.n_wanted[role] -= 1;
                allocator.transition_offered_to_allocated(id, &offer.agent_id, &offer.resources).unwrap();
                self.launches.push(Launch { role, priorities: self.priorities, n_wanted, n_running });
                self.running.push((role, offer.agent_id.to_string(), offer.resources));
            }
        }
    }
}

#[derive(Clone, Debug)]
enum Action {
    Prioritize(usize, i32),
    Want(usize, usize),
    End(usize),
}

fn history() -> impl Strategy<Value = Vec<Action>> {
    let step = prop_oneof![
        1 => (0..4usize, -1..2i32).prop_map(|(role, priority)| Action::Prioritize(role, priority)),
        2 => (0..4usize, 1..6usize).prop_map(|(role, n)| Action::Want(role, n)),
        5 => any::<usize>().prop_map(Action::End),
    ];
    vec(step, 0..60)
}

fn run(mut world: World, steps: &[Action]) -> World {
    for step in steps {
        world.apply(step);
        world.settle();
        world.fixture.allocator.check_invariants().unwrap();
    }
    world
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(mesos_testkit::n_seeds(24, 256)))]

    #[test]
    fn no_role_launches_while_a_higher_priority_waits(steps in history(), seed: u64) {
        for Launch { role, priorities, n_wanted, .. } in run(World::new(None, seed), &steps).launches {
            prop_assert!((0..4).all(|other| priorities[other] <= priorities[role] || n_wanted[other] == 0));
        }
    }

    #[test]
    fn what_a_higher_priority_declines_goes_to_lower_ones(steps in history(), seed: u64) {
        let mut world = run(World::new(None, seed), &steps);
        world.settle();
        prop_assert!(world.running.len() == N_AGENTS || world.n_wanted == [0; 4]);
    }

    #[test]
    fn equal_priorities_share_by_drf(steps in history(), seed: u64) {
        let mut world = run(World::new(None, seed), &steps);
        (0..4).for_each(|role| world.apply(&Action::Want(role, 100)));
        world.settle();
        // From now on, one agent at a time becomes free, and every role wants it.
        world.launches.clear();
        for Launch { role, priorities, n_running, .. } in run(world, &[const { Action::End(0) }; 12]).launches {
            prop_assert!((0..4).all(|other| priorities[other] != priorities[role] || n_running[role] <= n_running[other]));
        }
    }

    #[test]
    fn the_lowest_priority_still_gets_its_guarantee(steps in history(), seed: u64) {
        let mut world = World::new(None, seed);
        world.fixture.allocator.update_quota("d", quota(&["g=cpus:2;mem:128"])).unwrap();
        let mut world = run(world, &steps);
        world.apply(&Action::Prioritize(3, -9));
        (0..4).for_each(|role| world.apply(&Action::Want(role, 100)));
        world.settle();
        prop_assert!(world.n_running()[3] >= 2);
    }

    #[test]
    fn fair_sharing_is_strict_priority_without_priorities(steps in history(), seed: u64) {
        let without: Vec<_> = steps.iter().map(|step| match step {
            Action::Prioritize(role, _) => Action::Prioritize(*role, 0),
            other => other.clone(),
        }).collect();
        let fair = run(World::new(Some(SharedPolicy(Arc::new(FairSharing))), seed), &steps);
        prop_assert_eq!(fair.running, run(World::new(None, seed), &without).running);
    }
}

#[test]
fn a_custom_policy_is_told_the_role_and_the_framework() {
    struct Favours;
    impl Policy for Favours {
        fn rank(&self, claimant: &Claimant<'_>) -> Rank {
            assert!(claimant.framework.is_none_or(|id| framework_id(claimant.role).as_str() == id));
            Rank { priority: i32::from(claimant.role == "c"), share: 0.0 }
        }
    }
    let mut world = World::new(Some(SharedPolicy(Arc::new(Favours))), 1);
    (0..4).for_each(|role| world.apply(&Action::Want(role, 100)));
    world.settle();
    assert_eq!(world.n_running(), [0, 0, N_AGENTS, 0]);
}
