//! Pluggable share computation. Roles and frameworks with the smallest share are served first.

use std::fmt;
use std::sync::Arc;

/// A replacement for DRF's dominant share, which is the largest fraction of any resource.
///
/// The allocator calls it for each role, and for each framework within a role, whenever the allocation
/// changes, so it must be fast. Weights are applied to the result.
pub trait Fairness: Send + Sync + 'static {
    /// Returns the share of a role or framework. `parts` yields each resource's name and the fraction of the
    /// cluster total held, from 0 to 1.
    fn share(&self, parts: &mut dyn Iterator<Item = (&str, f64)>) -> f64;
}

/// A custom `Fairness` implementation supplied by the embedding program.
#[derive(Clone)]
pub struct Measure(pub Arc<dyn Fairness>);

impl fmt::Debug for Measure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("custom")
    }
}
