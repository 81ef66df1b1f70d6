//! Tests of agent operations and their cost.

use super::*;
use crate::state::operation::{Marked, Prune};

fn agent(id: &str) -> AgentInfo {
    AgentInfo { hostname: "h".into(), id: Some(AgentId::from(id)), ..Default::default() }
}

fn id(id: &str) -> AgentId {
    AgentId::from(id)
}

fn marked(agent: &str, nanoseconds: i64) -> Marked {
    Marked { agent_id: id(agent), time: TimeInfo { nanoseconds } }
}

/// Lists the outcome of each operation, then the agents in the registry.
fn check(operations: Vec<RegistryOperation>, expected: expect_test::Expect) {
    let mut registry = Registry::default();
    let mut out = String::new();
    for kind in operations {
        match registry.apply(&kind.into()) {
            Ok(()) => out.push_str("ok\n"),
            Err(refused) => out.push_str(&format!("{refused}\n")),
        }
    }
    let names = |ids: Vec<&AgentId>| ids.iter().map(|id| id.value.as_str()).collect::<Vec<_>>().join(",");
    out.push_str(&format!(
        "admitted={} unreachable={} gone={}\n",
        names(registry.admitted().map(|(id, _)| id).collect()),
        names(registry.unreachable().map(|(id, _)| id).collect()),
        names(registry.gone().map(|(id, _)| id).collect()),
    ));
    assert_eq!(Registry::from_proto(registry.to_proto()), Ok(registry), "proto round trip");
    expected.assert_eq(&out);
}

#[test]
fn an_agent_is_admitted_once() {
    check(
        vec![RegistryOperation::AdmitAgent(agent("a")), RegistryOperation::AdmitAgent(agent("a"))],
        expect_test::expect![[r#"
                ok
                agent a is already admitted
                admitted=a unreachable= gone=
            "#]],
    );
}

#[test]
fn only_admitted_agents_are_updated_removed_or_marked_unreachable() {
    check(
        vec![
            RegistryOperation::UpdateAgent(agent("a")),
            RegistryOperation::RemoveAgent(id("a")),
            RegistryOperation::MarkUnreachable(marked("a", 1)),
            RegistryOperation::AdmitAgent(AgentInfo::default()),
        ],
        expect_test::expect![[r#"
                agent a is not admitted
                agent a is not admitted
                agent a is not admitted
                the agent information has no id
                admitted= unreachable= gone=
            "#]],
    );
}

#[test]
fn an_unreachable_agent_becomes_reachable() {
    check(
        vec![
            RegistryOperation::AdmitAgent(agent("a")),
            RegistryOperation::AdmitAgent(agent("b")),
            RegistryOperation::MarkUnreachable(marked("b", 1)),
            RegistryOperation::MarkUnreachable(marked("a", 2)),
            RegistryOperation::MarkReachable(agent("a")),
            RegistryOperation::MarkReachable(agent("a")),
            RegistryOperation::MarkReachable(agent("c")),
        ],
        expect_test::expect![[r#"
                ok
                ok
                ok
                ok
                ok
                ok
                ok
                admitted=a,c unreachable=b gone=
            "#]],
    );
}

#[test]
fn an_agent_stays_gone_until_it_is_pruned() {
    check(
        vec![
            RegistryOperation::AdmitAgent(agent("a")),
            RegistryOperation::AdmitAgent(agent("b")),
            RegistryOperation::AdmitAgent(agent("c")),
            RegistryOperation::MarkUnreachable(marked("b", 1)),
            RegistryOperation::MarkUnreachable(marked("c", 1)),
            RegistryOperation::MarkGone(marked("a", 2)),
            RegistryOperation::MarkGone(marked("b", 3)),
            RegistryOperation::MarkGone(marked("a", 4)),
            RegistryOperation::MarkGone(marked("x", 4)),
            RegistryOperation::Prune(Prune { unreachable: vec![id("c")], gone: vec![id("a"), id("nobody")] }),
        ],
        expect_test::expect![[r#"
                ok
                ok
                ok
                ok
                ok
                ok
                ok
                agent a is already marked gone
                agent x is neither admitted nor unreachable
                ok
                admitted= unreachable= gone=b
            "#]],
    );
}

#[test]
fn gone_agents_are_never_readmitted() {
    check(
        vec![
            RegistryOperation::AdmitAgent(agent("a")),
            RegistryOperation::MarkGone(marked("a", 1)),
            RegistryOperation::MarkReachable(agent("a")),
            RegistryOperation::AdmitAgent(agent("a")),
            RegistryOperation::UpdateAgent(agent("a")),
            RegistryOperation::Prune(Prune { unreachable: vec![], gone: vec![id("a")] }),
            RegistryOperation::MarkReachable(agent("a")),
        ],
        expect_test::expect![[r#"
                ok
                ok
                agent a is already marked gone
                agent a is already marked gone
                agent a is already marked gone
                ok
                ok
                admitted=a unreachable= gone=
            "#]],
    );
}

#[test]
fn the_reason_of_a_refusal_has_a_limited_length() {
    let long = Refused::invalid("ä".repeat(10_000)).to_string();
    assert!(long.len() < 510, "{}", long.len());
    assert!(long.ends_with("ä..."), "{}", long.len());
}

/// The fastest of several rounds of marking agents unreachable and reachable, with a clone alive during each
/// operation.
#[allow(clippy::disallowed_methods)] // Measures this machine.
fn fastest_round(n_agents: usize) -> std::time::Duration {
    let slaves = (0..n_agents).map(|n| Slave { info: agent(&format!("a{n}")), ..Slave::default() }).collect();
    let proto = RegistryProto { slaves: Some(Slaves { slaves }), ..RegistryProto::default() };
    let mut registry = Registry::from_proto(proto).unwrap();
    let rounds = (0..5).map(|_| {
        let began = std::time::Instant::now();
        for n in 0..200 {
            let (name, reader) = (format!("a{n}"), registry.clone());
            registry.apply(&RegistryOperation::MarkUnreachable(marked(&name, n)).into()).unwrap();
            registry.apply(&RegistryOperation::DeactivateAgent(id(&name)).into()).unwrap();
            drop(reader);
        }
        for n in 0..200 {
            let (name, reader) = (format!("a{n}"), registry.clone());
            registry.apply(&RegistryOperation::MarkReachable(agent(&name)).into()).unwrap();
            registry.apply(&RegistryOperation::ReactivateAgent(id(&name)).into()).unwrap();
            drop(reader);
        }
        began.elapsed()
    });
    rounds.min().unwrap()
}

#[test]
fn the_cost_of_an_operation_does_not_depend_on_the_number_of_agents() {
    let (few, many) = (fastest_round(500), fastest_round(50_000));
    // With a hundred times as many agents the trees are only a level or two deeper.
    assert!(many < 20 * few, "{few:?} with few agents, {many:?} with many");
}

#[test]
fn an_operation_of_an_unknown_kind_is_refused() {
    assert_eq!(Registry::default().apply(&Operation::default()), Err(Refused::UnknownKind));
}
