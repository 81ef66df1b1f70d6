//! At-least-once delivery of status updates: each is checkpointed, forwarded, and retried until acknowledged.

mod manager;
pub(crate) mod streams;
#[cfg(test)]
mod tests;

pub(crate) use self::manager::StatusUpdateManager;
pub(crate) use self::streams::TaskKey;
