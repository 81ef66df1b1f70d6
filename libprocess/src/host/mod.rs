//! The real host: threads with actix event loops that run processes. It implements the traits of
//! [`hosting`](crate::actor::hosting), as the simulation does.

pub(crate) mod environment;
mod inbox;
pub(crate) mod runtime;
mod spin;
mod watchdog;
pub(crate) mod worker;
