//! Tries every route and call of a master, an agent, services and jobs as every kind of client.
//!
//! `master.txt` and `agent.txt` have one row for each request: `AUDIENCE METHOD PATH [BODY]`, or `AUDIENCE CALL TYPE
//! [FIELD]` for the operator API. The [audience](is_in) must be served, and everyone else must be refused. The
//! objects belong to the team `alpha`, and no response to a client outside that team may mention them.
//! The services port gets the rows of services and jobs, and those of `services.txt`.
//! A route, view or call without a row fails the test.
#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

mod coverage;
mod scene;

use std::io::BufRead;

use mesos_api::v1::scheduler::call;
use serde_json::{Value, json};

use self::scene::{Client, Scene, next_record};

struct Row {
    audience: &'static str,
    method: &'static str,
    target: &'static str,
    body: &'static str,
}

fn rows(file: &str) -> Vec<Row> {
    let path = format!("{}/../tests/e2e/managed/access/{file}", env!("CARGO_MANIFEST_DIR"));
    let table: &'static str = std::fs::read_to_string(path).unwrap().leak();
    let lines = table.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    let row = |mut rest: &'static str| {
        let [audience, method, target] = [(); 3].map(|()| {
            let (word, tail) = rest.split_once(' ').unwrap_or((rest, ""));
            rest = tail.trim_start();
            word
        });
        Row { audience, method, target, body: rest }
    };
    lines.map(row).collect()
}

/// Whether `client` must be served. `None` skips the request, which would fail or destroy what other rows need.
fn is_in(audience: &str, client: Client) -> Option<bool> {
    use Client::*;
    Some(match audience {
        "members" | "members!" | "admins!" if client == Admin => return None,
        "members!" if client == Member => return None,
        "nobody" => false,
        _ if client == Admin => true,
        "anyone" => true,
        "non-nodes" => client != Node,
        "accounts" => matches!(client, Outsider | Viewer | Member),
        "any-member" => matches!(client, Outsider | Member),
        "viewers" => matches!(client, Viewer | Member),
        "members" => client == Member,
        "tasks" => client == Task,
        "admins" | "admins!" | "members!" => false,
        _ => panic!("unknown audience `{audience}`"),
    })
}

/// Returns a word of team `alpha` that is in the response, but not in the request.
fn leak(request: &str, response: &str) -> Option<&'static str> {
    ["alpha", "classified"].into_iter().find(|word| response.contains(word) && !request.contains(word))
}

/// Sends the row's request as every client, and describes each wrong response.
fn violations(scene: &Scene, port: u16, row: &Row) -> Vec<String> {
    let (target, body) = (scene.expand(row.target), scene.expand(row.body));
    let (method, path, body) = match row.method {
        "CALL" if body.is_empty() => ("POST", "/api/v1", json!({ "type": target }).to_string()),
        "CALL" => ("POST", "/api/v1", format!(r#"{{"type":"{target}","{}":{body}}}"#, target.to_lowercase())),
        method => (method, target.as_str(), body),
    };
    // The schedulers do not reveal whether another team's app or job exists.
    let hides =
        port == scene.cluster.services_port || path.starts_with("/services/") || path.starts_with("/jobs/");
    let not_found = if path.ends_with("/v2/tasks/delete") { 400 } else { 404 };
    let violation = |client| {
        let must_serve = is_in(row.audience, client)?;
        let (status, response) = scene.send(client, port, method, path, &body);
        let is_refused = matches!(status, 401 | 403) || hides && status == not_found;
        let is_outside = !matches!(client, Client::Viewer | Client::Member | Client::Admin);
        let problem = match leak(&format!("{path} {body}"), &response).filter(|_| is_outside) {
            Some(word) => format!("leaks `{word}`"),
            None if is_refused == must_serve || status == 500 => format!("gets {status}"),
            None => return None,
        };
        Some(format!("{} {} as {client:?} {problem}: {response:.200}", row.method, row.target))
    };
    Client::ALL.into_iter().filter_map(violation).collect()
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn every_route_and_call_serves_only_its_audience() {
    let mut scene = Scene::start();
    let (master, agent) = (scene.cluster.port, scene.cluster.agent_port);
    let mut events =
        scene.open(Client::Outsider, master, "POST", "/api/v1", &[], r#"{"type":"SUBSCRIBE"}"#).body;
    scene.populate();
    for path in
        ["/state", "/slaves", "/roles", "/quota", "/views/tasks", "/views/events", "/services/v2/apps"]
    {
        assert!(scene.ok(Client::Viewer, "GET", path, "").to_string().contains("alpha"), "{path}");
    }

    let (of_master, of_agent) = (rows("master.txt"), rows("agent.txt"));
    let mut wrong = coverage::missing_rows(&scene, &of_master, &of_agent);
    wrong.extend(of_agent.iter().flat_map(|row| violations(&scene, agent, row)));
    wrong.extend(of_master.iter().flat_map(|row| violations(&scene, master, row)));
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));

    let _last = subscribe(&scene, Client::Outsider, json!({ "name": "the last event", "roles": ["omega"] }));
    let records = std::iter::repeat_with(|| next_record(&mut events));
    for event in records.take_while(|event| !event.contains("the last event")) {
        assert_eq!(leak("", &event), None, "{event}");
    }
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn the_services_port_serves_only_the_same_audiences() {
    let mut scene = Scene::start();
    scene.populate();
    let port = scene.cluster.services_port;
    let mut all = rows("services.txt");
    let mut wrong = coverage::unreached(&coverage::routes(&scene, port), &all);
    wrong.iter_mut().for_each(|route| route.push_str(" has no row"));
    all.extend(
        rows("master.txt")
            .into_iter()
            .filter_map(|row| Some(Row { target: row.target.strip_prefix("/services")?, ..row })),
    );
    wrong.extend(all.iter().flat_map(|row| violations(&scene, port, row)));
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn an_offer_that_a_member_holds_goes_to_another_team() {
    let scene = Scene::start();
    let _holders = [(Client::Member, "alpha"), (Client::Outsider, "omega")].map(|(client, role)| {
        let (_, _, mut events) = subscribe(&scene, client, json!({ "name": "holder", "roles": [role] }));
        // Heartbeats end the wait. The cluster has one agent.
        assert!((0..6).any(|_| next_record(&mut events).contains("OFFERS")), "{role} gets no offer");
        events
    });
}

/// Subscribes a scheduler. Returns its first event, its stream ID and the open stream.
fn subscribe(scene: &Scene, client: Client, mut info: Value) -> (Value, String, impl BufRead) {
    info["user"] = "".into();
    info["capabilities"] = json!([{ "type": "MULTI_ROLE" }]);
    let call =
        json!({ "type": "SUBSCRIBE", "framework_id": info["id"], "subscribe": { "framework_info": info } });
    let mut response =
        scene.open(client, scene.cluster.port, "POST", "/api/v1/scheduler", &[], &call.to_string());
    let stream = response.header("Mesos-Stream-Id").unwrap().to_owned();
    (serde_json::from_str(&next_record(&mut response.body)).unwrap(), stream, response.body)
}

#[test]
fn a_framework_is_controlled_only_by_its_team() {
    let scene = Scene::start();
    let port = scene.cluster.port;
    let (event, stream, mut events) =
        subscribe(&scene, Client::Member, json!({ "name": "f", "roles": ["alpha/ml"] }));
    let id = &event["subscribed"]["framework_id"];
    while !next_record(&mut events).contains("OFFERS") {}
    for (client, info) in [
        (Client::Viewer, json!({ "name": "f", "roles": ["alpha"] })),
        (Client::Outsider, json!({ "name": "f", "roles": ["omega", "alpha"] })),
        (Client::Outsider, json!({ "name": "f", "roles": ["*"] })),
        (Client::Outsider, json!({ "name": "f", "roles": [] })),
        (Client::Outsider, json!({ "name": "f", "roles": ["omega"], "id": id })),
        (Client::Outsider, json!({ "name": "f", "roles": ["omega"], "id": { "value": "forgotten" } })),
    ] {
        let refusal = subscribe(&scene, client, info.clone()).0;
        assert_eq!(refusal["type"], "ERROR", "{client:?} {info}");
        assert_eq!(leak(&info.to_string(), &refusal.to_string()), None, "{refusal}");
    }

    // Even with the stream ID. One body is valid for all calls, because unknown fields are ignored.
    let none = json!({ "value": "none" });
    let fields = json!({
        "agent_id": none, "task_id": none, "executor_id": none, "operation_id": none, "data": "",
        "uuid": "AAAAAAAAQACAAAAAAAAAAA==",
        "framework_info": {
            "id": id, "name": "f", "user": "", "principal": "mia", "roles": ["alpha"], "capabilities": [{ "type": "MULTI_ROLE" }],
        },
    });
    let kinds =
        (1..100).filter_map(|n| call::Type::try_from(n).ok()).filter(|it| *it != call::Type::Subscribe);
    for kind in kinds.map(|it| it.as_str_name()) {
        let call = json!({ "type": kind, "framework_id": id, kind.to_lowercase(): fields }).to_string();
        for client in Client::ALL.into_iter().filter(|it| *it != Client::Member || kind != "TEARDOWN") {
            let response =
                scene.open(client, port, "POST", "/api/v1/scheduler", &[("Mesos-Stream-Id", &stream)], &call);
            let response = response.into_text().unwrap();
            assert_eq!(
                response.status < 300,
                client == Client::Member,
                "{kind} as {client:?}: {}",
                response.body
            );
        }
    }

    let remove = || scene.send(Client::Admin, port, "POST", "/teams/alpha", r#"{"type":"remove"}"#).0;
    assert_eq!(remove(), 409);
    let form = format!("frameworkId={}", id["value"].as_str().unwrap());
    let tear_down = |client| scene.send(client, port, "POST", "/teardown", &form).0;
    assert_eq!([Client::Outsider, Client::Viewer].map(tear_down), [403, 403]);

    // An admin of the team manages its members, but not its privileges or other teams.
    let lead = scene.cluster.add_person("lea", "alpha", "admin");
    assert_eq!(lead.run(&["admin", "teams", "allow", "alpha", "user=root", "--yes"]).code, Some(4));
    assert_eq!(lead.run(&["admin", "teams", "set-member", "omega", "lea"]).code, Some(4));
    assert_eq!(lead.run(&["admin", "teams", "set-member", "alpha", "vic", "--dry-run"]).code, Some(8));
    assert_eq!(tear_down(Client::Viewer), 403);
    assert_eq!(lead.run(&["admin", "teams", "set-member", "alpha", "vic"]).code, Some(0));
    assert_eq!(tear_down(Client::Viewer), 200);
    assert_eq!(remove(), 200);
}
