//! A worker: the actix actor that schedules all processes of one arbiter round-robin.
//!
//! A process is pinned to its worker. A message between two processes on the same worker goes from queue to
//! queue without a lock or an atomic operation. A message from another thread goes through the worker's
//! inbox, which is drained in batches.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::Future as _;
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, LazyLock, OnceLock, Weak};
use std::task::{Context as TaskContext, Poll};
use std::time::{Duration, Instant};

use actix::{Actor, ActorFuture, Addr, AsyncContext, Context as ActixContext};
use actix_rt::ArbiterHandle;
use crossbeam_queue::SegQueue;
use futures_util::task::AtomicWaker;

use super::inbox::Inbox;
use super::spin::{MAX_SPIN, SpinPolicy};
use crate::actor::cell::{Cell as ProcessCell, Flow};
use crate::actor::event::Event;
use crate::actor::hosting::{Arena, QueueReader};
use crate::actor::instance::Instance;
use crate::actor::upid::Upid;
use crate::base::clock::STALL_MIN;
use crate::base::panic::{catch_panic, discard};
use crate::base::reason::{ExitReason, Undeliverable};
use crate::future::FLUSH_INBOX;

/// Maximum events per time slice, after which the worker yields to the arbiter's connections and timers.
const SLICE_EVENTS_MAX: usize = 1024;
/// Maximum duration of a time slice.
const SLICE_DURATION_MAX: Duration = Duration::from_millis(5);
/// Events between two reads of the clock. A read costs about as much as the smallest event.
const EVENTS_PER_CLOCK_READ: usize = 16;
/// Polls of the inbox between two reads of the clock, while spinning.
const POLLS_PER_CLOCK_READ: usize = 64;
/// If events take longer than this on average, the clock is read after every event.
const LONG_EVENT: Duration = Duration::from_micros(20);
/// New connections avoid a worker whose time slice has lasted this long.
const BLOCKED_AFTER: Duration = Duration::from_millis(100);
/// The largest capacity of a queue that is kept for reuse. Larger queues are freed after a burst.
const MAX_SPARE_CAPACITY: usize = 4096;

/// The part of a worker that other threads use.
pub(crate) struct WorkerShared {
    /// Events from other threads, in order.
    inbox: Inbox<(u64, InboxItem)>,
    /// Whether the worker will read its inbox without being woken.
    awake: AtomicBool,
    /// Wakes the worker. An actix message would allocate on every wake-up, and a fast worker is woken for
    /// every event.
    waker: AtomicWaker,
    /// Keeps the actor alive.
    address: OnceLock<Addr<Worker>>,
    /// Keys of free slots; `next_slot` is the first slot never used. A key combines a slot's index and
    /// generation, so that an event for an exited process cannot reach the slot's next process.
    free_keys: SegQueue<u64>,
    next_slot: AtomicU32,
    /// The number of time slices so far, for `ClockHandle::settle`.
    n_slices: AtomicU64,
    progress: Progress,
    /// See [`Arena::retire`].
    pub(super) is_retired: AtomicBool,
}

/// What a worker is running. It has its own cache line, because it changes often and senders do not read it.
#[derive(Default)]
#[repr(align(128))]
struct Progress {
    /// The [`timestamp`] of the start of the current time slice, or 0 between time slices.
    busy_since: AtomicU64,
    /// The key of the process that ran last.
    key: AtomicU64,
}

/// Converts an instant to nanoseconds since the first call, which are never 0.
fn timestamp(instant: Instant) -> u64 {
    static FIRST: LazyLock<Instant> = LazyLock::new(now);
    instant.saturating_duration_since(*FIRST).as_nanos() as u64 + 1
}

enum InboxItem {
    Event(Event),
    Adopt(Box<Instance>),
    ReadQueue(QueueReader),
}

fn index_and_generation(key: u64) -> (usize, u32) {
    ((key & 0xffff_ffff) as usize, (key >> 32) as u32)
}

#[derive(Default)]
struct Slot {
    generation: u32,
    queue: VecDeque<Event>,
    cell: Option<ProcessCell>,
    /// Whether the slot is in the run queue.
    scheduled: bool,
    initialized: bool,
    /// The process is running, so `cell` is empty.
    running: bool,
    /// The process that had this slot before. Messages that were in the inbox when it exited are reported for it.
    previous: Option<Upid>,
}

#[derive(Default)]
struct WorkerLocal {
    shared: Weak<WorkerShared>,
    slots: RefCell<Vec<Slot>>,
    runnable: RefCell<VecDeque<usize>>,
    /// The items that were taken from the inbox, until they are in their queues. Dropping one can drain the inbox again.
    incoming: RefCell<VecDeque<(u64, InboxItem)>>,
    /// Whether a time slice is running or scheduled, in which case a local event needs no wake-up.
    awake: Cell<bool>,
    /// The start of the current time slice.
    slice_started: Cell<Option<Instant>>,
    /// The earlier time slices that were long enough to be stalls.
    blocked: Cell<Blocked>,
}

/// How slow handlers have stalled a worker.
#[derive(Clone, Copy, Default)]
pub(crate) struct Blocked {
    pub(crate) total: Duration,
    pub(crate) last_end: Option<Instant>,
}

impl WorkerLocal {
    fn blocked(&self) -> Blocked {
        let (before, now) = (self.blocked.get(), now());
        match self.slice_started.get().map(|started| now - started) {
            Some(elapsed) if elapsed >= STALL_MIN => {
                Blocked { total: before.total + elapsed, last_end: Some(now) }
            }
            _ => before,
        }
    }
}

/// Returns how slow handlers have stalled the worker of this thread.
pub(crate) fn blocked() -> Blocked {
    LOCAL.get().map(WorkerLocal::blocked).unwrap_or_default()
}

thread_local! {
    /// The number of events that this thread has posted to other workers since its own worker was last idle.
    static N_POSTED: Cell<u32> = const { Cell::new(0) };
    /// A worker runs until the program exits, so this is never freed.
    static LOCAL: Cell<Option<&'static WorkerLocal>> = const { Cell::new(None) };
}

/// Tracks how much of a worker's time slice has been used.
struct TimeSlice {
    started: Instant,
    n_served: usize,
    /// Whether events are slow, so that the clock is read after each one.
    slow: bool,
    expired: bool,
}

impl TimeSlice {
    fn start() -> Self {
        TimeSlice { started: now(), n_served: 0, slow: false, expired: false }
    }

    fn count_event(&mut self) {
        self.n_served += 1;
        let n = self.n_served;
        // Also check after the second and fourth event, to detect slow events early.
        if self.slow || n.is_multiple_of(EVENTS_PER_CLOCK_READ) || n == 2 || n == 4 {
            let took = self.started.elapsed();
            self.slow = took > LONG_EVENT.saturating_mul(u32::try_from(n).unwrap_or(u32::MAX));
            self.expired = n >= SLICE_EVENTS_MAX || took >= SLICE_DURATION_MAX;
        }
    }

    fn is_expired(&self) -> bool {
        self.expired
    }
}

/// Reads the real clock, which bounds time slices.
#[allow(clippy::disallowed_methods)]
fn now() -> Instant {
    Instant::now()
}

pub(crate) struct Worker {
    shared: Arc<WorkerShared>,
    local: &'static WorkerLocal,
    spin: SpinPolicy,
    /// The events of the running process. It is swapped with the process's queue, and empty in between.
    batch: VecDeque<Event>,
}

impl Worker {
    pub(crate) fn start_on(arbiter: &ArbiterHandle) -> Arc<WorkerShared> {
        let shared = Arc::new(WorkerShared {
            inbox: Inbox::new(),
            awake: AtomicBool::new(false),
            waker: AtomicWaker::new(),
            address: OnceLock::new(),
            free_keys: SegQueue::new(),
            next_slot: AtomicU32::new(0),
            n_slices: AtomicU64::new(0),
            progress: Progress::default(),
            is_retired: AtomicBool::new(false),
        });
        let mine = shared.clone();
        let address = Worker::start_in_arbiter(arbiter, move |_| {
            let local = WorkerLocal { shared: Arc::downgrade(&mine), ..WorkerLocal::default() };
            let local: &WorkerLocal = Box::leak(Box::new(local));
            FLUSH_INBOX.set(Some(flush_inbox));
            LOCAL.set(Some(local));
            Worker { shared: mine, local, spin: SpinPolicy::default(), batch: VecDeque::new() }
        });
        let _ = shared.address.set(address);
        shared
    }

    /// Handles events until none are left or the time slice is used up. Returns true if more may be pending.
    fn time_slice(&mut self) -> bool {
        let mut time_slice = TimeSlice::start();
        self.local.slice_started.set(Some(time_slice.started));
        self.shared.progress.busy_since.store(timestamp(time_slice.started), Ordering::Relaxed);
        let has_more = self.run_until_expired(&mut time_slice);
        self.shared.progress.busy_since.store(0, Ordering::Relaxed);
        self.local.blocked.set(self.local.blocked());
        self.local.slice_started.set(None);
        has_more
    }

    fn run_until_expired(&mut self, time_slice: &mut TimeSlice) -> bool {
        while !time_slice.is_expired() {
            if !self.shared.inbox.is_empty() {
                self.shared.drain_inbox(self.local);
            }
            let next = self.local.runnable.borrow_mut().pop_front();
            let Some(index) = next else {
                if !self.spin_for_reply() && self.fall_asleep() {
                    return false;
                }
                // Count this iteration too, or events for exited processes could extend the slice
                // indefinitely.
                time_slice.count_event();
                continue;
            };
            if self.run(index, time_slice) == 0 {
                time_slice.count_event();
            }
        }
        true
    }

    /// Polls the inbox briefly if another worker is likely to reply soon. Returns true if an event has arrived.
    fn spin_for_reply(&mut self) -> bool {
        if !self.spin.try_acquire(N_POSTED.take()) {
            return false;
        }
        let mut started = None;
        let is_hit = loop {
            if (0..POLLS_PER_CLOCK_READ).any(|_| {
                std::hint::spin_loop();
                !self.shared.inbox.is_empty()
            }) {
                break true;
            }
            if started.get_or_insert_with(now).elapsed() >= MAX_SPIN {
                break false;
            }
        };
        self.spin.record(is_hit);
        is_hit
    }

    /// Marks the worker as asleep, so that the next event wakes it. Returns false if an event has arrived
    /// meanwhile.
    fn fall_asleep(&self) -> bool {
        if !self.shared.inbox.is_empty() {
            return false;
        }
        // Counted before the worker can appear idle.
        self.shared.n_slices.fetch_add(1, Ordering::SeqCst);
        self.shared.awake.store(false, Ordering::SeqCst);
        // A sender fills the inbox and then reads `awake`. The worker clears `awake` and then reads the inbox. So at
        // least one of them notices the other.
        if !self.shared.inbox.is_empty() && !self.shared.awake.swap(true, Ordering::SeqCst) {
            return false;
        }
        self.local.awake.set(false);
        true
    }

    /// Runs the process in slot `index` on its currently queued events, or on as many as fit in the time
    /// slice. Returns the number handled. With a smaller batch, a sender on this thread would outrun the
    /// process.
    fn run(&mut self, index: usize, time_slice: &mut TimeSlice) -> usize {
        let (mut cell, initialized) = {
            let mut slots = self.local.slots.borrow_mut();
            let slot = &mut slots[index];
            slot.scheduled = false;
            let Some(cell) = slot.cell.take() else { return 0 };
            slot.running = true;
            self.shared
                .progress
                .key
                .store(u64::from(slot.generation) << 32 | index as u64, Ordering::Relaxed);
            std::mem::swap(&mut slot.queue, &mut self.batch);
            (cell, std::mem::replace(&mut slot.initialized, true))
        };
        let (mut served, began_slice) = (0, time_slice.n_served == 0);
        // One panic guard covers the whole batch, because a panic terminates the process.
        let outcome = catch_panic(|| {
            // Initialize even if the process is already terminating, because it will be finalized too.
            if !initialized {
                served += 1;
                time_slice.count_event();
                if cell.initialize() == Flow::Terminate {
                    return Flow::Terminate;
                }
            }
            while !time_slice.is_expired() {
                if cell.upid().is_terminating() {
                    return Flow::Terminate;
                }
                let Some(event) = cell.next_event(&mut self.batch) else { return Flow::Continue };
                served += 1;
                time_slice.count_event();
                if cell.admit_and_serve(event) == Flow::Terminate {
                    return Flow::Terminate;
                }
            }
            Flow::Continue
        });
        match outcome {
            Ok(Flow::Continue) => self.local.put_back(index, cell, &mut self.batch, began_slice),
            Ok(Flow::Terminate) => {
                let reason = cell.finalize();
                self.clean_up_process(index, cell, reason);
            }
            Err(panic) => self.clean_up_process(index, cell, panic.into()),
        }
        release_after_burst(&mut self.batch);
        served
    }

    fn clean_up_process(&mut self, index: usize, cell: ProcessCell, reason: ExitReason) {
        let upid = cell.upid();
        // A stop must also count what other threads have sent during the last handler.
        if upid.is_being_stopped() {
            self.shared.drain_inbox(self.local);
        }
        let queue = {
            let mut slots = self.local.slots.borrow_mut();
            let slot = &mut slots[index];
            slot.generation = slot.generation.wrapping_add(1);
            slot.running = false;
            slot.previous = Some(upid.clone());
            self.shared.free_keys.push(u64::from(slot.generation) << 32 | index as u64);
            std::mem::take(&mut slot.queue)
        };
        cell.clean_up(&mut self.batch.drain(..).chain(queue), reason);
    }
}

impl WorkerLocal {
    #[inline(always)]
    fn post(&self, key: u64, event: Event) {
        let (index, generation) = index_and_generation(key);
        let mut slots = self.slots.borrow_mut();
        // The process itself may still be in the inbox.
        let slot = slot_at(&mut slots, index);
        if slot.generation != generation {
            // Release the borrow first: dropping the event abandons its promises, which can post new events.
            let previous = slot.previous.clone();
            drop(slots);
            return drop_stale(previous, key, event);
        }
        slot.queue.push_back(event);
        self.schedule(slot, index);
    }

    #[inline]
    fn schedule(&self, slot: &mut Slot, index: usize) {
        if !slot.scheduled && !slot.running && slot.cell.is_some() {
            slot.scheduled = true;
            self.runnable.borrow_mut().push_back(index);
        }
    }

    fn adopt(&self, key: u64, instance: Box<Instance>) {
        let (index, generation) = index_and_generation(key);
        let mut slots = self.slots.borrow_mut();
        let slot = slot_at(&mut slots, index);
        slot.generation = generation;
        slot.cell = Some(ProcessCell::new(instance));
        slot.initialized = false;
        self.schedule(slot, index);
    }

    /// Returns a process to its slot. The rest of its batch stays ahead of newer events.
    #[inline]
    fn put_back(&self, index: usize, cell: ProcessCell, batch: &mut VecDeque<Event>, began_slice: bool) {
        let mut slots = self.slots.borrow_mut();
        let slot = &mut slots[index];
        let has_backlog = cell.has_backlog();
        slot.running = false;
        slot.cell = Some(cell);
        if !batch.is_empty() {
            batch.append(&mut slot.queue);
            std::mem::swap(&mut slot.queue, batch);
            // Run it first in the next time slice. Otherwise it might only ever get the tail of a slice.
            if !began_slice {
                slot.scheduled = true;
                self.runnable.borrow_mut().push_front(index);
            }
        }
        if has_backlog || !slot.queue.is_empty() {
            self.schedule(slot, index);
        }
    }

    fn read_queue(&self, key: u64, read: QueueReader) -> Box<dyn FnOnce()> {
        let (index, generation) = index_and_generation(key);
        let slots = self.slots.borrow();
        let slot = slots.get(index).filter(|slot| slot.generation == generation);
        read(&mut slot.into_iter().flat_map(|slot| &slot.queue))
    }
}

/// Returns a slot, which is created on first use.
#[inline]
fn slot_at(slots: &mut Vec<Slot>, index: usize) -> &mut Slot {
    #[cold]
    fn grow(slots: &mut Vec<Slot>, len: usize) {
        slots.resize_with(len, Slot::default);
    }
    if slots.len() <= index {
        grow(slots, index + 1);
    }
    &mut slots[index]
}

/// Frees an empty queue that has grown large.
#[inline]
fn release_after_burst<T>(queue: &mut VecDeque<T>) {
    if queue.capacity() > MAX_SPARE_CAPACITY {
        queue.shrink_to_fit();
    }
}

#[cold]
fn drop_stale(previous: Option<Upid>, key: u64, event: Event) {
    match previous.filter(|upid| upid.local().is_some_and(|local| local.key == key)) {
        Some(upid) => upid.drop_undelivered(Undeliverable::NoProcess, event),
        None => discard(event),
    }
}

impl WorkerShared {
    #[inline(always)]
    fn deliver(&self, key: u64, item: InboxItem) {
        if self.inbox.push((key, item)) {
            self.wake();
        }
    }

    fn wake(&self) {
        if !self.awake.load(Ordering::SeqCst) && !self.awake.swap(true, Ordering::SeqCst) {
            self.waker.wake();
        }
    }

    /// Wakes the worker after an event was posted on its own thread. It is asleep if a connection or timer
    /// posted the event.
    fn wake_if_asleep(&self, local: &WorkerLocal) {
        if !local.awake.replace(true) {
            self.wake();
        }
    }

    /// Drains only the events present now, or one busy sender could starve the processes.
    fn drain_inbox(&self, local: &WorkerLocal) {
        if !self.inbox.is_empty() {
            self.inbox.take_all(&mut local.incoming.borrow_mut());
        }
        loop {
            let Some((key, item)) = local.incoming.borrow_mut().pop_front() else { break };
            match item {
                InboxItem::Event(event) => local.post(key, event),
                InboxItem::Adopt(instance) => local.adopt(key, instance),
                InboxItem::ReadQueue(read) => local.read_queue(key, read)(),
            }
        }
        release_after_burst(&mut local.incoming.borrow_mut());
    }

    /// Returns the other part of this worker, if this is its thread.
    #[inline]
    fn local(&self) -> Option<&'static WorkerLocal> {
        LOCAL.get().filter(|local| std::ptr::eq(local.shared.as_ptr(), self))
    }

    #[inline(never)]
    fn post_from_afar(&self, key: u64, event: Event) {
        N_POSTED.set(N_POSTED.get().saturating_add(1));
        self.deliver(key, InboxItem::Event(event));
    }

    /// Identifies the current time slice. 0 if none is running.
    pub(super) fn busy_since(&self) -> u64 {
        self.progress.busy_since.load(Ordering::Relaxed)
    }

    fn busy_for(&self) -> Option<Duration> {
        let since = Some(self.busy_since()).filter(|since| *since != 0)?;
        Some(Duration::from_nanos(timestamp(now()).saturating_sub(since)))
    }

    pub(super) fn is_blocked(&self) -> bool {
        self.busy_for().is_some_and(|elapsed| elapsed >= BLOCKED_AFTER)
    }

    pub(crate) fn n_time_slices(&self) -> u64 {
        self.n_slices.load(Ordering::SeqCst)
    }

    pub(crate) fn is_idle(&self) -> bool {
        !self.awake.load(Ordering::SeqCst) && self.inbox.is_empty()
    }
}

/// Moves the events that other threads have posted to this thread's worker into their queues. An event that is posted
/// on this thread bypasses the inbox, so call this first if it must not overtake them.
pub(crate) fn flush_inbox() {
    if let Some(local) = LOCAL.get()
        && let Some(shared) = local.shared.upgrade()
    {
        shared.drain_inbox(local);
        shared.wake_if_asleep(local);
    }
}

/// Returns whether the current thread is a worker thread.
pub(crate) fn is_worker_thread() -> bool {
    LOCAL.get().is_some()
}

impl Arena for WorkerShared {
    fn reserve(&self) -> u64 {
        let unused = || u64::from(self.next_slot.fetch_add(1, Ordering::Relaxed));
        self.free_keys.pop().unwrap_or_else(unused)
    }

    fn adopt(&self, key: u64, instance: Box<Instance>) {
        match self.local() {
            Some(local) => {
                local.adopt(key, instance);
                self.wake_if_asleep(local);
            }
            None => self.deliver(key, InboxItem::Adopt(instance)),
        }
    }

    fn post(&self, key: u64, event: Event) {
        match self.local() {
            Some(local) => {
                local.post(key, event);
                self.wake_if_asleep(local);
            }
            None => self.post_from_afar(key, event),
        }
    }

    fn read_queue(&self, key: u64, read: QueueReader) {
        self.deliver(key, InboxItem::ReadQueue(read));
    }

    fn is_blocked(&self) -> bool {
        WorkerShared::is_blocked(self)
    }

    fn retire(&self) {
        self.is_retired.store(true, Ordering::Relaxed);
    }

    fn is_lost(&self) -> bool {
        self.is_retired.load(Ordering::Relaxed) && self.is_blocked()
    }

    fn running_for(&self, key: u64) -> Option<Duration> {
        self.busy_for().filter(|_| self.progress.key.load(Ordering::Relaxed) == key)
    }
}

impl Actor for Worker {
    type Context = ActixContext<Self>;

    fn started(&mut self, ctx: &mut ActixContext<Self>) {
        ctx.spawn(WorkerLoop);
    }
}

/// A future that runs the worker's time slices until the program exits.
struct WorkerLoop;

impl ActorFuture<Worker> for WorkerLoop {
    type Output = ();

    fn poll(
        self: Pin<&mut Self>,
        worker: &mut Worker,
        _: &mut ActixContext<Worker>,
        task: &mut TaskContext<'_>,
    ) -> Poll<()> {
        // Registered before the worker can fall asleep, so that senders can wake it.
        worker.shared.waker.register(task.waker());
        // Actix can poll the actor when no sender has woken it.
        worker.shared.awake.store(true, Ordering::SeqCst);
        worker.local.awake.set(true);
        if worker.time_slice() {
            worker.shared.n_slices.fetch_add(1, Ordering::SeqCst);
            // Yield, so that the arbiter serves its connections and timers. A plain wake-up would put this
            // worker ahead of all tasks that other threads have woken.
            let _pending = pin!(tokio::task::yield_now()).poll(task);
        }
        Poll::Pending
    }
}
