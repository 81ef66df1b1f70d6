//! Agents whose disk is full, unwritable or hung, or that cannot launch containers.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use mesos_testkit::framework::Framework;
use mesos_testkit::{
    Cluster, Daemon, Role, SOON, agent_command, eventually, eventually_is, get, get_json,
    is_blocked_by_fsfreeze, post, program, sleepers, unique_sleep, wait_for_no_problems, wait_for_problem,
};
use serde_json::{Value, json};

#[track_caller]
pub(super) fn shell(dir: &Path, script: &str) {
    assert!(
        Command::new("sh").args(["-ec", script]).current_dir(dir).status().expect("sh runs").success(),
        "{script}"
    );
}

/// The file system of an agent's work directory. Thawed and unmounted on drop.
pub(super) struct SmallDisk(pub(super) PathBuf);

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _ = Command::new("fsfreeze").arg("--unfreeze").arg(&self.0).output();
        let _ = Command::new("umount").arg("--lazy").arg(&self.0).status();
    }
}

const TMPFS: &str = "mount -t tmpfs -o size=16m,nr_inodes=2000 tmpfs agent";
const EXT4: &str = "truncate -s 32M image; mkfs.ext4 -q image; mount -o loop image agent";

fn cluster_on(mount: &str) -> (Cluster, SmallDisk) {
    let dir = tempfile::tempdir().expect("a directory");
    shell(dir.path(), &format!("mkdir agent; {mount}"));
    let disk = SmallDisk(dir.path().join("agent"));
    (Cluster::open_in(dir), disk)
}

fn agent_metric(cluster: &Cluster, name: &str) -> f64 {
    get_json(cluster.agent_port, "/metrics/snapshot")[name].as_f64().expect("a metric")
}

/// Checks that the fault is reported as `text` everywhere, and that a new task runs only after `repair`.
fn assert_unhealthy_until(cluster: &Cluster, framework: &Framework, text: &str, repair: impl FnOnce()) {
    wait_for_problem(&cluster.address(), text);
    framework.launch("waits", "true");
    let row = &get_json(cluster.port, "/views/agents")["rows"][0];
    assert_eq!(row["state"], "unhealthy");
    let why = cluster.run(&["why", row["id"].as_str().expect("an ID")]);
    assert!(why.stdout.contains(text), "{why:?}");
    let health = || get(cluster.agent_port, "/health").expect("a response");
    assert!(matches!(health(), (503, body) if body.contains(text)));
    assert_eq!(get_json(cluster.port, "/metrics/snapshot")["master/slaves_unhealthy"], 1.0);
    assert!(framework.states("waits").is_empty());

    repair();
    framework.until("waits", "TASK_FINISHED");
    wait_for_no_problems(&cluster.address());
    eventually_is(SOON, "the agent is healthy", 200, || health().0);
}

fn use_up_inodes(dir: &Path) {
    assert!((0..10_000).any(|n| File::create(dir.join(n.to_string())).is_err()));
}

#[test]
fn an_agent_that_cannot_create_sandboxes_gets_no_tasks() {
    let cluster = Cluster::open();
    let framework = Framework::start(cluster.port);
    let sandboxes = cluster.dir.path().join("agent/slaves");
    fs::write(&sandboxes, "not a directory").expect("written");
    assert_unhealthy_until(&cluster, &framework, "its disk is not writable", || {
        assert_eq!(agent_metric(&cluster, "slave/conditions/disk_unwritable"), 1.0);
        fs::remove_file(&sandboxes).expect("removed");
    });
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn an_agent_that_cannot_launch_containers_gets_no_tasks() {
    // With other isolators, the trial would start the supervisor while the binary still works.
    let mut cluster = Cluster::builder().open().agent_flags(&["--isolation=posix/cpu,posix/mem"]).build();
    let (port, original) = (cluster.port, cluster.daemon_command(0, Role::Agent));
    shell(cluster.dir.path(), &format!("cp '{}' mesos", mesos_testkit::binary().display()));
    cluster.start_master(0);
    let mut copy = program(&cluster.dir.path().join("mesos"));
    cluster.agents[0] = Daemon::start(copy.args(original.get_args()).arg("--ip=127.0.0.1"));
    cluster.wait_for_agents(1);
    shell(cluster.dir.path(), "chmod a-x mesos");
    let framework = Framework::start(port);
    for id in ["a", "b", "c"] {
        framework.launch(id, "true");
        framework.until_it(id, "it fails", |status| status.state().is_terminal());
    }
    assert_unhealthy_until(&cluster, &framework, "its launches fail", || {
        shell(cluster.dir.path(), "chmod a+x mesos")
    });
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn the_failed_launches_of_a_tenant_leave_the_agent_healthy() {
    let cluster = Cluster::open();
    let framework = Framework::start(cluster.port);
    for round in [1.0, 2.0] {
        for id in ["a", "b", "c"].map(|id| format!("{id}{round}")) {
            framework.launch_with(&id, "true", |task| {
                let uris = &mut task.command.as_mut().expect("a command").uris;
                uris.push(Default::default());
                uris[0].value = "/no/such/file".to_owned();
            });
            framework.until_it(&id, "it fails", |status| status.state().is_terminal());
        }
        eventually_is(SOON, "a test launch", round, || agent_metric(&cluster, "slave/test_launches"));
    }
    assert_eq!(agent_metric(&cluster, "slave/conditions/launches_failing"), 0.0);
    framework.launch("good", "true");
    framework.until("good", "TASK_FINISHED");
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn a_full_disk_stops_new_tasks_and_spares_running_tasks() {
    let (cluster, disk) = cluster_on(TMPFS);
    let framework = Framework::start(cluster.port);
    let stays = unique_sleep();
    for (id, command) in [("ends", &unique_sleep()), ("stays", &stays)] {
        framework.launch(id, command);
        framework.until(id, "TASK_RUNNING");
    }
    shell(&disk.0, "! cat /dev/zero > zeros 2> /dev/null");
    assert_unhealthy_until(&cluster, &framework, "its disk is full", || {
        framework.kill("ends");
        framework.until("ends", "TASK_KILLED");
        shell(&disk.0, "rm zeros");
    });
    assert_eq!(sleepers(&stays).len(), 1);
    assert_eq!(framework.states("stays"), ["TASK_STARTING", "TASK_RUNNING"]);
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn a_read_only_sandbox_disk_stops_new_tasks() {
    let cluster = Cluster::open();
    shell(cluster.dir.path(), "mkdir agent/slaves; mount -t tmpfs -o ro tmpfs agent/slaves");
    let _disk = SmallDisk(cluster.dir.path().join("agent/slaves"));
    assert_unhealthy_until(&cluster, &Framework::start(cluster.port), "Read-only file system", || {
        shell(cluster.dir.path(), "mount -o remount,rw agent/slaves");
    });
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn a_hung_disk_stops_new_tasks() {
    let (cluster, disk) = cluster_on(EXT4);
    let framework = Framework::start(cluster.port);
    shell(&disk.0, "fsfreeze --freeze .");
    assert_unhealthy_until(&cluster, &framework, "its disk is hung", || {
        shell(&disk.0, "fsfreeze --unfreeze .")
    });
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn a_launch_on_a_hung_disk_is_dropped_and_never_runs() {
    let (cluster, disk) = cluster_on(EXT4);
    let framework = Framework::start(cluster.port);
    let ran = cluster.dir.path().join("ran");
    framework.launch("first", &unique_sleep());
    framework.until("first", "TASK_RUNNING");
    shell(&disk.0, "fsfreeze --freeze .");
    framework.launch("stuck", &format!("touch {}", ran.display()));
    framework.until_it("stuck", "it is dropped", |status| status.state().is_terminal());
    assert_unhealthy_until(&cluster, &framework, "its disk is hung", || {
        shell(&disk.0, "fsfreeze --unfreeze .")
    });
    assert!(!ran.exists());
    assert_eq!(framework.states("first"), ["TASK_STARTING", "TASK_RUNNING"]);
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn a_task_is_not_reported_as_killed_while_its_write_is_blocked_in_the_kernel() {
    let (cluster, other) = (Cluster::open(), tempfile::tempdir().expect("a directory"));
    shell(other.path(), &format!("mkdir agent; {EXT4}; fsfreeze --freeze agent"));
    let volume = SmallDisk(other.path().join("agent"));
    let (framework, file) = (Framework::start(cluster.port), volume.0.join("file").display().to_string());
    framework.launch("writes", &format!("touch {file}"));
    eventually(SOON, "the write blocks", || is_blocked_by_fsfreeze(&file));
    framework.kill("writes");
    // This task runs longer than the kill grace period.
    framework.launch("other", "sleep 10");
    framework.until("other", "TASK_FINISHED");
    assert!(framework.updates("writes").iter().all(|it| !it.state().is_terminal()));
    shell(&volume.0, "fsfreeze --unfreeze .");
    framework.until("writes", "TASK_KILLED");
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn nodes_start_fails_if_the_agent_does_after_a_long_recovery() {
    let (cluster, other) = (Cluster::start(), mesos_testkit::shared_dir());
    shell(other.path(), &format!("mkdir agent; {EXT4}; chmod 777 agent; fsfreeze --freeze agent"));
    let volume = SmallDisk(other.path().join("agent"));
    let (file, dir) = (volume.0.join("file").display().to_string(), &cluster.machines[0].dir);
    let app = json!({"id": "/writes", "cpus": 0.1, "user": "root", "cmd": format!("touch {file}")});
    fs::write(other.path().join("app.json"), app.to_string()).expect("written");
    cluster.admin().ok(&[
        "deploy",
        &other.path().join("app.json").display().to_string(),
        "--yes",
        "--no-wait",
    ]);
    eventually(SOON, "the write blocks", || is_blocked_by_fsfreeze(&file));
    let nodes = |verb| cluster.admin().run(&["admin", "nodes", verb, &format!("--dir={}", dir.display())]);
    assert_eq!(nodes("stop").code, Some(0));
    shell(dir, "truncate -s0 agent/meta/tasks.log; echo MESOS_STRICT=false >> agent.env");
    let started = nodes("start");
    assert!(started.code != Some(0) && started.stderr.contains("the agent exited"), "{started:?}");
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn a_job_does_not_end_while_its_write_is_blocked_in_the_kernel() {
    let (cluster, other) = (Cluster::open(), mesos_testkit::shared_dir());
    shell(other.path(), &format!("mkdir agent; {EXT4}; fsfreeze --freeze agent"));
    let volume = SmallDisk(other.path().join("agent"));
    let (file, directory) = (volume.0.join("file").display().to_string(), other.path().display());
    let script = format!("touch {file} & until [ -e go ]; do sleep 0.05; done");
    cluster.ok(&[
        "slurm",
        "sbatch",
        &format!("--chdir={directory}"),
        "--output=/dev/null",
        "--wrap",
        &script,
    ]);
    eventually(SOON, "the write blocks", || is_blocked_by_fsfreeze(&file));
    shell(other.path(), "touch go");
    // This task runs longer than the worker waits for a process that it cannot kill.
    cluster.ok(&["execute", "--command=sleep 15"]);
    let state = || cluster.ok(&["slurm", "sacct", "-X", "-n", "-P", "-o", "state"]);
    assert_eq!(state(), "RUNNING");
    shell(&volume.0, "fsfreeze --unfreeze .");
    eventually(SOON, "the job ends", || state() == "COMPLETED");
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn a_task_says_how_much_output_a_full_disk_has_cost() {
    let (cluster, _disk) = cluster_on(TMPFS);
    let framework = Framework::start(cluster.port);
    framework.launch("fills", "cat /dev/zero > file 2> /dev/null; head -c 100000 /dev/zero");
    let ended = framework.until("fills", "TASK_FINISHED");
    assert!(ended.message().contains("100000 bytes of its output are lost"), "{ended:?}");
    assert!(mesos_api::lost_output::is_reported(&ended));
    let (code, _, said) = cluster.run(&["logs", "fills"]).into_parts();
    assert!(code == Some(9) && said.contains("is lost: its disk was full"), "{said}");
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn execute_fails_if_a_full_disk_has_cost_output() {
    let (cluster, _disk) = cluster_on(TMPFS);
    let script = "cat /dev/zero > file 2> /dev/null; head -c 100000 /dev/zero";
    let (code, _, said) = cluster.run(&["execute", "--command", script]).into_parts();
    assert_eq!(code, Some(9), "{said}");
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn a_sandbox_that_took_all_inodes_is_collected_when_its_task_terminates() {
    let (cluster, _disk) = cluster_on(TMPFS);
    let framework = Framework::start(cluster.port);
    framework.launch("fills", &format!("seq 2000 | xargs touch; {}", unique_sleep()));
    assert_unhealthy_until(&cluster, &framework, "its disk is out of inodes", || framework.kill("fills"));
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn a_volume_that_fills_the_disk_can_be_destroyed() {
    let (cluster, disk) = cluster_on(TMPFS);
    let id = json!({"value": get_json(cluster.port, "/slaves")["slaves"][0]["id"]});
    let call = |name: &str, field: &str, resource: &Value| {
        let call = json!({"type": name.to_uppercase(), name: {"agent_id": id, field: [resource]}});
        let headers = [("Content-Type", "application/json")];
        let (status, body) =
            post(cluster.port, "/api/v1", &headers, call.to_string().as_bytes()).expect("a response");
        assert_eq!(status, 202, "{body}");
    };
    let mut volume = json!({
        "name": "disk", "type": "SCALAR", "scalar": {"value": 8}, "reservations": [{"type": "DYNAMIC", "role": "db"}],
    });
    call("reserve_resources", "resources", &volume);
    volume["disk"] = json!({"persistence": {"id": "v"}, "volume": {"mode": "RW", "container_path": "data"}});
    call("create_volumes", "volumes", &volume);
    let data = disk.0.join("volumes/roles/db/v");
    eventually(SOON, "the volume exists", || data.exists());
    use_up_inodes(&data);
    assert_unhealthy_until(&cluster, &Framework::start(cluster.port), "its disk is out of inodes", || {
        call("destroy_volumes", "volumes", &volume);
    });
    assert!(!data.exists());
}

#[test]
fn a_restarted_agent_collects_sandboxes_that_have_no_checkpoint() {
    let mut cluster = Cluster::open();
    let id = get_json(cluster.port, "/slaves")["slaves"][0]["id"].as_str().expect("an ID").to_owned();
    cluster.agents[0].signal("-TERM");
    cluster.agents[0].wait(SOON);
    let framework = cluster.dir.path().join(format!("agent/slaves/{id}/frameworks/f"));
    fs::create_dir_all(framework.join("executors/e/runs/c")).expect("a sandbox");
    cluster.agents[0] =
        Daemon::start(agent_command(cluster.port, cluster.dir.path()).arg("--gc_max_directories=0"));
    eventually(SOON, "the sandbox is deleted", || !framework.exists());
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn a_full_data_disk_is_reported_and_leaves_the_agent_healthy() {
    let dir = mesos_testkit::shared_dir();
    shell(dir.path(), "mkdir disk; mount -t tmpfs -o size=16m tmpfs disk");
    let disk = SmallDisk(dir.path().join("disk"));
    let mut resources = [("cpus", 1), ("mem", 512), ("disk", 16)]
        .map(|(name, value)| json!({"name": name, "type": "SCALAR", "scalar": {"value": value}}));
    resources[2]["disk"] = json!({"source": {"type": "MOUNT", "mount": {"root": disk.0}}});
    let resources = format!("--resources={}", json!(resources));
    let local = mesos_testkit::Local::start(&["--agents=1", "--services_port=0", &resources]);
    let masters = mesos_testkit::address_list(&[local.port]);
    super::identity::create_database_on("mount", local.port, dir.path());
    assert!(fs::write(disk.0.join("rows"), vec![1; 17 << 20]).is_err());
    wait_for_problem(&masters, "has 0 of 16 MB free");
    assert_eq!(get_json(local.port, "/metrics/snapshot")["master/slaves_unhealthy"], 0.0);
    fs::remove_file(disk.0.join("rows")).expect("removed");
    wait_for_no_problems(&masters);
}

/// Each launch is a write to the disks of all masters.
#[test]
fn a_run_that_an_agent_drops_is_not_launched_in_a_loop() {
    let cluster = Cluster::builder().open().master_flags(&["--services"]).start();
    let sandboxes = cluster.dir.path().join("agent/slaves");
    fs::write(&sandboxes, "not a directory").expect("written");
    cluster.ok(&["run", "report", "--cpus=0.1", "--cron=@yearly", "--", "true"]);
    cluster.ok(&["run", "report"]);
    wait_for_problem(&cluster.address(), "its disk is not writable");
    let n_dropped = cluster.get("/metrics/snapshot")["master/tasks_dropped"].as_f64();
    assert!(n_dropped.is_some_and(|n| n <= 20.0), "{n_dropped:?}");
}
