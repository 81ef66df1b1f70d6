//! `mesos service`.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::mpsc::channel;
use std::time::Duration;

use api::store::Store;
use clap::{ArgAction, Args};
use frameworks::driver::address_for;
use frameworks::host::{Journal, Options, Seat, Told, by_address};
use frameworks::store::MastersStore;
use frameworks::{jobs, services};
use master::Network;

use super::services::{JobPorts, name_server, serve_versions};
use super::{SHUTDOWN_TIMEOUT, interrupted, start_node};
use crate::client::ClusterFlags;
use crate::flags::LogFlags;
use crate::http;

/// How long the masters may take to hear that another scheduler can take over.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Args, Debug, Clone)]
#[command(after_help = "Examples:
  mesos service --master=m1:5050,m2:5050,m3:5050
  curl -H 'Content-Type: application/json' localhost:8080/v2/apps -d '{\"id\":\"web\",\"cmd\":\"python3 -m http.server $PORT0\",\"instances\":3}'

Programs written for Marathon find its API at this address, and `mesos jobs` the jobs. Tasks go on while this command does not run. Of several such commands one
works; the others send clients there, and take over when it ends. `mesos master --services` does the same without another daemon.")]
pub(crate) struct ServiceFlags {
    /// The port of the API.
    #[arg(long = "port", default_value_t = 8080)]
    port: u16,
    /// The IP address to listen on, which the masters must be able to reach. By default, that of the network to them.
    #[arg(long = "ip", value_name = "IP")]
    ip: Option<IpAddr>,
    /// Answer questions for the names of apps at this port, by DNS: `web.marathon.mesos` has the addresses of /web.
    #[arg(long = "dns_port", value_name = "PORT")]
    dns_port: Option<u16>,
    /// Keep the apps in this directory, for masters of Apache Mesos. By default, the masters keep them.
    #[arg(long = "work_dir", value_name = "DIR")]
    work_dir: Option<PathBuf>,
    /// From where apps may be changed: 10.1.0.0/16,10.2.3.4. By default, only from this machine.
    #[arg(long = "allow_changes_from", value_name = "CIDR,…", value_delimiter = ',', action = ArgAction::Set)]
    allow_changes_from: Vec<Network>,
    #[command(flatten)]
    jobs: JobPorts,
    #[command(flatten)]
    cluster: ClusterFlags,
    #[command(flatten)]
    log: LogFlags,
}

pub(crate) fn run(flags: ServiceFlags) -> anyhow::Result<ExitCode> {
    flags.log.start("service")?;
    let interrupted = interrupted()?;
    let masters = flags.cluster.masters()?;
    let ip = match flags.ip {
        Some(ip) => ip,
        None => address_for(&masters)?,
    };
    let address = SocketAddr::new(ip, flags.port).to_string();
    let builder =
        libprocess::Node::builder().listen(address).delegate(services::ID).tls(http::tls().cloned());
    let node = start_node(builder)?;
    let url = format!("{}://{}", http::scheme(), node.address());
    let networks = flags.allow_changes_from;
    let may_change = Arc::new(move |from: IpAddr| {
        from.is_loopback() || from == ip || networks.iter().any(|it| it.contains(from))
    });
    let (tell, told) = channel();
    let interrupt = tell.clone();
    interrupted.settled(move |_| _ = interrupt.send(None));
    let account = http::account().cloned();
    let store: Arc<dyn Store> = match &flags.work_dir {
        Some(directory) => Arc::new(Journal::open(directory)?),
        None => MastersStore::connect(&node, masters.clone(), account.clone())?,
    };
    let options = |told: Box<dyn Fn(Told) + Send>| {
        let may_change = may_change.clone();
        Options {
            seat: match flags.work_dir {
                Some(_) => Seat::Alone(masters.clone(), account.clone()),
                None => Seat::OneOfSeveral(masters.clone(), account.clone()),
            },
            store: store.clone(),
            url: url.clone(),
            admit: by_address(move |from| may_change(from)),
            told,
        }
    };
    let names = flags.dns_port.map(|port| name_server(SocketAddr::new(ip, port))).transpose()?;
    let (of_services, of_jobs) = (tell.clone(), tell);
    let hears = Box::new(move |told| _ = of_services.send(Some(told)));
    let services = node.spawn(services::ID, services::Host::new(options(hears), names))?;
    let hears = Box::new(move |told| {
        if matches!(told, Told::Failed(_)) {
            let _ = of_jobs.send(Some(told));
        }
    });
    let jobs = node.spawn(jobs::ID, jobs::Host::new(options(hears), ()))?;
    serve_versions(&jobs, &node)?;
    let ports = flags.jobs.serve(&jobs, |port| {
        let at = SocketAddr::new(ip, port).to_string();
        start_node(libprocess::Node::builder().listen(at).delegate(jobs::ID).tls(http::tls().cloned()))
    })?;
    let failed = loop {
        match told.recv() {
            Ok(Some(Told::Works)) => println!("services at {url}"),
            Ok(Some(Told::StandsBy(url))) => {
                println!("services at {url}; this one takes over when that ends")
            }
            Ok(Some(Told::Failed(why))) => break Some(why),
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
        anyhow::bail!("the scheduler of services has ended: {why}");
    }
    Ok(ExitCode::SUCCESS)
}
