//! `mesos local`.

use std::io::IsTerminal;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::time::Duration;

use auth::access::AccessFlags;
use clap::Args;
use indicatif::{ProgressBar, ProgressStyle};

use super::cluster::{Cluster, Plan, Security};
use super::look::status;
use super::{chaos, first, interrupted, wait_for};
use crate::Mesos;
use crate::client::Client;
use crate::flags;
use crate::http::scheme;
use crate::keys;
use crate::logging;

/// The time between two looks at the cluster.
const LIVE_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Args, Debug, Clone)]
#[command(after_help = "Examples:
  mesos local
  mesos local --agents 3 --resources='cpus:2;mem:1024'
                                              agents 127.0.0.1, 127.0.0.2 and 127.0.0.3
  mesos local --masters 3 --agents 5          masters on the ports 5050 to 5052
  mesos local --secure                        with TLS and accounts
  mesos local --port 0                        a master on a free port, which is printed
  mesos local --masters 3 --agents 5 --chaos 7 --logging_level=ERROR
                                              kills masters and agents while it computes π

Without --secure or --trusted_networks, the cluster serves only you and root, on this machine.")]
pub(crate) struct LocalFlags {
    /// The number of agents.
    #[arg(long = "agents", default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=1000))]
    agents: u16,
    /// The number of masters. Use an odd number: a majority must run.
    #[arg(long = "masters", default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=9))]
    masters: u16,
    /// The port of the first master. Further masters use the ports after it. With 0, all use free ports, as agents do.
    #[arg(long = "port", default_value_t = 5050)]
    port: u16,
    /// The IP address to listen on.
    #[arg(long = "ip", value_name = "IP", default_value = "127.0.0.1")]
    ip: std::net::IpAddr,
    /// Keep services running: a scheduler with the API of Marathon works beside the leading master.
    #[arg(long = "services", default_value_t = true, action = clap::ArgAction::Set)]
    services: bool,
    /// The port of that API. Further masters use the ports after it. By default 8080, or a free one with --port=0.
    #[arg(
        long = "services_port",
        default_value = "8080",
        default_value_if("port", "0", "0"),
        hide_default_value = true
    )]
    services_port: u16,
    /// Answer questions for the names of apps at this port, by DNS: `web.marathon.mesos` has the addresses of /web. Further masters use
    /// the ports after it.
    #[arg(long = "dns_port", value_name = "PORT")]
    dns_port: Option<u16>,
    /// The directory of the cluster. By default, a temporary one that is deleted at exit, with all persistent volumes.
    #[arg(long = "work_dir", value_name = "DIR")]
    work_dir: Option<PathBuf>,
    /// The resources of each agent: cpus:2;mem:1024. By default, those of this machine.
    #[arg(long = "resources", value_name = "RESOURCES")]
    resources: Option<String>,
    /// The attributes of each agent: rack:a1;os:linux.
    #[arg(long = "attributes", value_name = "KEY:VALUE;…")]
    attributes: Option<String>,
    /// Use TLS and accounts. The keys are made in the directory of the cluster.
    #[arg(long = "secure", default_value_t = false, action = clap::ArgAction::Set, conflicts_with = "chaos")]
    secure: bool,
    /// The same, with the keys in this directory: that of `mesos keys init`.
    #[arg(long = "keys", value_name = "DIR", conflicts_with = "chaos")]
    keys: Option<PathBuf>,
    #[command(flatten)]
    access: AccessFlags,
    /// Kill and restart random masters and agents while computing π again and again. This is the seed of the faults.
    /// Exits with 1 if a result differs from the first.
    #[arg(long = "chaos", value_name = "SEED")]
    chaos: Option<u64>,
    /// The duration of --chaos: 10mins. By default, until Ctrl-C.
    #[arg(long = "chaos_for", value_name = "DURATION", requires = "chaos", value_parser = flags::duration)]
    chaos_for: Option<Duration>,
    /// The lowest level that is logged to stderr. By default INFO, or WARNING on a terminal.
    #[arg(long = "logging_level", value_name = "LEVEL", value_parser = flags::LOG_LEVELS)]
    logging_level: Option<String>,
    /// Log nothing.
    #[arg(long = "quiet", default_value_t = false, action = clap::ArgAction::Set)]
    quiet: bool,
}

pub(crate) fn run(flags: LocalFlags, mesos: &Mesos) -> anyhow::Result<ExitCode> {
    let is_watched = std::io::stderr().is_terminal();
    let level = flags.logging_level.as_deref().unwrap_or(if is_watched { "WARNING" } else { "INFO" });
    logging::start(level, flags.quiet);
    let interrupted = interrupted()?;
    if !flags.access.trusted_networks.is_empty() {
        flags.access.log(flags.secure || flags.keys.is_some());
    }
    if flags.work_dir.is_none() && flags.chaos.is_none() && !flags.quiet {
        eprintln!(
            "sandboxes and persistent volumes are deleted when this cluster stops; --work_dir keeps them"
        );
    }
    let mut cluster = Cluster::start(Plan {
        ip: flags.ip,
        port: flags.port,
        masters: flags.masters,
        agents: flags.agents,
        work_dir: flags.work_dir,
        resources: flags.resources,
        attributes: flags.attributes,
        restarts: flags.chaos.is_some(),
        services: (flags.services && flags.chaos.is_none()).then_some(flags.services_port),
        dns_port: flags.dns_port,
        mesos: mesos.clone(),
        access: flags.access,
        security: match (flags.keys, flags.secure) {
            (Some(dir), _) => Security::Keys(dir),
            (None, true) => Security::NewKeys,
            (None, false) => Security::None,
        },
    })?;
    if let Some(made) = cluster.keys() {
        keys::sign_in(Some(made.dir()), None)?;
    }
    println!("{}", describe(&cluster, flags.agents));
    match cluster.services() {
        Some(Ok(url)) => println!("services at {url}"),
        Some(Err(error)) => {
            eprintln!("services are not at a port of their own: {error:#}; --services_port names another")
        }
        None => {}
    }
    if let Some(seed) = flags.chaos {
        return chaos::run(&mut cluster, seed, flags.chaos_for, interrupted);
    }
    let fatal = cluster.fatal().map(|fatal| fatal.map(Some));
    let end = first(fatal.into_iter().chain([interrupted.map(|()| None)]));
    let live = if is_watched && !flags.quiet { Some(Live::start(&cluster)?) } else { None };
    let ended = wait_for(end).flatten();
    drop(live);
    match ended {
        Some(reason) => Err(anyhow::anyhow!(reason).context("the master failed")),
        None => Ok(ExitCode::SUCCESS),
    }
}

/// A few lines about the cluster, on a terminal.
struct Live {
    bar: ProgressBar,
    /// Dropping it ends the thread.
    _stop: Sender<()>,
}

impl Live {
    fn start(cluster: &Cluster) -> anyhow::Result<Live> {
        let client = Client::of(&cluster.masters()?)?;
        let bar = ProgressBar::new_spinner().with_style(ProgressStyle::with_template("{msg}")?);
        let (stop, stopped) = channel();
        let lines = bar.clone();
        std::thread::Builder::new().name("live".to_owned()).spawn(move || {
            while stopped.recv_timeout(LIVE_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                if let Ok(text) = status::live(&client) {
                    lines.set_message(text);
                }
            }
        })?;
        Ok(Live { bar, _stop: stop })
    }
}

impl Drop for Live {
    fn drop(&mut self) {
        self.bar.finish_and_clear();
    }
}

fn describe(cluster: &Cluster, n_agents: u16) -> String {
    let masters: Vec<_> =
        cluster.master_addresses().iter().map(|address| format!("{}://{address}", scheme())).collect();
    let agents = if n_agents == 1 { "1 agent".to_owned() } else { format!("{n_agents} agents") };
    let text = match &masters[..] {
        [only] => format!("a cluster with {agents} at {only}"),
        all => format!(
            "a cluster with {} masters and {agents}; each master redirects to the leader:\n  {}",
            all.len(),
            all.join("\n  ")
        ),
    };
    match (cluster.keys(), cluster.master_addresses().first()) {
        (Some(keys), Some(master)) => {
            format!("{text}\ntry: mesos agents --master={master} --keys={}", keys.dir().display())
        }
        _ => text,
    }
}
