//! Real daemons under overload: too many connections, half-sent requests, a log without a reader.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::fd::AsFd;
use std::process::Stdio;
use std::time::Duration;

use mesos_testkit::framework::Framework;
use mesos_testkit::{
    Cluster, Daemon, SOON, after, eventually, free_port, get, master_command, wait_for_master,
};
use nix::fcntl::{FcntlArg, fcntl};

fn connect(port: u16) -> TcpStream {
    let stream = TcpStream::connect(("127.0.0.1", port)).expect("connected");
    stream.set_read_timeout(Some(SOON)).expect("set");
    stream.set_write_timeout(Some(SOON)).expect("set");
    stream
}

/// Reads the status of the next response. Returns `None` if the connection was closed.
fn status(stream: &mut TcpStream) -> Option<String> {
    let mut bytes = [0; 4096];
    let n = stream.read(&mut bytes).ok()?;
    String::from_utf8_lossy(&bytes[..n]).split(' ').nth(1).map(str::to_owned)
}

fn health(stream: &mut TcpStream) -> Option<String> {
    stream.write_all(b"GET /health HTTP/1.1\r\nHost: x\r\n\r\n").ok()?;
    status(stream)
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn connections_without_a_request_are_closed_first_when_there_are_too_many() {
    let (dir, port) = (tempfile::tempdir().expect("a directory"), free_port());
    // This file descriptor limit leaves room for 192 connections.
    let _master = Daemon::start(&mut after("ulimit -n 256", &master_command(port, dir.path())));
    wait_for_master(port);
    let mut client = connect(port);
    assert_eq!(health(&mut client).as_deref(), Some("200"));
    let mut silent: Vec<_> = (0..300).map(|_| connect(port)).collect();
    assert_eq!(get(port, "/health").map(|(status, _)| status), Some(200), "a new client is served");
    assert_eq!(health(&mut silent[0]), None, "the oldest was closed");
    assert_eq!(health(&mut silent[299]).as_deref(), Some("200"));
    assert_eq!(
        health(&mut client).as_deref(),
        Some("200"),
        "a client that completed a request keeps its connection"
    );
    // If no connection can be closed, a new one is refused.
    let mut clients = Vec::new();
    eventually(SOON, "all connections belong to clients", || {
        let mut client = connect(port);
        let status = health(&mut client);
        clients.push(client);
        status.as_deref() == Some("503")
    });
    assert_eq!(health(&mut client).as_deref(), Some("200"));
}

/// Reads a field of `/proc/PID/status`, in kB.
fn memory(of: &Daemon, what: &str) -> u64 {
    let memory = std::fs::read_to_string(format!("/proc/{}/status", of.pid())).expect("it runs");
    let found = memory.lines().find_map(|line| line.strip_prefix(what)).expect("it is counted");
    found.trim().trim_end_matches(" kB").parse().expect("a number")
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_thousand_subscribers_of_whom_a_tenth_never_read_cost_little() {
    libprocess::open_files::raise_limit();
    let cluster = Cluster::open();
    let framework = Framework::start(cluster.port);
    framework.launch("first", "true");
    framework.until("first", "TASK_FINISHED");
    let before = memory(&cluster.masters[0], "VmRSS:");
    let subscribe = |_| {
        let mut stream = connect(cluster.port);
        let call = r#"{"type":"SUBSCRIBE"}"#;
        let head =
            "POST /api/v1 HTTP/1.1\r\nHost: x\r\nContent-Type: application/json\r\nAccept: application/json";
        write!(stream, "{head}\r\nContent-Length: {}\r\n\r\n{call}", call.len()).expect("sent");
        stream.set_nonblocking(true).expect("set");
        (stream, Vec::new())
    };
    let mut readers: Vec<_> = (0..1_000).map(subscribe).collect();
    let _silent = readers.split_off(900);
    let mut all_have = |what: &str| {
        for (stream, received) in &mut readers {
            let _ = stream.read_to_end(received);
        }
        readers.iter().all(|(_, received)| String::from_utf8_lossy(received).contains(what))
    };
    eventually(SOON, "all have the state", || all_have("SUBSCRIBED"));
    for task in ["second", "third", "the-last"] {
        framework.launch(task, "true");
        framework.until(task, "TASK_FINISHED");
    }
    eventually(SOON, "all have the events", || all_have("the-last"));
    let more = memory(&cluster.masters[0], "VmRSS:").saturating_sub(before);
    assert!(more < 100_000, "they take {more} kB");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn half_sent_bodies_take_a_limited_part_of_the_memory() {
    let (dir, port) = (tempfile::tempdir().expect("a directory"), free_port());
    let master = Daemon::start(&mut master_command(port, dir.path()));
    wait_for_master(port);
    let piece = vec![b'x'; 1 << 20];
    let mut senders: Vec<_> = (0..24)
        .map(|_| {
            let mut stream = connect(port);
            let head = "POST /master/mesos.internal.RegisterSlaveMessage HTTP/1.1\r\nHost: x\r\n\
                        Libprocess-From: slave(1)@127.0.0.1:1\r\nContent-Length: 67108864\r\n\r\n";
            stream.write_all(head.as_bytes()).expect("sent");
            (0..60).for_each(|_| stream.write_all(&piece).expect("sent"));
            stream
        })
        .collect();
    assert_eq!(status(&mut senders[0]).as_deref(), Some("503"), "the oldest was closed");
    let most = memory(&master, "VmHWM:");
    // The budget is 512 MB. Growing a buffer copies it, so usage can briefly double.
    assert!(most < 1_150_000, "of 1,440 MB that were sent, {most} kB were held at once");

    assert_eq!(get(port, "/health").map(|(status, _)| status), Some(200));
}

#[test]
fn master_with_blocked_stderr_serves_and_exits_on_sigterm() {
    let (dir, port) = (tempfile::tempdir().expect("a directory"), free_port());
    let (_log, mut stderr) = std::io::pipe().expect("a pipe");
    let size = fcntl(stderr.as_fd(), FcntlArg::F_SETPIPE_SZ(4096)).expect("a small pipe");
    stderr.write_all(&vec![b'x'; usize::try_from(size).expect("a size")]).expect("filled");
    let mut command = master_command(port, dir.path());
    let mut master = Daemon::start(command.stderr(Stdio::from(stderr)));
    wait_for_master(port);
    let mut client = connect(port);
    for n in 0..700 {
        let bad = "POST /master/mesos.internal.KillTaskMessage HTTP/1.1\r\nHost: x\r\n\
                   Libprocess-From: slave(1)@127.0.0.1:1\r\nContent-Length: 3\r\n\r\nbad";
        client.write_all(bad.as_bytes()).expect("sent");
        assert_eq!(status(&mut client).as_deref(), Some("202"), "message {n}, port {port}");
    }
    assert_eq!(get(port, "/health").map(|(status, _)| status), Some(200));
    master.signal("-TERM");
    assert!(master.wait(Duration::from_secs(15)).success());
}

#[test]
fn an_agent_raises_its_own_file_limit_but_not_that_of_its_tasks() {
    let mut cluster = Cluster::open();
    cluster.agents[0].signal("-KILL");
    cluster.agents[0].wait(SOON);
    let agent = mesos_testkit::agent_command(cluster.port, cluster.dir.path());
    cluster.agents[0] = Daemon::start(&mut after("ulimit -S -n 777", &agent));
    let mut execute = cluster.execute("limits", "test $(ulimit -S -n) = 777");
    assert!(execute.wait(Duration::from_secs(30)).success(), "{}", execute.output());
    let limits =
        std::fs::read_to_string(format!("/proc/{}/limits", cluster.agents[0].pid())).expect("it runs");
    let files = limits.lines().find_map(|line| line.strip_prefix("Max open files")).expect("its limit");
    let files: Vec<_> = files.split_whitespace().take(2).collect();
    assert_eq!(files[0], files[1], "the agent has the hard limit");
}
