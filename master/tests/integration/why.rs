//! `/views/why`: following its advice must produce an offer.

use libprocess::Node;
use mesos_api::v1::offer::{Operation, operation};
use mesos_api::v1::quota::QuotaConfig;
use mesos_api::v1::scheduler::{Call, call, event};
use mesos_api::v1::value::Scalar;
use mesos_api::v1::{CommandInfo, Filters, FrameworkInfo, TaskInfo, framework_info};
use mesos_master::OperatorRequest;
use mesos_testkit::eventually_ok;
use serde_json::Value;

use crate::support::http::{Scheduler, get};
use crate::support::*;

struct WhyFixture {
    node: Node,
    master: mesos_master::Handle,
}

impl WhyFixture {
    fn start() -> WhyFixture {
        let node = node();
        let master = mesos_master::start(&node, in_memory()).unwrap();
        let cluster = WhyFixture { node, master };
        cluster.add_agent("slave(1)");
        cluster
    }

    fn add_agent(&self, name: &str) {
        let (_, agent) = Agent::spawn(&self.node, name, self.master.pid.upid(), None);
        agent.expect("registered");
    }

    fn subscribe(&self, name: &str, role: &str) -> Scheduler {
        let multi_role =
            framework_info::Capability { r#type: Some(framework_info::capability::Type::MultiRole.into()) };
        let info = FrameworkInfo {
            name: name.into(),
            roles: vec![role.into()],
            capabilities: vec![multi_role],
            ..framework()
        };
        let subscribe = call::Subscribe { framework_info: info, ..Default::default() };
        let call = Call {
            r#type: Some(call::Type::Subscribe.into()),
            subscribe: Some(subscribe),
            ..Default::default()
        };
        Scheduler::subscribe(self.node.address(), &call, false)
    }

    /// Polls until the explanation starts with `begin`, and returns the response.
    #[track_caller]
    fn why(&self, of: &str, begin: &str) -> Value {
        eventually_ok(TIMEOUT, &format!("the answer starts with `{begin}`"), || {
            let reply = get(self.node.address(), &format!("/views/why?of={of}"));
            assert_eq!(reply.status, 200, "{}", reply.text());
            let why = reply.json();
            if why["answer"].as_str().unwrap().starts_with(begin) { Ok(why) } else { Err(why) }
        })
    }

    fn set_quota(&self, role: &str, guaranteed: &[(&str, f64)], limits: &[(&str, f64)]) {
        let amounts = |of: &[(&str, f64)]| {
            of.iter().map(|(name, value)| ((*name).to_owned(), Scalar { value: *value })).collect()
        };
        let config =
            QuotaConfig { role: role.into(), guarantees: amounts(guaranteed), limits: amounts(limits) };
        self.operate(OperatorRequest::UpdateQuota { configs: vec![config], force: true });
    }

    fn operate(&self, request: OperatorRequest) {
        let done = self.master.pid.dispatch(move |master, ctx| master.operate(request, ctx)).flatten();
        done.wait(TIMEOUT).unwrap().unwrap();
    }
}

fn of(kind: call::Type) -> Call {
    Call { r#type: Some(kind.into()), ..Call::default() }
}

/// Declines the next offer for a long time.
fn decline(scheduler: &mut Scheduler) {
    let offers = scheduler.wait(event::Type::Offers).offers.unwrap().offers;
    let decline = call::Decline {
        offer_ids: offers.into_iter().map(|offer| offer.id).collect(),
        filters: Some(Filters { refuse_seconds: Some(1000.0) }),
    };
    assert_eq!(scheduler.call(Call { decline: Some(decline), ..of(call::Type::Decline) }).status, 202);
}

fn helps(why: &Value) -> Vec<&str> {
    why["help"].as_array().unwrap().iter().map(|help| help["what"].as_str().unwrap()).collect()
}

#[test]
fn a_framework_that_refused_everything_revives_its_offers() {
    let cluster = WhyFixture::start();
    let mut spark = cluster.subscribe("spark", "*");
    decline(&mut spark);
    let why =
        cluster.why("spark", "spark will be offered nothing in the next cycle. Its next chance comes in");
    assert_eq!(
        (why["reasons"][0]["because"].as_str(), &why["good"]),
        (Some("spark declined the free resources"), &false.into())
    );
    assert_eq!(helps(&why), ["spark revives its offers"]);
    spark.call(of(call::Type::Revive));
    spark.wait(event::Type::Offers);

    spark.call(of(call::Type::Suppress));
    let why = cluster.why("spark", "spark is offered nothing: it suppressed its offers");
    assert_eq!(helps(&why)[0], "spark revives its offers");
}

#[test]
fn limits_and_guarantees_that_hold_offers_back_are_named() {
    let cluster = WhyFixture::start();
    cluster.set_quota("eng", &[], &[("cpus", 0.0), ("mem", 0.0)]);
    let mut spark = cluster.subscribe("spark", "eng");
    let why =
        cluster.why("spark", "spark, in role eng, is offered nothing: the limits of the role are reached");
    assert_eq!(helps(&why), ["A higher limit for role eng"]);
    cluster.set_quota("eng", &[], &[]);
    decline(&mut spark);

    cluster.set_quota("web", &[("cpus", 4.0), ("mem", 1024.0)], &[]);
    spark.call(of(call::Type::Revive));
    let why = cluster.why("role:eng", "spark, in role eng, will be offered nothing");
    assert_eq!(why["reasons"][0]["because"], "what is left is held back for role web");
    assert_eq!(helps(&why), ["A lower guarantee for role web"]);
    cluster.set_quota("web", &[], &[]);
    spark.wait(event::Type::Offers);
}

#[test]
fn another_agent_helps_if_others_hold_everything() {
    let cluster = WhyFixture::start();
    let mut first = cluster.subscribe("first", "*");
    first.wait(event::Type::Offers);
    let mut second = cluster.subscribe("second", "*");
    let why = cluster.why("second", "second will be offered nothing in the next cycle");
    assert_eq!(why["reasons"][0]["because"], "others hold everything");
    assert_eq!(why["reasons"][0]["detail"], "first on 1");
    assert_eq!(helps(&why), ["Add an agent, or wait for tasks to finish"]);
    cluster.add_agent("slave(2)");
    second.wait(event::Type::Offers);
}

#[test]
fn a_higher_priority_is_named_at_the_level_where_the_roles_part() {
    let cluster = WhyFixture::start();
    cluster.operate(OperatorRequest::UpdatePriorities([("eng/high".to_owned(), 10)].into()));
    let mut first = cluster.subscribe("first", "eng/high");
    first.wait(event::Type::Offers);
    let _second = cluster.subscribe("second", "eng/low");
    let why = cluster.why("second", "second, in role eng/low, will be offered nothing in the next cycle");
    assert_eq!(helps(&why)[0], "A priority of 10 for role eng/low");
    assert_eq!(
        why["help"][0]["effect"],
        "Role eng/high has that priority, and is offered free resources first."
    );
}

#[test]
fn a_demand_that_no_agent_can_meet_is_explained() {
    let cluster = WhyFixture::start();
    for (demand, answer) in [
        ("cpus:64", "No agent has cpus:64. The largest has cpus:4, on localhost."),
        ("cpu:1", "No agent has a resource `cpu`. Did you mean `cpus`?"),
        ("cpus:4%3Bmem:100", "1 agent has room for cpus:4; mem:100."),
    ] {
        cluster.why(demand, answer);
    }
    for (of, status, why) in [
        ("nobody", 404, "no framework or agent is called `nobody`"),
        ("", 400, "specify a subject"),
        ("cpus:x", 400, "`cpus:x` is not a valid resource list"),
    ] {
        let reply = get(cluster.node.address(), &format!("/views/why?of={of}"));
        assert_eq!(reply.status, status, "{} {}", reply.status, reply.text());
        assert!(reply.text().contains(why), "{} {}", reply.status, reply.text());
    }
}

#[test]
fn an_unused_agent_is_offered_after_each_advice() {
    let cluster = WhyFixture::start();
    let free = "cpus:4; mem:1024 are free on localhost";
    let why = cluster.why("localhost", free);
    assert_eq!(helps(&why), ["A framework that subscribes"]);
    let id = mesos_api::v1::AgentId::from(why["id"].as_str().unwrap());
    let mut spark = cluster.subscribe("spark", "*");
    decline(&mut spark);

    assert_eq!(helps(&cluster.why("localhost", &format!("{free}."))), ["spark revives its offers"]);
    spark.call(of(call::Type::Revive));
    spark.wait(event::Type::Offers);

    cluster.operate(OperatorRequest::Deactivate(id.clone()));
    assert_eq!(helps(&cluster.why("localhost", "localhost is deactivated")), ["Reactivate localhost"]);
    let why = cluster.why("cpus:1", "1 agent is large enough for cpus:1, but unhealthy, deactivated");
    assert_eq!(why["reasons"][0]["because"], "are large enough, but not active");
    cluster.operate(OperatorRequest::Reactivate(id.clone()));
    assert_eq!(spark.wait(event::Type::Offers).offers.unwrap().offers[0].agent_id, id);
}

#[test]
fn a_waiting_demand_is_met_after_the_advice() {
    let cluster = WhyFixture::start();
    let mut first = cluster.subscribe("first", "*");
    let offer = first.wait(event::Type::Offers).offers.unwrap().offers.remove(0);
    cluster.why("cpus:4", "1 agent has room for cpus:4.");
    cluster.why("localhost", "cpus:4; mem:1024 are free on localhost.");
    let task = TaskInfo {
        task_id: "t".into(),
        agent_id: offer.agent_id,
        resources: offer.resources,
        command: Some(CommandInfo { value: Some("true".into()), ..Default::default() }),
        ..Default::default()
    };
    let launch = Operation {
        r#type: Some(operation::Type::Launch.into()),
        launch: Some(operation::Launch { task_infos: vec![task] }),
        ..Default::default()
    };
    let accept = call::Accept { offer_ids: vec![offer.id], operations: vec![launch], filters: None };
    first.call(Call { accept: Some(accept), ..of(call::Type::Accept) });
    let mut second = cluster.subscribe("second", "*");
    assert_eq!(helps(&cluster.why("cpus:64", "No agent has")), ["A smaller demand, or a larger agent"]);
    let why = cluster.why("cpus:4", "1 agent is large enough for cpus:4, but too much is already used");
    assert_eq!(helps(&why), ["Add an agent, or wait for tasks to finish"]);
    cluster.add_agent("slave(2)");
    let offers = second.wait(event::Type::Offers).offers.unwrap().offers;
    let cpus = offers[0].resources.iter().find(|it| it.name == "cpus").unwrap();
    assert_eq!(cpus.scalar, Some(Scalar { value: 4.0 }));
}
