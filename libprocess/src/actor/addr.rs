//! Typed references, which accept only the messages that their process has declared.

use std::fmt;
use std::marker::PhantomData;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::context::Context;
use super::process::Process;
use super::upid::{Pid, Upid};

/// Declares that a process has a handler for `M`. [`#[handlers]`](macro@crate::handlers) implements it, and installs the handler.
#[diagnostic::on_unimplemented(
    message = "`{Self}` does not handle `{M}`",
    note = "add `#[handler] fn name(&mut self, message: {M}, ctx: &mut Context<Self>)` to its `#[libprocess::handlers] impl Process`"
)]
pub trait Handles<M>: Process {}

/// Where a message of the type `M` can be sent: any PID, or an [`Addr`] of a process that [handles](Handles) `M`.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot receive `{M}`",
    note = "a receiver is a `Pid`, a `Upid`, or an `Addr` of a process that has a `#[handler]` for this message"
)]
pub trait Recipient<M> {
    /// The PID of the receiver.
    fn recipient(&self) -> &Upid;
}

#[diagnostic::do_not_recommend]
impl<T: AsRef<Upid>, M> Recipient<M> for T {
    #[inline]
    fn recipient(&self) -> &Upid {
        self.as_ref()
    }
}

impl<P: Handles<M>, M> Recipient<M> for Addr<P> {
    #[inline]
    fn recipient(&self) -> &Upid {
        &self.upid
    }
}

impl<P: Handles<M>, M> Recipient<M> for &Addr<P> {
    #[inline]
    fn recipient(&self) -> &Upid {
        &self.upid
    }
}

/// A reference to a process of the type `P`, on any node. Sending it a message that `P` does not [handle](Handles) does not compile.
///
/// Like a [`Upid`], it is a name: it reaches a restarted process, and can be part of a message.
pub struct Addr<P> {
    upid: Upid,
    process: PhantomData<fn(P)>,
}

impl<P: Process> Addr<P> {
    /// Gives a type to a PID, such as one from a flag. If the process has another type, messages that it does not handle are
    /// [undeliverable](crate::Undeliverable::NoHandler).
    pub fn new(pid: impl AsRef<Upid>) -> Addr<P> {
        Addr { upid: pid.as_ref().clone(), process: PhantomData }
    }

    /// The untyped reference, to link to the process or to stop it.
    pub fn upid(&self) -> &Upid {
        &self.upid
    }
}

impl<P: Process> Pid<P> {
    /// Returns the reference that accepts only the messages that `P` declares.
    pub fn addr(&self) -> Addr<P> {
        Addr::new(self)
    }
}

impl<P: Process> Context<P> {
    /// Returns the reference to this process that accepts only the messages that it declares.
    pub fn addr(&self) -> Addr<P> {
        Addr::new(self.upid())
    }
}

impl<P> Clone for Addr<P> {
    fn clone(&self) -> Addr<P> {
        Addr { upid: self.upid.clone(), process: PhantomData }
    }
}

impl<P> PartialEq for Addr<P> {
    fn eq(&self, other: &Addr<P>) -> bool {
        self.upid == other.upid
    }
}

impl<P> Eq for Addr<P> {}

impl<P> std::hash::Hash for Addr<P> {
    fn hash<H: std::hash::Hasher>(&self, state: &mut H) {
        self.upid.hash(state);
    }
}

impl<P> fmt::Debug for Addr<P> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.upid.fmt(f)
    }
}

impl<P> fmt::Display for Addr<P> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.upid.fmt(f)
    }
}

impl<P> Serialize for Addr<P> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.upid.serialize(serializer)
    }
}

impl<'de, P: Process> Deserialize<'de> for Addr<P> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Addr<P>, D::Error> {
        Upid::deserialize(deserializer).map(Addr::new)
    }
}
