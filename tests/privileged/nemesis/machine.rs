//! A machine made of namespaces, with its own processes, network, hostname, boot ID, memory size, clock and agent disk.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use mesos_testkit::{Daemon, SOON, capture, eventually};
use nix::sched::{CloneFlags, setns};

/// The masters' names in `/etc/hosts`.
pub(crate) const HOSTS: &str = "192.0.2.1 m1\n192.0.2.2 m2\n192.0.2.3 m3\n";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Role {
    Master,
    Agent,
}

/// What may differ from one boot to the next.
pub(crate) struct Hardware {
    pub(crate) hostname: String,
    /// The last byte of the address in 192.0.2.0/24.
    pub(crate) address: u8,
    pub(crate) cpus: u32,
    pub(crate) mem_mb: u32,
    pub(crate) rack: u32,
}

pub(crate) struct Machine {
    /// Takes effect at the next boot.
    pub(crate) hardware: Hardware,
    pub(crate) dir: PathBuf,
    /// The first hostname. Names the machine's port on the switch.
    name: String,
    roles: &'static [Role],
    daemons: BTreeMap<Role, Daemon>,
    /// Holds the namespaces. When it is killed, the kernel kills every process of the machine.
    power: Option<Daemon>,
}

impl Machine {
    pub(crate) fn new(parent: &Path, name: &str, address: u8, roles: &'static [Role]) -> Machine {
        let dir = parent.join(name);
        shell(&format!(
            "mkdir -p {0}; mount -t tmpfs -o size=128m,nr_inodes=20000 disk {0}",
            dir.join("agent").display()
        ));
        let hardware = Hardware { hostname: name.to_owned(), address, cpus: 4, mem_mb: 4096, rack: 0 };
        let machine =
            Machine { hardware, dir, name: name.to_owned(), roles, daemons: BTreeMap::new(), power: None };
        machine.set_clock(0);
        machine
    }

    /// Boots the machine, and starts its daemons.
    pub(crate) fn power_on(&mut self) {
        let Hardware { hostname, address, mem_mb, .. } = &self.hardware;
        // As on Debian, the machine's own name is 127.0.1.1.
        let others: Vec<_> = HOSTS.lines().filter(|line| !line.ends_with(hostname.as_str())).collect();
        self.write("hosts", &format!("127.0.0.1 localhost\n127.0.1.1 {hostname}\n{}\n", others.join("\n")));
        // An agent in a PID namespace must not use the host's cgroups.
        let init = format!(
            "hostname {hostname}
             cat /proc/sys/kernel/random/uuid > boot_id
             sed '1s/[0-9][0-9]*/{}/' /proc/meminfo > meminfo
             for file in /etc/hosts /proc/meminfo /proc/sys/kernel/random/boot_id; do mount --bind ${{file##*/}} $file; done
             for directory in /run /dev/shm /sys/fs/cgroup; do mount -t tmpfs tmpfs $directory; done
             touch booted
             sleep infinity & wait",
            mem_mb * 1024
        );
        let mut unshare = Command::new("unshare");
        unshare.args(["--net", "--uts", "--pid", "--mount-proc", "--kill-child", "sh", "-ec", &init]);
        let power = Daemon::start(unshare.current_dir(&self.dir));
        eventually(SOON, "the machine boots", || fs::remove_file(self.dir.join("booted")).is_ok());
        let (name, pid) = (&self.name, power.pid());
        shell(&format!(
            "ip link add name {name} type veth peer name eth0 address 02:00:00:00:00:{address:02x} netns {pid}
             ip link set dev {name} master switch up
             nsenter --net --target={pid} sh -ec 'ip link set lo up; ip address add 192.0.2.{address}/24 dev eth0; ip link set eth0 up'"
        ));
        self.power = Some(power);
        self.roles.iter().for_each(|role| self.start(*role));
    }

    /// Kills every process. The network goes first, so that no peer sees a connection close.
    pub(crate) fn power_off(&mut self) {
        shell(&format!("ip link delete dev {}", self.name));
        let processes = self.processes();
        self.daemons.clear();
        self.power = None;
        eventually(SOON, "the machine is off", || processes.keys().all(|pid| command_line(*pid).is_none()));
    }

    /// Starts a daemon. Only the agent timeout, 10 s, differs from what an operator would configure.
    pub(crate) fn start(&mut self, role: Role) {
        let pid = self.power.as_ref().expect("the machine is on").pid();
        let Hardware { cpus, rack, .. } = self.hardware;
        let (masters, has_master) = ("m1:5050,m2:5050,m3:5050", self.roles.contains(&Role::Master));
        let (name, flags) = match role {
            Role::Master => ("master", format!("--masters={masters} --services --agent_ping_timeout=2secs")),
            Role::Agent => (
                "agent",
                format!(
                    "--master={masters} --resources=cpus:{cpus} --attributes=master:{has_master};rack:r{rack}"
                ),
            ),
        };
        let log = File::options().create(true).append(true).open(self.log(role)).expect("a log file");
        let mut command = mesos_testkit::program(Path::new("nsenter"));
        command
            .args(["--net", "--uts", "--mount", &format!("--target={pid}"), "env"])
            // The dynamic loader expands `$LIB`; see ld.so(8).
            .args(["LD_PRELOAD=/usr/$LIB/faketime/libfaketimeMT.so.1", "FAKETIME_DONT_FAKE_MONOTONIC=1"])
            .args(["FAKETIME_CACHE_DURATION=1", "NO_FAKE_STAT=1"])
            .arg(format!("FAKETIME_TIMESTAMP_FILE={}", self.dir.join("clock").display()))
            .arg(mesos_testkit::binary())
            .args([
                name,
                "--trusted_networks=192.0.2.0/24",
                &format!("--work_dir={}", self.dir.join(name).display()),
            ])
            .args(flags.split(' '))
            .stderr(log);
        // `nsenter --pid` would fork, and signals would then miss the daemon.
        let spawn = std::thread::spawn(move || {
            let namespace = File::open(format!("/proc/{pid}/ns/pid_for_children")).expect("a PID namespace");
            setns(namespace, CloneFlags::CLONE_NEWPID).expect("setns");
            Daemon::start(&mut command)
        });
        self.daemons.insert(role, spawn.join().expect("the daemon starts"));
    }

    pub(crate) fn kill(&mut self, role: Role) {
        self.daemons.remove(&role);
    }

    pub(crate) fn signal(&self, role: Role, signal: &str) {
        self.daemons[&role].signal(signal);
    }

    /// While the machine is disconnected, the switch drops its frames. The machine's link stays up.
    pub(crate) fn set_connected(&self, is_connected: bool) {
        shell(&format!(
            "ip link set dev {} {}",
            self.name,
            if is_connected { "master switch" } else { "nomaster" }
        ));
    }

    /// Steps the wall clock of the daemons, within two seconds.
    pub(crate) fn set_clock(&self, offset_secs: i64) {
        self.write("clock", &format!("{offset_secs:+}"));
    }

    /// The command lines of the machine's processes, by their PIDs on the host.
    pub(crate) fn processes(&self) -> BTreeMap<u32, String> {
        let namespace = |pid: u32| fs::read_link(format!("/proc/{pid}/ns/net")).ok();
        let Some(own) = self.power.as_ref().map(|power| namespace(power.pid())) else {
            return BTreeMap::new();
        };
        let entries = fs::read_dir("/proc").expect("/proc").flatten();
        let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
        pids.filter(|pid| namespace(*pid) == own).filter_map(|pid| Some((pid, command_line(pid)?))).collect()
    }

    /// Panics if a daemon has exited by itself, or if one of its actors has panicked.
    pub(crate) fn check_daemons(&mut self) {
        for role in self.roles {
            let log = fs::read_to_string(self.log(*role)).expect("a log file");
            assert_eq!(log.lines().find(|line| line.contains("panicked")), None, "{role:?} of {}", self.name);
            let is_running = self.daemons.get_mut(role).is_none_or(Daemon::is_running);
            assert!(is_running, "{role:?} of {} has exited: {:?}", self.name, log.lines().last());
        }
    }

    fn log(&self, role: Role) -> PathBuf {
        self.dir.join(format!("{role:?}.log").to_lowercase())
    }

    /// Replaces a file atomically.
    fn write(&self, name: &str, text: &str) {
        let new = self.dir.join("new");
        fs::write(&new, text).and_then(|()| fs::rename(&new, self.dir.join(name))).expect("written");
    }
}

/// Returns `None` if the process has exited.
fn command_line(pid: u32) -> Option<String> {
    let line = fs::read_to_string(format!("/proc/{pid}/cmdline")).ok().filter(|line| !line.is_empty())?;
    Some(line.trim_end_matches('\0').replace('\0', " "))
}

/// Runs a script, and panics if one of its commands fails.
#[track_caller]
pub(crate) fn shell(script: &str) {
    let output = capture(Command::new("sh").args(["-ec", script]));
    assert_eq!(output.code, Some(0), "{script}: {}", output.stderr);
}
