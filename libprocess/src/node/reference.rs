//! `NodeRef`: the operations that real and simulated nodes have in common.

use std::sync::Arc;
use std::time::Duration;

use crate::actor::addr::Recipient;
use crate::actor::context::Context;
use crate::actor::node::{NodeInner, SpawnError};
use crate::actor::process::Process;
use crate::actor::upid::{Id, Pid, Upid};
use crate::extensions::supervision::{RestartPolicy, Supervised};
use crate::future::Future;
use crate::message::{Ask, Message};
use crate::net::Address;
use crate::state::StateStore;

/// A reference to a real or simulated node, for libraries that work with both. No method blocks.
///
/// [`Node::reference`](super::Node::reference) and `Simulation::reference` return one.
#[derive(Clone)]
pub struct NodeRef(pub(crate) Arc<NodeInner>);

impl<P: Process> Context<P> {
    /// Returns a handle with which a [task](Self::spawn_task) can send and ask. Its messages are anonymous.
    pub fn node_ref(&self) -> NodeRef {
        NodeRef(self.node().clone())
    }
}

impl NodeRef {
    /// Returns the node's advertised address.
    pub fn address(&self) -> Address {
        self.0.address()
    }

    /// Resolves when the local process `id` has handled the events that are queued now. Fails if it exits first, or does not exist.
    pub fn ping(&self, id: &str) -> Future<()> {
        let (promise, future) = crate::Promise::new();
        if let Some(upid) = self.0.find(id) {
            upid.post(crate::actor::event::Event::Names(promise));
        }
        future.map(drop)
    }

    /// Spawns a process.
    ///
    /// # Errors
    ///
    /// Fails if the ID is invalid, reserved or in use, or if the node has shut down.
    pub fn spawn<P: Process>(&self, id: impl Into<Id>, process: P) -> Result<Pid<P>, SpawnError> {
        self.0.spawn(id.into().checked()?, process)
    }

    /// See [`Node::send`](super::Node::send).
    pub fn send<M: Message>(&self, to: impl Recipient<M>, message: M) {
        self.0.send(&Upid::anonymous(), to.recipient(), message);
    }

    /// See [`Node::ask`](super::Node::ask).
    pub fn ask<M: Ask>(&self, to: impl Recipient<M>, request: M, timeout: Duration) -> Future<M::Reply> {
        self.0.ask("", to.recipient(), request, timeout)
    }

    /// Waits for room in a mailbox, from outside any process. See [`Context::send_timeout`].
    pub fn send_timeout<M: Message>(
        &self,
        to: impl Recipient<M>,
        message: M,
        timeout: Duration,
    ) -> Future<()> {
        self.0.send_timeout("", to.recipient(), message, timeout)
    }

    /// See [`Context::stop`].
    pub fn stop(&self, upid: impl AsRef<Upid>, timeout: Duration) -> Future<()> {
        self.0.stop(upid.as_ref(), timeout)
    }

    /// Returns the processes that are no other process's child, oldest first.
    pub fn roots(&self) -> Vec<Upid> {
        self.0.roots()
    }

    /// Returns how many messages for this node's processes were dropped because the receiver was gone, stopping or full. Requests
    /// are not counted, because their `ask` fails.
    pub fn n_dropped_messages(&self) -> usize {
        self.0.n_dropped.load(std::sync::atomic::Ordering::SeqCst)
    }

    /// See [`Node::supervise`](super::Node::supervise).
    ///
    /// # Errors
    ///
    /// Fails in the same cases as [`spawn`](Self::spawn).
    pub fn supervise<P: Process>(
        &self,
        id: impl Into<Id>,
        policy: RestartPolicy,
        create: impl FnMut() -> P + Send + 'static,
    ) -> Result<Supervised, SpawnError> {
        self.0.supervise(None, None, id.into(), policy, create)
    }

    /// See [`Node::shutdown_gracefully`](super::Node::shutdown_gracefully).
    pub fn shutdown_gracefully(&self, timeout: Duration) -> Future<()> {
        self.0.shutdown_gracefully(timeout)
    }

    /// See [`Node::shutdown`](super::Node::shutdown).
    pub fn shutdown(&self) -> Future<()> {
        self.0.shutdown()
    }

    /// Passes an HTTP request to this node's routes, without a connection. If the future is discarded while the request is queued,
    /// it is not started.
    #[cfg(feature = "http")]
    pub fn request(&self, request: crate::http::Outgoing) -> Future<crate::http::Response> {
        let (node, (promise, future)) = (self.0.clone(), crate::Promise::new());
        let crate::http::Outgoing { method, path, headers, body, .. } = request;
        let (abort, registration) = futures_util::future::AbortHandle::new_pair();
        promise.on_discard(move || abort.abort());
        self.0.environment().spawn_task(Box::pin(async move {
            let answer = crate::server::answer_in_memory(&node, method, &path, headers, body);
            if let Ok(response) = futures_util::future::Abortable::new(answer, registration).await {
                promise.set(response);
            }
        }));
        future
    }

    /// Returns the store of [`Context::load_state`], if this node has one.
    pub fn state_store(&self) -> Option<Arc<dyn StateStore>> {
        self.0.state_store()
    }

    /// Replaces the [`state_store`](Self::state_store). Processes that have loaded their state keep using the old one.
    pub fn set_state_store(&self, store: Arc<dyn StateStore>) {
        self.0.set_state_store(store);
    }

    /// See [`Node::members`](super::Node::members).
    pub fn members(&self, group: &str) -> Vec<Upid> {
        self.0.group_members(group)
    }
}
