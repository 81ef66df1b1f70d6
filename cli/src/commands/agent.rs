//! `mesos agent`.

use std::net::IpAddr;
use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode};

use clap::Args;
use libprocess::Tls;
use mesos_api::flag;
use mesos_detector::Masters;
use tokio::signal::unix::SignalKind;

use super::{interrupted, signalled};
use crate::flags::{ListenFlags, LogFlags};
use crate::futures::{first, wait_for};
use crate::keys::{NodeKeys, renewal};
use crate::node::{EXECUTORS_TIMEOUT, SHUTDOWN_TIMEOUT, node_builder, start_node, when_port_is_free};
use crate::{Mesos, advertise, logging, notify};

#[derive(Args, Debug, Clone)]
#[command(after_help = "Examples:
  mesos agent --master=m1:5050,m2:5050,m3:5050 --work_dir=/var/lib/mesos --keys=/etc/mesos/agent-keys
  mesos agent --master=file:///etc/mesos/masters --work_dir=/var/lib/mesos --isolation=auto
  mesos agent --master=m1:5050 --work_dir=/tmp/a1 --port=5052 --resources='cpus:4;mem:8192;ports:[31000-32000]'
  mesos agent --master=m1:5050 --work_dir=/var/lib/mesos --keys=/etc/mesos/keys
  mesos agent --master=m1:5050 --work_dir=/tmp/a1 --attributes='rack:a1;os:linux'

`mesos init` and `mesos join` configure and start a secure agent for you.
Without --keys or --trusted_networks, an agent's API serves only its own machine, so the masters cannot relay logs and shells.

Tasks of checkpointing frameworks keep running when the agent exits or is killed. The next agent with the same --work_dir recovers
them. SIGUSR1 also kills the tasks and tells the master that the agent will not come back.")]
pub(crate) struct AgentFlags {
    /// Port to listen on.
    #[arg(long = "port", default_value_t = 5051)]
    port: u16,
    #[command(flatten)]
    listen: ListenFlags,
    #[command(flatten)]
    log: LogFlags,
    #[command(flatten)]
    agent: mesos_agent::Flags,
}

/// Why the daemon stops.
enum Stop {
    /// SIGINT or SIGTERM.
    Interrupted,
    /// SIGUSR1.
    Retired,
    /// The agent actor terminated by itself.
    Terminated,
    /// The machine has this address instead of the advertised address.
    AddressChanged(IpAddr),
}

pub(crate) fn run(flags: Box<AgentFlags>, mesos: &Mesos) -> anyhow::Result<ExitCode> {
    mesos_agent::reset_umask();
    let log_file = flags.log.start("agent")?;
    crate::name_services::warn_if_ignored();
    let AgentFlags { port, listen, log, mut agent } = *flags;
    if agent.recover == mesos_agent::Recover::Cleanup {
        let processes = mesos_agent::clean_up(agent)?;
        tracing::info!(processes, "killed processes left by a previous agent");
        return Ok(ExitCode::SUCCESS);
    }
    let interrupted = interrupted()?;
    let retired = signalled(vec![SignalKind::user_defined1()])?;
    let keys = listen.keys.as_deref().map(NodeKeys::open).transpose()?;
    let tls = match &keys {
        Some(keys) => Some(keys.secure_agent(&mut agent)?),
        None => Tls::from_env()?.map(crate::keys::admit_executors),
    };
    agent.resolve_isolation()?;
    if agent.isolation.contains("cgroups") {
        // For the files of the containers' statistics.
        libprocess::open_files::reserve_cache();
    }
    let access = agent.access_policy();
    agent.security.http.access.log(agent.security.http.authenticates_operators());
    // The agent itself reports an invalid --master, and waits for a missing file.
    let masters = agent.master.parse::<Masters>().ok();
    let hosts = masters.as_ref().and_then(|masters| masters.hosts().ok());
    let is_configured = listen.advertise_ip.is_some();
    let listen = listen.facing(&hosts.unwrap_or_default(), &access)?;
    let detected = listen.advertise_ip.filter(|ip| !is_configured && !ip.is_loopback());
    let replaced = detected.zip(masters).map(|(ip, masters)| advertise::replaced(ip, masters)).transpose()?;
    let node = when_port_is_free(mesos_agent::RELEASE_TIMEOUT, || {
        start_node(node_builder(&listen, port, "slave(1)", tls.clone()), &access)
    })?;
    agent.ip = listen.ip;
    agent.external_log_file = agent.external_log_file.or(log_file);
    agent.others = flag::shown(&log);
    agent.others.extend(flag::shown(&listen));
    agent.others.insert("port".to_owned(), port.to_string());
    let (master, hostname) = (agent.master.clone(), agent.hostname.clone());
    let agent_keys = agent.security.http.managed.as_ref().and_then(|it| it.agent_keys()).cloned();
    let agent = mesos.start_agent(&node, agent)?;
    tracing::info!(version = mesos_http::VERSION, address = %node.address(), master, "agent started");
    if let Some((keys, agent_keys)) = keys.zip(agent_keys) {
        renewal::start_for_agent(
            keys.clone(),
            master.parse()?,
            hostname,
            node.address().ip(),
            (agent.clone(), agent_keys),
        )?;
        crate::setup::membership::watch(agent.clone(), keys, master.parse()?)?;
    }
    if let (None, Ok(masters)) = (&tls, master.parse()) {
        crate::setup::diagnosis::watch_for_missing_keys(agent.clone(), masters)?;
    }
    crate::watchdog::start(mesos, node.clone(), &[])?;
    let asked = agent.clone();
    notify::start(move || {
        asked.status_line().map(|state| match state {
            Ok(text) => notify::DaemonStatus::Ready(text),
            Err(why) => notify::DaemonStatus::Starting(why.to_string()),
        })
    })?;
    // The agent also exits when the master shuts it down.
    let stops = [
        interrupted.map(|()| Stop::Interrupted),
        retired.map(|()| Stop::Retired),
        agent.ended().map(|()| Stop::Terminated),
    ];
    let stop = wait_for(first(stops.into_iter().chain(replaced.map(|ip| ip.map(Stop::AddressChanged)))));
    notify::stopping();
    let mut has_crashed = false;
    match stop {
        Some(Stop::Interrupted | Stop::AddressChanged(_)) => agent.leave(),
        Some(Stop::Retired) => {
            agent.retire("the agent was told to unregister");
            // No later agent recovers the executors, so wait out their grace periods. A second signal cuts this short.
            let _ = wait_for(agent.ended());
        }
        Some(Stop::Terminated) | None => has_crashed = !agent.has_shut_down(),
    }
    let _ = agent.ended().wait(EXECUTORS_TIMEOUT);
    let _ = node.shutdown().wait(SHUTDOWN_TIMEOUT);
    agent.release_host();
    if let Some(Stop::AddressChanged(ip)) = stop {
        return restart(ip);
    }
    match agent.failure().or(has_crashed.then_some("its actor terminated unexpectedly")) {
        Some(reason) => Err(anyhow::anyhow!(reason.to_owned()).context("the agent failed")),
        None => Ok(ExitCode::SUCCESS),
    }
}

/// Restarts the daemon, because the address of a node is part of every actor's ID and cannot change.
fn restart(ip: IpAddr) -> anyhow::Result<ExitCode> {
    let reason = format!("the address of this machine changed to {ip}, so the agent must restart");
    // systemd was told that the daemon is stopping, and restarts it after a failure.
    anyhow::ensure!(!notify::is_enabled(), reason);
    tracing::warn!("{reason}");
    logging::finish("");
    let error = Command::new(std::env::current_exe()?).args(std::env::args_os().skip(1)).exec();
    Err(anyhow::Error::new(error).context(reason))
}
