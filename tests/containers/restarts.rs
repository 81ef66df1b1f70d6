//! An agent with all isolators is killed while containers start, run and end. `tests/vm` adds XFS and GPUs.

use std::fs;
use std::process::Command;

use serde_json::json;

use super::support::{Daemon, SOON, agent_command_at, eventually, mesos};
use super::{
    Address, Framework, TestImage, cluster, described, groups, has, ip, remove_roots, root_of, until_end,
};

const BRIDGE: &str = "mesostest4";
const ISOLATION: &str = "--isolation=filesystem/linux,docker/runtime,namespaces/pid,namespaces/ipc,cgroups/all,network/cni,\
    network/ports,disk/du,linux/nnp,linux/capabilities,linux/seccomp,posix/rlimits,volume/secret,volume/image";

#[test]
fn the_next_agent_finds_or_removes_all_that_isolators_have_made() {
    let test = "the_next_agent_finds_or_removes_all_that_isolators_have_made";
    if !has(test, "/usr/lib/cni/bridge") || !has(test, "/sys/fs/cgroup/freezer") {
        return;
    }
    let directory = tempfile::tempdir().expect("a directory");
    let here = directory.path().display();
    TestImage::new().save(&directory.path().join("test:1.tar"));
    let addresses = json!({ "type": "host-local", "dataDir": directory.path(),
        "ranges": [[{ "subnet": "10.211.0.0/24" }]], "routes": [{ "dst": "0.0.0.0/0" }] });
    let bridge = json!({ "cniVersion": "1.0.0", "name": "own", "type": "bridge", "bridge": BRIDGE,
        "isGateway": true, "ipam": addresses });
    fs::write(directory.path().join("own.conf"), bridge.to_string()).expect("written");
    let _address = nix::unistd::geteuid().is_root().then(|| Address::new("mesostest5", "10.214.0.3"));
    let flags = [
        ISOLATION,
        "--ip=10.214.0.3",
        "--executor_reregistration_timeout=5secs",
        r#"--default_container_dns={"mesos":[{"network_mode":"CNI","dns":{"nameservers":["192.0.2.1"]}}]}"#,
        &format!("--network_cni_config_dir={here}"),
        &format!("--seccomp_config_dir={here}"),
        &format!("--docker_registry={here}"),
    ];
    let Some((mut cluster, port)) = cluster(test, &flags) else { return };
    let framework = Framework::start(cluster.port);
    let image = json!({ "type": "DOCKER", "docker": { "name": "test:1" } });
    let container = described(json!({ "mesos": { "image": image }, "network_infos": [{ "name": "own" }],
        "volumes": [{ "mode": "RO", "container_path": "/host", "host_path": directory.path() }] }));
    let script =
        "echo changed > /etc/name; cat /etc/resolv.conf /sys/fs/cgroup/pids/pids.max /proc/self/cgroup
        echo max > /sys/fs/cgroup/pids/pids.max || echo protected; echo end; sleep 1000";
    framework.launch_in(container.clone(), "stays", script);
    let seen = until_end(&cluster, "stays");
    assert!(seen.starts_with("nameserver 192.0.2.1\n8192\n") && seen.ends_with("protected\nend\n"), "{seen}");
    assert!(seen.contains(":pids:/\n"), "it has a namespace for control groups: {seen}");

    let work_dir = cluster.dir.path().join("agent");
    let count = |path: &str| fs::read_dir(work_dir.join(path)).map_or(0, Iterator::count);
    let n_controllers = groups(test).len();
    // How many containers have each thing, in the order of a launch.
    let things = || {
        let taken = fs::read_dir(directory.path().join("own")).expect("it is used").flatten();
        let links =
            Command::new("ip").args(["-o", "link", "show", "master", BRIDGE]).output().expect("it runs");
        [
            count("provisioner/containers"),
            count("networks"),
            String::from_utf8_lossy(&links.stdout).lines().count(),
            taken.filter(|it| it.file_name().to_string_lossy().starts_with("10.")).count(),
            groups(test).len().div_ceil(n_controllers),
        ]
    };
    for step in [Some(0), Some(2), Some(4), None] {
        let id = format!("ends-{}", step.unwrap_or(9));
        framework.launch_in(container.clone(), &id, &format!("until [ -e /host/{id} ]; do sleep 0.05; done"));
        match step {
            Some(step) => eventually(SOON, "it is being launched", || things()[step] == 2),
            None => drop(framework.until(&id, "TASK_RUNNING")),
        }
        cluster.agent.signal("-KILL");
        cluster.agent.wait(SOON);
        fs::write(directory.path().join(&id), "").expect("written");
        // As if the agent was killed while it had frozen them.
        for group in groups(test).iter().filter(|it| step.is_none() && it.contains("freezer")) {
            fs::write(format!("{group}/freezer.state"), "FROZEN").expect("frozen");
        }
        let mut next = agent_command_at(port, cluster.port, cluster.dir.path());
        cluster.agent = Daemon::start(next.args(flags).arg(format!("--cgroups_root={}", root_of(test))));
        framework.until_it(&id, "has ended", |status| match step {
            Some(_) => status.state().is_terminal(),
            None => status.state().as_str_name() == "TASK_FINISHED",
        });
        eventually(SOON, "only the things of the first task are left", || things() == [1; 5]);
    }
    let exec = ["exec", "-i=false", "stays", "--", "cat", "/etc/name"];
    let done = mesos().args(exec).env("MESOS_MASTER", cluster.address()).output().expect("it runs");
    assert_eq!(done.stdout, b"changed\n", "{done:?}");
    framework.kill("stays");
    let status = framework.until("stays", "TASK_KILLED").container_status.expect("a status");
    assert_eq!(status.network_infos[0].ip_addresses[0].ip_address(), "10.211.0.2");
    eventually(SOON, "nothing is left", || things() == [0; 5]);
    let mounts = fs::read_to_string("/proc/self/mountinfo").expect("mounts");
    assert!(!mounts.contains(&work_dir.display().to_string()), "{mounts}");
    remove_roots(test);
    ip(&["link", "del", BRIDGE]);
}
