//! Starts the node of a scheduler driver.

use std::net::IpAddr;

use libprocess::interfaces::source_ip;
use libprocess::{Address, EnvironmentError, Node, NodeBuilder, Tls};
use mesos_auth::peers::AGENT_PREFIX;
use mesos_detector::{Masters, UnresolvedMasters};

/// An error from [`bind_node_for`] and related functions.
#[derive(Debug, thiserror::Error)]
pub enum BindError {
    /// None of the masters' addresses could be resolved.
    #[error(transparent)]
    Masters(#[from] UnresolvedMasters),
    /// There is no route to the master.
    #[error("this machine has no route to the master at {master}")]
    NoRoute {
        /// The address of the master.
        master: Address,
        /// The underlying I/O error.
        source: std::io::Error,
    },
    /// A `LIBPROCESS_*` environment variable is invalid.
    #[error(transparent)]
    Environment(#[from] EnvironmentError),
    /// See [`StartError`](libprocess::StartError).
    #[error(transparent)]
    Start(#[from] libprocess::StartError),
}

/// Starts a [client](NodeBuilder::client) node, which needs only outgoing connections to the masters.
///
/// Apache Mesos connects back to a driver, so the node also listens on a free port at `LIBPROCESS_IP`, or else on the
/// interface that routes to the first resolvable master. TLS is configured from the `LIBPROCESS_SSL_*`
/// variables. Blocks on DNS lookups.
///
/// # Errors
///
/// Fails if no master resolves or is routable, a variable is invalid, or the node cannot start.
pub fn bind_node_for(masters: &Masters) -> Result<Node, BindError> {
    bind_node_with(masters, Node::builder().tls(Tls::from_env()?))
}

/// Like [`bind_node_for`], but with a caller-supplied builder, which keeps its TLS settings.
///
/// # Errors
///
/// Fails if no master resolves or is routable, or the node cannot start.
pub fn bind_node_with(masters: &Masters, node: NodeBuilder) -> Result<Node, BindError> {
    Ok(node
        .client()
        .reject_servers(AGENT_PREFIX)
        .listen(Address::new(address_for(masters)?, 0).to_string())
        .start()?)
}

/// Returns the local IP address that the masters can reach: `LIBPROCESS_IP`, or else the address of the
/// interface that routes to them. Blocks on DNS lookups.
///
/// # Errors
///
/// Fails if no master resolves or is routable.
pub fn address_for(masters: &Masters) -> Result<IpAddr, BindError> {
    let configured = std::env::var("LIBPROCESS_IP").ok().and_then(|ip| ip.parse().ok());
    if let Some(ip) = configured {
        return Ok(ip);
    }
    let master = masters.first_address()?;
    source_ip(master).map_err(|source| BindError::NoRoute { master, source })
}

/// Like [`bind_node_for`], but honors all `LIBPROCESS_*` variables, including a fixed port and an advertised
/// address. With `LIBPROCESS_IP` the node is not a client: masters and agents must be able to connect to it.
///
/// # Errors
///
/// See [`bind_node_for`].
pub fn node_from_env(masters: &Masters) -> Result<Node, BindError> {
    let node = NodeBuilder::from_env()?.reject_servers(AGENT_PREFIX);
    if std::env::var_os("LIBPROCESS_IP").is_some() {
        return Ok(node.start()?);
    }
    // `from_env` has already validated the port.
    let port = std::env::var("LIBPROCESS_PORT").ok().and_then(|port| port.trim().parse().ok()).unwrap_or(0);
    let master = masters.first_address()?;
    let ip = source_ip(master).map_err(|source| BindError::NoRoute { master, source })?;
    Ok(node.client().listen(Address::new(ip, port).to_string()).start()?)
}
