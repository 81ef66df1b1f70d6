//! Timers, and a clock that tests can pause and advance.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use parking_lot::{Mutex, ReentrantMutex};
use tokio::sync::Notify;

use super::panic::{catch_panic, discard};
use super::time::Time;

type Thunk = Box<dyn FnOnce() + Send>;

/// Maximum sleep of the timer task.
const WAKE_INTERVAL: Duration = Duration::from_secs(1);
/// The shortest pause that counts as a stall. Must exceed [`WAKE_INTERVAL`], because an idle node sleeps that
/// long.
pub(crate) const STALL_MIN: Duration = Duration::from_millis(1_500);

/// A summary of a node's stalls: periods of 1.5 s or more in which it was stopped, frozen, swapped out or
/// starved of CPU, or in which a handler blocked the thread of the asking process. Compare two values to detect a stall between them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stalls {
    /// Total stalled time. May overestimate each stall by up to one second.
    pub total: Duration,
    /// When the latest stall ended, by the node's clock.
    pub last_end: Option<Time>,
}

impl Stalls {
    /// Records a `pause` that ended at `now`, if it is long enough to be a stall.
    pub(crate) fn record(&mut self, pause: Duration, now: Time) {
        if pause >= STALL_MIN {
            *self = Stalls { total: self.total + pause, last_end: Some(now) };
        }
    }
}

/// Identifies the process that owns a timer.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Owner(u64);

impl Owner {
    fn next() -> Owner {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        Owner(NEXT.fetch_add(1, Ordering::Relaxed))
    }
}

struct Entry {
    thunk: Thunk,
    owner: Option<Owner>,
}

/// Timers ordered by deadline, then by creation.
#[derive(Default)]
pub(crate) struct TimerTable {
    entries: BTreeMap<(Time, u64), Entry>,
    /// An index of the entries by owner.
    owned: BTreeSet<(Owner, Time, u64)>,
    sequence: u64,
}

impl TimerTable {
    pub(crate) fn insert(&mut self, due: Time, owner: Option<Owner>, thunk: Thunk) -> (Time, u64) {
        self.sequence += 1;
        self.entries.insert((due, self.sequence), Entry { thunk, owner });
        if let Some(owner) = owner {
            self.owned.insert((owner, due, self.sequence));
        }
        (due, self.sequence)
    }

    fn remove(&mut self, key: (Time, u64)) -> Option<Thunk> {
        let Entry { thunk, owner } = self.entries.remove(&key)?;
        if let Some(owner) = owner {
            self.owned.remove(&(owner, key.0, key.1));
        }
        Some(thunk)
    }

    /// Removes an owner's timers, in deadline order. Drop them only after unlocking the table.
    #[must_use]
    fn take_owned(&mut self, owner: Owner) -> Vec<Thunk> {
        let (first, last) = ((owner, Time::EPOCH, 0), (owner, Time::from_nanos(u64::MAX), u64::MAX));
        let keys: Vec<_> = self.owned.range(first..=last).map(|(_, due, n)| (*due, *n)).collect();
        keys.into_iter().filter_map(|key| self.remove(key)).collect()
    }

    pub(crate) fn next_due(&self) -> Option<Time> {
        self.entries.keys().next().map(|(due, _)| *due)
    }

    /// Removes the next timer that is due at `now`.
    pub(crate) fn pop_due(&mut self, now: Time) -> Option<Thunk> {
        let (key, _) = self.entries.first_key_value()?;
        let key = *key;
        if key.0 <= now { self.remove(key) } else { None }
    }

    /// Removes all timers. Drop them after unlocking the table, because their destructors may use it.
    #[must_use]
    pub(crate) fn take(&mut self) -> Vec<Thunk> {
        self.owned.clear();
        std::mem::take(&mut self.entries).into_values().map(|entry| entry.thunk).collect()
    }
}

/// Runs a timer's callback, catching panics so that other timers keep firing. The callback is user code and
/// can panic even after its process has exited.
pub(crate) fn run(thunk: Thunk) {
    if let Err(panic) = catch_panic(thunk) {
        tracing::error!(%panic, "a timer panicked");
    }
}

/// The timers of one process. Dropping this value cancels them, so that an exited process leaks no closures.
#[derive(Default)]
pub(crate) struct ProcessTimers(Option<Box<(Owner, Weak<Mutex<TimerTable>>)>>);

impl ProcessTimers {
    /// Returns the owner to give to this process's timers. `table` returns the table that they will be in.
    pub(crate) fn owner(&mut self, table: impl FnOnce() -> Weak<Mutex<TimerTable>>) -> Owner {
        self.0.get_or_insert_with(|| Box::new((Owner::next(), table()))).0
    }
}

impl Drop for ProcessTimers {
    fn drop(&mut self) {
        let Some((owner, table)) = self.0.take().map(|own| *own) else { return };
        let thunks = table.upgrade().map(|table| table.lock().take_owned(owner));
        thunks.into_iter().flatten().for_each(discard);
    }
}

/// A handle to a scheduled timer. Dropping the handle does not cancel the timer; use
/// [`cancel`](Self::cancel).
#[derive(Clone)]
pub struct Timer {
    table: Weak<Mutex<TimerTable>>,
    key: (Time, u64),
    /// Set for a [timeout](crate::Context::timeout), which may be rescheduled under another key. True while
    /// it can still fire.
    pub(crate) pending: Option<Arc<AtomicBool>>,
}

impl Timer {
    pub(crate) fn new(table: &Arc<Mutex<TimerTable>>, key: (Time, u64)) -> Timer {
        Timer { table: Arc::downgrade(table), key, pending: None }
    }

    /// A timer that never fires.
    pub(crate) fn never() -> Timer {
        Timer { table: Weak::new(), key: (Time::EPOCH, 0), pending: None }
    }

    /// Cancels the timer. Returns false if it has already fired, in which case its event may still be in the
    /// process's queue.
    pub fn cancel(&self) -> bool {
        let thunk = self.table.upgrade().and_then(|table| table.lock().remove(self.key));
        self.pending.as_ref().map_or(thunk.is_some(), |pending| pending.swap(false, Ordering::Relaxed))
    }

    /// Returns the timer's deadline.
    pub fn due(&self) -> Time {
        self.key.0
    }
}

impl std::fmt::Debug for Timer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Timer").field(&self.key.0).finish()
    }
}

struct ClockState {
    /// Wall-clock and monotonic time at node start. The node's monotonic clock counts from `base`.
    base: Time,
    started: Instant,
    /// The total amount by which tests have advanced the clock.
    advanced: Duration,
    paused_at: Option<Time>,
    wall_paused_at: Option<Time>,
    /// When the node was last seen running. Monotonic time, so that advancing the clock in a test is not a stall.
    last_running: Instant,
    stalls: Stalls,
}

/// The clock of a node on a real host.
pub(crate) struct ClockInner {
    state: Mutex<ClockState>,
    timers: Arc<Mutex<TimerTable>>,
    /// Held while timers fire, so that they fire in order across threads and a timer removed from the table
    /// has also run. Reentrant, because a timer may advance the clock.
    firing: ReentrantMutex<()>,
    changed: Notify,
}

impl ClockInner {
    #[allow(clippy::disallowed_methods)]
    pub(crate) fn new() -> Arc<ClockInner> {
        let state = ClockState {
            base: Time::machine(),
            started: Instant::now(),
            advanced: Duration::ZERO,
            paused_at: None,
            wall_paused_at: None,
            last_running: Instant::now(),
            stalls: Stalls::default(),
        };
        Arc::new(ClockInner {
            state: Mutex::new(state),
            timers: Arc::default(),
            firing: ReentrantMutex::new(()),
            changed: Notify::new(),
        })
    }

    pub(crate) fn now(&self) -> Time {
        let state = self.state.lock();
        state.paused_at.unwrap_or_else(|| state.base + state.started.elapsed()) + state.advanced
    }

    /// Reads the system time, which tests pause and advance together with the monotonic clock.
    pub(crate) fn wall_time(&self) -> Time {
        let state = self.state.lock();
        state.wall_paused_at.unwrap_or_else(Time::machine) + state.advanced
    }

    /// Converts a past instant to this clock's time.
    pub(crate) fn time_at(&self, instant: Instant) -> Time {
        let state = self.state.lock();
        let time = state.base + instant.saturating_duration_since(state.started);
        state.paused_at.map_or(time, |paused| paused.min(time)) + state.advanced
    }

    /// Returns the stalls so far. A stall is detected as a gap between two calls, so [`drive`](Self::drive)
    /// calls this regularly.
    #[allow(clippy::disallowed_methods)]
    pub(crate) fn stalls(&self) -> Stalls {
        let now = self.now();
        let mut state = self.state.lock();
        let running = Instant::now();
        let pause = running - std::mem::replace(&mut state.last_running, running);
        state.stalls.record(pause, now);
        state.stalls
    }

    pub(crate) fn schedule(&self, after: Duration, owner: Option<Owner>, thunk: Thunk) -> Timer {
        let due = self.now() + after;
        let mut timers = self.timers.lock();
        let earliest = timers.next_due().is_none_or(|next| due < next);
        let key = timers.insert(due, owner, thunk);
        drop(timers);
        // The timer task wakes at least once in each interval anyway.
        if earliest && after < WAKE_INTERVAL {
            self.changed.notify_one();
        }
        Timer::new(&self.timers, key)
    }

    pub(crate) fn timer_table(&self) -> Weak<Mutex<TimerTable>> {
        Arc::downgrade(&self.timers)
    }

    /// Runs all timers that are due.
    pub(crate) fn fire(&self) {
        let _firing = self.firing.lock();
        let now = self.now();
        loop {
            // Release the lock before running the timer, because it may start another one.
            let thunk = self.timers.lock().pop_due(now);
            match thunk {
                Some(thunk) => run(thunk),
                None => return,
            }
        }
    }

    /// Runs timers when they are due, until the node has dropped the clock.
    pub(crate) async fn drive(clock: Weak<ClockInner>) {
        while let Some(clock) = clock.upgrade() {
            clock.stalls();
            clock.fire();
            let paused = clock.state.lock().paused_at.is_some();
            let next = clock.timers.lock().next_due().filter(|_| !paused);
            // Wake at least once a second, to detect stalls and node shutdown.
            let wait = next.map_or(WAKE_INTERVAL, |due| due.saturating_since(clock.now()).min(WAKE_INTERVAL));
            let _ = tokio::time::timeout(wait, clock.changed.notified()).await;
        }
    }

    pub(crate) fn pause(&self) {
        // Waits for timers that are running. None runs after `pause` returns.
        let _firing = self.firing.lock();
        let mut state = self.state.lock();
        if state.paused_at.is_none() {
            state.paused_at = Some(state.base + state.started.elapsed());
            state.wall_paused_at = Some(Time::machine());
        }
    }

    pub(crate) fn advance(&self, by: Duration) {
        let mut state = self.state.lock();
        state.advanced = state.advanced.saturating_add(by);
        drop(state);
        self.fire();
        self.changed.notify_one();
    }

    pub(crate) fn resume(&self) {
        let mut state = self.state.lock();
        (state.paused_at, state.wall_paused_at) = (None, None);
        drop(state);
        self.changed.notify_one();
    }

    pub(crate) fn is_paused(&self) -> bool {
        self.state.lock().paused_at.is_some()
    }

    pub(crate) fn stop(&self) {
        let timers = self.timers.lock().take();
        drop(timers);
    }
}
