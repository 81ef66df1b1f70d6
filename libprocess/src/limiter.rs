//! `Limiter` limits the rate of an action. `Sequence` runs jobs one after another.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use crate::future::{Future, Promise};
use crate::panic::catch_panic;
use crate::time::Time;

/// A rate limiter without bursts: it grants permits at equal intervals.
///
/// It only computes the delay. The actor does the waiting: `let wait = self.limiter.reserve(ctx.now());
/// ctx.delay(wait, …)`.
#[derive(Clone, Debug)]
pub struct Limiter {
    interval: Duration,
    next: Time,
}

impl Limiter {
    /// Creates a limiter that grants `permits` permits every `per`. Zero is treated as one.
    pub fn new(permits: u32, per: Duration) -> Limiter {
        Limiter { interval: per / permits.max(1), next: Time::EPOCH }
    }

    /// Reserves the next permit, and returns how long to wait before using it.
    pub fn reserve(&mut self, now: Time) -> Duration {
        let at = self.next.max(now);
        self.next = at + self.interval;
        at - now
    }

    /// Like `reserve`, but reserves nothing and returns `None` if the wait would exceed `at_most`.
    pub fn reserve_within(&mut self, now: Time, at_most: Duration) -> Option<Duration> {
        if self.next.saturating_since(now) > at_most {
            return None;
        }
        Some(self.reserve(now))
    }
}

type Job = Box<dyn FnOnce() + Send>;

#[derive(Default)]
struct JobQueue {
    jobs: VecDeque<Job>,
    /// A job's future is not settled yet.
    busy: bool,
    /// A thread is starting jobs.
    starting: bool,
}

/// Runs asynchronous jobs serially. A job starts once the previous job's future is settled.
#[derive(Clone, Default)]
pub struct Sequence(Arc<Mutex<JobQueue>>);

impl Sequence {
    /// An empty sequence.
    pub fn new() -> Sequence {
        Sequence::default()
    }

    /// Appends a job. It runs immediately if the sequence is idle, otherwise on the thread that settles the
    /// previous job. An actor's job should therefore [`dispatch`](crate::Pid::dispatch) to that actor. The
    /// job is skipped if the returned future is dropped before it starts. If the job panics, its future fails and
    /// the sequence continues.
    pub fn add<T: Send + 'static>(&self, job: impl FnOnce() -> Future<T> + Send + 'static) -> Future<T> {
        let (promise, future) = Promise::new();
        let sequence = self.clone();
        let job = Box::new(move || {
            if promise.is_cancelled() {
                sequence.settled();
                return;
            }
            let finish = move |result| {
                // A discarded job may still be running, so the discard is not passed on to it.
                promise.settle(result);
                sequence.settled();
            };
            match catch_panic(job) {
                Ok(future) => future.settled(finish),
                Err(panic) => finish(Err(panic.logged())),
            }
        });
        self.0.lock().jobs.push_back(job);
        self.start_jobs();
        future
    }

    fn settled(&self) {
        self.0.lock().busy = false;
        self.start_jobs();
    }

    /// Starts the next jobs. A loop, because recursion over many finished jobs would overflow the stack.
    fn start_jobs(&self) {
        let mut queue = self.0.lock();
        if queue.starting {
            return;
        }
        queue.starting = true;
        while !queue.busy
            && let Some(job) = queue.jobs.pop_front()
        {
            queue.busy = true;
            drop(queue);
            job();
            queue = self.0.lock();
        }
        queue.starting = false;
    }
}

impl std::fmt::Debug for Sequence {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Sequence({} waiting)", self.0.lock().jobs.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn permits_come_at_equal_intervals_and_do_not_accumulate() {
        let mut limiter = Limiter::new(2, Duration::from_secs(1));
        let half = Duration::from_millis(500);
        let now = Time::from_nanos(1_000_000_000_000);
        assert_eq!(limiter.reserve(now), Duration::ZERO);
        assert_eq!(limiter.reserve(now), half);
        assert_eq!(limiter.reserve_within(now, half), None);
        assert_eq!(limiter.reserve_within(now, half * 2), Some(half * 2));
        let later = now + Duration::from_secs(60);
        assert_eq!(limiter.reserve(later), Duration::ZERO);
        assert_eq!(limiter.reserve(later), half);
    }

    #[test]
    fn jobs_run_one_after_another_even_if_one_is_abandoned_or_skipped() {
        let sequence = Sequence::new();
        let order = Arc::new(Mutex::new(Vec::new()));
        let start = |n: u32| {
            let (promise, future) = Promise::<u32>::new();
            let order = order.clone();
            let result = sequence.add(move || {
                order.lock().push(n);
                future
            });
            (promise, result)
        };
        let ((first, one), (second, _two), (_, skipped), (fourth, four)) =
            (start(1), start(2), start(3), start(4));
        drop(skipped);
        assert_eq!(*order.lock(), [1]);
        first.set(10);
        assert_eq!(one.wait(Duration::ZERO), Ok(10));
        assert_eq!(*order.lock(), [1, 2]);
        drop(second);
        assert_eq!(*order.lock(), [1, 2, 4]);
        fourth.set(40);
        assert_eq!(four.wait(Duration::ZERO), Ok(40));
    }

    #[test]
    fn many_finished_jobs_do_not_overflow_the_stack() {
        let sequence = Sequence::new();
        let (open, gate) = Promise::<()>::new();
        let _first = sequence.add(move || gate);
        let all: Vec<_> = (0..100_000).map(|n| sequence.add(move || Future::ready(n))).collect();
        open.set(());
        assert!(all.into_iter().enumerate().all(|(n, future)| future.wait(Duration::ZERO) == Ok(n)));
    }
}
