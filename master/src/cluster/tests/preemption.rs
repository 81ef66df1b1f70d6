//! Preemption of tasks for another role's quota guarantee.

use super::*;

impl ClusterFixture {
    /// Three tasks use three of four CPUs, and the fourth is offered. Role `web` has the given guarantee.
    fn full(guarantee: &str) -> ClusterFixture {
        let mut world = ClusterFixture::running(framework());
        let tasks = vec![command("t2", "cpus:1;mem:64"), command("t3", "cpus:1;mem:64")];
        world.offer("S0", "cpus:2;mem:128").accept(&["O1"], vec![launch(tasks)]);
        world.cluster.set_quota("web".into(), &resources(guarantee), true).unwrap();
        world.settle();
        world.offer("S0", "cpus:1;mem:64").log.clear();
        world
    }

    fn starved(&mut self, at: f64, roles: &[&str]) -> &mut Self {
        self.log.push_str(&format!("at {at} s: {roles:?}\n"));
        let roles = roles.iter().map(|role| (*role).to_owned()).collect();
        self.cluster.at(Time::from_secs_f64(at)).preempt_for(roles, Duration::from_secs(30));
        self.settle();
        self
    }
}

#[test]
fn after_the_grace_offers_are_rescinded_and_just_enough_is_killed_once() {
    let mut world = ClusterFixture::full("cpus:2");
    for at in [200.0, 229.0, 230.0, 260.0] {
        world.starved(at, &["web"]);
    }
    world.status(1, "t2", TaskState::TaskKilled).acknowledge("t2", TaskState::TaskKilled);
    assert!(!world.cluster.preemptions.has_victims());
    assert_eq!(world.count("tasks_preempted"), 1);
    world.expect(expect![[r#"
        at 200 s: ["web"]
        at 229 s: ["web"]
        at 230 s: ["web"]
        -> framework rescind O2
          recovered offered cpus:1; mem:64
        -> agent kill t2
        at 260 s: ["web"]
        agent reports t2 TASK_KILLED
          recovered used cpus:1; mem:64
        -> framework t2 TASK_KILLED REASON_CONTAINER_PREEMPTED (ack): Preempted for the guarantee of role web
        ACKNOWLEDGE
        -> agent acknowledge t2
    "#]]);
}

#[test]
fn grace_period_restarts_after_the_role_was_satisfied() {
    let mut world = ClusterFixture::full("cpus:3");
    world.starved(200.0, &["web"]).starved(210.0, &[]).starved(220.0, &["web"]).starved(240.0, &["web"]);
    assert_eq!(world.count("tasks_preempted"), 0);
    assert_eq!(world.starved(250.0, &["web"]).count("tasks_preempted"), 2);
}

#[test]
fn unsatisfiable_guarantee_preempts_nothing() {
    let mut world = ClusterFixture::full("gpus:1");
    world.starved(200.0, &["web"]).starved(230.0, &["web"]);
    assert_eq!((world.count("tasks_preempted"), world.cluster.offers.len()), (0, 1));
}
