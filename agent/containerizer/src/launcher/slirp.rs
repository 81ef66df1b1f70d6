//! The launcher's side of `network/slirp4netns`. slirp4netns(1) carries outgoing traffic and published UDP ports.
//!
//! The [`relay`] carries published TCP ports, for which slirp4netns has a listen backlog of 1. It also connects the
//! executor and its agent, which address each other on loopback. Both processes are children of the launcher outside
//! the container's PID namespace, so they survive the agent and are killed with the container.

use std::fs::{self, File};
use std::io::{self, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener};
use std::os::fd::AsRawFd;
use std::os::unix::net::UnixStream;

use serde_json::{Value, json};

use super::relay;
use super::relay::Route;
use crate::host::error::{LaunchError, step};
use crate::host::helper::Helper;
use crate::network::slirp::{CONTAINER_IP, PROGRAM};
use crate::plan::SlirpPlan;

// The default addresses of slirp4netns.

pub(super) struct Slirp<'a> {
    plan: &'a SlirpPlan,
    helper: Helper,
}

impl<'a> Slirp<'a> {
    /// Call this before entering the user namespace.
    pub(super) fn prepare(plan: &'a SlirpPlan) -> Result<Slirp<'a>, LaunchError> {
        let pid = std::process::id().to_string();
        let arguments = ["--configure", "--mtu=65520", "--ready-fd=3", "--api-socket=api", &pid, "eth0"];
        let helper = Helper::fork(PROGRAM, &arguments.map(str::to_owned), &plan.directory);
        Ok(Slirp { plan, helper: helper.map_err(step("start slirp4netns"))? })
    }

    /// Moves this process into a new, connected network namespace. Returns the address on which the agent can reach
    /// the executor.
    pub(super) fn enter_network(self) -> Result<SocketAddr, LaunchError> {
        let executor = executor_route().map_err(step("reserve a port for the executor"))?;
        let address = executor.to;
        let mut inbound = vec![executor];
        for &(host, container) in &self.plan.tcp {
            let listener = TcpListener::bind((host_ip(self.plan), host));
            let listener = listener.map_err(step(format!("publish TCP port {host}")))?;
            inbound.push(Route { listener, to: (CONTAINER_IP, container).into() });
        }
        let agent = self.plan.agent.filter(|agent| agent.ip().is_loopback());
        relay::unshare_network(inbound, agent, self.plan.stack.clone())
            .map_err(step("create a network namespace"))?;
        // As under Docker, any user may listen on port 80.
        fs::write("/proc/sys/net/ipv4/ip_unprivileged_port_start", "0")
            .map_err(step("open the ports below 1024"))?;
        self.helper.run().map_err(step("connect the container's network"))?;
        for &(host, container) in &self.plan.udp {
            publish_udp(self.plan, host, container).map_err(step(format!("publish UDP port {host}")))?;
        }
        Ok(address)
    }
}

/// Returns the address of the host ports. A stack's host ports serve only the agents' proxies, so they stay off the network
/// if the agent does.
fn host_ip(plan: &SlirpPlan) -> Ipv4Addr {
    match plan.agent {
        Some(SocketAddr::V4(agent)) if plan.stack.is_some() && agent.ip().is_loopback() => *agent.ip(),
        _ => Ipv4Addr::UNSPECIFIED,
    }
}

/// Returns a route from a free loopback port of the host to the same address in the container.
fn executor_route() -> io::Result<Route> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    Ok(Route { to: listener.local_addr()?, listener })
}

fn publish_udp(plan: &SlirpPlan, host: u16, container: u16) -> io::Result<()> {
    // The whole path may be too long for a socket address.
    let directory = File::open(&plan.directory)?;
    let mut api = UnixStream::connect(format!("/proc/self/fd/{}/api", directory.as_raw_fd()))?;
    let arguments =
        json!({ "proto": "udp", "host_addr": host_ip(plan), "host_port": host, "guest_port": container });
    api.write_all(json!({ "execute": "add_hostfwd", "arguments": arguments }).to_string().as_bytes())?;
    api.shutdown(Shutdown::Write)?;
    let reply: Value = serde_json::from_reader(api)?;
    reply.get("error").map_or(Ok(()), |error| Err(io::Error::other(error["desc"].to_string())))
}
