use std::fs;

use mesos_discovery::{ClusterFeatures, Feature};
use mesos_services_api::marathon;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::*;

fn directory(files: &[(&str, &str)]) -> TempDir {
    let directory = tempfile::tempdir().unwrap();
    for (name, text) in files {
        let path = directory.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }
    directory
}

fn translate_in(directory: &TempDir, text: &str) -> Result<Stack, Error> {
    let environment =
        [("SET", "set"), ("EMPTY", "")].map(|(name, value)| (name.to_owned(), value.to_owned())).into();
    let file = File { path: directory.path().join("compose.yaml"), text: text.to_owned() };
    let store = SecretStore { prefix: "eng/s".to_owned(), fingerprint_key: "key".to_owned() };
    let project = Project::load(&[file], &Options { environment, ..Options::default() })?;
    project.translate(&Target { group: "/s".to_owned(), secret_store: Some(store), ..Target::default() })
}

fn translate(text: &str) -> Result<Stack, Error> {
    translate_in(&directory(&[]), text)
}

impl Stack {
    /// Also checks that a client of Marathon's API can send back what it gets without a change.
    fn json(&self) -> Value {
        for (id, spec) in &self.services {
            let definition = serde_json::from_value(json!(marathon::App::of(id, spec))).unwrap();
            assert_eq!(marathon::read(definition).unwrap().1, *spec);
        }
        json!(self.services)
    }
}

/// Returns a file with the service `a`, which has an image and `keys`.
fn service(keys: &str) -> String {
    format!("services: {{a: {{image: i, {keys}}}}}\n")
}

fn app(keys: &str) -> Value {
    translate(&service(keys)).unwrap().json()["/s/a"].clone()
}

#[track_caller]
fn assert_refused(result: Result<Stack, Error>, expected: &str) {
    let error = result.err().expect(expected).to_string();
    assert!(error.contains(expected), "{error}");
}

#[test]
fn a_relative_volume_outside_the_working_directory_gets_a_warning() {
    for (keys, warns) in [("working_dir: /srv", true), ("", false)] {
        let text =
            format!("services: {{a: {{command: x, volumes: ['d:data'], {keys}}}}}\nvolumes: {{d: {{}}}}");
        let warnings = translate(&text).unwrap().warnings;
        assert_eq!(warnings.iter().any(|it| it.to_string().contains("$MESOS_SANDBOX/data")), warns);
    }
}

#[test]
fn keys_become_fields() {
    for (keys, pointer, expected) in [
        ("", "/template/limits", json!({"cpus": "unlimited", "mem": "unlimited"})),
        ("mem_limit: 64m", "/template/resources/mem", json!(64.0)),
        (
            "deploy: {resources: {limits: {cpus: '0.5', memory: 1.5G}}}",
            "/template/limits",
            json!({"cpus": 0.5, "mem": 1536.0}),
        ),
        (
            "deploy: {resources: {reservations: {devices: [{capabilities: [gpu], count: 2}]}}}",
            "/template/resources/gpus",
            json!(2),
        ),
        (
            r#"command: sh -c 'a && b' "" c\ d"#,
            "/template/process/command",
            json!(["sh", "-c", "a && b", "", "c d"]),
        ),
        ("entrypoint: [], command: [x, 1]", "/template/process/entrypoint", json!([])),
        ("environment: [A=b=c, SET, UNSET]", "/template/process/env", json!({"A": "b=c", "SET": "set"})),
        (
            "environment: {A: no, B: True, x-c: 22:22}",
            "/template/process/env",
            json!({"A": "no", "B": "true", "x-c": "22:22"}),
        ),
        ("stop_grace_period: 1m30s", "/template/process/stop_grace_seconds", json!(90)),
        ("restart: 'on-failure:3'", "/template/restart/max_restarts", json!(3)),
        ("deploy: {mode: global}", "/mode", json!("global")),
        (
            "deploy: {placement: {constraints: ['node.labels.os != 1.2']}}",
            "/template/constraints",
            json!([{"field": "os", "operator": "UNLIKE", "value": r"1\.2"}]),
        ),
        ("deploy: {update_config: {failure_action: pause}}", "/update/rollout/on_failure", json!("pause")),
        (
            "healthcheck: {test: [CMD, ping, a b]}",
            "/template/health_checks/0/probe/command",
            json!(["ping", "a b"]),
        ),
        ("healthcheck: {test: x, disable: true}", "/template/health_checks", Value::Null),
        ("container_name: my_a, hostname: a", "/template/network/aliases", json!(["my_a"])),
        (
            "ports: ['[::1]:90-91:80-81/udp']",
            "/template/network/ports/1/published",
            json!([{"port": 91, "loopback_only": true}]),
        ),
        (
            "ports: [{target: 80, published: '90'}, '90:80', 81]",
            "/template/network/ports/1/target",
            json!(81),
        ),
    ] {
        assert_eq!(app(keys).pointer(pointer).unwrap_or(&Value::Null), &expected, "{keys}");
    }
}

#[test]
fn errors_name_the_line_the_key_and_the_remedy() {
    assert_refused(
        translate("services:\n  a:\n    imgae: i"),
        "compose.yaml:3: services.a.imgae: unknown key; did you mean `image`?",
    );
    assert_refused(translate("services: {a: {build: .}}"), "pass --build");
    assert_refused(translate("services: {a_b: {image: i}, a-b: {image: i}}"), "also gets the ID /s/a-b");
    for (keys, expected) in [
        ("replicas: 2", "did you mean `deploy.replicas`?"),
        ("x-meso: {schedule: '@daily'}", "did you mean `x-mesos`?"),
        ("x-mesos: {shedule: '@daily'}", "did you mean `schedule`?"),
        ("restart: allways", "did you mean `always`?"),
        ("image: j", "already defined"),
        ("deploy: [replicas]", "expected a mapping"),
        ("ports: ['10.0.0.1:80:80']", "remove 10.0.0.1"),
        ("ports: ['70000:80']", "up to 65535"),
        ("volumes: ['data:/data']", "not defined in the top-level `volumes`"),
        ("volumes: ['./nginx.conf:/etc/nginx.conf']", "could not read"),
        ("scale: 2, volumes: [/data]", "name the volume to share it"),
        ("depends_on: [b]", "not defined in the top-level `services`"),
        ("depends_on: [a]", "depend on itself"),
        ("command: [test, !, -f]", "quote"),
        ("extends: a", "cycle"),
        ("user: '${EMPTY:?who}'", "set the variable EMPTY in the environment or in .env: who"),
        ("user: '${A'", "invalid interpolation"),
    ] {
        assert_refused(translate(&service(keys)), expected);
    }
}

#[test]
fn every_unread_key_is_named() {
    let stack =
        translate(&service("cpuset: '1', deploy: {resources: {limits: {pids: 5}}}, x-other: 1, init: true"))
            .unwrap();
    let keys: Vec<_> = stack.warnings.iter().map(|it| &*it.key).collect();
    assert_eq!(keys, ["services.a.cpuset", "services.a.deploy.resources.limits.pids"]);
}

#[test]
fn variables_are_interpolated() {
    let text = "$SET ${SET}x $$SET $1 ${EMPTY-a}|${EMPTY:-b} ${NO:-${SET:+{c}}} ${SET:-${NO?}} $";
    assert_eq!(
        app(&format!("environment: {{A: '{text}'}}"))["template"]["process"]["env"]["A"],
        "set setx $SET $1 |b {c} set $"
    );
}

#[test]
fn environment_files_have_quotes_comments_and_precedence() {
    let file =
        "# comment\r\nexport A = a # comment\nB=\"$A\\t\\$A\n2\"\nC='$A' # comment\nD=${DOT}#$SET\nE=old\n";
    let directory = directory(&[(".env", "DOT=dot\nSET=hidden"), ("a.env", file)]);
    let stack = translate_in(
        &directory,
        &service("env_file: [a.env, {path: no, required: false}], environment: [E=new]"),
    )
    .unwrap();
    assert_eq!(
        stack.json()["/s/a"]["template"]["process"]["env"],
        json!({"A": "a", "B": "a\t$A\n2", "C": "$A", "D": "dot#set", "E": "new"})
    );
}

#[test]
fn anchors_extends_includes_and_overrides_are_merged() {
    let base = "services: {base: {image: i, env_file: env, command: [old], ports: ['80:80'], user: u}}";
    let text = "
include: [sub/base.yaml]
x-common: &common {environment: [B=1, C=1], working_dir: /common}
services:
  a: {<<: *common, working_dir: /own, extends: {file: sub/base.yaml, service: base}}
  debug: {build: ., profiles: [debug]}
---
services:
  a: {environment: {C: 2}, command: [new], ports: !override ['81:80'], user: !reset null}";
    let stack = translate_in(&directory(&[("sub/base.yaml", base), ("sub/env", "A=1")]), text).unwrap();
    assert_eq!(Vec::from_iter(stack.services.keys().map(|it| it.as_str())), ["/s/a", "/s/base"]);
    assert_eq!(Vec::from_iter(&stack.inactive), ["/s/debug"]);
    let app = &stack.json()["/s/a"];
    assert_eq!(
        json!([
            app["template"]["process"]["env"],
            app["template"]["process"]["command"],
            app["template"]["process"]["user"]
        ]),
        json!([{"A": "1", "B": "1", "C": "2"}, ["new"], null])
    );
    assert_eq!(app["template"]["process"]["working_dir"], "/own");
    assert_eq!(app["template"]["network"]["ports"][0]["published"][0]["port"], 81);
}

#[test]
fn a_service_whose_completion_is_awaited_is_not_restarted() {
    let text = "services: {a: {image: i, depends_on: {DB_init: {condition: service_completed_successfully}}}, DB_init: {command: x}}";
    let apps = translate(text).unwrap().json();
    assert_eq!(apps["/s/a"]["needs"], json!({"/s/db-init": "completed"}));
    assert_eq!(apps["/s/db-init"]["template"]["restart"]["condition"], "no");
    assert_eq!(apps["/s/db-init"]["template"]["network"]["aliases"], json!(["DB_init"]));
}

#[test]
fn the_instances_that_ask_for_one_gpu_divide_one() {
    let text = "services:
      a: {image: i, gpus: all}
      b: {image: i, gpus: all, deploy: {replicas: 3}}
      two: {image: i, gpus: [{count: 2}]}
      own: {image: i, gpus: all, x-mesos: {gpus: 1}}
      part: {image: i, x-mesos: {gpus: 4G}}";
    let stack = translate(text).unwrap().json();
    let gpus = ["a", "b", "two", "own", "part"]
        .map(|name| &stack[format!("/s/{name}")]["template"]["resources"]["gpus"]);
    assert_eq!(json!(gpus), json!([0.25, 0.25, 2, 1, "4G"]));
    assert_eq!(app("gpus: all")["template"]["resources"], json!({"cpus": 0.1, "mem": 128.0, "gpus": 1}));
}

#[test]
fn a_job_is_restarted_only_with_a_policy() {
    for (policy, condition, max_restarts) in [
        ("", "no", None),
        (", restart_policy: {max_attempts: 3}", "on-failure", Some(3)),
        (", restart_policy: {condition: any, max_attempts: 3}", "on-failure", Some(3)),
    ] {
        let text = format!("services: {{a: {{command: x, deploy: {{mode: replicated-job{policy}}}}}}}");
        let restart = &translate(&text).unwrap().json()["/s/a"]["template"]["restart"];
        assert_eq!(
            (restart["condition"].as_str(), restart["max_restarts"].as_u64()),
            (Some(condition), max_restarts)
        );
    }
}

#[test]
fn local_files_are_shipped_and_a_missing_directory_becomes_a_volume() {
    let text = service("volumes: ['./conf:/conf/:ro', './data:/data', '/srv:/srv:ro']");
    let [app, elsewhere] = [(); 2]
        .map(|()| translate_in(&directory(&[("conf/d/f", "x")]), &text).unwrap().json()["/s/a"].clone());
    assert_eq!(app, elsewhere);
    assert_eq!(app["template"]["files"]["/conf"]["entries"]["d/f"]["data"], "eA==");
    // A release that derives another name would start every such service with an empty volume.
    assert_eq!(app["template"]["volumes"]["/data"]["name"], "data-3a6eb0");
    assert_eq!(
        app["template"]["mounts"],
        json!([{"target": "/srv", "source": {"host": "/srv"}, "read_only": true}])
    );
}

#[test]
fn a_writable_absolute_directory_stays_a_host_path_once_it_has_files() {
    let directory = directory(&[("data/f", "x")]);
    let path = directory.path().join("data");
    let stack =
        translate_in(&directory, &service(&format!("volumes: ['{}:/data']", path.display()))).unwrap();
    assert_eq!(stack.json()["/s/a"]["template"]["mounts"][0]["source"]["host"], json!(path));
}

#[test]
fn a_secret_changes_its_app_without_appearing_in_it() {
    let text = service("secrets: [own, other]") + "secrets: {own: {file: f}, other: {external: true}}";
    let [one, two] = ["one", "two"].map(|value| translate_in(&directory(&[("f", value)]), &text).unwrap());
    let app = &one.json()["/s/a"];
    assert_ne!(app, &two.json()["/s/a"]);
    assert_eq!(one.secrets[app["template"]["mounts"][0]["source"]["secret"].as_str().unwrap()], b"one");
    assert_eq!(app["template"]["mounts"][1]["source"]["secret"], "eng/other");
    assert!(app["template"]["files"].is_null());
}

#[test]
fn a_secret_from_an_empty_variable_is_refused() {
    assert_refused(
        translate(&(service("secrets: [s]") + "secrets: {s: {environment: EMPTY}}")),
        "$EMPTY is empty",
    );
}

#[test]
fn hostile_projects_are_bounded() {
    let aliases: String = (0..40).map(|n| format!("x-{0}: &a{0} [*a{n}, *a{n}]\n", n + 1)).collect();
    assert_refused(
        translate(&format!("x-0: &a0 {}\n{aliases}", "x".repeat(10_000))),
        "expands to more than 64 MiB",
    );
    assert_refused(translate(&"[".repeat(200)), "nested");
    let (doubling, include) = ("A=x$A$A\n".repeat(40), "include: [compose.yaml]");
    let directory = directory(&[
        ("env", &doubling),
        ("compose.yaml", include),
        ("big/f", &"x".repeat(1 << 20)),
        ("d/f", ""),
    ]);
    std::os::unix::fs::symlink("../env", directory.path().join("d/link")).unwrap();
    assert_refused(translate_in(&directory, include), "cycle");
    assert_refused(translate_in(&directory, &service("env_file: env")), "expands to more");
    assert_refused(translate_in(&directory, &service("volumes: ['./big:/b']")), "too large to fill a volume");
    fs::File::create(directory.path().join("big/f")).unwrap().set_len(3 << 30).unwrap();
    assert_refused(translate_in(&directory, &service("volumes: ['./big:/b:ro']")), "too large to ship");
    assert_refused(translate_in(&directory, &service("volumes: ['./d:/d']")), "a file that is not shipped");
}

#[test]
fn the_reference_mentions_every_key() {
    let reference = include_str!("../../../docs/compose-reference.md");
    for key in load::schema::KEYS.iter().flat_map(|(_, keys)| keys.split(' ')) {
        assert!(reference.contains(&format!("`{key}`")), "{key}");
    }
}

/// Translates the service `a` for one agent that lacks `missing`.
fn without(missing: &[Feature], network: Option<StackNetwork>, keys: &str) -> Stack {
    let text = format!("services: {{a: {{{keys}}}}}\nvolumes: {{v: }}\nsecrets: {{s: {{external: true}}}}");
    let project =
        Project::load(&[File { path: "s/compose.yaml".into(), text }], &Options::default()).unwrap();
    let features = ClusterFeatures {
        agents: 1,
        machines: 1,
        pending: 0,
        missing: missing.iter().map(|it| (*it, 1)).collect(),
        causes: Default::default(),
    };
    project.translate(&Target { group: "/s".to_owned(), features, network, ..Target::default() }).unwrap()
}

#[test]
fn a_stack_keeps_its_network_when_the_agents_change() {
    let first = without(&[Feature::Bridge], None, "command: x");
    assert!(first.warnings[0].to_string().contains("host network"));
    let network = StackNetwork::of(first.services.values());
    assert_eq!(without(&[], network, "command: x").services, first.services);
    let network =
        StackNetwork::of(without(&[], network, "command: x, network_mode: bridge").services.values());
    assert_eq!(network, Some(StackNetwork::Bridge));
    assert_eq!(without(&[Feature::Bridge], network, "command: x").unmet.len(), 1);
}

#[test]
fn a_host_port_is_dynamic_only_if_the_program_reads_its_variable() {
    for (keys, is_fixed) in [
        ("command: x $$PORT0", false),
        ("command: 'x $${PORT:-80}'", false),
        ("command: x", true),
        ("command: x $$PORTAL", true),
        ("command: x $$PORT, environment: [PORT=80]", true),
        ("command: x $$PORT, healthcheck: {test: 'curl localhost:80'}", true),
    ] {
        let stack = without(&[Feature::Bridge], None, &format!("{keys}, ports: ['90:80']"));
        assert_eq!(
            stack.json()["/s/a"]["template"]["network"]["ports"][0]["host"]["unmanaged"] == 80,
            is_fixed,
            "{keys}"
        );
    }
}

#[test]
fn what_no_agent_can_run_is_named() {
    for (keys, expected) in [
        ("image: i", "`image`"),
        ("command: x, volumes: ['v:/data']", "`/data`"),
        ("command: cat /run/secrets/s, secrets: [s]", "`/run/secrets`"),
        ("command: x, ports: ['80:80'], scale: 2", "2 machines"),
    ] {
        let unmet = without(&[Feature::Bridge, Feature::Images, Feature::Mounts], None, keys).unmet;
        assert!(matches!(&unmet[..], [only] if only.to_string().contains(expected)), "{unmet:?}");
        assert_eq!(without(&[], None, keys).unmet, []);
    }
}

#[test]
fn a_service_without_a_restart_policy_restarts_on_failure_whatever_its_image() {
    for keys in ["command: postgres -c fsync=on", "entrypoint: psql, command: -f seed.sql", "user: root"] {
        let apps = translate(&format!("services: {{a: {{image: 'postgres:17', {keys}}}}}")).unwrap().json();
        assert_eq!(apps["/s/a"]["template"]["restart"]["condition"], "on-failure", "{keys}");
    }
}

#[test]
fn a_tag_before_a_comma_is_found_before_the_parser_panics() {
    let text = |word: &str| format!("services:\n  a:\n    command: [test, {word}, -f]");
    for word in ["!", "!x"] {
        let error = translate(&text(word)).err().unwrap().to_string();
        assert!(error.contains(":3: invalid YAML; quote"), "{error}");
    }
    for word in ["'!'", "' !, '", "hi!"] {
        assert!(translate(&text(word)).is_ok(), "{word}");
    }
}

#[test]
fn two_writers_of_a_volume_get_a_warning_whatever_the_image() {
    for (deploy, remedy) in
        [("replicas: 2", "one replica"), ("update_config: {order: start-first}", "stop-first")]
    {
        let with = |image: &str| {
            translate(&format!(
                "services: {{a: {{image: {image}, volumes: ['d:/d'], deploy: {{{deploy}}}}}}}\nvolumes: {{d: {{}}}}"
            ))
        };
        assert!(with("postgres").unwrap().warnings.iter().any(|it| it.to_string().contains(remedy)));
    }
}

#[test]
fn what_a_service_writes_to_a_local_mount_is_kept_or_the_write_fails() {
    let directory = directory(&[("data/f", "x"), ("conf", "x")]);
    let apps =
        translate_in(&directory, &service("volumes: ['./data:/data', './conf:/conf']")).unwrap().json();
    let template = &apps["/s/a"]["template"];
    assert!(template["volumes"]["/data"].is_object() && template["files"]["/data"].is_object());
    assert_eq!(template["files"]["/conf"]["read_only"], true);
    assert_refused(
        translate_in(&directory, "services: {a: {command: x, volumes: ['./data:/d']}}"),
        "would be lost",
    );
}

#[test]
fn credentials_are_not_shipped() {
    let directory = directory(&[("site/index.html", "x"), ("site/.netrc", "x"), ("site/.ssh/id_rsa", "x")]);
    let file = service("volumes: ['./site:/site:ro']");
    assert_refused(translate_in(&directory, &file), "holds credentials");

    fs::write(directory.path().join("site/.mesosignore"), ".netrc\n.ssh\n").unwrap();
    let apps = translate_in(&directory, &file).unwrap().json();
    let entries = apps["/s/a"]["template"]["files"]["/site"]["entries"].as_object().unwrap();
    assert_eq!(Vec::from_iter(entries.keys()), ["", ".mesosignore", "index.html"]);
}

#[test]
fn a_secret_can_be_a_variable() {
    let text = service("x-mesos: {secret_env: {PASSWORD: db}}") + "secrets: {db: {external: true}}";
    let app = &translate(&text).unwrap().json()["/s/a"];
    assert_eq!(app["template"]["process"]["env"]["PASSWORD"], json!({"secret": "eng/db"}));
}

#[test]
fn a_reader_never_gets_a_stale_copy_of_a_directory_that_is_written() {
    let directory = directory(&[("data/sub/f", "x")]);
    let beside = |mount: &str| {
        let text = format!(
            "services: {{a: {{image: i, volumes: ['./data:/d']}}, b: {{image: i, volumes: ['{mount}']}}}}"
        );
        translate_in(&directory, &text)
    };
    ["./data:/d:ro", "./data/sub:/d"]
        .into_iter()
        .for_each(|it| assert_refused(beside(it), "would not share"));
    assert!(beside("./data:/e").is_ok());
}

#[test]
fn nothing_shares_the_volume_of_a_global_service() {
    let global = "deploy: {mode: global}";
    let stack = |a: &str, b: &str, other: &str| {
        translate(&format!(
            "services: {{a: {{image: i, volumes: ['d:/d'], {a}}}, b: {{image: i, volumes: ['{other}'], {b}}}}}\nvolumes: {{d: {{}}, e: {{}}}}"
        ))
    };
    for (a, b, other) in
        [(global, "", "d:/d:ro"), ("", global, "d:/d"), (global, global, "d:/d"), ("", global, "e:/e:ro")]
    {
        assert_refused(stack(a, b, other), "no other mount would see its files");
    }
    assert!(stack(global, "", "e:/d").is_ok() && stack("", "", "d:/d").is_ok());
}

#[test]
fn a_build_names_its_repository_and_the_arguments_of_the_builder() {
    let directory = tempfile::tempdir().unwrap();
    let text = "services: {web: {image: local, build: {dockerfile: a/b, target: prod, args: [A=1, UNSET]}}, worker: {image: local}}"
        .to_owned();
    let project =
        Project::load(&[File { path: directory.path().join("compose.yaml"), text }], &Options::default());
    let target =
        Target { group: "/eng/s".to_owned(), registry: Some("r.example".to_owned()), ..Target::default() };
    let stack = project.unwrap().translate(&target).unwrap();
    let (id, build) = stack.builds.first_key_value().unwrap();
    assert_eq!(stack.services[id].template.image.as_ref().unwrap().name, "r.example/eng/s/web");
    let arguments = build.arguments.join(" ").replace(directory.path().to_str().unwrap(), "DIR");
    assert_eq!(arguments, "--file=DIR/a/b --build-arg=A=1 --target=prod DIR");
    assert_eq!(Vec::from_iter(stack.builds.values()), [build, build]);
    assert!(stack.warnings.is_empty());
}

#[test]
fn an_external_volume_is_found_by_a_name_that_says_its_stack() {
    let mounted = |declaration: &str| {
        let text =
            service("volumes: ['v:/v']") + &format!("volumes: {{v: {{external: true, {declaration}}}}}");
        let project = Project::load(&[File { path: "s/compose.yaml".into(), text }], &Options::default())?;
        let volumes = ["/eng/shop/data", "/eng/blog/blog_files", "/eng/s/own"].map(str::to_owned).into();
        project.translate(&Target { group: "/eng/s".to_owned(), volumes, ..Target::default() })
    };
    for (name, path) in [
        ("shop_data", "/eng/shop/data"),
        ("shop/data", "/eng/shop/data"),
        ("blog_files", "/eng/blog/blog_files"),
        ("own", "own"),
    ] {
        let stack = mounted(&format!("name: {name}")).unwrap();
        assert!(stack.unmet.is_empty(), "{name}");
        assert_eq!(stack.json()["/eng/s/a"]["template"]["volumes"]["/v"]["name"], path);
    }
    assert_refused(mounted("name: data"), "could be /eng/shop/data");
    assert_eq!(mounted("name: missing").unwrap().unmet.len(), 1);
}

#[test]
fn a_key_that_would_change_the_program_is_refused_and_a_harmless_one_is_silent() {
    for keys in
        ["post_start: [{command: x}]", "deploy: {endpoint_mode: dnsrr}", "pid: host", "dns_search: a.b"]
    {
        assert_refused(translate(&service(keys)), "is not supported");
    }
    assert!(translate(&service("logging: {driver: json-file}, ipc: private")).unwrap().warnings.is_empty());
}

#[test]
fn variables_can_be_unset_or_differ_between_instances() {
    let process = &app("environment: [UNSET, 'SLOT={{.Task.Slot}}', 'OWN={{.Name}}']")["template"]["process"];
    assert_eq!((&process["unset_env"], &process["expanded_env"]), (&json!(["UNSET"]), &json!(["SLOT"])));
    assert_refused(translate(&service("environment: ['A={{.Node.Platform.OS}}']")), "is not supported");
}
