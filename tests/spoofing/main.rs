//! Spoofed messages have no effect. A node outside the cluster sends every message to every process, with
//! real and forged senders, over native links and over the Apache Mesos protocol.
#![allow(clippy::disallowed_methods, reason = "a test waits with a deadline")]

mod messages;

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

use libprocess::daemon::DaemonContext;
use libprocess::{Context, Node, Pid, Process, Upid};
use mesos_api::v1::TaskState;
use mesos_batch::execute;
use mesos_batch::execute::Event;
use mesos_batch_shipping::store::{self, ShipmentStore};
use mesos_driver::run::Cancel;
use mesos_testkit::{SOON, eventually, get_json};
use messages::KnownIds;
use serde_json::{Value, json};

/// Messages that register a new framework or agent, which any node may send. Without authentication a
/// framework can even take over another's ID; this test does not try that.
const JOINING: [&str; 5] = [
    "mesos.internal.RegisterFrameworkMessage",
    "mesos.internal.ReregisterFrameworkMessage",
    "mesos.internal.RegisterSlaveMessage",
    "mesos.scheduler.Call",
    "mesos.WatchLeader",
];

fn node(delegate: &str) -> Node {
    Node::builder().listen("127.0.0.1:0").delegate(delegate).start().expect("a node")
}

/// An in-process cluster with one sleeping task.
struct InProcessCluster {
    master: (Node, mesos_master::Handle),
    agent: (Node, mesos_agent::Handle),
    framework: Node,
    events: Receiver<Event>,
    cancel: Cancel,
    dir: tempfile::TempDir,
}

impl InProcessCluster {
    fn start() -> InProcessCluster {
        let dir = tempfile::tempdir().expect("a directory");
        let master_node = node(mesos_master::PROCESS_ID);
        let flags = mesos_master::Flags {
            work_dir: Some(dir.path().join("master")),
            ..mesos_master::Flags::default()
        };
        let master = mesos_master::start(&master_node, flags).expect("a master");
        master_node
            .spawn(store::ID, ShipmentStore::new(Some(dir.path().join("shipping")), 1 << 20, |_| None))
            .expect("a store");
        let agent_node = node("slave(1)");
        let mut flags = mesos_agent::Flags::new(master_node.address().to_string(), dir.path().join("agent"));
        flags.launcher = PathBuf::from(env!("CARGO_BIN_EXE_mesos"));
        flags.resources = Some("cpus:4;mem:2048;disk:1024".to_owned());
        flags.registration_backoff_factor = Duration::from_millis(10).into();
        let agent = mesos_agent::start(&agent_node, flags).expect("an agent");
        let (framework, cancel, (sender, events)) = (node(""), Cancel::new(), channel());
        let task = execute::shell_task("sleeper", "sleep 1000", "cpus:1;mem:32").expect("a task");
        let options = execute::Options::new("sleeper", vec![task]);
        let masters: mesos_detector::Masters = master_node.address().to_string().parse().expect("masters");
        let (driver, cancelled) = (framework.clone(), cancel.clone());
        std::thread::spawn(move || {
            let follow = move |event: &Event| drop(sender.send(event.clone()));
            let _ = execute::run(&driver, masters, options, follow, &cancelled);
        });
        let (master, agent) = ((master_node, master), (agent_node, agent));
        let cluster = InProcessCluster { master, agent, framework, events, cancel, dir };
        cluster.wait_for(TaskState::TaskRunning);
        cluster
    }

    fn wait_for(&self, state: TaskState) {
        loop {
            let event = self.events.recv_timeout(SOON).expect("the task keeps running");
            if matches!(event, Event::Update(status) if status.state() == state) {
                return;
            }
        }
    }

    fn facts(&self) -> KnownIds {
        let state = get_json(self.master.0.address().port(), "/state");
        let text = |value: &Value| value.as_str().expect("a text").to_owned();
        let framework = &state["frameworks"][0];
        KnownIds {
            master: self.master.1.pid.upid().clone(),
            agent_id: text(&state["slaves"][0]["id"]),
            framework_id: text(&framework["id"]),
            task_id: text(&framework["tasks"][0]["id"]),
            uuid: vec![7; 16],
            command: format!("touch {}", self.attack_marker().display()),
            group: 0,
            member: 0,
        }
    }

    /// A file that exists only if one of the attacker's commands has run.
    fn attack_marker(&self) -> PathBuf {
        self.dir.path().join("harm")
    }

    /// The state that the attacker must not change.
    fn state(&self) -> Value {
        let port = |node: &Node| node.address().port();
        let state = get_json(port(&self.master.0), "/state");
        let masters = get_json(port(&self.master.0), "/masters");
        let on_agent = get_json(port(&self.agent.0), "/state");
        let own = |all: &Value, name: &str| {
            all.as_array()
                .into_iter()
                .flatten()
                .find(|it| it["hostname"] == name || it["name"] == name)
                .cloned()
        };
        let agent = own(&state["slaves"], "localhost").unwrap_or_default();
        let framework = own(&state["frameworks"], "sleeper").unwrap_or_default();
        let running = own(&on_agent["frameworks"], "sleeper").unwrap_or_default();
        let tasks = |tasks: &Value| -> Vec<Value> {
            let all = tasks.as_array().into_iter().flatten();
            all.map(|task| json!([task["id"], task["state"], task["statuses"].as_array().map(Vec::len)]))
                .collect()
        };
        json!({
            "agent": [agent["id"], agent["pid"], agent["active"]],
            "framework": [framework["id"], framework["pid"], framework["active"], framework["connected"]],
            "tasks": tasks(&framework["tasks"]),
            "completed": tasks(&framework["completed_tasks"]),
            "on the agent": [on_agent["id"], running["executors"][0]["container"], tasks(&running["executors"][0]["tasks"])],
            "has shipments": self.dir.path().join("shipping").exists(),
            "has routes": self.dir.path().join("agent/meta/service-table.json").exists(),
            "masters": [masters["term"], masters["leader"], masters["masters"][0]["master"]],
        })
    }
}

/// Sends messages, and forwards `exited` events and a registrar's introduction to the test.
struct Attacker {
    ended: Sender<Upid>,
    introduced: Sender<Vec<u8>>,
    introduction: String,
}

impl Process for Attacker {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.install_raw(self.introduction.clone(), |attacker: &mut Self, _, _, body, _| {
            let _ = attacker.introduced.send(body.to_vec());
        });
    }

    fn exited(&mut self, pid: &Upid, _: &mut Context<Self>) {
        let _ = self.ended.send(pid.clone());
    }
}

/// Sends a message over a native link and waits for its delivery. It links to a nonexistent process, whose
/// `exited` event arrives only after the message was received.
fn send_native(
    attacker: &Pid<Attacker>,
    ends: &Receiver<Upid>,
    from: &Upid,
    to: &Upid,
    name: &str,
    body: &[u8],
) {
    let (from, to, name, body) = (from.clone(), to.clone(), name.to_owned(), body.to_vec());
    let last = Upid::new("nobody", to.address());
    attacker.call(move |_, ctx| {
        ctx.send_raw_as(&from, &to, &name, body.into());
        ctx.link(&last);
    });
    ends.recv_timeout(SOON).expect("an end");
}

/// Sends a message over the Apache Mesos protocol. Returns the HTTP status.
fn send_apache(connection: &mut TcpStream, from: &Upid, to: &Upid, name: &str, body: &[u8]) -> u16 {
    let id = to.id();
    let head = format!(
        "POST /{id}/{name} HTTP/1.1\r\nHost: x\r\nLibprocess-From: {from}\r\nContent-Length: {}\r\n\r\n",
        body.len()
    );
    connection.write_all(&[head.as_bytes(), body].concat()).expect("written");
    let mut answer = Vec::new();
    while !answer.ends_with(b"\r\n\r\n") {
        let mut byte = [0];
        connection.read_exact(&mut byte).expect("an answer");
        answer.push(byte[0]);
    }
    let head = String::from_utf8_lossy(&answer).to_ascii_lowercase();
    let length =
        head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok()).unwrap_or(0);
    connection.read_exact(&mut vec![0; length]).expect("its body");
    head.split(' ').nth(1).and_then(|status| status.parse().ok()).expect("a status")
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn spoofed_messages_have_no_effect() {
    let cluster = InProcessCluster::start();
    let mut facts = cluster.facts();
    let before = cluster.state();
    assert_eq!(before["tasks"][0][1], "TASK_RUNNING", "{before:#}");

    let nodes = [&cluster.master.0, &cluster.agent.0, &cluster.framework];
    let known: Vec<Upid> =
        nodes.iter().flat_map(|node| node.processes()).filter(|it| !it.id().starts_with('_')).collect();
    let attacker_node = node("");
    let ((ended, ends), (introduced, introductions)) = (channel(), channel());
    let registrar = known.iter().find(|it| it.id().starts_with("registrar")).expect("a registrar");
    let names = cluster.master.0.messages_of(registrar).wait(SOON).expect("names");
    let named = |end: &str| names.iter().find(|name| name.ends_with(end)).expect("a message").clone();
    let attacker = Attacker { ended, introduced, introduction: named("Introduction") };
    let attacker = attacker_node.spawn("master", attacker).expect("spawned");
    // Any node may ask a registrar for its group.
    let mut hello = Vec::new();
    facts.hello(&mut hello);
    send_native(&attacker, &ends, attacker.upid(), registrar, &named("Hello"), &hello);
    facts.learn_group(&introductions.recv_timeout(SOON).expect("an introduction"));
    let joining = KnownIds { framework_id: "another".to_owned(), ..facts.clone() };
    // A sender whose port has no listener, so the receiver cannot probe it for native link support.
    let unknown = Upid::new("master", SocketAddr::from(([127, 0, 0, 1], 1)));
    let (mut n_sent, mut all_names) = (0, BTreeSet::new());
    for node in nodes {
        let mut connection = TcpStream::connect(node.address()).expect("connected");
        connection.set_read_timeout(Some(SOON)).expect("set");
        for process in node.processes() {
            // Keep only the ID and address, as remote nodes see the process.
            let to = Upid::new(process.id(), process.address());
            for name in node.messages_of(&process).wait(SOON).expect("names") {
                all_names.insert(name.clone());
                for body in facts.bodies(&name) {
                    for claimed in &known {
                        let status = send_apache(&mut connection, claimed, &to, &name, &body);
                        assert_eq!(status, 426, "{name} to {to} from the false sender {claimed}");
                        send_native(&attacker, &ends, claimed, &to, &name, &body);
                        n_sent += 2;
                    }
                }
                let joins = JOINING.contains(&name.as_str());
                for body in if joins { &joining } else { &facts }.bodies(&name) {
                    send_apache(&mut connection, &unknown, &to, &name, &body);
                    send_native(&attacker, &ends, attacker.upid(), &to, &name, &body);
                    n_sent += 2;
                }
                assert_eq!(cluster.state(), before, "after {name} to {to}");
            }
        }
    }
    println!("{n_sent} messages from the attacker");
    // Daemons of different versions exchange messages by these names. New names may be added, but none may change.
    let all_names: String = all_names.iter().map(|name| format!("{name}\n")).collect();
    assert_eq!(all_names, include_str!("names.txt"), "the names of messages have changed");
    assert!(n_sent > 1000, "{n_sent}");
    assert!(!cluster.attack_marker().exists(), "a command of the attacker has run");
    // The framework was never disconnected.
    assert!(cluster.events.try_iter().all(|event| !matches!(event, Event::Connected(false))));
    cluster.cancel.cancel();
    eventually(SOON, "the task is killed", || cluster.state()["tasks"] == json!([]));
    cluster.agent.1.shut_down("the test is over");
    cluster.agent.1.ended().wait(SOON).expect("the agent ends");
}
