//! The leader lease: the time until which this master may act as leader. Any thread can read it without
//! locking.
//!
//! This is an exception to the rule that actors share no state. The master needs the lease at the moment it
//! acts. A message to the registrar would queue behind other events, and the reply could be stale after a
//! process pause. Only the registrar writes the lease, and a stale read can only yield an earlier expiry.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use libprocess::Time;

/// A read handle to the leader lease, obtained from [`Registrar::lease`](crate::Registrar::lease).
#[derive(Debug, Clone)]
pub struct Lease {
    granted: Arc<LeaseState>,
    /// The only term in which this handle is valid, or `None` for any term.
    only: Option<u64>,
}

#[derive(Debug, Default)]
struct LeaseState {
    /// The expiry as nanoseconds of [`Time`], or 0 without a lease. Written after `term`, and read before it.
    until: AtomicU64,
    term: AtomicU64,
}

impl Lease {
    /// Restricts the lease to one term. Another master may have been leader between two terms of this master.
    pub fn in_term(self, term: u64) -> Lease {
        Lease { only: Some(term), ..self }
    }

    /// Whether the lease is valid at `now` by this node's clock, which guarantees that no other master has
    /// been elected.
    pub fn holds(&self, now: Time) -> bool {
        now < self.until() && self.only.is_none_or(|term| term == self.granted.term.load(Ordering::Acquire))
    }

    /// The expiry: the epoch if this master is not the leader, and the maximum time if it is the only voter.
    pub(crate) fn until(&self) -> Time {
        Time::from_nanos(self.granted.until.load(Ordering::Acquire))
    }
}

/// The write handle to the lease. Dropping it revokes the lease.
#[derive(Debug)]
pub(crate) struct LeaseWriter {
    lease: Lease,
}

impl LeaseWriter {
    pub(crate) fn new() -> LeaseWriter {
        LeaseWriter { lease: Lease { granted: Arc::default(), only: None } }
    }

    pub(crate) fn lease(&self) -> Lease {
        self.lease.clone()
    }

    /// Sets the expiry of the lease in `term`. `None` revokes the lease.
    pub(crate) fn set(&mut self, term: u64, until: Option<Time>) {
        let granted = &self.lease.granted;
        if granted.term.load(Ordering::Relaxed) != term {
            // Clear the expiry first, so that no reader pairs one term's expiry with another term.
            granted.until.store(0, Ordering::Release);
            granted.term.store(term, Ordering::Release);
        }
        granted.until.store(until.unwrap_or_default().as_nanos(), Ordering::Release);
    }

    pub(crate) fn revoke(&mut self) {
        self.lease.granted.until.store(0, Ordering::Release);
    }
}

impl Drop for LeaseWriter {
    fn drop(&mut self) {
        self.revoke();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_expires_and_is_revoked_with_its_writer() {
        let mut grant = LeaseWriter::new();
        let lease = grant.lease();
        assert!(!lease.holds(Time::EPOCH));
        grant.set(1, Some(Time::from_nanos(10)));
        assert!(lease.holds(Time::from_nanos(9)));
        assert!(!lease.holds(Time::from_nanos(10)));
        drop(grant);
        assert!(!lease.holds(Time::EPOCH));
    }

    #[test]
    fn a_lease_for_one_term_is_invalid_in_the_next() {
        let mut grant = LeaseWriter::new();
        let (any, first) = (grant.lease(), grant.lease().in_term(1));
        grant.set(1, Some(Time::from_nanos(10)));
        assert!(any.holds(Time::EPOCH));
        assert!(first.holds(Time::EPOCH));
        grant.set(3, Some(Time::from_nanos(20)));
        assert!(any.holds(Time::from_nanos(15)));
        assert!(!first.holds(Time::EPOCH));
    }
}
