//! Shares the health check threads fairly among services.
//!
//! A check occupies a thread until it completes or times out. The next free thread goes to the service with
//! the fewest running checks, and some threads are reserved for services with almost none. A service with
//! many checks, or with hanging checks, therefore delays only itself.

use std::collections::{BTreeMap, VecDeque};

use crate::spec::PathId;

/// The maximum number of concurrent checks: half of the process's blocking threads.
const RUNNING_MAX: usize = 256;
/// Above this many running checks, only services with fewer than [`GUARANTEED`] may start more.
const SHARED_MAX: usize = 128;
const GUARANTEED: usize = 2;

/// A fair queue of due checks.
pub(super) struct CheckQueue<T> {
    services: BTreeMap<PathId, ServiceQueue<T>>,
    n_running: usize,
    n_pushed: u64,
}

struct ServiceQueue<T> {
    /// Each check with its arrival sequence number.
    waiting: VecDeque<(u64, T)>,
    n_running: usize,
}

impl<T> Default for CheckQueue<T> {
    fn default() -> Self {
        CheckQueue { services: BTreeMap::new(), n_running: 0, n_pushed: 0 }
    }
}

impl<T> CheckQueue<T> {
    pub(super) fn push(&mut self, service: PathId, check: T) {
        let queue = self.services.entry(service);
        let queue = queue.or_insert_with(|| ServiceQueue { waiting: VecDeque::new(), n_running: 0 });
        self.n_pushed += 1;
        queue.waiting.push_back((self.n_pushed, check));
    }

    /// Returns the next check to start, if a thread is available. It counts as running until
    /// [`finish`](Self::finish).
    pub(super) fn start(&mut self) -> Option<(PathId, T)> {
        if self.n_running >= RUNNING_MAX {
            return None;
        }
        let mut next: Option<((usize, u64), &PathId)> = None;
        for (service, queue) in &self.services {
            let Some((arrival, _)) = queue.waiting.front() else { continue };
            let candidate = ((queue.n_running, *arrival), service);
            next = Some(next.map_or(candidate, |next| next.min(candidate)));
        }
        let ((n_running, _), service) = next?;
        if self.n_running >= SHARED_MAX && n_running >= GUARANTEED {
            return None;
        }
        let service = service.clone();
        let queue = self.services.get_mut(&service)?;
        let (_, check) = queue.waiting.pop_front()?;
        queue.n_running += 1;
        self.n_running += 1;
        Some((service, check))
    }

    /// Records that one of the service's checks has completed.
    pub(super) fn finish(&mut self, service: &PathId) {
        let Some(queue) = self.services.get_mut(service) else { return };
        queue.n_running -= 1;
        self.n_running -= 1;
        if queue.n_running == 0 && queue.waiting.is_empty() {
            self.services.remove(service);
        }
    }

    /// Drops the queued checks that are no longer needed.
    pub(super) fn retain(&mut self, is_needed: impl Fn(&T) -> bool) {
        self.services.retain(|_, queue| {
            queue.waiting.retain(|(_, check)| is_needed(check));
            queue.n_running > 0 || !queue.waiting.is_empty()
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(text: &str) -> PathId {
        PathId::resolve(text, &PathId::root()).unwrap()
    }

    #[test]
    fn checks_that_hang_delay_no_other_service() {
        let mut queue = CheckQueue::default();
        for service in 0..20 {
            (0..500).for_each(|n| queue.push(id(&format!("/a{service}")), n));
            while queue.start().is_some() {}
        }
        (0..100).for_each(|n| queue.push(id("/web"), n));
        for n in 0..100 {
            assert_eq!(queue.start(), Some((id("/web"), n)));
            queue.finish(&id("/web"));
        }
    }

    #[test]
    fn no_service_starves_when_services_outnumber_threads() {
        let mut queue = CheckQueue::default();
        (0..1000).for_each(|n| queue.push(id(&format!("/a{n:04}")), n));
        let mut started = Vec::new();
        for _ in 0..4 {
            let running: Vec<_> = std::iter::from_fn(|| queue.start()).collect();
            assert_eq!(running.len(), RUNNING_MAX);
            for (service, n) in running {
                started.push(n);
                queue.finish(&service);
                // The check is due again immediately.
                queue.push(service, n);
            }
        }
        assert!(started.into_iter().take(1000).eq(0..1000));
    }
}
