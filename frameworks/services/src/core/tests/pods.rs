//! Pods: instances with several tasks.

use super::*;

fn pod(image: &str, instances: usize) -> Value {
    let container = |name: &str| {
        json!({
            "name": name, "exec": {"command": {"shell": image}}, "endpoints": [{"name": format!("{name}-http")}],
            "volumeMounts": [{"name": "shared", "mountPath": "data"}],
        })
    };
    json!({
        "id": "/pod", "containers": [container("web"), container("log")], "scaling": {"instances": instances},
        "volumes": [{"name": "shared"}], "scheduling": {"backoff": {"backoff": 0}},
    })
}

#[test]
fn the_containers_of_a_pod_share_their_lifecycle() {
    let mut world = ServicesFixture::new(&["a", "b"]);
    world.update(json!([pod("a", 2)]), false).unwrap();
    let launched = world.offer();
    assert_eq!(launched.len(), 4);
    let (first, others) = launched.split_first().unwrap();
    world.send_status(first, TaskState::TaskRunning);
    assert!(!world.services.deployments.is_empty(), "an instance runs when all its tasks do");
    others.iter().for_each(|task| world.send_status(task, TaskState::TaskRunning));
    assert!(world.services.deployments.is_empty());
    // When one container fails, the other is killed.
    world.send_status(first, TaskState::TaskFailed);
    assert_eq!(world.killed().len(), 1);
    world.settle();
    assert_eq!(world.commands(), ["a"; 4]);
    world.update(json!([pod("b", 1)]), false).unwrap();
    world.settle();
    assert_eq!(world.commands(), ["b"; 2]);
    let actions: Vec<_> =
        world.events.iter().filter_map(|it| it["currentStep"]["actions"][0]["action"].as_str()).collect();
    assert!(actions.contains(&"StartPod"), "{actions:?}");
    assert!(actions.contains(&"RestartPod"), "{actions:?}");
    world.remove("/pod");
    world.settle();
    assert!(world.services.all.is_empty());
}

#[test]
fn a_group_of_tasks_shares_ports_and_volumes() {
    let mut world = ServicesFixture::new(&["a"]);
    world.update(json!([pod("a", 1)]), false).unwrap();
    let operations = world.answer("a");
    let [Operation { launch_group: Some(group), .. }] = &operations[..] else { panic!("{operations:?}") };
    let tasks = &group.task_group.tasks;
    let names: Vec<_> = tasks.iter().map(|task| task.name.as_str()).collect();
    assert_eq!(names, ["web.pod", "log.pod"]);
    let variables = &tasks[0].command.as_ref().unwrap().environment.as_ref().unwrap().variables;
    let value = |name: &str| variables.iter().find(|it| it.name == name).map(|it| it.value().to_owned());
    let port =
        |n: usize| tasks[n].discovery.as_ref().unwrap().ports.as_ref().unwrap().ports[0].number.to_string();
    assert_eq!((value("ENDPOINT_WEB_HTTP"), value("ENDPOINT_LOG_HTTP")), (Some(port(0)), Some(port(1))));
    let volume = &tasks[0].container.as_ref().unwrap().volumes[0];
    assert_eq!(volume.source.as_ref().unwrap().sandbox_path.as_ref().unwrap().path, "shared");
    assert_eq!(Resources::from_checked(&group.executor.resources).cpus().to_f64(), 0.1);
}

#[test]
fn a_crash_is_recorded_if_the_update_of_a_killed_container_arrives_first() {
    let mut world = ServicesFixture::new(&["a"]);
    world.update(json!([pod("a", 1)]), false).unwrap();
    let launched = world.offer();
    world.send_status(&launched[0], TaskState::TaskKilled);
    world.send_status(&launched[1], TaskState::TaskFailed);
    assert_eq!(world.services.all[&id("/pod")].ongoing_crashes().unwrap().task_id, launched[1]);
}
