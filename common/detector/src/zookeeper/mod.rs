//! ZooKeeper, as far as it tells who leads: masters of Apache Mesos announce themselves there, and so can ours.
//!
//! The election and the registry never need it. The protocol is small, and only a few of its requests are used, so this
//! is less code than a client library would bring.

mod address;
mod members;
mod session;
mod watch;
mod wire;

pub use address::{Address, InvalidAddress};
pub use members::{Member, members};
pub use session::{Error, Session};
pub(crate) use watch::Watch;
