//! The handler tables of a process: which function handles which event.

use std::any::{Any, TypeId};
use std::collections::{BTreeSet, HashMap};
use std::marker::PhantomData;

use bytes::Bytes;

use super::activity::HandlerName;
use super::any_context::AnyContext;
use super::context::Context;
use super::peer::Peer;
use super::process::{self, Process};
use super::undeliverable::Header;
use super::upid::Upid;
use crate::base::loan::Borrower;
use crate::base::outcome::HandlerResult;
use crate::base::reason::Undeliverable;
#[cfg(feature = "http")]
use crate::future::Promise;
#[cfg(feature = "http")]
use crate::http;
use crate::message::{self, AnyMessage, Message};
use crate::net::unhandled::BackpressureGuard;

/// Holds for every handler that [`Context::install`] accepts. It exists for the message that the compiler prints for any other.
pub trait ReturnsNothing<P, M> {}

impl<P: Process, M, R: Nothing, F: Fn(&mut P, M, &mut Context<P>) -> R> ReturnsNothing<P, M> for F {}

#[diagnostic::on_unimplemented(
    message = "`install` takes a handler that returns nothing, but this one returns `{Self}`",
    note = "install an `async` handler with `install_async`",
    note = "to reply with the value, use `install_ask` or `install_ask_async`"
)]
pub trait Nothing {}

impl Nothing for () {}

/// A handler whose types of process and message are erased. An async one returns its future.
trait AnyHandler: Send {
    fn call<'a>(
        &'a self,
        process: &'a mut dyn Any,
        message: Box<dyn AnyMessage>,
        ctx: &'a mut AnyContext,
    ) -> Option<Borrower<'a>>;
}

struct Synchronous<F, P, M>(F, PhantomData<fn(P, M)>);

impl<P: Process, M: Message, F: Fn(&mut P, M, &mut Context<P>) + Send> AnyHandler for Synchronous<F, P, M> {
    fn call<'a>(
        &'a self,
        process: &'a mut dyn Any,
        message: Box<dyn AnyMessage>,
        ctx: &'a mut AnyContext,
    ) -> Option<Borrower<'a>> {
        let message: Box<dyn Any> = message;
        let message = *message.downcast::<M>().ok()?;
        self.0(process::typed(process), message, ctx.typed());
        None
    }
}

struct Asynchronous<F, P, M>(F, PhantomData<fn(P, M)>);

impl<P: Process, M: Message, F> AnyHandler for Asynchronous<F, P, M>
where
    F: AsyncFn(&mut P, M, &mut Context<P>) -> HandlerResult + Send,
{
    fn call<'a>(
        &'a self,
        process: &'a mut dyn Any,
        message: Box<dyn AnyMessage>,
        ctx: &'a mut AnyContext,
    ) -> Option<Borrower<'a>> {
        let message: Box<dyn Any> = message;
        let message = *message.downcast::<M>().ok()?;
        Some(Box::pin(self.0(process::typed(process), message, ctx.typed())))
    }
}

/// The handler of one type of message.
pub(crate) struct Typed {
    kind: TypeId,
    name: &'static str,
    handler_name: HandlerName,
    type_name: fn() -> &'static str,
    decode: message::Decode,
    handler: Box<dyn AnyHandler>,
}

impl Typed {
    #[inline(always)]
    fn call<'a>(
        &'a self,
        process: &'a mut dyn Any,
        from: Upid,
        message: Box<dyn AnyMessage>,
        ctx: &'a mut AnyContext,
    ) -> Option<Borrower<'a>> {
        ctx.upid.set_handler(self.handler_name);
        ctx.sender = Some(if from.is_offer() { ctx.upid.accept_offer(&from) } else { from });
        self.handler.call(process, message, ctx)
    }
}

pub(crate) type Raw = Box<dyn Fn(&mut dyn Any, &Upid, &str, Bytes, &mut AnyContext) + Send>;
#[cfg(feature = "http")]
pub(crate) type Route = Box<dyn Fn(&mut dyn Any, http::Request, &mut AnyContext) -> http::Answer + Send>;

pub(crate) fn erased_raw<P: Process>(
    handler: impl Fn(&mut P, &Upid, &str, Bytes, &mut Context<P>) + Send + 'static,
) -> Raw {
    Box::new(move |process, from, name, body, ctx| {
        handler(process::typed(process), from, name, body, ctx.typed())
    })
}

/// A pending handler registration, applied when the current handler returns.
pub(crate) enum Registration {
    Typed(Typed),
    Raw {
        name: String,
        handler: Raw,
    },
    Fallback(Raw),
    Open {
        name: String,
        peers: &'static [Peer],
    },
    Delegate {
        name: String,
        to: Upid,
    },
    #[cfg(feature = "http")]
    Route {
        path: String,
        handler: Route,
    },
}

impl Registration {
    /// Returns the wire name of the message that this handles.
    pub(crate) fn name(&self) -> Option<String> {
        match self {
            Registration::Typed(typed) => Some(typed.name.to_owned()),
            Registration::Raw { name, .. } | Registration::Delegate { name, .. } => Some(name.clone()),
            _ => None,
        }
    }

    pub(crate) fn synchronous<P: Process, M: Message>(
        handler: impl Fn(&mut P, M, &mut Context<P>) + Send + 'static,
    ) -> Registration {
        Registration::typed::<M>(Box::new(Synchronous(handler, PhantomData)))
    }

    pub(crate) fn asynchronous<P: Process, M: Message>(
        handler: impl AsyncFn(&mut P, M, &mut Context<P>) -> HandlerResult + Send + 'static,
    ) -> Registration {
        Registration::typed::<M>(Box::new(Asynchronous(handler, PhantomData)))
    }

    fn typed<M: Message>(handler: Box<dyn AnyHandler>) -> Registration {
        Registration::Typed(Typed {
            kind: TypeId::of::<M>(),
            name: M::name(),
            handler_name: HandlerName(M::name),
            type_name: std::any::type_name::<M>,
            decode: message::decode::<M>,
            handler,
        })
    }
}

/// The handler tables of a process. For a wire name, typed handlers come first, then raw ones, then delegates, then the fallback.
#[derive(Default)]
pub(crate) struct Handlers {
    /// Sorted by `kind`. A process has too few to be worth a map, which each spawn would have to build.
    typed: Vec<Typed>,
    /// Boxed, because most processes have none of these and there may be many processes.
    others: Option<Box<Others>>,
}

#[derive(Default)]
struct Others {
    raw: HashMap<String, Raw>,
    delegates: HashMap<String, Upid>,
    fallback: Option<Raw>,
    /// By wire name, who may send a message apart from trusted peers.
    open: HashMap<String, &'static [Peer]>,
    #[cfg(feature = "http")]
    routes: HashMap<String, Route>,
}

impl Handlers {
    /// # Panics
    ///
    /// Panics if two types have the same wire name, because a remote message could then reach the wrong handler.
    pub(crate) fn extend(&mut self, process_type: &str, additions: Vec<Registration>) {
        self.typed.reserve_exact(additions.len());
        for addition in additions {
            match addition {
                Registration::Typed(typed) => self.insert(process_type, typed),
                Registration::Raw { name, handler } => _ = self.others().raw.insert(name, handler),
                Registration::Fallback(handler) => self.others().fallback = Some(handler),
                Registration::Open { name, peers } => _ = self.others().open.insert(name, peers),
                Registration::Delegate { name, to } => _ = self.others().delegates.insert(name, to),
                #[cfg(feature = "http")]
                Registration::Route { path, handler } => _ = self.others().routes.insert(path, handler),
            }
        }
    }

    fn others(&mut self) -> &mut Others {
        self.others.get_or_insert_default()
    }

    fn insert(&mut self, process_type: &str, new: Typed) {
        match self.position(new.kind) {
            Ok(index) => self.typed[index] = new,
            Err(_) if self.named(new.name).is_some() => panic!(
                "`{process_type}` cannot install a handler for `{}`, because it already handles another type with the \
                 wire name `{}`; give one of them another name with `#[message(name = \"…\")]`",
                (new.type_name)(),
                new.name
            ),
            Err(index) => self.typed.insert(index, new),
        }
    }

    #[inline]
    fn position(&self, kind: TypeId) -> Result<usize, usize> {
        self.typed.binary_search_by(|typed| typed.kind.cmp(&kind))
    }

    fn named(&self, name: &str) -> Option<&Typed> {
        self.typed.iter().find(|typed| typed.name == name)
    }

    /// The wire names of all messages that are handled or forwarded, sorted.
    pub(crate) fn names(&self) -> Vec<String> {
        let others = self.others.iter().flat_map(|others| others.raw.keys().chain(others.delegates.keys()));
        let names: BTreeSet<String> =
            self.typed.iter().map(|typed| typed.name.to_owned()).chain(others.cloned()).collect();
        names.into_iter().collect()
    }

    #[inline]
    pub(crate) fn is_open_to(&self, peer: Peer, name: &str) -> bool {
        let declared = || self.others.as_ref()?.open.get(name);
        peer == Peer::Trusted || declared().is_some_and(|peers| peers.contains(&peer))
    }

    fn raw(&self, name: &str) -> Option<&Raw> {
        let others = self.others.as_ref()?;
        match others.raw.get(name) {
            None if !others.delegates.contains_key(name) => others.fallback.as_ref(),
            raw => raw,
        }
    }

    fn delegate(&self, name: &str) -> Option<&Upid> {
        self.others.as_ref()?.delegates.get(name)
    }

    /// Dispatches a local message. Returns the future of an async handler.
    #[inline(always)]
    pub(crate) fn message<'a>(
        &'a self,
        process: &'a mut dyn Any,
        from: Upid,
        message: Box<dyn AnyMessage>,
        ctx: &'a mut AnyContext,
    ) -> Option<Borrower<'a>> {
        // `as_ref` is needed, because the box itself also has a type id.
        match self.position(message.as_ref().type_id()) {
            Ok(index) => self.typed[index].call(process, from, message, ctx),
            Err(_) => self.message_of_other_type(process, from, message, ctx),
        }
    }

    #[inline(never)]
    fn message_of_other_type<'a>(
        &'a self,
        process: &'a mut dyn Any,
        from: Upid,
        message: Box<dyn AnyMessage>,
        ctx: &'a mut AnyContext,
    ) -> Option<Borrower<'a>> {
        let name = message.wire_name();
        if self.named(name).is_some() || self.raw(name).is_some() {
            // A raw handler, or another version of the message. It gets what it would get from another node.
            let mut body = Vec::new();
            match message.encode_into(&mut body) {
                Ok(()) => return self.wire(process, from, name, body.into(), None, ctx),
                Err(error) => {
                    let header = Header { from: &from, to: &ctx.upid, name };
                    ctx.node.undeliverable(Undeliverable::Unencodable, header, Some(&error));
                }
            }
        } else if let Some(to) = self.delegate(name) {
            ctx.node.send_any(&from, to, message);
        } else {
            ctx.node.undeliverable(
                Undeliverable::NoHandler,
                Header { from: &from, to: &ctx.upid, name },
                None,
            );
        }
        None
    }

    /// Dispatches a remote message. `held` counts it for backpressure until it is handled, also if it is
    /// forwarded. Returns the future of an async handler.
    pub(crate) fn wire<'a>(
        &'a self,
        process: &'a mut dyn Any,
        from: Upid,
        name: &str,
        body: Bytes,
        held: Option<BackpressureGuard>,
        ctx: &'a mut AnyContext,
    ) -> Option<Borrower<'a>> {
        if let Some(typed) = self.named(name) {
            ctx.upid.set_handler(typed.handler_name);
            match (typed.decode)(&body) {
                Ok(message) => {
                    ctx.held = held;
                    return typed.call(process, from, message, ctx);
                }
                Err(error) => {
                    let header = Header { from: &from, to: &ctx.upid, name };
                    ctx.node.undeliverable(Undeliverable::Undecodable, header, Some(&error.reason));
                }
            }
        } else if let Some(raw) = self.raw(name) {
            ctx.upid.set_handler(HandlerName::RAW);
            ctx.sender = Some(from.clone());
            raw(process, &from, name, body, ctx);
        } else if let Some(to) = self.delegate(name) {
            ctx.node.send_encoded(&from, to, name, body, held);
        } else {
            ctx.node.undeliverable(
                Undeliverable::NoHandler,
                Header { from: &from, to: &ctx.upid, name },
                None,
            );
        }
        None
    }

    #[cfg(feature = "http")]
    pub(crate) fn http(
        &self,
        process: &mut dyn Any,
        request: http::Request,
        route: &str,
        promise: Promise<http::Response>,
        ctx: &mut AnyContext,
    ) {
        match self.others.as_ref().and_then(|others| others.routes.get(route)) {
            Some(handler) => match handler(process, request, ctx) {
                http::Answer::Now(response) => promise.set(response),
                http::Answer::Later(future) => {
                    let job = ctx.job();
                    future.on_complete(move |response| {
                        promise.complete(response);
                        drop(job);
                    });
                }
            },
            None => promise.set(http::Response::new(http::StatusCode::NOT_FOUND)),
        }
    }
}
