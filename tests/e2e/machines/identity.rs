//! Agents that return with another size, name, address or ID, and the restart of `mesos local`.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use mesos_testkit::{
    Daemon, Local, SOON, address_list, capture, eventually, eventually_is, eventually_some, free_port, get,
    get_json, mesos, post, wait_for_no_problems, wait_for_problem,
};
use serde_json::{Value, json};
use tempfile::TempDir;

/// Creates the app `/db`. It appends a line to a file in its volume, and copies that file to `dir/starts`.
fn create_database(port: u16, dir: &Path) {
    create_database_on("root", port, dir);
}

pub(super) fn create_database_on(disk_type: &str, port: u16, dir: &Path) {
    let volume =
        json!({"containerPath": "data", "mode": "RW", "persistent": {"type": disk_type, "size": 10}});
    let cmd = format!("echo >> data/starts; cp data/starts {}; exec sleep 600", dir.display());
    let app = json!({
        "id": "db", "cmd": cmd, "cpus": 0.1, "mem": 128, "container": {"type": "MESOS", "volumes": [volume]},
    });
    eventually_is(SOON, "the app is created", Some(201), || {
        let headers = [("Content-Type", "application/json")];
        post(port, "/services/v2/apps", &headers, app.to_string().as_bytes()).map(|(status, _)| status)
    });
    wait_for_database(port, dir, 1);
}

fn database_task(port: u16) -> Value {
    get_json(port, "/services/v2/apps/db/tasks")["tasks"][0].clone()
}

/// Waits until `/db` runs on a volume that has recorded `n_starts` starts, and returns its task.
#[track_caller]
fn wait_for_database(port: u16, dir: &Path, n_starts: usize) -> Value {
    eventually_is(SOON, "the app runs", (n_starts, json!("TASK_RUNNING")), || {
        (fs::read(dir.join("starts")).unwrap_or_default().len(), database_task(port)["state"].clone())
    });
    database_task(port)
}

/// A master, and an agent that starts as `a1` and runs `/db`.
pub(super) struct Fixture {
    pub(super) port: u16,
    _master: Daemon,
    agent: Daemon,
    pub(super) dir: TempDir,
}

/// Returns the command for the agent `aN` at 127.0.0.N.
pub(super) fn agent(master_port: u16, work_dir: &Path, n: u8, mem: u32) -> Command {
    let mut command = mesos();
    command.args([
        "agent",
        &format!("--master=127.0.0.1:{master_port}"),
        &format!("--work_dir={}", work_dir.display()),
        &format!("--hostname=a{n}"),
        &format!("--ip=127.0.0.{n}"),
        &format!("--port={}", free_port()),
        &format!("--resources=cpus:1;mem:{mem};disk:100"),
        "--registration_backoff_factor=100ms",
        "--logging_level=ERROR",
    ]);
    command
}

impl Fixture {
    pub(super) fn start() -> Fixture {
        let (port, dir) = (free_port(), mesos_testkit::shared_dir());
        let master = Daemon::start(mesos().args([
            "master",
            "--ip=127.0.0.1",
            &format!("--port={port}"),
            "--registry=in_memory",
            "--services",
            "--services_port=0",
            "--logging_level=ERROR",
        ]));
        let agent = Daemon::start(&mut agent(port, &dir.path().join("agent"), 1, 512));
        let fixture = Fixture { port, _master: master, agent, dir };
        create_database(port, fixture.dir.path());
        fixture
    }

    fn masters(&self) -> String {
        address_list(&[self.port])
    }

    fn agent_command(&self, n: u8, mem: u32) -> Command {
        agent(self.port, &self.dir.path().join("agent"), n, mem)
    }

    fn boot(&mut self, n: u8, mem: u32) {
        self.agent = Daemon::start(&mut self.agent_command(n, mem));
    }

    /// Kills the agent and its tasks. The agent loses its ID.
    fn clean_up(&mut self) {
        self.agent.signal("-KILL");
        self.agent.wait(SOON);
        assert_eq!(capture(self.agent_command(1, 512).arg("--recover=cleanup")).code, Some(0));
    }

    /// Kills the agent and its tasks, and leaves the work directory as a power failure would.
    fn power_off(&mut self) {
        let meta = self.dir.path().join("agent/meta");
        let id = fs::read_link(meta.join("slaves/latest")).expect("the agent has an id");
        self.clean_up();
        std::os::unix::fs::symlink(id, meta.join("slaves/latest")).expect("linked");
        fs::write(meta.join("boot_id"), "earlier").expect("written");
    }

    #[track_caller]
    pub(super) fn run(&self, args: &[&str]) -> String {
        let (code, text) = capture(mesos().args(args).env("MESOS_MASTER", self.masters())).into_combined();
        assert_eq!(code, Some(0), "{text}");
        text
    }
}

impl Drop for Fixture {
    fn drop(&mut self) {
        if self.agent.is_running() {
            self.clean_up();
        }
    }
}

#[test]
fn an_agent_keeps_its_id_and_volumes_on_a_changed_machine() {
    let mut it = Fixture::start();
    let id = database_task(it.port)["slaveId"].clone();
    it.power_off();
    it.boot(1, 100);
    let report = wait_for_problem(&it.masters(), "The reservations on a1 no longer fit");
    assert!(report.contains("mem:28 for the role marathon"), "{report}");
    eventually(SOON, "`why` has the cause", || it.run(&["why", "service:/db"]).contains("no longer fit"));
    it.power_off();
    it.boot(2, 508);
    let task = wait_for_database(it.port, it.dir.path(), 2);
    assert_eq!((&task["slaveId"], &task["host"]), (&id, &json!("a2")));
    wait_for_no_problems(&it.masters());
}

#[test]
fn an_app_finds_its_volume_after_a_cleanup_and_after_maintenance() {
    let mut it = Fixture::start();
    it.clean_up();
    it.boot(2, 512);
    assert_eq!(wait_for_database(it.port, it.dir.path(), 2)["host"], "a2");
    it.run(&["admin", "maintenance", "start", "a2", "--yes"]);
    assert!(it.agent.wait(SOON).success());
    wait_for_problem(&it.masters(), "a2 is down for maintenance");
    it.boot(3, 512);
    assert!(!it.agent.wait(SOON).success(), "a refused agent fails, so that systemd starts it again");
    it.run(&["admin", "maintenance", "stop", "a2"]);
    it.boot(3, 512);
    assert_eq!(wait_for_database(it.port, it.dir.path(), 3)["host"], "a3");
    wait_for_no_problems(&it.masters());
}

#[test]
fn a_copy_of_a_live_agent_is_reported() {
    let it = Fixture::start();
    let id = database_task(it.port)["slaveId"].as_str().expect("an id").to_owned();
    let [original, copy] =
        ["agent", "copy"].map(|name| it.dir.path().join(name).join("meta/slaves").join(&id));
    fs::create_dir_all(&copy).expect("created");
    fs::copy(original.join("slave.info"), copy.join("slave.info")).expect("copied");
    std::os::unix::fs::symlink(&id, copy.with_file_name("latest")).expect("linked");
    let duplicate = Daemon::start(&mut agent(it.port, &it.dir.path().join("copy"), 2, 512));
    wait_for_problem(&it.masters(), "Another machine claims to be agent a1");
    drop(duplicate);
    wait_for_no_problems(&it.masters());
    assert_eq!(wait_for_database(it.port, it.dir.path(), 1)["host"], "a1");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_copy_of_a_stopped_agent_is_refused_until_the_operator_adopts_it() {
    let mut it = Fixture::start();
    it.power_off();
    let [original, copy] = ["agent", "copy"].map(|name| it.dir.path().join(name));
    assert_eq!(capture(Command::new("cp").arg("-a").args([&original, &copy])).code, Some(0));
    let duplicate = Daemon::start(&mut agent(it.port, &copy, 2, 512));
    wait_for_problem(&it.masters(), "Another machine claims to be agent a1");
    it.boot(3, 512);
    assert_eq!(wait_for_database(it.port, it.dir.path(), 2)["host"], "a3");
    drop(duplicate);
    wait_for_no_problems(&it.masters());

    it.power_off();
    fs::remove_file(copy.join("meta/fingerprint")).expect("removed");
    fs::rename(&original, it.dir.path().join("old")).expect("renamed");
    fs::rename(&copy, &original).expect("renamed");
    it.boot(2, 512);
    eventually(SOON, "the app runs on the copy", || database_task(it.port)["host"] == "a2");
    wait_for_no_problems(&it.masters());

    wait_for_database(it.port, it.dir.path(), 2);
    eventually_is(SOON, "the app has written to the copy", 2, || {
        let mut volumes =
            fs::read_dir(original.join("volumes/roles/marathon")).expect("a directory").flatten();
        fs::read(volumes.next().expect("a volume").path().join("starts")).expect("read").len()
    });
    it.power_off();
    let superseded = Daemon::start(&mut agent(it.port, &it.dir.path().join("old"), 3, 512));
    wait_for_problem(&it.masters(), "Another machine claims to be agent a2");
    it.boot(2, 512);
    assert_eq!(wait_for_database(it.port, it.dir.path(), 3)["host"], "a2");
    drop(superseded);
    wait_for_no_problems(&it.masters());
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_stopped_instance_is_replaced_when_its_agent_is_gone() {
    let mut it = Fixture::start();
    it.run(&["agents", "drain", "a1", "--yes"]);
    let output = it.run(&["agents", "gone", "a1", "--yes"]);
    assert!(output.contains("persistent volumes is lost: db#data#"), "{output}");
    assert!(it.agent.wait(SOON).success());
    // Until then, the instance would follow its volume to the new agent.
    eventually(SOON, "the volume is abandoned", || {
        let why = it.run(&["why", "service:/db"]);
        why.contains("lost its data") && !why.contains("volumes abandon")
    });
    it.boot(2, 512);
    eventually(SOON, "the app has a new instance", || database_task(it.port)["host"] == "a2");
    wait_for_database(it.port, it.dir.path(), 1);
    wait_for_problem(&it.masters(), "/db lost its data on a1");
    assert!(it.run(&["why", "service:/db"]).contains("lost its data on a1"));
    it.run(&["restart", "/db", "--yes"]);
    wait_for_no_problems(&it.masters());
    let volumes = fs::read_dir(it.dir.path().join("agent/volumes/roles/marathon")).expect("a directory");
    assert_eq!(volumes.count(), 2, "the old volume is not destroyed");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_machine_that_dies_during_maintenance_can_be_marked_gone() {
    let mut it = Fixture::start();
    it.run(&["admin", "maintenance", "start", "a1", "--yes"]);
    assert!(it.agent.wait(SOON).success());
    wait_for_problem(&it.masters(), "a1 is down for maintenance");
    eventually_is(SOON, "the agent is listed", json!("removed"), || {
        get_json(it.port, "/views/agents")["rows"][0]["state"].clone()
    });
    fs::rename(it.dir.path().join("agent"), it.dir.path().join("dead")).expect("renamed");
    it.boot(2, 512);
    it.run(&["agents", "gone", "a1", "--yes"]);
    eventually(SOON, "the app has a new instance", || database_task(it.port)["host"] == "a2");
    wait_for_database(it.port, it.dir.path(), 1);
    wait_for_problem(&it.masters(), "/db lost its data on a1");
    it.run(&["admin", "maintenance", "stop", "a1"]);
    it.run(&["restart", "/db", "--yes"]);
    wait_for_no_problems(&it.masters());
}

#[test]
fn a_local_cluster_restarts_with_its_agents_apps_and_data() {
    let dir = mesos_testkit::shared_dir();
    let work_dir = format!("--work_dir={}", dir.path().join("cluster").display());
    let flags = ["--agents=2", &work_dir, "--services_port=0", "--resources=cpus:1;mem:512;disk:100"];
    let of_agents = |port: u16, pointer: &str| -> BTreeSet<String> {
        let agents = get_json(port, "/slaves")["slaves"].as_array().cloned().unwrap_or_default();
        agents.iter().filter_map(|agent| Some(agent.pointer(pointer)?.to_string())).collect()
    };
    let local = Local::start(&flags);
    assert_eq!(["/hostname", "/resources/ports"].map(|it| of_agents(local.port, it).len()), [2, 2]);
    let ids = of_agents(local.port, "/id");
    create_database(local.port, dir.path());
    drop(local);
    let local = Local::start(&flags);
    wait_for_database(local.port, dir.path(), 2);
    assert_eq!(of_agents(local.port, "/id"), ids);
    wait_for_no_problems(&address_list(&[local.port]));
}

#[test]
fn a_local_cluster_answers_its_first_request() {
    let (port, dir) = (free_port(), mesos_testkit::shared_dir());
    let mut command = mesos();
    command
        .args(["local", "--quiet", "--services=false", &format!("--port={port}"), "--work_dir"])
        .arg(dir.path());
    let _local = Daemon::start(command.stdout(Stdio::null()));
    assert_eq!(eventually_some(SOON, "a response", || get(port, "/state")).0, 200);
}

#[test]
fn a_volume_that_disappears_under_its_task_is_reported() {
    let it = Fixture::start();
    let [volumes, moved] = ["agent/volumes", "moved"].map(|name| it.dir.path().join(name));
    fs::rename(&volumes, &moved).expect("moved");
    wait_for_problem(&it.masters(), "volumes whose directory is gone: 1");
    fs::rename(&moved, &volumes).expect("moved");
    wait_for_no_problems(&it.masters());
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_missing_volume_is_not_replaced_by_an_empty_one() {
    let mut it = Fixture::start();
    let [volumes, unmounted] = ["agent/volumes", "unmounted"].map(|name| it.dir.path().join(name));
    it.power_off();
    fs::rename(&volumes, &unmounted).expect("moved");
    it.boot(1, 512);
    wait_for_problem(&it.masters(), "a persistent volume is missing");
    it.run(&["reservations", "add", "a1", "cpus:0.1", "--role=newcomer", "--yes"]);
    let state = it.dir.path().join("agent/meta/resources/resources_and_operations.state");
    eventually(SOON, "the reservation is checkpointed", || {
        String::from_utf8_lossy(&fs::read(&state).unwrap_or_default()).contains("newcomer")
    });
    assert!(!volumes.exists());
    fs::rename(&unmounted, &volumes).expect("moved");
    wait_for_database(it.port, it.dir.path(), 2);
    wait_for_no_problems(&it.masters());
}

#[test]
fn volumes_that_the_registry_does_not_know_are_reported() {
    let mut it = Fixture::start();
    it.clean_up();
    let port = free_port();
    let _empty = Daemon::start(mesos().args([
        "master",
        "--ip=127.0.0.1",
        &format!("--port={port}"),
        "--registry=in_memory",
        "--logging_level=ERROR",
    ]));
    it.agent = Daemon::start(&mut agent(port, &it.dir.path().join("agent"), 1, 512));
    let report = wait_for_problem(&address_list(&[port]), "The registry has no services");
    assert!(!report.contains("The scheduler of services"), "{report}");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn an_app_waits_for_its_mount_disk() {
    let dir = mesos_testkit::shared_dir();
    let [root, unmounted, work_dir] = ["disk", "unmounted", "cluster"].map(|name| dir.path().join(name));
    fs::create_dir(&root).expect("created");
    let mut resources = [("cpus", 1), ("mem", 512), ("disk", 100)]
        .map(|(name, value)| json!({"name": name, "type": "SCALAR", "scalar": {"value": value}}));
    resources[2]["disk"] = json!({"source": {"type": "MOUNT", "mount": {"root": root}}});
    let resources = format!("--resources={}", json!(resources));
    let work_dir = format!("--work_dir={}", work_dir.display());
    let flags = ["--agents=1", &work_dir, "--services_port=0", &resources];
    let local = Local::start(&flags);
    create_database_on("mount", local.port, dir.path());
    drop(local);
    fs::rename(&root, &unmounted).expect("moved");
    fs::create_dir(&root).expect("created");
    let local = Local::start(&flags);
    let report = wait_for_problem(&address_list(&[local.port]), "is not mounted");
    assert!(report.contains("/db"), "{report}");
    fs::rename(&unmounted, &root).expect("the mount point is still empty");
    wait_for_database(local.port, dir.path(), 2);
    wait_for_no_problems(&address_list(&[local.port]));
}
