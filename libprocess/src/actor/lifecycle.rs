//! Links, exits, waiting for an exit, and the shutdown of a node.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::context::Context;
use super::event::Event;
use super::links::Loss;
use super::node::NodeInner;
use super::process::Process;
use super::upid::{Id, Upid};
use crate::base::backoff::Backoff;
use crate::base::reason::{ExitReason, StopError};
use crate::future::{Future, Promise};
use crate::net::{Address, NOWHERE};

/// How long a shutdown waits for processes to handle the events that are already queued.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);
/// How long an exit waits for terminated children, and a shutdown for terminated processes.
const EXIT_TIMEOUT: Duration = Duration::from_secs(10);

impl NodeInner {
    /// Returns whether this instance is still registered. It stays registered after its last event, until its
    /// linkers are notified.
    fn is_instance_registered(&self, upid: &Upid) -> bool {
        self.has_spawned(upid) && upid.local().is_some_and(|local| !local.gone.load(Ordering::Acquire))
    }

    fn is_name_registered(&self, upid: &Upid) -> bool {
        self.is_instance_registered(upid) || self.processes.read().contains(upid.id())
    }

    /// Returns the instance that `spawn` returned. For a PID made from an ID and an address, returns the current one.
    pub(crate) fn instance(&self, upid: &Upid) -> Option<Upid> {
        match self.has_spawned(upid) {
            true => Some(upid.clone()),
            false => (upid.address() == self.address).then(|| self.resolve(upid)).flatten(),
        }
    }

    pub(crate) fn link(&self, linker: &Upid, linkee: &Upid, reconnect: bool) {
        if linkee.address() == NOWHERE {
            return;
        }
        if linkee.address() == self.address {
            let mut links = self.links.lock();
            // Checked under the lock, so that the process cannot exit before the link is added.
            if self.is_name_registered(linkee) {
                links.add(linker, linkee, false);
            } else {
                drop(links);
                linker.post(Event::exited(linkee, ExitReason::NoProcess));
            }
            return;
        }
        match self.transport.get() {
            Some(transport) => {
                let mut links = self.links.lock();
                links.add(linker, linkee, true);
                if !reconnect && links.is_unresponsive(linkee.address()) {
                    linker.post(Event::Unresponsive(linkee.clone()));
                }
                drop(links);
                transport.link(linkee, reconnect);
            }
            None => {
                linker.post(Event::exited(linkee, ExitReason::NodeDown));
            }
        }
    }

    pub(crate) fn unlink(&self, linker: &Upid, linkee: &Upid) {
        self.links.lock().remove(linker, linkee);
    }

    /// See [`is_same_process`](crate::daemon::DaemonContext::is_same_process).
    pub(crate) fn is_same_process(&self, from: &Upid, linked: &Upid) -> bool {
        from == linked
            || self.transport.get().is_some_and(|transport| transport.is_same_process(from, linked))
    }

    /// Notifies every process linked to the node at `address` that its connection was lost.
    pub(crate) fn connection_lost(&self, address: Address, loss: Loss) {
        // Remove all links first, so that a process that relinks when notified creates a new link.
        let lost = self.links.lock().take_linkers_at(address);
        self.fail_asks_at(address, &loss.into());
        for (linkee, linkers) in lost {
            for linker in linkers {
                linker.post(Event::exited(&linkee, loss.into()));
            }
        }
    }

    /// Records whether a node is responsive. On a change, notifies every process linked to that node.
    pub(crate) fn set_responsive(&self, address: Address, is_responsive: bool) {
        // Posted under the lock, so that a linker gets the notifications in the order of the changes.
        let mut links = self.links.lock();
        for (linkee, linker) in links.set_responsive(address, is_responsive) {
            linker.post(responsiveness(linkee, is_responsive));
        }
    }

    /// See [`report_responsive`](crate::daemon::DaemonContext::report_responsive). The proxy may be on another node.
    pub(crate) fn set_proxy_responsive(&self, proxy: &Upid, is_responsive: bool) {
        let mut links = self.links.lock();
        for linker in links.set_proxy_responsive(proxy, is_responsive) {
            linker.post(responsiveness(proxy.clone(), is_responsive));
        }
    }

    /// Notifies the linkers of a remote process that it has exited.
    pub(crate) fn remote_exited(&self, linkee: &Upid, reason: &ExitReason) {
        let linkers = self.links.lock().take_linkers(linkee);
        self.fail_asks_to(linkee, reason);
        for linker in linkers {
            linker.post(Event::exited(linkee, reason.clone()));
        }
    }

    /// For tests: notifies `to` that `from` has exited, even if it has not. Returns false if `to` is not a
    /// live local process.
    pub(crate) fn inject_exited(&self, from: &Upid, to: &Upid) -> bool {
        self.instance(to).is_some_and(|to| to.post(Event::exited(from, ExitReason::Unknown)))
    }

    pub(crate) fn terminate(&self, upid: &Upid) {
        self.instance(upid).iter().for_each(Upid::terminate);
    }

    pub(super) fn newest_child_of(&self, upid: &Upid) -> Option<Upid> {
        self.children.lock().get(upid)?.values().next_back().cloned()
    }

    fn children_of(&self, upid: &Upid) -> Vec<Upid> {
        self.children.lock().get(upid).into_iter().flat_map(|children| children.values()).cloned().collect()
    }

    /// Terminates the children of an exited process, waits for them and for its work to have `returned`, and then unregisters it.
    /// A restarted process therefore does not overlap the old one, and can reuse the IDs of its children.
    pub(crate) fn process_exited(
        self: &Arc<Self>,
        upid: &Upid,
        reason: ExitReason,
        returned: Option<Future<()>>,
    ) {
        match &reason {
            ExitReason::Panicked(panic) => {
                tracing::error!(process = %upid, %panic, "a process panicked and was terminated")
            }
            ExitReason::Failed(error) => tracing::error!(process = %upid, %error, "a process failed"),
            _ => tracing::trace!(process = %upid, "a process exited"),
        }
        let children = self.unlist(upid, &reason);
        // Nothing is restarted on a node that shuts down.
        let returned = returned.filter(|_| !self.closing.load(Ordering::Acquire));
        if children.is_empty() && returned.is_none() {
            return self.unregister(upid, reason);
        }
        let children = self.wait_or_abandon(children);
        let (node, upid) = (self.weak(), upid.clone());
        let returned = children.map(|()| returned.unwrap_or_else(|| Future::ready(()))).flatten();
        returned.on_complete(move |returned| {
            if let (Some(node), Ok(())) = (node.upgrade(), returned) {
                // Its last work may have failed after the exit.
                node.unregister(&upid, upid.failure_or(reason));
            }
        });
    }

    /// Removes a process from the tables that the next process with its ID will use. Terminates its children, and returns them.
    fn unlist(&self, upid: &Upid, reason: &ExitReason) -> Vec<Upid> {
        if upid.local().is_none_or(|local| local.unlisted.swap(true, Ordering::AcqRel)) {
            return Vec::new();
        }
        self.fail_asks_to(upid, reason);
        if !upid.is_listed() {
            return Vec::new();
        }
        #[cfg(feature = "http")]
        self.remove_routes(upid);
        self.metrics.remove_all_of(upid);
        self.leave_all_groups(upid);
        let children = self.children_of(upid);
        children.iter().for_each(Upid::terminate);
        children
    }

    /// Waits for terminated processes to exit, and abandons those that are stuck.
    pub(super) fn wait_or_abandon(self: &Arc<Self>, processes: Vec<Upid>) -> Future<()> {
        let (exited, node) = (self.wait_for_instances(&processes), self.weak());
        if processes.is_empty() {
            return exited.map(drop);
        }
        let abandon = move || node.upgrade().iter().for_each(|node| node.abandon(&processes));
        let timer = self.environment.schedule(EXIT_TIMEOUT, None, Box::new(abandon));
        exited.map(move |_| _ = timer.cancel())
    }

    /// Treats processes as exited. A thread cannot be killed, but a process handles nothing more if its handler ever returns.
    fn abandon(&self, processes: &[Upid]) {
        for upid in processes.iter().filter(|upid| self.is_instance_registered(upid)) {
            tracing::error!(process = %upid, "a terminated process has not exited after {EXIT_TIMEOUT:?}, and is abandoned");
            upid.report_to_stops(&StopError::Stuck);
            if let Some(local) = upid.local()
                && local.arena.is_blocked()
            {
                local.arena.retire();
            }
            upid.mark_exited();
            let reason = upid.failure_or(ExitReason::Terminated);
            self.unlist(upid, &reason);
            self.abandon(&self.children_of(upid));
            self.unregister(upid, reason);
        }
    }

    /// Releases the ID of an exited process, and notifies its parent, linkers and waiters.
    fn unregister(&self, upid: &Upid, reason: ExitReason) {
        let parent = upid.local().and_then(|local| local.parent.as_ref());
        let (mut linkers, waiting) = {
            let mut links = self.links.lock();
            let mut waiting = self.waiting.lock();
            // Release the ID while holding the locks of these tables. They are keyed by ID, and entries for the next
            // process with that ID must not be removed.
            let mut processes = self.processes.write();
            if !self.is_instance_registered(upid) {
                return;
            }
            processes.remove(upid.id());
            if upid.is_listed() {
                self.children.lock().remove(upid);
            }
            if let Some(parent) = parent {
                self.children.lock().get_mut(&parent.upid).map(|siblings| siblings.remove(&upid.birth()));
            }
            drop(processes);
            upid.mark_gone();
            links.forget_linker(upid);
            (links.take_linkers(upid), waiting.remove(upid))
        };
        if let Some(parent) = parent.filter(|parent| parent.is_notified && !linkers.contains(&parent.upid)) {
            linkers.push(parent.upid.clone());
        }
        if !reason.is_normal() {
            upid.report_to_stops(&StopError::Failed {
                process: upid.id().to_owned(),
                reason: reason.clone(),
            });
        }
        self.notify_exit(upid, &reason, linkers);
        waiting.into_iter().flatten().for_each(|promise| promise.set(()));
    }

    /// See [`report_exit`](crate::daemon::DaemonContext::report_exit).
    pub(crate) fn report_exit(&self, upid: &Upid, reason: &ExitReason) {
        let linkers = self.links.lock().take_linkers(upid);
        let asks = self.take_asks_to(upid, reason);
        self.notify_exit(upid, reason, linkers);
        // After other nodes were told. An asker may prompt one of them to ask the next instance, and a late notice would
        // fail that request.
        self.fail_asks(asks, reason);
    }

    fn notify_exit(&self, upid: &Upid, reason: &ExitReason, linkers: Vec<Upid>) {
        // Other nodes are told first, so that the notice cannot follow a message of a process that was restarted.
        if let Some(transport) = self.transport.get() {
            transport.local_exited(upid, reason);
        }
        for linker in linkers {
            linker.post(Event::exited(upid, reason.clone()));
        }
    }

    /// See [`Node::wait`](crate::Node::wait).
    pub(crate) fn wait(self: &Arc<Self>, upid: &Upid) -> Future<()> {
        if [self.address, NOWHERE].contains(&upid.address()) {
            return self.wait_while(upid, |node| upid.address() != NOWHERE && node.is_name_registered(upid));
        }
        let (promise, future) = Promise::new();
        let backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(5));
        // If this node has no network or shuts down, the future is abandoned.
        if self.transport().is_some() {
            let _ = self.spawn(
                Id::prefix("__waiter__"),
                Waiter { remote: upid.clone(), promise: Some(promise), backoff },
            );
        }
        future
    }

    pub(crate) fn wait_for_instances<'a>(&self, all: impl IntoIterator<Item = &'a Upid>) -> Future<Vec<()>> {
        Future::all(
            all.into_iter().map(|upid| self.wait_while(upid, |node| node.is_instance_registered(upid))),
        )
    }

    fn wait_while(&self, upid: &Upid, is_registered: impl FnOnce(&Self) -> bool) -> Future<()> {
        let (promise, future) = Promise::new();
        let mut waiting = self.waiting.lock();
        // Checked under the lock, because an exiting process is removed from both tables atomically.
        if is_registered(self) {
            waiting.entry(upid.clone()).or_default().push(promise);
        } else {
            drop(waiting);
            promise.set(());
        }
        future
    }

    /// See [`Node::shutdown`](crate::Node::shutdown).
    pub(crate) fn shutdown(self: &Arc<Self>) -> Future<()> {
        let node = self.clone();
        self.drain().outcome().map(move |_| node.terminate_all()).flatten()
    }

    /// Begins a shutdown. Resolves when every process has handled the events that are in its queue now.
    fn drain(&self) -> Future<()> {
        self.draining.store(true, Ordering::Release);
        let barriers = self.processes().into_iter().map(|upid| {
            let (promise, reached) = Promise::new();
            upid.post(Event::Call(Box::new(move |_, _| promise.set(()))));
            reached.outcome()
        });
        Future::select([Future::all(barriers).map(drop), self.sleep(DRAIN_TIMEOUT)]).map(drop)
    }

    /// Rejects new processes, terminates the existing ones, flushes the connections, and then stops listening.
    fn terminate_all(self: Arc<Self>) -> Future<()> {
        self.environment.cancel_timers();
        self.closing.store(true, Ordering::Release);
        let processes = self.processes();
        processes.iter().for_each(Upid::terminate);
        let node = self.clone();
        // A peer verifies a new link by connecting back, so the port stays open until the links are established.
        let connected =
            move |_| node.transport().map_or(Future::ready(()), |transport| transport.finish_connecting());
        let connected = self.wait_or_abandon(processes).map(connected).flatten();
        connected.outcome().map(move |_| self.close()).flatten()
    }

    fn close(&self) -> Future<()> {
        self.abandon_asks();
        let (done, flushed) = Promise::new();
        match self.transport() {
            Some(transport) => transport.close(done),
            None => done.set(()),
        }
        #[cfg(feature = "http")]
        let flushed = {
            let servers = self.take_servers();
            let served = Future::all(servers.into_iter().map(crate::http::ServerHandle::stop));
            flushed.map(move |()| served.map(drop)).flatten()
        };
        flushed
    }
}

fn responsiveness(linkee: Upid, is_responsive: bool) -> Event {
    if is_responsive { Event::Responsive(linkee) } else { Event::Unresponsive(linkee) }
}

/// Waits for the exit of a remote process.
struct Waiter {
    remote: Upid,
    promise: Option<Promise<()>>,
    backoff: Backoff,
}

impl Process for Waiter {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        if let Some(promise) = &self.promise {
            let pid = ctx.pid();
            promise.on_discard(move || pid.call(|_, ctx| ctx.terminate_self()));
        }
        ctx.link(&self.remote);
    }

    fn exited(&mut self, _: &Upid, ctx: &mut Context<Self>) {
        self.promise.take().into_iter().for_each(|promise| promise.set(()));
        ctx.terminate_self();
    }

    fn connection_lost(&mut self, _: &Upid, ctx: &mut Context<Self>) {
        ctx.delay(self.backoff.next_delay(), |waiter, ctx| ctx.link(&waiter.remote));
    }
}
