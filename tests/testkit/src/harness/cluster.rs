//! Masters and agents as separate processes.

use std::fs;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use libprocess::Tls;
use mesos_client::HttpClient;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;
use tempfile::TempDir;

use super::builder::detached;
use super::commands::with_deadline;
use crate::{
    CapturedOutput, ClusterBuilder, Daemon, Machine, Network, Person, Role, SHORT_AGENT_TIMEOUT, SOON,
    TestImage, after, capture, eventually, eventually_is, eventually_some, get_json, mesos, output_of,
    processes_in,
};

/// A running cluster. Dropping it stops all its daemons and kills their tasks.
///
/// ```no_run
/// let cluster = mesos_testkit::Cluster::start();
/// cluster.ok(&["run", "web", "--image", cluster.image(), "--", "sleep", "1000"]);
/// ```
pub struct Cluster {
    /// The port of the first machine's master.
    pub port: u16,
    /// The port of the first machine's agent.
    pub agent_port: u16,
    /// The port of the first machine's services API.
    pub services_port: u16,
    /// The agent of each machine. A test may replace it.
    pub agents: Vec<Daemon>,
    /// The master of each machine that has one. A test may replace it.
    pub masters: Vec<Daemon>,
    /// The machines with a master, and then the workers.
    pub machines: Vec<Machine>,
    pub(super) network: Option<Network>,
    pub(super) admin: Option<Person>,
    pub(super) member: OnceLock<Person>,
    /// Signs in as the admin.
    pub(super) http: HttpClient,
    /// Has the directories of the machines in `machines`. On the loopback interface, it is itself that of the first machine.
    pub dir: TempDir,
}

impl Cluster {
    /// Starts what a user gets: a machine from `mesos init`. [`run`](Self::run) acts as a member who is not an admin.
    pub fn start() -> Cluster {
        Cluster::builder().start()
    }

    /// Starts a master and an agent of an [open](ClusterBuilder::open) cluster. The master times out a silent agent after 4 s.
    pub fn open() -> Cluster {
        Cluster::open_in(crate::shared_dir())
    }

    /// Like `open`, with the work directories in `dir`.
    pub fn open_in(dir: TempDir) -> Cluster {
        let cluster = Cluster::builder().open().master_flags(&SHORT_AGENT_TIMEOUT).dir(dir).start();
        // An agent cannot unregister until it has received the registration reply.
        eventually(SOON, "the agent knows that it is registered", || {
            get_json(cluster.agent_port, "/metrics/snapshot")["slave/registered"] == 1.0
        });
        cluster
    }

    /// Describes a cluster with more machines, or with other flags.
    pub fn builder() -> ClusterBuilder {
        ClusterBuilder::new()
    }

    /// The [`Network`] that the machines are on.
    #[track_caller]
    pub fn network(&self) -> &Network {
        self.network.as_ref().expect("the cluster is on a network")
    }

    /// Returns the masters as the value of `--master`.
    pub fn address(&self) -> String {
        Vec::from_iter(self.machines[..self.masters.len()].iter().map(Machine::master)).join(",")
    }

    /// Returns the command for a daemon of machine `n`.
    pub fn daemon_command(&self, n: usize, role: Role) -> Command {
        self.machines[n].daemon_command(role, &self.address())
    }

    /// Starts the master of machine `n`, and kills it first if it runs. Does not wait for it to serve.
    pub fn start_master(&mut self, n: usize) {
        self.masters[n] = Daemon::default();
        self.masters[n] = self.machines[n].spawn(&mut self.daemon_command(n, Role::Master));
    }

    /// Starts the agent of machine `n`, and kills it first if it runs. Does not wait for it to register.
    pub fn start_agent(&mut self, n: usize) {
        self.agents[n] = Daemon::default();
        self.agents[n] = self.machines[n].spawn(&mut self.daemon_command(n, Role::Agent));
    }

    /// Returns the machine whose master serves requests now.
    pub fn find_leader(&self) -> Option<usize> {
        let serves = |n: &usize| self.json(*n, "/weights").is_array();
        (0..self.masters.len()).find(serves)
    }

    /// Waits until a master serves requests, and returns its machine. On a busy host, another may lead a moment later.
    #[track_caller]
    pub fn leader(&self) -> usize {
        eventually_some(SOON, "a master leads", || self.find_leader())
    }

    /// Waits until the leader has exactly `n` active agents.
    #[track_caller]
    pub fn wait_for_agents(&self, n: usize) {
        eventually_is(SOON, "agents are registered", Some(n as f64), || {
            self.get("/state")["activated_slaves"].as_f64()
        });
    }

    /// Returns the JSON response to an admin's `GET path`, or null unless it is 200. Asks from machine `n` itself, so a
    /// partition does not get in the way.
    pub fn json(&self, n: usize, path: &str) -> Value {
        let response = self.ask(n, path).filter(|response| response.status == 200);
        response.and_then(|response| serde_json::from_str(&response.body).ok()).unwrap_or_default()
    }

    /// Like `json`, with the whole response, or `None` if there is none.
    pub fn ask(&self, n: usize, path: &str) -> Option<mesos_client::Response> {
        if !self.masters[n].can_respond() {
            return None;
        }
        let (machine, http) = (&self.machines[n], &self.http);
        machine.enter(|| {
            let mut connection = http.connect(&machine.address(Role::Master).into(), SOON).ok()?;
            connection.request("GET", path, &[("Connection", "close")], b"").ok()?.into_text().ok()
        })
    }

    /// Like `json`, for a path that only the leader serves.
    pub fn get(&self, path: &str) -> Value {
        (0..self.masters.len()).map(|n| self.json(n, path)).find(|it| !it.is_null()).unwrap_or_default()
    }

    /// Returns a client that trusts the CA of `mesos init`, and has no certificate.
    pub fn client(&self, token: Option<&str>) -> HttpClient {
        let tls = Tls::anonymous(Some(self.master_keys().join("authority.crt")));
        let client = HttpClient::new().with_tls(&tls).expect("the CA certificate is valid");
        match token {
            Some(token) => client.with_authorization(format!("Bearer {token}")),
            None => client,
        }
    }

    /// Sends a JSON request with [`client`](Self::client) to a port of the first machine. Returns the status and body.
    #[track_caller]
    pub fn request(
        &self,
        port: u16,
        method: &str,
        path: &str,
        token: Option<&str>,
        body: &str,
    ) -> (u16, String) {
        let address = SocketAddr::from((self.machines[0].ip, port)).into();
        let mut connection = self.client(token).connect(&address, SOON).expect("the daemon listens");
        let headers = [("Content-Type", "application/json"), ("Connection", "close")];
        let response = connection.request(method, path, &headers, body.as_bytes());
        let response = response.and_then(|response| response.into_text()).expect("a response");
        (response.status, response.body)
    }

    /// The `mesos` binary, signed in as the [member](Self::member), or pointed at the masters of an open cluster.
    pub fn command(&self) -> Command {
        if self.admin.is_some() {
            return self.member().command();
        }
        let mut command = mesos();
        command.env("MESOS_MASTER", self.address());
        command
    }

    /// Runs [`command`](Self::command) with `args` until it exits.
    #[track_caller]
    pub fn run(&self, args: &[&str]) -> CapturedOutput {
        capture(self.command().args(args))
    }

    /// Like `run`, but panics on failure. Returns the trimmed stdout.
    #[track_caller]
    pub fn ok(&self, args: &[&str]) -> String {
        output_of(self.command().args(args))
    }

    /// Starts `mesos execute` with a shell command. Its stderr is merged into stdout.
    pub fn execute(&self, name: &str, command: &str) -> Daemon {
        let mut execute = self.command();
        execute.args(["execute", &format!("--name={name}"), &format!("--command={command}")]);
        Daemon::start(after("exec 2>&1", &execute).stdout(Stdio::piped()))
    }

    /// Returns the name of the default [`TestImage`], which the agents from `mesos init` can pull.
    pub fn image(&self) -> &'static str {
        let images = self.dir.path().join("images");
        if fs::create_dir(&images).is_ok() {
            TestImage::default().save(&images.join("test:1.tar"));
        }
        "test:1"
    }

    /// The `--keys` of the first master.
    pub fn master_keys(&self) -> PathBuf {
        self.machines[0].keys(Role::Master)
    }

    /// The `--keys` of the first agent.
    pub fn agent_keys(&self) -> PathBuf {
        self.machines[0].keys(Role::Agent)
    }

    /// The `--dir` of the machine `name` of [`join`](Self::join).
    pub fn machine_dir(&self, name: &str) -> PathBuf {
        self.dir.path().join("machines").join(name)
    }

    /// Runs `mesos join ARGS` for another machine on the loopback interface, for tests of that command. `args` may have
    /// another `--ip`.
    #[track_caller]
    pub fn join(&self, name: &str, args: &[&str]) -> CapturedOutput {
        let (machine, mut join) = (Machine::on_loopback(&self.machine_dir(name)), mesos());
        join.args([
            "join",
            &format!("--dir={}", machine.dir.display()),
            &format!("--agent-port={}", machine.agent_port),
        ]);
        if !args.iter().any(|arg| arg.starts_with("--ip=")) {
            join.arg("--ip=127.0.0.1");
        }
        capture(join.args(machine.agent_flags.arguments("--agent-flag=")).args(args))
    }

    /// Prints the end of each daemon's log file to stderr.
    pub fn print_logs(&self) {
        for path in self.machines_on_disk().iter().flat_map(|it| [it.log(Role::Master), it.log(Role::Agent)])
        {
            if let Ok(log) = fs::read_to_string(&path) {
                let lines: Vec<_> = log.lines().collect();
                eprintln!("--- {}\n{}", path.display(), lines[lines.len().saturating_sub(20)..].join("\n"));
            }
        }
    }

    /// The first machine and all in `machines`, which include those of [`join`](Self::join).
    fn machines_on_disk(&self) -> Vec<Machine> {
        let others = fs::read_dir(self.dir.path().join("machines")).into_iter().flatten().flatten();
        let dirs = others.map(|entry| entry.path()).chain([self.dir.path().to_owned()]);
        dirs.map(|dir| Machine::on_loopback(&dir)).collect()
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        let machines = self.machines_on_disk();
        if std::thread::panicking() {
            self.print_logs();
        }
        if self.network.is_some() {
            return self.machines.iter_mut().for_each(Machine::kill_all);
        }
        // Without an admin, `mesos init` may have failed halfway.
        let managed = Vec::from_iter(
            machines
                .iter()
                .filter(|machine| machine.keys(Role::Agent).exists() || machine.keys(Role::Master).exists()),
        );
        self.agents.extend(managed.iter().map(|machine| detached(machine, Role::Agent)));
        self.masters.extend(managed.iter().map(|machine| detached(machine, Role::Master)));
        let n_stuck = self.agents.iter_mut().map(shut_down).filter(|has_exited| !has_exited).count();
        self.masters.clear();
        // An agent that a test has killed leaves its tasks, and the firewall rule for its port.
        for machine in managed {
            let work_dir = format!("--work_dir={}", machine.dir.join("agent").display());
            let _ = with_deadline(&mut mesos())
                .args(["agent", "--master=127.0.0.1:1", "--recover=cleanup", &work_dir])
                .output();
        }
        for pid in processes_in(self.dir.path()) {
            let _ = kill(Pid::from_raw(pid.cast_signed()), Signal::SIGKILL);
        }
        assert!(n_stuck == 0 || std::thread::panicking(), "{n_stuck} agents did not exit on SIGUSR1");
    }
}

/// Makes an agent kill its tasks and exit. Returns false if it has not. Never panics.
fn shut_down(agent: &mut Daemon) -> bool {
    for signal in [Signal::SIGUSR1, Signal::SIGCONT] {
        if agent.is_running() {
            agent.try_signal(signal);
        }
    }
    let start = Instant::now();
    while agent.is_running() && start.elapsed() < SOON {
        std::thread::sleep(Duration::from_millis(5));
    }
    !agent.is_running()
}
