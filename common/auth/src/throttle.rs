//! Throttles failed logins to slow down brute-force attacks.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::{IpAddr, Ipv6Addr};
use std::time::Duration;

use libprocess::Time;
use parking_lot::Mutex;

/// Failed attempts allowed in a burst, per host and account. After that, one attempt is allowed per
/// `INTERVAL`.
const BURST: u32 = 20;
const INTERVAL: Duration = Duration::from_secs(10);

/// Maximum number of table entries. Reaching it takes hundreds of hosts.
const MAX: usize = 1 << 16;

/// Tracks failed logins per host and account.
#[derive(Debug, Default)]
pub(crate) struct LoginThrottle(Mutex<BTreeMap<Key, Failures>>);

/// A host and an account bucket. Accounts hash into 256 buckets, so one host cannot fill the table with
/// made-up names.
type Key = (IpAddr, u8);

#[derive(Debug)]
struct Failures {
    /// When all recorded failures have expired.
    until: Time,
    /// Hash of the last wrong secret. A client that retries the same stale secret is counted only once.
    last: u64,
}

fn key(client: IpAddr, account: &str) -> Key {
    let network = match client.to_canonical() {
        // One client may control a whole IPv6 /64.
        IpAddr::V6(ip) => Ipv6Addr::from_bits(ip.to_bits() >> 64 << 64).into(),
        ip => ip,
    };
    (network, account.bytes().fold(0, |sum: u8, byte| sum.wrapping_mul(31).wrapping_add(byte)))
}

impl LoginThrottle {
    /// Checks whether `client` may attempt a login to `account` now. The error is the time to wait.
    pub(crate) fn admit(&self, client: IpAddr, account: &str, now: Time) -> Result<(), Duration> {
        let all = self.0.lock();
        let until = all.get(&key(client, account)).map_or(Time::EPOCH, |tried| tried.until);
        let wait = until.saturating_since(now).saturating_sub(INTERVAL * (BURST - 1));
        if wait.is_zero() { Ok(()) } else { Err(wait) }
    }

    /// Records a failed attempt.
    pub(crate) fn count(&self, client: IpAddr, account: &str, secret: &[u8], now: Time) {
        let mut digest = DefaultHasher::new();
        secret.hash(&mut digest);
        let last = digest.finish();
        let mut all = self.0.lock();
        if all.len() >= MAX {
            all.retain(|_, tried| tried.until > now);
            if all.len() > MAX / 2 {
                all.clear();
            }
        }
        let tried = all.entry(key(client, account)).or_insert(Failures { until: now, last: !last });
        if tried.last != last {
            *tried = Failures { until: tried.until.max(now) + INTERVAL, last };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_failing_client_is_throttled() {
        let guesses = LoginThrottle::default();
        let now = Time::from_secs_f64(1e9);
        let tries = |client: &str, account: &str, now: Time| {
            let client = client.parse().unwrap();
            let tried = |n: &u32| {
                let admitted = guesses.admit(client, account, now).is_ok();
                if admitted {
                    guesses.count(client, account, &n.to_be_bytes(), now);
                }
                admitted
            };
            (0..100).take_while(tried).count()
        };
        assert_eq!(tries("10.0.0.1", "alice", now), 20);
        assert_eq!(guesses.admit([10, 0, 0, 1].into(), "alice", now), Err(INTERVAL));
        assert_eq!(tries("::ffff:10.0.0.1", "alice", now + INTERVAL), 1);
        assert_eq!((tries("10.0.0.1", "bob", now), tries("10.0.0.2", "alice", now)), (20, 20));
        assert_eq!((tries("2001:db8::1", "alice", now), tries("2001:db8::2", "alice", now)), (20, 0));

        // A client that retries a stale secret.
        let old = || guesses.count([10, 0, 0, 3].into(), "ci", b"old", now);
        (0..1_000).for_each(|_| old());
        assert_eq!(tries("10.0.0.3", "ci", now), 19);
    }
}
