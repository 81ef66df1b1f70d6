//! The batch queue's claim, and the capacity that the queue is told.

use mesos_capacity::{Amounts, CapacityRequest};

use super::*;

fn on_agent(cpus: f64) -> BTreeMap<String, Amounts> {
    [(id("S0"), [("cpus".to_owned(), cpus), ("mem".to_owned(), 128.0)].into())].into()
}

impl ClusterFixture {
    fn claim(&mut self, cpus: f64) -> &mut Self {
        self.cluster
            .set_claim(&"queue".into(), CapacityRequest { claim: on_agent(cpus), ..Default::default() });
        self.settle();
        self
    }

    fn offered_cpus(&self) -> Vec<f64> {
        self.cluster.offers.values().map(|it| it.resources.cpus().to_f64()).collect()
    }
}

#[test]
fn other_frameworks_get_only_what_the_claim_leaves_until_it_expires() {
    let (mut world, free) = (ClusterFixture::running(framework()), "cpus:3;mem:960");
    assert!(world.offer("S0", free).claim(2.0).offered_cpus().is_empty());
    assert_eq!(world.offer("S0", free).claim(2.0).offered_cpus(), [1.0]);
    assert!(world.claim(4.0).offer("S0", free).offered_cpus().is_empty());
    let agent = &world.cluster.capacity(&CapacityRequest::default(), String::new()).agents[&id("S0")];
    assert_eq!((agent.total["cpus"], agent.others["cpus"], agent.is_contested), (4.0, 1.0, true));
    world.cluster.at(world.cluster.now + Duration::from_secs(3));
    assert_eq!(world.offer("S0", free).offered_cpus(), [3.0]);
}

#[test]
fn the_queue_can_cap_its_own_offers() {
    let mut world = ClusterFixture::running(framework());
    let offer_caps = [("*".to_owned(), on_agent(1.0))].into();
    world.cluster.set_claim(&id("0000").into(), CapacityRequest { offer_caps, ..Default::default() });
    assert_eq!(world.offer("S0", "cpus:3;mem:960").offer("S0", "cpus:2;mem:832").offered_cpus(), [1.0]);
}

#[test]
fn a_claim_binds_only_roles_without_a_higher_priority() {
    for (priority, offered) in [(-1, vec![3.0]), (0, vec![]), (1, vec![])] {
        let mut world = ClusterFixture::running(framework());
        world.cluster.operate(1, OperatorRequest::UpdatePriorities([("jobs".to_owned(), priority)].into()));
        world.settle();
        let request =
            CapacityRequest { claim: on_agent(4.0), claim_role: "jobs/big".to_owned(), ..Default::default() };
        world.cluster.set_claim(&"queue".into(), request.clone());
        world.offer("S0", "cpus:3;mem:960").cluster.set_claim(&"queue".into(), request);
        assert_eq!(world.offered_cpus(), offered);
    }
}
