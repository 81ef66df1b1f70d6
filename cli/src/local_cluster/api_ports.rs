//! Gives the default ports of the services API to services that publish them. Many Compose files publish 8080.

use std::io::Write;
use std::net::{SocketAddr, TcpListener};
use std::sync::{Mutex, PoisonError};

use libprocess::Node;
use mesos_agent::PortHolder;

use super::PORT_TIMEOUT;
use crate::node::{SHUTDOWN_TIMEOUT, when_port_is_free};

/// The nodes that serve the API, each with its master's base URL.
#[derive(Debug, Default)]
pub(super) struct ApiPorts(Mutex<Vec<(Node, String)>>);

impl ApiPorts {
    pub(super) fn add(&self, node: Node, master_url: String) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).push((node, master_url));
    }

    /// Returns whether this master's API still has its own port.
    pub(super) fn contains(&self, master_url: &str) -> bool {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).iter().any(|(_, url)| url == master_url)
    }
}

impl PortHolder for ApiPorts {
    fn release(&self, port: u16) {
        // The lock makes the other agents wait until the port is free.
        let mut nodes = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(index) = nodes.iter().position(|(node, _)| node.address().port() == port) else { return };
        let (node, url) = nodes.remove(index);
        let address = SocketAddr::new(node.address().ip(), port);
        // If the port stays in use, the agent reports that and retries.
        let _ = node.shutdown().wait(SHUTDOWN_TIMEOUT);
        drop(node);
        let _ = when_port_is_free(PORT_TIMEOUT, || Ok(TcpListener::bind(address)?));
        // `eprintln!` would panic if the terminal has been closed.
        let _ = writeln!(
            std::io::stderr(),
            "a service now publishes port {port}; the services API is at {url}/services/"
        );
    }
}
