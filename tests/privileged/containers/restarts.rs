//! Kills an agent with all isolators while containers are starting, running and exiting. `tests/vm` adds XFS
//! and GPUs.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use mesos_testkit::{
    Cluster, Daemon, LONG_AGENT_TIMEOUT, Role, SOON, agent_command_at, eventually, eventually_is, get,
    get_json, is_blocked_by_fsfreeze, mesos, processes_with, sleepers, unique_sleep,
};
use serde_json::json;

use super::docker::run;
use super::{
    Address, Framework, TestImage, cluster, container, described, groups, ip, kill_supervisor, remove_roots,
    require, root_of, until_end,
};

const BRIDGE: &str = "mesostest4";
const ISOLATION: &str = "--isolation=filesystem/linux,docker/runtime,namespaces/pid,namespaces/ipc,cgroups/all,network/cni,\
    network/ports,disk/du,linux/nnp,linux/capabilities,linux/seccomp,posix/rlimits,volume/secret,volume/image";

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn restarted_agent_recovers_or_cleans_up_all_isolator_state() {
    let test = "restarted_agent_recovers_or_cleans_up_all_isolator_state";
    require("/usr/lib/cni/bridge");
    require("/sys/fs/cgroup/freezer");
    let directory = tempfile::tempdir().expect("a directory");
    let here = directory.path().display();
    TestImage::default().save(&directory.path().join("test:1.tar"));
    let addresses = json!({ "type": "host-local", "dataDir": directory.path(),
        "ranges": [[{ "subnet": "10.211.0.0/24" }]], "routes": [{ "dst": "0.0.0.0/0" }] });
    let bridge = json!({ "cniVersion": "1.0.0", "name": "own", "type": "bridge", "bridge": BRIDGE,
        "isGateway": true, "ipam": addresses });
    fs::write(directory.path().join("own.conf"), bridge.to_string()).expect("written");
    let _address = Address::new("mesostest5", "10.214.0.3");
    let flags = [
        ISOLATION,
        "--ip=10.214.0.3",
        r#"--default_container_dns={"mesos":[{"network_mode":"CNI","dns":{"nameservers":["192.0.2.1"]}}]}"#,
        &format!("--network_cni_config_dir={here}"),
        &format!("--seccomp_config_dir={here}"),
        &format!("--docker_registry={here}"),
    ];
    let (mut cluster, _) = cluster(test, &flags);
    let framework = Framework::start(cluster.port);
    let image = json!({ "type": "DOCKER", "docker": { "name": "test:1" } });
    let container = described(json!({ "mesos": { "image": image }, "network_infos": [{ "name": "own" }],
        "volumes": [{ "mode": "RO", "container_path": "/host", "host_path": directory.path() }] }));
    let script =
        "echo changed > /etc/name; cat /etc/resolv.conf /sys/fs/cgroup/pids/pids.max /proc/self/cgroup
        echo max > /sys/fs/cgroup/pids/pids.max || echo protected; echo end; sleep 1000";
    framework.launch_in(container.clone(), "stays", script);
    let seen = until_end(&cluster, "stays");
    assert!(seen.starts_with("nameserver 192.0.2.1\n8192\n"), "{seen}");
    assert!(seen.ends_with("protected\nend\n"), "{seen}");
    assert!(seen.contains(":pids:/\n"), "it has a cgroup namespace: {seen}");

    let work_dir = cluster.dir.path().join("agent");
    let count = |path: &str| fs::read_dir(work_dir.join(path)).map_or(0, Iterator::count);
    let n_controllers = groups(test).len();
    // Counts the containers that have each kind of isolator state, in launch order.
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
        restart_agent(test, &mut cluster, &flags, |_| {
            fs::write(directory.path().join(&id), "").expect("written");
            // Simulate an agent that was killed while the cgroups were frozen.
            for group in groups(test).iter().filter(|it| step.is_none() && it.contains("freezer")) {
                fs::write(format!("{group}/freezer.state"), "FROZEN").expect("frozen");
            }
        });
        framework.until_it(&id, "has ended", |status| match step {
            Some(_) => status.state().is_terminal(),
            None => status.state().as_str_name() == "TASK_FINISHED",
        });
        eventually_is(
            SOON,
            &format!("after {id}, only the things of the first task are left"),
            [1; 5],
            things,
        );
    }
    let exec = ["exec", "-i=false", "stays", "--", "cat", "/etc/name"];
    let done = mesos().args(exec).env("MESOS_MASTER", cluster.address()).output().expect("it runs");
    assert_eq!(done.stdout, b"changed\n", "{done:?}");
    framework.kill("stays");
    let status = framework.until("stays", "TASK_KILLED").container_status.expect("a status");
    assert_eq!(status.network_infos[0].ip_addresses[0].ip_address(), "10.211.0.2");
    eventually_is(SOON, "nothing is left", [0; 5], things);
    let mounts = fs::read_to_string("/proc/self/mountinfo").expect("mounts");
    assert!(!mounts.contains(&work_dir.display().to_string()), "{mounts}");
    remove_roots(test);
    ip(&["link", "del", BRIDGE]);
}

/// Kills the agent, and starts the next one with `flags`. `meanwhile` runs in between.
fn restart_agent(test: &str, cluster: &mut Cluster, flags: &[&str], meanwhile: impl FnOnce(&Cluster)) {
    cluster.agents[0].signal("-KILL");
    cluster.agents[0].wait(SOON);
    meanwhile(cluster);
    let mut next = agent_command_at(cluster.agent_port, cluster.port, cluster.dir.path());
    cluster.agents[0] = Daemon::start(next.args(flags).arg(format!("--cgroups_root={}", root_of(test))));
}

fn until_registered(cluster: &Cluster) {
    eventually(SOON, "the agent is registered", || {
        get_json(cluster.agent_port, "/metrics/snapshot")["slave/registered"].as_f64() == Some(1.0)
    });
}

/// `AGENT_KILLS=100` makes it 1,000 launches.
#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn kills_of_the_agent_lose_no_isolated_task_and_leave_no_cgroup() {
    const TASKS_PER_KILL: usize = 10;
    let (test, flags) = ("kills_of_the_agent", ["--isolation=auto"]);
    let n_kills: usize = std::env::var("AGENT_KILLS").map_or(4, |n| n.parse().expect("a number"));
    let (mut cluster, _) = cluster(test, &flags);
    let framework = Framework::start(cluster.port);
    let directory = tempfile::tempdir().expect("a directory");
    fs::set_permissions(directory.path(), Permissions::from_mode(0o777)).expect("opened");
    let mut n_finished = 0;
    for round in 0..n_kills {
        let ids: Vec<_> = (0..TASKS_PER_KILL).map(|n| format!("task-{round}-{n}")).collect();
        let n_runs = |id: &String| fs::read(directory.path().join(id)).map_or(0, |it| it.len());
        ids.iter()
            .for_each(|id| framework.launch(id, &format!("echo >> {}/{id}", directory.path().display())));
        let n_before_kill = (round * 7) % TASKS_PER_KILL;
        eventually(SOON, "some tasks have run", || ids.iter().map(n_runs).sum::<usize>() >= n_before_kill);
        restart_agent(test, &mut cluster, &flags, |_| ());
        until_registered(&cluster);
        for id in &ids {
            let ended = framework.until_it(id, "has ended", |status| status.state().is_terminal());
            let outcome = (ended.state().as_str_name(), n_runs(id));
            assert!(matches!(outcome, ("TASK_FINISHED", 1) | ("TASK_DROPPED", 0)), "{outcome:?}: {ended:?}");
        }
        n_finished += ids.iter().map(n_runs).sum::<usize>();
    }
    println!("{n_finished} of {} tasks have finished, and the others were dropped", n_kills * TASKS_PER_KILL);
    assert!(n_finished > 0);
    eventually_is(SOON, "no cgroup is left", Vec::<String>::new(), || groups(test));
    drop(cluster);
    remove_roots(test);
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn a_frozen_cgroup_of_a_dead_supervisor_is_killed_before_the_agent_registers() {
    let (test, flags) = ("a_frozen_cgroup_of_a_dead_supervisor", ["--isolation=cgroups/cpu"]);
    require("/sys/fs/cgroup/freezer");
    let ((mut cluster, _), sleep) = (cluster(test, &flags), unique_sleep());
    let framework = Framework::start(cluster.port);
    framework.launch("t", &format!("env -i setsid {sleep} & {sleep}"));
    framework.until("t", "TASK_RUNNING");
    eventually(SOON, "both processes run", || sleepers(&sleep).len() == 2);
    restart_agent(test, &mut cluster, &flags, |cluster| {
        for group in groups(test).iter().filter(|it| it.contains("freezer")) {
            fs::write(format!("{group}/freezer.state"), "FROZEN").expect("frozen");
        }
        kill_supervisor(cluster);
    });
    until_registered(&cluster);
    assert_eq!(processes_with(&sleep), [0; 0]);
    framework.until("t", "TASK_FAILED");
    drop(cluster);
    remove_roots(test);
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn cni_del_waits_for_the_plugin_of_a_killed_agent() {
    let test = "cni_del_waits_for_the_plugin_of_a_killed_agent";
    require("/usr/lib/cni/loopback");
    let directory = tempfile::tempdir().expect("a directory");
    let (here, path) = (directory.path().display(), |name: &str| directory.path().join(name));
    let read = |name: &str| fs::read_to_string(path(name)).unwrap_or_default();
    // The plugin also exits when its directory is gone, so that a failed test leaves nothing behind.
    let plugin = format!(
        "#!/bin/sh
        echo $CNI_COMMAND begins >> {here}/calls
        while [ $CNI_COMMAND = ADD -a -e {here}/slow -a ! -e {here}/go ]; do sleep 0.05; done
        echo $CNI_COMMAND ends >> {here}/calls"
    );
    fs::write(path("slow"), plugin).expect("written");
    fs::set_permissions(path("slow"), Permissions::from_mode(0o755)).expect("executable");
    fs::create_dir(path("networks")).expect("made");
    fs::write(path("networks/slow.conf"), r#"{"name":"slow","type":"slow"}"#).expect("written");
    let _address = Address::new("mesostest6", "10.214.0.4");
    let flags = [
        "--isolation=filesystem/linux,network/cni",
        "--ip=10.214.0.4",
        &format!("--network_cni_config_dir={here}/networks"),
        &format!("--network_cni_plugins_dir={here}:/usr/lib/cni"),
    ];
    let (mut cluster, port) = cluster(test, &flags);
    let framework = Framework::start(cluster.port);
    framework.launch_in(described(json!({ "network_infos": [{ "name": "slow" }] })), "waits", "true");
    eventually(SOON, "the plugin runs", || read("calls") == "ADD begins\n");
    cluster.agents[0].signal("-KILL");
    cluster.agents[0].wait(SOON);

    let mut next = agent_command_at(port, cluster.port, cluster.dir.path());
    cluster.agents[0] = Daemon::start(next.args(flags).stderr(File::create(path("log")).expect("a file")));
    eventually(SOON, "the next agent has found the network", || {
        read("log").contains("waiting for a network plugin") || read("calls").contains("DEL")
    });
    // The hung plugin does not hold up the agent's start.
    framework.until_it("waits", "has ended", |status| status.state().is_terminal());
    assert_eq!(read("calls"), "ADD begins\n");
    fs::write(path("go"), "").expect("written");
    eventually(SOON, "DEL follows ADD", || read("calls") == "ADD begins\nADD ends\nDEL begins\nDEL ends\n");
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn addresses_are_released_after_a_reboot() {
    let test = "addresses_are_released_after_a_reboot";
    require("/usr/lib/cni/ptp");
    let directory = tempfile::tempdir().expect("a directory");
    let addresses = json!({ "type": "host-local", "dataDir": directory.path(), "subnet": "10.215.0.0/24",
        "routes": [{ "dst": "0.0.0.0/0" }] });
    let network = json!({ "cniVersion": "1.0.0", "name": "own", "type": "ptp", "ipam": addresses });
    fs::write(directory.path().join("own.conf"), network.to_string()).expect("written");
    let _address = Address::new("mesostest7", "10.214.0.5");
    let configured = format!("--network_cni_config_dir={}", directory.path().display());
    let flags = ["--isolation=filesystem/linux,network/cni", "--ip=10.214.0.5", &configured];
    let (mut cluster, port) = cluster(test, &flags);
    let framework = Framework::start(cluster.port);
    framework.launch_in(described(json!({ "network_infos": [{ "name": "own" }] })), "runs", "sleep 1000");
    framework.until("runs", "TASK_RUNNING");
    let taken = directory.path().join("own/10.215.0.2");
    assert!(taken.exists());
    cluster.agents[0].signal("-KILL");
    cluster.agents[0].wait(SOON);

    // Simulate a reboot: a different boot ID and no mounts.
    let work_dir = cluster.dir.path().join("agent");
    fs::write(work_dir.join("meta/boot_id"), "earlier").expect("written");
    let networks = || fs::read_dir(work_dir.join("networks")).expect("a directory").flatten();
    for container in networks() {
        assert!(
            Command::new("umount")
                .arg("-l")
                .arg(container.path().join("ns"))
                .status()
                .expect("it runs")
                .success()
        );
    }
    cluster.agents[0] = Daemon::start(agent_command_at(port, cluster.port, cluster.dir.path()).args(flags));
    eventually(SOON, "the address is free, and forgotten", || !taken.exists() && networks().count() == 0);
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn restarted_agent_kills_uncheckpointed_container_with_image() {
    let test = "restarted_agent_kills_uncheckpointed_container_with_image";
    let images = tempfile::tempdir().expect("a directory");
    TestImage::default().save(&images.path().join("test:1.tar"));
    let registry = format!("--docker_registry={}", images.path().display());
    let flags =
        ["--isolation=filesystem/linux,docker/runtime", &registry, "--executor_shutdown_grace_period=2mins"];
    let (mut cluster, port) = cluster(test, &flags);
    let framework = Framework::plain(cluster.port);
    let marker = unique_sleep();
    framework.launch_in(container("test:1"), "deaf", &format!("trap '' TERM; echo end; {marker}; :"));
    until_end(&cluster, "deaf");
    assert!(!processes_with(&marker).is_empty());
    cluster.agents[0].signal("-KILL");
    cluster.agents[0].wait(SOON);
    cluster.agents[0] = Daemon::start(agent_command_at(port, cluster.port, cluster.dir.path()).args(flags));
    eventually(SOON, "the task has ended", || processes_with(&marker).is_empty());
}

/// A frozen file system at `disk`. It is thawed and unmounted even if the test fails.
struct Frozen(tempfile::TempDir);
impl Frozen {
    fn new() -> Frozen {
        let frozen = Frozen(tempfile::tempdir().expect("a directory"));
        assert!(frozen.shell(
            "mkdir disk; truncate -s 32M image; mkfs.ext4 -q image; mount -o loop image disk && fsfreeze -f disk"
        ));
        frozen
    }

    fn shell(&self, script: &str) -> bool {
        Command::new("sh").args(["-c", script]).current_dir(&self.0).status().is_ok_and(|it| it.success())
    }
}
impl Drop for Frozen {
    fn drop(&mut self) {
        self.shell("fsfreeze -u disk; umount --lazy disk");
    }
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn a_task_on_a_hung_disk_does_not_end_with_its_supervisor_or_its_agent() {
    let builder = Cluster::builder().open().master_flags(&LONG_AGENT_TIMEOUT);
    let (mut cluster, frozen) = (builder.agent_flags(&["--isolation=auto"]).start(), Frozen::new());
    let (framework, file) =
        (Framework::start(cluster.port), format!("{}/disk/file", frozen.0.path().display()));
    framework.launch("writes", &format!("touch {file}"));
    framework.launch("other", "exec sleep 1000");
    framework.until("other", "TASK_RUNNING");
    eventually(SOON, "the write blocks", || is_blocked_by_fsfreeze(&file));
    kill_supervisor(&cluster);
    framework.until("other", "TASK_FAILED");
    cluster.agents[0].kill();
    let cleanup = mesos_testkit::capture(cluster.daemon_command(0, Role::Agent).arg("--recover=cleanup"));
    assert!(cleanup.code != Some(0) && cleanup.stderr.contains("blocked in the kernel"), "{cleanup:?}");
    cluster.start_agent(0);
    until_registered(&cluster);
    framework.launch("next", "true");
    framework.until("next", "TASK_FINISHED");
    assert!(framework.updates("writes").iter().all(|it| !it.state().is_terminal()));
    drop(frozen);
    framework.until("writes", "TASK_FAILED");
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn the_next_agent_kills_the_cgroup_of_a_task_that_has_lost_its_init_and_its_supervisor() {
    let (test, flags) = ("the_next_agent_kills_the_cgroup", ["--isolation=cgroups/cpu"]);
    let ((mut cluster, _), sleep) = (cluster(test, &flags), unique_sleep());
    let framework = Framework::start(cluster.port);
    framework.launch("t", &format!("setsid {sleep} & {sleep}"));
    let init = framework.until("t", "TASK_RUNNING").container_status.expect("a status").executor_pid();
    let supervisor = mesos_agent::Stat::of(init).expect("it runs").parent;
    eventually(SOON, "both processes run", || sleepers(&sleep).len() == 2);
    // As the container of another agent that has the same `--cgroups_root`.
    let mut bystander = Daemon::start(Command::new("sleep").arg("1000"));
    for group in groups(test) {
        let other = Path::new(&group).with_file_name("other");
        fs::create_dir_all(&other).expect("a cgroup");
        fs::write(other.join("cgroup.procs"), bystander.pid().to_string()).expect("moved");
    }
    restart_agent(test, &mut cluster, &flags, |cluster| {
        run("kill", &["-STOP", &supervisor.to_string()]);
        run("kill", &["-KILL", &init.to_string()]);
        kill_supervisor(cluster);
        eventually(SOON, "only the other session is left", || sleepers(&sleep).len() == 1);
    });
    framework.until("t", "TASK_FAILED");
    assert_eq!(processes_with(&sleep), [0; 0]);
    assert!(bystander.is_running());
    drop((cluster, bystander));
    groups(test).iter().for_each(|it| drop(fs::remove_dir(it)));
    remove_roots(test);
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn restarted_agent_does_not_wait_for_the_cgroups_of_a_task_on_a_hung_disk() {
    let (test, isolation) = ("restarted_agent_does_not_wait_for_the_cgroups", "--isolation=cgroups/mem");
    let (mut cluster, port) = cluster(test, &[isolation]);
    let frozen = Frozen::new();
    let (framework, file) =
        (Framework::start(cluster.port), format!("{}/disk/file", frozen.0.path().display()));
    framework.launch("writes", &format!("touch {file}"));
    let states = || processes_with(&file).into_iter().filter_map(mesos_agent::Stat::of);
    eventually(SOON, "the write blocks", || is_blocked_by_fsfreeze(&file));
    framework.kill("writes");
    let is_orphan = |it: mesos_agent::Stat| {
        let parent = fs::read_to_string(format!("/proc/{}/cmdline", it.parent));
        parent.is_ok_and(|it| it.contains("supervisor"))
    };
    eventually(SOON, "only the blocked process is left", || states().any(is_orphan));

    cluster.agents[0].signal("-KILL");
    cluster.agents[0].wait(SOON);
    let log = cluster.dir.path().join("restarted.log");
    let mut agent = agent_command_at(port, cluster.port, cluster.dir.path());
    agent.args([isolation, &format!("--cgroups_root={}", root_of(test))]);
    cluster.agents[0] = Daemon::start(agent.stderr(File::create(&log).expect("created")));
    eventually(SOON, "the agent is registered", || matches!(get(port, "/health"), Some((200, _))));
    let log = fs::read_to_string(log).expect("its log");
    assert!(!log.contains("cannot remove a cgroup"), "{log}");
    assert!(framework.updates("writes").iter().all(|it| !it.state().is_terminal()));
    drop(frozen);
    framework.until("writes", "TASK_KILLED");
    eventually_is(SOON, "the cgroups are removed", Vec::<String>::new(), || groups(test));
    remove_roots(test);
}
