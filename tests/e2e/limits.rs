//! A master rejects huge requests and keeps serving with bounded memory.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::sync::mpsc::{Sender, channel};

use libprocess::{Context, Message, Node, Process, Upid};
use mesos_api::internal::{RegisterSlaveMessage, ShutdownMessage};
use mesos_api::v1::AgentInfo;
use mesos_testkit::{Cluster, SOON, post};

const JSON: (&str, &str) = ("Content-Type", "application/json");
const SCHEDULER: &str = "/api/v1/scheduler";

fn lone_master() -> Cluster {
    // By default, a timer releases freed memory, so the peak would depend on the time between two requests.
    Cluster::builder().open().dedicated_masters().env("MIMALLOC_PURGE_DELAY", "0").start()
}

/// Returns the master's peak RSS in MB.
fn peak_mb(cluster: &Cluster) -> u64 {
    cluster.masters[0].memory("VmHWM") >> 20
}

/// Asserts that the master is serving and that its peak RSS is below `mb`.
fn check(cluster: &Cluster, mb: u64) {
    assert_eq!(cluster.get("/state")["activated_slaves"], 0.0, "the master serves");
    assert!(peak_mb(cluster) < mb, "{} MB", peak_mb(cluster));
}

#[test]
fn a_framework_with_a_huge_name_or_many_roles_is_refused() {
    let cluster = lone_master();
    let roles: Vec<String> = (0..20_000).map(|n| format!("\"r{n}\"")).collect();
    let subscribe = |name: &str| {
        let call = format!(
            r#"{{"type":"SUBSCRIBE","subscribe":{{"framework_info":{{"user":"root","name":"{name}",
                "capabilities":[{{"type":"MULTI_ROLE"}}],"roles":[{}]}}}}}}"#,
            roles.join(",")
        );
        post(cluster.port, SCHEDULER, &[JSON], call.as_bytes()).expect("an answer")
    };
    let (status, body) = subscribe(&"n".repeat(1_000_000));
    assert!(status == 200, "{status} {body}");
    assert!(body.contains("has 1000000 bytes; at most 4096 are accepted"), "{status} {body}");
    let (status, body) = subscribe("n");
    assert!(status == 200, "{status} {body}");
    assert!(body.contains("There are 20000 roles; at most 1000 are accepted"), "{status} {body}");
    check(&cluster, 300);
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn an_accept_with_a_huge_offer_id_or_many_tasks_is_refused() {
    let cluster = lone_master();
    let subscribe = r#"{"type":"SUBSCRIBE","subscribe":{"framework_info":{"user":"root","name":"n"}}}"#;
    let mut stream = TcpStream::connect(("127.0.0.1", cluster.port)).expect("connected");
    stream.set_read_timeout(Some(SOON)).expect("set");
    let (name, media) = JSON;
    write!(
        stream,
        "POST {SCHEDULER} HTTP/1.1\r\nHost: m\r\n{name}: {media}\r\nContent-Length: {}\r\n\r\n{subscribe}",
        subscribe.len()
    )
    .expect("sent");
    let mut lines = BufReader::new(stream).lines().map(|line| line.expect("a line"));
    let mut after = |what: &str, end: char| {
        let line =
            lines.find(|line| line.to_ascii_lowercase().contains(what)).expect("the stream stays open");
        let from = line.to_ascii_lowercase().find(what).expect("found") + what.len();
        line[from..].split(end).next().unwrap_or_default().to_owned()
    };
    let stream_id = after("mesos-stream-id: ", '\r');
    let framework_id = after(r#""framework_id":{"value":""#, '"');

    let task = |n: usize| {
        format!(
            r#"{{"name":"t","task_id":{{"value":"t{n}"}},"agent_id":{{"value":"a"}},"command":{{"value":"true"}},
                "resources":[{{"name":"cpus","type":"SCALAR","scalar":{{"value":1}}}}]}}"#
        )
    };
    let tasks: Vec<String> = (0..20_000).map(task).collect();
    let accept = |offer: &str, tasks: &[String]| {
        let call = format!(
            r#"{{"type":"ACCEPT","framework_id":{{"value":"{framework_id}"}},"accept":{{
                "offer_ids":[{{"value":"{offer}"}}],
                "operations":[{{"type":"LAUNCH","launch":{{"task_infos":[{}]}}}}]}}}}"#,
            tasks.join(",")
        );
        let headers = [JSON, ("Mesos-Stream-Id", stream_id.as_str())];
        post(cluster.port, SCHEDULER, &headers, call.as_bytes()).expect("an answer")
    };
    let (status, body) = accept(&"o".repeat(3 << 20), &tasks);
    assert!(status == 400, "{status} {body}");
    assert!(body.contains("has 3145728 bytes; at most 255 are accepted"), "{status} {body}");
    let (status, body) = accept("o", &tasks);
    assert!(status == 400, "{status} {body}");
    assert!(body.contains("There are 20000 tasks; at most 10000 are accepted"), "{status} {body}");
    // Within the limits, each task gets its own status update.
    let (status, body) = accept(&"o".repeat(255), &tasks[..5_000]);
    assert_eq!((status, body.as_str()), (202, ""));
    after("\"t4999\"", '"');
    check(&cluster, 400);
}

/// Registers as an agent with a huge hostname, and forwards the master's reply.
struct FakeAgent {
    master: Upid,
    answers: Sender<String>,
}

impl Process for FakeAgent {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.install(|this, message: ShutdownMessage, _| {
            let _ = this.answers.send(message.message().to_owned());
        });
        ctx.send(&self.master, registration(60 << 20));
    }
}

fn registration(hostname: usize) -> RegisterSlaveMessage {
    let slave = AgentInfo { hostname: "h".repeat(hostname), ..AgentInfo::default() };
    RegisterSlaveMessage { slave, version: Some("1.11.0".into()), ..Default::default() }
}

#[test]
fn an_agent_with_a_huge_hostname_is_refused() {
    let cluster = lone_master();
    let node = Node::builder().listen("127.0.0.1:0").start().expect("a node");
    let (sender, answers) = channel();
    let to = Upid::new("master", ([127, 0, 0, 1], cluster.port).into());
    let agent = node.spawn("slave(1)", FakeAgent { master: to, answers: sender }).expect("spawned");
    let why = answers.recv_timeout(SOON).expect("the master answers");
    assert_eq!(why, "The agent's hostname has 62914560 bytes; at most 255 are accepted");

    // Too large for a native message, so send it over the Apache Mesos protocol.
    let path = format!("/master/{}", RegisterSlaveMessage::name());
    let from = agent.upid().to_string();
    let mut body = Vec::new();
    registration(67_000_000).encode(&mut body).unwrap();
    post(cluster.port, &path, &[("Libprocess-From", &from)], &body);
    check(&cluster, 1_000);
    let _ = node.shutdown().wait(SOON);
}
