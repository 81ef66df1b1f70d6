//! The handles of a node, and the builder that wires it to the real host, the transport, the server and the built-in processes.

mod actix_bridge;
mod builder;
#[cfg(feature = "http")]
mod env;
mod handle;
mod reference;

pub use actix_bridge::ActixBridge;
pub use builder::{NodeBuilder, StartError};
pub use handle::{ClockHandle, Node};
pub use reference::NodeRef;
