//! The accounts of a cluster from `mesos init`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use nix::unistd::geteuid;

use crate::{CapturedOutput, Cluster, Role, binary, capture, output_of, program};

/// The team of [`Cluster::member`].
pub const TEAM: &str = "dev";

/// An account that is signed in, with its own contexts file.
#[derive(Clone)]
pub struct Person {
    /// A token of the account.
    pub token: String,
    /// The `XDG_CONFIG_HOME` that has its context.
    pub config: PathBuf,
}

impl Person {
    /// Someone who has not signed in yet.
    pub(super) fn new(cluster_dir: &Path, name: &str) -> Person {
        Person { token: String::new(), config: cluster_dir.join("people").join(name) }
    }

    /// The `mesos` binary, with this account's context.
    pub fn command(&self) -> Command {
        self.program(&binary())
    }

    /// Like `command`, for a program that calls `mesos`, such as a shell.
    pub fn program(&self, path: &Path) -> Command {
        let mut command = program(path);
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
        output_of(self.command().args(args))
    }
}

impl Cluster {
    /// The cluster admin that `mesos init` signed in.
    #[track_caller]
    pub fn admin(&self) -> Person {
        self.admin.clone().expect("an open cluster has no accounts")
    }

    /// A member of [`TEAM`], who is not an admin. The team is added at the first call.
    pub fn member(&self) -> Person {
        let add = || {
            if geteuid().is_root() {
                self.add_team(TEAM);
            } else {
                // The agent cannot switch to another user.
                self.admin().ok(&["admin", "teams", "add", TEAM, &format!("--user={}", geteuid()), "--yes"]);
            }
            self.add_person("mia", TEAM, "member")
        };
        self.member.get_or_init(add).clone()
    }

    /// Adds a team with its own UID. Only an agent that is root can run the team's tasks.
    #[track_caller]
    pub fn add_team(&self, name: &str) {
        self.admin().ok(&["admin", "teams", "add", name]);
    }

    /// Adds an account to `team` as a `viewer`, `member` or `admin`, and signs it in.
    #[track_caller]
    pub fn add_person(&self, name: &str, team: &str, level: &str) -> Person {
        let (admin, mut person) = (self.admin(), Person::new(self.dir.path(), name));
        admin.ok(&["admin", "accounts", "add", name, "--team", team, "--level", level]);
        person.token = admin.ok(&["admin", "accounts", "token", name]);
        let file = tempfile::NamedTempFile::new().expect("a file");
        fs::write(file.path(), &person.token).expect("the token is written");
        person.ok(&[
            "login",
            &self.machines[0].address(Role::Master).to_string(),
            &format!("--ca={}", self.master_keys().join("authority.crt").display()),
            &format!("--token-file={}", file.path().display()),
        ]);
        person
    }
}
