//! The work that handlers start, and the events that wait for it.
//!
//! 1. Everything that the handler of one event starts through its context is one [`Job`]. A continuation belongs to the job that
//!    registered it. A timer or a stream belongs to no job.
//! 2. While a [`Pause`] exists, the process's mailbox waits. Its continuations and timers still run.
//! 3. A drain is complete when every earlier event has been handled, and every job is finished. It ignores the job of
//!    `initialize`, and jobs that timers start after a stop has begun, because those need never end. A stop drains until a drain is
//!    quiet.
//! 4. An exit cancels tasks and continuations. The process keeps its ID while any code that it started is still [`Running`].

use std::collections::VecDeque;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::sync::{Arc, OnceLock};

use super::context::Context;
use super::event::{Event, EventKind};
use super::process::Process;
use super::upid::Upid;
use crate::base::reason::ExitReason;
use crate::future::{Discarder, Future, Promise};

/// The number of HTTP requests after which a stash is pruned.
const PRUNE_INTERVAL: usize = 16;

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
            self.0.process.post(Event::Resume);
        }
    }
}

/// Shared by a process and all code that runs for it outside its handlers. The last drop completes the exit.
pub(crate) struct Running {
    returned: Option<Promise<Option<ExitReason>>>,
    /// A failure that happened too late to fail the process.
    pub(crate) failure: OnceLock<ExitReason>,
}

impl Drop for Running {
    fn drop(&mut self) {
        if let Some(returned) = self.returned.take() {
            returned.set(self.failure.take());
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
    pub(crate) stash: VecDeque<Event>,
    pub(crate) n_jobs: usize,
    /// Whether it has handled all messages that were sent before a stop.
    pub(crate) was_stopping: bool,
    /// Resolves when nothing is [`Running`] any more.
    pub(crate) returned: Option<Future<Option<ExitReason>>>,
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
    returned: Future<Option<ExitReason>>,
    tasks: Vec<Discarder>,
    stash: VecDeque<Event>,
    /// Whether the current event came from the stash.
    is_unstashing: bool,
    n_stashed_requests: usize,
    drains: Vec<Promise<bool>>,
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
            running: Arc::new(Running { returned: Some(promise), failure: OnceLock::new() }),
            returned,
            tasks: Vec::new(),
            stash: VecDeque::new(),
            is_unstashing: false,
            n_stashed_requests: 0,
            drains: Vec::new(),
            is_quiet: false,
        })
    }

    fn admit(&mut self, event: Event) -> Option<Event> {
        let is_paused = self.counts.n_pauses.load(SeqCst) > 0;
        let admitted = match event {
            Event::Resume if !is_paused && !self.stash.is_empty() => {
                self.is_unstashing = true;
                self.stash.pop_front()
            }
            event if (is_paused || !self.stash.is_empty()) && event.waits_for_pause() => {
                // No mailbox limit and no backpressure bounds the requests of clients that have disconnected.
                self.n_stashed_requests += usize::from(event.kind() == EventKind::Http);
                if self.n_stashed_requests == PRUNE_INTERVAL {
                    self.n_stashed_requests = 0;
                    self.stash.retain(|event| !event.is_abandoned());
                }
                self.stash.push_back(event);
                None
            }
            event => return Some(event),
        };
        self.counts.process.set_n_stashed(self.stash.len());
        admitted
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
        counts.n_pauses.fetch_add(1, SeqCst);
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
    /// and whatever those continuations start. Like `AtomicResponse` in actix, or an `await` in ractor and kameo.
    ///
    /// Messages, HTTP requests, dispatches and link notifications wait, in order. Continuations and timers still run, and replies
    /// to [`ask`](Self::ask) still arrive. The work must not depend on a message to this process, or it never finishes. Messages
    /// that wait still count for the backpressure of their connection, behind which a reply may be queued.
    pub fn pause_mailbox(&mut self) {
        self.job().pause.get_or_init(|| self.pause());
    }
}
