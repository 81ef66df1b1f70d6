//! Leadership: tracks whether this node's master is the leader, and finds its entry in `--masters`.

mod announcer;
mod contender;
mod local;
mod own_address;
mod template;

pub use contender::{Contender, GetNodeVersion, ListFaults};
pub use local::{LeaderRequest, LocalMaster};
pub(crate) use template::MasterTemplate;
