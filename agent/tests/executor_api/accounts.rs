//! An agent with HTTP authentication, ACLs and executor tokens.

use std::collections::BTreeSet;

use mesos_api::v1::agent::call::Type;
use mesos_auth::flags::HttpFlags;
use mesos_auth::token::Key;
use mesos_auth::{Account, Action};
use serde_json::{Value, json};

use super::*;

const KEY: &str = "0123456789abcdef";

/// ACLs that deny `guest` everything. The object field has a different name in each ACL, and the parse error
/// reveals it.
fn acls() -> String {
    let mut lists = json!({});
    for action in Action::all() {
        let objects = ["users", "roles", "agents", "flags", "level", "logs", "machines", "images", "paths"];
        let others = [
            "groups",
            "resource_providers",
            "framework_principals",
            "reserver_principals",
            "creator_principals",
        ];
        let list = objects.into_iter().chain(others).find_map(|objects| {
            let entry = json!([{ "principals": { "values": ["guest"] }, objects: { "type": "NONE" } }]);
            let is_right = json!({ action.name(): entry }).to_string().parse::<mesos_auth::Acls>().is_ok();
            is_right.then_some(entry)
        });
        lists[action.name()] = list.unwrap();
    }
    lists.to_string()
}

/// Starts an agent that authenticates only `admin`, `guest` and its executors.
fn with_accounts() -> (AgentFixture, tempfile::TempDir) {
    let directory = tempfile::tempdir().unwrap();
    let file = |name: &str, text: &str| {
        let path = directory.path().join(name);
        std::fs::write(&path, text).unwrap();
        Some(path)
    };
    let accounts =
        r#"{"credentials":[{"principal":"admin","secret":"a"},{"principal":"guest","secret":"g"}]}"#;
    let (accounts, key) = (file("accounts", accounts), file("key", KEY));
    let log = file("log", "started");
    let cluster = with_executor_and(|flags| {
        flags.resources = Some("cpus:64;mem:65536;cpus(db):1".into());
        flags.external_log_file = log;
        flags.security.http_credentials = accounts;
        flags.security.authenticate_http_executors = true;
        flags.security.http = HttpFlags {
            authenticate_http_readonly: true,
            authenticate_http_readwrite: true,
            acls: Some(acls()),
            jwt_secret_key: key,
            ..HttpFlags::default()
        };
    });
    (cluster, directory)
}

/// Every call, with the expected status for an unauthorized client and for an administrator.
fn calls() -> Vec<(Value, u16, u16)> {
    let of = |kind: &str, part: Value| json!({ "type": kind, kind.to_lowercase(): part });
    let (alone, inside) =
        (json!({ "value": "none" }), json!({ "value": "x", "parent": { "value": "none" } }));
    let provider = json!({ "info": { "type": "t", "name": "n" } });
    let (by_type, by_id) =
        (json!({ "type": "t", "name": "n" }), json!({ "resource_provider_id": { "value": "p" } }));
    let of_provider = |kind: &str, part: &Value| (of(kind, part.clone()), 403, 501);
    let reads = "GET_HEALTH GET_VERSION GET_LOGGING_LEVEL GET_STATE GET_CONTAINERS GET_FRAMEWORKS GET_EXECUTORS GET_OPERATIONS \
                 GET_TASKS GET_AGENT GET_RESOURCE_PROVIDERS";
    let reads = reads.split(' ').map(|kind| (json!({ "type": kind }), 200, 200));
    let others = [
        (of("GET_METRICS", json!({})), 200, 200),
        (json!({ "type": "GET_FLAGS" }), 403, 200),
        (of("SET_LOGGING_LEVEL", json!({ "level": 0, "duration": { "nanoseconds": 1 } })), 403, 501),
        (of("LIST_FILES", json!({ "path": "/frameworks/F/executors/e/runs/latest" })), 403, 200),
        (
            of("READ_FILE", json!({ "path": "/frameworks/F/executors/e/runs/latest/port", "offset": 0 })),
            403,
            200,
        ),
        (of("READ_FILE", json!({ "path": "/slave/log", "offset": 0 })), 403, 200),
        (of("READ_LOG", json!({ "source": "AGENT" })), 403, 200),
        (
            of(
                "UPDATE_CONTAINER_MEMORY_LIMIT",
                json!({ "container_id": alone, "memory_limit": { "value": 1 } }),
            ),
            501,
            501,
        ),
        (of("LAUNCH_NESTED_CONTAINER", json!({ "container_id": inside })), 403, 400),
        (of("WAIT_NESTED_CONTAINER", json!({ "container_id": inside })), 403, 404),
        (of("KILL_NESTED_CONTAINER", json!({ "container_id": inside })), 403, 404),
        (of("REMOVE_NESTED_CONTAINER", json!({ "container_id": inside })), 403, 500),
        (of("LAUNCH_NESTED_CONTAINER_SESSION", json!({ "container_id": inside })), 403, 400),
        (of("ATTACH_CONTAINER_INPUT", json!({ "type": "CONTAINER_ID", "container_id": alone })), 403, 415),
        (of("ATTACH_CONTAINER_OUTPUT", json!({ "container_id": alone })), 403, 404),
        (of("LAUNCH_CONTAINER", json!({ "container_id": inside })), 403, 400),
        (of("WAIT_CONTAINER", json!({ "container_id": alone })), 403, 404),
        (of("KILL_CONTAINER", json!({ "container_id": alone })), 403, 404),
        (of("REMOVE_CONTAINER", json!({ "container_id": alone })), 403, 400),
        of_provider("ADD_RESOURCE_PROVIDER_CONFIG", &provider),
        of_provider("UPDATE_RESOURCE_PROVIDER_CONFIG", &provider),
        of_provider("REMOVE_RESOURCE_PROVIDER_CONFIG", &by_type),
        of_provider("MARK_RESOURCE_PROVIDER_GONE", &by_id),
        (json!({ "type": "PRUNE_IMAGES" }), 403, 200),
    ];
    reads.chain(others).collect()
}

#[test]
fn every_call_is_authenticated_and_authorized() {
    let (cluster, _directory) = with_accounts();
    let calls = calls();
    let named: BTreeSet<_> = calls.iter().filter_map(|(call, ..)| call["type"].as_str()).collect();
    let all = (1..100).filter_map(|n| Type::try_from(n).ok()).map(|kind| kind.as_str_name());
    assert_eq!(named, all.collect());
    let mut wrong = Vec::new();
    for (call, for_guest, for_admin) in &calls {
        let clients =
            [("", "", 401), ("guest", "wrong", 401), ("guest", "g", *for_guest), ("admin", "a", *for_admin)];
        for (name, secret, expected) in clients {
            let account = Account::new(name, secret).basic();
            let account =
                if name.is_empty() { String::new() } else { format!("\r\nAuthorization: {account}") };
            let head = format!("POST /api/v1 HTTP/1.1\r\nContent-Type: application/json{account}");
            let address = cluster.agent_node.address();
            let answer = answer(connect_to(address, &head, call.to_string().as_bytes()));
            if answer.status != expected {
                wrong.push(format!("{name}: {call}: {}, not {expected}: {}", answer.status, answer.text()));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));

    let reserved = |name: &str, secret: &str| {
        let account = Account::new(name, secret).basic();
        let head = format!("GET /state HTTP/1.1\r\nAuthorization: {account}");
        let state = answer(connect_to(cluster.agent_node.address(), &head, b""));
        serde_json::from_slice::<Value>(&state.body).unwrap()["reserved_resources"].clone()
    };
    assert_eq!(reserved("guest", "g"), json!({}));
    assert_eq!(reserved("admin", "a")["db"]["cpus"], 1.0);
    cluster.stop();
}

#[test]
fn executor_token_authorizes_only_its_own_containers() {
    let (cluster, _directory) = with_accounts();
    let token = std::fs::read_to_string(cluster.sandbox("e").join("token")).unwrap();
    let container = std::fs::read_link(cluster.sandbox("e")).unwrap();
    let container = container.file_name().unwrap().to_str().unwrap().to_owned();
    assert_eq!(token, Key::new(KEY).of_executor("F", "e", &container));
    let post = |token: &str, path: &str, body: &[u8]| {
        let authorization =
            if token.is_empty() { String::new() } else { format!("\r\nAuthorization: Bearer {token}") };
        let head = format!("POST {path} HTTP/1.1\r\nContent-Type: application/json{authorization}");
        ask(&cluster, &head, body)
    };
    let early = Form::Json.encode(&update("t", 1, TaskState::TaskRunning));
    let anonymous = post("", "/api/v1/executor", &early);
    assert_eq!(anonymous.status, 401);
    assert!(anonymous.head.contains("Bearer realm=\"mesos-agent-executor\""), "{}", anonymous.head);
    let subscribe = Call { subscribe: Some(call::Subscribe::default()), ..call(call::Type::Subscribe) };
    let other = Key::new(KEY).of_executor("F", "e", "another");
    let refused = post(&other, "/api/v1/executor", &Form::Json.encode(&subscribe));
    assert_eq!(refused.status, 403);
    assert!(refused.text().contains("its claim `cid`"), "{}", refused.text());
    let known = post(&token, "/api/v1/executor", &early);
    assert_eq!((known.status, known.text().as_str()), (403, "Executor e is not subscribed"));

    let wait = |outer: &str| {
        let id = json!({ "value": "x", "parent": { "value": outer } });
        json!({ "type": "WAIT_NESTED_CONTAINER", "wait_nested_container": { "container_id": id } })
    };
    let may = |call: Value| post(&token, "/api/v1", call.to_string().as_bytes()).status;
    assert_eq!((may(wait(&container)), may(wait("another"))), (404, 403));
    let mut both = wait("another");
    both["kill_nested_container"] = wait(&container)["wait_nested_container"].clone();
    assert_eq!((may(both), may(json!({ "type": "GET_STATE" }))), (403, 403));

    // A token cannot launch a standalone container, even after its executor is gone.
    for (token, id) in [(&token, container.as_str()), (&other, "another")] {
        let launch = json!({ "container_id": { "value": id }, "command": { "value": "true" } });
        let launch = json!({ "type": "LAUNCH_CONTAINER", "launch_container": launch });
        assert_eq!(post(token, "/api/v1", launch.to_string().as_bytes()).status, 403);
    }

    // This volume would expose a host directory.
    let volume = json!({ "name": "disk", "type": "SCALAR", "scalar": { "value": 1 },
        "reservations": [{ "type": "DYNAMIC", "role": "r" }],
        "disk": { "persistence": { "id": "/etc" }, "volume": { "mode": "RW", "container_path": "d" } } });
    let id = json!({ "value": "x", "parent": { "value": container } });
    let launch = json!({ "container_id": id, "command": { "value": "true" }, "resources": [volume] });
    let launch = json!({ "type": "LAUNCH_CONTAINER", "launch_container": launch });
    let refused = post(&token, "/api/v1", launch.to_string().as_bytes());
    assert!(refused.text().contains("which its executor does not have"), "{}", refused.text());

    // The built-in executor sends its token in a libprocess message.
    cluster.run(&framework(), shell("command", "true"));
    cluster.until_state("command", TaskState::TaskFinished);
    cluster.stop();
}
