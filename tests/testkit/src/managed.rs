//! Clusters that `mesos init` creates on the loopback interface, and their accounts.

use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use libprocess::Tls;
use mesos_client::HttpClient;
use tempfile::TempDir;

use crate::{CapturedOutput, SOON, capture, free_port, mesos};

/// A master and an agent from `mesos init`. Dropping it stops all its machines and kills their tasks.
pub struct ManagedCluster {
    /// The master's port.
    pub master_port: u16,
    /// The agent's port.
    pub agent_port: u16,
    /// The port of the service and job APIs.
    pub services_port: u16,
    /// The master's `--keys`.
    pub master_keys: PathBuf,
    /// The agent's `--keys`.
    pub agent_keys: PathBuf,
    /// The `--dir`, with the work directories `master` and `agent`, and the logs in `log`.
    pub dir: TempDir,
    admin: Person,
}

/// An account that is signed in, with its own contexts file.
#[derive(Clone)]
pub struct Person {
    /// A token of the account.
    pub token: String,
    config: PathBuf,
}

impl Person {
    /// The `mesos` binary, with this account's context.
    pub fn command(&self) -> Command {
        let mut command = mesos();
        command.env("XDG_CONFIG_HOME", &self.config).env_remove("SUDO_USER");
        // The master chooses the users.
        command.env_remove("MESOS_USER").env_remove("MESOS_SERVICES_USER");
        command
    }

    /// Runs `mesos ARGS` until it exits.
    #[track_caller]
    pub fn run(&self, args: &[&str]) -> CapturedOutput {
        capture(self.command().args(args))
    }

    /// Like `run`, but panics on failure. Returns the trimmed stdout.
    #[track_caller]
    pub fn ok(&self, args: &[&str]) -> String {
        let output = self.run(args);
        assert_eq!(output.code, Some(0), "mesos {args:?}: {output:?}");
        output.stdout.trim().to_owned()
    }
}

/// The flags for a machine whose agent has 4 CPUs and 2 GB of memory.
fn machine_flags(dir: &Path, agent_port: u16) -> [String; 5] {
    [
        format!("--dir={}", dir.display()),
        "--ip=127.0.0.1".to_owned(),
        format!("--agent_port={agent_port}"),
        "--agent_flag=resources=cpus:4;mem:2048;disk:1024;ports:[31000-31100]".to_owned(),
        "--agent_flag=registration_backoff_factor=100ms".to_owned(),
    ]
}

impl ManagedCluster {
    /// Returns once the agent is registered.
    pub fn start() -> ManagedCluster {
        ManagedCluster::start_with(&[])
    }

    /// Like `start`, with more flags for `mesos init`, such as `--agent_flag=attributes=rack:r1`.
    pub fn start_with(flags: &[&str]) -> ManagedCluster {
        let dir = tempfile::tempdir().expect("a directory");
        fs::set_permissions(dir.path(), fs::Permissions::from_mode(0o755)).expect("tasks can enter it");
        let mut cluster = ManagedCluster {
            master_port: free_port(),
            agent_port: free_port(),
            services_port: free_port(),
            master_keys: dir.path().join("master-keys"),
            agent_keys: dir.path().join("agent-keys"),
            admin: Person { token: String::new(), config: dir.path().join("people/admin") },
            dir,
        };
        let mut init = cluster.admin.command();
        init.arg("init").args(machine_flags(cluster.dir.path(), cluster.agent_port));
        init.args([
            format!("--port={}", cluster.master_port),
            format!("--services_port={}", cluster.services_port),
        ]);
        let output = capture(init.args(flags));
        assert_eq!(output.code, Some(0), "mesos init: {output:?}");
        cluster.admin.token = cluster.admin.ok(&["accounts", "token", "admin"]);
        cluster
    }

    /// The cluster admin that `mesos init` signed in.
    pub fn admin(&self) -> Person {
        self.admin.clone()
    }

    /// Adds a team with its own UID. Only an agent that is root can run the team's tasks.
    #[track_caller]
    pub fn add_team(&self, name: &str) {
        self.admin.ok(&["teams", "add", name]);
    }

    /// Adds an account to `team` as a `viewer`, `member` or `admin`, and signs it in.
    #[track_caller]
    pub fn add_person(&self, name: &str, team: &str, level: &str) -> Person {
        self.admin.ok(&["accounts", "add", name, "--team", team, "--level", level]);
        let token = self.admin.ok(&["accounts", "token", name]);
        let file = tempfile::NamedTempFile::new().expect("a file");
        fs::write(file.path(), &token).expect("the token is written");
        let person = Person { token, config: self.dir.path().join("people").join(name) };
        person.ok(&[
            "login",
            &format!("127.0.0.1:{}", self.master_port),
            &format!("--ca={}", self.master_keys.join("authority.crt").display()),
            &format!("--token_file={}", file.path().display()),
        ]);
        person
    }

    /// The `--dir` of the machine `name` of [`join`](Self::join).
    pub fn machine(&self, name: &str) -> PathBuf {
        self.dir.path().join("machines").join(name)
    }

    /// Runs `mesos join ARGS` for another machine, with its agent on a free port. `args` may have another `--ip`.
    #[track_caller]
    pub fn join(&self, name: &str, args: &[&str]) -> CapturedOutput {
        let mut flags = machine_flags(&self.machine(name), free_port()).to_vec();
        if args.iter().any(|arg| arg.starts_with("--ip=")) {
            flags.retain(|flag| !flag.starts_with("--ip="));
        }
        capture(mesos().arg("join").args(flags).args(args))
    }

    /// Sends a JSON request over TLS, without a client certificate. Returns the status and body.
    #[track_caller]
    pub fn request(
        &self,
        port: u16,
        method: &str,
        path: &str,
        token: Option<&str>,
        body: &str,
    ) -> (u16, String) {
        let tls = Tls::anonymous(Some(self.master_keys.join("authority.crt")));
        let mut client = HttpClient::new().with_tls(&tls).expect("the CA certificate is valid");
        if let Some(token) = token {
            client = client.with_authorization(format!("Bearer {token}"));
        }
        let address = SocketAddr::from(([127, 0, 0, 1], port)).into();
        let mut connection = client.connect(&address, SOON).expect("the daemon listens");
        let headers = [("Content-Type", "application/json"), ("Connection", "close")];
        let response = connection.request(method, path, &headers, body.as_bytes());
        let response = response.and_then(|response| response.into_text()).expect("a response");
        (response.status, response.body)
    }
}

impl Drop for ManagedCluster {
    fn drop(&mut self) {
        let machines = fs::read_dir(self.dir.path().join("machines")).into_iter().flatten().flatten();
        for dir in machines.map(|entry| entry.path()).chain([self.dir.path().to_owned()]) {
            // SIGUSR1 also kills the tasks.
            stop(&dir, "agent", "-USR1");
            stop(&dir, "master", "-KILL");
            // An agent that a test has killed leaves its tasks, and the firewall rule for its port.
            let work_dir = format!("--work_dir={}", dir.join("agent").display());
            let _ = mesos().args(["agent", "--master=127.0.0.1:1", "--recover=cleanup", &work_dir]).output();
        }
    }
}

/// Signals a daemon and waits for it to exit. Prints the end of its log if the test has failed. Never panics.
fn stop(dir: &Path, daemon: &str, signal: &str) {
    if std::thread::panicking()
        && let Ok(log) = fs::read_to_string(dir.join(format!("log/{daemon}/mesos-{daemon}.log")))
    {
        let lines: Vec<_> = log.lines().collect();
        eprintln!(
            "--- {daemon} in {}\n{}",
            dir.display(),
            lines[lines.len().saturating_sub(20)..].join("\n")
        );
    }
    let Ok(pid) = fs::read_to_string(dir.join(format!("{daemon}.pid"))) else { return };
    let command_line = format!("/proc/{}/cmdline", pid.trim());
    let is_running =
        || fs::read_to_string(&command_line).is_ok_and(|it| it.contains(&*dir.to_string_lossy()));
    if is_running() {
        let _ = Command::new("kill").args([signal, pid.trim()]).status();
    }
    let start = Instant::now();
    while is_running() && start.elapsed() < SOON {
        std::thread::sleep(Duration::from_millis(10));
    }
}
