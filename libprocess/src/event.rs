//! `Event`: an entry in a process's queue.

use std::any::Any;
use std::sync::Arc;

use bytes::Bytes;

use crate::context::Context;
use crate::future::Promise;
use crate::http;
use crate::message::AnyMessage;
use crate::process::Process;
use crate::unhandled::Held;
use crate::upid::Upid;

/// A closure that runs on one process. It gets the process and its context as `Any`.
pub(crate) type Call = Box<dyn FnOnce(&mut dyn Any, &mut dyn Any) + Send>;

/// A message from another node.
pub(crate) struct WireMessage {
    pub(crate) from: Upid,
    pub(crate) name: Arc<str>,
    pub(crate) body: Bytes,
    /// Counts the message as unhandled on its connection.
    pub(crate) held: Option<Held>,
}

/// An entry in a process's queue. Large or rare contents are boxed, because events are moved between queues.
pub(crate) enum Event {
    /// From this node: the value itself.
    Message {
        from: Upid,
        message: Box<dyn AnyMessage>,
    },
    /// From another node: still encoded.
    Wire(Box<WireMessage>),
    Call(Call),
    Exited(Upid),
    ConnectionLost(Upid),
    Unresponsive(Upid),
    Responsive(Upid),
    /// Asks for the wire names of the messages that the process handles.
    Names(Promise<Vec<String>>),
    Http {
        request: Box<http::Request>,
        route: Box<str>,
        answer: Promise<http::Response>,
    },
    Terminate,
}

impl Event {
    /// An event that runs `f` on a process of type `P`. It does nothing on another type.
    pub(crate) fn call<P: Process>(f: impl FnOnce(&mut P, &mut Context<P>) + Send + 'static) -> Event {
        Event::Call(Box::new(move |process, ctx| {
            if let (Some(process), Some(ctx)) = (process.downcast_mut(), ctx.downcast_mut()) {
                f(process, ctx);
            }
        }))
    }

    /// The kind of event, as `/__processes__` shows it.
    pub(crate) fn kind(&self) -> &'static str {
        match self {
            Event::Message { .. } | Event::Wire(_) => "MESSAGE",
            Event::Call(_) | Event::Names(_) | Event::Unresponsive(_) | Event::Responsive(_) => "DISPATCH",
            Event::Exited(_) | Event::ConnectionLost(_) => "EXITED",
            Event::Http { .. } => "HTTP",
            Event::Terminate => "TERMINATE",
        }
    }
}
