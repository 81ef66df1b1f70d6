//! A worker: the actix actor that runs all processes of one arbiter, in turn.
//!
//! A process stays on its worker. A message between two processes of one worker goes from queue to queue without a
//! lock or an atomic operation. A message from another thread goes through the worker's inbox, which is emptied in
//! one sweep.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::Future as _;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize, Ordering, fence};
use std::sync::{Arc, OnceLock};
use std::task::{Context as TaskContext, Poll};
use std::time::{Duration, Instant};

use actix::{Actor, ActorFuture, Addr, AsyncContext, Context as ActixContext};
use actix_rt::ArbiterHandle;
use crossbeam_queue::SegQueue;
use futures_util::task::AtomicWaker;

use super::Arena;
use crate::event::Event;
use crate::future::Promise;
use crate::panic::{catch_panic, discard};
use crate::process::{AnyCell, Flow};
use crate::upid::Upid;

/// Events in one turn. Then the arbiter's connections and timers run.
const TURN: usize = 1024;
/// The longest duration of a turn.
const TURN_TIME: Duration = Duration::from_millis(5);
/// Events between two reads of the clock. A read costs about as much as the smallest event.
const EVENTS_PER_CLOCK_READ: usize = 16;
/// After events that take longer than this, the clock is read every time.
const LONG_EVENT: Duration = Duration::from_micros(20);
/// The largest capacity of a queue that is kept for reuse. Larger queues are freed after a burst.
const MAX_SPARE_CAPACITY: usize = 4096;

/// The part of a worker that other threads use.
pub(crate) struct WorkerShared {
    id: usize,
    /// Events from other threads, in order.
    inbox: SegQueue<(u64, InboxItem)>,
    /// Whether the worker will read its inbox without being woken.
    awake: AtomicBool,
    /// Wakes the worker. An actix message would cost an allocation each time, and a fast worker is woken for every
    /// event.
    waker: AtomicWaker,
    /// Keeps the actor alive.
    address: OnceLock<Addr<Worker>>,
    /// Free slots, and the first slot that was never used. A key is the index of a slot and its generation, so that
    /// an event for an ended process cannot reach the next process in the slot.
    free_keys: SegQueue<u64>,
    next_slot: AtomicU32,
    /// The number of turns so far, for `ClockHandle::settle`.
    turns: AtomicU64,
}

enum InboxItem {
    Event(Event),
    Adopt(Box<dyn AnyCell>),
    Queued(Promise<Vec<&'static str>>),
}

fn index_and_generation(key: u64) -> (usize, u32) {
    ((key & 0xffff_ffff) as usize, (key >> 32) as u32)
}

#[derive(Default)]
struct Slot {
    generation: u32,
    queue: VecDeque<Event>,
    cell: Option<Box<dyn AnyCell>>,
    /// In the run queue.
    scheduled: bool,
    initialized: bool,
    /// The process is running, so `cell` is empty.
    running: bool,
}

#[derive(Default)]
struct WorkerLocal {
    slots: RefCell<Vec<Slot>>,
    runnable: RefCell<VecDeque<usize>>,
    /// An empty queue for reuse. It replaces a process's queue while that is handled.
    spare: Cell<VecDeque<Event>>,
    /// Whether a turn is running or coming. Then a local event needs no wake-up.
    awake: Cell<bool>,
}

thread_local! {
    static CURRENT: Cell<usize> = const { Cell::new(0) };
    static LOCAL: RefCell<Option<Rc<WorkerLocal>>> = const { RefCell::new(None) };
}

/// One turn of a worker: how many events it has handled, and whether it is over.
struct Turn {
    started: Instant,
    n_served: usize,
    /// Whether events take long, so that the clock is read after each one.
    slow: bool,
    over: bool,
}

impl Turn {
    fn start() -> Self {
        Turn { started: now(), n_served: 0, slow: false, over: false }
    }

    /// Counts an event.
    fn count_event(&mut self) {
        self.n_served += 1;
        let n = self.n_served;
        // Also read after the second and fourth event, to notice early that events take long.
        if self.slow || n.is_multiple_of(EVENTS_PER_CLOCK_READ) || n == 2 || n == 4 {
            let took = self.started.elapsed();
            self.slow = took > LONG_EVENT.saturating_mul(u32::try_from(n).unwrap_or(u32::MAX));
            self.over = n >= TURN || took >= TURN_TIME;
        }
    }

    fn is_over(&self) -> bool {
        self.over
    }
}

/// The real clock. It limits the duration of turns.
#[allow(clippy::disallowed_methods)]
fn now() -> Instant {
    Instant::now()
}

pub(crate) struct Worker {
    shared: Arc<WorkerShared>,
    local: Rc<WorkerLocal>,
}

impl Worker {
    pub(crate) fn start_on(arbiter: &ArbiterHandle) -> Arc<WorkerShared> {
        static IDS: AtomicUsize = AtomicUsize::new(1);
        let shared = Arc::new(WorkerShared {
            id: IDS.fetch_add(1, Ordering::Relaxed),
            inbox: SegQueue::new(),
            awake: AtomicBool::new(false),
            waker: AtomicWaker::new(),
            address: OnceLock::new(),
            free_keys: SegQueue::new(),
            next_slot: AtomicU32::new(0),
            turns: AtomicU64::new(0),
        });
        let mine = shared.clone();
        let address = Worker::start_in_arbiter(arbiter, move |_| {
            let local = Rc::new(WorkerLocal::default());
            CURRENT.set(mine.id);
            LOCAL.with(|slot| *slot.borrow_mut() = Some(local.clone()));
            Worker { shared: mine, local }
        });
        let _ = shared.address.set(address);
        shared
    }

    /// Handles events until there are none or the turn is over. True if there are more.
    fn turn(&mut self) -> bool {
        let mut turn = Turn::start();
        while !turn.is_over() {
            self.empty_inbox();
            let Some(index) = self.local.runnable.borrow_mut().pop_front() else {
                if self.fall_asleep() {
                    return false;
                }
                // Counted as well, otherwise events for ended processes could extend a turn without end.
                turn.count_event();
                continue;
            };
            if self.run(index, &mut turn) == 0 {
                turn.count_event();
            }
        }
        true
    }

    /// Marks the worker as asleep, so that the next event wakes it. False if an event has arrived meanwhile.
    fn fall_asleep(&self) -> bool {
        if !self.shared.inbox.is_empty() {
            return false;
        }
        // Counted before the worker can appear idle.
        self.shared.turns.fetch_add(1, Ordering::SeqCst);
        self.shared.awake.store(false, Ordering::SeqCst);
        // A sender fills the inbox and then reads `awake`. The worker clears `awake` and then reads the inbox. So at
        // least one of them notices the other.
        fence(Ordering::SeqCst);
        if !self.shared.inbox.is_empty() && !self.shared.awake.swap(true, Ordering::SeqCst) {
            return false;
        }
        self.local.awake.set(false);
        true
    }

    fn empty_inbox(&mut self) {
        // Only the events that are there now. Otherwise one busy sender could keep the processes from running.
        for _ in 0..self.shared.inbox.len() {
            let Some((key, item)) = self.shared.inbox.pop() else { break };
            match item {
                InboxItem::Event(event) => self.local.post(key, event),
                InboxItem::Adopt(cell) => self.local.adopt(key, cell),
                InboxItem::Queued(answer) => answer.set(self.local.queued(key)),
            }
        }
    }

    /// Lets the process in a slot handle the events that wait for it now, or as many as fit into the turn. Returns how many it
    /// handled. With a smaller batch, a sender on this thread would outrun it.
    fn run(&mut self, index: usize, turn: &mut Turn) -> usize {
        let (mut cell, mut batch, initialized) = {
            let mut slots = self.local.slots.borrow_mut();
            let slot = &mut slots[index];
            slot.scheduled = false;
            let Some(cell) = slot.cell.take() else { return 0 };
            slot.running = true;
            let batch = std::mem::replace(&mut slot.queue, self.local.spare.take());
            (cell, batch, std::mem::replace(&mut slot.initialized, true))
        };
        let upid = cell.upid().clone();
        let (mut served, began_turn) = (0, turn.n_served == 0);
        // One guard for the whole batch, because a process ends when it panics.
        let outcome = catch_panic(|| {
            // Initialized even if it must end at once, because it will be finalized too.
            if !initialized {
                served += 1;
                turn.count_event();
                if cell.initialize() == Flow::Terminate {
                    return Flow::Terminate;
                }
            }
            while !turn.is_over() {
                if upid.is_terminating() {
                    return Flow::Terminate;
                }
                let Some(event) = batch.pop_front() else { return Flow::Continue };
                served += 1;
                turn.count_event();
                if cell.serve(event) == Flow::Terminate {
                    return Flow::Terminate;
                }
            }
            Flow::Continue
        });
        match outcome {
            Ok(Flow::Continue) => self.local.put_back(index, cell, batch, began_turn),
            Ok(Flow::Terminate) => {
                let reason = catch_panic(|| cell.finalize()).err();
                self.end(index, cell, batch, &upid, reason);
            }
            Err(panic) => self.end(index, cell, batch, &upid, Some(panic)),
        }
        served
    }

    fn end(
        &mut self,
        index: usize,
        cell: Box<dyn AnyCell>,
        mut batch: VecDeque<Event>,
        upid: &Upid,
        panic: Option<String>,
    ) {
        let queue = {
            let mut slots = self.local.slots.borrow_mut();
            let slot = &mut slots[index];
            slot.generation = slot.generation.wrapping_add(1);
            slot.running = false;
            self.shared.free_keys.push(u64::from(slot.generation) << 32 | index as u64);
            std::mem::take(&mut slot.queue)
        };
        upid.mark_ended();
        // Queued events are dropped first, so that their promises are abandoned before linked processes are notified.
        batch.drain(..).chain(queue).for_each(discard);
        self.local.keep(batch);
        discard(cell);
        upid.ended(panic);
    }
}

impl WorkerLocal {
    #[inline(always)]
    fn post(&self, key: u64, event: Event) {
        let (index, generation) = index_and_generation(key);
        let mut slots = self.slots.borrow_mut();
        if slots.len() <= index {
            // The process itself is still in the inbox.
            slots.resize_with(index + 1, Slot::default);
        }
        let Some(slot) = slots.get_mut(index).filter(|slot| slot.generation == generation) else {
            // Unlocked, because dropping the event abandons its promises, and that can post new events.
            drop(slots);
            discard(event);
            return;
        };
        slot.queue.push_back(event);
        self.schedule(slot, index);
    }

    fn schedule(&self, slot: &mut Slot, index: usize) {
        if !slot.scheduled && !slot.running && slot.cell.is_some() {
            slot.scheduled = true;
            self.runnable.borrow_mut().push_back(index);
        }
    }

    fn adopt(&self, key: u64, cell: Box<dyn AnyCell>) {
        let (index, generation) = index_and_generation(key);
        let mut slots = self.slots.borrow_mut();
        if slots.len() <= index {
            slots.resize_with(index + 1, Slot::default);
        }
        let slot = &mut slots[index];
        slot.generation = generation;
        slot.cell = Some(cell);
        slot.initialized = false;
        self.schedule(slot, index);
    }

    /// Returns a process to its slot. The rest of its batch goes before newer events.
    fn put_back(&self, index: usize, cell: Box<dyn AnyCell>, mut batch: VecDeque<Event>, began_turn: bool) {
        let mut slots = self.slots.borrow_mut();
        let slot = &mut slots[index];
        slot.running = false;
        slot.cell = Some(cell);
        if batch.is_empty() {
            self.keep(batch);
        } else {
            batch.append(&mut slot.queue);
            slot.queue = batch;
            // It begins the next turn. Otherwise it could get only the ends of turns, again and again.
            if !began_turn {
                slot.scheduled = true;
                self.runnable.borrow_mut().push_front(index);
            }
        }
        if !slot.queue.is_empty() {
            self.schedule(slot, index);
        }
    }

    /// Keeps an empty queue for reuse. Idle processes have none.
    fn keep(&self, queue: VecDeque<Event>) {
        if queue.capacity() <= MAX_SPARE_CAPACITY {
            self.spare.set(queue);
        }
    }

    fn queued(&self, key: u64) -> Vec<&'static str> {
        let (index, generation) = index_and_generation(key);
        let slots = self.slots.borrow();
        let slot = slots.get(index).filter(|slot| slot.generation == generation);
        slot.map_or_else(Vec::new, |slot| slot.queue.iter().map(Event::kind).collect())
    }
}

impl WorkerShared {
    #[inline(always)]
    fn deliver(&self, key: u64, item: InboxItem) {
        self.inbox.push((key, item));
        fence(Ordering::SeqCst);
        self.wake();
    }

    fn wake(&self) {
        if !self.awake.load(Ordering::SeqCst) && !self.awake.swap(true, Ordering::SeqCst) {
            self.waker.wake();
        }
    }

    /// An event was posted on the worker's own thread. If the worker is asleep, a connection or timer posted it, and
    /// the worker must be woken.
    fn wake_if_asleep(&self, local: &WorkerLocal) {
        if !local.awake.replace(true) {
            self.wake();
        }
    }

    fn is_this_thread(&self) -> bool {
        CURRENT.get() == self.id
    }

    fn local<R>(&self, f: impl FnOnce(&WorkerLocal) -> R) -> Option<R> {
        LOCAL.with(|local| local.borrow().as_deref().map(f))
    }

    pub(crate) fn n_turns(&self) -> u64 {
        self.turns.load(Ordering::SeqCst)
    }

    pub(crate) fn is_idle(&self) -> bool {
        !self.awake.load(Ordering::SeqCst) && self.inbox.is_empty()
    }
}

/// Whether this thread runs processes.
pub(crate) fn is_worker_thread() -> bool {
    CURRENT.get() != 0
}

impl Arena for WorkerShared {
    fn reserve(&self) -> u64 {
        let unused = || u64::from(self.next_slot.fetch_add(1, Ordering::Relaxed));
        self.free_keys.pop().unwrap_or_else(unused)
    }

    fn adopt(&self, key: u64, cell: Box<dyn AnyCell>) {
        if self.is_this_thread() {
            let mut cell = Some(cell);
            self.local(|local| {
                if let Some(cell) = cell.take() {
                    local.adopt(key, cell);
                    self.wake_if_asleep(local);
                }
            });
        } else {
            self.deliver(key, InboxItem::Adopt(cell));
        }
    }

    fn post(&self, key: u64, event: Event) {
        if self.is_this_thread() {
            self.local(|local| {
                local.post(key, event);
                self.wake_if_asleep(local);
            });
        } else {
            self.deliver(key, InboxItem::Event(event));
        }
    }

    fn queued(&self, key: u64, answer: Promise<Vec<&'static str>>) {
        self.deliver(key, InboxItem::Queued(answer));
    }
}

impl Actor for Worker {
    type Context = ActixContext<Self>;

    fn started(&mut self, ctx: &mut ActixContext<Self>) {
        ctx.spawn(Turns);
    }
}

/// The worker's turns, one after the other, for as long as the program runs.
struct Turns;

impl ActorFuture<Worker> for Turns {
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
        if worker.turn() {
            worker.shared.turns.fetch_add(1, Ordering::SeqCst);
            // Continues after the arbiter has served its connections and timers. A plain wake-up would put this
            // worker before all tasks that other threads have woken.
            let _pending = pin!(tokio::task::yield_now()).poll(task);
        }
        Poll::Pending
    }
}
