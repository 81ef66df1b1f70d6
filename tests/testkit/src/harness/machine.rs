//! A place where a master and an agent can run.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use nix::sched::{CloneFlags, setns, unshare};

use super::network::hosts_file;
use crate::{Daemon, SOON, command_line, eventually, free_port, mesos, output_of, pids, script};

/// The two daemons of a machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// `mesos master`.
    Master,
    /// `mesos agent`.
    Agent,
}

impl Role {
    /// The subcommand, which also names the daemon's files.
    pub fn name(self) -> &'static str {
        match self {
            Role::Master => "master",
            Role::Agent => "agent",
        }
    }
}

/// The flags of a daemon.
#[derive(Clone, Default)]
pub struct Flags(BTreeMap<String, String>);

impl Flags {
    /// Sets each `--NAME=VALUE` or `--NAME`, and replaces an earlier value. An empty value leaves the flag out.
    pub fn set(&mut self, flags: &[&str]) {
        for flag in flags {
            let flag = flag.strip_prefix("--").expect("a flag starts with `--`");
            let (name, value) = flag.split_once('=').unwrap_or((flag, "true"));
            self.0.insert(name.to_owned(), value.to_owned());
        }
    }

    pub(super) fn extend(&mut self, other: &Flags) {
        self.0.extend(other.0.clone());
    }

    /// Returns `NAME=VALUE` for each flag, after `prefix`.
    pub(super) fn arguments(&self, prefix: &str) -> Vec<String> {
        let flags = self.0.iter().filter(|(_, value)| !value.is_empty());
        flags.map(|(name, value)| format!("{prefix}{name}={value}")).collect()
    }
}

/// A directory and three ports on this host, or a whole host on a [`Network`](crate::Network), with its own processes,
/// hostname, boot ID and memory size. A change of a field takes effect at the next start of a daemon, or at the next boot,
/// except that `mesos init` and `mesos join` fix the flags.
pub struct Machine {
    /// The name by which other machines know it.
    pub hostname: String,
    /// Its address.
    pub ip: Ipv4Addr,
    /// The master's port.
    pub port: u16,
    /// The agent's port.
    pub agent_port: u16,
    /// The port of the master's services API.
    pub services_port: u16,
    /// Has the work directories `master` and `agent`, like the `--dir` of `mesos init`.
    pub dir: PathBuf,
    /// The binary of its daemons, if it is not `mesos`.
    pub program: Option<PathBuf>,
    /// Flags for the master, beyond those that follow from the other fields.
    pub master_flags: Flags,
    /// Flags for the agent. By default, it has 4 CPUs and 2 GB of memory.
    pub agent_flags: Flags,
    /// More environment variables for both daemons.
    pub env: Vec<(String, String)>,
    /// The size that `/proc/meminfo` shows on a network.
    pub mem_mb: u32,
    namespaces: Option<Namespaces>,
}

struct Namespaces {
    /// The machine's port on the switch, if it is plugged in.
    link: Option<String>,
    /// The parent of the machine's PID 1. When it is killed, the kernel kills every process of the machine.
    power: Daemon,
}

impl Machine {
    /// Returns a machine with free ports on 127.0.0.1.
    pub fn on_loopback(dir: &Path) -> Machine {
        Machine::new(dir, "127.0.0.1", Ipv4Addr::LOCALHOST, [(); 3].map(|()| free_port()))
    }

    pub(super) fn in_namespaces(dir: &Path, name: &str, last_byte: Option<u8>) -> Machine {
        fs::create_dir_all(dir).expect("a directory");
        let ip = last_byte.map_or(Ipv4Addr::UNSPECIFIED, |last| Ipv4Addr::new(10, 0, 0, last));
        let namespaces = Namespaces { link: last_byte.map(|_| name.to_owned()), power: Daemon::default() };
        Machine { namespaces: Some(namespaces), ..Machine::new(dir, name, ip, [5050, 5051, 5080]) }
    }

    fn new(dir: &Path, hostname: &str, ip: Ipv4Addr, [port, agent_port, services_port]: [u16; 3]) -> Machine {
        let mut agent_flags = Flags::default();
        agent_flags.set(&[
            "--resources=cpus:4;mem:2048;disk:1024;ports:[31000-31100]",
            "--registration_backoff_factor=100ms",
        ]);
        Machine {
            hostname: hostname.to_owned(),
            ip,
            port,
            agent_port,
            services_port,
            dir: dir.to_owned(),
            master_flags: Flags::default(),
            agent_flags,
            env: Vec::new(),
            program: None,
            mem_mb: 4096,
            namespaces: None,
        }
    }

    /// Returns the master's address as `HOST:PORT`.
    pub fn master(&self) -> String {
        format!("{}:{}", self.hostname, self.port)
    }

    /// Returns the socket address of a daemon.
    pub fn address(&self, role: Role) -> SocketAddr {
        (self.ip, if role == Role::Master { self.port } else { self.agent_port }).into()
    }

    /// Returns the flags of a daemon.
    pub fn flags_mut(&mut self, role: Role) -> &mut Flags {
        if role == Role::Master { &mut self.master_flags } else { &mut self.agent_flags }
    }

    /// Returns the `--keys` that `mesos init` or `mesos join` create for a daemon.
    pub fn keys(&self, role: Role) -> PathBuf {
        self.dir.join(format!("{}-keys", role.name()))
    }

    /// Returns the log of a daemon. Without keys, a daemon on the loopback interface logs to the test's stderr instead.
    pub fn log(&self, role: Role) -> PathBuf {
        self.dir.join(format!("log/{0}/mesos-{0}.log", role.name()))
    }

    /// Returns the command for a daemon: as `mesos init` or `mesos join` have configured it, or else with flags and without
    /// authentication. `masters` is the value of `--master`. A single master needs none.
    pub fn daemon_command(&self, role: Role, masters: &str) -> Command {
        let mut command = self.program.as_deref().map_or_else(mesos, super::commands::program);
        command.arg(role.name());
        if let Ok(settings) = fs::read_to_string(self.dir.join(format!("{}.init.env", role.name()))) {
            let settings = settings.lines().filter_map(|line| line.strip_suffix('\'')?.split_once("='"));
            command
                .envs(settings)
                .envs(self.env.clone())
                .arg(format!("--keys={}", self.keys(role).display()))
                .arg("--quiet");
            return command;
        }

        command.envs(self.env.clone());
        let mut flags = Flags::default();
        flags.set(&[
            &format!("--port={}", self.address(role).port()),
            &format!("--work_dir={}", self.dir.join(role.name()).display()),
        ]);
        if self.namespaces.is_some() {
            flags.set(&["--trusted_networks=10.0.0.0/24"]);
            let log = self.log(role);
            fs::create_dir_all(log.parent().expect("a directory")).expect("created");
            command.stderr(File::options().create(true).append(true).open(log).expect("a log file"));
        } else {
            flags.set(&["--logging_level=WARNING"]);
            match role {
                Role::Master => flags.set(&[&format!("--ip={}", self.ip)]),
                // In the environment, so that a test can append the flag.
                Role::Agent => _ = command.env("MESOS_IP", self.ip.to_string()),
            }
        }
        if role == Role::Agent {
            flags.set(&[&format!("--master={masters}")]);
            flags.extend(&self.agent_flags);
        } else {
            if masters.contains(',') {
                flags.set(&[&format!("--masters={masters}")]);
            }
            if self.master_flags.0.contains_key("services") {
                flags.set(&[&format!("--services_port={}", self.services_port)]);
            }
            flags.extend(&self.master_flags);
        }
        command.args(flags.arguments("--"));
        command
    }

    /// Runs `work` on the machine: its sockets and the processes that it starts are the machine's. It cannot start threads.
    pub fn enter<T: Send>(&self, work: impl FnOnce() -> T + Send) -> T {
        let Some(namespaces) = &self.namespaces else { return work() };
        let open = |kind| {
            File::open(format!("/proc/{}/ns/{kind}", namespaces.power.pid())).expect("the machine is on")
        };
        let files = ["net", "uts", "pid_for_children", "mnt"].map(open);
        let inside = || {
            // A thread can change its mount namespace only if it has its own root and working directory. See setns(2).
            unshare(CloneFlags::CLONE_FS).expect("unshare");
            files.iter().for_each(|file| setns(file, CloneFlags::empty()).expect("setns"));
            nix::unistd::chdir(&self.dir).expect("the machine's directory");
            work()
        };
        std::thread::scope(|scope| scope.spawn(inside).join())
            .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }

    /// Starts a process on the machine.
    pub fn spawn(&self, command: &mut Command) -> Daemon {
        self.enter(|| Daemon::start(command))
    }

    /// Runs a shell script on the machine, and panics if it fails. Returns the trimmed stdout.
    pub fn sh(&self, text: &str) -> String {
        self.enter(|| output_of(&mut script(text)))
    }

    /// Boots a machine on a network, without daemons. Does nothing on the loopback interface.
    pub fn boot(&mut self) {
        let Some(namespaces) = &mut self.namespaces else { return };
        fs::write(self.dir.join("hosts"), hosts_file(&self.hostname)).expect("written");
        // An agent in a PID namespace must not use the host's cgroups. PID 1 reaps orphans, and exits when the test's end of
        // its stdin is closed.
        let init = format!(
            "hostname {}
             cat /proc/sys/kernel/random/uuid > boot_id
             sed '1s/[0-9][0-9]*/{}/' /proc/meminfo > meminfo
             for file in /etc/hosts /proc/meminfo /proc/sys/kernel/random/boot_id; do mount --bind ${{file##*/}} $file; done
             for directory in /run /dev/shm; do mount -t tmpfs tmpfs $directory; done
             mount -t tmpfs -o ro tmpfs /sys/fs/cgroup
             ip link set lo up
             echo booted
             cat",
            self.hostname,
            self.mem_mb * 1024
        );
        let mut unshare = Command::new("unshare");
        unshare.args(["--net", "--uts", "--pid", "--mount-proc", "--kill-child", "sh", "-ec", &init]);
        let mut power = unshare
            .current_dir(&self.dir)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("unshare");
        let first_line = BufReader::new(power.stdout.take().expect("a pipe")).lines().next();
        namespaces.power = power.into();
        assert_eq!(first_line.and_then(Result::ok).as_deref(), Some("booted"), "{} boots", self.hostname);
        if let Some(link) = &namespaces.link {
            output_of(&mut script(&format!(
                "ip link add name {link} up master switch type veth peer name eth0 address 02:00:00:00:00:{:02x} netns {}",
                self.ip.octets()[3],
                namespaces.power.pid()
            )));
            self.sh(&format!("ip address add {}/24 dev eth0; ip link set eth0 up", self.ip));
        }
    }

    /// Kills every process of a machine on a network. The link goes first, so that no peer sees a connection close.
    pub fn power_off(&mut self) {
        output_of(&mut script(&format!("ip link delete dev {}", self.link())));
        self.kill_all();
    }

    pub(super) fn kill_all(&mut self) {
        let processes = self.processes();
        self.namespaces.as_mut().expect("a machine on a network").power = Daemon::default();
        eventually(SOON, "the machine is off", || processes.keys().all(|pid| command_line(*pid).is_none()));
    }

    /// While the machine is disconnected, the switch drops its frames. The machine's link stays up.
    pub fn set_connected(&self, is_connected: bool) {
        let state = if is_connected { "master switch" } else { "nomaster" };
        output_of(&mut script(&format!("ip link set dev {} {state}", self.link())));
    }

    /// Returns the PID, as the test sees it, of a process in the machine's network and mount namespaces.
    pub fn pid(&self) -> u32 {
        self.namespaces.as_ref().expect("a machine on a network").power.pid()
    }

    /// The command lines of the processes in the machine's network namespace, by their PIDs as the test sees them.
    pub fn processes(&self) -> BTreeMap<u32, String> {
        let Some(power) = self.namespaces.as_ref().map(|it| &it.power).filter(|it| it.can_respond()) else {
            return BTreeMap::new();
        };
        let namespace = |pid: u32| fs::read_link(format!("/proc/{pid}/ns/net")).ok();
        let own = namespace(power.pid());
        pids()
            .filter(|pid| namespace(*pid) == own)
            .filter_map(|pid| Some((pid, command_line(pid)?)))
            .collect()
    }

    /// Like [`processes`](Self::processes), without those that make up the machine itself.
    pub fn workload(&self) -> BTreeMap<u32, String> {
        let is_init = |line: &str| line == "cat" || line.contains("sh -ec hostname ");
        self.processes().into_iter().filter(|(_, line)| !is_init(line)).collect()
    }

    fn link(&self) -> &str {
        self.namespaces
            .as_ref()
            .and_then(|it| it.link.as_deref())
            .expect("a machine that is plugged into a network")
    }
}
