//! Tasks on revocable resources use other tasks' unused allocations, and are killed first.

use mesos_api::v1::framework_info::capability;
use mesos_api::v1::resource::RevocableInfo;
use mesos_api::v1::{TaskInfo, value};

use super::*;

/// Sets a task's CPUs, optionally as revocable.
fn cpus(amount: f64, revocable: Option<RevocableInfo>) -> impl FnOnce(&mut TaskInfo) {
    move |task| {
        task.resources[0].scalar = Some(value::Scalar { value: amount });
        task.resources[0].revocable = revocable;
    }
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn revocable_tasks_are_killed_first_when_the_load_rises() {
    let test = "revocable_tasks_are_killed_first_when_the_load_rises";
    let _alone = LOAD.lock();
    let averages = fs::read_to_string("/proc/loadavg").expect("the load");
    let load: f64 = averages.split(' ').nth(1).and_then(|word| word.parse().ok()).expect("a number");
    let flags = [
        "--isolation=cgroups/cpu",
        "--resource_estimator=fixed:resources=cpus:2",
        "--oversubscribed_resources_interval=100ms",
        &format!("--qos_controller=load:load_threshold_5min={}", load + 1.0),
    ];
    let (cluster, port) = cluster(test, &flags);
    let framework = Framework::with(cluster.port, &[capability::Type::RevocableResources]);
    // Without revocable resources, nothing would be left for a third task.
    framework.launch_with("owner", "sleep 1000", cpus(3.9, None));
    framework.until("owner", "TASK_RUNNING");
    framework.launch_with("guest", "sleep 1000", cpus(1.5, Some(RevocableInfo {})));
    framework.until("guest", "TASK_RUNNING");
    let weight = |group: &String| {
        let files = ["cpu.shares", "cpu.weight"].map(|name| fs::read_to_string(Path::new(group).join(name)));
        files.into_iter().flatten().find_map(|text| text.trim().parse::<u32>().ok())
    };
    let mut weights: Vec<_> = groups(test).iter().filter_map(weight).collect();
    weights.sort_unstable();
    assert!(weights[0] * 100 < weights[1], "the guest only gets what the owner leaves: {weights:?}");

    let spin = "for n in $(seq 40); do nice -n 19 sh -c 'while :; do :; done' & done; wait";
    framework.launch_with("busy", spin, cpus(0.1, None));
    let ended = framework.until("guest", "TASK_GONE");
    assert_eq!(ended.reason().as_str_name(), "REASON_CONTAINER_PREEMPTED", "{ended:?}");
    assert!(ended.message().contains("the load average over 5 minutes is"), "{}", ended.message());
    framework.kill("busy");
    framework.until("busy", "TASK_KILLED");
    assert_eq!(framework.states("owner").last().map(String::as_str), Some("TASK_RUNNING"));
    assert_eq!(get_json(port, "/metrics/snapshot")["slave/executors_preempted"], 1.0);
    // The revocable resources are offered again.
    assert_eq!(get_json(cluster.port, "/slaves")["slaves"][0]["resources"]["cpus_revocable"], 2.0);
    assert_eq!(get_json(port, "/state")["oversubscription"]["resources"]["cpus_revocable"], 2.0);
}
