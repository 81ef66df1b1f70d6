//! Tells `mesos status` which extensions of a daemon keep failing.

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use libprocess::{Context, NodeRef, Process};
use mesos_agent::{Estimate, Estimator, Observation};

const INTERVAL: Duration = Duration::from_secs(1);
/// An extension keeps failing if it has failed `FAILURES_MIN` times within this many intervals.
const N_INTERVALS: usize = 300;
const FAILURES_MIN: u64 = 3;
/// An actor is stuck if it has not answered a probe for this many intervals.
const UNANSWERED_MAX: u32 = 30;

/// An extension, and its failures.
pub(super) struct Counted {
    name: String,
    n_failures: Box<dyn Fn() -> u64 + Send>,
    /// The latest readings of `n_failures`, oldest first.
    readings: VecDeque<u64>,
    /// The ID, if it is an actor.
    actor: Option<String>,
    /// For how many intervals its probe has waited.
    n_unanswered: u32,
}

impl Counted {
    pub(super) fn new(name: String, n_failures: impl Fn() -> u64 + Send + 'static) -> Counted {
        Counted { name, n_failures: Box::new(n_failures), readings: [0].into(), actor: None, n_unanswered: 0 }
    }

    pub(super) fn actor(id: String, n_failures: impl Fn() -> u64 + Send + 'static) -> Counted {
        let name = format!("the actor `{id}`");
        Counted { actor: Some(id), ..Counted::new(name, n_failures) }
    }

    /// Takes a reading, and describes the problem, if there is one.
    fn check(&mut self) -> Option<String> {
        let latest = (self.n_failures)();
        self.readings.push_back(latest);
        let oldest =
            if self.readings.len() > N_INTERVALS { self.readings.pop_front()? } else { self.readings[0] };
        if self.n_unanswered > UNANSWERED_MAX {
            return Some(format!(
                "has not responded for over {UNANSWERED_MAX} s; `mesos actors` shows its handler"
            ));
        }
        let n = latest - oldest;
        (n >= FAILURES_MIN)
            .then(|| format!("has failed {n} times in the last 5 minutes; the daemon's log has the reason"))
    }
}

/// Counts the panics of an estimator, and offers nothing after one.
pub(super) struct GuardedEstimator<E> {
    pub(super) inner: E,
    pub(super) n_panics: Arc<AtomicU64>,
}

impl<E: Estimator> Estimator for GuardedEstimator<E> {
    fn estimate(&mut self, seen: &Observation) -> Estimate {
        catch_unwind(AssertUnwindSafe(|| self.inner.estimate(seen))).unwrap_or_else(|_| {
            self.n_panics.fetch_add(1, Ordering::Relaxed);
            Estimate { resources: Default::default(), why: "the estimator has panicked".to_owned() }
        })
    }
}

pub(super) struct Watcher {
    pub(super) node: NodeRef,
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
        for (nth, counted) in self.counted.iter_mut().enumerate() {
            let Some(actor) = &counted.actor else { continue };
            counted.n_unanswered += 1;
            if counted.n_unanswered == 1 {
                ctx.then(self.node.ping(actor), move |this, _, _| this.counted[nth].n_unanswered = 0);
            }
        }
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
            let mut counted = Counted::new(String::new(), move || n_failures);
            (0..1000).filter(|_| counted.check().is_some()).count()
        };
        assert_eq!([2, 3].map(n_checks_failing), [0, N_INTERVALS]);
    }

    #[test]
    fn an_estimator_that_panics_offers_nothing_and_is_counted() {
        struct Panicking;
        impl Estimator for Panicking {
            fn estimate(&mut self, _: &Observation) -> Estimate {
                panic!("on purpose")
            }
        }
        let mut estimator = GuardedEstimator { inner: Panicking, n_panics: Arc::default() };
        let seen = Observation { now: 0.0, containers: Vec::new(), system_load: Default::default() };
        assert!(estimator.estimate(&seen).resources.is_empty());
        assert_eq!(estimator.n_panics.load(Ordering::Relaxed), 1);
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
        let ((release, blocked), (report, reports)) =
            (std::sync::mpsc::channel(), std::sync::mpsc::channel());
        let mut blocked = Some(blocked);
        node.supervise_dedicated("blocks", "blocks", Default::default(), move || {
            Blocks(blocked.take().unwrap())
        })
        .unwrap();
        let report = Box::new(move |all: Vec<(String, Option<String>)>| _ = report.send(all[0].1.is_some()));
        let counted = vec![Counted::actor("blocks".to_owned(), || 0)];
        let watcher = node.spawn("watcher", Watcher { node: node.reference(), counted, report }).unwrap();
        (0..=UNANSWERED_MAX).for_each(|_| watcher.call(Watcher::check));
        while !reports.recv_timeout(soon).unwrap() {}
        drop(release);
        while reports.recv_timeout(soon).unwrap() {}
    }
}
