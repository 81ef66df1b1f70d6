//! A minimal ZooKeeper client for leader detection. Apache Mesos masters register in ZooKeeper, and this
//! project's masters can too.
//!
//! Leader election and the registry do not depend on it. Only a few request types are needed, so this is less
//! code than a client library would add.

mod address;
mod members;
mod session;
mod watch;
mod wire;

pub use address::{Address, InvalidAddress};
pub use members::{Member, MemberError, members};
pub use session::{Error, Session};
pub use watch::LeaderError;
pub(crate) use watch::Watch;
