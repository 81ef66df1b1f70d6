//! `mesos local`.

mod chaos;
mod work_dir;

use std::io::IsTerminal;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::time::Duration;

use anyhow::bail;
use clap::Args;
use indicatif::ProgressBar;
use libprocess::Promise;
use mesos_auth::access::AccessFlags;

use self::work_dir::DefaultWorkDir;
use super::on_signals;
use crate::client::Client;
use crate::futures::{first, wait_for};
use crate::http::scheme;
use crate::local_cluster::{Cluster, ClusterOptions, stored_size};
use crate::output::outln;
use crate::{Mesos, flags, keys, logging};
use mesos_cli::commands::{status, submit};

/// Refresh interval of the status lines.
const LIVE_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Args, Debug, Clone)]
#[command(after_help = "Examples:
  mesos local
  mesos local --agents 3 --resources='cpus:2;mem:1024'
                                              agents 127.0.0.1, 127.0.0.2 and 127.0.0.3
  mesos local --masters 3 --agents 5          masters on the ports 5050 to 5052
  mesos local --secure                        with TLS and authentication
  mesos local --port 0                        a master on a free port, which is printed
  mesos local --masters 3 --agents 5 --chaos 7 --logging-level=ERROR
                                              kills masters and agents while it computes π

Without --secure or --trusted-networks, the cluster serves only you and root, on this machine.")]
// The daemons share these flags, and spell them as Apache Mesos does.
#[command(mut_arg("trusted_networks", |it| it.long("trusted-networks")), mut_arg("allowed_hosts", |it| it.long("allowed-hosts")))]
pub(crate) struct LocalFlags {
    /// Number of agents. Defaults to the number in --work-dir, or 1.
    #[arg(long = "agents", value_parser = clap::value_parser!(u16).range(1..=1000))]
    agents: Option<u16>,
    /// Number of masters. Use an odd number, since a quorum must be running. Defaults to the number in
    /// --work-dir, or 1.
    #[arg(long = "masters", value_parser = clap::value_parser!(u16).range(1..=9))]
    masters: Option<u16>,
    /// Port of the first master. Additional masters use consecutive ports. 0 picks ephemeral ports, as for
    /// agents.
    #[arg(long = "port", default_value_t = 5050)]
    port: u16,
    /// IP address to listen on.
    #[arg(long = "ip", value_name = "IP", default_value = "127.0.0.1")]
    ip: std::net::IpAddr,
    /// Run the scheduler of stacks and services.
    #[arg(long = "services", default_value_t = true, action = clap::ArgAction::Set)]
    services: bool,
    /// Port of the API for older clients (docs/migration.md). Additional masters use consecutive ports. Defaults to 8080, or an ephemeral
    /// port with --port=0. The default port is released when a service publishes it.
    #[arg(long = "services-port", value_name = "PORT")]
    services_port: Option<u16>,
    /// Unix user of new services and jobs that name none.
    #[arg(long = "services-user", value_name = "USER", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    services_user: Option<String>,
    /// Serve the names of services over DNS on this port, for programs outside the cluster. Additional
    /// masters use consecutive ports.
    #[arg(long = "dns-port", value_name = "PORT")]
    dns_port: Option<u16>,
    /// Work directory, from which the cluster restarts with its agents, stacks and data. By default, it is a new directory in
    /// /var/tmp. At the end, the results of your jobs are fetched. The directory is then deleted, unless it has volumes or other
    /// results, or the cluster is --secure; the next `mesos local` continues with such a directory.
    #[arg(long = "work-dir", value_name = "DIR")]
    work_dir: Option<PathBuf>,
    /// Resources of each agent, e.g. cpus:2;mem:1024. Defaults to this host's resources. Ports and GPUs are divided
    /// among the agents.
    #[arg(long = "resources", value_name = "RESOURCES")]
    resources: Option<String>,
    /// Attributes of each agent, e.g. rack:a1;os:linux.
    #[arg(long = "attributes", value_name = "KEY:VALUE;…")]
    attributes: Option<String>,
    /// Isolators of each agent; see `mesos agent --help`. With posix/cpu,posix/mem, tasks are ordinary processes.
    #[arg(long = "isolation", value_name = "NAME,…", default_value = mesos_agent::AUTO)]
    isolation: String,
    /// Enable TLS, accounts and teams, as `mesos init` does. The keys are kept in the work directory.
    #[arg(long = "secure", conflicts_with = "chaos")]
    secure: bool,
    #[command(flatten)]
    access: AccessFlags,
    /// Kill and restart random masters and agents while repeatedly computing π, using this random seed. Exits
    /// with 1 if a result differs from the first.
    #[arg(long = "chaos", value_name = "SEED")]
    chaos: Option<u64>,
    /// How long to run --chaos, e.g. 10mins. By default, until Ctrl-C.
    #[arg(long = "chaos-for", value_name = "DURATION", requires = "chaos", value_parser = flags::duration)]
    chaos_for: Option<Duration>,
    /// Minimum level logged to stderr. Defaults to INFO, or WARNING on a terminal.
    #[arg(long = "logging-level", value_name = "LEVEL", value_parser = flags::LOG_LEVELS)]
    logging_level: Option<String>,
    /// Disable logging.
    #[arg(long = "quiet")]
    quiet: bool,
}

pub(crate) fn run(flags: LocalFlags, mesos: &Mesos) -> anyhow::Result<ExitCode> {
    mesos_agent::reset_umask();
    let is_watched = std::io::stderr().is_terminal();
    let level = flags.logging_level.as_deref().unwrap_or(if is_watched { "WARNING" } else { "INFO" });
    logging::start(level, flags.quiet);
    let (first_signal, interrupted) = Promise::new();
    let (second_signal, interrupted_again) = Promise::new();
    on_signals(crate::framework::stop_signals(), vec![first_signal, second_signal])?;
    if !flags.access.trusted_networks.is_empty() {
        flags.access.log(flags.secure);
    }
    // Declared before the cluster, so that it is dropped after it.
    let mut default_dir = None;
    if flags.work_dir.is_none() && flags.chaos.is_none() {
        default_dir = Some(DefaultWorkDir::open(flags.secure)?);
    }
    let work_dir = flags.work_dir.or(default_dir.as_ref().map(|dir| dir.path().to_owned()));
    let (stored_masters, stored_agents) = work_dir.as_deref().map(stored_size).unwrap_or_default();
    let masters = flags.masters.or(stored_masters).unwrap_or(1);
    let agents = flags.agents.or(stored_agents).unwrap_or(1);
    if let Some(stored) = stored_masters.filter(|stored| *stored != masters) {
        bail!(
            "the cluster in --work-dir was created with --masters={stored}. Omit --masters, or choose another directory"
        );
    }
    if flags.secure && masters > 1 {
        let why = "--secure needs a single master; `mesos init` and `mesos join` set up a secure cluster with several";
        bail!(crate::error::CommandError::Usage(why.to_owned()));
    }
    let services_port = flags.services_port.unwrap_or(if flags.port == 0 { 0 } else { 8080 });
    let mut cluster = Cluster::start(ClusterOptions {
        ip: flags.ip,
        port: flags.port,
        masters,
        agents,
        work_dir,
        resources: flags.resources,
        attributes: flags.attributes,
        isolation: Some(flags.isolation),
        restarts: flags.chaos.is_some(),
        services: (flags.services && flags.chaos.is_none()).then_some(services_port),
        releases_services_port: flags.services_port.is_none(),
        services_user: flags.services_user,
        dns_port: flags.dns_port,
        mesos: mesos.clone(),
        access: flags.access,
        is_secure: flags.secure,
    })?;
    cluster.force_stop_on(interrupted_again);
    if let Some(dir) = &mut default_dir {
        dir.set_may_have_results(true);
    }
    if let Some(made) = cluster.keys() {
        keys::install_credentials(Some(made.dir()), None)?;
        made.write(
            "admin.token",
            mesos_cli::commands::login::admin_token(&made.client()?, &cluster.masters()?)?,
        )?;
    }
    outln!("{}", describe(&cluster, agents));
    match cluster.services() {
        Some(Ok(url)) => outln!("services at {url}"),
        Some(Err(error)) => {
            eprintln!(
                "the services API has no dedicated port: {error:#}; choose another with --services_port"
            )
        }
        None => {}
    }
    if let Some(seed) = flags.chaos {
        return chaos::run(&mut cluster, seed, flags.chaos_for, interrupted);
    }
    let fatal = cluster.fatal().map(|fatal| fatal.map(Some));
    let end = first(fatal.into_iter().chain([interrupted.map(|()| None)]));
    let live = if is_watched && !flags.quiet { Some(LiveStatus::start(&cluster)?) } else { None };
    let ended = wait_for(end).flatten();
    drop(live);
    if let Some(reason) = ended {
        return Err(anyhow::anyhow!(reason).context("the master failed"));
    }
    // The results of a secure cluster belong to its accounts.
    if let Some(dir) = &mut default_dir
        && !flags.secure
    {
        submit::fetch_remaining(&Client::of(&cluster.masters()?)?)?;
        dir.set_may_have_results(false);
    }
    Ok(ExitCode::SUCCESS)
}

/// Live status lines about the cluster, shown on a terminal.
struct LiveStatus {
    bar: ProgressBar,
    /// Dropping this stops the thread.
    _stop: Sender<()>,
}

impl LiveStatus {
    fn start(cluster: &Cluster) -> anyhow::Result<LiveStatus> {
        let client = Client::of(&cluster.masters()?)?;
        let bar = crate::progress::bar("{msg}");
        let (stop, stopped) = channel();
        let lines = bar.clone();
        std::thread::Builder::new().name("live".to_owned()).spawn(move || {
            while stopped.recv_timeout(LIVE_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                if let Ok(text) = status::live(&client) {
                    lines.set_message(crate::terminal::escaped(&text).into_owned());
                }
            }
        })?;
        Ok(LiveStatus { bar, _stop: stop })
    }
}

impl Drop for LiveStatus {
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
            let dir = keys.dir().display();
            format!(
                "{text}\nsign in: mesos login {master} --ca={dir}/authority.crt --token-file={dir}/admin.token"
            )
        }
        _ => text,
    }
}
