//! What the expansions of this crate's macros call. It is not part of the API.
//!
//! A macro sees no types. It leaves a choice to method resolution, which prefers an inherent method whose bounds hold to the method of
//! a trait.

use std::marker::PhantomData;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::actor::context::Context;
use crate::actor::process::Process;
use crate::actor::reply::IntoReply;
use crate::base::outcome::IntoResult;
use crate::message::{Ask, Message, ReplyFormat};

/// Chooses the format of a reply.
pub struct ReplyOf<R>(pub PhantomData<R>);

impl<R: Message> ReplyOf<R> {
    pub fn portable(self) -> ReplyFormat<R> {
        ReplyFormat::message()
    }

    pub fn local(self) -> ReplyFormat<R> {
        ReplyFormat::message()
    }
}

pub trait NoMessage<R: Send + 'static>: Sized {
    fn portable(self) -> ReplyFormat<R>
    where
        R: Serializable,
    {
        R::reply_format()
    }

    fn local(self) -> ReplyFormat<R> {
        ReplyFormat::local()
    }
}

impl<R: Send + 'static> NoMessage<R> for ReplyOf<R> {}

#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be serialized, so it cannot travel between nodes",
    note = "add `#[derive(serde::Serialize, serde::Deserialize)]` to the type",
    note = "if the message never leaves its node, add `#[message(local)]` to it: then neither it nor its reply needs serde"
)]
pub trait Serializable: Sized {
    fn reply_format() -> ReplyFormat<Self>;
    fn encode(&self, out: &mut Vec<u8>) -> Result<(), crate::EncodeError>;
    fn decode(name: &str, body: &[u8]) -> Result<Self, crate::DecodeError>;
}

#[diagnostic::do_not_recommend]
impl<T: Serialize + DeserializeOwned + Send + 'static> Serializable for T {
    fn reply_format() -> ReplyFormat<T> {
        ReplyFormat::serde()
    }

    fn encode(&self, out: &mut Vec<u8>) -> Result<(), crate::EncodeError> {
        crate::codec::encode(self, out)
    }

    fn decode(name: &str, body: &[u8]) -> Result<T, crate::DecodeError> {
        crate::codec::decode(name, body)
    }
}

/// Makes the compiler say what a handler's parameter lacks.
pub fn require_message<M: Message>() {}

/// Chooses how to install a handler: that of a request replies with what it returns.
pub struct HandlerOf<M>(pub PhantomData<M>);

impl<M: Ask> HandlerOf<M> {
    pub fn install<P: Process, R: IntoReply<M::Reply>>(
        self,
        ctx: &mut Context<P>,
        handler: impl Fn(&mut P, M, &mut Context<P>) -> R + Send + 'static,
    ) {
        ctx.install_ask(handler);
    }

    pub fn install_async<P: Process, R: IntoReply<M::Reply>>(
        self,
        ctx: &mut Context<P>,
        handler: impl AsyncFn(&mut P, M, &mut Context<P>) -> R + Send + 'static,
    ) {
        ctx.install_ask_async(handler);
    }
}

pub trait NoRequest<M: Message>: Sized {
    fn install<P: Process, R: IntoResult<()>>(
        self,
        ctx: &mut Context<P>,
        handler: impl Fn(&mut P, M, &mut Context<P>) -> R + Send + 'static,
    ) {
        ctx.install(move |process, message, ctx| {
            if let Err(error) = handler(process, message, ctx).into_result() {
                ctx.fail(crate::base::outcome::with_causes(&error));
            }
        });
    }

    fn install_async<P: Process, R: IntoResult<()>>(
        self,
        ctx: &mut Context<P>,
        handler: impl AsyncFn(&mut P, M, &mut Context<P>) -> R + Send + 'static,
    ) {
        ctx.install_async(handler);
    }
}

impl<M: Message> NoRequest<M> for HandlerOf<M> {}
