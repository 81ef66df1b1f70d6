//! The work that handlers start, and the events that wait for it.
//!
//! 1. Everything that the handler of one event starts through its context is one [`Job`]. A continuation belongs to the job that
//!    registered it. A timer or a stream belongs to no job.
//! 2. While a [`Pause`] exists, the process's mailbox waits. Its continuations and timers still run. During an async handler they do
//!    not: see [`cell`](super::cell).
//! 3. A drain is complete when every earlier event has been handled, and every job is finished. It ignores the job of
//!    `initialize` and `on_start`, and jobs that timers start after a stop has begun, because those need never end. A stop drains until a drain is
//!    quiet.
//! 4. An exit cancels tasks and continuations. The process keeps its ID while any code that it started is still [`Running`].

use std::cell::RefCell;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::sync::{Arc, OnceLock, Weak};

use super::context::Context;
use super::event::{Call, Event};
use super::process::Process;
use super::stash::Stash;
use super::stuck::Wait;
use super::upid::Upid;
use crate::future::{Discarder, Future, Promise};

thread_local! {
    /// The job whose handler has started the task that this thread is polling.
    static TASK_ORIGIN: RefCell<Weak<Job>> = const { RefCell::new(Weak::new()) };
}

/// Runs `poll` as a task of `job`. It must not panic.
pub(crate) fn as_task_of<R>(job: &Weak<Job>, poll: impl FnOnce() -> R) -> R {
    let outer = TASK_ORIGIN.replace(job.clone());
    let result = poll();
    TASK_ORIGIN.set(outer);
    result
}

/// Returns the event for a dispatch to `process`. If it comes from the task of a handler that has paused that process, it is a
/// continuation of that handler, because the pause would never end otherwise.
pub(crate) fn dispatch_event(process: &Upid, call: Call) -> Event {
    let origin = TASK_ORIGIN.try_with(|origin| origin.borrow().upgrade()).ok().flatten();
    match origin {
        Some(job) if job.pause.get().is_some() && job.counts.process.birth() == process.birth() => {
            Event::Continuation(Box::new(move |process, ctx| {
                ctx.work.job = Some(job);
                call(process, ctx);
            }))
        }
        _ => Event::Call(call),
    }
}

/// Counts the jobs and pauses of one process. They can end on any thread.
struct Counts {
    process: Upid,
    n_jobs: AtomicUsize,
    n_pauses: AtomicUsize,
    is_draining: AtomicBool,
}

/// The work of one event. It is finished when the last reference is dropped.
pub(crate) struct Job {
    counts: Arc<Counts>,
    /// Whether a drain waits for this job.
    is_awaited: bool,
    pause: OnceLock<Pause>,
}

impl Drop for Job {
    fn drop(&mut self) {
        let Counts { process, n_jobs, is_draining, .. } = &*self.counts;
        if self.is_awaited && n_jobs.fetch_sub(1, SeqCst) == 1 && is_draining.load(SeqCst) {
            process.post(Event::Resume);
        }
    }
}

/// Pauses a mailbox until it is dropped.
pub(crate) struct Pause(Arc<Counts>);

impl Drop for Pause {
    fn drop(&mut self) {
        if self.0.n_pauses.fetch_sub(1, SeqCst) == 1 {
            self.0.process.end_wait(Wait::Pause);
            self.0.process.post(Event::Resume);
        }
    }
}

/// Shared by a process and all code that runs for it outside its handlers. The last drop completes the exit.
pub(crate) struct Running {
    returned: Option<Promise<()>>,
}

impl Drop for Running {
    fn drop(&mut self) {
        if let Some(returned) = self.returned.take() {
            returned.set(());
        }
    }
}

/// The stages of a process's life, in order.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Phase {
    #[default]
    Initializing,
    Running,
    /// Refuses new messages, and waits for its jobs.
    Stopping,
    StoppingChildren,
}

/// What an exited process leaves behind.
#[derive(Default)]
pub(crate) struct Remains {
    /// The events that waited for a pause to end.
    pub(crate) stash: Stash,
    pub(crate) n_jobs: usize,
    /// Whether it has handled all messages that were sent before a stop.
    pub(crate) was_stopping: bool,
    /// Resolves when nothing is [`Running`] any more.
    pub(crate) returned: Option<Future<()>>,
}

/// The work of one process.
#[derive(Default)]
pub(crate) struct Work {
    pub(crate) phase: Phase,
    /// The job of the current event, once it has one.
    pub(crate) job: Option<Arc<Job>>,
    /// Allocated on first use, because many processes only send and receive.
    state: Option<Box<State>>,
}

struct State {
    counts: Arc<Counts>,
    running: Arc<Running>,
    returned: Future<()>,
    tasks: Vec<Discarder>,
    stash: Stash,
    /// Whether the current event came from the stash.
    is_unstashing: bool,
    drains: Vec<Promise<bool>>,
    cut_short: Option<Arc<Job>>,
    /// Whether nothing has happened since the last drain that could have sent this process a message.
    is_quiet: bool,
}

impl State {
    fn new(process: &Upid) -> Box<State> {
        let (promise, returned) = Promise::new();
        Box::new(State {
            counts: Arc::new(Counts {
                process: process.clone(),
                n_jobs: AtomicUsize::new(0),
                n_pauses: AtomicUsize::new(0),
                is_draining: AtomicBool::new(false),
            }),
            running: Arc::new(Running { returned: Some(promise) }),
            returned,
            tasks: Vec::new(),
            stash: Stash::default(),
            is_unstashing: false,
            drains: Vec::new(),
            cut_short: None,
            is_quiet: false,
        })
    }

    fn admit(&mut self, event: Event) -> Option<Event> {
        let is_paused = self.counts.n_pauses.load(SeqCst) > 0;
        match event {
            Event::Resume if !is_paused && !self.stash.is_empty() => {
                self.is_unstashing = true;
                self.stash.pop(&self.counts.process)
            }
            event if (is_paused || !self.stash.is_empty()) && event.waits_for_pause() => {
                self.stash.push(&self.counts.process, event);
                None
            }
            event => Some(event),
        }
    }

    fn after_event(&mut self, phase: &mut Phase) {
        // One event at a time, so that a long stash shares the thread like a long queue.
        let was_unstashing = std::mem::take(&mut self.is_unstashing);
        if was_unstashing && !self.stash.is_empty() {
            self.counts.process.post(Event::Resume);
        }
        if self.drains.is_empty() {
            return;
        }
        if self.counts.n_jobs.load(SeqCst) > 0 {
            self.is_quiet = false;
            return;
        }
        self.counts.is_draining.store(false, SeqCst);
        let was_quiet = std::mem::replace(&mut self.is_quiet, true);
        if was_quiet {
            *phase = Phase::StoppingChildren;
        }
        self.drains.drain(..).for_each(|drained| drained.set(was_quiet));
    }
}

impl Work {
    fn state(&mut self, process: &Upid) -> &mut State {
        self.state.get_or_insert_with(|| State::new(process))
    }

    /// Returns whether the process has never started work, and is not stopping.
    #[inline]
    pub(crate) fn is_unused(&self) -> bool {
        self.state.is_none()
    }

    /// Returns the event to handle in place of `event`, or `None` if it has to wait. Posts nothing and runs no user code.
    #[inline]
    pub(crate) fn admit(&mut self, event: Event) -> Option<Event> {
        match &mut self.state {
            None => Some(event),
            Some(state) => state.admit(event),
        }
    }

    #[inline]
    pub(crate) fn after_event(&mut self) {
        if let Some(state) = &mut self.state {
            self.job = None;
            state.after_event(&mut self.phase);
        }
    }

    /// Returns the job of the current event.
    pub(crate) fn job(&mut self, process: &Upid) -> Arc<Job> {
        self.job.clone().unwrap_or_else(|| self.start_job(process, self.phase == Phase::Running))
    }

    fn start_job(&mut self, process: &Upid, is_awaited: bool) -> Arc<Job> {
        let counts = self.state(process).counts.clone();
        counts.n_jobs.fetch_add(usize::from(is_awaited), SeqCst);
        self.job.insert(Arc::new(Job { counts, is_awaited, pause: OnceLock::new() })).clone()
    }

    /// Makes a stop that has begun wait for the current event too.
    pub(crate) fn extend_stop(&mut self, process: &Upid) {
        self.start_job(process, true);
        self.state(process).is_quiet = false;
    }

    pub(crate) fn pause(&mut self, process: &Upid) -> Pause {
        let counts = self.state(process).counts.clone();
        if counts.n_pauses.fetch_add(1, SeqCst) == 0 {
            process.begin_wait(Wait::Pause);
        }
        Pause(counts)
    }

    pub(crate) fn running(&mut self, process: &Upid) -> Arc<Running> {
        self.state(process).running.clone()
    }

    pub(crate) fn cancel_at_exit(&mut self, process: &Upid, task: Discarder) {
        let tasks = &mut self.state(process).tasks;
        // Pruned only when the vector would grow, which amortizes the cost.
        if tasks.len() == tasks.capacity() {
            tasks.retain(Discarder::is_pending);
            tasks.reserve(tasks.len());
        }
        tasks.push(task);
    }

    /// Sets `drained` when no job is left, to whether the drain was quiet: it had nothing to wait for since the previous one.
    pub(crate) fn drain(&mut self, process: &Upid, drained: Promise<bool>) {
        self.phase = self.phase.max(Phase::Stopping);
        let state = self.state(process);
        state.counts.is_draining.store(true, SeqCst);
        state.drains.push(drained);
    }

    /// Returns whether a drain that began now would be quiet.
    pub(crate) fn is_quiet(&self) -> bool {
        self.state.as_ref().is_some_and(|state| state.is_quiet && state.counts.n_jobs.load(SeqCst) == 0)
    }

    /// Keeps the job of a cancelled handler unfinished, so that [`end`](Self::end) counts it.
    pub(crate) fn cut_short(&mut self, process: &Upid) {
        let job = self.job(process);
        self.state(process).cut_short = Some(job);
    }

    /// Cancels the tasks of a process that has exited.
    pub(crate) fn end(&mut self) -> Remains {
        let was_stopping = self.phase >= Phase::Stopping;
        self.job = None;
        let Some(state) = self.state.take() else { return Remains::default() };
        let n_jobs = state.counts.n_jobs.load(SeqCst);
        state.tasks.iter().for_each(Discarder::discard);
        Remains { stash: state.stash, n_jobs, was_stopping, returned: Some(state.returned) }
    }
}

impl Drop for Work {
    /// The processes of a simulated node that crashes are dropped without an exit.
    fn drop(&mut self) {
        self.state.iter().flat_map(|state| &state.tasks).for_each(Discarder::discard);
    }
}

impl<P: Process> Context<P> {
    /// Makes the mailbox wait until the current handler's work is finished: its blocking work, tasks, continuations and reply,
    /// and whatever those continuations start. Unlike with an [async handler](Self::install_async), timers and other continuations
    /// still run meanwhile.
    ///
    /// Messages, HTTP requests, dispatches and link notifications wait, in order. Replies to [`ask`](Self::ask) still arrive, and so do
    /// the dispatches and stream items of the handler's own tasks. The work must not depend on a message to this process, or the
    /// process is [stuck](Upid::busy_with). Messages that wait still count for the backpressure of their connection, behind which a
    /// reply may be queued.
    pub fn pause_mailbox(&mut self) {
        self.any.job().pause.get_or_init(|| self.any.pause());
    }
}
