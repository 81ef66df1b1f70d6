//! Authentication and authorization on a master with credentials and ACLs.

mod agents;
mod old_paths;
mod refusals;

use std::collections::{BTreeMap, BTreeSet};

use libprocess::{Node, Time};
use mesos_api::v1::master::call::Type;
use mesos_auth::Account;
use mesos_auth::flags::HttpFlags;
use mesos_auth::token::Key;
use mesos_testkit::eventually_is;
use serde_json::{Value, json};

use crate::operators::{next, subscribe};
use crate::support::http::{Stream, begin, get, request};
use crate::support::*;

/// `guest` may view and modify only what belongs to role `dev`.
const ACLS: &str = r#"{
    "view_frameworks": [{"principals":{"values":["guest"]},"users":{"type":"NONE"}}],
    "view_tasks": [{"principals":{"values":["guest"]},"users":{"type":"NONE"}}],
    "view_executors": [{"principals":{"values":["guest"]},"users":{"type":"NONE"}}],
    "view_flags": [{"principals":{"values":["guest"]},"flags":{"type":"NONE"}}],
    "view_roles": [{"principals":{"values":["guest"]},"roles":{"values":["dev"]}},
                   {"principals":{"values":["guest"]},"roles":{"type":"NONE"}}],
    "get_quotas": [{"principals":{"values":["guest"]},"roles":{"type":"NONE"}}],
    "update_quotas": [{"principals":{"values":["guest"]},"roles":{"type":"NONE"}}],
    "update_weights": [{"principals":{"values":["guest"]},"roles":{"values":["dev"]}},
                       {"principals":{"values":["guest"]},"roles":{"type":"NONE"}}],
    "set_log_level": [{"principals":{"values":["guest"]},"level":{"type":"NONE"}}],
    "access_sandboxes": [{"principals":{"values":["guest"]},"users":{"type":"NONE"}}],
    "launch_nested_container_sessions_as_user": [{"principals":{"values":["guest"]},"users":{"type":"NONE"}}],
    "access_mesos_logs": [{"principals":{"values":["guest"]},"logs":{"type":"NONE"}}],
    "reserve_resources": [{"principals":{"values":["guest"]},"roles":{"type":"NONE"}}],
    "unreserve_resources": [{"principals":{"values":["guest"]},"reserver_principals":{"type":"NONE"}}],
    "create_volumes": [{"principals":{"values":["guest"]},"roles":{"type":"NONE"}}],
    "destroy_volumes": [{"principals":{"values":["guest"]},"creator_principals":{"type":"NONE"}}],
    "resize_volumes": [{"principals":{"values":["guest"]},"roles":{"type":"NONE"}}],
    "teardown_frameworks": [{"principals":{"values":["guest"]},"framework_principals":{"type":"NONE"}}],
    "update_maintenance_schedules": [{"principals":{"values":["guest"]},"machines":{"type":"NONE"}}],
    "start_maintenances": [{"principals":{"values":["guest"]},"machines":{"type":"NONE"}}],
    "stop_maintenances": [{"principals":{"values":["guest"]},"machines":{"type":"NONE"}}],
    "drain_agents": [{"principals":{"values":["guest"]},"agents":{"type":"NONE"}}],
    "deactivate_agents": [{"principals":{"values":["guest"]},"agents":{"type":"NONE"}}],
    "reactivate_agents": [{"principals":{"values":["guest"]},"agents":{"type":"NONE"}}],
    "mark_agents_gone": [{"principals":{"values":["guest"]},"agents":{"type":"NONE"}}],
    "get_maintenance_schedules": [{"principals":{"values":["guest"]},"machines":{"type":"NONE"}}]
}"#;

const KEY: &str = "0123456789abcdef";

struct SecuredMaster {
    node: Node,
    _directory: tempfile::TempDir,
    _master: mesos_master::Handle,
}

impl SecuredMaster {
    fn start(change: impl FnOnce(&mut mesos_master::SecurityFlags)) -> SecuredMaster {
        let directory = tempfile::tempdir().unwrap();
        let credentials = directory.path().join("credentials");
        let accounts =
            r#"{"credentials":[{"principal":"admin","secret":"a"},{"principal":"guest","secret":"g"}]}"#;
        std::fs::write(&credentials, accounts).unwrap();
        let key = directory.path().join("key");
        std::fs::write(&key, KEY).unwrap();
        let mut security = mesos_master::SecurityFlags {
            credentials: Some(credentials),
            http: HttpFlags {
                authenticate_http_readonly: true,
                authenticate_http_readwrite: true,
                acls: Some(ACLS.to_owned()),
                jwt_secret_key: Some(key),
                ..HttpFlags::default()
            },
            authenticate_http_frameworks: true,
            ..mesos_master::Flags::default().security
        };
        change(&mut security);
        let log = directory.path().join("log");
        std::fs::write(&log, "started").unwrap();
        let flags = mesos_master::Flags { security, external_log_file: Some(log), ..in_memory() };
        let node = node();
        let master = mesos_master::start(&node, flags).unwrap();
        let cluster = SecuredMaster { node, _directory: directory, _master: master };
        eventually_is(TIMEOUT, "the master serves", 200, || cluster.ask("admin", "a", "GET", "/state", "").0);
        cluster
    }

    fn ask(&self, name: &str, secret: &str, method: &str, path: &str, body: &str) -> (u16, String) {
        let account = Account::new(name, secret).basic();
        let mut headers = vec![("Content-Type", "application/json")];
        if !name.is_empty() {
            headers.push(("Authorization", &account));
        }
        let reply = request(self.node.address(), method, path, &headers, body.as_bytes());
        (reply.status, reply.text())
    }

    fn call(&self, name: &str, secret: &str, call: &Value) -> u16 {
        let account = Account::new(name, secret).basic();
        let headers = [("Content-Type", "application/json"), ("Authorization", &*account)];
        let headers = if name.is_empty() { &headers[..1] } else { &headers[..] };
        begin(self.node.address(), "POST", "/api/v1", headers, call.to_string().as_bytes()).0
    }
}

/// Every operator call, with the expected status for an unauthorized client and for an administrator.
fn calls() -> Vec<(Value, u16, u16)> {
    let agent = json!({ "value": "none" });
    let cpu = json!([{ "name": "cpus", "type": "SCALAR", "scalar": { "value": 1 },
                       "reservations": [{ "type": "DYNAMIC", "role": "dev" }] }]);
    let disk = json!({ "name": "disk", "type": "SCALAR", "scalar": { "value": 1 },
                       "reservations": [{ "type": "DYNAMIC", "role": "dev" }],
                       "disk": { "persistence": { "id": "v" },
                                 "volume": { "container_path": "d", "mode": "RW" } } });
    let machines = json!([{ "hostname": "h" }]);
    let of = |kind: &str, part: Value| json!({ "type": kind, kind.to_lowercase(): part });
    let changes = [
        (json!({ "type": "GET_FLAGS" }), 200),
        (of("SET_LOGGING_LEVEL", json!({ "level": 0, "duration": { "nanoseconds": 1 } })), 501),
        (of("LIST_FILES", json!({ "path": "/master/log" })), 200),
        (of("READ_FILE", json!({ "path": "/master/log", "offset": 0 })), 200),
        (of("READ_LOG", json!({})), 200),
        (of("UPDATE_WEIGHTS", json!({ "weight_infos": [{ "role": "prod", "weight": 2 }] })), 200),
        (of("UPDATE_QUOTA", json!({ "quota_configs": [{ "role": "dev" }] })), 200),
        (of("SET_QUOTA", json!({ "quota_request": { "role": "dev" } })), 400),
        (of("REMOVE_QUOTA", json!({ "role": "dev" })), 400),
        (of("RESERVE_RESOURCES", json!({ "agent_id": agent, "resources": cpu })), 400),
        (of("UNRESERVE_RESOURCES", json!({ "agent_id": agent, "resources": cpu })), 400),
        (of("CREATE_VOLUMES", json!({ "agent_id": agent, "volumes": [disk] })), 400),
        (of("DESTROY_VOLUMES", json!({ "agent_id": agent, "volumes": [disk] })), 400),
        (of("GROW_VOLUME", json!({ "agent_id": agent, "volume": disk, "addition": disk })), 400),
        (of("SHRINK_VOLUME", json!({ "agent_id": agent, "volume": disk, "subtract": { "value": 1 } })), 400),
        (of("UPDATE_MAINTENANCE_SCHEDULE", json!({ "schedule": {} })), 200),
        (of("START_MAINTENANCE", json!({ "machines": machines })), 400),
        (of("STOP_MAINTENANCE", json!({ "machines": machines })), 400),
        (of("DRAIN_AGENT", json!({ "agent_id": agent })), 400),
        (of("DEACTIVATE_AGENT", json!({ "agent_id": agent })), 400),
        (of("REACTIVATE_AGENT", json!({ "agent_id": agent })), 400),
        (of("MARK_AGENT_GONE", json!({ "agent_id": agent })), 404),
        (of("TEARDOWN", json!({ "framework_id": { "value": "none" } })), 400),
    ];
    // These calls filter their results by permission.
    let metrics = (of("GET_METRICS", json!({})), 200, 200);
    let reads = "GET_HEALTH GET_VERSION GET_LOGGING_LEVEL GET_STATE GET_AGENTS GET_FRAMEWORKS GET_EXECUTORS \
                 GET_OPERATIONS GET_TASKS GET_ROLES GET_WEIGHTS GET_MASTER GET_MAINTENANCE_STATUS GET_MAINTENANCE_SCHEDULE \
                 GET_QUOTA SUBSCRIBE";
    let reads = reads.split(' ').map(|kind| (json!({ "type": kind }), 200, 200));
    changes
        .into_iter()
        .map(|(call, for_admin)| (call, 403, for_admin))
        .chain(reads)
        .chain([metrics])
        .collect()
}

#[test]
fn every_call_is_authenticated_and_authorized() {
    let cluster = SecuredMaster::start(|_| {});
    let calls = calls();
    let named: BTreeSet<_> = calls.iter().filter_map(|(call, ..)| call["type"].as_str()).collect();
    let all = (1..100).filter_map(|n| Type::try_from(n).ok()).map(|kind| kind.as_str_name());
    assert_eq!(named, all.collect());
    for (call, for_guest, for_admin) in &calls {
        let before = cluster.settings();
        assert_eq!(cluster.call("", "", call), 401, "{call}");
        assert_eq!(cluster.call("guest", "wrong", call), 401, "{call}");
        assert_eq!(cluster.call("guest", "g", call), *for_guest, "{call}");
        assert_eq!(cluster.settings(), before, "{call}");
        assert_eq!(cluster.call("admin", "a", call), *for_admin, "{call}");
    }
    let challenged = get(cluster.node.address(), "/state");
    let expected = r#"Basic realm="mesos-master-readonly", Bearer realm="mesos-master-readonly""#;
    assert_eq!(challenged.header("WWW-Authenticate"), Some(expected));
}

#[test]
fn each_account_has_its_own_entries_in_the_store() {
    let register =
        r#"{"register_frameworks": [{"principals":{"values":["guest"]},"roles":{"type":"NONE"}}]}"#;
    for (acls, for_guest) in [(ACLS, 200), (register, 403)] {
        let cluster = SecuredMaster::start(|security| security.http.acls = Some(acls.to_owned()));
        let write = |name: &str, secret: &str| {
            let body = format!(r#"{{"if":{{"x":""}},"set":{{"x":"{name}"}}}}"#);
            cluster.ask(name, secret, "POST", "/store", &body).0
        };
        assert_eq!([write("admin", "a"), write("admin", "a"), write("guest", "g")], [200, 409, for_guest]);
        let (_, entries) = cluster.ask("admin", "a", "GET", "/store", "");
        assert!(entries.contains(r#""value":"admin""#), "{entries}");
    }
}

/// Every endpoint except `/api/v1`, with the expected status for an unauthorized client and for an
/// administrator.
fn endpoints() -> Vec<(&'static str, &'static str, String, u16, u16)> {
    let form = |name: &str, resource: Value| {
        let encoded: String =
            json!([resource]).to_string().bytes().map(|byte| format!("%{byte:02X}")).collect();
        format!("slaveId=none&{name}={encoded}")
    };
    let cpu = json!({ "name": "cpus", "type": "SCALAR", "scalar": { "value": 1 },
                      "reservations": [{ "type": "DYNAMIC", "role": "dev" }] });
    let disk = json!({ "name": "disk", "type": "SCALAR", "scalar": { "value": 1 },
                       "reservations": [{ "type": "DYNAMIC", "role": "dev" }],
                       "disk": { "persistence": { "id": "v" }, "volume": { "container_path": "d", "mode": "RW" } } });
    let changes = [
        ("PUT", "/master/weights", r#"[{"role":"prod","weight":2}]"#.to_owned(), 200),
        ("PUT", "/master/priorities", r#"{"prod":2}"#.to_owned(), 200),
        ("GET", "/master/relay/custom/none/sensor", String::new(), 404),
        ("POST", "/master/quota", r#"{"role":"dev"}"#.to_owned(), 400),
        ("DELETE", "/master/quota/dev", String::new(), 400),
        ("POST", "/master/maintenance/schedule", "{}".to_owned(), 200),
        ("POST", "/master/machine/down", r#"[{"hostname":"h"}]"#.to_owned(), 400),
        ("POST", "/master/machine/up", r#"[{"hostname":"h"}]"#.to_owned(), 400),
        ("POST", "/master/reserve", form("resources", cpu.clone()), 400),
        ("POST", "/master/unreserve", form("resources", cpu), 400),
        ("POST", "/master/create-volumes", form("volumes", disk.clone()), 400),
        ("POST", "/master/destroy-volumes", form("volumes", disk), 400),
        ("POST", "/master/teardown", "frameworkId=none".to_owned(), 400),
        ("POST", "/master/actors/key", String::new(), 400),
        ("GET", "/master/masters/backup", String::new(), 200),
        ("GET", "/audit", String::new(), 409),
        ("POST", "/master/masters/accept", "[]".to_owned(), 200),
        ("GET", "/master/flags", String::new(), 200),
        ("GET", "/allocator/explain", String::new(), 400),
        ("GET", "/allocator/roles", String::new(), 200),
        ("GET", "/allocator/offer_constraints_debug", String::new(), 200),
        ("GET", "/registrar(1)/registry", String::new(), 200),
        ("GET", "/master/relay/files/none/browse?path=/x", String::new(), 404),
        ("GET", "/master/relay/exec/none", String::new(), 404),
        ("GET", "/master/relay/agents/none/flags", String::new(), 404),
        ("GET", "/files/browse?path=/master/log", String::new(), 200),
        ("GET", "/files/read?path=/master/log&offset=0", String::new(), 200),
        ("GET", "/files/download?path=/master/log", String::new(), 200),
        ("GET", "/files/part?path=/master/log&offset=1", String::new(), 200),
        ("GET", "/files/tree?path=/master/log", String::new(), 200),
        ("GET", "/files/search?path=/master/log&task=t", String::new(), 200),
    ];
    // These endpoints filter their results by permission.
    let reads = "/master/state /master/state-summary /master/slaves /master/frameworks /master/tasks /master/roles \
                 /master/weights /master/priorities /master/quota /master/maintenance/schedule /master/maintenance/status /master/authorized \
                 /master/masters /master/views/tasks /metrics /metrics/snapshot /logging/toggle /files/debug \
                 /master/logs?stack=/a /master/usage?stack=/a";
    let reads = reads.split_whitespace().map(|path| ("GET", path, String::new(), 200, 200));
    // These are refused for other reasons.
    let others = [
        ("GET", "/master/accounts", 409),
        ("GET", "/master/tokens", 409),
        ("GET", "/master/live", 426),
        ("GET", "/master/login", 200),
        ("GET", "/master/secrets", 409),
        ("GET", "/master/store", 200),
        ("GET", "/master/features", 200),
        ("GET", "/master/teams", 409),
        ("GET", "/master/relay/masters/none:1/flags", 404),
        ("GET", "/master/relay/actors/none/metrics", 404),
        ("GET", "/master/nodes/tokens", 409),
        ("GET", "/master/nodes/rotation", 409),
        ("GET", "/master/nodes", 409),
        ("POST", "/master/nodes/directory", 409),
        ("POST", "/master/nodes/remove", 409),
        ("POST", "/master/nodes/revoke", 409),
        ("POST", "/master/actors/adopt", 400),
        ("POST", "/master/masters/add", 400),
        ("POST", "/master/masters/remove", 400),
        ("POST", "/master/masters/transfer", 400),
        ("POST", "/master/api/v1", 400),
        ("POST", "/master/api/v1/scheduler", 400),
    ];
    let others = others.map(|(method, path, status)| (method, path, "{}".to_owned(), status, status));
    let changes = changes.into_iter().map(|(method, path, body, admin)| (method, path, body, 403, admin));
    changes.chain(reads).chain(others).collect()
}

#[test]
fn every_endpoint_is_authenticated_and_authorized() {
    let cluster = SecuredMaster::start(|_| {});
    let (endpoints, mut wrong) = (endpoints(), Vec::new());
    let (_, help) = cluster.ask("", "", "GET", "/help?format=json", "");
    let help: Value = serde_json::from_str(&help).unwrap();
    for process in help["processes"].as_array().unwrap() {
        for endpoint in process["endpoints"].as_array().unwrap() {
            let name = endpoint["name"].as_str().unwrap().trim_end_matches('/');
            let path = format!("/{}{name}", process["id"].as_str().unwrap());
            let is_here = endpoints.iter().any(|it| it.1.starts_with(&path));
            let is_open = !endpoint["text"].as_str().unwrap().contains("### AUTHENTICATION ###");
            if !is_here && !is_open {
                wrong.push(format!("nothing here asks for {path}"));
            }
        }
    }
    for (method, path, body, for_guest, for_admin) in &endpoints {
        let ask = |name: &str, secret: &str| cluster.ask(name, secret, method, path, body).0;
        let seen = [ask("", ""), ask("guest", "wrong"), ask("guest", "g"), ask("admin", "a")];
        // The web UI calls these before login. They reveal nothing else to anonymous clients.
        let is_for_signing_in = ["/master/live", "/master/login"].contains(path);
        let for_anonymous = if is_for_signing_in { *for_guest } else { 401 };
        if seen != [for_anonymous, for_anonymous, *for_guest, *for_admin] {
            wrong.push(format!("{method} {path}: {seen:?}"));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn a_token_authenticates_its_account_until_it_expires() {
    let cluster = SecuredMaster::start(|_| {});
    let ask = |token: String, path: &str| {
        let authorization = format!("Bearer {token}");
        request(cluster.node.address(), "GET", path, &[("Authorization", &authorization)], b"")
    };
    let token = |ends: f64| Key::new(KEY).account_token("guest", Time::from_secs_f64(ends));
    assert_eq!(ask(token(1e9), "/authorized").status, 401);
    let one = ask(token(9e9), "/authorized?action=update_weights&object=dev").json();
    assert_eq!((one["principal"].as_str(), one["authorized"].as_bool()), (Some("guest"), Some(true)));
    let one = ask(token(9e9), "/authorized?action=update_weights&object=prod").json();
    assert_eq!(one["authorized"], false);
    let all = &ask(token(9e9), "/authorized").json()["actions"];
    let may = |action: &str| all.as_array().unwrap().contains(&action.into());
    assert!(!may("drain_agents"), "{all}");
    assert!(may("run_tasks"), "{all}");
    assert_eq!(ask(token(9e9), "/authorized?action=dance").status, 400);
    let executor = Key::new(KEY).of_executor("f", "e", "c");
    assert_eq!(ask(executor, "/state").status, 401);
}

#[test]
fn users_sign_in_to_the_web_ui() {
    let cluster = SecuredMaster::start(|_| {});
    let ask = |method: &str, path: &str, cookie: &str, body: &str| {
        let headers = [("Content-Type", "application/json"), ("Cookie", cookie)];
        request(cluster.node.address(), method, path, &headers, body.as_bytes())
    };
    let anonymous = ask("GET", "/login", "", "").json();
    assert_eq!(anonymous["principal"], Value::Null);
    assert!(anonymous["closed"].as_array().unwrap().contains(&"readonly".into()), "{anonymous}");
    assert_eq!(ask("POST", "/login", "", r#"{"principal":"guest","secret":"wrong"}"#).status, 403);
    let signed_in = ask("POST", "/login", "", r#"{"principal":"guest","secret":"g"}"#);
    let cookie = signed_in.header("Set-Cookie").unwrap().split(';').next().unwrap().to_owned();
    assert_eq!(ask("GET", "/login", &cookie, "").json()["principal"], "guest");
    assert_eq!(ask("GET", "/views/agents", &cookie, "").status, 200);
    assert_eq!(ask("GET", "/authorized", &cookie, "").json()["principal"], "guest");
    // A session is subject to the same ACLs as any client with that principal.
    assert_eq!(ask("POST", "/api/v1", &cookie, r#"{"type":"GET_FLAGS"}"#).status, 403);
    assert_eq!(ask("GET", "/relay/agents/none/flags", &cookie, "").status, 403);
    assert_eq!(ask("POST", "/api/v1/scheduler", &cookie, "{}").status, 401);
}

#[test]
fn requests_over_the_rate_limit_are_throttled() {
    let limits = r#"{"limits":[{"principal":"guest","qps":0.01,"capacity":2}]}"#;
    let cluster = SecuredMaster::start(|security| security.rate_limits = Some(limits.to_owned()));
    let account = Account::new("guest", "g").basic();
    let ask = || request(cluster.node.address(), "GET", "/slaves", &[("Authorization", &account)], b"");
    assert_eq!([ask().status, ask().status], [200, 200]);
    let refused = ask();
    let wait: u64 = refused.header("Retry-After").unwrap().parse().unwrap();
    assert_eq!(refused.status, 429, "{} {wait}", refused.status);
    assert!((1..=100).contains(&wait), "{} {wait}", refused.status);
    assert_eq!(cluster.ask("admin", "a", "GET", "/slaves", "").0, 200);
}

#[test]
fn responses_are_filtered_by_permission() {
    let cluster = SecuredMaster::start(|_| {});
    let weights = r#"[{"role":"dev","weight":2}]"#;
    assert_eq!(cluster.ask("guest", "g", "PUT", "/weights", weights).0, 200);
    assert_eq!(cluster.ask("guest", "g", "PUT", "/weights", &weights.replace("dev", "prod")).0, 403);
    assert_eq!(cluster.ask("admin", "a", "PUT", "/weights", &weights.replace("dev", "prod")).0, 200);
    let admin = Account::new("admin", "a").basic();
    let body = mesos_api::json::to_vec(&subscribe());
    let mut scheduler = Stream::open_as(cluster.node.address(), "/api/v1/scheduler", &admin, &body);
    assert!(next::<mesos_api::v1::scheduler::Event>(&mut scheduler).unwrap().subscribed.is_some());
    let counts = |name: &str, secret: &str| -> BTreeMap<&str, usize> {
        let read = |path: &str, key: &str| {
            let (status, text) = cluster.ask(name, secret, "GET", path, "");
            assert_eq!(status, 200, "{path}: {text}");
            let document: Value = serde_json::from_str(&text).unwrap();
            let list = if key.is_empty() { &document } else { &document[key] };
            list.as_array().unwrap().len()
        };
        [("frameworks", read("/state", "frameworks")), ("roles", read("/roles", "roles"))]
            .into_iter()
            .chain([("weights", read("/weights", ""))])
            .collect()
    };
    assert_eq!(counts("admin", "a"), [("frameworks", 1), ("roles", 3), ("weights", 2)].into());
    assert_eq!(counts("guest", "g"), [("frameworks", 0), ("roles", 1), ("weights", 1)].into());
    // Repeat the request: cached responses must not leak between principals.
    assert_eq!(counts("admin", "a")["frameworks"], 1);
    for (view, for_admin, for_guest) in [("frameworks", 1, 0), ("roles", 3, 1), ("masters", 1, 1)] {
        for (name, secret, expected) in [("admin", "a", for_admin), ("guest", "g", for_guest)] {
            let (status, text) = cluster.ask(name, secret, "GET", &format!("/views/{view}"), "");
            assert_eq!(status, 200, "{text}");
            let seen: Value = serde_json::from_str(&text).unwrap();
            assert_eq!(seen["total"], expected, "{view} for {name}: {text}");
            // Clients that follow the list get the same filtering.
            let account = Account::new(name, secret).basic();
            let path = format!("/views/{view}?follow");
            let headers = [("Authorization", &*account)];
            let (_, line) = begin(cluster.node.address(), "GET", &path, &headers, b"");
            let followed: Value = serde_json::from_str(&line).unwrap();
            assert_eq!(followed["total"], expected, "{view} for {name}: {line}");
        }
    }
    let why = cluster.ask("guest", "g", "GET", "/views/why?of=role:prod", "");
    assert_eq!(why.0, 404, "{}", why.1);
}

#[test]
fn a_scheduler_cannot_use_another_principal() {
    let cluster = SecuredMaster::start(|_| {});
    let mut call = subscribe();
    let open = |call: &mesos_api::v1::scheduler::Call| {
        let headers =
            [("Content-Type", "application/json"), ("Authorization", &*Account::new("guest", "g").basic())]
                .map(|(name, value)| (name, value.to_owned()));
        let headers: Vec<_> = headers.iter().map(|(name, value)| (*name, value.as_str())).collect();
        request(cluster.node.address(), "POST", "/api/v1/scheduler", &headers, &mesos_api::json::to_vec(call))
    };
    if let Some(subscribe) = &mut call.subscribe {
        subscribe.framework_info.principal = Some("admin".to_owned());
    }
    let refused = open(&call);
    assert_eq!(refused.status, 400);
    assert!(refused.text().contains("'guest' does not match principal 'admin'"), "{}", refused.text());
}

#[test]
fn agents_and_drivers_register_only_after_authenticating() {
    let cluster = SecuredMaster::start(|security| {
        (security.authenticate_agents, security.authenticate_frameworks) = (true, true);
    });
    let agents = || -> usize {
        let (_, text) = cluster.ask("admin", "a", "GET", "/slaves", "");
        serde_json::from_str::<Value>(&text).unwrap()["slaves"].as_array().unwrap().len()
    };
    let master = cluster.node.find("master").unwrap();
    let (agent, seen) = Agent::spawn(&cluster.node, "slave(1)", &master, None);
    let prove = |secret: &str| {
        let (account, to, process) = (Account::new("guest", secret), master.clone(), agent.upid().clone());
        let proved = agent
            .dispatch(move |_, ctx| mesos_auth::cram_md5::authenticate(account, &to, &process, ctx))
            .flatten();
        proved.wait(TIMEOUT).unwrap()
    };
    assert_eq!(prove("wrong"), Err(mesos_auth::cram_md5::AuthenticationError::Wrong));
    // The agent has been retrying the whole time.
    assert_eq!(agents(), 0);
    assert_eq!(prove("g"), Ok(()));
    let id = seen.expect("registered").to_string();
    assert_eq!(agents(), 1);
    // A client cannot reserve under another principal.
    let reserve = |principal: &str| {
        let reservation = json!({ "type": "DYNAMIC", "role": "dev", "principal": principal });
        let cpu = json!({ "name": "cpus", "type": "SCALAR", "scalar": { "value": 1 }, "reservations": [reservation] });
        let part = json!({ "agent_id": { "value": id }, "resources": [cpu] });
        cluster.call("admin", "a", &json!({ "type": "RESERVE_RESOURCES", "reserve_resources": part }))
    };
    assert_eq!((reserve("guest"), reserve("admin")), (400, 202));
}

#[test]
fn a_master_does_not_start_with_accounts_that_it_cannot_read() {
    let refused = |security: mesos_master::SecurityFlags| {
        let node = node();
        mesos_master::start(&node, mesos_master::Flags { security, ..in_memory() }).err().unwrap().to_string()
    };
    let flags = || mesos_master::Flags::default().security;
    let none = refused(mesos_master::SecurityFlags { authenticate_agents: true, ..flags() });
    assert!(none.contains("`--credentials` is missing"), "{none}");
    let file = Some("/nowhere".into());
    let missing = refused(mesos_master::SecurityFlags { credentials: file, ..flags() });
    assert!(missing.contains("No such file"), "{missing}");
    let acls = Some(r#"{"run_task":[]}"#.to_owned());
    let http = HttpFlags { acls, ..HttpFlags::default() };
    let unknown = refused(mesos_master::SecurityFlags { http, ..flags() });
    assert!(unknown.contains("there is no list `run_task`"), "{unknown}");
}

#[test]
fn a_disabled_endpoint_is_closed_however_its_path_is_written() {
    let rules = r#"{"disabled_endpoints":{"paths":["/state"]}}"#;
    let http = HttpFlags { firewall_rules: Some(rules.to_owned()), ..HttpFlags::default() };
    let security = mesos_master::SecurityFlags { http, ..mesos_master::Flags::default().security };
    let node = node();
    let _master = mesos_master::start(&node, mesos_master::Flags { security, ..in_memory() }).unwrap();
    for path in ["/state", "//state", "/master/state", "//master/state", "/master//state", "/master/state/x"]
    {
        assert_eq!(get(node.address(), path).status, 403, "{path}");
    }
    assert_eq!(get(node.address(), "/master/health").status, 200);
}
