//! Starts real daemons for tests, and polls their state.

use std::io::Read;
use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use crate::{SOON, eventually, eventually_is, eventually_ok, eventually_some};

/// The `mesos` binary.
pub fn mesos() -> Command {
    program(&binary())
}

/// The path of the `mesos` binary. Cargo puts it next to the `deps` directory that holds the test executable.
pub fn binary() -> std::path::PathBuf {
    let test = std::env::current_exe().expect("the path of the test executable");
    test.ancestors().nth(2).expect("the test executable is in `deps`").join("mesos")
}

/// Like `mesos`, for another binary that takes the same flags.
pub fn program(path: &Path) -> Command {
    let mut command = Command::new(path);
    for (name, _) in std::env::vars().filter(|(name, _)| name.to_ascii_uppercase().starts_with("MESOS_")) {
        command.env_remove(name);
    }
    crate::defaults::apply(&mut command);
    command
}

/// The exit code and output of a process. Invalid UTF-8 is replaced.
#[derive(Debug)]
pub struct CapturedOutput {
    /// The exit code, or `None` if a signal killed the process.
    pub code: Option<i32>,
    /// Everything written to stdout.
    pub stdout: String,
    /// Everything written to stderr.
    pub stderr: String,
}

impl CapturedOutput {
    /// Returns the exit code, stdout and stderr.
    pub fn into_parts(self) -> (Option<i32>, String, String) {
        (self.code, self.stdout, self.stderr)
    }

    /// Returns the exit code, and stdout followed by stderr.
    pub fn into_combined(self) -> (Option<i32>, String) {
        (self.code, self.stdout + &self.stderr)
    }

    /// Like `into_combined`, without trailing whitespace, and with -1 as the code of a killed process.
    pub fn into_trimmed(self) -> (i32, String) {
        let (code, text) = self.into_combined();
        (code.unwrap_or(-1), text.trim_end().to_owned())
    }
}

/// Runs `command` until it exits, and captures its output.
#[track_caller]
pub fn capture(command: &mut Command) -> CapturedOutput {
    let output = command.output().expect("the command starts");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    CapturedOutput { code: output.status.code(), stdout: text(&output.stdout), stderr: text(&output.stderr) }
}

/// Sends a signal, written as for kill(1), such as `-TERM`. Panics if the process does not exist.
#[track_caller]
pub fn signal(pid: u32, name: &str) {
    let status = Command::new("kill").args([name, &pid.to_string()]).status();
    assert!(status.expect("kill runs").success(), "could not send {name} to {pid}");
}

/// A process that is killed on drop.
pub struct Daemon(Child);

impl Daemon {
    /// Spawns `command` with stdin redirected from `/dev/null`.
    pub fn start(command: &mut Command) -> Daemon {
        Daemon(command.stdin(Stdio::null()).spawn().expect("started"))
    }

    /// Returns the process ID.
    pub fn pid(&self) -> u32 {
        self.0.id()
    }

    /// Sends a signal, written as for kill(1), such as `-TERM`.
    pub fn signal(&self, name: &str) {
        signal(self.pid(), name);
    }

    /// Waits for the process to exit.
    #[track_caller]
    pub fn wait(&mut self, timeout: Duration) -> ExitStatus {
        eventually_some(timeout, "a process exits", || self.0.try_wait().expect("a child can be waited for"))
    }

    /// Returns whether the process is still running. Reaps the process if it has exited.
    pub fn is_running(&mut self) -> bool {
        self.0.try_wait().expect("a child can be waited for").is_none()
    }

    /// Reads the process's stdout to EOF.
    pub fn output(&mut self) -> String {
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

/// Returns a free port below the kernel's ephemeral range.
pub fn free_port() -> u16 {
    static N_GIVEN: AtomicU32 = AtomicU32::new(0);
    const FIRST: u32 = 17_000;
    // Ports from 29,000 up are for tasks.
    const N: u32 = 12_000;
    // Each test process starts at a different port.
    let first = std::process::id().wrapping_mul(97);
    loop {
        let nth = first.wrapping_add(N_GIVEN.fetch_add(1, Ordering::Relaxed));
        let port = u16::try_from(FIRST + nth % N).expect("a port");
        if let Ok(probe) = TcpListener::bind(("127.0.0.1", port)) {
            // A child that another thread has forked keeps a copy of the socket until it execs. Closing would leave that copy
            // listening, whereas shutdown(2) affects all copies.
            let _ = std::net::TcpStream::from(std::os::fd::OwnedFd::from(probe))
                .shutdown(std::net::Shutdown::Both);
            return port;
        }
    }
}

/// Returns the status and body of `GET path`, or `None` without a response.
pub fn get(port: u16, path: &str) -> Option<(u16, String)> {
    request(port, "GET", path, &[], b"")
}

/// Returns the status and body of `POST path`, or `None` without a response.
pub fn post(port: u16, path: &str, headers: &[(&str, &str)], body: &[u8]) -> Option<(u16, String)> {
    request(port, "POST", path, headers, body)
}

/// Sends one HTTP request to a loopback port on a new connection. Returns the status and body, or `None`
/// without a response. `Host` defaults to `localhost`.
pub fn request(
    port: u16,
    method: &str,
    path: &str,
    headers: &[(&str, &str)],
    body: &[u8],
) -> Option<(u16, String)> {
    let address = SocketAddr::from(([127, 0, 0, 1], port)).into();
    let mut connection = mesos_client::HttpClient::new().connect(&address, Duration::from_secs(10)).ok()?;
    let host = headers.iter().all(|(name, _)| *name != "Host").then_some(("Host", "localhost"));
    let headers: Vec<_> = headers.iter().copied().chain(host).chain([("Connection", "close")]).collect();
    let response = connection.request(method, path, &headers, body).ok()?.into_text().ok()?;
    Some((response.status, response.body))
}

/// Returns the JSON response to `GET path`, or null on failure.
pub fn get_json(port: u16, path: &str) -> serde_json::Value {
    let body = get(port, path).filter(|(status, _)| *status == 200).map(|(_, body)| body);
    body.and_then(|body| serde_json::from_str(&body).ok()).unwrap_or_default()
}

/// The processes with `marker` on their command line.
pub fn processes_with(marker: &str) -> Vec<u32> {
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

/// Returns a `sleep` command of more than an hour that differs on every call and in every test process, for
/// use as a marker with [`processes_with`] and [`sleepers`].
pub fn unique_sleep() -> String {
    static N_GIVEN: AtomicU32 = AtomicU32::new(0);
    // The PID has a fixed width, so that no marker is a prefix of another.
    format!("sleep {}.{:07}", 5000 + N_GIVEN.fetch_add(1, Ordering::Relaxed), std::process::id())
}

/// Returns the PIDs of the `sleep` processes that run `command`, excluding shells and executors that have it
/// on their command line.
pub fn sleepers(command: &str) -> Vec<u32> {
    let mut found = processes_with(command);
    found.retain(|pid| {
        std::fs::read_to_string(format!("/proc/{pid}/comm")).is_ok_and(|comm| comm.trim() == "sleep")
    });
    found
}

/// Waits until the master on `port` leads and serves `/state`. `/health` responds earlier.
#[track_caller]
pub fn wait_for_master(port: u16) {
    eventually_is(SOON, "the master serves `/state`", Some(200), || {
        get(port, "/state").map(|(status, _)| status)
    });
}

/// Runs `mesos status` against `masters`, an [`address_list`], until its output satisfies `is_expected`.
#[track_caller]
fn wait_for_status(masters: &str, what: &str, is_expected: impl Fn(&CapturedOutput) -> bool) -> String {
    eventually_ok(SOON, what, || {
        let output = capture(mesos().arg("status").env("MESOS_MASTER", masters));
        if is_expected(&output) {
            return Ok(output.stdout);
        }
        // Each poll starts a process.
        std::thread::sleep(Duration::from_millis(200));
        Err(format!("{output:?}"))
    })
}

/// Waits until `mesos status` exits with 8 and prints `text`. Returns its output.
#[track_caller]
pub fn wait_for_problem(masters: &str, text: &str) -> String {
    let what = format!("`mesos status` reports {text:?}");
    wait_for_status(masters, &what, |output| output.code == Some(8) && output.stdout.contains(text))
}

/// Waits until `mesos status` exits with 0.
#[track_caller]
pub fn wait_for_no_problems(masters: &str) {
    wait_for_status(masters, "`mesos status` reports no problems", |output| output.code == Some(0));
}

/// Formats loopback ports as the value of `--masters` or `--master`.
pub fn address_list(ports: &[u16]) -> String {
    ports.iter().map(|port| format!("127.0.0.1:{port}")).collect::<Vec<_>>().join(",")
}

/// Returns the command for one member of the Raft group `masters`, an [`address_list`].
pub fn group_master_command(port: u16, masters: &str, work_dir: &Path) -> Command {
    let mut command = mesos();
    command.args([
        "master",
        "--ip=127.0.0.1",
        &format!("--port={port}"),
        &format!("--masters={masters}"),
        &format!("--work_dir={}", work_dir.display()),
    ]);
    command
}

/// A master and an agent as separate processes.
pub struct Cluster {
    /// The master's port.
    pub port: u16,
    /// The master process. A test may replace it to restart the master.
    pub master: Daemon,
    /// The agent process. A test may replace it to restart the agent.
    pub agent: Daemon,
    /// Contains the work directories `master` and `agent`.
    pub dir: tempfile::TempDir,
}

impl Cluster {
    /// Starts both and waits until the agent is registered. The master times out unresponsive agents after 4
    /// s.
    pub fn start() -> Cluster {
        Cluster::start_in(crate::shared_dir())
    }

    /// Like `start`, with the work directories in `dir`.
    pub fn start_in(dir: tempfile::TempDir) -> Cluster {
        let port = free_port();
        let master = master(port, dir.path());
        let agent = agent(port, dir.path());
        let cluster = Cluster { port, master, agent, dir };
        cluster.wait_for_agents(1);
        // An agent cannot unregister until it has received the registration reply.
        let agent = get_json(port, "/slaves")["slaves"][0]["port"].as_u64().expect("a port") as u16;
        eventually(SOON, "the agent knows it", || {
            get_json(agent, "/metrics/snapshot")["slave/registered"] == 1.0
        });
        cluster
    }

    /// Waits until the master has exactly `n` active agents.
    #[track_caller]
    pub fn wait_for_agents(&self, n: u64) {
        eventually_is(SOON, "agents are registered", Some(n as f64), || {
            get_json(self.port, "/state")["activated_slaves"].as_f64()
        });
    }

    /// Returns the master's address as `IP:PORT`.
    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    /// Runs `mesos ARGS` against this cluster until it exits.
    #[track_caller]
    pub fn run(&self, args: &[&str]) -> CapturedOutput {
        capture(mesos().args(args).env("MESOS_MASTER", self.address()))
    }

    /// Starts `mesos execute` with a shell command. Its stderr is merged into stdout.
    pub fn execute(&self, name: &str, command: &str) -> Daemon {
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

/// Also kills the tasks, which would outlive the agent.
impl Drop for Cluster {
    fn drop(&mut self) {
        if self.agent.is_running() {
            self.agent.signal("-USR1");
            eventually(SOON, "the agent ends", || !self.agent.is_running());
        }
    }
}

/// `mesos local` with several agents.
pub struct Local {
    /// The master's port.
    pub port: u16,
    daemon: Daemon,
}

impl Local {
    /// Starts `mesos local` with additional flags, and waits until all its agents are registered.
    pub fn start(flags: &[&str]) -> Local {
        let port = free_port();
        let mut command = mesos();
        command.args(["local", "--logging_level=ERROR", &format!("--port={port}")]).args(flags);
        let daemon = Daemon::start(command.stdout(Stdio::null()));
        let n =
            flags.iter().find_map(|flag| flag.strip_prefix("--agents=")?.parse::<u64>().ok()).unwrap_or(1);
        eventually(SOON, "its agents are registered", || {
            get_json(port, "/state")["activated_slaves"] == n as f64
        });
        Local { port, daemon }
    }
}

/// Also kills the tasks.
impl Drop for Local {
    fn drop(&mut self) {
        if self.daemon.is_running() {
            self.daemon.signal("-TERM");
            eventually(SOON, "the cluster ends", || !self.daemon.is_running());
        }
    }
}

/// Starts [`master_command`]. Does not wait for the master to serve.
pub fn master(port: u16, dir: &Path) -> Daemon {
    Daemon::start(&mut master_command(port, dir))
}

/// Returns the command for a master with its work directory in `dir/master`. The master times out an
/// unresponsive agent after 4 s.
pub fn master_command(port: u16, dir: &Path) -> Command {
    let mut command = pinging_master(port, dir);
    command.arg("--max_agent_ping_timeouts=4");
    command
}

/// Starts a master that times out an unresponsive agent only after a minute.
pub fn master_with_long_agent_timeout(port: u16, dir: &Path) -> Daemon {
    Daemon::start(pinging_master(port, dir).arg("--max_agent_ping_timeouts=60"))
}

/// Returns the command for a master that pings its agents every second.
pub fn pinging_master(port: u16, dir: &Path) -> Command {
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

/// Starts [`agent_command`]. Does not wait for the agent to register.
pub fn agent(master_port: u16, dir: &Path) -> Daemon {
    Daemon::start(&mut agent_command(master_port, dir))
}

/// Like [`agent_command_at`], on a free port.
pub fn agent_command(master_port: u16, dir: &Path) -> Command {
    agent_command_at(free_port(), master_port, dir)
}

/// Returns the command for an agent with 4 CPUs and 2 GB of memory, and its work directory in `dir/agent`.
pub fn agent_command_at(port: u16, master_port: u16, dir: &Path) -> Command {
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
    // Set in the environment, so that an `--ip` flag can override it.
    command.env("MESOS_IP", "127.0.0.1");
    command
}

/// Wraps a command in a shell that runs `first` beforehand, such as `ulimit -n 100`.
pub fn after(first: &str, command: &Command) -> Command {
    let mut shell = Command::new("sh");
    shell
        .args(["-c", &format!("{first}; exec \"$@\""), "sh"])
        .arg(command.get_program())
        .args(command.get_args())
        .envs(command.get_envs().filter_map(|(name, value)| Some((name, value?))));
    shell
}
