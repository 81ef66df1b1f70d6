//! A short run of the fuzz target, and tests of how both APIs handle oversized, unknown and destructive
//! requests.

use std::sync::Arc;

use rand::{Rng, SeedableRng};
use rand_xoshiro::Xoshiro256PlusPlus;
use serde_json::{Value, json};

use super::*;

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

/// Set `SEEDS` to the number of inputs for a longer run without a nightly compiler.
#[test]
fn generated_requests_stay_within_the_limits() {
    for seed in mesos_testkit::seeds(15, 150) {
        let mut input = [0; 256];
        Xoshiro256PlusPlus::seed_from_u64(seed).fill_bytes(&mut input);
        services_and_jobs(&input);
    }
}

#[test]
fn the_queue_accepts_the_requests_that_the_generator_starts_from() {
    let mut api = Api::new();
    for (path, body) in queue::requests() {
        api.check(&format!("POST {path}"), body.clone(), 200);
        api.check(&format!("POST {}", path.replace("/queue", "/nested")), body, 403);
    }
}

impl Api {
    /// Sends `request`, given as `METHOD PATH`, asserts the status code, and returns the response body.
    #[track_caller]
    fn check(&mut self, request: &str, body: Value, expected: u16) -> String {
        let (method, path) = request.split_once(' ').unwrap();
        let (status, answer) = self.send(method.parse().unwrap(), path, body.to_string());
        assert_eq!(status, expected, "{request}: {}", quoted(&answer));
        answer
    }

    fn get(&mut self, path: &str) -> Value {
        serde_json::from_str(&self.check(&format!("GET {path}"), Value::Null, 200)).unwrap()
    }

    /// Returns the IDs of all apps.
    fn ids(&mut self) -> String {
        let apps = self.get("/v2/apps")["apps"].take();
        apps.as_array().unwrap().iter().map(|it| it["id"].as_str().unwrap()).collect::<Vec<_>>().join(" ")
    }
}

fn with(mut definition: Value, more: Value) -> Value {
    more.as_object().unwrap().iter().for_each(|(name, value)| definition[name] = value.clone());
    definition
}

fn app(id: &str) -> Value {
    json!({"id": id, "cmd": "x", "instances": 0})
}

fn costly_constraints() -> Value {
    json!({"constraints": [["hostname", "LIKE", format!("(?i){}", r"[\s\S]".repeat(400))]]})
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn oversized_requests_are_rejected_and_not_stored() {
    let many: Vec<_> = (0..1001).map(|n| app(&format!("/s/a{n}"))).collect();
    let pattern = |n| with(app(&format!("/a{n}")), json!({"constraints": [["a", "LIKE", format!("r{n}")]]}));
    let deep: Vec<_> = (0..1000).map(|n| json!({"id": format!("/x{n}{}", "/a".repeat(30))})).collect();
    let mut api = Api::new();
    for (request, body, status, why) in [
        ("PUT /v2/groups", json!({"groups": deep}), 422, "each part of an id"),
        ("PUT /v2/groups", json!({"id": "/a".repeat(5000)}), 422, "longer than 180"),
        ("POST /v2/apps", app(&"/a".repeat(70)), 422, "more than 32 parts"),
        ("POST /v2/apps", with(app("/a"), costly_constraints()), 422, "with (?i)"),
        (
            "POST /v2/apps",
            with(app("/a"), json!({"healthChecks": vec![json!({}); 101]})),
            422,
            "more than 100",
        ),
        ("POST /v2/apps", with(app("/a"), json!({"healthChecks": [{"timeoutSeconds": 601}]})), 422, "600"),
        (
            "POST /v1/apply",
            json!({"change": {"deploy": {"stack": "/s", "services": super::requests::specs(many.clone())}}}),
            422,
            "at most 1000",
        ),
        (
            "POST /v1/apply",
            json!({"change": {"create": {"service": "/a", "spec": {"annotations": {"marathon.inherited": "/b"}}}}}),
            422,
            "cannot be set",
        ),
        (
            "POST /v2/apps",
            with(
                app("/a"),
                json!({"secrets": {"s": {"source": "s".repeat(30_000)}}, "env": {"A": {"secret": "s"}}}),
            ),
            422,
            "at most 1024 bytes",
        ),
        (
            "PUT /v2/groups/g",
            json!({
                "dependencies": Vec::from_iter((0..300).map(|n| format!("/{n:0170}"))),
                "apps": Vec::from_iter((0..400).map(|n| app(&format!("/g/a{n}")))),
            }),
            422,
            "cannot inherit",
        ),
        ("PUT /v2/apps", (0..1100).map(pattern).collect(), 422, "together exceed"),
        ("PUT /v2/apps", json!(vec![json!([]); 200_001]), 413, "200000 objects"),
    ] {
        let answer = api.check(request, body, status);
        assert!(answer.contains(why), "{request}: {}", quoted(&answer));
        assert_eq!(api.stored_bytes(), 0, "{request}");
    }
}

#[test]
fn a_client_is_authorized_before_its_definition_is_read() {
    let mut api = Api::new();
    let limit_to = |api: &mut Api, list: &str, objects: &str, allowed: &[&str]| {
        let entry = |entity: Value| json!({"principals": {"type": "ANY"}, objects: entity});
        let allowed = allowed.iter().map(|it| entry(json!({"values": [it]})));
        let entries: Value = allowed.chain([entry(json!({"type": "NONE"}))]).collect();
        api.acls = Some(Arc::new(json!({list: entries}).to_string().parse().unwrap()));
        api.restart();
    };
    limit_to(&mut api, "deploy_services", "groups", &["/shop"]);
    let invalid = with(app("/bank/a"), costly_constraints());
    api.check("POST /v2/apps", invalid.clone(), 403);
    api.check("PUT /v2/apps/bank/a", invalid.clone(), 403);
    api.check("PUT /v2/apps", json!([invalid]), 403);
    api.check("PUT /v2/groups/bank", json!({"apps": [invalid]}), 403);
    api.check("POST /v2/apps", with(app("/shop/a"), json!({"user": "daemon"})), 201);
    limit_to(&mut api, "run_tasks", "users", &["nobody"]);
    api.check("PATCH /v2/groups/shop", json!({"enforceRole": true}), 403);
    api.check("PUT /v2/groups/shop", json!({"dependencies": ["/never"]}), 403);
    limit_to(&mut api, "run_tasks", "users", &[]);
    for path in ["/v2/apps", "/queue/submit"] {
        assert_eq!(api.send(Method::POST, path, "no JSON".to_owned()).0, 403, "{path}");
    }
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_deployment_may_exceed_the_store_write_limit() {
    let mut api = Api::new();
    let apps = (0..40).map(|n| with(app(&format!("/g/a{n}")), json!({"cmd": "\"".repeat(30_000)})));
    api.check("PUT /v2/apps", apps.collect(), 200);
    // It cannot finish without agents.
    api.check(
        "PUT /v2/apps",
        (0..40).map(|n| json!({"id": format!("/g/a{n}"), "instances": 1})).collect(),
        200,
    );
    api.restart();
    assert_eq!(api.get("/v2/deployments")[0]["affectedApps"].as_array().map(Vec::len), Some(40));
    api.check("DELETE /v2/groups/g?force=true", Value::Null, 200);
    assert!(api.stored_bytes() < 1 << 20, "only a part of the deleted definitions is kept");
}

#[test]
fn a_put_of_a_group_deletes_only_apps_that_its_lists_leave_out() {
    let all = "/s/d/db /s/d/e/x /s/web";
    for (body, apps) in [
        (json!({}), all),
        (json!({"apps": null, "pods": []}), all),
        (json!({"apps": []}), "/s/d/db /s/d/e/x"),
        (json!({"groups": []}), "/s/web"),
        (json!({"groups": [{"id": "d"}]}), all),
        (json!({"groups": [{"id": "d/e"}]}), all),
        (json!({"groups": [{"id": "d", "apps": []}]}), "/s/d/e/x /s/web"),
        (json!({"groups": [{"id": "d", "groups": []}]}), "/s/d/db /s/web"),
    ] {
        let mut api = Api::new();
        api.check("PUT /v2/apps", all.split(' ').map(app).collect(), 200);
        api.check("PUT /v2/groups/s", body.clone(), 200);
        assert_eq!(api.ids(), apps, "{body}");
    }
}

#[test]
fn nothing_is_deleted_as_a_side_effect() {
    let mut api = Api::new();
    api.check("POST /v2/apps", app("/s/busy"), 201);
    let then = json!({"version": serde_json::from_str::<Value>(&api.check("POST /v2/apps", app("/s/web"), 201)).unwrap()["version"]});
    api.check("POST /v2/apps", app("/s/later"), 201);
    api.check("PUT /v2/groups/s", json!({"id": "/", "groups": []}), 422);
    api.check("PUT /v2/groups/s", then.clone(), 200);
    assert_eq!(api.ids(), "/s/busy /s/web");
    (0..25).for_each(|n| _ = api.check("PUT /v2/apps/s/busy", json!({"cmd": format!("x{n}")}), 200));
    let text = api.check("PUT /v2/groups/s", then, 404);
    assert!(text.contains("/s/busy"), "{text:?}");
    assert_eq!(api.ids(), "/s/busy /s/web");
}

#[test]
fn a_rollback_deletes_no_data() {
    let mut api = Api::new();
    let first: Value = serde_json::from_str(&api.check("POST /v2/apps", app("/web"), 201)).unwrap();
    let volumes = json!([{"containerPath": "data", "mode": "RW", "persistent": {"size": 1}}]);
    api.check(
        "POST /v2/apps",
        json!({"id": "/db", "cmd": "x", "container": {"type": "MESOS", "volumes": volumes}}),
        201,
    );
    let at = &first["version"];
    let instance = json!({
        "id": "db.instance-1", "launches": 2, "agentId": "a", "host": "h", "role": "marathon", "version": at, "templateId": at,
        "phase": "Active", "isWiped": false, "isStable": false,
        "stagedAt": at, "sequence": 1, "volumes": [{"containerPath": "data", "uuid": "u", "persistenceId": "p"}],
    });
    let stored = json!({"service": "/db", "instance": instance}).to_string();
    api.store.entries().insert("services:db.instance-1".to_owned(), stored);
    api.restart();
    let deployment = api.get("/v2/deployments")[0]["id"].as_str().unwrap().to_owned();
    let text = api.check(&format!("DELETE /v2/deployments/{deployment}"), Value::Null, 409);
    assert!(text.contains("delete /db first"), "{text:?}");
    let text = api.check("PUT /v2/groups?force=true", json!({"version": at}), 409);
    assert!(text.contains("delete /db first"), "{text:?}");
}

#[test]
fn a_service_and_a_group_never_share_an_id() {
    let mut api = Api::new();
    api.check("POST /v2/apps", app("/shop/web"), 201);
    for (request, body) in [
        ("POST /v2/apps", app("/shop")),
        ("POST /v2/apps", app("/shop/web/a/b")),
        ("POST /v2/groups", json!({"id": "/shop/web/a"})),
        ("PUT /v2/apps", json!([app("/a"), app("/a/b")])),
        ("PUT /v2/groups/g", json!({"apps": [app("a")], "groups": [{"id": "a"}]})),
    ] {
        assert!(api.check(request, body, 422).contains("same identifier"));
    }
    api.check("POST /v2/groups", json!({"id": "/empty/inner"}), 201);
    api.check("POST /v2/apps", app("/empty"), 201);
    api.check("GET /v2/groups/empty", Value::Null, 404);
    api.check("PUT /v2/groups/shop", json!({"apps": [app("web/a")]}), 200);
    assert_eq!(api.ids(), "/empty /shop/web/a");
}

#[test]
fn a_group_version_shows_the_definitions_of_its_time() {
    let mut api = Api::new();
    api.check("PUT /v2/groups/g", json!({"apps": [app("a"), app("sub/b")]}), 200);
    let at = api.get("/v2/groups/g/versions")[0].as_str().unwrap().to_owned();
    let apps = [with(app("a"), json!({"cmd": "y"})), app("new")];
    api.check("PUT /v2/groups/g", json!({"apps": apps, "groups": []}), 200);
    let old = api.get(&format!("/v2/groups/g/versions/{at}"));
    assert!(old["version"] == at && old["apps"][0]["cmd"] == "x" && old["apps"][1].is_null(), "{old}");
    assert!(old["groups"][0]["apps"][0]["id"] == "/g/sub/b", "{old}");
    assert_eq!(api.get(&format!("/v2/groups/versions/{at}"))["groups"][0], old);
    api.check(&format!("GET /v2/groups/other/versions/{at}"), Value::Null, 404);
}

#[test]
fn a_dry_run_ignores_running_deployments() {
    let mut api = Api::new();
    api.check("POST /v2/apps", with(app("/a"), json!({"instances": 1})), 201);
    api.check("PUT /v2/groups?dryRun=true", json!({"apps": [app("a")]}), 200);
    api.check("PUT /v2/groups", json!({"apps": [app("a")]}), 409);
}

#[test]
fn fields_and_parameters_are_honoured_or_refused_by_name() {
    let mut api = Api::new();
    let defaults = json!({"storeUrls": [], "taskRateLimit": null, "tasksRunning": 1, "ipAddress": null});
    api.check("POST /v2/apps?force=False", with(app("/a"), defaults), 201);
    let docker = |more| json!({"container": {"docker": with(json!({"image": "i"}), more)}});
    for (request, body, status, name) in [
        ("DELETE /v2/apps/a?dryRun=true", Value::Null, 400, "dryRun"),
        ("DELETE /v2/apps/a?force=yes", Value::Null, 400, "force"),
        ("GET /v2/apps?embed=apps.taks&embed=apps.tasks", Value::Null, 400, "embed"),
        ("GET /v2/tasks?status=failed", Value::Null, 400, "status"),
        ("GET /v1/services?sort=colour", Value::Null, 400, "sort"),
        ("POST /v2/info", Value::Null, 405, "POST"),
        ("PUT /v2/apps/a", json!({"instnaces": 0}), 422, "/instnaces"),
        ("PUT /v2/apps/a", json!({"id": "/b"}), 422, "/id"),
        ("PUT /v2/apps/a", json!({"healthChecks": [{"protocl": "TCP"}]}), 422, "/healthChecks/0/protocl"),
        ("PUT /v2/apps/a", docker(json!({"network": "NONE"})), 422, "/container/docker/network"),
        ("PUT /v2/groups", json!({"groups": [{"id": "g", "scaleBy": 2}]}), 422, "/groups/0/scaleBy"),
        ("PUT /v2/groups/none", json!({"scaleBy": 2}), 404, "/none"),
        ("POST /v2/tasks/delete", json!({"ids": [], "wipe": true}), 422, "/wipe"),
    ] {
        let answer = api.check(request, body, status);
        assert!(answer.contains(name), "{request}: {answer}");
    }
    // Clients round-trip the responses they get.
    let answered = api.get("/v2/apps/a")["app"].take();
    api.check("PUT /v2/apps/a", answered, 200);
    let answered = api.get("/v2/groups");
    api.check("PUT /v2/groups", answered, 200);
}

#[test]
fn pods_are_refused_by_name() {
    let mut api = Api::new();
    let pod = json!({"id": "/p", "containers": [{"name": "c", "exec": {"command": {"shell": "x"}}}]});
    assert_eq!(
        [api.get("/v2/pods"), api.get("/v2/pods/::status"), api.get("/v2/groups")["pods"].take()],
        [json!([]), json!([]), json!([])]
    );
    for (request, body, status) in [
        ("POST /v2/pods", pod.clone(), 422),
        ("GET /v2/pods/p", Value::Null, 404),
        ("PUT /v2/groups", json!({"apps": [app("a")], "pods": [pod]}), 422),
    ] {
        assert!(api.check(request, body, status).contains("pods are not supported"), "{request}");
    }
    assert_eq!(api.stored_bytes(), 0);
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn the_longest_chain_of_a_stack_is_deployed() {
    let link = |n: usize| with(app(&format!("/s/a{n}")), json!({"dependencies": [format!("/s/a{}", n + 1)]}));
    let mut api = Api::new();
    api.check(
        "POST /v1/apply",
        json!({"change": {"deploy": {"stack": "/s", "services": super::requests::specs((0..1000).map(link))}}}),
        200,
    );
    api.restart();
    assert_eq!(api.get("/v1/stacks/s")["outcome"], "good");
}
