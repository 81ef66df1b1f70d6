//! The graceful stop of a process and its descendants.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use super::event::Event;
use super::node::NodeInner;
use super::upid::Upid;
use crate::base::reason::StopError;
use crate::future::{Future, FutureError, Promise};

/// How long a stop waits for the exit of a process that it has terminated at its deadline.
const TERMINATION_TIMEOUT: Duration = Duration::from_secs(1);

impl StopError {
    /// Adds up two losses. Otherwise returns the more serious error, or the earlier one.
    fn and(self, later: StopError) -> StopError {
        use StopError::Unfinished;
        match (self, later) {
            (Unfinished { n_queued, n_started }, Unfinished { n_queued: more_queued, n_started: more }) => {
                Unfinished { n_queued: n_queued + more_queued, n_started: n_started + more }
            }
            (Unfinished { .. }, later) => later,
            (earlier, _) => earlier,
        }
    }
}

/// What went wrong during one stop.
#[derive(Default)]
pub(crate) struct StopReport {
    error: Mutex<Option<StopError>>,
    is_overdue: AtomicBool,
}

impl StopReport {
    fn add(&self, error: StopError) {
        let mut report = self.error.lock();
        *report = Some(match report.take() {
            Some(earlier) => earlier.and(error),
            None => error,
        });
    }

    fn result(&self) -> Result<(), FutureError> {
        self.error.lock().clone().map_or(Ok(()), |error| Err(FutureError::Stop(error)))
    }
}

impl Upid {
    /// Returns the stops of this process and of its ancestors.
    fn stops(&self) -> Vec<Arc<StopReport>> {
        let lineage = std::iter::successors(Some(self), |process| process.parent());
        lineage.filter_map(Upid::rare).flat_map(|rare| rare.stops.lock().clone()).collect()
    }

    pub(crate) fn is_being_stopped(&self) -> bool {
        self.rare().is_some_and(|rare| !rare.stops.lock().is_empty())
            || self.parent().is_some_and(Upid::is_being_stopped)
    }

    /// Returns whether a stop of this process has not reached its deadline.
    pub(crate) fn has_time_to_stop(&self) -> bool {
        self.stops().iter().any(|stop| !stop.is_overdue.load(Ordering::Relaxed))
    }

    pub(crate) fn report_to_stops(&self, error: &StopError) {
        self.stops().iter().for_each(|report| report.add(error.clone()));
    }

    /// Returns whether one stop includes both this process and `sender`, or the asker behind it.
    pub(crate) fn stops_with(&self, sender: &Upid) -> bool {
        if !self.is_being_stopped() {
            return false;
        }
        let own = self.stops();
        let sender = self.node().and_then(|node| node.instance(&crate::actor::ask::asker(sender)));
        sender.iter().flat_map(Upid::stops).any(|other| own.iter().any(|stop| Arc::ptr_eq(stop, &other)))
    }
}

impl NodeInner {
    /// See [`Context::stop`](crate::Context::stop).
    pub(crate) fn stop(self: &Arc<Self>, upid: &Upid, timeout: Duration) -> Future<()> {
        match self.instance(upid).filter(|upid| !upid.has_exited()) {
            Some(upid) => self.stop_all(vec![upid], timeout),
            None => Future::failed(FutureError::Stop(StopError::NotRunning)),
        }
    }

    /// See [`Node::shutdown_gracefully`](crate::Node::shutdown_gracefully).
    pub(crate) fn shutdown_gracefully(self: &Arc<Self>, timeout: Duration) -> Future<()> {
        self.draining.store(true, Ordering::Release);
        let (node, (promise, future)) = (self.clone(), Promise::new());
        let began = self.environment.now();
        let left = move |node: &Self| timeout.saturating_sub(node.environment.now().saturating_since(began));
        self.drain_http(timeout / 2).on_complete(move |drained| {
            node.stop_all(node.roots(), left(&node)).on_complete(move |stopped| {
                node.transport().inspect(|transport| transport.flush_within(left(&node)));
                node.shutdown().on_complete(move |closed| {
                    let flushed = match node.transport().map_or(0, |transport| transport.n_unflushed()) {
                        0 => Ok(()),
                        n => Err(FutureError::Stop(StopError::Unflushed(n))),
                    };
                    promise.complete(stopped.and(drained).and(closed).and(flushed));
                });
            });
        });
        future
    }

    /// See [`Node::drain_http`](crate::Node::drain_http).
    #[cfg(feature = "http")]
    pub(crate) fn drain_http(&self, timeout: Duration) -> Future<()> {
        let check = |n_cut_off| match n_cut_off {
            0 => Future::ready(()),
            n => Future::failed(FutureError::Stop(StopError::HttpCutOff(n))),
        };
        self.http_clients().drain(|| self.sleep(timeout)).map(check).flatten()
    }

    #[cfg(not(feature = "http"))]
    fn drain_http(&self, _: Duration) -> Future<()> {
        Future::ready(())
    }

    pub(crate) fn roots(&self) -> Vec<Upid> {
        let mut roots = Vec::from_iter(self.processes().into_iter().filter(|upid| upid.parent().is_none()));
        roots.sort_by_key(Upid::birth);
        roots
    }

    /// Stops `roots` one by one, from the last.
    fn stop_all(self: &Arc<Self>, roots: Vec<Upid>, timeout: Duration) -> Future<()> {
        let report = Arc::new(StopReport::default());
        roots.iter().filter_map(Upid::make_rare).for_each(|rare| rare.stops.lock().push(report.clone()));
        let exited = self.wait_for_instances(&roots).map(|_| true);

        let (node, overdue, late) = (self.weak(), roots.clone(), report.clone());
        let terminated = self.sleep(timeout).map(move |()| {
            late.is_overdue.store(true, Ordering::Relaxed);
            if overdue.iter().any(|root| !root.has_exited()) {
                // The processes add their numbers when they exit.
                late.add(StopError::Unfinished { n_queued: 0, n_started: 0 });
            }
            overdue.iter().for_each(Upid::terminate);
            node.upgrade().map_or(Future::ready(()), |node| node.sleep(TERMINATION_TIMEOUT))
        });
        stop_in_turn(roots);

        let (promise, future) = Promise::new();
        Future::select([exited, terminated.flatten().map(|()| false)]).on_complete(move |has_exited| {
            if !matches!(has_exited, Ok((_, true))) {
                report.add(StopError::Stuck);
            }
            promise.complete(report.result());
        });
        future
    }
}

fn stop_in_turn(mut roots: Vec<Upid>) {
    while let Some(root) = roots.pop() {
        if let Some(node) = root.node().filter(|_| !root.has_exited()) {
            stop_tree(root.clone());
            return node.wait_for_instances([&root]).on_complete(|_| stop_in_turn(roots));
        }
    }
}

/// Drains a process until it is quiet, and again after the stop of each child, whose last messages may start more work.
fn stop_tree(upid: Upid) {
    let (promise, drained) = Promise::new();
    upid.post(Event::Drain(promise));
    drained.on_complete(move |drained| {
        let (Ok(was_quiet), Some(node)) = (drained, upid.node()) else { return };
        match node.newest_child_of(&upid) {
            _ if !was_quiet => stop_tree(upid),
            None => upid.terminate(),
            Some(child) => {
                stop_tree(child.clone());
                node.wait_for_instances([&child]).on_complete(|_| stop_tree(upid));
            }
        }
    });
}
