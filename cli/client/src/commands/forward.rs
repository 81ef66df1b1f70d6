//! `mesos forward`: leads a port of this computer to a port in a container.

use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::num::NonZeroU16;
use std::process::ExitCode;
use std::str::FromStr;

use anyhow::Context;
use clap::Args;
use mesos_api::built_in::CONNECT;

use super::exec::{run_in, running};
use crate::client::{Client, ClusterFlags};
use crate::output::outln;
use crate::task_io::SessionOptions;

#[derive(Args, Debug, Clone)]
#[command(after_help = "Examples:
  mesos forward shop/db 5432           127.0.0.1:5432 leads to port 5432 of the database
  mesos forward web 8080:80            127.0.0.1:8080 leads to port 80
  mesos forward web 0:80               a free local port, which is printed

Runs until Ctrl-C. Each TCP connection goes through the masters to the loopback address of an instance that runs at that time, so
the service need not publish a port. It needs the rights of `mesos exec`. Other users of this computer can connect to the port too.")]
pub(crate) struct ForwardFlags {
    /// A service, a running job or a task.
    #[arg(value_name = "NAME")]
    name: String,
    /// The port in the container, after the local port if that differs.
    #[arg(value_name = "[LOCAL:]PORT")]
    ports: Ports,
    #[command(flatten)]
    cluster: ClusterFlags,
}

#[derive(Debug, Clone, Copy, PartialEq)]
struct Ports {
    /// 0 is any free port.
    local: u16,
    remote: NonZeroU16,
}

#[derive(Debug, PartialEq, thiserror::Error)]
#[error("expected PORT or LOCAL:PORT, such as 5432 or 8080:80")]
struct InvalidPorts;

impl FromStr for Ports {
    type Err = InvalidPorts;

    fn from_str(text: &str) -> Result<Ports, InvalidPorts> {
        let (local, remote) = text.split_once(':').unwrap_or((text, text));
        Ok(Ports {
            local: local.parse().or(Err(InvalidPorts))?,
            remote: remote.parse().or(Err(InvalidPorts))?,
        })
    }
}

pub(crate) fn run(flags: ForwardFlags) -> anyhow::Result<ExitCode> {
    let client = flags.cluster.client()?;
    let Ports { local, remote } = flags.ports;
    // A wrong name is an error now, and not at the first connection.
    running(&client, &flags.name)?;
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, local))
        .with_context(|| format!("cannot listen on port {local}; choose another, as in 18080:{remote}"))?;
    outln!("{} leads to port {remote} of {}, until Ctrl-C", listener.local_addr()?, flags.name);
    loop {
        let (connection, _) = listener.accept().context("cannot accept a connection")?;
        let client = client.clone();
        let name = flags.name.clone();
        std::thread::Builder::new().name("forward".to_owned()).spawn(move || {
            if let Err(error) = relay(&client, &name, remote, &connection) {
                eprintln!("a connection has failed: {error:#}");
            }
            // That also ends the thread that reads from it.
            let _ = connection.shutdown(Shutdown::Both);
        })?;
    }
}

/// The program in the container says on stderr why it cannot connect.
fn relay(client: &Client, name: &str, port: NonZeroU16, connection: &TcpStream) -> anyhow::Result<()> {
    connection.set_nodelay(true)?;
    let options = SessionOptions {
        input: true,
        source: Some(connection.try_clone()?.into()),
        sink: Some(connection.try_clone()?.into()),
        ..SessionOptions::default()
    };
    run_in(client, &running(client, name)?, &[CONNECT.to_owned(), port.to_string()], options).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_local_port_is_the_containers_unless_it_is_named() {
        let parsed = |text: &str| text.parse().map(|ports: Ports| (ports.local, ports.remote.get()));
        assert_eq!(["80", "8080:80", "0:80"].map(parsed), [Ok((80, 80)), Ok((8080, 80)), Ok((0, 80))]);
        for text in ["0", "80:0", "web", "1:2:3", "70000"] {
            assert_eq!(parsed(text), Err(InvalidPorts), "{text}");
        }
    }
}
