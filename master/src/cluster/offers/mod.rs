//! Makes offers and inverse offers. Each offer is accepted, declined or rescinded exactly once.

mod claim;
mod gpus;
mod inverse;
mod offer;

#[cfg(test)]
pub(crate) use offer::OFFERS_MAX;
