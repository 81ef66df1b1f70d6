//! Runs the service scheduler and the batch queue inside a master, with the resolver of their names, their description and the book.

use std::net::SocketAddr;
use std::path::PathBuf;

use anyhow::Context;
use clap::{ArgAction, Args};
use libprocess::http::{Method, Realm, Response, RouteOptions};
use libprocess::{Future, Node, Process, Tls, Upid};
use mesos_api::flag::Bytes;
use mesos_api::names::Kind;
use mesos_batch_shipping::store::{self, ShipmentStore};
use mesos_discovery::Subnet;
use mesos_host::{Options, Port, Resolver};
use mesos_services as services;
use mesos_services::{NameReplica, NameServer};
use serde::Serialize;

/// The default of `--max_shipping_size`.
pub(crate) const SHIPPING_SIZE: Bytes = Bytes(64 << 30);

#[derive(Args, Debug, Clone, Serialize)]
pub(crate) struct ServicesFlags {
    /// Run the service scheduler, with Marathon's API, in the leading master.
    #[arg(long = "services", default_value_t = false, action = ArgAction::Set)]
    pub(crate) services: bool,
    /// Port of the services API. The master also serves it under /services/.
    #[arg(long = "services_port", default_value_t = 8080)]
    pub(crate) services_port: u16,
    /// Default role for services, like Marathon's --mesos_role. Defaults to `*`.
    #[arg(long = "services_role", value_name = "ROLE", value_parser = role)]
    pub(crate) services_role: Option<String>,
    /// Unix user of new services and jobs that name none and are in no team. Without --keys, defaults to the user of this daemon.
    #[arg(long = "services_user", value_name = "USER", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub(crate) services_user: Option<String>,
    /// Network for the addresses within stacks. It must not overlap any network that the agents use.
    #[arg(long = "services_subnet", value_name = "CIDR", default_value_t)]
    pub(crate) services_subnet: Subnet,
    /// Serve DNS for services on this port: `web.marathon.mesos` resolves to the instances of /web.
    #[arg(long = "dns_port", value_name = "PORT", requires = "services")]
    pub(crate) dns_port: Option<u16>,
    /// Disk space for the directories that `mesos submit` ships, and for their results. See also `mesos admin queue file-limit`.
    #[arg(long = "max_shipping_size", value_name = "SIZE", default_value_t = SHIPPING_SIZE)]
    pub(crate) max_shipping_size: Bytes,
}

/// Resolves with a reason when the host of either scheduler on `node` terminates. A host restarts its
/// scheduler, but only a restart of the daemon replaces a host.
pub(crate) fn termination(node: &Node, has_services: bool) -> Future<String> {
    crate::futures::first(has_services.then_some(services::ID).into_iter().chain([mesos_batch::ID]).map(
        |id| {
            node.wait(Upid::new(id, node.address())).map(move |()| format!("the actor `{id}` has terminated"))
        },
    ))
}

/// Serves `/openapi.json`.
struct Description;

impl Process for Description {
    const AUTHORIZES_REQUESTS: bool = true;

    fn initialize(&mut self, ctx: &mut libprocess::Context<Self>) {
        static JSON: std::sync::LazyLock<String> = std::sync::LazyLock::new(|| {
            let mut api = mesos_api::openapi::Document::new::<mesos_services_api::spec::Invalid>();
            services::describe(&mut api);
            mesos_batch::describe(&mut api);
            api.finish().to_string()
        });
        let options = RouteOptions::help("The API for stacks, jobs, logs and machines, in OpenAPI 3.1.");
        ctx.route_with("/", options.only(Method::GET).realm(Realm::ReadOnly), |_, _, _| {
            Response::json(JSON.as_str())
        });
    }
}

/// Parses the value of `--services_role`.
fn role(text: &str) -> Result<String, mesos_api::roles::RoleError> {
    mesos_api::roles::validate(text).map(|()| text.to_owned())
}

/// Starts the DNS server for services.
fn name_server(at: SocketAddr) -> anyhow::Result<NameServer> {
    let server = NameServer::start(at)
        .with_context(|| format!("cannot serve DNS at {at}; choose another --dns_port"))?;
    tracing::info!(at = %server.address(), "name server started");
    Ok(server)
}

/// Returns a node's base URL.
pub(crate) fn url(node: &Node, tls: &Option<Tls>) -> String {
    format!("{}://{}", if tls.is_some() { "https" } else { "http" }, node.address())
}

/// A separate node for the schedulers' APIs. It shuts down with the master's node.
pub(crate) struct ApiPort {
    pub(crate) node: Node,
    pub(crate) url: String,
    /// The master's base URL, if this node may shut down earlier. The frameworks then advertise their paths below it.
    pub(crate) master_url: Option<String>,
}

/// The configuration of a master that runs services.
pub(crate) struct ServicesConfig {
    pub(crate) port: Option<ApiPort>,
    pub(crate) dns_address: Option<SocketAddr>,
    pub(crate) role: Option<String>,
    pub(crate) subnet: Subnet,
}

/// Returns the settings of the batch queue in a master with these flags.
pub(crate) fn queue_settings(
    flags: &mesos_master::Flags,
    tls: Option<&Tls>,
) -> anyhow::Result<mesos_batch::Settings> {
    let read = |file: &PathBuf| {
        std::fs::read_to_string(file).with_context(|| format!("cannot read `{}`", file.display()))
    };
    let ca = tls.and_then(|it| it.ca.as_ref()).filter(|it| it.is_file()).map(read).transpose()?;
    // A PEM bundle can include a private key, which no job may see.
    let ca = ca.filter(|pem| !pem.contains("PRIVATE KEY"));
    Ok(mesos_batch::Settings {
        issues_tokens: tls.is_none_or(|it| ca.is_some() && !it.require_client_certificate),
        keyring: flags.security.http.managed.as_ref().and_then(|it| it.keyring().cloned()),
        ca,
        roles: flags.roles.clone(),
        ..Default::default()
    })
}

/// Starts the batch queue on a master's node, and with a `config` also services. The schedulers are active while
/// that master leads, and store their state with the masters.
pub(crate) fn start(
    node: &Node,
    master: &mesos_master::Handle,
    queue: mesos_batch::Settings,
    shipping_size: Bytes,
    config: Option<ServicesConfig>,
    user: Option<String>,
) -> anyhow::Result<()> {
    let port = config.as_ref().and_then(|it| it.port.as_ref());
    let (url, master_url) = port.map(|it| (it.url.clone(), it.master_url.clone())).unwrap_or_default();
    let webui_url = |id: &str| Some(format!("{}/{id}", master_url.as_ref()?));
    let options = |owner: &str| {
        let local = master.local();
        Options {
            store: local.store(owner),
            url: url.clone(),
            admit: Box::new(move |request| local.admit(request)),
        }
    };
    let shipments = ShipmentStore::new(
        master.work_dir.as_ref().map(|dir| dir.join("shipping")),
        *shipping_size,
        // Uploads stop well before the disk counts as full, when the master would refuse everyone's changes.
        |directory| mesos_master::disk_shortage(directory, 4),
    );
    let shipments = Some(node.spawn(store::ID, shipments)?);
    let allowed_roles = queue.roles.clone();
    let keyring = queue.keyring.clone();
    let settings = mesos_batch::Settings {
        shipments: shipments.clone(),
        metrics: Some(mesos_batch::QueueMetrics::new(node.metrics())),
        permissions: master.anonymous.clone(),
        ..queue
    };
    let jobs = mesos_batch::Host::new(Options { url: String::new(), ..options(mesos_batch::ID) }, settings);
    let mut resolver = Resolver::default();
    resolver.add(
        node.spawn(mesos_batch::ID, jobs.with_user(user.clone()))?,
        &[Kind::Job],
        "/queue",
        &["names"],
    );
    node.spawn("openapi.json", Description)?;
    node.spawn(mesos_book::ID, mesos_book::Book)?;
    let Some(ServicesConfig { port, dns_address, role, subnet }) = config else {
        return Ok(node.spawn(Resolver::ID, resolver).map(drop)?);
    };
    let names = dns_address.map(name_server).transpose()?;
    if let Some(server) = names.clone() {
        let file = master.work_dir.as_ref().map(|dir| dir.join("service-table.json"));
        node.spawn("names", NameReplica::new(server, file))?;
    }
    let services = node.spawn(
        services::ID,
        services::Host::new(options(services::ID), services::Companions { names, shipments, keyring })
            .with_webui_url(webui_url(services::ID))
            .with_role(role)
            .with_allowed_roles(allowed_roles)
            .with_permissions(master.anonymous.clone())
            .with_subnet(subnet)
            .with_user(user),
    )?;
    resolver.add(services.clone(), &[Kind::Stack, Kind::Service], "/v1", &["names"]);
    node.spawn(Resolver::ID, resolver)?;
    if let Some(ApiPort { node: port, .. }) = port {
        master.protect(&port);
        port.spawn(services::ID, Port(services.clone()))?;
        port.resume_requests();
        node.wait(&services).on_complete(move |_| drop(port.shutdown()));
    }
    Ok(())
}
