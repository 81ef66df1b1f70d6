//! A bounded set of addresses with expiry.

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::Address;

/// Maximum number of entries. Bounded because clients control the addresses.
const MAX_ADDRESSES: usize = 16 << 10;

/// A set of addresses, each with a time to live.
#[derive(Debug, Default)]
pub(crate) struct RecentAddresses(Mutex<HashMap<Address, Instant>>);

impl RecentAddresses {
    /// Adds an address, unless the set is full. Does not extend the TTL of an existing entry.
    pub(crate) fn add(&self, address: Address, ttl: Duration) {
        let mut all = self.0.lock();
        let now = Instant::now();
        if all.len() >= MAX_ADDRESSES {
            all.retain(|_, until| *until > now);
        }
        if all.get(&address).is_none_or(|until| *until <= now) && all.len() < MAX_ADDRESSES {
            all.insert(address, now + ttl);
        }
    }

    pub(crate) fn remove(&self, address: Address) {
        self.0.lock().remove(&address);
    }

    pub(crate) fn contains(&self, address: Address) -> bool {
        self.0.lock().get(&address).is_some_and(|until| *until > Instant::now())
    }
}
