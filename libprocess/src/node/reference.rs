//! `NodeRef`: the operations that real and simulated nodes have in common.

use std::sync::Arc;
use std::time::Duration;

use super::{NodeInner, SpawnError};
use crate::future::Future;
use crate::message::{Ask, Message};
use crate::process::Process;
use crate::upid::{Address, Id, Pid, Upid};

/// A reference to a real or simulated node, for libraries that work with both. No method blocks.
///
/// [`Node::reference`](super::Node::reference) and `Simulation::reference` return one.
#[derive(Clone)]
pub struct NodeRef(pub(crate) Arc<NodeInner>);

impl NodeRef {
    /// Returns the node's advertised address.
    pub fn address(&self) -> Address {
        self.0.address()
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
    pub fn send(&self, to: impl AsRef<Upid>, message: impl Message) {
        self.0.send(&Upid::anonymous(), to.as_ref(), message);
    }

    /// See [`Node::ask`](super::Node::ask).
    pub fn ask<M: Ask>(&self, to: impl AsRef<Upid>, request: M, timeout: Duration) -> Future<M::Reply> {
        self.0.ask(to.as_ref(), request, timeout)
    }

    /// See [`Node::members`](super::Node::members).
    pub fn members(&self, group: &str) -> Vec<Upid> {
        self.0.group_members(group)
    }
}
