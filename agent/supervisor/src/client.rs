//! The agent's end: starts a supervisor when one is needed, sends it requests, and mirrors its containers.

use std::collections::{BTreeMap, VecDeque};
use std::fs::{self, DirBuilder, File};
use std::io;
use std::net::Shutdown;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::fs::DirBuilderExt;
use std::os::unix::net::{UnixListener, UnixStream};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Stdio};
use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use crate::channel::{self, Inbox, encode};
use crate::protocol::{Delivery, Event, Exit, Lease, Refusal, Request, Spec, State, Status, VERSION};
use crate::server::{Program, now};
use crate::{EXITS, SOCKET, lock};

/// How long a supervisor may take to answer a new connection.
const HELLO_TIMEOUT: Duration = Duration::from_secs(60);
/// A supervisor closes a new connection if it is exiting or upgrading itself.
const CONNECT_ATTEMPTS: usize = 4;
/// How long a killed container may take to exit. One that takes longer is blocked in the kernel.
const KILL_TIMEOUT: Duration = Duration::from_secs(15);
/// How often a held lock is tried.
const LOCK_POLL: Duration = Duration::from_millis(5);

/// Where a supervisor runs, and what it executes.
pub struct Settings {
    /// The absolute path of the supervisor's directory, which is created with mode 0700. Only one client may use it at a time.
    pub directory: PathBuf,
    /// The absolute path of the `mesos` binary.
    pub program: PathBuf,
    /// The same binary on a read-only mount, to execute instead.
    pub protected: Option<OwnedFd>,
    /// The directory of the v2 cgroup for a new supervisor, which is created. `None` leaves it in the agent's.
    pub cgroup: Option<PathBuf>,
}

/// A request has failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The supervisor has not created the container.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// The running supervisor is from a release that this one cannot take over from.
    #[error(
        "the running supervisor speaks version {0} of its protocol, and this agent version {VERSION}; start the agent's \
         previous release and drain it"
    )]
    Version(u32),
    /// The supervisor does not answer.
    #[error("the supervisor has not answered for {} s; it may be stopped, or serve another agent", HELLO_TIMEOUT.as_secs())]
    Timeout,
    /// The supervisor has exited before it answered.
    #[error("the supervisor has exited")]
    Lost,
    /// A supervisor that does not answer, or one of its containers, still holds the lock at this path.
    #[error(
        "a container of the previous supervisor has not exited. `fuser -v {}` shows its init; kill the processes below that, or \
         find out which disk blocks them",
        .0.display()
    )]
    Locked(PathBuf),
    /// The supervisor cannot be started or reached.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// The descriptors of a new container.
pub struct Files {
    /// The launcher's stdin, stdout and stderr. Its stdin is a stream socket.
    pub streams: [OwnedFd; 3],
    /// The other end of that socket.
    pub control: OwnedFd,
    /// With [`Spec::capture`]: the read ends of stdout and stderr, the two files, open for appending, and the sandbox.
    pub capture: Option<[OwnedFd; 5]>,
    /// The directory of a v2 cgroup to create the launcher in.
    pub cgroup: Option<OwnedFd>,
}

/// The callbacks for one container. They run on the client's thread, and must not block.
pub struct Watcher {
    /// Called when the program has been executed. Dropped if the container exits first.
    pub running: Box<dyn FnOnce() + Send>,
    /// Called when nothing is left of the container. Dropped if the supervisor dies; see
    /// [`Client::has_orphans`].
    pub exited: Box<dyn FnOnce(Exit) + Send>,
}

struct Entry {
    status: Status,
    running: Option<Box<dyn FnOnce() + Send>>,
    exited: Option<Box<dyn FnOnce(Exit) + Send>>,
}

/// Gets the pid of a new container's first process.
type Reply = Sender<Result<u32, Refusal>>;

/// What the client's threads share.
#[derive(Default)]
struct Mirror {
    /// The queue of the writing thread. `None` while there is no supervisor.
    requests: Option<Sender<(Vec<u8>, Vec<OwnedFd>)>>,
    /// The unanswered requests to create a container.
    creating: VecDeque<(String, Watcher, Reply)>,
    /// A container stays until its exit has been passed to a watcher, or acknowledged.
    containers: BTreeMap<String, Entry>,
    /// The calls of [`Client::ping`] since the supervisor last answered one.
    n_pings: u32,
}

#[derive(Default)]
struct Shared {
    mirror: Mutex<Mirror>,
    exits: Condvar,
}

/// An agent's connection to its supervisor. Only the methods that say so block. Dropping it disconnects, and leaves
/// started containers running.
pub struct Client {
    directory: PathBuf,
    program: Program,
    cgroup: Option<PathBuf>,
    /// Locked while a thread connects.
    connecting: Mutex<()>,
    /// Kept for a supervisor that starts later. Locked before the mirror.
    lease: Mutex<Lease>,
    shared: Arc<Shared>,
}

impl Client {
    /// Creates a client without connecting.
    pub fn new(Settings { directory, program, protected, cgroup }: Settings) -> Client {
        let program = Program { path: program, file: protected };
        Client {
            directory,
            program,
            cgroup,
            connecting: Mutex::default(),
            lease: Mutex::default(),
            shared: Arc::default(),
        }
    }

    /// Learns the containers of earlier agents. Blocks.
    ///
    /// # Errors
    ///
    /// [`Error::Version`], [`Error::Timeout`], or the I/O error of reaching or starting a supervisor.
    pub fn attach(&self) -> Result<(), Error> {
        if !self.connect(false)? && self.directory.join(EXITS).exists() {
            self.connect(true)?;
        }
        Ok(())
    }

    /// Returns whether containers of a supervisor that has died are left. They kill themselves. Blocks on the disk.
    ///
    /// # Errors
    ///
    /// The I/O error of trying the lock.
    pub fn has_orphans(&self) -> io::Result<bool> {
        // A successor starts only after them.
        let has_successor = self.shared.lock().requests.is_some();
        Ok(!has_successor && lock::is_held(&self.directory)?)
    }

    /// Blocks until [`Client::has_orphans`] is false.
    ///
    /// # Errors
    ///
    /// [`Error::Locked`] after 15 seconds, or the I/O error of trying the lock.
    pub fn wait_for_orphans(&self) -> Result<(), Error> {
        self.poll_lock(Instant::now(), || Ok((!self.has_orphans()?).then_some(())))
    }

    fn poll_lock<T>(&self, since: Instant, attempt: impl Fn() -> io::Result<Option<T>>) -> Result<T, Error> {
        loop {
            match attempt()? {
                Some(result) => return Ok(result),
                None if since.elapsed() > KILL_TIMEOUT => {
                    return Err(Error::Locked(self.directory.join(lock::FILE)));
                }
                None => std::thread::sleep(LOCK_POLL),
            }
        }
    }

    /// Returns the states of all containers whose exit has not been passed to a watcher or acknowledged.
    pub fn states(&self) -> BTreeMap<String, State> {
        self.shared
            .lock()
            .containers
            .iter()
            .map(|(name, it)| (name.clone(), it.status.state.clone()))
            .collect()
    }

    /// Sets the watcher of an earlier agent's container, and returns its status. Returns `None` if it is unknown.
    pub fn watch(&self, name: &str, watcher: Watcher) -> Option<Status> {
        let mut mirror = self.shared.lock();
        let entry = mirror.containers.get_mut(name)?;
        let status = entry.status.clone();
        entry.status.record = String::new();
        if let State::Exited(exit) = &status.state {
            mirror.containers.remove(name);
            drop(mirror);
            (watcher.exited)(exit.clone());
        } else {
            (entry.running, entry.exited) = (Some(watcher.running), Some(watcher.exited));
        }
        Some(status)
    }

    /// Forks a launcher, which waits for [`Client::start`], and returns its pid. Starts a supervisor if none runs. Blocks.
    ///
    /// # Errors
    ///
    /// [`Error::Refused`], [`Error::Lost`], [`Error::Locked`], or the errors of [`Client::attach`].
    pub fn create(&self, spec: Spec, files: Files, watcher: Watcher) -> Result<u32, Error> {
        self.connect(true)?;
        if spec.is_leased {
            self.send_lease(None);
        }
        let name = spec.name.clone();
        let line = encode(&Request::Create(Box::new(spec)))?;
        let cgroup = files.cgroup;
        let files =
            files.streams.into_iter().chain([files.control]).chain(files.capture.into_iter().flatten());
        let (answer, answered) = channel();
        let mut mirror = self.shared.lock();
        mirror
            .requests
            .as_ref()
            .and_then(|it| it.send((line, files.chain(cgroup).collect())).ok())
            .ok_or(Error::Lost)?;
        mirror.creating.push_back((name, watcher, answer));
        drop(mirror);
        Ok(answered.recv().map_err(|_| Error::Lost)??)
    }

    /// Lets a created container run its program.
    pub fn start(&self, name: &str) {
        self.shared.lock().send(&Request::Start(name.to_owned()));
    }

    /// Signals a container's processes, as soon as its program runs. May miss processes that are forked meanwhile.
    pub fn signal(&self, name: &str, delivery: Delivery) {
        self.shared.lock().send(&Request::Signal(name.to_owned(), delivery));
    }

    /// Asks the program of a container with [`Spec::deadlines`] to exit, and kills the container after `grace`, even if
    /// the agent is down by then. A later call can only shorten the grace period.
    pub fn stop(&self, name: &str, grace: Duration) {
        self.shared.lock().send(&Request::Stop(name.to_owned(), grace));
    }

    /// Lets the containers with [`Spec::is_leased`] start and run for `stop` from now. Then they are asked to exit, and
    /// are killed at `kill` from now, even if the agent is down.
    pub fn renew(&self, stop: Duration, kill: Duration) {
        self.send_lease(Some(Lease { stop_at: now() + stop, kill_at: now() + kill }));
    }

    fn send_lease(&self, new: Option<Lease>) {
        let mut lease = self.lease.lock().unwrap_or_else(PoisonError::into_inner);
        *lease = new.unwrap_or(*lease);
        self.shared.lock().send(&Request::Renew(*lease));
    }

    /// Kills all processes of a container and of its nested containers.
    pub fn kill(&self, name: &str) {
        self.shared.lock().send(&Request::Kill(name.to_owned()));
    }

    /// Kills a container, unless it has exited, and blocks until it has. Returns false after 15 seconds.
    pub fn kill_and_wait(&self, name: &str) -> bool {
        let is_left = |mirror: &mut Mirror| {
            mirror.containers.get(name).is_some_and(|it| !matches!(it.status.state, State::Exited(_)))
        };
        let mut mirror = self.shared.lock();
        if is_left(&mut mirror) {
            mirror.send(&Request::Kill(name.to_owned()));
        }
        let waited = self.shared.exits.wait_timeout_while(mirror, KILL_TIMEOUT, is_left);
        !waited.unwrap_or_else(PoisonError::into_inner).1.timed_out()
    }

    /// Lets the supervisor forget an exited container and its nested containers.
    pub fn acknowledge(&self, name: &str) {
        let mut mirror = self.shared.lock();
        if mirror.containers.get(name).is_some_and(|it| matches!(it.status.state, State::Exited(_))) {
            mirror.containers.remove(name);
        }
        mirror.send(&Request::Acknowledge(name.to_owned()));
    }

    /// Pings the supervisor, and returns how many earlier calls in a row it has not answered. Returns 0 if none runs.
    pub fn ping(&self) -> u32 {
        let mut mirror = self.shared.lock();
        let n_unanswered = mirror.n_pings;
        if mirror.requests.is_some() {
            mirror.n_pings = n_unanswered.saturating_add(1);
        }
        if n_unanswered == 0 {
            mirror.send(&Request::Ping);
        }
        n_unanswered
    }

    /// Returns the pids of a container's processes, parents before their children. Blocks on `/proc`.
    pub fn processes(&self, name: &str) -> Vec<u32> {
        let alive = |it: &Entry| it.status.state.is_alive().then_some(it.status.pid);
        let first = self.shared.lock().containers.get(name).and_then(alive);
        first.into_iter().chain(first.into_iter().flat_map(mesos_process_tree::descendants)).collect()
    }

    /// Returns whether there is a connection. With `starts`, starts a supervisor if none runs.
    fn connect(&self, starts: bool) -> Result<bool, Error> {
        use io::ErrorKind::{
            BrokenPipe, ConnectionRefused, ConnectionReset, NotFound, UnexpectedEof, WouldBlock,
        };
        // Threads that queue here share one timeout.
        let since = Instant::now();
        let _connecting = self.connecting.lock().unwrap_or_else(PoisonError::into_inner);
        if self.shared.lock().requests.is_some() {
            return Ok(true);
        }
        for _ in 0..CONNECT_ATTEMPTS {
            let socket = match self.with_socket_path(UnixStream::connect) {
                Ok(socket) => socket,
                Err(error) if !matches!(error.kind(), NotFound | ConnectionRefused) => {
                    return Err(error.into());
                }
                Err(_) if starts => self.spawn(since)?,
                Err(_) => return Ok(false),
            };
            match self.greet(socket) {
                Err(Error::Io(error))
                    if matches!(error.kind(), UnexpectedEof | ConnectionReset | BrokenPipe) => {}
                Err(Error::Io(error)) if error.kind() == WouldBlock => return Err(Error::Timeout),
                greeted => return greeted.map(|()| true),
            }
        }
        Err(Error::Lost)
    }

    /// Passes a path through the directory's descriptor, because the path of a socket has at most 107 bytes.
    fn with_socket_path<T>(&self, call: impl FnOnce(String) -> io::Result<T>) -> io::Result<T> {
        let directory = File::open(&self.directory)?;
        call(format!("/proc/self/fd/{}/{SOCKET}", directory.as_raw_fd()))
    }

    /// Starts a supervisor, and returns a connection that waits for it.
    fn spawn(&self, since: Instant) -> Result<UnixStream, Error> {
        DirBuilder::new().recursive(true).mode(0o700).create(&self.directory)?;
        let lock = self.poll_lock(since, || lock::acquire(&self.directory))?;
        let _ = fs::remove_file(self.directory.join(SOCKET));
        let listener = self.with_socket_path(UnixListener::bind)?;
        let socket = self.with_socket_path(UnixStream::connect)?;
        let mut command = self.program.command();
        command.arg("supervisor").arg(&self.directory).current_dir("/");
        // Ctrl-C must not reach it before it has left the agent's session.
        // SAFETY: setsid(2) is async-signal-safe.
        unsafe { command.pre_exec(|| Ok(nix::unistd::setsid().map(drop)?)) };
        let child = command.stdin(OwnedFd::from(listener)).stdout(lock).stderr(Stdio::null()).spawn()?;
        let pid = child.id();
        spawn_thread(move || reap(child))?;
        if let Some(cgroup) = &self.cgroup {
            fs::create_dir_all(cgroup)?;
            fs::write(cgroup.join("cgroup.procs"), pid.to_string())?;
        }
        Ok(socket)
    }

    /// Exchanges the first messages, and starts the connection's threads.
    fn greet(&self, socket: UnixStream) -> Result<(), Error> {
        let file = self.program.file.as_ref().map(OwnedFd::try_clone).transpose()?;
        let (program, has_descriptor) = (self.program.path.clone(), file.is_some());
        let hello = encode(&Request::Hello { version: VERSION, program, has_descriptor })?;
        channel::send(&socket, &hello, Vec::from_iter(file))?;
        socket.set_read_timeout(Some(HELLO_TIMEOUT))?;
        let mut inbox = Inbox::default();
        let containers = match inbox.receive(&socket)? {
            Event::Welcome(containers) => containers,
            Event::Unsupported(version) => return Err(Error::Version(version)),
            _ => return Err(io::Error::from(io::ErrorKind::InvalidData).into()),
        };
        socket.set_read_timeout(None)?;
        let ((requests, queue), writing) = (channel::<(Vec<u8>, _)>(), socket.try_clone()?);
        spawn_thread(move || {
            let _ = queue.iter().try_for_each(|(line, files)| channel::send(&writing, &line, files));
            // The supervisor closes its end in turn, which ends the reading thread.
            let _ = writing.shutdown(Shutdown::Write);
        })?;
        let (shared, mut mirror) = (self.shared.clone(), self.shared.lock());
        spawn_thread(move || {
            while let Ok(event) = inbox.receive(&socket) {
                shared.apply(event);
            }
            let lost = std::mem::take(&mut *shared.lock());
            shared.exits.notify_all();
            drop(lost);
        })?;
        let entry = |(name, status)| (name, Entry { status, running: None, exited: None });
        (mirror.requests, mirror.containers) = (Some(requests), containers.into_iter().map(entry).collect());
        Ok(())
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        self.shared.lock().requests = None;
    }
}

impl Mirror {
    /// Without a supervisor, there is no container that the request could be about.
    fn send(&self, request: &Request) {
        if let (Some(requests), Ok(line)) = (&self.requests, encode(request)) {
            let _ = requests.send((line, Vec::new()));
        }
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, Mirror> {
        self.mirror.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Calls and drops the watchers without the lock, because they may own the client.
    fn apply(&self, event: Event) {
        let mut mirror = self.lock();
        match event {
            Event::Created(created) => {
                let Some((name, watcher, answer)) = mirror.creating.pop_front() else { return };
                if let Ok(pid) = created {
                    let status = Status { pid, state: State::Created, record: String::new() };
                    let (running, exited) = (Some(watcher.running), Some(watcher.exited));
                    mirror.containers.insert(name, Entry { status, running, exited });
                }
                drop(mirror);
                let _ = answer.send(created);
            }
            Event::Running(name) => {
                let Some(entry) = mirror.containers.get_mut(&name) else { return };
                entry.status.state = State::Running;
                let running = entry.running.take();
                drop(mirror);
                running.into_iter().for_each(|call| call());
            }
            Event::Exited(name, exit) => {
                let Some(entry) = mirror.containers.get_mut(&name) else { return };
                entry.status.state = State::Exited(exit.clone());
                let watched = if entry.exited.is_some() { mirror.containers.remove(&name) } else { None };
                drop(mirror);
                self.exits.notify_all();
                watched.and_then(|it| it.exited).into_iter().for_each(|call| call(exit.clone()));
            }
            Event::NotUpgraded(error) => {
                tracing::warn!(error, "the supervisor keeps running its old binary until the agent restarts");
            }
            Event::Pong => mirror.n_pings = 0,
            Event::Welcome(_) | Event::Unsupported(_) => {}
        }
    }
}

fn spawn_thread(run: impl FnOnce() + Send + 'static) -> io::Result<()> {
    std::thread::Builder::new().name("supervisor".to_owned()).spawn(run).map(drop)
}

/// The supervisor may exit long before this process does.
fn reap(mut supervisor: Child) {
    let _ = supervisor.wait();
}
