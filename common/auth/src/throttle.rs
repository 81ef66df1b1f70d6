//! Slows down clients that guess secrets.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::{IpAddr, Ipv6Addr};
use std::time::Duration;

use libprocess::Time;
use parking_lot::Mutex;

/// How many wrong secrets of an account a machine may try at once. After that, it may try one in `INTERVAL`.
const AT_ONCE: u32 = 20;
const INTERVAL: Duration = Duration::from_secs(10);

/// The most counts that are kept. Only hundreds of machines together can have so many.
const MAX: usize = 1 << 16;

/// The wrong secrets that clients have tried.
#[derive(Debug, Default)]
pub(crate) struct Guesses(Mutex<BTreeMap<Key, Tried>>);

/// A machine, and an account. Accounts share 256 counts, so a machine that makes up names cannot fill the table.
type Key = (IpAddr, u8);

#[derive(Debug)]
struct Tried {
    /// When all its guesses are forgotten.
    until: Time,
    /// A digest of the last wrong secret. A program that repeats an old one does not guess.
    last: u64,
}

fn key(client: IpAddr, account: &str) -> Key {
    let network = match client.to_canonical() {
        // One client may have all addresses of such a network.
        IpAddr::V6(ip) => Ipv6Addr::from_bits(ip.to_bits() >> 64 << 64).into(),
        ip => ip,
    };
    (network, account.bytes().fold(0, |sum: u8, byte| sum.wrapping_mul(31).wrapping_add(byte)))
}

impl Guesses {
    /// Whether a client may try a secret of this account now. The error says how long it has to wait.
    pub(crate) fn admit(&self, client: IpAddr, account: &str, now: Time) -> Result<(), Duration> {
        let all = self.0.lock();
        let until = all.get(&key(client, account)).map_or(Time::EPOCH, |tried| tried.until);
        let wait = until.saturating_since(now).saturating_sub(INTERVAL * (AT_ONCE - 1));
        if wait.is_zero() { Ok(()) } else { Err(wait) }
    }

    /// Counts a wrong secret.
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
        let tried = all.entry(key(client, account)).or_insert(Tried { until: now, last: !last });
        if tried.last != last {
            *tried = Tried { until: tried.until.max(now) + INTERVAL, last };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_guesses_has_to_wait_and_nobody_else() {
        let guesses = Guesses::default();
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

        // A program with an old secret.
        let old = || guesses.count([10, 0, 0, 3].into(), "ci", b"old", now);
        (0..1_000).for_each(|_| old());
        assert_eq!(tries("10.0.0.3", "ci", now), 19);
    }
}
