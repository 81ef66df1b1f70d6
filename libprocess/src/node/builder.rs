//! `NodeBuilder`: configures and starts a node on the real host.

use std::net::{IpAddr, SocketAddr};
#[cfg(feature = "http")]
use std::net::{TcpListener, ToSocketAddrs};
use std::path::PathBuf;
use std::sync::Arc;

use super::Node;
#[cfg(feature = "http")]
use crate::access::AccessPolicy;
use crate::actor::hosting::Arena;
use crate::actor::node::NodeInner;
use crate::base::clock::ClockInner;
use crate::host::environment::RealEnvironment;
use crate::host::runtime::{Runtime, RuntimeError};
use crate::net::Address;
use crate::state::{FileStore, RealDisk};
#[cfg(feature = "http")]
use crate::tls::{Tls, TlsContext, TlsError};
#[cfg(feature = "http")]
use crate::transport::TcpTransport;

/// An error from starting a node.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// See [`RuntimeError`].
    #[error(transparent)]
    Runtime(#[from] RuntimeError),
    /// The listen address could not be resolved or bound.
    #[error("could not listen on `{address}`")]
    Listen {
        /// The address as configured.
        address: String,
        /// The underlying I/O error.
        source: std::io::Error,
    },
    /// The address of the listening socket could not be read.
    #[error("could not determine a routable address for this node; set an advertised address")]
    NoAddress(#[source] std::io::Error),
    /// See [`TlsError`].
    #[cfg(feature = "http")]
    #[error(transparent)]
    Tls(#[from] TlsError),
}

/// Configures and starts a `Node`.
#[derive(Clone, Debug, Default)]
pub struct NodeBuilder {
    listen: Option<String>,
    pub(super) advertise_ip: Option<IpAddr>,
    pub(super) advertise_port: Option<u16>,
    delegate: Option<String>,
    runtime: Option<RuntimeChoice>,
    pub(super) require_ip_match: bool,
    is_client: bool,
    state_dir: Option<PathBuf>,
    #[cfg(feature = "http")]
    pub(super) tls: Option<Tls>,
    #[cfg(feature = "http")]
    access: AccessPolicy,
    #[cfg(feature = "http")]
    holds_requests: bool,
    #[cfg(feature = "http")]
    lacks_built_ins: bool,
}

#[derive(Clone)]
struct RuntimeChoice(Runtime);

impl std::fmt::Debug for RuntimeChoice {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Runtime({} workers)", self.0.n_workers())
    }
}

#[cfg(feature = "http")]
impl NodeBuilder {
    /// Listens on `host:port`, for other nodes and for HTTP. Port 0 selects a free port. Without this call the node
    /// has no network.
    pub fn listen(mut self, address: impl Into<String>) -> NodeBuilder {
        self.listen = Some(address.into());
        self
    }

    /// Sets the address at which peers reach this node, if it differs from the listen address.
    pub fn advertise(mut self, address: Address) -> NodeBuilder {
        self.advertise_ip = Some(address.ip());
        self.advertise_port = Some(address.port());
        self
    }

    /// Like [`advertise`](Self::advertise), with the port that the node listens on.
    pub fn advertise_ip(mut self, ip: IpAddr) -> NodeBuilder {
        self.advertise_ip = Some(ip);
        self
    }

    /// Makes the node a client, which works behind NAT or a firewall: a peer with
    /// [`AliasForClients`](crate::access::PeerIdentity::AliasForClients) never needs to connect to it. That peer knows the node by an
    /// [alias](crate::Upid::is_alias), so it must reply to the sender of a message, and not to a PID inside the message.
    pub fn client(mut self) -> NodeBuilder {
        self.is_client = true;
        self
    }

    /// Sets the process that receives HTTP requests whose path does not begin with a process ID.
    pub fn delegate(mut self, id: impl Into<String>) -> NodeBuilder {
        self.delegate = Some(id.into());
        self
    }

    /// Sets whether to reject messages and links whose claimed sender IP differs from the connection's source
    /// IP.
    pub fn require_peer_address_ip_match(mut self, require: bool) -> NodeBuilder {
        self.require_ip_match = require;
        self
    }

    /// Enables TLS for all traffic: HTTP, links, and Apache's wire protocol. `None` disables TLS.
    pub fn tls(mut self, tls: impl Into<Option<Tls>>) -> NodeBuilder {
        self.tls = tls.into();
        self
    }

    /// Sets `Tls::rejected_servers` in the TLS settings given so far, if there are any.
    #[cfg_attr(not(feature = "tls"), allow(unused_mut, unused_variables))]
    pub fn reject_servers(mut self, prefix: &'static str) -> NodeBuilder {
        #[cfg(feature = "tls")]
        if let Some(tls) = &mut self.tls {
            tls.rejected_servers = Some(prefix);
        }
        self
    }

    /// Sets the access policy, which applies from the first connection. By default every peer is served.
    pub fn access(mut self, policy: AccessPolicy) -> NodeBuilder {
        self.access = policy;
        self
    }

    /// Makes HTTP requests wait until [`Node::resume_requests`], so that a client that connects during startup
    /// gets a late response instead of an error. Messages are not delayed.
    pub fn hold_requests(mut self, hold: bool) -> NodeBuilder {
        self.holds_requests = hold;
        self
    }

    /// Leaves out the built-in endpoints, such as `/metrics` and `/logging/toggle`, for a node whose port only carries messages.
    pub fn without_built_ins(mut self) -> NodeBuilder {
        self.lacks_built_ins = true;
        self
    }

    fn start_listening(self, address: String, runtime: Runtime) -> Result<Node, StartError> {
        let listener = listen(&address).map_err(|source| StartError::Listen { address, source })?;
        let secure =
            self.tls.map(|tls| TlsContext::start(tls, self.is_client, runtime.control())).transpose()?;
        let address = match (self.advertise_ip, self.advertise_port) {
            (Some(ip), Some(port)) => SocketAddr::new(ip, port),
            (ip, port) => advertised_address(&listener, ip, port).map_err(StartError::NoAddress)?,
        };
        let (inner, clock) = new_node(address, self.delegate, self.state_dir, &runtime);
        inner.hold_requests(self.holds_requests);
        inner.change_access(|access| *access = self.access);
        inner.set_transport(TcpTransport::new(
            &inner,
            runtime.clone(),
            self.require_ip_match,
            self.is_client,
            secure,
        ));
        let node = Node::new(inner, clock, runtime);
        node.serve(listener);
        if !self.lacks_built_ins {
            node.start_built_ins();
        }
        Ok(node)
    }
}

impl NodeBuilder {
    /// Runs the node on `runtime` instead of the [global](Runtime::global) runtime.
    pub fn runtime(mut self, runtime: Runtime) -> NodeBuilder {
        self.runtime = Some(RuntimeChoice(runtime));
        self
    }

    /// Keeps the [state](crate::state) of this node's processes in `directory`, which is created on first use. Nodes on one machine
    /// may share a directory.
    pub fn state_dir(mut self, directory: impl Into<PathBuf>) -> NodeBuilder {
        let directory = directory.into();
        self.state_dir = Some(std::path::absolute(&directory).unwrap_or(directory));
        self
    }

    /// Starts the node.
    ///
    /// # Errors
    ///
    /// Fails if the runtime cannot start, the address cannot be bound, the TLS configuration is invalid, or
    /// there is no address to advertise.
    pub fn start(mut self) -> Result<Node, StartError> {
        let runtime = match self.runtime.take() {
            Some(RuntimeChoice(runtime)) => runtime,
            None => Runtime::global()?,
        };
        #[cfg(feature = "http")]
        if let Some(address) = self.listen.take() {
            return self.start_listening(address, runtime);
        }
        let address = match (self.advertise_ip, self.advertise_port) {
            (Some(ip), Some(port)) => SocketAddr::new(ip, port),
            // Unique in this program, even without a network.
            _ => unroutable_address(),
        };
        let (inner, clock) = new_node(address, self.delegate, self.state_dir, &runtime);
        Ok(Node::new(inner, clock, runtime))
    }
}

/// Creates the state of a node that has no transport yet, and starts its clock.
fn new_node(
    address: Address,
    delegate: Option<String>,
    state_dir: Option<PathBuf>,
    runtime: &Runtime,
) -> (Arc<NodeInner>, Arc<ClockInner>) {
    let clock = ClockInner::new();
    let driven = Arc::downgrade(&clock);
    runtime.control().spawn(ClockInner::drive(driven));
    let environment = Arc::new(RealEnvironment { clock: clock.clone(), runtime: runtime.clone() });
    let arenas = runtime.workers().iter().map(|worker| worker.clone() as Arc<dyn Arena>).collect();
    let node = NodeInner::new(address, delegate, environment.clone(), arenas);
    if let Some(directory) = state_dir {
        let disk = Arc::new(RealDisk { directory, environment: environment.clone() });
        node.set_state_store(Arc::new(FileStore { disk, environment }));
    }
    runtime.add_node(&node);
    (node, clock)
}

#[cfg(feature = "http")]
pub(super) fn listen(address: &str) -> std::io::Result<TcpListener> {
    let addresses: Vec<SocketAddr> = address.to_socket_addrs()?.collect();
    let listener = TcpListener::bind(addresses.as_slice())?;
    listener.set_nonblocking(true)?;
    Ok(listener)
}

/// Returns the address to advertise. An unconfigured IP or port comes from the listener or the interfaces.
#[cfg(feature = "http")]
fn advertised_address(
    listener: &TcpListener,
    ip: Option<IpAddr>,
    port: Option<u16>,
) -> std::io::Result<Address> {
    let bound = listener.local_addr()?;
    let port = port.unwrap_or(bound.port());
    match ip {
        Some(ip) => return Ok(SocketAddr::new(ip, port)),
        None if !bound.ip().is_unspecified() => return Ok(SocketAddr::new(bound.ip(), port)),
        None => {}
    }
    let ip = crate::net::interfaces::external_ips().first().copied().unwrap_or(crate::net::LOCALHOST);
    Ok(SocketAddr::new(ip, port))
}

fn unroutable_address() -> Address {
    use std::sync::atomic::{AtomicU32, Ordering};
    static NEXT: AtomicU32 = AtomicU32::new(0);
    const PORTS: u32 = u16::MAX as u32;
    let n = NEXT.fetch_add(1, Ordering::Relaxed);
    let [_, _, high, low] = (1 + n / PORTS).to_be_bytes();
    // 0.0.0.0/8 is never routed.
    SocketAddr::new(IpAddr::from([0, 0, high, low]), (1 + n % PORTS) as u16)
}
