//! A [`Cluster`] for the tests that are not written in Rust. They run it through the script `cluster`.
//!
//! It prints the cluster's description as one line of JSON. Each line on stdin is then a [`Request`], with tabs between its
//! words, and is answered by one line of JSON. At the end of stdin, it prints the errors that the daemons have logged,
//! stops all daemons and tasks, and exits.

use std::fs::{self, File};
use std::os::unix::process::ExitStatusExt;

use clap::Parser;
use mesos_testkit::{Cluster, Daemon, Person, Role, SOON, free_port};
use serde_json::{Value, json};

/// Starts machines with `mesos init` and `mesos join`.
#[derive(Parser)]
struct Options {
    /// Starts nothing. The script starts each daemon with flags, without TLS and accounts.
    #[arg(long)]
    open: bool,
    /// The number of machines with a master. They come first.
    #[arg(long, default_value_t = 1)]
    masters: usize,
    /// The number of further machines.
    #[arg(long, default_value_t = 0)]
    workers: usize,
    /// A flag of all masters.
    #[arg(long, allow_hyphen_values = true)]
    master_flag: Vec<String>,
}

#[derive(Parser)]
#[command(multicall = true)]
enum Request {
    /// Starts a daemon, and kills it first if it runs. The flags apply to this start. Does not wait for it to serve.
    Start {
        #[command(flatten)]
        daemon: Place,
        #[arg(allow_hyphen_values = true)]
        flags: Vec<String>,
    },
    /// Sends a signal, such as `KILL`.
    Signal {
        #[command(flatten)]
        daemon: Place,
        name: String,
    },
    /// Answers with the daemon's exit code, or its negated signal, once it has exited.
    Wait(Place),
    /// Answers once the leader has this many active agents.
    Agents { count: usize },
    /// Answers with the machine of the leading master.
    Leader,
    /// Answers with a free port.
    Port,
    /// Prints the end of every daemon's log to stderr.
    Logs,
}

#[derive(clap::Args)]
struct Place {
    #[arg(value_parser = role)]
    role: Role,
    machine: usize,
}

fn role(name: &str) -> Result<Role, &'static str> {
    [Role::Master, Role::Agent].into_iter().find(|it| it.name() == name).ok_or("not `master` or `agent`")
}

impl Place {
    fn of<'a>(&self, cluster: &'a mut Cluster) -> &'a mut Daemon {
        match self.role {
            Role::Master => &mut cluster.masters[self.machine],
            Role::Agent => &mut cluster.agents[self.machine],
        }
    }
}

fn main() {
    let options = Options::parse();
    // A signal to the script's process group must not prevent the cleanup.
    let _ = nix::unistd::setsid();
    let builder = Cluster::builder()
        .masters(options.masters)
        .workers(options.workers)
        .master_flags(&words(&options.master_flag));
    let mut cluster = if options.open { builder.open().build() } else { builder.start() };
    println!("{}", describe(&cluster, options.open));
    for line in std::io::stdin().lines().map_while(Result::ok) {
        let request = Request::try_parse_from(line.split('\t')).unwrap_or_else(|error| panic!("{error}"));
        println!("{}", answer(&mut cluster, request));
    }
    for path in cluster.machines.iter().flat_map(|it| [it.log(Role::Master), it.log(Role::Agent)]) {
        let log = fs::read_to_string(path).unwrap_or_default();
        log.lines()
            .filter(|it| it.contains(" ERROR ") || it.contains(" panicked "))
            .for_each(|it| eprintln!("{it}"));
    }
}

fn words(strings: &[String]) -> Vec<&str> {
    strings.iter().map(String::as_str).collect()
}

fn describe(cluster: &Cluster, is_open: bool) -> Value {
    let machines = Vec::from_iter(cluster.machines.iter().map(|it| {
        json!({
            "dir": it.dir,
            "ports": { "master": it.port, "agent": it.agent_port, "services": it.services_port },
            "logs": { "master": it.log(Role::Master), "agent": it.log(Role::Agent) },
        })
    }));
    let mut all = json!({ "dir": cluster.dir.path(), "address": cluster.address(), "machines": machines });
    if !is_open {
        let person = |it: Person| json!({ "token": it.token, "XDG_CONFIG_HOME": it.config });
        all["member"] = person(cluster.member());
        all["admin"] = person(cluster.admin());
        all["image"] = json!(cluster.image());
        all["ca"] = json!(cluster.master_keys().join("authority.crt"));
    }
    all
}

fn answer(cluster: &mut Cluster, request: Request) -> Value {
    match request {
        Request::Start { daemon, flags } => start(cluster, &daemon, &words(&flags)),
        Request::Signal { daemon, name } => daemon.of(cluster).signal(&format!("-{name}")),
        Request::Wait(daemon) => {
            let status = daemon.of(cluster).wait(SOON);
            return json!(status.code().or(status.signal().map(|signal| -signal)));
        }
        Request::Agents { count } => cluster.wait_for_agents(count),
        Request::Leader => return json!(cluster.leader()),
        Request::Port => return json!(free_port()),
        Request::Logs => cluster.print_logs(),
    }
    Value::Null
}

fn start(cluster: &mut Cluster, daemon: &Place, flags: &[&str]) {
    daemon.of(cluster).kill();
    let (masters, machine) = (cluster.address(), &mut cluster.machines[daemon.machine]);
    let usual = machine.flags_mut(daemon.role).clone();
    machine.flags_mut(daemon.role).set(&[&["--logging_level=INFO"], flags].concat());
    let mut command = machine.daemon_command(daemon.role, &masters);
    *machine.flags_mut(daemon.role) = usual;

    let path = machine.log(daemon.role);
    fs::create_dir_all(path.parent().expect("a directory")).expect("created");
    let log = || File::options().create(true).append(true).open(&path).expect("a log file");
    *daemon.of(cluster) = Daemon::start(command.stdout(log()).stderr(log()));
}
