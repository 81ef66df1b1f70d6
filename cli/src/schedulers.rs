//! Runs the schedulers of services and jobs beside a master.

use std::net::SocketAddr;

use anyhow::Context;
use clap::{ArgAction, Args};
use frameworks::host::{Options, Port, Seat};
use frameworks::services::NameServer;
use frameworks::{jobs, services};
use libprocess::{Node, Pid, Tls};
use serde::Serialize;

#[derive(Args, Debug, Clone, Serialize)]
pub(super) struct ServicesFlags {
    /// Keep services running, and run jobs: schedulers with the APIs of Marathon and Metronome work beside the leading master.
    #[arg(long = "services", default_value_t = false, action = ArgAction::Set)]
    pub(super) services: bool,
    /// The port of these APIs. The master has them below /services/ and /jobs/, too.
    #[arg(long = "services_port", default_value_t = 8080)]
    pub(super) services_port: u16,
    /// The role of services that name none, as Marathon's --mesos_role. By default `*`.
    #[arg(long = "services_role", value_name = "ROLE", value_parser = role)]
    pub(super) services_role: Option<String>,
    /// Answer questions for the names of apps at this port, by DNS: `web.marathon.mesos` has the addresses of /web.
    #[arg(long = "dns_port", value_name = "PORT", requires = "services")]
    pub(super) dns_port: Option<u16>,
    #[command(flatten)]
    pub(super) jobs: JobPorts,
}

/// Ports for programs that want the API of jobs for themselves.
#[derive(Args, Debug, Clone, Default, Serialize)]
pub(super) struct JobPorts {
    /// A port that has what clients of Metronome expect.
    #[arg(long = "metronome_port", value_name = "PORT")]
    metronome_port: Option<u16>,
    /// A port that has what clients of Chronos expect.
    #[arg(long = "chronos_port", value_name = "PORT")]
    chronos_port: Option<u16>,
}

impl JobPorts {
    /// Listens on these ports. `listen` starts a node on one.
    pub(super) fn serve(
        &self,
        host: &Pid<jobs::Host>,
        listen: impl Fn(u16) -> anyhow::Result<Node>,
    ) -> anyhow::Result<Vec<Node>> {
        let ports = [self.metronome_port, self.chronos_port].into_iter().flatten();
        let nodes = ports.map(|port| {
            let node = listen(port)?;
            node.spawn(jobs::ID, Port(host.clone()))?;
            Ok(node)
        });
        nodes.collect()
    }
}

/// Serves jobs beside services: `/v1/jobs` is a path of Metronome, and Marathon has no such one.
pub(super) fn serve_versions(host: &Pid<jobs::Host>, node: &Node) -> anyhow::Result<()> {
    Ok(jobs::VERSIONS.into_iter().try_for_each(|id| node.spawn(id, Port(host.clone())).map(drop))?)
}

/// Reads the value of `--services_role`.
pub(super) fn role(text: &str) -> Result<String, String> {
    api::roles::validate(text).map(|()| text.to_owned()).map_err(|error| error.to_string())
}

/// Starts a name server for the apps.
pub(super) fn name_server(at: SocketAddr) -> anyhow::Result<NameServer> {
    let server = NameServer::start(at)
        .with_context(|| format!("no name server at {at}; --dns_port chooses another port"))?;
    tracing::info!(at = %server.address(), "name server started");
    Ok(server)
}

/// The URL of a node.
pub(super) fn url(node: &Node, tls: &Option<Tls>) -> String {
    format!("{}://{}", if tls.is_some() { "https" } else { "http" }, node.address())
}

/// Starts the schedulers on the node of a master. They work while that master leads, and keep their state with the masters. `port` is a
/// node for their APIs, with its URL. It ends with the other node.
pub(super) fn start(
    node: &Node,
    master: &master::Handle,
    port: Option<(Node, String)>,
    names_at: Option<SocketAddr>,
    role: Option<String>,
) -> anyhow::Result<Pid<jobs::Host>> {
    let url = port.as_ref().map(|(_, url)| url.clone()).unwrap_or_default();
    let options = |owner: &str| {
        let reader = master.reader();
        Options {
            seat: Seat::BesideMaster,
            store: reader.store(owner),
            url: url.clone(),
            admit: Box::new(move |request| reader.admit(request)),
            told: Box::new(|_| {}),
        }
    };
    let names = names_at.map(name_server).transpose()?;
    let services =
        node.spawn(services::ID, services::Host::new(options(services::ID), names).with_role(role))?;
    let jobs = node.spawn(jobs::ID, jobs::Host::new(options(jobs::ID), ()))?;
    if let Some((port, _)) = port {
        if let Some(guard) = master.guard.clone() {
            port.set_guard(guard);
        }
        port.spawn(services::ID, Port(services.clone()))?;
        serve_versions(&jobs, &port)?;
        node.wait(&services).settled(move |_| drop(port.shutdown()));
    }
    Ok(jobs)
}
