//! `mesos service`.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::mpsc::channel;
use std::time::Duration;

use clap::Args;
use libprocess::Future;
use libprocess::access::Senders;
use libprocess::http::Request;
use mesos_api::store::Store;
use mesos_auth::AuthPolicy;
use mesos_auth::flags::{DaemonAuthConfig, HttpFlags};
use mesos_batch::jobs;
use mesos_discovery::Subnet;
use mesos_driver::address_for;
use mesos_driver::store::MastersStore;
use mesos_services as services;
use mesos_services::host::{HaMode, Journal, LeadershipEvent, Options};

use super::{SHUTDOWN_TIMEOUT, interrupted, start_node};
use crate::advertise::{default_ip, is_localhost};
use crate::client::ClusterFlags;
use crate::error::CommandError;
use crate::flags::LogFlags;
use crate::http;
use crate::keys::Keys;
use crate::output::outln;
use crate::schedulers::{JobPorts, default_user, name_server, role, serve_versions, termination};

/// How long to wait for the masters to learn that a standby scheduler can take over.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Args, Debug, Clone)]
#[command(after_help = "Examples:
  mesos service --master=m1:5050,m2:5050,m3:5050
  curl -H 'Content-Type: application/json' localhost:8080/v2/apps -d '{\"id\":\"web\",\"cmd\":\"python3 -m http.server $PORT0\",\"instances\":3}'

Serves the Marathon API and the job API that `mesos jobs` uses. Tasks keep running while this daemon is down. With several
daemons, one is active; the standbys proxy requests to it and take over if it exits.
`mesos master --services` does the same without another daemon.")]
pub(crate) struct ServiceFlags {
    /// Port of the API.
    #[arg(long = "port", default_value_t = 8080)]
    port: u16,
    /// IP address to listen on; must be reachable from the masters. Defaults to the address that routes to
    /// them.
    #[arg(long = "ip", value_name = "IP")]
    ip: Option<IpAddr>,
    /// Default role for apps, like Marathon's --mesos_role. Defaults to `*`.
    #[arg(long = "services_role", alias = "mesos_role", value_name = "ROLE", value_parser = role)]
    services_role: Option<String>,
    /// Unix user of new apps and jobs that name none and are in no team. Defaults to `nobody` with --keys, and otherwise
    /// to the user of this daemon.
    #[arg(long = "services_user", value_name = "USER", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    services_user: Option<String>,
    /// Network for the addresses within stacks. It must not overlap any network that the agents use.
    #[arg(long = "services_subnet", value_name = "CIDR", default_value_t)]
    services_subnet: Subnet,
    /// Serve DNS for apps on this port: `web.marathon.mesos` resolves to the instances of /web.
    #[arg(long = "dns_port", value_name = "PORT")]
    dns_port: Option<u16>,
    /// Store state in this directory instead of in the masters. Required with Apache Mesos masters.
    #[arg(long = "work_dir", value_name = "DIR")]
    work_dir: Option<PathBuf>,
    /// Client credentials, in the format of a master's --credentials. If set, every API request must
    /// authenticate.
    #[arg(long = "http_credentials", alias = "credentials", value_name = "FILE")]
    http_credentials: Option<PathBuf>,
    #[command(flatten)]
    http: HttpFlags,
    #[command(flatten)]
    jobs: JobPorts,
    #[command(flatten)]
    cluster: ClusterFlags,
    #[command(flatten)]
    log: LogFlags,
}

impl ServiceFlags {
    /// Loads the credentials and ACLs for API clients.
    fn gate(&self, keys: Option<&Keys>) -> anyhow::Result<AuthPolicy> {
        let (mut accounts, mut http) = (self.http_credentials.clone(), self.http.clone());
        if let Some(keys) = keys {
            keys.protect_service(&mut accounts, &mut http);
        }
        // The whole API is in the read-write realm, and credentials have no other use here.
        http.authenticate_http_readwrite |=
            accounts.is_some() || http.jwt_secret_key.is_some() || http.authenticate_http_readonly;
        let gate = http.read(DaemonAuthConfig {
            realms: "mesos-service",
            delegate: services::ID,
            credentials: "http_credentials",
            accounts: accounts.as_deref(),
            needs_accounts: false,
            closed: Vec::new(),
        });
        gate.map_err(|invalid| anyhow::anyhow!("--{}: {}", invalid.flag, invalid.reason))
    }
}

pub(crate) fn run(mut flags: ServiceFlags, mesos: &crate::Mesos) -> anyhow::Result<ExitCode> {
    mesos.add_security(&mut flags.http);
    flags.log.start("service")?;
    flags.work_dir.iter().try_for_each(|it| mesos.check_authorizer(it))?;
    let interrupted = interrupted()?;
    let masters = flags.cluster.masters()?;
    // The schedulers accept messages only from the leading master, which they contact first.
    let access = flags.http.access.policy(Senders::Related, []);
    let ip = match flags.ip {
        Some(ip) => ip,
        None => match (address_for(&masters)?, masters.hosts()?) {
            // A master's name may resolve to a loopback address on its own machine.
            (ip, hosts) if ip.is_loopback() && !hosts.iter().all(is_localhost) => {
                default_ip(&hosts, &access)?
            }
            (ip, _) => ip,
        },
    };
    let keys = flags.cluster.keys.as_deref().map(Keys::open).transpose()?;
    // This daemon has no copy of the directory, so it would lend its own permissions to all of its clients.
    if crate::tenancy::is_signed_in() || keys.as_ref().is_some_and(Keys::is_managed) {
        let why = "`mesos service` cannot enforce teams, and a cluster from `mesos init` does not need it: the masters \
                   run the schedulers. Use `mesos run`, `mesos deploy` and `mesos jobs` directly. If the schedulers are \
                   disabled, set MESOS_SERVICES=true in master.env on each master, and restart the masters";
        return Err(CommandError::Usage(why.to_owned()).into());
    }
    let user = default_user(flags.services_user.clone(), keys.is_some());
    let gate = flags.gate(keys.as_ref())?;
    // The client certificate names no host, so clients could not verify it.
    let tls = keys.as_ref().map(Keys::of_master).transpose()?.or_else(|| http::tls().cloned());
    flags.http.access.log(!gate.closed.is_empty());
    let listen = |port: u16, delegate: &str| {
        let at = SocketAddr::new(ip, port).to_string();
        let builder = libprocess::Node::builder().listen(at).delegate(delegate).tls(tls.clone());
        let node = start_node(builder.hold_requests(true), &access)?;
        if let Some(guard) = gate.clone().guard() {
            node.set_guard(guard);
        }
        gate.report_authorizer_panics(&node);
        gate.audit.observe(&node);
        anyhow::Ok(node)
    };
    let node = listen(flags.port, services::ID)?;
    gate.start_audit_log(&node, None)?;
    let url = format!("{}://{}", http::scheme(), node.address());
    let (tell, told) = channel();
    let interrupt = tell.clone();
    interrupted.settled(move |_| _ = interrupt.send(None));
    let account = http::account().cloned();
    let store: Arc<dyn Store> = match &flags.work_dir {
        Some(directory) => Arc::new(Journal::open(directory)?),
        None => MastersStore::connect(&node, masters.clone(), account.clone())?,
    };
    flags.work_dir.iter().try_for_each(|it| mesos.record_authorizer(it))?;
    let options = |told: Box<dyn Fn(LeadershipEvent) + Send>| {
        let gate = gate.clone();
        Options {
            ha_mode: match flags.work_dir {
                Some(_) => HaMode::Standalone(masters.clone(), account.clone()),
                None => HaMode::Leased(masters.clone(), account.clone()),
            },
            store: store.clone(),
            url: url.clone(),
            admit: Box::new(move |request: Request| {
                let permissions = gate.permissions(request.principal.clone());
                Future::ready(Ok((request, permissions)))
            }),
            on_event: told,
        }
    };
    let names = flags.dns_port.map(|port| name_server(SocketAddr::new(ip, port))).transpose()?;
    let (of_services, of_jobs) = (tell.clone(), tell.clone());
    let hears = Box::new(move |told| _ = of_services.send(Some(told)));
    let services = node.spawn(
        services::ID,
        services::Host::new(options(hears), names)
            .with_role(flags.services_role)
            .with_subnet(flags.services_subnet)
            .with_user(user.clone()),
    )?;
    let hears = Box::new(move |told| {
        if matches!(told, LeadershipEvent::Failed(_)) {
            let _ = of_jobs.send(Some(told));
        }
    });
    let jobs = node
        .spawn(jobs::ID, jobs::Host::new(options(hears), jobs::Settings::DEFINITIONS_ONLY).with_user(user))?;
    termination(&node, true).settled(move |why| _ = tell.send(why.ok().map(LeadershipEvent::Failed)));
    serve_versions(&jobs, &node)?;
    let ports = flags.jobs.serve(&jobs, |port| listen(port, jobs::ID))?;
    ports.iter().chain([&node]).for_each(libprocess::Node::release_requests);
    let failed = loop {
        match told.recv() {
            Ok(Some(LeadershipEvent::Active)) => outln!("services at {url}"),
            Ok(Some(LeadershipEvent::Standby(url))) => {
                outln!("services at {url}; standing by to take over")
            }
            Ok(Some(LeadershipEvent::Failed(why))) => break Some(why),
            Ok(None) | Err(_) => break None,
        }
    };
    let left = [
        services.dispatch(|host, ctx| host.leave(ctx)).flatten(),
        jobs.dispatch(|host, ctx| host.leave(ctx)).flatten(),
    ];
    left.into_iter().for_each(|left| _ = left.wait(LEAVE_TIMEOUT));
    ports.into_iter().for_each(|port| _ = port.shutdown().wait(SHUTDOWN_TIMEOUT));
    let _ = node.shutdown().wait(SHUTDOWN_TIMEOUT);
    if let Some(why) = failed {
        anyhow::bail!("the service scheduler failed: {why}");
    }
    Ok(ExitCode::SUCCESS)
}
