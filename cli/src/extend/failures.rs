//! Tells `mesos status` which extensions of a daemon keep failing.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use libprocess::{Context, NodeRef, Process};
use mesos_api::parts::Monitor;

/// The time between two checks, here and in the watchdog.
pub(crate) const INTERVAL: Duration = Duration::from_secs(1);
/// A handler or a call of an extension is blocked once it has outlasted this many checks.
pub(crate) const CHECKS_MAX: u32 = 30;
/// An extension keeps failing if it has failed `FAILURES_MIN` times within this many intervals.
const N_INTERVALS: usize = 300;
const FAILURES_MIN: u64 = 3;

/// An extension, and its failures.
pub(super) struct Counted {
    name: String,
    n_failures: Box<dyn Fn() -> u64 + Send>,
    /// The latest readings of `n_failures`, oldest first.
    readings: VecDeque<u64>,
    /// Called once in each interval. Returns for how many intervals the extension has not answered.
    n_unanswered: Box<dyn FnMut() -> u32 + Send>,
}

impl Counted {
    fn new(
        name: String,
        n_failures: impl Fn() -> u64 + Send + 'static,
        n_unanswered: impl FnMut() -> u32 + Send + 'static,
    ) -> Counted {
        Counted {
            name,
            n_failures: Box::new(n_failures),
            readings: [0].into(),
            n_unanswered: Box::new(n_unanswered),
        }
    }

    pub(super) fn calls(name: &str, monitor: &Monitor) -> Counted {
        let (monitor, age) = (monitor.clone(), monitor.age_in_checks());
        Counted::new(name.to_owned(), move || monitor.n_failures(), age)
    }

    pub(super) fn actor(node: NodeRef, id: String, n_failures: impl Fn() -> u64 + Send + 'static) -> Counted {
        let (name, waited) = (format!("the actor `{id}`"), Arc::new(AtomicU32::new(0)));
        Counted::new(name, n_failures, move || {
            let (n_waited, waited) = (waited.fetch_add(1, Ordering::Relaxed), waited.clone());
            if n_waited == 0 {
                node.ping(&id).on_complete(move |_| waited.store(0, Ordering::Relaxed));
            }
            n_waited
        })
    }

    /// Takes a reading, and describes the problem, if there is one.
    fn check(&mut self) -> Option<String> {
        let latest = (self.n_failures)();
        self.readings.push_back(latest);
        let oldest =
            if self.readings.len() > N_INTERVALS { self.readings.pop_front()? } else { self.readings[0] };
        if (self.n_unanswered)() >= CHECKS_MAX {
            return Some(format!("has been blocked for over {CHECKS_MAX} s"));
        }
        let n = latest - oldest;
        (n >= FAILURES_MIN)
            .then(|| format!("has failed {n} times in the last 5 minutes; the daemon's log has the reason"))
    }
}

pub(super) struct Watcher {
    pub(super) counted: Vec<Counted>,
    /// Gets the name of each extension, and its problem.
    #[allow(clippy::type_complexity, reason = "an alias would be used once")]
    pub(super) report: Box<dyn Fn(Vec<(String, Option<String>)>) + Send>,
}

impl Process for Watcher {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.delay(INTERVAL, Self::check);
    }
}

impl Watcher {
    fn check(&mut self, ctx: &mut Context<Self>) {
        (self.report)(self.counted.iter_mut().map(|it| (it.name.clone(), it.check())).collect());
        ctx.delay(INTERVAL, Self::check);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn three_failures_are_a_problem_for_five_minutes() {
        let n_checks_failing = |n_failures: u64| {
            let mut counted = Counted::new(String::new(), move || n_failures, || 0);
            (0..1000).filter(|_| counted.check().is_some()).count()
        };
        assert_eq!([2, 3].map(n_checks_failing), [0, N_INTERVALS]);
    }

    #[test]
    fn a_call_is_a_problem_from_its_thirtieth_check_until_it_returns() {
        let monitor = Monitor::default();
        let mut counted = Counted::calls("an isolator", &monitor);
        assert_eq!(monitor.call(|| (1..100).find(|_| counted.check().is_some())), Some(Some(CHECKS_MAX)));
        assert_eq!(counted.check(), None);
    }

    #[test]
    fn an_actor_is_a_problem_while_it_blocks() {
        struct Blocks(std::sync::mpsc::Receiver<()>);
        impl Process for Blocks {
            fn initialize(&mut self, _: &mut Context<Self>) {
                _ = self.0.recv();
            }
        }
        let (node, soon) = (libprocess::Node::local().unwrap(), Duration::from_secs(60));
        let ((resume, blocked), (report, reports)) = (std::sync::mpsc::channel(), std::sync::mpsc::channel());
        let mut blocked = Some(blocked);
        node.supervise_dedicated("blocks", "blocks", Default::default(), move || {
            Blocks(blocked.take().unwrap())
        })
        .unwrap();
        let report = Box::new(move |all: Vec<(String, Option<String>)>| _ = report.send(all[0].1.is_some()));
        let counted = vec![Counted::actor(node.reference(), "blocks".to_owned(), || 0)];
        let watcher = node.spawn("watcher", Watcher { counted, report }).unwrap();
        (0..=CHECKS_MAX).for_each(|_| watcher.call(Watcher::check));
        while !reports.recv_timeout(soon).unwrap() {}
        drop(resume);
        while reports.recv_timeout(soon).unwrap() {}
    }
}
