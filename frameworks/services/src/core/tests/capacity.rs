//! What services conclude from the master's report of who holds what.

use mesos_api::problems::Condition;
use mesos_capacity::{AgentCapacity, Capacity, amounts};

use super::*;

fn agent(name: &str, total: &str, jobs: &str) -> (String, AgentCapacity) {
    let parse = |text| amounts(&Resources::parse(text, "*").expect("resources").scalar_quantities());
    (
        name.to_owned(),
        AgentCapacity {
            host: name.to_owned(),
            total: parse(total),
            others: parse(jobs),
            ..AgentCapacity::default()
        },
    )
}

fn risks(fixture: &mut ServicesFixture, others: &[(&str, &str)]) -> Vec<String> {
    let mut agents = BTreeMap::from([agent("a", "cpus:100;mem:100000", "")]);
    agents
        .extend(others.iter().enumerate().map(|(n, (total, jobs))| agent(&format!("other{n}"), total, jobs)));
    fixture.services.set_capacity(Capacity { agents, ..Capacity::default() });
    let problems = fixture.services.problems(fixture.now).into_iter();
    problems.filter(|problem| problem.condition == Condition::AtRisk).map(|problem| problem.detail).collect()
}

#[test]
fn a_service_is_at_risk_if_no_other_machine_has_its_memory() {
    let mut fixture = ServicesFixture::new(&["a"]);
    let service = |id| json!({"id": id, "cmd": "serve", "cpus": 2, "mem": 600});
    fixture.update(json!([service("/one"), service("/two")])).unwrap();
    fixture.run(3);
    let lacks_memory = "1 of 1 up; no other machine has enough free memory for it";
    assert_eq!(risks(&mut fixture, &[]), [""; 0], "a cluster of one machine is no news");
    assert_eq!(risks(&mut fixture, &[("cpus:4;mem:2000", "cpus:4")]), [""; 0], "CPUs can be overcommitted");
    assert_eq!(
        risks(&mut fixture, &[("cpus:4;mem:2000", "mem:1000")]),
        [lacks_memory],
        "there is room for one of them"
    );
    assert_eq!(risks(&mut fixture, &[("cpus:4;mem:500", "")]), [lacks_memory; 2]);
}

#[test]
fn an_upgrade_overcommits_only_as_many_cpus_as_the_service_had() {
    for (cpus, is_launched) in [(2, true), (3, false)] {
        let mut fixture = ServicesFixture::new(&["a"]);
        fixture.update(json!([{"id": "/web", "cmd": "serve 1", "cpus": 2}])).unwrap();
        fixture.run(3);
        fixture.update(json!([{"id": "/web", "cmd": "serve 2", "cpus": cpus}])).unwrap();
        let agents = [agent("a", "cpus:8;mem:4096", "cpus:6")].into();
        fixture.services.set_capacity(Capacity { agents, ..Capacity::default() });
        let operations =
            fixture.services.offer(&offer("a", "", "mem:1024;ports:[1-100]"), fixture.now, Uuid::nil);
        assert_eq!(!operations.is_empty(), is_launched, "{cpus} CPUs");
    }
}
