//! Leadership: tracks whether this node's master is the leader, and finds its entry in `--masters`.

mod announcer;
mod contender;
mod own_address;
mod template;

pub use contender::Contender;
pub(crate) use template::MasterTemplate;
