//! Idle frameworks starve nobody, and cause no busy loop of offers. Times are virtual milliseconds.

use std::collections::VecDeque;
use std::time::Duration;

use expect_test::expect;
use mesos_allocator::AgentAllocation;
use mesos_allocator::explain::{ExplainQuery, Reason};
use mesos_api::v1::{Filters, FrameworkId};

use crate::common::{AllocatorFixture, check, framework_id, resources};

const N_IDLE: usize = 100;

/// Idle frameworks, and the framework `busy`, which has the largest share.
struct Crowd {
    cluster: AllocatorFixture,
    refuse_seconds: f64,
    /// How long each framework takes to answer an offer.
    delay: u64,
    /// Whether `busy` launches a small task on each offer.
    launches: bool,
    clock: u64,
    outstanding: VecDeque<(u64, FrameworkId, AgentAllocation)>,
}

impl Crowd {
    fn new(n_agents: usize, n_roles: usize, refuse_seconds: f64, delay: u64) -> Crowd {
        let mut cluster = AllocatorFixture::default();
        cluster.run("agent full cpus:100 used=busy,r0,cpus:100 | framework busy role=r0");
        for n in 0..n_agents {
            cluster.run(&format!("agent a{n} cpus:8;mem:8000"));
        }
        for n in 0..N_IDLE {
            cluster.run(&format!("framework idle{n} role=r{}", n % n_roles));
        }
        Crowd { cluster, refuse_seconds, delay, launches: false, clock: 0, outstanding: VecDeque::new() }
    }

    /// Returns the recipient of each offer made within `millis`.
    fn run_for(&mut self, millis: u64) -> Vec<String> {
        let mut recipients = Vec::new();
        for _ in 0..millis {
            self.clock += 1;
            self.cluster.now += Duration::from_millis(1);
            while self.outstanding.front().is_some_and(|(due, ..)| *due <= self.clock) {
                let (_, id, offer) = self.outstanding.pop_front().unwrap();
                self.answer(&id, offer);
            }
            let AllocatorFixture { allocator, now, rng, .. } = &mut self.cluster;
            if self.clock % 1000 == 1 {
                allocator.consider_all_agents();
            }
            if !allocator.is_due() {
                continue;
            }
            for it in allocator.cycle(*now, rng).frameworks {
                for offer in it.offers {
                    recipients.push(it.framework_id.to_string());
                    self.outstanding.push_back((self.clock + self.delay, it.framework_id.clone(), offer));
                }
            }
        }
        recipients
    }

    fn answer(&mut self, id: &FrameworkId, offer: AgentAllocation) {
        let AllocatorFixture { allocator, now, .. } = &mut self.cluster;
        let agent = &offer.agent_id;
        if self.launches && id.as_str() == "busy" {
            let task = resources("cpus:0.01").allocated("r0");
            allocator.recover_resources(*now, id, agent, &(offer.resources - &task), None, false).unwrap();
            allocator.transition_offered_to_allocated(id, agent, &task).unwrap();
        } else {
            let filters = Filters { refuse_seconds: Some(self.refuse_seconds) };
            allocator.recover_resources(*now, id, agent, &offer.resources, Some(&filters), false).unwrap();
            allocator.pass_on(*now, id, agent, &offer.role);
        }
    }

    fn n_offers_to_busy(&mut self, millis: u64) -> usize {
        self.run_for(millis).iter().filter(|id| *id == "busy").count()
    }
}

#[test]
fn a_framework_with_demand_is_offered_an_agent_every_second() {
    for (n_roles, quota) in [(1, ""), (N_IDLE, ""), (1, "quota r0 g=cpus:108"), (2, "quota r1 g=cpus:1")] {
        for (refuse_seconds, delay) in [(5.0, 2), (0.0, 2), (5.0, 300), (0.0, 300)] {
            let case = format!("{n_roles} roles, `{quota}`, filter {refuse_seconds} s, delay {delay} ms");
            let mut crowd = Crowd::new(1, n_roles, refuse_seconds, delay);
            crowd.cluster.run(quota);
            crowd.run_for(delay * 110 + 1000);
            crowd.launches = true;
            crowd.cluster.run("revive busy");
            assert!(crowd.n_offers_to_busy(1000) > 0, "{case}");
            let n_offers = crowd.n_offers_to_busy(10_000);
            assert!(n_offers >= 9, "{case}: {n_offers}");
        }
    }
}

#[test]
fn without_filters_each_framework_is_offered_an_agent_once_per_interval() {
    let mut crowd = Crowd::new(1, 1, 0.0, 1);
    assert_eq!(crowd.run_for(3000).len(), 3 * (N_IDLE + 1));
    assert_eq!(crowd.n_offers_to_busy(3000), 3);
}

#[test]
fn the_offer_rate_does_not_grow_with_agents_times_frameworks() {
    let mut crowd = Crowd::new(30, 1, 0.0, 1);
    crowd.run_for(1000);
    let n_offers = crowd.run_for(1000).len();
    assert!(n_offers <= 30 + 256, "{n_offers}");
    crowd.cluster.run("revive busy");
    assert!(crowd.n_offers_to_busy(1000) >= 30);
}

#[test]
fn slow_idle_frameworks_all_get_a_turn_beside_a_greedy_one() {
    let mut crowd = Crowd::new(1, 1, 0.0, 50);
    crowd.launches = true;
    crowd.run_for(10_000);
    let recipients = crowd.run_for(60_000);
    assert!((0..N_IDLE).all(|n| recipients.contains(&format!("idle{n}"))));
}

#[test]
fn a_framework_that_declined_too_little_is_first_when_a_task_finishes() {
    check(
        "agent a cpus:4 used=rich,r,cpus:3 | agent b cpus:4 used=rich,r,cpus:4
         framework rich role=r | framework poor role=r | run
         pass poor a 5 | finish rich a | advance 1000 | cycle",
        expect![[r#"
            poor <- a cpus:1
            poor <- a cpus:4
        "#]],
    );
}

#[test]
fn explanations_follow_the_round() {
    let mut cluster = AllocatorFixture::default();
    cluster.run("agent a cpus:4 used=rich,r,cpus:3 | framework rich role=r | framework poor role=r | run");
    cluster.run("pass poor a 0");
    let is_first = |id: &str| {
        let explained =
            cluster.allocator.explain(cluster.now, &framework_id(id), &ExplainQuery::default()).unwrap();
        let groups = explained.roles[0].agents.as_ref().unwrap();
        matches!(groups[0].agents[0].reason, Reason::WouldBeOffered { before: None, .. })
    };
    assert_eq!((is_first("rich"), is_first("poor")), (true, false));
}
