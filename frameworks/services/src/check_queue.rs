//! Shares the threads for health checks fairly among services.
//!
//! A check holds a thread until it is answered or times out. The next thread goes to the service that holds the fewest, and some
//! are kept for services that hold almost none. So a service with many checks, or with checks that hang, delays only itself.

use std::collections::{BTreeMap, VecDeque};

use super::definition::PathId;

/// The most checks at the same time: half of the blocking threads of the program.
const RUNNING_MAX: usize = 256;
/// Beyond this number, only services with fewer than [`GUARANTEED`] running checks start more.
const SHARED_MAX: usize = 128;
const GUARANTEED: usize = 2;

/// Checks that are due.
pub(super) struct CheckQueue<T> {
    services: BTreeMap<PathId, ServiceQueue<T>>,
    n_running: usize,
    n_pushed: u64,
}

struct ServiceQueue<T> {
    /// With their number of arrival.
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

    /// The next check to start, if there is a thread for it. It counts as running until [`finish`](Self::finish).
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

    /// A check of this service has ended.
    pub(super) fn finish(&mut self, service: &PathId) {
        let Some(queue) = self.services.get_mut(service) else { return };
        queue.n_running -= 1;
        self.n_running -= 1;
        if queue.n_running == 0 && queue.waiting.is_empty() {
            self.services.remove(service);
        }
    }

    /// Drops the waiting checks that are not needed any more.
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
    fn every_service_gets_its_turn_when_there_are_more_than_threads() {
        let mut queue = CheckQueue::default();
        (0..1000).for_each(|n| queue.push(id(&format!("/a{n:04}")), n));
        let mut started = Vec::new();
        for _ in 0..4 {
            let running: Vec<_> = std::iter::from_fn(|| queue.start()).collect();
            assert_eq!(running.len(), RUNNING_MAX);
            for (service, n) in running {
                started.push(n);
                queue.finish(&service);
                // It is due again at once.
                queue.push(service, n);
            }
        }
        assert!(started.into_iter().take(1000).eq(0..1000));
    }
}
