//! The conversions, and the status codes and field paths of invalid definitions.

use serde_json::{Value, json};

use super::parts::Unreachable;
use super::{App, read};
use crate::spec::{Capacity, Invalid};

fn object(value: Value) -> serde_json::Map<String, Value> {
    let Value::Object(object) = value else { panic!("an object") };
    object
}

fn app(value: Value) -> Result<App, Invalid> {
    read(object(value)).map(|(id, spec)| App::of(&id, &spec))
}

fn outcome<T>(read: Result<T, Invalid>) -> (u16, Vec<String>) {
    match read {
        Ok(_) => (200, Vec::new()),
        Err(invalid) => (invalid.status, invalid.details.into_iter().map(|problem| problem.path).collect()),
    }
}

/// Returns `definition` with the top-level fields in `changes` replaced.
fn changed(mut definition: Value, changes: Value) -> Value {
    object(changes).into_iter().for_each(|(key, value)| definition[key] = value);
    definition
}

#[test]
fn bad_apps_are_refused_with_the_path_of_the_field() {
    let volume = |volume: Value| json!({"container": {"type": "MESOS", "volumes": [volume]}});
    for (changes, status, paths) in [
        (json!({}), 200, vec![]),
        // Wrong types.
        (json!({"cpus": "many"}), 400, vec!["/cpus"]),
        (
            json!({"healthChecks": [{"intervalSeconds": "often"}]}),
            400,
            vec!["/healthChecks/0/intervalSeconds"],
        ),
        (json!({"fetch": [{"extract": true}]}), 400, vec!["/fetch/0/uri"]),
        (json!({"env": {"A": 1}}), 400, vec!["/env/A"]),
        (json!({"labels": []}), 400, vec!["/labels"]),
        // Invalid values.
        (json!({"id": "/"}), 422, vec!["/id"]),
        (json!({"id": "/Shop"}), 422, vec!["/id"]),
        (json!({"id": "/shop/tasks"}), 422, vec!["/id"]),
        (json!({"id": "a".repeat(200)}), 422, vec!["/id"]),
        (json!({"instances": -1}), 422, vec!["/instances"]),
        (json!({"instances": 1_000_000}), 422, vec!["/instances"]),
        (json!({"cmd": null}), 422, vec!["/"]),
        (json!({"args": ["a"]}), 422, vec!["/"]),
        (json!({"cpus": 0, "mem": -1}), 422, vec!["/cpus", "/mem"]),
        (
            json!({"resourceLimits": {"rates": {"disk_read_iops": 1}}}),
            422,
            vec!["/resourceLimits/rates/disk_read_iops"],
        ),
        (
            json!({"resourceLimits": {"rates": {"net_tx_bps": 1_000_000}}}),
            422,
            vec!["/resourceLimits/rates/net_tx_bps"],
        ),
        (json!({"resourceLimits": {"cpus": 0.5}}), 422, vec!["/resourceLimits/cpus"]),
        (json!({"resourceLimits": {"mem": "much"}}), 422, vec!["/resourceLimits/mem"]),
        (
            json!({"upgradeStrategy": {"minimumHealthCapacity": 2}}),
            422,
            vec!["/upgradeStrategy/minimumHealthCapacity"],
        ),
        (
            json!({"upgradeStrategy": {"maximumOverCapacity": -1}}),
            422,
            vec!["/upgradeStrategy/maximumOverCapacity"],
        ),
        (json!({"backoffFactor": 0.5}), 422, vec!["/backoffFactor"]),
        (json!({"killSelection": "YoungestFirst"}), 422, vec!["/killSelection"]),
        (
            json!({"constraints": [["hostname", "NEAR"], ["a", "LIKE", "("]]}),
            422,
            vec!["/constraints/0", "/constraints/1"],
        ),
        (
            json!({"constraints": [["a", "MAX_PER"], ["a"], ["a", "IS"]]}),
            422,
            vec!["/constraints/0", "/constraints/1", "/constraints/2"],
        ),
        (json!({"unreachableStrategy": "never"}), 422, vec!["/unreachableStrategy"]),
        (
            json!({"unreachableStrategy": {"inactiveAfterSeconds": 2, "expungeAfterSeconds": 1}}),
            422,
            vec!["/unreachableStrategy/inactiveAfterSeconds"],
        ),
        (json!({"executor": "cmd"}), 422, vec!["/executor"]),
        (json!({"dependencies": ["A"]}), 422, vec!["/dependencies"]),
        // Secrets.
        (json!({"env": {"A": {"secret": "a"}}}), 422, vec!["/env/A/secret"]),
        (
            json!({"env": {"A_B": {"secret": "a"}}, "secrets": {"a": {"source": "../a"}}}),
            422,
            vec!["/env/A_B"],
        ),
        // Networks and ports.
        (json!({"networks": [{"mode": "bridge"}]}), 422, vec!["/networks/0/mode"]),
        (json!({"networks": [{"mode": "container"}]}), 422, vec!["/networks/0/name"]),
        (json!({"networks": [{"mode": "host"}, {"name": "a"}]}), 422, vec!["/networks"]),
        (
            json!({"networks": [{"mode": "container/bridge"}], "portDefinitions": [{"port": 80}]}),
            422,
            vec!["/portDefinitions"],
        ),
        (json!({"portDefinitions": [{"protocol": "sctp"}]}), 422, vec!["/portDefinitions/0/protocol"]),
        (json!({"portDefinitions": [{"name": "a"}, {"name": "a"}]}), 422, vec!["/portDefinitions/1/name"]),
        (json!({"portDefinitions": [{"port": 70000}]}), 422, vec!["/portDefinitions/0/port"]),
        // Containers.
        (json!({"container": {"type": "POD"}}), 422, vec!["/container/type"]),
        (json!({"container": {"docker": {"image": ""}}}), 422, vec!["/container/docker/image"]),
        (json!({"gpus": 1, "container": {"docker": {"image": "a"}}}), 422, vec!["/gpus"]),
        (volume(json!({"hostPath": "/a", "mode": "RO"})), 400, vec!["/container/volumes/0/containerPath"]),
        (volume(json!({"containerPath": "a", "mode": "RW"})), 422, vec!["/container/volumes/0"]),
        (volume(json!({"containerPath": "a", "hostPath": "/a"})), 422, vec!["/container/volumes/0/mode"]),
        (
            volume(json!({"containerPath": "a", "mode": "RW", "persistent": {"size": 0, "maxSize": 1}})),
            422,
            vec!["/container/volumes/0/persistent/size", "/container/volumes/0/persistent/maxSize"],
        ),
        (
            volume(json!({"containerPath": "a", "mode": "RW", "persistent": {"size": 1, "type": "ssd"}})),
            422,
            vec!["/container/volumes/0/persistent/type"],
        ),
        (volume(json!({"containerPath": "a", "secret": "a"})), 422, vec!["/container/volumes/0/secret"]),
        // Checks.
        (json!({"healthChecks": [{"protocol": "UDP"}]}), 422, vec!["/healthChecks/0/protocol"]),
        (json!({"healthChecks": [{"portIndex": 1}]}), 422, vec!["/healthChecks/0/portIndex"]),
        (json!({"healthChecks": [{"protocol": "COMMAND"}]}), 422, vec!["/healthChecks/0/command"]),
        (
            json!({"healthChecks": [{"protocol": "MESOS_TCP"}, {"protocol": "MESOS_HTTP"}]}),
            422,
            vec!["/healthChecks"],
        ),
        (json!({"check": {}}), 422, vec!["/check"]),
        (json!({"readinessChecks": [{}, {}]}), 422, vec!["/readinessChecks"]),
        (json!({"readinessChecks": [{"portName": "admin"}]}), 422, vec!["/readinessChecks/0/portName"]),
        (
            json!({"readinessChecks": [{"intervalSeconds": 5}]}),
            422,
            vec!["/readinessChecks/0/timeoutSeconds"],
        ),
    ] {
        let definition = changed(json!({"id": "a", "cmd": "x"}), changes);
        assert_eq!(
            outcome(app(definition.clone())),
            (status, paths.into_iter().map(str::to_owned).collect()),
            "{definition}"
        );
    }
}

#[test]
fn persistent_volumes_have_defaults_of_their_own() {
    let volume = json!({"containerPath": "data", "mode": "RW", "persistent": {"size": 10}});
    let definition = json!({"id": "db", "cmd": "x", "container": {"type": "MESOS", "volumes": [volume]}});
    let db = app(definition.clone()).unwrap();
    assert_eq!(
        (db.upgrade_strategy, db.unreachable_strategy),
        (Capacity::WITH_VOLUMES.into(), Unreachable::disabled())
    );
    let over = changed(definition, json!({"upgradeStrategy": {"maximumOverCapacity": 1}}));
    assert_eq!(outcome(app(over)), (422, vec!["/upgradeStrategy/maximumOverCapacity".to_owned()]));
}

#[test]
fn serde_errors_are_classified_by_their_prefix() {
    use serde::de::{Error as _, Unexpected};
    use serde_json::Error;

    for (error, status, path) in [
        (Error::missing_field("uri"), 400, "/fetch/uri"),
        (Error::invalid_value(Unexpected::Signed(-1), &"u32"), 422, "/fetch"),
        (Error::invalid_type(Unexpected::Bool(true), &"u32"), 400, "/fetch"),
    ] {
        let invalid = super::app::invalid_field("/fetch", &error);
        assert_eq!((invalid.status, invalid.details[0].path.as_str()), (status, path), "{error}");
    }
}

/// Definitions that use every field, and several forms of the same spec.
fn samples() -> Vec<Value> {
    let secrets =
        json!({"a": {"source": "db/password"}, "b": {"source": "db/password"}, "unused": {"source": "c"}});
    let volumes = json!([
        {"containerPath": "key", "secret": "b"},
        {"containerPath": "/in", "hostPath": "/srv", "mode": "RO"},
        {"containerPath": "data", "mode": "RW", "persistent": {"size": 1, "type": "mount", "maxSize": 2, "profileName": "p"}},
        {"containerPath": "e", "mode": "RW", "external": {"provider": "dvdi", "name": "n", "shared": true, "options": {"dvdi/driver": "d", "dvdi/x": "y", "z": ""}}},
    ]);
    let linux = json!({"seccomp": {"unconfined": true}, "ipcInfo": {"mode": "PRIVATE", "shmSize": 8}});
    let docker = json!({"image": "i", "privileged": true, "parameters": [{"key": "k", "value": "v"}], "forcePullImage": true});
    let mappings = json!([{"containerPort": 80, "protocol": "tcp,udp"}, {"containerPort": 81, "hostPort": 8100, "name": "b"}]);
    [
        json!({"executor": "//cmd", "tty": false, "container": {"type": "DOCKER"}, "dependencies": ["/z", "/b"]}),
        json!({"executor": "/bin/e", "requirePorts": true, "portDefinitions": [{"port": 80, "labels": {"a": "b"}}]}),
        json!({"secrets": secrets, "env": {"A": {"secret": "a"}}, "container": {"type": "MESOS", "volumes": volumes, "linuxInfo": linux}}),
        json!({"networks": [{"mode": "container/bridge", "labels": {"a": "b"}}], "container": {"docker": docker, "portMappings": mappings},
            "readinessChecks": [{"portName": "b"}], "check": {"tcp": {"portIndex": 1}}, "resourceLimits": {"cpus": "unlimited", "mem": 256}}),
        json!({"networks": [{"name": "a"}, {"name": "b"}], "unreachableStrategy": "disabled", "killSelection": "OLDEST_FIRST",
            "healthChecks": [{"protocol": "MESOS_HTTPS", "port": 443, "ipProtocol": "IPv4"}, {"protocol": "TCP", "path": "/"}],
            "fetch": [{"uri": "u", "destPath": "d"}], "constraints": [["rack", "GROUP_BY"]], "acceptedResourceRoles": ["*"]}),
        json!({"portDefinitions": [{}, {}], "dependencies": ["/s/b"], "healthChecks": [{"protocol": "COMMAND", "command": {"value": "a  b"}}], "extensions": {
            "update": {"canaries": 1}, "lifecycle": {"once": true, "restart": "no", "conditions": {"/s/b": "started"}},
            "network": {"stack": true, "fixedPorts": [0, 90], "ports": [{"published": 81, "portIndex": 1}, {"published": 80}]},
            "process": {"healthCommand": ["a", "b"], "workingDir": "w"}, "volumes": {"/v": {"name": "v", "readOnly": true}}}}),
    ]
    .map(|fields| changed(json!({"id": "/s/a", "cmd": "x"}), fields))
    .into()
}

fn contains(whole: &Value, part: &Value) -> bool {
    match part {
        Value::Object(fields) => fields.iter().all(|(name, it)| contains(&whole[name], it)),
        Value::Array(list) => list.iter().enumerate().all(|(n, it)| contains(&whole[n], it)),
        _ => whole == part,
    }
}

#[test]
fn a_client_gets_back_what_it_has_written() {
    for definition in samples() {
        let shown = json!(app(definition.clone()).unwrap());
        assert!(contains(&shown, &definition), "{definition}\n{shown}");
    }
}

#[test]
fn a_spec_survives_its_definition() {
    for definition in samples() {
        let (id, mut spec) = read(object(definition)).unwrap();
        spec.annotations.clear();
        assert_eq!(read(object(json!(App::of(&id, &spec)))).unwrap().1, spec);
    }
}

#[test]
fn what_was_written_never_hides_a_later_change() {
    let (id, mut spec) = read(object(json!({"id": "a", "cmd": "x", "tty": false}))).unwrap();
    spec.instances = 2;
    assert_eq!(App::of(&id, &spec).tty, Some(false));
    spec.template.process.tty = true;
    assert_eq!(App::of(&id, &spec).tty, Some(true));
}
