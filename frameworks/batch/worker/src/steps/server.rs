//! The step server. It has its own thread, so that the output of ranks never delays the worker's timers.
//!
//! It parses no message before the peer has proven a key that the queue has listed. A signal never waits
//! behind input or output.

use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::net::IpAddr;
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, UNIX_EPOCH};

use mesos_api::Timestamp;
use mesos_batch_api::protocol::{Allocation, Attempt, ClientKeys, Endpoint, Launch, PublicKey};
use mesos_batch_api::{Exit, StepRow, Usage};
use mesos_batch_shipping::ShipError;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use nix::unistd::Pid;
use parking_lot::{Condvar, Mutex};
use tokio::net::TcpListener;
use tokio::sync::{Notify, broadcast, oneshot};
use tokio::task::AbortHandle;
use tokio::time::{sleep, timeout};

use super::client::CONNECT_TIMEOUT;
use super::connection::Connection;
use super::ledger::Ledger;
use super::messages::{Open, Purpose, Reply};
use super::{Contact, PrivateKey, StepRequest, ranks};
use crate::directory_map::DirectoryMap;

/// Past this, the oldest unauthenticated connection is closed, so that idle clients cannot lock the job's user out.
const HANDSHAKES_MAX: usize = 256;
/// How long a job without a main process waits for its client, which may be waiting for an election.
const HOLD_TIMEOUT: Duration = Duration::from_secs(60);
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);
const SIGNALS_MAX: usize = 64;

/// What the server needs from its worker. Called on the server's thread.
pub trait Host: Send + Sync + 'static {
    /// Starts a child of the worker, and calls `on_exit` once it is reaped.
    fn spawn(&self, command: &mut Command, on_exit: Box<dyn FnOnce(Exit, Usage) + Send>) -> io::Result<Pid>;

    /// Makes the job's directory equal on its nodes. May block, so it is called on a thread of its own.
    fn exchange_files(&self, _direction: Direction) -> Result<(), ShipError> {
        Ok(())
    }

    /// Returns the most memory that a rank of this step has had in any sample.
    fn peak_memory_kib(&self, _step: u32) -> u64 {
        0
    }

    /// Returns all processes of the attempt on this node.
    fn descendants(&self) -> Vec<Pid>;

    /// Reports an event of the attempt with this sequence number.
    fn notify(&self, sequence: u64, event: Event);
}

/// A node's part in making the job's directory equal on all nodes.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Direction {
    /// The first node offers its changes, before it grants a step.
    Share,
    /// Another node takes them, before it starts ranks.
    Take,
}

fn exchange_failure(error: &ShipError) -> Reply {
    Reply::Failed(format!("cannot copy the first node's files to the other nodes: {error}"))
}

/// What the server reports to its worker.
#[derive(Clone, Debug, PartialEq)]
pub enum Event {
    /// [`Server::rows`] has changed.
    Changed,
    /// The client of a job without a main process has finished, with this result.
    Released(Exit),
    /// The client of a job without a main process has died, or has never connected.
    Abandoned,
}

/// A worker's handle to its step server. Dropping it stops the server.
pub struct Server {
    node: Arc<Node>,
    endpoint: Endpoint,
    _stop: oneshot::Sender<()>,
}

/// What the worker and all connections share.
pub(super) struct Node {
    pub(super) host: Arc<dyn Host>,
    pub(super) sandbox: PathBuf,
    pub(super) directories: Option<DirectoryMap>,
    pub(super) gpus: Vec<String>,
    pub(super) env: Vec<(String, String)>,
    /// Each signal is for the step with this ID, or for all steps.
    pub(super) signals: broadcast::Sender<(i32, Option<u32>)>,
    /// Whether the job lasts only while a client holds it here.
    needs_holder: bool,
    is_first: bool,
    key: PrivateKey,
    current: Mutex<Current>,
    changed: Notify,
    /// The key of each open connection.
    connected: Mutex<Vec<PublicKey>>,
    /// The keys that were connected at some time since the last report.
    seen: Mutex<BTreeSet<PublicKey>>,
    client_left: Condvar,
}

/// The latest attempt.
#[derive(Default)]
struct Current {
    allocation: Allocation,
    clients: ClientKeys,
    is_running: bool,
    is_held: bool,
    /// Why the attempt was terminated.
    notice: String,
    ledger: Ledger,
}

impl Current {
    fn runs(&self, sequence: u64) -> bool {
        self.is_running && self.allocation.attempt.sequence == sequence
    }
}

impl Server {
    /// Listens on an ephemeral port of `ip`, and writes a [`Contact`] to the sandbox.
    ///
    /// `gpus` are the job's CUDA device IDs on this node. `env` overrides the environment that clients ask for.
    pub fn start(
        launch: &Launch,
        key: PrivateKey,
        ip: IpAddr,
        sandbox: &Path,
        gpus: Vec<String>,
        mut env: Vec<(String, String)>,
        host: Arc<dyn Host>,
    ) -> io::Result<Server> {
        let listener = std::net::TcpListener::bind((ip, 0))?;
        listener.set_nonblocking(true)?;
        let endpoint = Endpoint { address: listener.local_addr()?.to_string(), key: key.public().clone() };
        Contact::new(endpoint.clone(), &key).write(sandbox)?;
        env.push(Contact::variable(sandbox));
        let allocation = Allocation {
            job: launch.job.clone(),
            cluster_name: launch.cluster_name.clone(),
            nodes: launch.nodes.clone(),
            ..Default::default()
        };
        let node = Arc::new(Node {
            host,
            sandbox: sandbox.to_owned(),
            directories: DirectoryMap::of(launch),
            gpus,
            env,
            signals: broadcast::Sender::new(SIGNALS_MAX),
            needs_holder: launch.node_index == 0
                && launch.program.command == mesos_batch_api::Command::Allocation,
            is_first: launch.node_index == 0,
            current: Mutex::new(Current { allocation, ..Default::default() }),
            changed: Notify::new(),
            key,
            connected: Mutex::default(),
            seen: Mutex::default(),
            client_left: Condvar::new(),
        });
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        {
            let _context = runtime.enter();
            tokio::spawn(node.clone().accept(TcpListener::from_std(listener)?));
        }
        if node.needs_holder {
            runtime.spawn(node.clone().expect_holder());
        }
        let (_stop, stopped) = oneshot::channel();
        std::thread::Builder::new().name("steps".to_owned()).spawn(move || runtime.block_on(stopped))?;
        Ok(Server { node, endpoint, _stop })
    }

    /// Returns the listening address and the server's key.
    pub fn endpoint(&self) -> Endpoint {
        self.endpoint.clone()
    }

    /// Accepts these keys besides those of the gang, unless a later version is known. Other clients are disconnected.
    pub fn set_clients(&self, clients: ClientKeys) {
        if clients.version > self.node.current.lock().clients.version {
            self.node.update(|current| current.clients = clients);
        }
    }

    /// Returns the version of the accepted keys, and the keys that were in use since the last call.
    pub fn take_used_keys(&self) -> ClientKeys {
        let mut keys = std::mem::take(&mut *self.node.seen.lock());
        keys.extend(self.node.connected.lock().iter().cloned());
        let clients = &self.node.current.lock().clients;
        ClientKeys {
            version: clients.version,
            keys: keys.into_iter().filter(|it| clients.keys.contains(it)).collect(),
        }
    }

    /// Returns the environment variable by which `srun` finds this server.
    pub fn variable(&self) -> (String, String) {
        Contact::variable(&self.node.sandbox)
    }

    /// Admits the steps of an attempt. `endpoints` are the servers of all nodes of the gang.
    pub fn begin(&self, attempt: &Attempt, endpoints: &[Endpoint]) {
        self.node.update(|current| {
            current.allocation.attempt = attempt.clone();
            endpoints.clone_into(&mut current.allocation.endpoints);
            current.is_running = true;
            current.notice.clear();
        });
    }

    /// Signals the ranks of one step, or of all steps, on this node.
    pub fn signal(&self, signal: i32, step: Option<u32>) {
        // Fails only if no step is running.
        let _ = self.node.signals.send((signal, step));
    }

    /// Refuses further steps, and passes the notice to the clients. The worker signals the ranks itself.
    pub fn terminate(&self, notice: &str) {
        self.node.update(|current| (current.is_running, current.notice) = (false, notice.to_owned()));
    }

    /// Returns the latest steps of the attempt. Empty except on the job's first node.
    pub fn rows(&self) -> Vec<StepRow> {
        self.node.current.lock().ledger.rows().to_vec()
    }

    /// Ends the attempt, and returns its final rows.
    pub fn end(&self) -> Vec<StepRow> {
        self.node.update(|current| {
            current.is_running = false;
            std::mem::take(&mut current.ledger).into_rows(now())
        })
    }

    /// Blocks until all clients have read their output and disconnected, for at most `timeout`.
    pub fn flush(&self, timeout: Duration) {
        self.node.client_left.wait_while_for(&mut self.node.connected.lock(), |it| !it.is_empty(), timeout);
    }
}

impl Node {
    fn update<T>(&self, change: impl FnOnce(&mut Current) -> T) -> T {
        let result = change(&mut self.current.lock());
        self.changed.notify_waiters();
        result
    }

    /// Calls `check` now and after each update, until it returns a value.
    async fn wait_for<T>(&self, mut check: impl FnMut(&mut Current) -> Option<T>) -> T {
        loop {
            let changed = self.changed.notified();
            if let Some(value) = check(&mut self.current.lock()) {
                return value;
            }
            changed.await;
        }
    }

    /// Waits until the attempt is terminated or ends, and returns the notice.
    pub(super) async fn terminated(&self, sequence: u64) -> String {
        self.wait_for(|current| (!current.runs(sequence)).then(|| current.notice.clone())).await
    }

    /// Calls `action` unless the attempt has been terminated, and delays a termination until `action` returns. The worker
    /// therefore finds every process that `action` starts.
    pub(super) fn if_running<T>(&self, sequence: u64, action: impl FnOnce() -> T) -> Option<T> {
        let current = self.current.lock();
        current.runs(sequence).then(action)
    }

    async fn expect_holder(self: Arc<Node>) {
        let sequence = self.wait_for(|it| it.is_running.then_some(it.allocation.attempt.sequence)).await;
        if timeout(HOLD_TIMEOUT, self.wait_for(|it| it.is_held.then_some(()))).await.is_err() {
            self.host.notify(sequence, Event::Abandoned);
        }
    }

    /// Waits until `key` is accepted, or until it no longer is.
    async fn until_accepted(&self, key: &PublicKey, expected: bool) {
        let is_accepted = |it: &Current| {
            key == self.key.public()
                || it.clients.keys.contains(key)
                || it.allocation.endpoints.iter().any(|worker| worker.key == *key)
        };
        self.wait_for(|current| (is_accepted(current) == expected).then_some(())).await;
    }

    async fn accept(self: Arc<Node>, listener: TcpListener) {
        // Most jobs never start a step.
        let acceptor = OnceLock::new();
        let mut handshakes = VecDeque::<AbortHandle>::new();
        loop {
            let accepted = listener.accept().await;
            handshakes.retain(|task| !task.is_finished());
            let Ok((socket, _)) = accepted else {
                sleep(ACCEPT_BACKOFF).await;
                continue;
            };
            if handshakes.len() == HANDSHAKES_MAX
                && let Some(oldest) = handshakes.pop_front()
            {
                oldest.abort();
            }
            let duplicate = socket.as_fd().try_clone_to_owned();
            let handshake = match acceptor.get_or_init(|| self.key.acceptor()) {
                Ok(tls) => Connection::accept(tls.clone(), socket),
                Err(error) => return tracing::error!("Cannot serve steps: {error}"),
            };
            let node = self.clone();
            let task = tokio::spawn(async move {
                let connection = handshake.await?;
                // A client can arrive before the message that admits it.
                timeout(CONNECT_TIMEOUT, node.until_accepted(&connection.peer, true)).await?;
                io::Result::Ok(tokio::spawn(node.serve(connection, duplicate?.into())))
            });
            handshakes.push_back(task.abort_handle());
        }
    }

    /// `socket` is a second descriptor of the connection.
    async fn serve(self: Arc<Node>, mut connection: Connection, socket: std::net::TcpStream) {
        raise_file_limit();
        let key = connection.peer.clone();
        self.connected.lock().push(key.clone());
        self.seen.lock().insert(key.clone());
        let revoked = async {
            self.until_accepted(&key, false).await;
            // What the client holds is then released as if it had died.
            let _ = socket.shutdown(std::net::Shutdown::Both);
            std::future::pending().await
        };
        let result = tokio::select! {
            result = self.dispatch(&mut connection) => result,
            never = revoked => never,
        };
        if let Err(error) = result {
            tracing::debug!("A client of steps has disconnected: {error}");
        }
        let mut connected = self.connected.lock();
        if let Some(at) = connected.iter().position(|it| *it == key) {
            connected.swap_remove(at);
        }
        self.client_left.notify_all();
    }

    async fn dispatch(&self, connection: &mut Connection) -> io::Result<()> {
        let Open { sequence, purpose } = connection.reader.receive().await?;
        let sequence = sequence.unwrap_or_else(|| self.current.lock().allocation.attempt.sequence);
        // A client can learn of an attempt before this worker does.
        let begun =
            self.wait_for(|it| (it.allocation.attempt.sequence >= sequence).then(|| it.runs(sequence)));
        let is_running = tokio::select! {
            biased;
            is_running = begun => is_running,
            () = connection.reader.closed() => return Ok(()),
        };
        match purpose {
            _ if !is_running => connection.writer.send(&Reply::Ended).await,
            Purpose::Describe => {
                let allocation = Box::new(self.current.lock().allocation.clone());
                connection.writer.send(&Reply::Allocation(allocation)).await
            }
            Purpose::Hold if self.needs_holder => self.hold(sequence, connection).await,
            Purpose::Hold => Err(io::ErrorKind::InvalidInput.into()),
            Purpose::Create(request) => match self.exchange_files(Direction::Share).await? {
                Ok(()) => self.create(sequence, &request, connection).await,
                Err(error) => connection.writer.send(&exchange_failure(&error)).await,
            },
            Purpose::Launch(launch) => match self.exchange_files(Direction::Take).await? {
                Ok(()) => ranks::run(self, sequence, &launch, connection).await,
                Err(error) => connection.writer.send(&exchange_failure(&error)).await,
            },
        }
    }

    /// Does nothing if `direction` is not this node's part, or if the job has no copies.
    async fn exchange_files(&self, direction: Direction) -> io::Result<Result<(), ShipError>> {
        if self.directories.is_none() || self.is_first != (direction == Direction::Share) {
            return Ok(Ok(()));
        }
        let host = self.host.clone();
        Ok(tokio::task::spawn_blocking(move || host.exchange_files(direction)).await?)
    }

    async fn hold(&self, sequence: u64, connection: &mut Connection) -> io::Result<()> {
        connection.writer.send(&Reply::Accepted).await?;
        self.update(|current| current.is_held = true);
        let reply = tokio::select! {
            biased;
            _ = self.terminated(sequence) => Reply::Ended,
            exit = connection.reader.receive() => {
                self.host.notify(sequence, exit.map_or(Event::Abandoned, Event::Released));
                Reply::Accepted
            }
        };
        connection.writer.send(&reply).await
    }

    async fn create(
        &self,
        sequence: u64,
        request: &StepRequest,
        connection: &mut Connection,
    ) -> io::Result<()> {
        let reply = self.admit(sequence, request, connection).await?;
        let sent = connection.writer.send(&reply).await;
        let Reply::Granted(grant) = reply else { return sent };
        self.host.notify(sequence, Event::Changed);
        let result = connection.reader.receive().await.ok();
        self.update(|current| {
            if current.allocation.attempt.sequence == sequence {
                current.ledger.finish(grant.id, result, now());
            }
        });
        self.host.notify(sequence, Event::Changed);
        connection.writer.send(&Reply::Accepted).await
    }

    /// Waits until the step has its resources, or can never have them.
    async fn admit(
        &self,
        sequence: u64,
        request: &StepRequest,
        connection: &mut Connection,
    ) -> io::Result<Reply> {
        let try_create = |current: &mut Current| {
            if !current.runs(sequence) {
                return Some(Reply::Ended);
            }
            let created = current.ledger.create(request, &current.allocation.nodes, now());
            Some(created.transpose()?.map_or_else(Reply::Refused, Reply::Granted))
        };
        if let Some(reply) = try_create(&mut self.current.lock()) {
            return Ok(reply);
        }
        connection.writer.send(&Reply::Waiting).await?;
        tokio::select! {
            reply = self.wait_for(try_create) => Ok(reply),
            () = connection.reader.closed() => Err(io::ErrorKind::UnexpectedEof.into()),
        }
    }
}

/// Each rank and each waiting step takes descriptors. The job's processes still get the submitter's limit.
fn raise_file_limit() {
    let raised = getrlimit(Resource::RLIMIT_NOFILE)
        .and_then(|(_, hard)| setrlimit(Resource::RLIMIT_NOFILE, hard, hard));
    if let Err(error) = raised {
        tracing::warn!("Cannot raise the limit on open files: {error}");
    }
}

fn now() -> Timestamp {
    Timestamp(UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64)
}
