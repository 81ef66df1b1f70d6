//! The v1 operator API and the classic endpoints: reads, writes and event subscriptions.

use libprocess::Node;
use mesos_api::schema::Described;
use mesos_api::v1::master::{Event, event};
use mesos_api::v1::scheduler::{Call, call};
use mesos_testkit::eventually_is;
use serde_json::{Value, json};

use crate::support::http::{Scheduler, Stream, get, request};
use crate::support::*;

struct OperatorApiFixture {
    node: Node,
    agent: String,
    _master: mesos_master::Handle,
}

impl OperatorApiFixture {
    fn start() -> OperatorApiFixture {
        let node = node();
        let master = mesos_master::start(&node, in_memory()).unwrap();
        let (_, agent) = Agent::spawn(&node, "slave(1)", master.pid.upid(), None);
        let agent = agent.expect("registered").to_string();
        OperatorApiFixture { node, agent, _master: master }
    }

    /// Sends a request and returns the response's status and body.
    fn ask(&self, method: &str, path: &str, body: &str) -> (u16, String) {
        let headers = [("Content-Type", "application/json")];
        let reply = request(self.node.address(), method, path, &headers, body.as_bytes());
        (reply.status, reply.text())
    }

    fn call(&self, call: &Value) -> (u16, Value) {
        let (status, text) = self.ask("POST", "/api/v1", &call.to_string());
        (status, serde_json::from_str(&text).unwrap_or(Value::String(text)))
    }

    fn read(&self, kind: &str) -> Value {
        let (status, mut said) = self.call(&json!({ "type": kind }));
        assert_eq!((status, &said["type"]), (200, &kind.into()), "{said}");
        said[kind.to_lowercase()].take()
    }
}

fn follow(node: &Node) -> Stream {
    Stream::open(node.address(), "/api/v1", false, br#"{"type":"SUBSCRIBE"}"#)
}

pub(crate) fn next<M: Described>(stream: &mut Stream) -> Option<M> {
    stream.next()
}

pub(crate) fn subscribe() -> Call {
    let subscribe = call::Subscribe { framework_info: framework(), ..Default::default() };
    Call { r#type: Some(call::Type::Subscribe.into()), subscribe: Some(subscribe), ..Default::default() }
}

#[test]
fn what_operators_set_is_read_by_both_apis() {
    let cluster = OperatorApiFixture::start();
    let done = (200, String::new());
    assert_eq!(cluster.ask("PUT", "/weights", r#"[{"role":"a/b","weight":2}]"#), done);
    assert_eq!(cluster.read("GET_WEIGHTS"), json!({ "weight_infos": [{ "role": "a/b", "weight": 2.0 }] }));
    let (status, said) = cluster.ask("PUT", "/weights", r#"{"role":"a"}"#);
    assert_eq!((status, &*said), (400, "Expecting a list"));

    let quota = r#"{"role":"a","guarantee":[{"name":"cpus","type":"SCALAR","scalar":{"value":VALUE}}]}"#;
    let (status, said) = cluster.ask("POST", "/quota", &quota.replace("VALUE", "1000"));
    assert_eq!(status, 409, "{said}");
    assert!(said.contains("cpus:1000 would be guaranteed"), "{said}");
    assert_eq!(cluster.ask("POST", "/master/quota", &quota.replace("VALUE", "1")), done);
    let (status, said) = cluster.ask("POST", "/quota", &quota.replace("VALUE", "1"));
    assert_eq!(status, 400, "{said}");
    assert!(said.contains("has quota already"), "{said}");
    assert_eq!(cluster.read("GET_QUOTA")["status"]["configs"][0]["limits"]["cpus"]["value"], 1.0);

    let roles = get(cluster.node.address(), "/roles").json();
    let names: Vec<_> = roles["roles"].as_array().unwrap().iter().map(|role| &role["name"]).collect();
    assert_eq!(names, ["a", "a/b"]);
    assert_eq!(roles["roles"][0]["quota"]["guarantee"], json!({ "cpus": 1.0 }));
    assert_eq!(cluster.ask("DELETE", "/quota/a", ""), done);
    assert_eq!(cluster.ask("DELETE", "/quota/a", ""), (400, "Role 'a' has no quota set".into()));
    assert_eq!(cluster.ask("GET", "/quota", ""), (200, "{}".into()));

    let cpu = "%5B%7B%22name%22:%22cpus%22,%22type%22:%22SCALAR%22,%22scalar%22:%7B%22value%22:1%7D,%22reservations%22:\
               %5B%7B%22type%22:%22DYNAMIC%22,%22role%22:%22a%22%7D%5D%7D%5D";
    let form = format!("slaveId={}&resources={cpu}", cluster.agent);
    assert_eq!(cluster.ask("POST", "/reserve", &form), (202, String::new()));
    let roles = cluster.read("GET_ROLES");
    assert_eq!(roles["roles"][0]["name"], "a");
    let agents = cluster.read("GET_AGENTS");
    let reserved = |it: &Value| it["role"] == "a" && it["scalar"]["value"] == 1.0;
    assert!(agents["agents"][0]["total_resources"].as_array().unwrap().iter().any(reserved), "{agents}");
    assert_eq!(cluster.ask("POST", "/unreserve", &form).0, 202);
    assert_eq!(cluster.ask("POST", "/unreserve", &form).0, 409);
    let (status, said) = cluster.ask("POST", "/reserve", "slaveId=x");
    assert_eq!((status, &*said), (400, "Missing 'resources' in the form in the body: resources=..."));

    let schedule =
        r#"{"windows":[{"machine_ids":[{"hostname":"h"}],"unavailability":{"start":{"nanoseconds":1}}}]}"#;
    assert_eq!(cluster.ask("POST", "/maintenance/schedule", schedule), done);
    assert_eq!(cluster.ask("POST", "/machine/down", r#"[{"hostname":"h"}]"#), done);
    let down = json!({ "status": { "down_machines": [{ "hostname": "h" }] } });
    assert_eq!(cluster.read("GET_MAINTENANCE_STATUS"), down);
    assert_eq!(get(cluster.node.address(), "/maintenance/status").json(), down["status"]);
    assert_eq!(cluster.ask("POST", "/machine/up", r#"[{"hostname":"h"}]"#), done);
}

#[test]
fn a_limit_below_what_a_role_uses_needs_force() {
    let cluster = OperatorApiFixture::start();
    let reserve = json!({ "type": "RESERVE_RESOURCES", "reserve_resources": { "agent_id": { "value": cluster.agent },
        "resources": [{ "name": "cpus", "type": "SCALAR", "scalar": { "value": 2 },
                        "reservations": [{ "type": "DYNAMIC", "role": "a/b" }] }] } });
    assert_eq!(cluster.call(&reserve).0, 202);
    let limit = |force: bool| {
        json!({ "type": "UPDATE_QUOTA", "update_quota": { "force": force,
            "quota_configs": [{ "role": "a", "limits": { "cpus": { "value": 1 } } }] } })
    };
    let (status, said) = cluster.call(&limit(false));
    assert_eq!(status, 400);
    assert!(
        said.as_str().unwrap().starts_with("Role 'a' uses cpus:2, more than its new limits allow"),
        "{said}"
    );
    assert_eq!(cluster.call(&limit(true)).0, 200);
}

#[test]
fn a_cross_origin_request_changes_nothing() {
    let cluster = OperatorApiFixture::start();
    let headers = [("Content-Type", "application/json"), ("Origin", "http://evil.example")];
    for (method, path, body) in [
        (
            "POST",
            "/api/v1",
            r#"{"type":"SET_LOGGING_LEVEL","set_logging_level":{"level":1,"duration":{"nanoseconds":1}}}"#,
        ),
        ("POST", "/api/v1", r#"{"type":"REMOVE_QUOTA","remove_quota":{"role":"a"}}"#),
        ("POST", "/teardown", "frameworkId=f"),
        ("PUT", "/weights", r#"[{"role":"a","weight":2}]"#),
    ] {
        let reply = request(cluster.node.address(), method, path, &headers, body.as_bytes());
        assert_eq!(reply.status, 403, "{path} {body}: {}", reply.text());
    }
}

#[test]
fn subscribers_see_the_cluster_and_then_every_change() {
    let cluster = OperatorApiFixture::start();
    let mut stream = follow(&cluster.node);
    let first = next::<Event>(&mut stream).unwrap();
    let state = first.subscribed.unwrap().get_state.unwrap();
    assert_eq!(state.get_agents.unwrap().agents.len(), 1);
    assert_eq!(next::<Event>(&mut stream).unwrap().r#type(), event::Type::Heartbeat);

    let scheduler = Scheduler::subscribe(cluster.node.address(), &subscribe(), false);
    let added = next::<Event>(&mut stream).unwrap().framework_added.unwrap().framework;
    assert_eq!(added.framework_info.id.unwrap().as_str(), scheduler.framework_id);
    assert!(added.connected);
    assert!(added.active);
    let teardown = format!("frameworkId={}", scheduler.framework_id);
    assert_eq!(cluster.ask("POST", "/teardown", &teardown).0, 200);
    assert!(next::<Event>(&mut stream).unwrap().framework_removed.is_some());
    assert_eq!(cluster.ask("POST", "/teardown", &teardown).0, 400);
}

#[test]
fn a_new_subscriber_replaces_the_oldest_when_there_are_too_many() {
    let node = node();
    let flags = mesos_master::Flags { max_operator_event_stream_subscribers: 2, ..in_memory() };
    let _master = mesos_master::start(&node, flags).unwrap();
    eventually_is(TIMEOUT, "the master serves", 200, || get(node.address(), "/state").status);
    let open = || {
        let mut stream = follow(&node);
        assert!(next::<Event>(&mut stream).unwrap().subscribed.is_some());
        stream
    };
    let (mut oldest, _second, _third) = (open(), open(), open());
    assert_eq!(next::<Event>(&mut oldest).unwrap().r#type(), event::Type::Heartbeat);
    assert!(next::<Event>(&mut oldest).is_none());
    let metrics = get(node.address(), "/metrics/snapshot").json();
    assert_eq!(metrics["master/operator_event_stream_subscribers"], 2.0);
}

#[test]
fn a_list_fails_if_an_authorizer_panics_while_filtering_it() {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering};

    use libprocess::http::RouteOptions;
    use mesos_auth::Action;
    use mesos_auth::gate::Access;

    struct Faulty(AtomicBool);
    impl mesos_auth::extend::Authorizer for Faulty {
        fn allows(&self, _: Option<&str>, action: Action, _: Option<&str>) -> Option<bool> {
            assert!(action != Action::ViewRole || !self.0.load(Ordering::SeqCst), "on purpose");
            None
        }
    }
    let (node, authorizer, mut flags) = (node(), Arc::new(Faulty(AtomicBool::new(false))), in_memory());
    flags.security.http.own_authorizers.add(authorizer.clone());
    struct Custom(mesos_master::LocalMaster);
    impl libprocess::Process for Custom {
        fn initialize(&mut self, ctx: &mut libprocess::Context<Self>) {
            let list = self.0.on_leader(|_: &mut Custom, call: mesos_master::LeaderRequest, _: &mut _| {
                call.request.json(call.permissions.allow(Action::ViewRole, Some("eng")).to_string())
            });
            ctx.route_with("/", RouteOptions::default().realm(Access::Accounts), list);
        }
    }
    let master = mesos_master::start(&node, flags).unwrap();
    node.spawn("custom", Custom(master.local())).unwrap();
    let put = || request(node.address(), "PUT", "/weights", &[], br#"[{"role":"eng","weight":2}]"#).status;
    eventually_is(TIMEOUT, "the master serves", 200, put);

    authorizer.0.store(true, Ordering::SeqCst);
    // The second request must not get the first one's rendering from the cache.
    for path in ["/roles", "/roles", "/weights", "/views/roles", "/views/roles", "/custom"] {
        let response = get(node.address(), path);
        assert!(response.status == 500 && response.text().contains("authorizer panicked"), "{path}");
    }
    authorizer.0.store(false, Ordering::SeqCst);
    assert!(get(node.address(), "/roles").text().contains("eng"));
}
