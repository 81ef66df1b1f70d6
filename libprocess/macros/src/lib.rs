//! The macros of libprocess.

mod handlers;
mod message;

use proc_macro::TokenStream;
use syn::{DeriveInput, ItemImpl, parse_macro_input};

/// Implements `libprocess::Message` for a type that is `Serialize` and `Deserialize`.
///
/// | `#[message(…)]` | meaning | default |
/// | --- | --- | --- |
/// | `name = "shop.Order"` | The wire name. Set it if the type may be moved or renamed while older nodes run, or if each program defines the type itself. | the type's path, such as `shop::orders::Order` |
/// | `reply = Type` | Also implements `Ask`. The reply is any type that is `Serialize` and `Deserialize`. | |
/// | `local` | The message never leaves its node. Neither it nor its reply needs serde, so they can hold a `TcpStream` or an `io::Error`. | |
/// | `codec = path` | A module with the functions `encode` and `decode`, such as `libprocess::codec::bincode`. | `libprocess::codec` |
/// | `crate = path` | The path of libprocess, if another crate re-exports it. Not needed after `use other::libprocess;`. | `libprocess` |
#[proc_macro_derive(Message, attributes(message))]
pub fn derive_message(input: TokenStream) -> TokenStream {
    let input = parse_macro_input!(input as DeriveInput);
    message::expand(&input).unwrap_or_else(syn::Error::into_compile_error).into()
}

/// Lets an `impl Process` declare its handlers. Each method with `#[handler]` is installed for the message in its signature, and an
/// `Addr` of the process accepts that message.
///
/// A handler is `fn name(&mut self, message: M, ctx: &mut Context<Self>)`, with or without `async`. It can leave `ctx` out. The handler
/// of a request returns the reply, and any handler can return a `HandlerResult` to use `?`. The handlers become ordinary methods of the
/// type, and are installed before the rest of `initialize` runs.
#[proc_macro_attribute]
pub fn handlers(arguments: TokenStream, item: TokenStream) -> TokenStream {
    parse_macro_input!(arguments as syn::parse::Nothing);
    handlers::expand(parse_macro_input!(item as ItemImpl))
        .unwrap_or_else(syn::Error::into_compile_error)
        .into()
}
