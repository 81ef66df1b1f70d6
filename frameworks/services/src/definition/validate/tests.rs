//! Invalid definitions, with the expected status codes and field paths.

use serde_json::{Value, json};

use super::super::{App, read};
use super::*;

fn object(value: Value) -> serde_json::Map<String, Value> {
    let Value::Object(object) = value else { panic!("an object") };
    object
}

fn app(value: Value) -> Result<App, Invalid> {
    read(object(value), &PathId::root()).map(|(_, app)| app)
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
        (
            json!({"resourceLimits": {"cpus": 0.5, "mem": "much"}}),
            422,
            vec!["/resourceLimits/cpus", "/resourceLimits/mem"],
        ),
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
        (json!({"secrets": {"a": {"source": "../a"}}}), 422, vec!["/secrets/a/source"]),
        // Networks and ports.
        (json!({"networks": [{"mode": "bridge"}]}), 422, vec!["/networks/0/mode"]),
        (json!({"networks": [{"mode": "container"}]}), 422, vec!["/networks/0/name"]),
        (json!({"networks": [{"mode": "host"}, {"name": "a"}]}), 422, vec!["/networks", "/networks"]),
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
            volume(json!({"containerPath": "a", "mode": "RW", "persistent": {"size": 0, "type": "ssd"}})),
            422,
            vec!["/container/volumes/0/persistent/size", "/container/volumes/0/persistent/type"],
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
        (UpgradeStrategy::WITH_VOLUMES, Unreachable::disabled())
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
        let invalid = super::Invalid::from_serde("/fetch", &error);
        assert_eq!((invalid.status, invalid.details[0].path.as_str()), (status, path), "{error}");
    }
}
