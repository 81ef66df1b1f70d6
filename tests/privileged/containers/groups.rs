//! What the tasks of a task group share, and what is isolated.

use std::fs;

use mesos_testkit::framework::task;
use serde_json::json;

use super::escapes::CAPABILITIES;
use super::{Framework, TestImage, cluster, container, described, kill_supervisor, until_end};

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn group_task_and_its_first_check_cannot_escape_the_image() {
    let test = "group_task_and_its_first_check_cannot_escape_the_image";
    let host = tempfile::tempdir().expect("a directory");
    TestImage::with(&["/bin/sh", "/bin/cat", "/bin/sleep"]).save(&host.path().join("test:1.tar"));
    let secret = host.path().join("secret");
    fs::write(&secret, "of the host\n").expect("written");
    let registry = format!("--docker_registry={}", host.path().display());
    let isolation = "--isolation=filesystem/linux,docker/runtime,namespaces/pid,linux/capabilities";
    let (cluster, _) = cluster(test, &[isolation, CAPABILITIES, &registry]);
    let framework = Framework::start(cluster.port);
    let secret = secret.display();
    let check = json!({
        "type": "COMMAND", "command": { "value": format!("test ! -e {secret}") },
        "delay_seconds": 0, "grace_period_seconds": 0,
    });
    let ids = ["first", "second", "third", "fourth"];
    let members = ids.map(|id| {
        let mut member = task(id, &format!("cat /proc/[0-9]*/root{secret}; echo end; sleep 1000"));
        member.container = container("test:1");
        member.health_check = Some(mesos_api::json::from_value(&check).expect("a check"));
        member
    });
    framework.launch_group(members.into());
    for id in ids {
        assert_eq!(until_end(&cluster, id), "end\n");
        assert_eq!(
            framework.until_it(id, "is checked", |it| it.healthy.is_some()).healthy,
            Some(true),
            "{id}"
        );
    }
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn a_task_of_a_group_can_hide_its_processes_and_cannot_write_below_a_read_only_volume() {
    let test = "a_task_of_a_group_can_hide_its_processes";
    let (cluster, _) = cluster(test, &["--isolation=filesystem/linux,namespaces/pid"]);
    let framework = Framework::start(cluster.port);
    // `/dev/shm` is a separate mount.
    let mut member =
        task("own", "echo $PPID; test -d devices/shm -a ! -w devices/shm && echo kept; echo end; sleep 1000");
    let volume = json!({ "mode": "RO", "container_path": "devices", "host_path": "/dev" });
    member.container =
        described(json!({ "linux_info": { "share_pid_namespace": false }, "volumes": [volume] }));
    framework.launch_group(vec![member]);
    assert_eq!(until_end(&cluster, "own"), "1\nkept\nend\n");
    // Its first process sees the executor's `/proc`, in which it has no children.
    kill_supervisor(&cluster);
    framework.until("own", "TASK_FAILED");
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn without_mounts_the_tasks_of_a_group_share_a_directory_by_links() {
    let (cluster, _) = cluster("a_group_shares_by_links", &["--isolation=posix/cpu"]);
    let framework = Framework::start(cluster.port);
    let source = json!({ "type": "SANDBOX_PATH", "sandbox_path": { "type": "PARENT", "path": "common" } });
    let volumes = json!({ "volumes": [{ "mode": "RW", "container_path": "data", "source": source }] });
    let reads = "until [ -s data/word ]; do sleep 0.05; done; cat data/word; sleep 1000";
    let mut members = [task("writes", "echo end > data/word; sleep 1000"), task("reads", reads)];
    members.iter_mut().for_each(|member| member.container = described(volumes.clone()));
    framework.launch_group(members.into());
    assert_eq!(until_end(&cluster, "reads"), "end\n");
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn a_task_of_a_group_joins_its_own_network_without_an_image() {
    let test = "a_task_of_a_group_joins_its_own_network";
    let (cluster, _) = cluster(test, &["--isolation=auto", "--network_bridge_pool=10.219.0.0/16"]);
    let framework = Framework::start(cluster.port);
    let mut member = task("own", "grep -c ' eth0:' /proc/net/dev; echo end; sleep 1000");
    member.container = described(json!({ "network_infos": [{ "name": "mesos-bridge" }] }));
    framework.launch_group(vec![member]);
    assert_eq!(until_end(&cluster, "own"), "1\nend\n");
}
