//! `mesos agent`.

use std::process::ExitCode;
use std::time::Duration;

use api::flag;
use clap::Args;
use libprocess::Tls;
use tokio::signal::unix::SignalKind;

use super::{SHUTDOWN_TIMEOUT, first, interrupted, node, signalled, wait_for, when_port_is_free};
use crate::Mesos;
use crate::flags::{ListenFlags, LogFlags};
use crate::keys::Keys;
use crate::notify;

#[derive(Args, Debug, Clone)]
#[command(after_help = "Examples:
  mesos agent --master=m1:5050,m2:5050,m3:5050 --work_dir=/var/lib/mesos --trusted_networks=10.0.0.0/24
  mesos agent --master=file:///etc/mesos/masters --work_dir=/var/lib/mesos
  mesos agent --master=m1:5050 --work_dir=/tmp/a1 --port=5052 --resources='cpus:4;mem:8192;ports:[31000-32000]'
  mesos agent --master=m1:5050 --work_dir=/var/lib/mesos --keys=/etc/mesos/keys
  mesos agent --master=m1:5050 --work_dir=/tmp/a1 --attributes='rack:a1;os:linux'

Without --keys or --trusted_networks, the API of an agent serves only its own machine, so the masters cannot relay logs and shells.

Tasks of checkpointing frameworks go on when the agent ends or is killed. The next agent with the same --work_dir takes
them over. SIGUSR1 ends the tasks, too, and tells the master that the agent will not come back.")]
pub(crate) struct AgentFlags {
    /// The port to listen on.
    #[arg(long = "port", default_value_t = 5051)]
    port: u16,
    #[command(flatten)]
    listen: ListenFlags,
    #[command(flatten)]
    log: LogFlags,
    #[command(flatten)]
    agent: agent::Flags,
}

/// How long the agent may take to end its executors when it is stopped.
pub(super) const EXECUTORS_TIMEOUT: Duration = Duration::from_secs(15);

pub(crate) fn run(flags: Box<AgentFlags>, mesos: &Mesos) -> anyhow::Result<ExitCode> {
    let log_file = flags.log.start("agent")?;
    let AgentFlags { port, listen, log, mut agent } = *flags;
    if agent.recover == agent::Recover::Cleanup {
        let processes = agent::clean_up(agent)?;
        tracing::info!(processes, "killed what an earlier agent had left running");
        return Ok(ExitCode::SUCCESS);
    }
    let interrupted = interrupted()?;
    let retired = signalled(vec![SignalKind::user_defined1()])?;
    let tls = match &listen.keys {
        Some(dir) => {
            let keys = Keys::open(dir)?;
            keys.protect_agent(&mut agent);
            Some(keys.of_agent()?)
        }
        None => Tls::from_env()?.map(|tls| Tls { plain_on_this_machine: true, ..tls }),
    };
    let access = agent.access_policy();
    agent.security.http.access.log(agent.security.http.authenticates_operators());
    let node =
        when_port_is_free(agent::RELEASE_TIMEOUT, || node(&listen, port, "slave(1)", tls.clone(), &access))?;
    agent.ip = listen.ip;
    agent.external_log_file = agent.external_log_file.or(log_file);
    agent.others = flag::shown(&log);
    agent.others.insert("port".to_owned(), port.to_string());
    let master = agent.master.clone();
    let agent = mesos.start_agent(&node, agent)?;
    tracing::info!(address = %node.address(), master, "agent started");
    let asked = agent.clone();
    notify::start(move || asked.in_words())?;
    // The agent also ends when its master tells it to.
    let [interrupted, ended] = [interrupted, agent.ended()].map(|it| it.map(|()| false));
    let retires = wait_for(first([interrupted, retired.map(|()| true), ended])) == Some(true);
    notify::stopping();
    if retires {
        agent.retire("the agent was told to unregister");
    } else {
        agent.leave();
    }
    let _ = agent.ended().wait(EXECUTORS_TIMEOUT);
    let _ = node.shutdown().wait(SHUTDOWN_TIMEOUT);
    match agent.failure() {
        Some(reason) => Err(anyhow::anyhow!(reason.to_owned()).context("the agent failed")),
        None => Ok(ExitCode::SUCCESS),
    }
}
