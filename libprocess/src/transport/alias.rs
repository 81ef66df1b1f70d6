//! Aliases: addresses for clients that cannot be called back, because they are behind NAT or a firewall.
//!
//! The address that such a client announces is neither verifiable nor unique, so the server ignores it. The client sends a
//! secret key, and the server derives the alias from that key. A client that reconnects gets the same alias, and no other
//! node can get it. Each server receives a different key, so no server can impersonate the client at another server.

use std::hash::{BuildHasher, RandomState};
use std::net::Ipv6Addr;

use crate::net::{ALIAS_PREFIX, Address};

/// Derives keys and aliases with SipHash, a pseudorandom function, under a random secret of this node.
#[derive(Default)]
pub(super) struct Aliases(RandomState);

impl Aliases {
    /// Returns the key that this node sends to `server`.
    pub(super) fn key_for(&self, server: Address) -> String {
        let [high, low] = ["high", "low"].map(|half| self.0.hash_one((half, server)));
        format!("{high:016x}{low:016x}")
    }

    /// Returns the alias of the client that sent `key`.
    pub(super) fn alias_of(&self, key: &str) -> Address {
        let bits = (u128::from(ALIAS_PREFIX) << 64) | u128::from(self.0.hash_one(("alias", key)));
        Address::new(Ipv6Addr::from_bits(bits).into(), 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_alias_is_stable_and_needs_the_key_for_that_server() {
        let [server, client, other_client]: [Aliases; 3] = Default::default();
        let alias = |client: &Aliases, to: &str| server.alias_of(&client.key_for(to.parse().unwrap()));
        let first = alias(&client, "10.0.0.1:5050");
        assert!(crate::net::is_alias(first));
        assert_eq!(first, alias(&client, "10.0.0.1:5050"));
        assert_ne!(first, alias(&client, "10.0.0.2:5050"));
        assert_ne!(first, alias(&other_client, "10.0.0.1:5050"));
    }
}
