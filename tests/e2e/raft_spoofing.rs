//! Real masters ignore Raft messages from a node that is not a master.
#![allow(clippy::unwrap_used)] // A test fails by panicking.

use std::net::SocketAddr;
use std::sync::mpsc;

use libprocess::{Context, Message, Node, Pid, Process, Upid};
use mesos_testkit::{
    Cluster, Daemon, SOON, eventually, eventually_some, free_port, get, get_json, master, mesos,
    wait_for_master,
};
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize, Message)]
#[message(name = "mesos.raft.Message", codec = libprocess::codec::bincode)]
struct RaftMessage {
    group: u64,
    bytes: Vec<u8>,
}

#[derive(Serialize, Deserialize)]
enum Purpose {
    Founding,
    TakingIn,
    Knowing,
}

#[derive(Serialize, Deserialize, Message)]
#[message(name = "mesos.raft.Hello", codec = libprocess::codec::bincode)]
struct Hello {
    nonce: u64,
    own: String,
    purpose: Purpose,
    group: u64,
    masters: Vec<String>,
}

#[derive(Debug, Serialize, Deserialize, Message)]
#[message(name = "mesos.raft.Introduction", codec = libprocess::codec::bincode)]
struct Introduction {
    nonce: u64,
    id: u64,
    address: SocketAddr,
    fresh: bool,
    promised: Option<u64>,
    masters: Vec<String>,
    group: u64,
    applied: u64,
    members: Vec<(u64, String)>,
}

struct Intruder(mpsc::Sender<Introduction>);

impl Intruder {
    fn introduction(&mut self, introduction: Introduction, _: &mut Context<Self>) {
        let _ = self.0.send(introduction);
    }
}

impl Process for Intruder {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.install(Self::introduction);
    }
}

/// A node that exchanges messages with the registrar of one master.
struct Connection {
    _node: Node,
    pid: Pid<Intruder>,
    answers: mpsc::Receiver<Introduction>,
    registrar: Upid,
    /// The node claims to be the first of these masters.
    masters: Vec<String>,
}

impl Connection {
    fn with(port: u16, masters: &[String]) -> Connection {
        let node = Node::builder().listen("127.0.0.1:0").start().unwrap();
        let (sender, answers) = mpsc::channel();
        let pid = node.spawn("registrar(1)", Intruder(sender)).unwrap();
        let registrar = Upid::new("registrar(1)", ([127, 0, 0, 1], port).into());
        Connection { _node: node, pid, answers, registrar, masters: masters.to_vec() }
    }

    fn send(&self, message: impl Message) {
        let registrar = self.registrar.clone();
        drop(self.pid.dispatch(move |_, ctx| ctx.send(&registrar, message)));
    }

    /// Asks the registrar to introduce itself. It replies only after handling all earlier messages.
    fn ask(&self, purpose: Purpose, group: u64) -> Introduction {
        let masters = self.masters.clone();
        let own = masters.first().cloned().unwrap_or_default();
        self.send(Hello { nonce: 1, own, purpose, group, masters });
        self.answers.recv_timeout(SOON).expect("the registrar introduces itself")
    }

    /// Sends a leader's heartbeat.
    fn heartbeat(&self, to: &Introduction, from: u64, term: u64, commit: u64) {
        let mut bytes = Vec::new();
        // Protobuf fields of a Raft message: type, receiver, sender, term, commit.
        for (field, mut value) in [(1, 8), (2, to.id), (3, from), (4, term), (8, commit)] {
            bytes.push(field << 3);
            while value >= 0x80 {
                bytes.push(value as u8 | 0x80);
                value >>= 7;
            }
            bytes.push(value as u8);
        }
        self.send(RaftMessage { group: to.group, bytes });
    }
}

fn term(port: u16) -> u64 {
    get_json(port, "/metrics/snapshot")["registrar/log/term"].as_f64().expect("a number") as u64
}

#[test]
fn heartbeats_of_other_processes_do_not_change_the_term() {
    let cluster = Cluster::builder().open().masters(3).dedicated_masters().start();
    let ports: Vec<u16> = cluster.machines.iter().map(|machine| machine.port).collect();
    // A master that redirects to the leader has joined the group and knows its term.
    let standby = eventually_some(SOON, "a master stands by", || {
        ports.iter().copied().find(|port| get(*port, "/state").is_some_and(|it| it.0 == 307))
    });
    let before = term(standby);
    let connection = Connection::with(standby, &[]);
    let known = connection.ask(Purpose::Knowing, 0);
    assert_eq!(known.members.len(), 3);
    for from in known.members.iter().map(|(id, _)| *id).filter(|id| *id != known.id).chain([4_711]) {
        connection.heartbeat(&known, from, 1 << 62, 0);
        connection.heartbeat(&known, from, before + 1, 0);
    }
    connection.ask(Purpose::Knowing, 0);
    assert_eq!(term(standby), before);
}

#[test]
fn a_single_master_ignores_heartbeats_and_joins_no_unknown_group() {
    let dir = tempfile::tempdir().unwrap();
    let port = free_port();
    let mut lone = master(port, dir.path());
    wait_for_master(port);
    let connection = Connection::with(port, &[]);
    let known = connection.ask(Purpose::TakingIn, 77);
    let before = term(port);
    connection.heartbeat(&known, 4_711, 9, 1_000_000_000);
    assert_eq!(connection.ask(Purpose::TakingIn, 77).promised, None);
    assert_eq!(term(port), before);
    assert!(lone.is_running());
}

#[test]
fn a_master_that_waits_for_its_group_joins_no_unknown_group() {
    let dir = tempfile::tempdir().unwrap();
    let mut ports = [free_port(), free_port()];
    ports.sort_unstable();
    let port = ports[1];
    let masters = ports.map(|port| format!("127.0.0.1:{port}"));
    let _waiting = Daemon::start(mesos().args([
        "master",
        "--ip=127.0.0.1",
        &format!("--port={port}"),
        &format!("--masters={}", masters.join(",")),
        &format!("--work_dir={}", dir.path().display()),
        "--logging_level=ERROR",
    ]));
    eventually(SOON, "it waits", || get_json(port, "/masters")["waits"].is_string());
    let connection = Connection::with(port, &masters);
    for purpose in [Purpose::Founding, Purpose::TakingIn] {
        assert_eq!(connection.ask(purpose, 77).promised, None);
    }
    let mut known = connection.ask(Purpose::Knowing, 0);
    known.group = 77;
    connection.heartbeat(&known, 4_711, 9, 0);
    assert!(connection.ask(Purpose::Knowing, 0).fresh);
    assert_eq!(term(port), 0);
}
