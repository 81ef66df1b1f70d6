//! The handler tables of a process: which function handles which event.

use std::any::TypeId;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::hash::{BuildHasherDefault, Hasher};
use std::marker::PhantomData;

use bytes::Bytes;

use super::activity::HandlerId;
use super::context::Context;
use super::peer::Peer;
use super::process::Process;
use super::undeliverable::Header;
use super::upid::Upid;
use crate::base::reason::Undeliverable;
use crate::codec::error::DecodeError;
#[cfg(feature = "http")]
use crate::future::Promise;
#[cfg(feature = "http")]
use crate::http;
use crate::message::{AnyMessage, Message};
use crate::net::unhandled::BackpressureGuard;

/// A handler with an erased message type.
trait Installed<P: Process>: Send {
    fn typed(&self, process: &mut P, from: Upid, message: Box<dyn AnyMessage>, ctx: &mut Context<P>);
    fn wire(&self, process: &mut P, from: Upid, body: &[u8], ctx: &mut Context<P>)
    -> Result<(), DecodeError>;
}

struct Typed<F, M>(F, PhantomData<fn(M)>);

impl<F, M> Typed<F, M> {
    #[inline]
    fn call<P: Process>(&self, process: &mut P, from: Upid, message: M, ctx: &mut Context<P>)
    where
        F: Fn(&mut P, M, &mut Context<P>),
    {
        ctx.sender = Some(from);
        self.0(process, message, ctx);
        ctx.sender = None;
    }
}

impl<P: Process, M: Message, F: Fn(&mut P, M, &mut Context<P>) + Send> Installed<P> for Typed<F, M> {
    fn typed(&self, process: &mut P, from: Upid, message: Box<dyn AnyMessage>, ctx: &mut Context<P>) {
        if let Ok(message) = message.into_any().downcast::<M>() {
            self.call(process, from, *message, ctx);
        }
    }

    fn wire(
        &self,
        process: &mut P,
        from: Upid,
        body: &[u8],
        ctx: &mut Context<P>,
    ) -> Result<(), DecodeError> {
        self.call(process, from, M::decode(body)?, ctx);
        Ok(())
    }
}

type Raw<P> = Box<dyn Fn(&mut P, &Upid, &str, Bytes, &mut Context<P>) + Send>;
#[cfg(feature = "http")]
type Route<P> = Box<dyn Fn(&mut P, http::Request, &mut Context<P>) -> http::Answer + Send>;

/// A pending handler registration, applied when the current handler returns.
pub(crate) enum Registration<P: Process> {
    Typed {
        kind: TypeId,
        name: &'static str,
        type_name: &'static str,
        handler: AnyHandler<P>,
    },
    Raw {
        name: String,
        handler: Raw<P>,
    },
    Fallback(Raw<P>),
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
        handler: Route<P>,
    },
}

pub(crate) struct AnyHandler<P: Process>(Box<dyn Installed<P>>);

impl<P: Process> Registration<P> {
    /// Returns the wire name of the message that this handles.
    pub(crate) fn name(&self) -> Option<String> {
        match self {
            Registration::Typed { name, .. } => Some((*name).to_owned()),
            Registration::Raw { name, .. } | Registration::Delegate { name, .. } => Some(name.clone()),
            _ => None,
        }
    }

    pub(crate) fn typed<M: Message>(
        handler: impl Fn(&mut P, M, &mut Context<P>) + Send + 'static,
    ) -> Registration<P> {
        Registration::Typed {
            kind: TypeId::of::<M>(),
            name: M::name(),
            type_name: std::any::type_name::<M>(),
            handler: AnyHandler(Box::new(Typed(handler, PhantomData))),
        }
    }
}

/// Uses a `TypeId` as its own hash, because it already is one.
#[derive(Default)]
struct TypeIdHasher(u64);

impl Hasher for TypeIdHasher {
    fn finish(&self) -> u64 {
        self.0
    }
    fn write(&mut self, bytes: &[u8]) {
        for &byte in bytes {
            self.0 = self.0.rotate_left(8) ^ u64::from(byte);
        }
    }
    fn write_u64(&mut self, value: u64) {
        self.0 = value;
    }
}

/// The handler tables of a process. For a wire name, typed handlers come first, then raw ones, then delegates, then the fallback.
pub(crate) struct Handlers<P: Process> {
    typed: HashMap<TypeId, usize, BuildHasherDefault<TypeIdHasher>>,
    named: BTreeMap<&'static str, usize>,
    handlers: Vec<(HandlerId, Box<dyn Installed<P>>)>,
    /// Boxed, because most processes have none of these and there may be many processes.
    others: Option<Box<Others<P>>>,
}

struct Others<P: Process> {
    raw: HashMap<String, Raw<P>>,
    delegates: HashMap<String, Upid>,
    fallback: Option<Raw<P>>,
    /// By wire name, who may send a message apart from trusted peers.
    open: HashMap<String, &'static [Peer]>,
    #[cfg(feature = "http")]
    routes: HashMap<String, Route<P>>,
}

impl<P: Process> Default for Others<P> {
    fn default() -> Self {
        Others {
            raw: HashMap::default(),
            delegates: HashMap::default(),
            fallback: None,
            open: HashMap::default(),
            #[cfg(feature = "http")]
            routes: HashMap::default(),
        }
    }
}

impl<P: Process> Default for Handlers<P> {
    fn default() -> Self {
        Handlers { typed: HashMap::default(), named: BTreeMap::new(), handlers: Vec::new(), others: None }
    }
}

impl<P: Process> Handlers<P> {
    /// # Panics
    ///
    /// Panics if two types have the same wire name, because a remote message could then reach the wrong handler.
    pub(crate) fn extend(&mut self, additions: Vec<Registration<P>>) {
        for addition in additions {
            match addition {
                Registration::Typed { kind, name, type_name, handler } => {
                    let index = *self.typed.entry(kind).or_insert(self.handlers.len());
                    match self.handlers.get_mut(index) {
                        Some((_, installed)) => *installed = handler.0,
                        None => self.handlers.push((HandlerId::of_message(name), handler.0)),
                    }
                    if self.named.insert(name, index).is_some_and(|before| before != index) {
                        name_collision(std::any::type_name::<P>(), type_name, name);
                    }
                }
                Registration::Raw { name, handler } => {
                    self.others.get_or_insert_default().raw.insert(name, handler);
                }
                Registration::Fallback(handler) => {
                    self.others.get_or_insert_default().fallback = Some(handler)
                }
                Registration::Open { name, peers } => {
                    self.others.get_or_insert_default().open.insert(name, peers);
                }
                Registration::Delegate { name, to } => {
                    self.others.get_or_insert_default().delegates.insert(name, to);
                }
                #[cfg(feature = "http")]
                Registration::Route { path, handler } => {
                    self.others.get_or_insert_default().routes.insert(path, handler);
                }
            }
        }
    }

    /// The wire names of all messages that are handled or forwarded, sorted.
    pub(crate) fn names(&self) -> Vec<String> {
        let others = self.others.iter().flat_map(|others| others.raw.keys().chain(others.delegates.keys()));
        let names: BTreeSet<String> =
            self.named.keys().map(|&name| name.to_owned()).chain(others.cloned()).collect();
        names.into_iter().collect()
    }

    #[inline]
    pub(crate) fn is_open_to(&self, peer: Peer, name: &str) -> bool {
        let declared = || self.others.as_ref()?.open.get(name);
        peer == Peer::Trusted || declared().is_some_and(|peers| peers.contains(&peer))
    }

    fn raw(&self, name: &str) -> Option<&Raw<P>> {
        let others = self.others.as_ref()?;
        others
            .raw
            .get(name)
            .or_else(|| others.fallback.as_ref().filter(|_| !others.delegates.contains_key(name)))
    }

    fn delegate(&self, name: &str) -> Option<&Upid> {
        self.others.as_ref()?.delegates.get(name)
    }

    pub(crate) fn message(
        &self,
        process: &mut P,
        from: Upid,
        message: Box<dyn AnyMessage>,
        ctx: &mut Context<P>,
    ) {
        // `as_ref` is needed, because the box itself also has a type id.
        let kind = message.as_ref().type_id();
        if let Some(&index) = self.typed.get(&kind) {
            let (id, handler) = &self.handlers[index];
            ctx.upid().set_handler(*id);
            return handler.typed(process, from, message, ctx);
        }
        let name = message.wire_name();
        if self.named.contains_key(name) || self.raw(name).is_some() {
            // A raw handler, or another version of the message. It gets what it would get from another node.
            let mut body = Vec::new();
            match message.encode_into(&mut body) {
                Ok(()) => self.wire(process, from, name, body.into(), None, ctx),
                Err(error) => {
                    let header = Header { from: &from, to: ctx.upid(), name };
                    ctx.node().undeliverable(Undeliverable::Unencodable, header, Some(&error));
                }
            }
        } else if let Some(to) = self.delegate(name) {
            ctx.node().send_any(&from, to, message);
        } else {
            ctx.node().undeliverable(
                Undeliverable::NoHandler,
                Header { from: &from, to: ctx.upid(), name },
                None,
            );
        }
    }

    /// Dispatches a remote message. `held` counts it for backpressure until it is handled, also if it is
    /// forwarded.
    pub(crate) fn wire(
        &self,
        process: &mut P,
        from: Upid,
        name: &str,
        body: Bytes,
        held: Option<BackpressureGuard>,
        ctx: &mut Context<P>,
    ) {
        if let Some(&index) = self.named.get(name) {
            ctx.held = held;
            self.decoded(index, process, from, name, &body, ctx);
            ctx.held = None;
        } else if let Some(raw) = self.raw(name) {
            ctx.upid().set_handler(HandlerId::RAW);
            ctx.sender = Some(from.clone());
            raw(process, &from, name, body, ctx);
            ctx.sender = None;
        } else if let Some(to) = self.delegate(name) {
            ctx.node().send_encoded(&from, to, name, body, held);
        } else {
            ctx.node().undeliverable(
                Undeliverable::NoHandler,
                Header { from: &from, to: ctx.upid(), name },
                None,
            );
        }
    }

    fn decoded(
        &self,
        index: usize,
        process: &mut P,
        from: Upid,
        name: &str,
        body: &[u8],
        ctx: &mut Context<P>,
    ) {
        let (id, handler) = &self.handlers[index];
        ctx.upid().set_handler(*id);
        if let Err(error) = handler.wire(process, from.clone(), body, ctx) {
            let header = Header { from: &from, to: ctx.upid(), name };
            ctx.node().undeliverable(Undeliverable::Undecodable, header, Some(&error.reason));
        }
    }

    #[cfg(feature = "http")]
    pub(crate) fn http(
        &self,
        process: &mut P,
        request: http::Request,
        route: &str,
        promise: Promise<http::Response>,
        ctx: &mut Context<P>,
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

#[cold]
fn name_collision(process: &str, message: &str, name: &str) -> ! {
    panic!(
        "`{process}` cannot install a handler for `{message}`, because it already handles another type with the \
         wire name `{name}`; give one of them another name with `#[message(name = \"…\")]`"
    )
}
