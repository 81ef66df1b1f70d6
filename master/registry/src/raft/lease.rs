//! The lease of the leader: until when this master may act. Every thread can read it at any time.
//!
//! This is an exception to the rule that actors share no state. The master needs the lease at the moment
//! when it acts. A message to the registrar would wait behind other events, and its answer could be old after a pause of
//! the process. Only the registrar writes the lease. A reader that sees an old value sees an earlier end.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use libprocess::Time;

/// Whether this master may act as leader. Comes from [`Registrar::lease`](crate::registry::Registrar::lease).
#[derive(Debug, Clone)]
pub(crate) struct Lease {
    granted: Arc<Granted>,
    /// The term in which it is valid; `None` for every term.
    only: Option<u64>,
}

#[derive(Debug, Default)]
struct Granted {
    /// Nanoseconds of [`Time`]; 0 without a lease. Written after `term`, and read before it.
    until: AtomicU64,
    term: AtomicU64,
}

impl Lease {
    /// A lease that is valid in one term only. Another master may have led between two terms of this one.
    pub(crate) fn in_term(self, term: u64) -> Lease {
        Lease { only: Some(term), ..self }
    }

    /// Whether it is certain at `now`, by this node's clock, that no other master has been elected.
    pub(crate) fn holds(&self, now: Time) -> bool {
        now < self.until() && self.only.is_none_or(|term| term == self.granted.term.load(Ordering::Acquire))
    }

    /// The epoch when this master does not lead; the end of time when it leads alone.
    pub(crate) fn until(&self) -> Time {
        Time::from_nanos(self.granted.until.load(Ordering::Acquire))
    }
}

/// Writes the lease. Dropping it ends the lease.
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

    /// `until` is the end of the lease in `term`; `None` ends the lease.
    pub(crate) fn set(&mut self, term: u64, until: Option<Time>) {
        let granted = &self.lease.granted;
        if granted.term.load(Ordering::Relaxed) != term {
            // So no reader combines the end of one term's lease with another term.
            granted.until.store(0, Ordering::Release);
            granted.term.store(term, Ordering::Release);
        }
        granted.until.store(until.unwrap_or_default().as_nanos(), Ordering::Release);
    }

    pub(crate) fn end(&mut self) {
        self.lease.granted.until.store(0, Ordering::Release);
    }
}

impl Drop for LeaseWriter {
    fn drop(&mut self) {
        self.end();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_ends_by_the_clock_and_with_its_writer() {
        let mut grant = LeaseWriter::new();
        let lease = grant.lease();
        assert!(!lease.holds(Time::EPOCH));
        grant.set(1, Some(Time::from_nanos(10)));
        assert!(lease.holds(Time::from_nanos(9)) && !lease.holds(Time::from_nanos(10)));
        drop(grant);
        assert!(!lease.holds(Time::EPOCH));
    }

    #[test]
    fn a_lease_for_one_term_is_invalid_in_the_next() {
        let mut grant = LeaseWriter::new();
        let (any, first) = (grant.lease(), grant.lease().in_term(1));
        grant.set(1, Some(Time::from_nanos(10)));
        assert!(any.holds(Time::EPOCH) && first.holds(Time::EPOCH));
        grant.set(3, Some(Time::from_nanos(20)));
        assert!(any.holds(Time::from_nanos(15)) && !first.holds(Time::EPOCH));
    }
}
