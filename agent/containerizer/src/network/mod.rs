//! The networks of containers, and the data plane for the addresses of services.
//!
//! - `cni/`: `network/cni`, with the built-in bridge.
//! - `slirp.rs` and `stack/`: the same for an agent without root.

pub mod cni;
pub mod dns;
mod links;
mod netlink;
pub(crate) mod slirp;
pub(crate) mod stack;
