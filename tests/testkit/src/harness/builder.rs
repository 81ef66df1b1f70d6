//! The shape and the flags of a cluster.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;
use std::sync::OnceLock;

use mesos_client::HttpClient;
use tempfile::TempDir;

use crate::{Cluster, Daemon, Flags, Machine, Network, Person, Role, output_of, shared_dir};

/// Describes a [`Cluster`]. By default, it is one machine on the loopback interface that has run `mesos init`.
#[must_use]
pub struct ClusterBuilder {
    n_masters: usize,
    n_workers: usize,
    has_dedicated_masters: bool,
    is_open: bool,
    has_network: bool,
    master_flags: Flags,
    agent_flags: Flags,
    env: Vec<(String, String)>,
    dir: Option<TempDir>,
    program: Option<std::path::PathBuf>,
}

impl ClusterBuilder {
    pub(super) fn new() -> ClusterBuilder {
        ClusterBuilder {
            n_masters: 1,
            n_workers: 0,
            has_dedicated_masters: false,
            is_open: false,
            has_network: false,
            master_flags: Flags::default(),
            agent_flags: Flags::default(),
            env: Vec::new(),
            dir: None,
            program: None,
        }
    }

    /// The number of machines with a master. They come first in [`Cluster::machines`].
    pub fn masters(self, n_masters: usize) -> Self {
        ClusterBuilder { n_masters, ..self }
    }

    /// The number of machines with only an agent.
    pub fn workers(self, n_workers: usize) -> Self {
        ClusterBuilder { n_workers, ..self }
    }

    /// No agent runs beside a master.
    pub fn dedicated_masters(self) -> Self {
        ClusterBuilder { has_dedicated_masters: true, ..self }
    }

    /// Starts the daemons with flags, as Apache Mesos does: without TLS, accounts and teams. This is for tests of that way to
    /// run a cluster, and for clients that cannot sign in.
    pub fn open(self) -> Self {
        ClusterBuilder { is_open: true, ..self }
    }

    /// Puts the machines on a [`Network`], and moves this thread there. Needs root.
    pub fn network(self) -> Self {
        ClusterBuilder { has_network: true, ..self }
    }

    /// Sets flags of all masters, as [`Flags::set`] does.
    pub fn master_flags(mut self, flags: &[&str]) -> Self {
        self.master_flags.set(flags);
        self
    }

    /// Sets flags of all agents, as [`Flags::set`] does.
    pub fn agent_flags(mut self, flags: &[&str]) -> Self {
        self.agent_flags.set(flags);
        self
    }

    /// Sets an environment variable of all daemons.
    pub fn env(mut self, name: &str, value: &str) -> Self {
        self.env.push((name.to_owned(), value.to_owned()));
        self
    }

    /// Keeps all files in `dir`.
    pub fn dir(self, dir: TempDir) -> Self {
        ClusterBuilder { dir: Some(dir), ..self }
    }

    /// Runs the daemons from a custom `mesos` binary.
    pub fn program(self, program: std::path::PathBuf) -> Self {
        ClusterBuilder { program: Some(program), ..self }
    }

    /// Returns the cluster with no machine booted and no daemon started.
    pub fn build(self) -> Cluster {
        let dir = self.dir.unwrap_or_else(shared_dir);
        if !self.is_open {
            fs::set_permissions(dir.path(), fs::Permissions::from_mode(0o755)).expect("tasks can enter it");
        }
        let network = self.has_network.then(|| Network::new(dir.path()));
        let names = (1..=self.n_masters)
            .map(|n| format!("m{n}"))
            .chain((1..=self.n_workers).map(|n| format!("w{n}")));
        let mut machines = Vec::new();
        for name in names {
            let mut machine = match &network {
                Some(network) => network.machine(&name),
                None if machines.is_empty() => Machine::on_loopback(dir.path()),
                None => Machine::on_loopback(&dir.path().join("machines").join(name)),
            };
            if !self.is_open {
                machine
                    .agent_flags
                    .set(&[&format!("--docker_registry={}", dir.path().join("images").display())]);
            }
            machine.master_flags.extend(&self.master_flags);
            machine.agent_flags.extend(&self.agent_flags);
            machine.env.clone_from(&self.env);
            machine.program.clone_from(&self.program);
            machines.push(machine);
        }
        Cluster {
            port: machines[0].port,
            agent_port: machines[0].agent_port,
            services_port: machines[0].services_port,
            agents: machines.iter().map(|_| Daemon::default()).collect(),
            masters: (0..self.n_masters).map(|_| Daemon::default()).collect(),
            machines,
            network,
            admin: None,
            member: OnceLock::new(),
            http: HttpClient::new(),
            dir,
        }
    }

    /// Starts the cluster, and waits until a master leads and all agents are registered.
    pub fn start(self) -> Cluster {
        self.start_with(|_| {})
    }

    /// Like `start`, and calls `prepare` for each machine before it boots.
    pub fn start_with(self, prepare: impl FnMut(&mut Machine)) -> Cluster {
        let (is_open, n_machines) = (self.is_open, self.n_masters + self.n_workers);
        let first_agent = if self.has_dedicated_masters { self.n_masters } else { 0 };
        let mut cluster = self.build();
        cluster.machines.iter_mut().for_each(prepare);
        cluster.machines.iter_mut().for_each(Machine::boot);
        if is_open {
            (0..cluster.masters.len()).for_each(|n| cluster.start_master(n));
            (first_agent..n_machines).for_each(|n| cluster.start_agent(n));
        } else {
            init_and_join(&mut cluster);
            // SIGUSR1 unregisters an agent.
            cluster.agents[..first_agent].iter().for_each(|agent| agent.signal("-USR1"));
        }
        cluster.wait_for_agents(n_machines - first_agent);
        cluster
    }
}

fn init_and_join(cluster: &mut Cluster) {
    let mut admin = Person::new(cluster.dir.path(), "admin");
    for (n, machine) in cluster.machines.iter().enumerate() {
        let has_master = n < cluster.masters.len();
        // Set first, so that the daemons of a command that fails halfway are stopped too.
        cluster.agents[n] = detached(machine, Role::Agent);
        if has_master {
            cluster.masters[n] = detached(machine, Role::Master);
        }
        let binary = machine.program.clone().unwrap_or_else(crate::binary);
        let mut command = if n == 0 { admin.program(&binary) } else { crate::program(&binary) };
        let token = |role| {
            let output = admin.run(&["admin", "nodes", "token", role]);
            assert!(output.code == Some(0) && !output.stdout.is_empty(), "no join token: {output:?}");
            output.stdout.trim().to_owned()
        };
        match (n, has_master) {
            (0, _) => command.arg("init"),
            (_, true) => command.args(["join", &token("--role=master"), "--master"]),
            (_, false) => command.args(["join", &token("--role=agent")]),
        };
        add_setup_flags(&mut command, machine, has_master);
        machine.enter(|| output_of(&mut command));
    }
    admin.token = admin.ok(&["admin", "accounts", "token", "admin"]);
    cluster.http = cluster.client(Some(&admin.token));
    cluster.admin = Some(admin);
}

fn add_setup_flags(command: &mut Command, machine: &Machine, has_master: bool) {
    command.args([
        format!("--dir={}", machine.dir.display()),
        format!("--ip={}", machine.ip),
        format!("--agent-port={}", machine.agent_port),
    ]);
    command.args(machine.agent_flags.arguments("--agent-flag="));
    if has_master {
        command
            .args([format!("--port={}", machine.port), format!("--services_port={}", machine.services_port)]);
        command.args(machine.master_flags.arguments("--master-flag="));
    }
    if !machine.env.is_empty() {
        let settings: String =
            machine.env.iter().map(|(name, value)| format!("{name}='{value}'\n")).collect();
        fs::create_dir_all(&machine.dir).expect("a directory");
        for file in ["master.env", "agent.env"] {
            fs::write(machine.dir.join(file), &settings).expect("written");
        }
    }
}

/// The daemon that `mesos init`, `mesos join` or `mesos admin nodes start` has started.
pub(super) fn detached(machine: &Machine, role: Role) -> Daemon {
    Daemon::detached(format!(" {} --keys={} ", role.name(), machine.keys(role).display()))
}
