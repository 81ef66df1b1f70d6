//! Unpacks the fixture of a release, and runs the current build on it.
//!
//! The daemons and the CLI get the clock of the fixture from `clock.c`, so nothing expires and no schedule comes due. The directory, the
//! ports and the user differ from those that the release had.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::SystemTime;

use anyhow::ensure;
use libprocess::Tls;
use mesos_client::HttpClient;
use mesos_testkit::{Daemon, SOON, eventually_ok, free_port, output_of, processes_in};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;
use tempfile::TempDir;

/// For how long the machine has been off. Shorter than every lifetime and timeout in the fixture.
const DOWNTIME_SECS: i64 = 5;

/// Returns the folder of each release's fixture.
pub(crate) fn releases() -> Vec<PathBuf> {
    let entries = fs::read_dir(in_tests("")).expect("the folder of the tests");
    let mut folders = Vec::from_iter(entries.map(|entry| entry.expect("an entry").path()));
    folders.retain(|folder| folder.join("files.tar.gz").exists());
    folders.sort();
    assert!(folders.iter().any(|folder| folder.ends_with("1.0.0")), "the fixture of 1.0.0 is missing");
    folders
}

fn in_tests(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/stored").join(name)
}

/// A copy of a release's files, and the daemons that run on it. Dropping it kills them and their tasks.
pub(crate) struct Fixture {
    pub(crate) master_port: u16,
    pub(crate) agent_port: u16,
    daemons: Vec<Daemon>,
    dir: TempDir,
}

impl Fixture {
    pub(crate) fn unpack(release: &Path) -> Fixture {
        let dir = tempfile::tempdir().expect("a directory");
        // Tasks may run as another user.
        fs::set_permissions(dir.path(), fs::Permissions::from_mode(0o755)).expect("its mode is set");
        let mut tar = Command::new("tar");
        tar.args(["--extract", "--gzip", "--no-same-owner", "--same-permissions", "--file"]);
        output_of(tar.arg(release.join("files.tar.gz")).current_dir(&dir));

        let stopped_at = fs::read_to_string(dir.path().join("stopped_at")).expect("a file");
        let restarted_at = stopped_at.trim().parse::<i64>().expect("a number") + DOWNTIME_SECS;
        let now = SystemTime::UNIX_EPOCH.elapsed().expect("a date after 1970").as_secs().cast_signed();
        let offset = format!("-DOFFSET_SECS={}", restarted_at - now);
        let mut cc = Command::new("cc");
        cc.args(["-shared", "-fPIC", &offset, "-o", "clock.so"]);
        output_of(cc.arg(in_tests("clock.c")).current_dir(&dir));

        Fixture { master_port: free_port(), agent_port: free_port(), daemons: Vec::new(), dir }
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    #[track_caller]
    pub(crate) fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap_or_else(|error| panic!("{name}: {error}"))
    }

    pub(crate) fn master(&self) -> String {
        format!("127.0.0.1:{}", self.master_port)
    }

    /// `mesos`, in the directory from which the jobs were submitted, and as the account that has last signed in.
    pub(crate) fn mesos(&self, args: &[&str]) -> Command {
        let mut command = mesos_testkit::mesos();
        command.args(args).current_dir(self.path("project"));
        command.env("LD_PRELOAD", self.path("clock.so")).env("XDG_CONFIG_HOME", self.path("config"));
        command.env_remove("SUDO_USER");
        command
    }

    /// Runs `mesos ARGS`, and panics if it fails. Returns the trimmed stdout.
    #[track_caller]
    pub(crate) fn ok(&self, args: &[&str]) -> String {
        output_of(&mut self.mesos(args))
    }

    /// `mesos login` with these flags.
    pub(crate) fn login(&self, flags: &[&str]) -> Command {
        let mut login = self.mesos(&["login", &self.master(), "--ca=../machine/master-keys/authority.crt"]);
        login.args(flags);
        login
    }

    /// Starts the master, waits until it serves, and signs in as the admin.
    pub(crate) fn start_master(&mut self) {
        let flags = [
            format!("--keys={}", self.path("machine/master-keys").display()),
            format!("--port={}", self.master_port),
            format!("--masters={}", self.master()),
            "--agent_reregister_timeout=1hrs".to_owned(),
            "--hostname=127.0.0.1".to_owned(),
            "--services".to_owned(),
            format!("--services_port={}", free_port()),
        ];
        self.start_daemon("master", &flags);
        eventually_ok(SOON, "the master serves", || self.request("GET", "/services/v1/services", ""));
        output_of(&mut self.login(&["--token-file=../credentials/admin.token"]));
    }

    /// Starts the agent with the keys of its node. It runs all tasks as the user of the test.
    pub(crate) fn start_agent(&mut self, isolation: &str) {
        self.start_agent_with(&[
            format!("--keys={}", self.path("machine/agent-keys").display()),
            format!("--isolation={isolation}"),
        ]);
    }

    pub(crate) fn start_agent_with(&mut self, more_flags: &[String]) {
        let flags = [
            format!("--port={}", self.agent_port),
            format!("--master={}", self.master()),
            format!("--docker_registry={}", self.path("no-images").display()),
            "--resources=cpus:16;mem:8192;disk:8192;ports:[31000-31100]".to_owned(),
            "--hostname=localhost".to_owned(),
            "--attributes=rack:r1".to_owned(),
            "--switch_user=false".to_owned(),
            "--registration_backoff_factor=100ms".to_owned(),
        ];
        self.start_daemon("agent", &[&flags, more_flags].concat());
    }

    fn start_daemon(&mut self, role: &str, flags: &[String]) {
        let log = fs::File::create(self.path(&format!("{role}.log"))).expect("a log file");
        let work_dir = format!("--work_dir={}", self.path("machine").join(role).display());
        let mut command = self.mesos(&[role, &work_dir, "--ip=127.0.0.1"]);
        self.daemons.push(Daemon::start(command.args(flags).stderr(log)));
    }

    /// Returns the ID of a job. The CLI finds a job's name only in the directory from which the job was submitted.
    pub(crate) fn job_id(&self, name: &str) -> String {
        let query = serde_json::json!({"filter": {"names": [name]}, "ended_since": "2000-01-01T00:00:00Z"});
        let listing = eventually_ok(SOON, "the queue serves", || {
            self.request("POST", "/jobs/queue/query", &query.to_string())
        });
        listing["jobs"][0]["job"]["id"].as_u64().expect("the job exists").to_string()
    }

    /// Returns the master's JSON response to a request of the admin.
    pub(crate) fn request(&self, method: &str, path: &str, body: &str) -> anyhow::Result<Value> {
        // By the clock of this process, the master's certificate has expired.
        let unverified = HttpClient::new().with_tls(&Tls::anonymous(None))?;
        let http =
            unverified.with_authorization(format!("Bearer {}", self.read("credentials/admin.token").trim()));
        let response = http.send(&self.master().parse()?, method, path, body)?;
        ensure!(response.status == 200, "{method} {path}: {} {}", response.status, response.body);
        Ok(serde_json::from_str(&response.body)?)
    }
}

impl Drop for Fixture {
    fn drop(&mut self) {
        self.daemons.clear();
        let work_dir = format!("--work_dir={}", self.path("machine/agent").display());
        if self.path("agent.log").exists() {
            let _ = self.mesos(&["agent", "--master=127.0.0.1:1", "--recover=cleanup", &work_dir]).output();
        }
        for pid in processes_in(self.dir.path()) {
            let _ = kill(Pid::from_raw(pid.cast_signed()), Signal::SIGKILL);
        }
        if std::thread::panicking() {
            for name in ["master.log", "agent.log"] {
                let log = fs::read_to_string(self.path(name)).unwrap_or_default();
                let lines = Vec::from_iter(log.lines());
                eprintln!("--- {name}\n{}", lines[lines.len().saturating_sub(20)..].join("\n"));
            }
        }
    }
}
