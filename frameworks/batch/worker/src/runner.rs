//! The thread that starts and supervises the attempts.

use std::fs::File;
use std::io;
use std::net::IpAddr;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::channel;
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, UNIX_EPOCH};

use libprocess::Deferred;
use mesos_api::{Timestamp, try_eprintln};
use mesos_batch_api::protocol::{Attempt, AttemptId, Endpoint, Launch, Outcome, Report, Termination};
use mesos_batch_api::{Exit, Origin, SignalTarget, State, Usage};
use mesos_batch_shipping::ShipError;
use mesos_process_tree::ProcessGroup;
use nix::fcntl::{FcntlArg, fcntl};
use nix::poll::{PollFd, PollFlags, poll};
use nix::sys::stat::{Mode, umask};
use nix::unistd::Pid;
use parking_lot::Mutex;
use rustix::event::{EventfdFlags, eventfd};

use crate::attempts::{Action, Attempts, Cause};
use crate::clock::now;
use crate::entry::EntryScript;
use crate::error::WorkerError;
use crate::event::Event;
use crate::logs::Logs;
use crate::oom::OomKills;
use crate::output::Streams;
use crate::processes::{self, Children, OnExit};
use crate::program::MainProgram;
use crate::scratch::Scratch;
use crate::spawn::Limits;
use crate::workspace::Workspace;
use crate::{affinity, environment, steps};

/// The resolution of time limits, and the delay of the logs in the sandbox.
const POLL_MILLIS: u8 = 250;
/// Resident memory is sampled at doubling intervals between these bounds.
const SAMPLE_INTERVAL_MIN: Duration = Duration::from_millis(200);
const SAMPLE_INTERVAL_MAX: Duration = Duration::from_secs(30);
/// How long an exiting worker waits for the clients of steps to read the last output.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);
/// Above the descriptors that shell scripts usually redirect.
const SANDBOX_FD_MIN: i32 = 64;

/// What the worker's threads share.
pub(crate) struct Shared {
    /// Never held during file I/O, or during a call to the step server.
    pub(crate) attempts: Mutex<Attempts>,
    children: Children,
    limits: Limits,
    wakeup: OwnedFd,
    events: Deferred<Event>,
    /// Whether an [`Event::Changed`] has been sent since the last report.
    is_report_requested: AtomicBool,
    /// Whether a rank has started since the runner last looked.
    has_new_ranks: AtomicBool,
    /// For the step server. The runner owns it.
    workspace: OnceLock<Weak<Mutex<Workspace>>>,
}

impl Shared {
    pub(crate) fn wake_runner(&self) {
        // Fails only if the counter is full, which wakes the runner too.
        let _ = rustix::io::write(&self.wakeup, &1_u64.to_ne_bytes());
    }

    pub(crate) fn take_report(&self, repeats: bool) -> Report {
        self.is_report_requested.store(false, Ordering::SeqCst);
        self.attempts.lock().take_report(repeats, now())
    }

    fn request_report(&self) {
        if !self.is_report_requested.swap(true, Ordering::SeqCst) || self.attempts.lock().is_report_urgent() {
            self.events.call(Event::Changed);
        }
    }

    /// Blocks until the executor calls, a child exits, a pipe is readable, or [`POLL_MILLIS`] have passed.
    fn wait<'a>(&'a self, pipes: impl IntoIterator<Item = BorrowedFd<'a>>) {
        let notifiers = [self.wakeup.as_fd(), self.children.notifier()];
        let mut polled: Vec<_> =
            notifiers.into_iter().chain(pipes).map(|fd| PollFd::new(fd, PollFlags::POLLIN)).collect();
        // Callers check their conditions again after any return.
        let _ = poll(&mut polled, POLL_MILLIS);
        for ready in polled.iter().take(notifiers.len()).filter(|fd| fd.any() == Some(true)) {
            let _ = rustix::io::read(ready, &mut [0; size_of::<nix::libc::signalfd_siginfo>()]);
        }
    }

    fn end(&self, cause: Cause) {
        self.attempts.lock().end(cause, Duration::ZERO, now());
    }

    fn fail_on_error<T>(&self, result: Result<T, WorkerError>) -> Option<T> {
        result.map_err(|error| self.end(Cause::Error(error.to_string()))).ok()
    }
}

impl steps::Host for Shared {
    fn spawn(&self, command: &mut std::process::Command, on_exit: OnExit) -> io::Result<Pid> {
        self.has_new_ranks.store(true, Ordering::Relaxed);
        self.children.spawn_rank(command, on_exit)
    }

    fn peak_memory_kib(&self, step: u32) -> u64 {
        self.attempts.lock().peak_memory_kib(step)
    }

    fn exchange_files(&self, direction: steps::Direction) -> Result<(), ShipError> {
        let Some(workspace) = self.workspace.get().and_then(Weak::upgrade) else { return Ok(()) };
        match direction {
            steps::Direction::Share => workspace.lock().share_changes(),
            steps::Direction::Take => workspace.lock().take_changes(),
        }
    }

    fn descendants(&self) -> Vec<Pid> {
        processes::descendants()
    }

    fn notify(&self, sequence: u64, event: steps::Event) {
        self.events.call(Event::Step(sequence, event));
    }
}

/// Starts the runner's thread. Its last event is [`Event::Stopped`] or [`Event::Failed`].
pub(crate) fn start(launch: Launch, ip: IpAddr, events: Deferred<Event>) -> Result<Arc<Shared>, WorkerError> {
    let shared = Arc::new(Shared {
        attempts: Mutex::new(Attempts::new(&launch)),
        children: Children::new().map_err(WorkerError::system("create a signalfd"))?,
        limits: Limits::new(&launch.program.rlimits),
        wakeup: eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)
            .map_err(WorkerError::system("create an eventfd"))?,
        events,
        is_report_requested: AtomicBool::new(false),
        has_new_ranks: AtomicBool::new(false),
        workspace: OnceLock::new(),
    });
    let handle = shared.clone();
    let run = move || {
        let result =
            catch_unwind(AssertUnwindSafe(|| Runner::new(launch, ip, shared.clone()).map(Runner::run)));
        shared.events.call(result.ok().and_then(Result::err).map_or(Event::Stopped, Event::Failed));
    };
    std::thread::Builder::new()
        .name("runner".to_owned())
        .spawn(run)
        .map_err(WorkerError::system("start a thread"))?;
    Ok(handle)
}

/// Returns a path by which the worker and its children reach the sandbox, in which the worker starts.
fn sandbox() -> io::Result<PathBuf> {
    match std::env::current_dir() {
        Ok(path) if path.exists() => Ok(path),
        // Only root may search the sandbox's ancestors. The children inherit this descriptor.
        _ => {
            Ok(format!("/proc/self/fd/{}", fcntl(File::open(".")?, FcntlArg::F_DUPFD(SANDBOX_FD_MIN))?)
                .into())
        }
    }
}

struct Runner {
    launch: Launch,
    shared: Arc<Shared>,
    steps: Arc<steps::Server>,
    key: steps::PrivateKey,
    token_file: PathBuf,
    /// `None` for an allocation, and on the other nodes of a gang.
    program: Option<MainProgram>,
    logs: Logs,
    workspace: Option<Arc<Mutex<Workspace>>>,
    /// `None` if it cannot be written.
    entry: Option<EntryScript>,
    scratch: Option<Scratch>,
    /// The warnings about the job's image and its input, until an attempt has shown them.
    warnings: Vec<String>,
}

/// The processes of the current attempt.
#[derive(Default)]
struct Execution {
    /// `None` once the main process is reaped.
    main: Option<ProcessGroup>,
    streams: Streams,
    exit: Exit,
    usage: Usage,
}

impl Runner {
    fn new(mut launch: Launch, ip: IpAddr, shared: Arc<Shared>) -> Result<Runner, WorkerError> {
        let sandbox = sandbox().map_err(WorkerError::system("open the sandbox"))?;
        crate::program::check_user(&launch)?;
        let workspace = Workspace::prepare(&mut launch, &sandbox, shared.events.clone())?;
        let mut warnings = Vec::from_iter(std::env::var(mesos_api::built_in::IMAGE_WARNING_VARIABLE));
        warnings.extend(workspace.as_ref().and_then(|workspace| workspace.input_warning.clone()));
        let workspace = workspace.map(|workspace| Arc::new(Mutex::new(workspace)));
        shared.workspace.get_or_init(|| workspace.as_ref().map(Arc::downgrade).unwrap_or_default());
        let node = launch.nodes.get(launch.node_index).ok_or(WorkerError::NodeIndex(launch.node_index))?;
        // The step server's thread and all processes inherit it.
        affinity::of_job(node, ip)
            .iter()
            .try_for_each(affinity::bind)
            .map_err(WorkerError::system("bind to the job's CPUs"))?;
        let (gpus, mut container) = (environment::gpus(node), environment::of_container());
        if let Some(access) = &launch.access {
            container.extend(environment::of_access(access, &sandbox)?);
        }
        let key = steps::PrivateKey::generate()?;
        let steps = steps::Server::start(
            &launch,
            key.clone(),
            ip,
            &sandbox,
            gpus,
            environment::of_ranks(&container),
            shared.clone(),
        );
        let steps = Arc::new(steps.map_err(WorkerError::system("start the step server"))?);
        let mut variables = environment::of_main_process(&launch, node, container);
        variables.extend([steps.variable()]);
        let scratch = Scratch::create(&launch, &sandbox)?;
        scratch.iter().for_each(|it| it.apply(&mut variables, &launch, workspace.is_some()));
        let entry = EntryScript::create(&sandbox, &launch.program.directory, &variables);
        let entry = entry
            .inspect_err(|error| try_eprintln!("cannot write the script for `mesos exec`: {error}"))
            .ok();
        let program = MainProgram::new(&launch, &sandbox, variables)?;
        if let Some(mask) = launch.program.umask {
            // The submitter's umask suits the submitter's machine. Here, the other users are other teams, who share `/var/tmp`.
            let is_private = workspace.is_some() && launch.job.owner.principal.is_some();
            umask(Mode::from_bits_truncate(mask) | if is_private { Mode::S_IRWXO } else { Mode::empty() });
        }
        let logs = Logs::new(sandbox.join("logs"));
        Ok(Runner {
            launch,
            shared,
            steps,
            key,
            token_file: sandbox.join(environment::TOKEN_FILE),
            program,
            workspace,
            logs,
            scratch,
            entry,
            warnings,
        })
    }

    fn run(mut self) {
        self.shared.events.call(Event::Ready(self.steps.clone()));
        while let Some((attempt, endpoints)) = self.wait_for_attempt() {
            self.shared.request_report();
            let outcome = self.execute(&attempt, &endpoints);
            self.shared.attempts.lock().finish(outcome, now());
            self.shared.request_report();
            if !self.reset() && self.shared.attempts.lock().decline_further() {
                self.shared.request_report();
            }
        }
        self.steps.flush(FLUSH_TIMEOUT);
    }

    /// Removes the files that an attempt has left. Returns whether this worker can run another.
    fn reset(&self) -> bool {
        let is_reusable = self.launch.job.spec.array.is_some() && self.launch.nodes.len() == 1;
        is_reusable
            && self.workspace.iter().all(|workspace| workspace.lock().reset())
            && self.scratch.iter().all(Scratch::reset)
    }

    /// Returns the next attempt and the step servers of its gang, or `None` if the worker has to exit.
    fn wait_for_attempt(&self) -> Option<(Attempt, Vec<Endpoint>)> {
        loop {
            let mut attempts = self.shared.attempts.lock();
            let started_at = Timestamp(UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64);
            match attempts.start_next(now(), started_at) {
                Some(attempt) => return Some((attempt, attempts.endpoints().to_vec())),
                None if attempts.is_closed() => return None,
                None => drop(attempts),
            }
            self.shared.wait([]);
        }
    }

    fn write_token(&self, attempt: &Attempt) -> Result<(), WorkerError> {
        let Some(node) =
            self.launch.nodes.get(self.launch.node_index).filter(|_| self.launch.access.is_some())
        else {
            return Ok(());
        };
        let id = AttemptId { task_id: node.task_id.clone(), sequence: attempt.sequence };
        environment::write_private(&self.token_file, &self.key.job_token(&id)?)
    }

    fn execute(&mut self, attempt: &Attempt, endpoints: &[Endpoint]) -> Outcome {
        let mut execution = Execution::default();
        // First, so that the workspace returns no files in the name of the previous attempt.
        let begun = self
            .workspace
            .iter()
            .try_for_each(|workspace| workspace.lock().begin_attempt(&self.launch, attempt));
        if let Some(entry) = &self.entry {
            // The job does not depend on it.
            let _ = entry.set_attempt(&environment::of_attempt(&self.launch, attempt));
        }
        let is_prepared = begun.and_then(|()| self.write_token(attempt));
        let oom_kills = OomKills::now();
        self.steps.begin(attempt, endpoints);
        if let Err(error) = is_prepared.and_then(|()| self.start_main(attempt, &mut execution)) {
            execution.streams.write_notice(&error.to_string());
            self.shared.end(Cause::Error(error.to_string()));
            self.shared.wake_runner();
        }
        let workspace = self.workspace.clone();
        let save_error = OnceLock::new();
        let out_of_memory = std::thread::scope(|scope| {
            // The end of this closure stops the saves.
            let (_stop, stopped) = channel();
            if let Some(workspace) = workspace.as_ref().filter(|workspace| workspace.lock().saves_outputs()) {
                let save_error = &save_error;
                let save =
                    move || Workspace::save_until(workspace, &stopped, |error| _ = save_error.set(error));
                let spawned = std::thread::Builder::new().name("saves".to_owned()).spawn_scoped(scope, save);
                self.shared.fail_on_error(spawned.map_err(WorkerError::system("start a thread")));
            }
            self.supervise(attempt, &mut execution, &save_error);
            let out_of_memory = oom_kills.describe_later();
            out_of_memory
                .iter()
                .for_each(|it| execution.streams.write_notice(&format!("out of memory: {it}")));
            self.shared.fail_on_error(std::mem::take(&mut execution.streams).finish(&mut self.logs));
            self.shared.attempts.lock().mark_exited(now());
            out_of_memory
        });
        let mut outcome = Outcome::default();
        if let Some(mut workspace) = workspace.as_ref().map(|workspace| workspace.lock()) {
            let warning = self.shared.fail_on_error(workspace.return_files(&mut outcome)).flatten();
            // The message of a failure is its cause.
            if self.shared.attempts.lock().has_succeeded() {
                outcome.message = warning.or_else(|| workspace.warning()).unwrap_or_default();
            }
        }
        if let Some(message) = out_of_memory {
            (outcome.state, outcome.message) = (State::OutOfMemory, message);
        }
        Outcome { exit: execution.exit, usage: execution.usage, steps: self.steps.end(), ..outcome }
    }

    fn start_main(&mut self, attempt: &Attempt, execution: &mut Execution) -> Result<(), WorkerError> {
        let Some(program) = &mut self.program else { return Ok(()) };
        let directory = &self.launch.program.directory;
        std::env::set_current_dir(directory).map_err(WorkerError::directory(directory))?;
        let stdio = execution.streams.open(&self.launch, attempt, &mut self.logs)?;
        for warning in self.warnings.drain(..) {
            let [_, _, stderr] = stdio;
            // The sandbox's stderr has the same line, so a failed write loses nothing.
            let _ = nix::unistd::write(stderr, format!("mesos: warning: {warning}\n").as_bytes());
        }
        execution.main = Some(program.spawn(&self.launch, attempt, stdio, &self.shared.limits)?);
        Ok(())
    }

    /// Returns when the attempt has ended, and all its processes are reaped.
    fn supervise(&self, attempt: &Attempt, execution: &mut Execution, save_error: &OnceLock<ShipError>) {
        let (mut started, mut unreported) = (now(), Some(save_error));
        let mut sample_at = started + SAMPLE_INTERVAL_MIN;
        loop {
            self.shared.wait(execution.streams.pipes());
            self.reap(execution);
            let now = now();
            let (actions, is_ending) = {
                let mut attempts = self.shared.attempts.lock();
                (attempts.take_actions(now), attempts.is_ending(now))
            };
            actions.into_iter().for_each(|action| self.perform(action, attempt, execution));
            // After the announcement, the step server starts no more ranks.
            if is_ending && !self.reap(execution) {
                return;
            }
            self.shared.fail_on_error(execution.streams.copy());
            if let Some(error) = unreported.take_if(|it| it.get().is_some()).and_then(OnceLock::get) {
                execution.streams.write_notice(&format!("cannot save the job's outputs: {error}"));
            }
            // A late step is sampled as often as an early one.
            if self.shared.has_new_ranks.swap(false, Ordering::Relaxed) {
                (started, sample_at) =
                    (now.saturating_sub(SAMPLE_INTERVAL_MIN), sample_at.min(now + SAMPLE_INTERVAL_MIN));
            }
            if now >= sample_at {
                sample_at = now + SAMPLE_INTERVAL_MAX.min(now - started);
                self.sample(&mut execution.usage);
            }
        }
    }

    /// `reaped` has the CPU time of the processes that have exited, and the peak memory so far.
    fn sample(&self, reaped: &mut Usage) {
        let live = processes::sample();
        reaped.add_node(&Usage { cpu_ms: 0, ..live.total });
        let total = Usage { cpu_ms: reaped.cpu_ms + live.total.cpu_ms, ..reaped.clone() };
        self.shared.attempts.lock().set_usage(total, live.steps);
    }

    /// Returns whether any process is left.
    fn reap(&self, execution: &mut Execution) -> bool {
        self.shared.children.reap(|pid, exit, usage| {
            execution.usage.cpu_ms += usage.cpu_ms;
            execution.usage.peak_memory_kib = execution.usage.peak_memory_kib.max(usage.peak_memory_kib);
            if execution.main.take_if(|main| main.leader() == pid).is_some() {
                execution.exit = exit.clone();
                let of_script = &mut execution.usage.peak_script_memory_kib;
                *of_script = usage.peak_memory_kib.max(*of_script);
                self.shared.end(Cause::Exited(exit.clone()));
            }
        })
    }

    fn perform(&self, action: Action, attempt: &Attempt, execution: &mut Execution) {
        match action {
            Action::Signal(signal, SignalTarget::Steps) => self.steps.signal(signal, None),
            Action::Signal(signal, SignalTarget::Step(id)) => self.steps.signal(signal, Some(id)),
            // `--warn-before` is meant for the program, whereas Slurm's `--signal=B:…` is meant for the shell.
            Action::Signal(signal, SignalTarget::Main)
                if self.launch.job.spec.origin == Origin::Submit
                    && self.launch.program.warning.as_ref().is_some_and(|it| it.signal == signal) =>
            {
                execution.main.iter().for_each(|it| processes::signal_handlers(it, signal))
            }
            Action::Signal(signal, SignalTarget::Main) => {
                execution.main.iter().for_each(|it| processes::signal_leader(it, signal))
            }
            Action::Signal(signal, SignalTarget::All) => {
                execution.main.iter().for_each(|main| main.signal(signal));
                self.steps.signal(signal, None);
            }
            Action::Announce(cause) => {
                let notice = self.notice(attempt, &cause);
                self.steps.terminate(notice.as_deref().unwrap_or_default());
                notice.iter().for_each(|notice| execution.streams.write_notice(notice));
            }
            Action::Terminate => processes::terminate_all(),
            Action::Kill => processes::kill_all(),
        }
    }

    /// Returns the line that Slurm writes to a terminated job's stderr. Tools search logs for it.
    fn notice(&self, attempt: &Attempt, cause: &Cause) -> Option<String> {
        let reason = match cause {
            Cause::Exited(_) | Cause::Error(_) | Cause::Terminated(Termination::Finished) => return None,
            Cause::Terminated(Termination::Cancelled) | Cause::Abandoned => "",
            Cause::Terminated(Termination::Requeued) => " DUE TO JOB REQUEUE",
            Cause::Terminated(Termination::NodeFail) => " DUE TO NODE FAILURE",
            Cause::Terminated(Termination::Preempted) => " DUE TO PREEMPTION",
            Cause::TimeLimit => " DUE TO TIME LIMIT",
        };
        let host = &self.launch.nodes.get(self.launch.node_index)?.host;
        let time = jiff::ZonedDateTime::now().strftime("%Y-%m-%dT%H:%M:%S");
        Some(format!("*** JOB {} ON {host} CANCELLED AT {time}{reason} ***", attempt.raw_id))
    }
}
