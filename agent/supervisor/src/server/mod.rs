//! The supervisor's main thread: applies requests and exits to the [`Table`], and executes its effects.
//!
//! Its last argument is the supervisor's directory, its stdin is the listening socket, and its stdout is [the lock](crate::lock).
//!
//! This thread never waits for a tenant, an agent or a sandbox's disk.

mod agent;
mod children;
mod handover;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::UnixListener;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, Instant};

use mesos_process_tree::adopt_orphans;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::prctl::set_name;
use nix::sys::signal::{SigEvent, SigHandler, SigSet, SigevNotify, Signal, signal};
use nix::sys::signalfd::{SfdFlags, SignalFd};
use nix::sys::timer::{Expiration, Timer, TimerSetTimeFlags};
use nix::time::{ClockId, clock_gettime};

use self::agent::Agent;
pub(crate) use self::agent::Program;
use self::children::{Children, Reaped};
use crate::SOCKET;
use crate::control::{self, Failure, Progress};
use crate::descriptors::{Inherited, identity};
use crate::fork_server::ForkServer;
use crate::output::{Output, Sink};
use crate::protocol::{Cause, Event, Refusal, Request, Spec, State, VERSION};
use crate::table::{Effect, Table};

/// How long an exit waits for output that a hung disk does not take.
const LINGER: Duration = Duration::from_secs(5);
/// How often the supervisor wakes up while an exit lingers, or it has no agent.
const TICK: Duration = Duration::from_millis(250);

/// Keeps a tenant's grace period within the range of a `timespec`.
const WAIT_MAX: Duration = Duration::from_secs(86_400);

/// What the supervisor holds for a container until it has exited.
struct Held {
    /// The other end of the launcher's stdin.
    control: Inherited,
    output: Option<Arc<Output>>,
}

struct Server {
    table: Table,
    held: BTreeMap<String, Held>,
    directory: PathBuf,
    listener: UnixListener,
    /// The identity of the socket's file. Another supervisor may have taken its path.
    socket: Option<(u64, u64)>,
    agent: Option<Agent>,
    fork_server: Option<ForkServer>,
    children: Children,
    /// The containers whose first process has been reaped, and when.
    exiting: BTreeMap<String, Instant>,
    /// Sends SIGCONT at the next deadline, which so holds even if the supervisor has been stopped. See timer_create(2).
    watchdog: Timer,
}

/// `mesos containerizer supervisor`: runs until it has no agent and no running container.
pub fn main() -> ExitCode {
    // The agent reports a supervisor that has exited. There is nobody else to tell.
    run().map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
}

fn run() -> io::Result<()> {
    // Signals for the agent's terminal, or for all processes with its name, must not cost the containers their parent.
    SigSet::all().thread_block()?;
    // SAFETY: this is no handler function. If SIGCHLD were ignored, the kernel would discard the exit statuses.
    unsafe { signal(Signal::SIGCHLD, SigHandler::SigDfl) }?;
    let _ = set_name(c"mesos");
    adopt_orphans()?;
    crate::descriptors::close_all_on_exec();
    let wakeups =
        SignalFd::with_flags(&Signal::SIGCHLD.into(), SfdFlags::SFD_CLOEXEC | SfdFlags::SFD_NONBLOCK)?;
    let listener = UnixListener::from(io::stdin().as_fd().try_clone_to_owned()?);
    listener.set_nonblocking(true)?;
    let directory = PathBuf::from(std::env::args_os().nth(3).ok_or(io::ErrorKind::InvalidInput)?);
    let (table, held) = handover::take_over(&directory)?;
    let is_exiting = |name: &&String| matches!(table.state(name), Some(State::Exiting(_)));
    let exiting = held.keys().filter(is_exiting).map(|name| (name.clone(), Instant::now())).collect();
    let mut children = Children::default();
    table.first_processes().try_for_each(|(pid, name)| children.add(name, pid))?;
    let continues = SigEvent::new(SigevNotify::SigevSignal { signal: Signal::SIGCONT, si_value: 0 });
    let watchdog = Timer::new(ClockId::CLOCK_MONOTONIC, continues)?;
    let mut server = Server {
        table,
        held,
        socket: identity(directory.join(SOCKET)),
        directory,
        listener,
        agent: None,
        fork_server: None,
        children,
        exiting,
        watchdog,
    };
    server.reap(Some(server.exiting.keys().cloned().collect()));
    loop {
        while wakeups.read_signal()?.is_some() {}
        server.reap(None);
        server.serve();
        server.report_exits();
        if server.agent.is_none() && server.retire() {
            return Ok(());
        }
        server.wait(&wakeups);
    }
}

impl Server {
    /// Waits for the next event, and handles the launchers that have set up their containers.
    fn wait(&mut self, wakeups: &SignalFd) {
        let deadline = self.table.enforce(now()).map(|at| at.saturating_sub(now()).min(WAIT_MAX));
        if let Some(delay) = deadline {
            // It fires after the poll's timeout, so it is still armed if the supervisor is stopped just then.
            let _ = self.watchdog.set(Expiration::OneShot((delay + TICK).into()), TimerSetTimeFlags::empty());
        }
        self.perform();
        // A launcher that has failed is about to exit.
        let starting = (self.held.iter()).filter(|(name, it)| {
            self.table.state(name) == Some(&State::Starting) && !matches!(it.progress(), Progress::Failed(_))
        });
        let (names, mut polled): (Vec<_>, Vec<_>) =
            starting.map(|(name, it)| (name, PollFd::new(it.control.as_fd(), PollFlags::POLLIN))).unzip();
        polled.push(PollFd::new(wakeups.as_fd(), PollFlags::POLLIN));
        polled.push(match &self.agent {
            Some(agent) => agent.interest(),
            None => PollFd::new(self.listener.as_fd(), PollFlags::POLLIN),
        });
        let is_patient = self.exiting.is_empty() && self.agent.is_some();
        let timeout = deadline.into_iter().chain((!is_patient).then_some(TICK)).min();
        // poll(2) counts whole milliseconds.
        let rounded = |it: Duration| PollTimeout::try_from(it.as_millis() + 1).unwrap_or(PollTimeout::MAX);
        let _ = poll(&mut polled, timeout.map_or(PollTimeout::NONE, rounded));
        for (name, _) in names.into_iter().zip(&polled).filter(|(_, it)| it.any().unwrap_or(true)) {
            if matches!(self.held[name].progress(), Progress::Executed | Progress::Reaped) {
                self.table.set_up(name, now());
            }
        }
        self.perform();
    }

    fn perform(&mut self) {
        for effect in self.table.take_effects() {
            match effect {
                Effect::Start(name) => self.held.get(&name).iter().for_each(|it| control::start(&it.control)),
                Effect::Deliver(pid, delivery) => self.children.deliver(pid, delivery),
                Effect::Kill(pid) => self.children.kill(pid),
                Effect::Send(event) => self.send(&event),
            }
        }
    }

    fn send(&mut self, event: &Event) {
        self.agent.iter_mut().for_each(|agent| agent.send(event));
    }

    /// Handles the requests that have arrived. Accepts the next agent if there is none.
    fn serve(&mut self) {
        loop {
            if self.agent.is_none() {
                self.agent = Agent::accept(&self.listener);
            }
            let Some(agent) = &mut self.agent else { return };
            match agent.receive() {
                Ok(Some(request)) => self.handle(request),
                Ok(None) => return,
                Err(_) => self.disconnect(),
            }
            self.perform();
        }
    }

    fn disconnect(&mut self) {
        self.fork_server = None;
        self.table.disconnected(now());
        self.agent = None;
    }

    fn handle(&mut self, request: Request) {
        let Some(agent) = &mut self.agent else { return };
        match request {
            Request::Hello { version, .. } if version != VERSION => agent.send(&Event::Unsupported(VERSION)),
            Request::Hello { program, has_descriptor, .. } => {
                let file = if has_descriptor { agent.take_files().pop() } else { None };
                let program = Program { path: program, file };
                // After an upgrade, the agent connects again. If it fails, this program still speaks the agent's version.
                let failed = (!self.table.have_all_exited() && program.is_not_running())
                    .then(|| handover::upgrade(&self.table, &self.held, &program));
                agent.welcome(program, self.table.connected());
                if let Some(Err(error)) = failed {
                    agent.send(&Event::NotUpgraded(error.to_string()));
                }
            }
            Request::Create(spec) => {
                let files = agent.take_files();
                let created = self.create(*spec, files);
                self.send(&Event::Created(created));
            }
            Request::Start(name) => self.table.start(&name, now()),
            Request::Signal(name, delivery) => self.table.signal(&name, delivery),
            Request::Stop(name, grace) => {
                self.table.stop(&name, Cause::Requested, now().saturating_add(grace))
            }
            Request::Kill(name) => self.table.kill(&name),
            Request::Acknowledge(name) => self.table.acknowledge(&name),
            Request::Renew(lease) => self.table.renew(lease),
            Request::Ping => agent.send(&Event::Pong),
        }
    }

    /// `files` are in the order of [`Files`](crate::Files).
    fn create(&mut self, spec: Spec, mut files: Vec<OwnedFd>) -> Result<u32, Refusal> {
        self.table.admit(&spec)?;
        let failed = |error: io::Error| Refusal::Os(error.to_string());
        let incomplete = |_| failed(rustix::io::Errno::MFILE.into());
        let n_required = if spec.capture.is_some() { 9 } else { 4 };
        let cgroup = files.split_off(files.len().min(n_required)).pop();
        let of_capture = files.split_off(files.len().min(4));
        let [input, stdout, stderr, control] = files.try_into().map_err(incomplete)?;
        let output = match spec.capture {
            Some(capture) => {
                let [one, other, stdout, stderr, sandbox] = of_capture.try_into().map_err(incomplete)?;
                let sink = Sink::new(capture, sandbox, [stdout, stderr]);
                Some(Output::start([one, other].map(Inherited), sink).map_err(failed)?)
            }
            None => None,
        };
        let files =
            [&input, &stdout, &stderr].into_iter().chain(&cgroup).map(AsFd::as_fd).collect::<Vec<_>>();
        // The fork server may have been killed since the last launch.
        let pid = self.fork(&spec, &files).or_else(|_| self.fork(&spec, &files));
        let pid = pid.map_err(failed)?;
        self.held.insert(spec.name.clone(), Held { control: Inherited(control), output });
        self.table.created(spec, pid);
        Ok(pid)
    }

    fn fork(&mut self, spec: &Spec, files: &[BorrowedFd<'_>]) -> io::Result<u32> {
        let server = match self.fork_server.take() {
            Some(server) => server,
            None => {
                let program = self.agent.as_ref().and_then(Agent::program);
                ForkServer::start(program.ok_or(io::ErrorKind::NotConnected)?.command())?
            }
        };
        let forked =
            server.fork(&spec.title, files).and_then(|pid| self.children.add(&spec.name, pid).map(|()| pid));
        self.fork_server = forked.is_ok().then_some(server);
        if forked.is_err() {
            // A launcher that is not listed would read the plan.
            self.reap(Some(BTreeSet::new()));
        }
        forked
    }

    /// See [`Children::reap`].
    fn reap(&mut self, suspects: Option<BTreeSet<String>>) {
        let fork_server = self.fork_server.as_ref().map(ForkServer::pid);
        for Reaped { pid, container, status } in self.children.reap(suspects, fork_server) {
            self.fork_server.take_if(|it| it.pid() == pid);
            let Some(name) = container else { continue };
            let failure = match self.held.get(&name).map(Held::progress) {
                // An init ends with its program's signal, so the status alone does not say which of them was killed.
                Some(Progress::Reaped) => None,
                Some(Progress::Executed) if status != Signal::SIGKILL as i32 => None,
                Some(Progress::Failed(error)) => Some(error),
                _ => Some(Failure::Killed),
            };
            self.table.reaped(&name, status, failure);
            self.exiting.insert(name, Instant::now());
        }
        self.perform();
    }

    /// Reports the containers of which nothing is left. A killed process that is blocked in the kernel delays that for as long
    /// as it takes, because it may still be writing to a volume.
    fn report_exits(&mut self) {
        if self.exiting.is_empty() {
            return;
        }
        let mut quiet = BTreeSet::new();
        for (name, since) in &self.exiting {
            let output = self.held.get(name).and_then(|it| it.output.as_ref());
            let is_written = output.is_none_or(|it| it.is_complete()) || since.elapsed() > LINGER;
            if is_written && !self.children.has_orphans_of(name) {
                self.table.set_output(name, output.map(|it| it.captured()).unwrap_or_default());
                quiet.insert(name.clone());
            }
        }
        for name in self.table.report_exits(|name| quiet.contains(name)) {
            self.held.remove(&name);
            self.exiting.remove(&name);
        }
        self.perform();
    }

    /// Prepares to exit. Returns false if a container is left, or if the unacknowledged exits would be lost.
    fn retire(&self) -> bool {
        if self.is_unreachable() {
            self.table.first_processes().for_each(|(pid, _)| self.children.kill(pid));
            return self.table.have_all_exited();
        }
        let is_saved =
            self.table.have_all_exited() && handover::save_exits(&self.directory, &self.table).is_ok();
        if is_saved {
            let _ = std::fs::remove_file(self.directory.join(SOCKET));
        }
        is_saved
    }

    /// Returns whether the socket has been deleted or moved. An I/O error does not say so.
    fn is_unreachable(&self) -> bool {
        match std::fs::metadata(self.directory.join(SOCKET)) {
            Ok(file) => Some((file.dev(), file.ino())) != self.socket,
            Err(error) => error.kind() == io::ErrorKind::NotFound,
        }
    }
}

pub(crate) fn now() -> Duration {
    clock_gettime(ClockId::CLOCK_MONOTONIC).map(Duration::from).unwrap_or_default()
}

impl Held {
    fn progress(&self) -> Progress {
        Progress::of(&self.control)
    }
}
