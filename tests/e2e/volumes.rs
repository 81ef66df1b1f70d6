//! Frameworks and operators reserve resources and create persistent volumes.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use libprocess::Node;
use mesos_api::v1::offer::Operation;
use mesos_api::v1::{AgentId, AgentInfo, FrameworkInfo, Offer, Resource, TaskStatus};
use mesos_checkpoint::{Layout, Write, read_records};
use mesos_driver::{Scheduler, SchedulerCalls, SchedulerDriver, ids_of, refuse_for};
use mesos_testkit::{
    Cluster, Daemon, SOON, agent_command, agent_command_at, capture, eventually, get_json, mesos, post,
};
use parking_lot::Mutex;
use serde_json::{Value, json};

#[derive(Default)]
struct Shared {
    /// The operations of the next ACCEPT.
    next: Vec<Operation>,
    offered: Vec<Resource>,
    updates: Vec<TaskStatus>,
}

struct VolumeScheduler(Arc<Mutex<Shared>>);

impl Scheduler for VolumeScheduler {
    fn resource_offers(&mut self, calls: &mut SchedulerCalls<'_, Self>, offers: Vec<Offer>) {
        let mut shared = self.0.lock();
        shared.offered = offers.iter().flat_map(|offer| offer.resources.clone()).collect();
        let mut operations = std::mem::take(&mut shared.next);
        for operation in &mut operations {
            let group = operation.launch_group.as_mut().map(|it| {
                it.executor.framework_id = calls.framework_id().cloned();
                &mut it.task_group.tasks
            });
            let tasks = operation.launch.as_mut().map(|it| &mut it.task_infos);
            for task in tasks.into_iter().chain(group).flatten() {
                task.agent_id = offers[0].agent_id.clone();
            }
        }
        calls.accept(ids_of(&offers), operations, Some(refuse_for(Duration::from_millis(50))));
    }

    fn status_update(&mut self, _: &mut SchedulerCalls<'_, Self>, status: TaskStatus) {
        self.0.lock().updates.push(status);
    }
}

struct Framework {
    node: Node,
    driver: SchedulerDriver<VolumeScheduler>,
    shared: Arc<Mutex<Shared>>,
}

impl Framework {
    fn start(port: u16) -> Framework {
        let node = Node::builder().listen("127.0.0.1:0").start().expect("a node");
        let shared = Arc::<Mutex<Shared>>::default();
        let info: FrameworkInfo = read(&json!({
            "user": "nobody", "name": "a database", "roles": ["db"], "checkpoint": true, "principal": "dba",
            "capabilities": [{"type": "MULTI_ROLE"}, {"type": "RESERVATION_REFINEMENT"}, {"type": "SHARED_RESOURCES"}],
        }));
        let masters: mesos_detector::Masters = format!("127.0.0.1:{port}").parse().expect("a master");
        let driver =
            SchedulerDriver::start(&node, VolumeScheduler(shared.clone()), info, masters).expect("started");
        Framework { node, driver, shared }
    }

    fn accept(&self, operations: &[Value]) {
        self.shared.lock().next = operations.iter().map(read).collect();
        eventually(SOON, "the next offer comes", || self.shared.lock().next.is_empty());
    }

    fn until(&self, id: &str, state: &str) {
        eventually(SOON, &format!("{id} is {state}"), || {
            let updates = &self.shared.lock().updates;
            let Some(last) = updates.iter().rfind(|it| it.task_id.value == id) else { return false };
            let is_reached =
                updates.iter().any(|it| it.task_id.value == id && it.state().as_str_name() == state);
            assert!(is_reached || !last.state().is_terminal(), "{id} has ended: {last:?}");
            is_reached
        });
    }

    fn is_offered(&self, id: &str) -> bool {
        self.shared.lock().offered.iter().any(|it| {
            it.disk.as_ref().and_then(|disk| disk.persistence.as_ref()).is_some_and(|it| it.id == id)
        })
    }
}

impl Drop for Framework {
    fn drop(&mut self) {
        self.driver.stop(false);
        let _ = self.driver.join_timeout(SOON);
        let _ = self.node.shutdown().wait(SOON);
    }
}

fn read<M: mesos_api::schema::Described>(value: &Value) -> M {
    mesos_api::json::from_slice(value.to_string().as_bytes()).expect("a message")
}

fn reserved(name: &str, amount: f64) -> Value {
    json!({
        "name": name, "type": "SCALAR", "scalar": {"value": amount},
        "reservations": [{"type": "DYNAMIC", "role": "db", "principal": "dba"}],
    })
}

fn volume(id: &str) -> Value {
    let mut volume = reserved("disk", 64.0);
    volume["disk"] = json!({
        "persistence": {"id": id, "principal": "dba"},
        "volume": {"container_path": "data", "mode": "RW"},
    });
    volume
}

fn launch(id: &str, command: &str, resources: &[Value]) -> Value {
    let plain = json!({"name": "cpus", "type": "SCALAR", "scalar": {"value": 0.1}});
    let resources: Vec<_> = std::iter::once(&plain).chain(resources).collect();
    json!({"type": "LAUNCH", "launch": {"task_infos": [{
        "name": id, "task_id": {"value": id}, "agent_id": {"value": ""},
        "resources": resources, "command": {"value": command},
    }]}})
}

fn directory(cluster: &Cluster, id: &str) -> PathBuf {
    cluster.dir.path().join("agent/volumes/roles/db").join(id)
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn the_volume_of_a_user_is_closed_to_other_users() {
    use std::os::unix::fs::{MetadataExt, PermissionsExt};
    let cluster = Cluster::open();
    fs::set_permissions(cluster.dir.path(), fs::Permissions::from_mode(0o755)).expect("opened");
    let framework = Framework::start(cluster.port);
    let mem = json!({"name": "mem", "type": "SCALAR", "scalar": {"value": 32}});
    let mut task = launch("t", "echo private > data/file", &[volume("v"), mem]);
    task["launch"]["task_infos"][0]["command"]["user"] = "nobody".into();
    framework.accept(&[
        json!({"type": "RESERVE", "reserve": {"resources": [reserved("disk", 64.0)]}}),
        json!({"type": "CREATE", "create": {"volumes": [volume("v")]}}),
        task,
    ]);
    framework.until("t", "TASK_FINISHED");
    assert_eq!(fs::metadata(directory(&cluster, "v")).expect("the volume").mode() & 0o007, 0);
}

#[test]
fn the_data_of_a_volume_outlives_its_tasks_and_the_agent() {
    let mut cluster = Cluster::open();
    let framework = Framework::start(cluster.port);
    framework.accept(&[
        json!({"type": "RESERVE", "reserve": {"resources": [reserved("disk", 64.0), reserved("mem", 32.0)]}}),
        json!({"type": "CREATE", "create": {"volumes": [volume("v")]}}),
        launch("first", "echo kept > data/file", &[volume("v"), reserved("mem", 32.0)]),
    ]);
    framework.until("first", "TASK_FINISHED");
    let read = mesos().args(["files", "first:data/file", "--master"]).arg(cluster.address()).output();
    assert_eq!(String::from_utf8_lossy(&read.expect("it runs").stdout), "kept\n");
    assert_eq!(fs::read_to_string(directory(&cluster, "v").join("file")).expect("written"), "kept\n");
    let port = get_json(cluster.port, "/slaves")["slaves"][0]["port"].as_u64().expect("a port") as u16;
    cluster.agents[0].signal("-KILL");
    cluster.agents[0].wait(SOON);
    framework.shared.lock().offered.clear();
    cluster.agents[0] = Daemon::start(&mut agent_command_at(port, cluster.port, cluster.dir.path()));
    eventually(SOON, "the volume is offered again", || framework.is_offered("v"));
    let mut read_only = volume("v");
    read_only["disk"]["volume"] = json!({"container_path": "input", "mode": "RO"});
    framework.accept(&[launch("second", "grep kept input/file", &[read_only, reserved("mem", 32.0)])]);
    framework.until("second", "TASK_FINISHED");
    framework.shared.lock().offered.clear();
    eventually(SOON, "the volume is free", || framework.is_offered("v"));
    framework.accept(&[
        json!({"type": "DESTROY", "destroy": {"volumes": [volume("v")]}}),
        json!({"type": "UNRESERVE", "unreserve": {"resources": [reserved("disk", 64.0), reserved("mem", 32.0)]}}),
    ]);
    eventually(SOON, "its data is gone", || !directory(&cluster, "v").exists());
    eventually(SOON, "nothing is reserved", || {
        get_json(cluster.port, "/slaves")["slaves"][0]["reserved_resources"] == json!({})
    });
}

/// Leaves the work directory as a drained agent of Apache Mesos 1.7 does.
fn leave_as_apache_1_7(work_dir: &Path) {
    let layout = Layout::new(work_dir);
    let old_format = |resource: &Value| {
        let mut resource = read(resource);
        mesos_api::resources::downgrade(&mut resource).expect("not refined");
        resource
    };
    let id = AgentId::from("apache-S7");
    let info = AgentInfo { hostname: "a71".to_owned(), id: Some(id.clone()), ..AgentInfo::default() };
    for write in [
        Write::message(layout.agent_info(&id), &info),
        Write::Link { path: layout.latest_agent(), target: layout.agent_meta(&id) },
        Write::messages(
            layout.resources_info(),
            &[old_format(&volume("v")), old_format(&reserved("mem", 32.0))],
        ),
    ] {
        write.perform().expect("written");
    }
    let directory = layout.volumes().join("db/v");
    fs::create_dir_all(&directory)
        .and_then(|()| fs::write(directory.join("rows"), "precious"))
        .expect("written");
}

#[test]
fn an_agent_takes_over_the_volumes_of_apache_mesos_and_leaves_them_for_a_rollback() {
    let dir = tempfile::tempdir().expect("a directory");
    let work_dir = dir.path().join("agent");
    leave_as_apache_1_7(&work_dir);
    let cluster = Cluster::open_in(dir);
    assert_eq!(get_json(cluster.port, "/slaves")["slaves"][0]["id"], "apache-S7");

    let from = format!("--from={}", cluster.address());
    let (code, report) =
        capture(mesos().args(["admin", "masters", "import", "--check", &from])).into_combined();
    assert_eq!(code, Some(0), "{report}");
    assert!(report.contains("Persistent volumes stay in the agent's work directory: v\n"), "{report}");

    let framework = Framework::start(cluster.port);
    eventually(SOON, "the volume is offered", || framework.is_offered("v"));
    framework.accept(&[
        json!({"type": "RESERVE", "reserve": {"resources": [reserved("cpus", 1.0)]}}),
        launch("reads", "grep precious data/rows", &[volume("v"), reserved("mem", 32.0)]),
    ]);
    framework.until("reads", "TASK_FINISHED");
    eventually(SOON, "Apache Mesos would find the new reservation", || {
        let records = read_records::<Resource>(&Layout::new(&work_dir).resources_info(), "Resource");
        records.expect("readable").iter().filter(|it| it.reservation.is_some()).count() == 3
    });
}

/// Launches a task in a task group, under a long-lived executor.
fn launch_in_group(id: &str, command: &str, resources: &[Value]) -> Value {
    let mut launched = launch(id, command, resources);
    // The task has its own container, so the volume is mounted there.
    launched["launch"]["task_infos"][0]["container"] = json!({"type": "MESOS"});
    let scalar = |name: &str, value: f64| json!({"name": name, "type": "SCALAR", "scalar": {"value": value}});
    let own = [scalar("cpus", 0.1), scalar("mem", 32.0), scalar("disk", 10.0)];
    json!({"type": "LAUNCH_GROUP", "launch_group": {
        "executor": {"type": "DEFAULT", "executor_id": {"value": "stays"}, "resources": own},
        "task_group": {"tasks": launched["launch"]["task_infos"].take()},
    }})
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn volume_is_unmounted_with_its_task_and_readable_from_outside() {
    let mut cluster = Cluster::open();
    cluster.agents[0].signal("-USR1");
    cluster.agents[0].wait(SOON);
    let mut command = agent_command(cluster.port, cluster.dir.path());
    cluster.agents[0] = Daemon::start(command.arg("--isolation=filesystem/linux,namespaces/pid"));
    cluster.wait_for_agents(1);
    let framework = Framework::start(cluster.port);
    let mem = json!({"name": "mem", "type": "SCALAR", "scalar": {"value": 32}});
    framework.accept(&[
        json!({"type": "RESERVE", "reserve": {"resources": [reserved("disk", 64.0)]}}),
        json!({"type": "CREATE", "create": {"volumes": [volume("v")]}}),
        launch_in_group("stays", "sleep 1000", std::slice::from_ref(&mem)),
    ]);
    framework.until("stays", "TASK_RUNNING");
    framework.accept(&[launch_in_group("writes", "echo kept > data/file; sleep 1000", &[volume("v"), mem])]);
    framework.until("writes", "TASK_RUNNING");
    let read = || {
        let read = mesos().args(["files", "writes:data/file", "--master"]).arg(cluster.address()).output();
        String::from_utf8_lossy(&read.expect("it runs").stdout).into_owned()
    };
    eventually(SOON, "the file in the volume is shown", || read() == "kept\n");
    let executor = get_json(cluster.port, "/slaves")["slaves"][0]["port"].as_u64().expect("a port") as u16;
    let executor = get_json(executor, "/containers")[0]["status"]["executor_pid"].as_u64().expect("its pid");
    // With a PID namespace, the executor is a child of that process.
    let children =
        fs::read_to_string(format!("/proc/{executor}/task/{executor}/children")).expect("children");
    let inner = children.split_whitespace().next().expect("the executor").to_owned();
    let is_mounted = || {
        let mounts = fs::read_to_string(format!("/proc/{inner}/mountinfo")).expect("it runs");
        mounts.contains("volumes/roles/db/v")
    };
    assert!(is_mounted(), "the executor has it");
    framework.driver.with(|_, calls| calls.kill("writes".into(), None, None)).wait(SOON).expect("killed");
    framework.until("writes", "TASK_KILLED");
    eventually(SOON, "the executor does not have it any more", || !is_mounted());
    assert_eq!(fs::read_to_string(directory(&cluster, "v").join("file")).expect("kept"), "kept\n");
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn a_shared_volume_keeps_its_group_for_all_users() {
    let mut cluster = Cluster::open();
    cluster.agents[0].signal("-USR1");
    cluster.agents[0].wait(SOON);
    let mut command = agent_command(cluster.port, cluster.dir.path());
    command.args(["--isolation=filesystem/linux", "--volume_gid_range=[40000-40009]"]);
    cluster.agents[0] = Daemon::start(&mut command);
    cluster.wait_for_agents(1);
    let framework = Framework::start(cluster.port);
    let mut shared = volume("v");
    shared["shared"] = json!({});
    let as_user = |user: &str, command: &str| {
        let mut launched = launch(user, command, std::slice::from_ref(&shared));
        launched["launch"]["task_infos"][0]["command"]["user"] = user.into();
        launched
    };
    framework.accept(&[
        json!({"type": "RESERVE", "reserve": {"resources": [reserved("disk", 64.0)]}}),
        json!({"type": "CREATE", "create": {"volumes": [shared]}}),
        as_user("nobody", "until [ -e data/second ]; do sleep 0.05; done; touch data/first"),
    ]);
    framework.until("nobody", "TASK_RUNNING");
    eventually(SOON, "it is offered again", || framework.is_offered("v"));
    framework.accept(&[as_user("daemon", "touch data/second && test $(stat -c %g data/second) = 40000")]);
    framework.until("daemon", "TASK_FINISHED");
    framework.until("nobody", "TASK_FINISHED");
}

#[test]
fn operators_reserve_and_make_volumes_of_what_is_free() {
    let cluster = Cluster::open();
    // Everything is offered, so the master must rescind the offer first.
    let framework = Framework::start(cluster.port);
    framework.accept(&[]);
    let agent = get_json(cluster.port, "/slaves")["slaves"][0]["id"].as_str().expect("an id").to_owned();
    let call = |kind: &str, what: &str, resources: &[Value]| {
        let mut call = json!({"type": kind});
        call[kind.to_lowercase()] = json!({"agent_id": {"value": agent}, what: resources});
        let headers = [("Content-Type", "application/json")];
        post(cluster.port, "/api/v1", &headers, call.to_string().as_bytes()).expect("an answer")
    };
    assert_eq!(call("RESERVE_RESOURCES", "resources", &[reserved("disk", 64.0)]), (202, String::new()));
    assert_eq!(call("CREATE_VOLUMES", "volumes", &[volume("w")]), (202, String::new()));
    eventually(SOON, "its directory exists", || directory(&cluster, "w").exists());
    let (status, why) = call("CREATE_VOLUMES", "volumes", &[volume("w")]);
    assert_eq!((status, why.contains("already exists")), (400, true), "{why}");
    let (status, why) = call("RESERVE_RESOURCES", "resources", &[reserved("disk", 1e9)]);
    assert_eq!((status, why.contains("tasks leave only")), (409, true), "{why}");
    eventually(SOON, "the volume is offered", || framework.is_offered("w"));
    let mem = json!({"name": "mem", "type": "SCALAR", "scalar": {"value": 32}});
    framework.accept(&[launch("user", "sleep 1000", &[volume("w"), mem])]);
    framework.until("user", "TASK_RUNNING");
    let (status, why) = call("DESTROY_VOLUMES", "volumes", &[volume("w")]);
    assert_eq!((status, why.contains("while a task uses it")), (400, true), "{why}");
    framework.driver.with(|_, calls| calls.kill("user".into(), None, None)).wait(SOON).expect("killed");
    framework.until("user", "TASK_KILLED");
    let destroyed = || call("DESTROY_VOLUMES", "volumes", &[volume("w")]).0 == 202;
    eventually(SOON, "it can be destroyed", destroyed);
    assert_eq!(call("UNRESERVE_RESOURCES", "resources", &[reserved("disk", 64.0)]), (202, String::new()));
    eventually(SOON, "its directory is gone", || !directory(&cluster, "w").exists());
}
