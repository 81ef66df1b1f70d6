//! Flags shared by `mesos pi` and `mesos particles`, and the node and cluster that a framework runs on.

use std::io::IsTerminal;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::mpsc::channel;

use clap::Args;
use libprocess::Node;
use mesos_batch::execute::ExecuteError;
use mesos_detector::Masters;
use mesos_driver::bind_node_with;
use mesos_driver::run::{AuthFailure, Cancel, ExecutorCommand, FAILOVER_TIMEOUT, RunError};
use mesos_particles::ParticlesError;
use mesos_pi::PiError;
use tokio::signal::unix::SignalKind;

use crate::client::{Client, ClusterFlags, NO_ACCOUNT};
use crate::error::CommandError;
use crate::http::{self, scheme};
use crate::local_cluster::{Cluster, ClusterOptions};
use crate::node::SHUTDOWN_TIMEOUT;
use crate::tenancy::TenancyFlags;
use crate::{Mesos, flags};
use mesos_cli::signals::{CANCEL, RUNNING, signalled_with_notice};

#[derive(Args, Debug, Clone)]
#[command(mut_arg("master", |it| it.help("Master addresses, e.g. m1:5050,m2:5050,m3:5050. By default, starts a temporary cluster")))]
pub(crate) struct FrameworkFlags {
    #[command(flatten)]
    cluster: ClusterFlags,
    #[command(flatten)]
    pub(crate) tenancy: TenancyFlags,
    /// Minimum level logged to stderr.
    #[arg(long = "logging-level", value_name = "LEVEL", default_value = "ERROR", value_parser = flags::LOG_LEVELS)]
    pub(crate) logging_level: String,
}

impl FrameworkFlags {
    /// Returns the explicitly selected masters and loads their credentials. `None` means a temporary cluster,
    /// which needs none. The current context is ignored, so that a demo cannot run there by accident.
    pub(crate) fn masters(&self) -> anyhow::Result<Option<Masters>> {
        self.cluster.is_given().then(|| self.cluster.masters()).transpose()
    }
}

/// Returns the command that runs this program as an executor. The agents of `masters` download the program, because their
/// `mesos` may have another path or version. The agent of a temporary cluster runs it in place.
pub(crate) fn executor_command(argument: &str, masters: Option<&Masters>) -> anyhow::Result<ExecutorCommand> {
    Ok(match masters {
        Some(masters) => ExecutorCommand::ship(argument, masters)?,
        None => ExecutorCommand::this_program(argument)?,
    })
}

/// Returns whether SIGHUP is ignored, as under nohup(1). See `SigIgn` in proc_pid_status(5).
fn ignores_hangup() -> Option<bool> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"))?;
    Some(u64::from_str_radix(mask.trim(), 16).ok()? & 1 != 0)
}

/// Returns the signals that stop a foreground command: SIGINT, SIGTERM and, unless it is ignored, SIGHUP.
pub(crate) fn stop_signals() -> Vec<SignalKind> {
    let mut signals = vec![SignalKind::interrupt(), SignalKind::terminate()];
    signals.extend((ignores_hangup() == Some(false)).then(SignalKind::hangup));
    signals
}

/// Calls `run` with a node for the framework, the masters, and a `Cancel` triggered by Ctrl-C. Without
/// `masters`, starts an in-process cluster. Both are shut down before this returns. `shows_page` prints the
/// web UI's URL if stderr is a terminal.
pub(crate) fn run_framework<T, E: Into<anyhow::Error>>(
    masters: Option<Masters>,
    shows_page: bool,
    run: impl FnOnce(&Node, Masters, &Cancel) -> Result<T, E>,
) -> anyhow::Result<T> {
    let (_running, cancel) = (RUNNING.lock(), CANCEL.clone());
    let notice = masters.as_ref().map(|_| {
        format!(
            "mesos: tasks may still be running; the master kills them {} s after it notices that this command has exited\n",
            FAILOVER_TIMEOUT.as_secs()
        )
    });
    signalled_with_notice(stop_signals(), || notice.unwrap_or_default())?.on_complete(|_| CANCEL.cancel());
    let mut cluster = None;
    let (refuse, refused) = channel();
    let masters = match masters {
        Some(masters) => {
            // A driver would retry forever against masters that reject it.
            let (client, cancel) = (Client::of(&masters)?, cancel.clone());
            std::thread::Builder::new().name("keys".to_owned()).spawn(move || {
                if let Err(error) = client.check_access() {
                    let _ = refuse.send(error);
                    cancel.cancel();
                }
            })?;
            masters
        }
        None => {
            let plan = ClusterOptions {
                ip: IpAddr::from(Ipv4Addr::LOCALHOST),
                port: 0,
                masters: 1,
                agents: 1,
                work_dir: None,
                resources: None,
                attributes: None,
                isolation: None,
                restarts: false,
                services: None,
                releases_services_port: false,
                services_user: None,
                dns_port: None,
                mesos: Mesos::new(),
                is_secure: false,
                access: Default::default(),
            };
            cluster.insert(Cluster::start(plan)?).masters()?
        }
    };
    if shows_page
        && std::io::stderr().is_terminal()
        && let Ok(client) = Client::of(&masters)
    {
        eprintln!("watch it at {}://{}", scheme(), client.first());
    }
    let node = bind_node_with(&masters, Node::builder().tls(http::tls().cloned()))?;
    let result = run(&node, masters, &cancel);
    let _ = node.shutdown().wait(SHUTDOWN_TIMEOUT);
    result.map_err(|error| refused.try_recv().unwrap_or_else(|_| with_advice(error.into())))
}

/// Adds a hint to errors caused by missing framework authentication.
fn with_advice(error: anyhow::Error) -> anyhow::Error {
    let has_token = http::principal().is_some() && http::account().is_none();
    let why = match rejection(&error).and_then(AuthFailure::from_message) {
        Some(AuthFailure::InvalidCredentials) => format!("{error:#}"),
        Some(AuthFailure::NotAuthenticated) => if has_token { NO_TOKENS } else { NO_ACCOUNT }.to_owned(),
        None => return error,
    };
    CommandError::NotAllowed(why).into()
}

/// The driver's message, if the master rejected one of the built-in frameworks.
fn rejection(error: &anyhow::Error) -> Option<&str> {
    match (error.downcast_ref(), error.downcast_ref(), error.downcast_ref()) {
        (Some(ExecuteError::Refused(message)), ..)
        | (.., Some(PiError::Run(RunError::Refused(message))), _)
        | (.., Some(ParticlesError::Run(RunError::Refused(message)))) => Some(message),
        _ => None,
    }
}

const NO_TOKENS: &str = "this cluster authenticates frameworks, which a token cannot do: pass a principal and secret, as \
                         --credential or in the context (`mesos contexts add --help`)";
