//! The `Message` and `Ask` traits.

use std::any::Any;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::codec;
use crate::codec::error::{DecodeError, EncodeError};

/// The maximum size of a message between nodes.
pub(crate) const MAX_BYTES: usize = 64 << 20;

/// A message: a type with a wire name and a codec. The codec is used only between nodes. On the same node the value
/// is moved.
///
/// Implement it with `#[derive(Serialize, Deserialize, Message)]`. See [the derive macro](macro@crate::Message) for
/// its attributes, and [`codec`] for the encoding.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a message",
    label = "does not implement `libprocess::Message`",
    note = "add `#[derive(serde::Serialize, serde::Deserialize, libprocess::Message)]` to the type",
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
    /// The message that the receiver replies with.
    type Reply: Message;
}

/// Standard types are messages, so that a simple reply needs no type of its own.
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
    fn into_any(self: Box<Self>) -> Box<dyn Any + Send>;
}

impl<M: Message> AnyMessage for M {
    fn wire_name(&self) -> &'static str {
        M::name()
    }
    fn encode_into(&self, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        self.encode(out)
    }
    fn into_any(self: Box<Self>) -> Box<dyn Any + Send> {
        self
    }
}
