//! The `Message` and `Ask` traits.

use std::any::Any;
use std::marker::PhantomData;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::codec;
use crate::codec::error::{DecodeError, EncodeError};
use crate::future::untyped::Value;

/// The maximum size of a message between nodes.
pub(crate) const MAX_BYTES: usize = 64 << 20;

/// A message: a type with a wire name and a codec. The codec is used only between nodes. On the same node the value
/// is moved.
///
/// Implement it with `#[derive(Serialize, Deserialize, Message)]`. See [the derive macro](macro@crate::Message) for
/// its attributes, and [`codec`] for the encoding. A message with `#[message(local)]` needs no serde, and cannot be sent to another node.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a message",
    label = "does not implement `libprocess::Message`",
    note = "add `#[derive(serde::Serialize, serde::Deserialize, libprocess::Message)]` to the type",
    note = "if it never leaves its node, write `#[derive(libprocess::Message)] #[message(local)]`, which needs no serde",
    note = "wrap a type of another crate in a struct, such as `struct Names(BTreeSet<String>);`",
    note = "messages are sent and received by value: write `Ping`, not `&Ping`"
)]
pub trait Message: Send + Sized + 'static {
    /// The wire name. It selects the handler of a message from another node.
    fn name() -> &'static str;

    /// Appends the encoded message to `out`.
    ///
    /// # Errors
    ///
    /// Fails if the value cannot be represented, such as a path that is not UTF-8. The message is then not sent.
    fn encode(&self, out: &mut Vec<u8>) -> Result<(), EncodeError>;

    /// Decodes a message from `body`.
    ///
    /// # Errors
    ///
    /// Fails if `body` is not a valid encoding of this message.
    fn decode(body: &[u8]) -> Result<Self, DecodeError>;
}

/// A message that expects a reply. See [`Context::ask`](crate::Context::ask).
#[diagnostic::on_unimplemented(
    message = "`{Self}` has no reply type",
    note = "add `#[message(reply = YourReply)]` below its `#[derive(Message)]`"
)]
pub trait Ask: Message {
    /// What the receiver replies with.
    type Reply: Send + 'static;

    /// How the reply travels. The derive macro takes the first of [`ReplyFormat`]'s constructors that fits.
    fn reply_format() -> ReplyFormat<Self::Reply>;
}

/// How a reply of the type `R` travels as a message.
pub struct ReplyFormat<R> {
    pub(crate) any: AnyReplyFormat,
    reply: PhantomData<fn(R) -> R>,
}

/// A [`ReplyFormat`] of any type.
#[derive(Clone, Copy)]
pub(crate) struct AnyReplyFormat {
    pub(crate) name: fn() -> &'static str,
    pub(crate) wrap: fn(Value) -> Box<dyn AnyMessage>,
    pub(crate) unwrap: Unwrap,
    pub(crate) decode: Decode,
}

/// Takes the reply out of a message. Returns the message if it has another type.
type Unwrap = fn(Box<dyn AnyMessage>) -> Result<Value, Box<dyn AnyMessage>>;

/// [`decode`] for one type.
pub(crate) type Decode = fn(&[u8]) -> Result<Box<dyn AnyMessage>, DecodeError>;

impl<R: Send + 'static> ReplyFormat<R> {
    /// For a reply that is itself a message. It keeps its wire name and its codec.
    pub fn message() -> ReplyFormat<R>
    where
        R: Message,
    {
        ReplyFormat::of::<R>(|reply| into_box::<R>(reply), |message| Ok(downcast::<R>(message)?))
    }

    /// For any other serializable type. It is encoded with the [`codec`].
    pub fn serde() -> ReplyFormat<R>
    where
        R: Serialize + DeserializeOwned,
    {
        ReplyFormat::of::<SerdeReply<R>>(
            |reply| Box::new(SerdeReply(*into_box::<R>(reply))),
            |message| Ok(Box::new(downcast::<SerdeReply<R>>(message)?.0)),
        )
    }

    /// For a reply that cannot leave its node.
    pub fn local() -> ReplyFormat<R> {
        ReplyFormat::of::<LocalReply<R>>(
            |reply| Box::new(LocalReply(*into_box::<R>(reply))),
            |message| Ok(Box::new(downcast::<LocalReply<R>>(message)?.0)),
        )
    }

    fn of<M: Message>(wrap: fn(Value) -> Box<dyn AnyMessage>, unwrap: Unwrap) -> ReplyFormat<R> {
        ReplyFormat {
            any: AnyReplyFormat { name: M::name, wrap, unwrap, decode: decode::<M> },
            reply: PhantomData,
        }
    }
}

fn into_box<R: 'static>(reply: Value) -> Box<R> {
    reply.downcast().unwrap_or_else(|_| unreachable!("a reply has the type of its format"))
}

/// Decodes a message of the type `M`.
pub(crate) fn decode<M: Message>(body: &[u8]) -> Result<Box<dyn AnyMessage>, DecodeError> {
    Ok(Box::new(M::decode(body)?))
}

/// Returns the message if it has another type.
#[inline]
pub(crate) fn downcast<M: Message>(message: Box<dyn AnyMessage>) -> Result<Box<M>, Box<dyn AnyMessage>> {
    if !(&*message as &dyn Any).is::<M>() {
        return Err(message);
    }
    Ok(into_box(message))
}

struct SerdeReply<R>(R);

impl<R: Serialize + DeserializeOwned + Send + 'static> Message for SerdeReply<R> {
    fn name() -> &'static str {
        "libprocess.Reply"
    }
    fn encode(&self, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        codec::encode(&self.0, out)
    }
    fn decode(body: &[u8]) -> Result<Self, DecodeError> {
        codec::decode(Self::name(), body).map(SerdeReply)
    }
}

struct LocalReply<R>(R);

impl<R: Send + 'static> Message for LocalReply<R> {
    fn name() -> &'static str {
        "libprocess.LocalReply"
    }
    fn encode(&self, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        codec::local::encode(self, out)
    }
    fn decode(body: &[u8]) -> Result<Self, DecodeError> {
        codec::local::decode(Self::name(), body)
    }
}

/// Standard types are messages, so that [`Context::reply`](crate::Context::reply) takes them.
macro_rules! standard_messages {
    ($($type:ty),*) => { $(
        impl Message for $type {
            fn name() -> &'static str {
                concat!("std::", stringify!($type))
            }
            fn encode(&self, out: &mut Vec<u8>) -> Result<(), EncodeError> {
                codec::encode(self, out)
            }
            fn decode(body: &[u8]) -> Result<Self, DecodeError> {
                codec::decode(Self::name(), body)
            }
        }
    )* };
}

standard_messages!((), bool, i32, i64, u32, u64, usize, f64, String);

/// All instances of a generic type share one wire name, so they serve as replies, but a process can install a handler for only one.
macro_rules! generic_messages {
    ($($type:ident<$($parameter:ident),*>),*) => { $(
        impl<$($parameter: Serialize + DeserializeOwned + Send + 'static),*> Message for $type<$($parameter),*> {
            fn name() -> &'static str {
                concat!("std::", stringify!($type))
            }
            fn encode(&self, out: &mut Vec<u8>) -> Result<(), EncodeError> {
                codec::encode(self, out)
            }
            fn decode(body: &[u8]) -> Result<Self, DecodeError> {
                codec::decode(Self::name(), body)
            }
        }
    )* };
}

generic_messages!(Option<T>, Result<T, E>, Vec<T>);

/// A message with its type erased.
pub(crate) trait AnyMessage: Any + Send {
    fn wire_name(&self) -> &'static str;
    fn encode_into(&self, out: &mut Vec<u8>) -> Result<(), EncodeError>;
}

impl<M: Message> AnyMessage for M {
    fn wire_name(&self) -> &'static str {
        M::name()
    }
    fn encode_into(&self, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        self.encode(out)
    }
}
