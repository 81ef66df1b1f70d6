//! Allocation policies: who is offered resources first. The two built-in ones are the modules of Hindman et al., "Mesos: A Platform
//! for Fine-Grained Resource Sharing in the Data Center" (NSDI 2011), section 3.3.
//!
//! Only the `Policy` orders roles and frameworks. Quotas and filters hold under every policy.

use std::cmp::Ordering;
use std::fmt;
use std::sync::Arc;

use crate::amounts::{Amounts, Pool};

/// Ranks the roles that have the same parent, and the frameworks of one role. Resources are offered in that order, and what one
/// declines goes to the next. Quota guarantees are served before all others, and limits and filters always apply.
///
/// The allocator calls it whenever the allocation, the weight or the priority of a claimant changes, and keeps the result. It
/// must therefore be fast, and depend on nothing but its argument.
pub trait Policy: Send + Sync + 'static {
    /// Returns the claimant's rank among its siblings.
    fn rank(&self, claimant: &Claimant<'_>) -> Rank;
}

/// A position in the order of offers. Equal ranks take turns.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Rank {
    /// The highest is first.
    pub priority: i32,
    /// Among equal priorities, the smallest is first.
    pub share: f64,
}

impl Rank {
    pub(crate) fn order(self, other: Rank) -> Ordering {
        other.priority.cmp(&self.priority).then(self.share.total_cmp(&other.share))
    }
}

/// A role with its descendants, or a framework within one role.
pub struct Claimant<'a> {
    /// The role's whole path, such as `eng/ml`.
    pub role: &'a str,
    /// The framework's ID, or `None` for the role itself.
    pub framework: Option<&'a str>,
    /// The weight that an operator has given the role. It is 1 by default, and for a framework.
    pub weight: f64,
    /// The priority that an operator has given the role. It is 0 by default, and for a framework.
    pub priority: i32,
    pub(crate) held: &'a Amounts,
    pub(crate) pool: &'a Pool,
}

impl Claimant<'_> {
    /// Yields the name of each resource that it uses or was offered, and its fraction of the cluster's total, from 0 to 1.
    pub fn shares(&self) -> impl Iterator<Item = (&str, f64)> {
        self.pool.fractions(self.held).map(|(id, fraction)| (self.pool.name_of(id), fraction))
    }

    /// Returns the largest of its [`shares`](Self::shares).
    pub fn dominant_share(&self) -> f64 {
        self.pool.share(self.held)
    }
}

/// Weighted dominant resource fairness (Ghodsi et al., NSDI 2011). It ignores priorities.
#[derive(Clone, Copy, Debug)]
pub struct FairSharing;

impl Policy for FairSharing {
    fn rank(&self, claimant: &Claimant<'_>) -> Rank {
        Rank { priority: 0, share: claimant.dominant_share() / claimant.weight }
    }
}

/// The highest priority first, and [`FairSharing`] among equal priorities. This is the default.
#[derive(Clone, Copy, Debug)]
pub struct StrictPriority;

impl Policy for StrictPriority {
    fn rank(&self, claimant: &Claimant<'_>) -> Rank {
        Rank { priority: claimant.priority, ..FairSharing.rank(claimant) }
    }
}

/// A [`Policy`] in [`Options`](crate::Options).
#[derive(Clone)]
pub struct SharedPolicy(pub Arc<dyn Policy>);

impl fmt::Debug for SharedPolicy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Policy")
    }
}
