//! `mesos master`.

use std::net::{IpAddr, SocketAddr, ToSocketAddrs, UdpSocket};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context;
use clap::Args;
use libprocess::{Future, Tls};
use mesos_api::flag;
use mesos_detector::HostPort;

use super::interrupted;
use crate::flags::{ListenFlags, LogFlags};
use crate::futures::{first, wait_for};
use crate::keys::{NodeKeys, renewal};
use crate::node::{SHUTDOWN_TIMEOUT, node_builder, start_node};
use crate::schedulers::ServicesFlags;
use crate::setup::restart_check::{RestartCheck, Start};
use crate::{Mesos, notify, schedulers as services};

/// How long a ZooKeeper that does not respond may delay the exit.
const WITHDRAWAL_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Args, Debug, Clone)]
#[command(after_help = "Examples:
  mesos master --work_dir=/var/lib/mesos
  mesos master --work_dir=/var/lib/mesos --masters=m1:5050,m2:5050,m3:5050 --keys=/etc/mesos/master-keys
                                             one of three masters, of which any one may fail
  mesos master --registry=in_memory --port=5050 --cluster=test
  mesos master --work_dir=/var/lib/mesos --keys=/etc/mesos/keys
                                             with TLS and authentication
  mesos master --work_dir=/var/lib/mesos --services
                                             with the service scheduler and its Marathon API on port 8080
  MESOS_WORK_DIR=/var/lib/mesos mesos master

`mesos init` and `mesos join --master` configure and start a secure master for you.
Without --keys or --trusted_networks, a master serves only its own machine.")]
pub(crate) struct MasterFlags {
    /// Port to listen on.
    #[arg(long = "port", default_value_t = 5050)]
    port: u16,
    #[command(flatten)]
    listen: ListenFlags,
    /// In a cluster from `mesos init`, how long the certificates of nodes are valid. They are renewed after a third
    /// of that time. Defaults to 7days.
    #[arg(long = "certificate_lifetime", value_name = "DURATION", value_parser = crate::flags::duration)]
    certificate_lifetime: Option<Duration>,
    #[command(flatten)]
    services: ServicesFlags,
    #[command(flatten)]
    log: LogFlags,
    #[command(flatten)]
    master: mesos_master::Flags,
}

pub(crate) fn run(flags: Box<MasterFlags>, mesos: &Mesos) -> anyhow::Result<ExitCode> {
    let log_file = flags.log.start("master")?;
    let interrupted = interrupted()?;
    let MasterFlags { port, listen, certificate_lifetime, services, log, mut master } = *flags;
    master.external_log_file = master.external_log_file.or(log_file);
    master.others = flag::shown(&log);
    master.others.extend(flag::shown(&services));
    master.others.extend(flag::shown(&listen));
    master.others.insert("port".to_owned(), port.to_string());
    let keys = listen.keys.as_deref().map(NodeKeys::open).transpose()?;
    keys.iter().for_each(|keys| crate::setup::membership::add_learned(&mut master.masters, keys, port));
    let masters = master.masters.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
    let tls = match &keys {
        Some(keys) => Some(keys.secure_master(&mut master, certificate_lifetime)?),
        None => Tls::from_env()?,
    };
    if let Some(own) = tls.as_ref().and_then(|it| it.identity.as_ref()).filter(|_| listen.keys.is_none()) {
        let names = libprocess::tls::subject_alt_names(&own.certificate)?;
        if names.is_empty() {
            tracing::warn!(
                "the certificate has no subjectAltName, so the CLI rejects it, and daemons accept it from any machine"
            );
        }
        if master.hostname.is_none() && !names.is_empty() && !has_address(&names) {
            let machine = nix::unistd::gethostname()?.to_string_lossy().into_owned();
            let known = Vec::from_iter(master.masters.iter().map(HostPort::host).chain([&*machine]));
            master.hostname = certified_hostname(&names, &known, |host| is_own_host(host, &listen));
            if master.hostname.is_none() && listen.ip.is_none_or(|ip| !ip.is_loopback()) {
                tracing::warn!(
                    "no name in the certificate resolves to this machine, so clients may reject it; set --hostname"
                );
            }
        }
    }
    let access = master.access_policy();
    master.security.http.access.log(master.security.authenticates_all());
    let listen = listen.facing(&master.masters, &access)?;
    match keys {
        Some(keys) => {
            renewal::start_for_master(keys, listen.advertise_ip.or(listen.ip), certificate_lifetime, &master)?
        }
        None => anyhow::ensure!(
            certificate_lifetime.is_none(),
            "--certificate_lifetime has no effect without --keys"
        ),
    }
    // Requests wait until all actors exist. Clients take a 404 to mean that a feature or an object is absent.
    let held_node = |listen: &ListenFlags, port, delegate: &str| {
        start_node(node_builder(listen, port, delegate, tls.clone()).hold_requests(true), &access)
    };
    let own_node = held_node(&listen, port, mesos_master::PROCESS_ID)?;
    let user = services.services_user;
    let queue = services::queue_settings(&master, tls.as_ref())?;
    let tls_hostname = master.hostname.clone().filter(|host| tls.is_some() && !host.contains(':'));
    let start = listen.keys.as_ref().and_then(|keys| Start::read(keys, master.clone(), own_node.address()));
    let master = mesos.start_master(&own_node, master)?;
    if let Some(start) = start {
        own_node.spawn("restart-check", RestartCheck { master: master.local(), start: start.into() })?;
    }
    if services.services {
        // `--advertise_port` applies only to the master's own port.
        let listen = ListenFlags { advertise_port: None, ..listen };
        let api = held_node(&listen, services.services_port, mesos_services::ID)
            .context("--services_port chooses another port for the services API")?;
        let url = match tls_hostname {
            Some(host) => format!("https://{host}:{}", api.address().port()),
            None => services::url(&api, &tls),
        };
        let ip = listen.ip.unwrap_or(IpAddr::from([0, 0, 0, 0]));
        let dns_address = services.dns_port.map(|port| SocketAddr::new(ip, port));
        let port = Some(services::ApiPort { node: api, url, master_url: None });
        let config = services::ServicesConfig {
            port,
            dns_address,
            role: services.services_role,
            subnet: services.services_subnet,
        };
        services::start(&own_node, &master, queue, services.max_shipping_size, Some(config), user)?;
    } else {
        services::start(&own_node, &master, queue, services.max_shipping_size, None, user)?;
    }
    own_node.resume_requests();
    crate::name_services::warn_if_ignored();
    let version = mesos_http::VERSION;
    tracing::info!(version, address = %own_node.address(), id = master.info.id, masters, "master started");
    crate::watchdog::start(mesos, own_node.clone(), &[mesos_master::PROCESS_ID, mesos_master::ALLOCATOR_ID])?;
    let contender = master.contender.clone();
    notify::start(move || {
        let status = contender.dispatch(|contender, ctx| {
            ctx.and_then(contender.has_opened_registry(), |contender, is_open, _| match is_open {
                true => contender.status_line().map(notify::DaemonStatus::Ready),
                false => Future::ready(notify::DaemonStatus::Opening),
            })
        });
        status.flatten()
    })?;
    // The future is abandoned if the master's actors terminate without a reason.
    let fatal =
        master.fatal.outcome().map(|why| why.unwrap_or_else(|_| "its actors have terminated".to_owned()));
    let schedulers = services::termination(&own_node, services.services).map(Some);
    let end = first([interrupted.map(|()| None), fatal.map(Some), schedulers]);
    let fatal = wait_for(end).flatten();
    notify::stopping();
    let _ = master.contender.dispatch(|contender, _| contender.withdraw()).flatten().wait(WITHDRAWAL_TIMEOUT);
    let _ = own_node.shutdown().wait(SHUTDOWN_TIMEOUT);
    match fatal {
        Some(reason) => Err(anyhow::anyhow!(reason).context("the master failed")),
        None => Ok(ExitCode::SUCCESS),
    }
}

/// Returns whether a certificate with these alternative names is valid for an IP address that other machines can reach.
/// Otherwise clients reject it after a redirect to the master's address.
fn has_address(names: &[String]) -> bool {
    names.iter().any(|name| name.parse::<IpAddr>().is_ok_and(|ip| !ip.is_loopback()))
}

/// Returns this machine's name among a certificate's alternative `names`. A wildcard is tried with each of the `known` hosts.
fn certified_hostname(names: &[String], known: &[&str], is_own: impl Fn(&str) -> bool) -> Option<String> {
    let is_host = |name: &&str| *name != "localhost" && name.parse::<IpAddr>().is_err();
    let labels = known.iter().copied().filter(is_host).filter_map(|host| host.split('.').next());
    let mut hosts =
        names.iter().map(String::as_str).filter(is_host).flat_map(|name| match name.strip_prefix("*.") {
            Some(domain) => labels.clone().map(|label| format!("{label}.{domain}")).collect(),
            None => vec![name.to_owned()],
        });
    hosts.find(|host| is_own(host))
}

/// Returns whether `host` resolves to the master's address. Blocks on DNS.
fn is_own_host(host: &str, listen: &ListenFlags) -> bool {
    let given = listen.advertise_ip.or(listen.ip).filter(|ip| !ip.is_unspecified());
    let is_own = |ip: IpAddr| given.map_or_else(|| UdpSocket::bind((ip, 0)).is_ok(), |it| it == ip);
    (host, 0).to_socket_addrs().is_ok_and(|mut all| all.any(|it| is_own(it.ip())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_master_takes_its_hostname_from_a_certificate_without_addresses() {
        let masters = ["m1.example.org", "m2"];
        let hostname = |names: &[&str]| {
            let names = Vec::from_iter(names.iter().map(ToString::to_string));
            certified_hostname(&names, &masters, |host| ["localhost", "m2.example.org"].contains(&host))
        };
        let own = Some("m2.example.org".to_owned());
        assert_eq!(hostname(&["localhost", "127.0.0.1", "m1.example.org", "m2.example.org"]), own);
        assert_eq!(hostname(&["*.example.org"]), own);
        assert_eq!(["10.0.0.2", "127.0.0.1"].map(|it| has_address(&[it.to_owned()])), [true, false]);
        assert_eq!(hostname(&["m1.example.org"]), None);
    }
}
