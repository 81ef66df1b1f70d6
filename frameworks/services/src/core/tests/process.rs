//! `extensions.process`.

use mesos_api::process_options::ProcessOptions;

use super::*;
use crate::spec::SHIPPED_BYTES_MAX;

fn app(process: Value) -> Value {
    json!({"id": "/web", "args": ["x"], "extensions": {"process": process}})
}

fn file(path: &str, data: &str) -> Value {
    json!({"files": {"/etc/app": {"readOnly": true, "entries": {path: {"data": data, "mode": 0o644}}}}})
}

#[test]
fn the_settings_reach_the_task() {
    let mut world = ServicesFixture::new(&["a"]);
    world
        .update(json!([app(json!({"entrypoint": ["sh", "-c"], "stopSignal": "quit", "workingDir": "/srv"}))]))
        .unwrap();
    world.settle();
    let command = world.tasks.values().next().unwrap().info.command.as_ref().unwrap();
    assert_eq!((command.shell(), command.value(), &*command.arguments.join(" ")), (false, "sh", "sh -c x"));
    let options = ProcessOptions::of(command).unwrap();
    assert_eq!((options.stop_signal, options.working_dir.as_deref()), (Some(3), Some("/srv")));
}

#[test]
fn a_setting_that_cannot_apply_is_refused_by_name() {
    for (process, field) in [
        (json!({"stopSignal": "SIGQUT"}), "stopSignal"),
        (json!({"hostname": "db"}), "hostname"),
        (json!({"healthCommand": ["true"]}), "healthCommand"),
        (json!({"ulimits": {"nofile": {"soft": -1, "hard": 9}}}), "ulimits/nofile"),
        (file("../x", ""), "files"),
        (file("x", "?"), "files"),
        (file("x", &"AAAA".repeat(SHIPPED_BYTES_MAX / 3 + 1)), "files"),
    ] {
        let invalid = marathon::read(app(process).as_object().unwrap().clone()).unwrap_err();
        assert_eq!(invalid.details[0].path, format!("/extensions/process/{field}"));
    }
}

#[test]
fn a_machine_runs_one_instance_with_a_fixed_port_that_it_does_not_offer() {
    let mut world = ServicesFixture::new(&["a", "b"]);
    let extensions = json!({"network": {"fixedPorts": [81]}});
    let app = |id| json!({"id": id, "cmd": "x", "cpus": 0.1, "instances": 2, "extensions": extensions});
    world.update(json!([app("/one"), app("/two")])).unwrap();
    world.settle();
    let mut agents: Vec<_> = world.tasks.values().map(|it| it.info.agent_id.as_str()).collect();
    agents.sort_unstable();
    assert_eq!(agents, ["a", "b"]);
}

#[test]
fn files_whose_changes_would_be_lost_are_refused() {
    let read = |entry: Value| {
        let process = json!({"files": {"/data": {"entries": {"": entry}}}});
        let spec = json!({"id": "/a", "cmd": "x", "extensions": {"process": process}});
        marathon::read(spec.as_object().unwrap().clone())
    };
    assert!(read(json!({"data": "eA==", "mode": 0o644})).unwrap_err().describe().contains("would be lost"));
    assert!(read(json!({"mode": 0o1777})).is_ok());
}
