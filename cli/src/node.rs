//! Configures and starts the libprocess node of a daemon, and limits how long its shutdown takes.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use libprocess::access::AccessPolicy;
use libprocess::{Node, NodeBuilder, Tls, Version};

use crate::flags::ListenFlags;
use crate::profiler;

/// How long to wait for a node's actors to terminate.
pub(crate) const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

/// How long to wait for executors to terminate when the agent shuts down.
pub(crate) const EXECUTORS_TIMEOUT: Duration = Duration::from_secs(15);

/// Configures the node of a daemon.
pub(crate) fn node_builder(listen: &ListenFlags, port: u16, delegate: &str, tls: Option<Tls>) -> NodeBuilder {
    let ip = listen.ip.unwrap_or(IpAddr::from([0, 0, 0, 0]));
    let listen_on = SocketAddr::new(ip, port).to_string();
    let mut builder = Node::builder().listen(listen_on).delegate(delegate).tls(tls);
    if let Some(ip) = listen.advertise_ip.or(listen.ip) {
        builder = match listen.advertise_port {
            Some(port) => builder.advertise(SocketAddr::new(ip, port)),
            None => builder.advertise_ip(ip),
        };
    }
    builder
}

/// Starts a node that serves `/version` and the profiler endpoints.
pub(crate) fn start_node(builder: NodeBuilder, access: &AccessPolicy) -> anyhow::Result<Node> {
    let mut access = access.clone();
    let machine = nix::unistd::gethostname()?.to_string_lossy().into_owned();
    access.hosts.get_or_insert_default().push(machine);
    let node = builder.access(access).start()?;
    node.spawn("version", Version::new(mesos_http::version_document()))?;
    profiler::start(&node)?;
    Ok(node)
}

/// Starts a node, retrying for up to `timeout` while its port is in use.
pub(crate) fn when_port_is_free<T>(
    timeout: Duration,
    start: impl Fn() -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let is_in_use = |error: &anyhow::Error| {
        error.root_cause().downcast_ref::<io::Error>().is_some_and(|it| it.kind() == io::ErrorKind::AddrInUse)
    };
    crate::poll::poll(timeout, Duration::from_millis(20), start, |it| !it.as_ref().is_err_and(is_in_use))
}
