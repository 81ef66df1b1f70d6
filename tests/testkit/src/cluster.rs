//! Starts real daemons for tests, and waits for their states.
#![allow(dead_code)] // Each test binary uses a part of this module.
#![allow(clippy::disallowed_methods, reason = "a test waits with a deadline")]

use std::fmt::Debug;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

/// The longest wait for a state.
pub(crate) const SOON: Duration = Duration::from_secs(60);

/// The `mesos` binary.
pub(crate) fn mesos() -> Command {
    program(Path::new(env!("CARGO_BIN_EXE_mesos")))
}

/// A program with the same flags.
pub(crate) fn program(path: &Path) -> Command {
    let mut command = Command::new(path);
    for (name, _) in std::env::vars().filter(|(name, _)| name.to_ascii_uppercase().starts_with("MESOS_")) {
        command.env_remove(name);
    }
    command
}

/// A process that is killed on drop.
pub(crate) struct Daemon(Child);

impl Daemon {
    pub(crate) fn start(command: &mut Command) -> Daemon {
        Daemon(command.stdin(Stdio::null()).spawn().expect("started"))
    }

    pub(crate) fn pid(&self) -> u32 {
        self.0.id()
    }

    pub(crate) fn signal(&self, signal: &str) {
        let status = Command::new("kill").args([signal, &self.pid().to_string()]).status();
        assert!(status.expect("kill runs").success(), "could not send {signal} to {}", self.pid());
    }

    /// Waits for the end of the process.
    pub(crate) fn wait(&mut self, timeout: Duration) -> ExitStatus {
        let mut status = None;
        eventually(timeout, "a process ends", || {
            status = self.0.try_wait().expect("a child can be waited for");
            status.is_some()
        });
        status.expect("it has ended")
    }

    pub(crate) fn is_running(&mut self) -> bool {
        self.0.try_wait().expect("a child can be waited for").is_none()
    }

    /// Its whole standard output.
    pub(crate) fn output(&mut self) -> String {
        let mut text = String::new();
        if let Some(stdout) = self.0.stdout.as_mut() {
            stdout.read_to_string(&mut text).expect("text");
        }
        text
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Waits until `is_true`. Fails with `what` after `timeout`.
pub(crate) fn eventually(timeout: Duration, what: &str, mut is_true: impl FnMut() -> bool) {
    let deadline = Instant::now() + timeout;
    while !is_true() {
        assert!(Instant::now() < deadline, "not within {timeout:?}: {what}");
        std::thread::sleep(Duration::from_millis(10));
    }
}

/// Waits until `look` gives `wanted`. Fails with `what` and the last value after `timeout`.
#[track_caller]
pub(crate) fn eventually_is<T: PartialEq + Debug>(
    timeout: Duration,
    what: &str,
    wanted: T,
    mut look: impl FnMut() -> T,
) {
    let deadline = Instant::now() + timeout;
    loop {
        let seen = look();
        if seen == wanted {
            return;
        }
        assert!(Instant::now() < deadline, "not within {timeout:?}: {what}: {seen:?} is not {wanted:?}");
        std::thread::sleep(Duration::from_millis(10));
    }
}

/// A free port. It is below the range from which the kernel takes ports for connections.
pub(crate) fn free_port() -> u16 {
    static N_GIVEN: AtomicU32 = AtomicU32::new(0);
    const FIRST: u32 = 17_000;
    // Tasks get the ports from 29,000 on.
    const N: u32 = 12_000;
    // Each test process starts at another port.
    let first = std::process::id().wrapping_mul(97);
    loop {
        let nth = first.wrapping_add(N_GIVEN.fetch_add(1, Ordering::Relaxed));
        let port = u16::try_from(FIRST + nth % N).expect("a port");
        if TcpListener::bind(("127.0.0.1", port)).is_ok() {
            return port;
        }
    }
}

/// Status and body of `GET path`. `None` without an answer.
pub(crate) fn get(port: u16, path: &str) -> Option<(u16, String)> {
    request(port, "GET", path, &[], b"")
}

/// Status and body of `POST path`. `None` without an answer. A chunked body includes the sizes of the chunks.
pub(crate) fn post(port: u16, path: &str, headers: &[(&str, &str)], body: &[u8]) -> Option<(u16, String)> {
    request(port, "POST", path, headers, body)
}

pub(crate) fn request(
    port: u16,
    method: &str,
    path: &str,
    headers: &[(&str, &str)],
    body: &[u8],
) -> Option<(u16, String)> {
    let address = SocketAddr::from(([127, 0, 0, 1], port));
    let mut stream = TcpStream::connect_timeout(&address, Duration::from_secs(2)).ok()?;
    stream.set_read_timeout(Some(Duration::from_secs(10))).ok()?;
    let headers: String = headers.iter().map(|(name, value)| format!("{name}: {value}\r\n")).collect();
    let host = if headers.contains("Host: ") { "" } else { "Host: localhost\r\n" };
    let length = body.len();
    let head = format!(
        "{method} {path} HTTP/1.1\r\n{host}Connection: close\r\n{headers}Content-Length: {length}\r\n\r\n"
    );
    stream.write_all(head.as_bytes()).ok()?;
    // A server that refuses a request may answer before it has read the body.
    let _ = stream.write_all(body);
    let mut answer = String::new();
    stream.read_to_string(&mut answer).ok()?;
    let (head, body) = answer.split_once("\r\n\r\n")?;
    let status = head.split(' ').nth(1)?.parse().ok()?;
    Some((status, body.to_owned()))
}

/// The JSON answer to `GET path`. Null without one.
pub(crate) fn get_json(port: u16, path: &str) -> serde_json::Value {
    let body = get(port, path).filter(|(status, _)| *status == 200).map(|(_, body)| body);
    body.and_then(|body| serde_json::from_str(&body).ok()).unwrap_or_default()
}

/// The processes with `marker` on their command line.
pub(crate) fn processes_with(marker: &str) -> Vec<u32> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir("/proc").expect("/proc").flatten() {
        let Some(pid) = entry.file_name().to_str().and_then(|name| name.parse::<u32>().ok()) else {
            continue;
        };
        let line = std::fs::read(entry.path().join("cmdline")).unwrap_or_default();
        let line = String::from_utf8_lossy(&line).replace('\0', " ");
        if line.contains(marker) && pid != std::process::id() {
            found.push(pid);
        }
    }
    found
}

/// A master and an agent as processes of their own.
pub(crate) struct Cluster {
    pub(crate) port: u16,
    pub(crate) master: Daemon,
    pub(crate) agent: Daemon,
    pub(crate) dir: tempfile::TempDir,
}

impl Cluster {
    /// Starts both, and waits until the agent is registered. The master takes silent agents for lost after 4 s.
    pub(crate) fn start() -> Cluster {
        Cluster::start_in(tempfile::tempdir().expect("a directory"))
    }

    pub(crate) fn start_in(dir: tempfile::TempDir) -> Cluster {
        let port = free_port();
        let master = master(port, dir.path());
        let agent = agent(port, dir.path());
        let cluster = Cluster { port, master, agent, dir };
        cluster.wait_for_agents(1);
        // An agent that has not heard the answer yet could not unregister.
        let agent = get_json(port, "/slaves")["slaves"][0]["port"].as_u64().expect("a port") as u16;
        eventually(SOON, "the agent knows it", || {
            get_json(agent, "/metrics/snapshot")["slave/registered"] == 1.0
        });
        cluster
    }

    pub(crate) fn wait_for_agents(&self, n: u64) {
        eventually(SOON, "agents are registered", || {
            get_json(self.port, "/state")["activated_slaves"].as_u64() == Some(n)
        });
    }

    pub(crate) fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    /// Starts `mesos execute` with a shell command. All that it says is its output.
    pub(crate) fn execute(&self, name: &str, command: &str) -> Daemon {
        let (master, name, command) = (
            format!("--master={}", self.address()),
            format!("--name={name}"),
            format!("--command={command}"),
        );
        let mut execute = mesos();
        execute.args(["execute", &master, &name, &command]);
        Daemon::start(after("exec 2>&1", &execute).stdout(Stdio::piped()))
    }
}

/// Ends the tasks, too. They would outlive the agent.
impl Drop for Cluster {
    fn drop(&mut self) {
        if self.agent.is_running() {
            self.agent.signal("-USR1");
            eventually(SOON, "the agent ends", || !self.agent.is_running());
        }
    }
}

/// `mesos local` with several agents.
pub(crate) struct Local {
    pub(crate) port: u16,
    daemon: Daemon,
}

impl Local {
    pub(crate) fn start(flags: &[&str]) -> Local {
        let port = free_port();
        let mut command = mesos();
        command.args(["local", "--logging_level=ERROR", &format!("--port={port}")]).args(flags);
        let daemon = Daemon::start(command.stdout(Stdio::null()));
        let n =
            flags.iter().find_map(|flag| flag.strip_prefix("--agents=")?.parse::<u64>().ok()).unwrap_or(1);
        eventually(SOON, "its agents are registered", || {
            get_json(port, "/state")["activated_slaves"].as_u64() == Some(n)
        });
        Local { port, daemon }
    }
}

/// Ends the tasks, too.
impl Drop for Local {
    fn drop(&mut self) {
        if self.daemon.is_running() {
            self.daemon.signal("-TERM");
            eventually(SOON, "the cluster ends", || !self.daemon.is_running());
        }
    }
}

pub(crate) fn master(port: u16, dir: &Path) -> Daemon {
    Daemon::start(&mut master_command(port, dir))
}

pub(crate) fn master_command(port: u16, dir: &Path) -> Command {
    let mut command = pinging_master(port, dir);
    command.arg("--max_agent_ping_timeouts=4");
    command
}

/// A master that waits a minute for a silent agent.
pub(crate) fn patient_master(port: u16, dir: &Path) -> Daemon {
    Daemon::start(pinging_master(port, dir).arg("--max_agent_ping_timeouts=60"))
}

fn pinging_master(port: u16, dir: &Path) -> Command {
    let mut command = mesos();
    command.args([
        "master",
        "--ip=127.0.0.1",
        &format!("--port={port}"),
        &format!("--work_dir={}", dir.join("master").display()),
        "--agent_ping_timeout=1secs",
        "--logging_level=WARNING",
    ]);
    command
}

pub(crate) fn agent(master_port: u16, dir: &Path) -> Daemon {
    Daemon::start(&mut agent_command(master_port, dir))
}

pub(crate) fn agent_command(master_port: u16, dir: &Path) -> Command {
    agent_command_at(free_port(), master_port, dir)
}

pub(crate) fn agent_command_at(port: u16, master_port: u16, dir: &Path) -> Command {
    let mut command = mesos();
    command.args([
        "agent",
        &format!("--port={port}"),
        &format!("--master=127.0.0.1:{master_port}"),
        &format!("--work_dir={}", dir.join("agent").display()),
        "--resources=cpus:4;mem:2048;disk:1024;ports:[31000-31100]",
        "--registration_backoff_factor=100ms",
        "--logging_level=WARNING",
    ]);
    // A flag in front of it.
    command.env("MESOS_IP", "127.0.0.1");
    command
}

/// The same command, started by a shell that first runs `first`, such as `ulimit -n 100`.
pub(crate) fn after(first: &str, command: &Command) -> Command {
    let mut shell = Command::new("sh");
    shell
        .args(["-c", &format!("{first}; exec \"$@\""), "sh"])
        .arg(command.get_program())
        .args(command.get_args());
    shell
}
