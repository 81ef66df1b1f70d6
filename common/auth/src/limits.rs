//! How many requests and messages each principal may send, in the format of Mesos's `--rate_limits`.

use std::collections::BTreeMap;
use std::time::Duration;

use api::v1::RateLimits;
use libprocess::{Time, quoted};
use parking_lot::Mutex;

/// How many messages of drivers wait for their turn, if the limit has no `capacity`.
const WAITING_MAX: u64 = 10_000;

/// The limits of all principals.
#[derive(Debug)]
pub struct Limits {
    /// `None`: any number.
    named: BTreeMap<String, Option<Limit>>,
    /// All others together.
    others: Option<Limit>,
}

/// Requests come at equal intervals on average; some may come at once.
#[derive(Debug)]
struct Limit {
    interval: Duration,
    capacity: Option<u64>,
    /// How far the requests may be ahead of the intervals.
    ahead: Duration,
    /// When the next one would come if all kept to the intervals.
    next: Mutex<Time>,
}

impl Limit {
    /// `capacity` is how many requests may come at once; by default those of a second.
    fn new(of: &str, qps: f64, capacity: Option<u64>) -> Result<Limit, String> {
        let interval = Duration::try_from_secs_f64(1.0 / qps).ok().filter(|it| !it.is_zero());
        let interval = interval.ok_or_else(|| format!("{of}: `{qps}` requests a second are no limit"))?;
        let at_once = capacity.unwrap_or(qps as u64).clamp(1, u64::from(u32::MAX)) as u32;
        let ahead = interval.saturating_mul(at_once - 1);
        Ok(Limit { interval, capacity, ahead, next: Mutex::default() })
    }

    fn admit(&self, now: Time) -> Result<(), Duration> {
        let mut next = self.next.lock();
        let wait = next.saturating_since(now).saturating_sub(self.ahead);
        if !wait.is_zero() {
            return Err(wait);
        }
        *next = (*next).max(now) + self.interval;
        Ok(())
    }
}

/// The limit for the messages of a driver.
#[derive(Clone, Debug, PartialEq)]
pub struct Pace {
    /// Whose limit it is. `None`: that of all who have none of their own.
    pub principal: Option<String>,
    /// The time between two messages.
    pub interval: Duration,
    /// How many messages may wait for their turn.
    pub capacity: u64,
}

impl Limits {
    /// Reads the value of `--rate_limits`.
    ///
    /// # Errors
    /// Says what is wrong with it.
    pub fn parse(json: &str) -> Result<Limits, String> {
        let limits: RateLimits = api::json::from_slice(json.as_bytes()).map_err(|error| {
            format!(r#"{error}; expected {{"limits":[{{"principal":"NAME","qps":100}}],"aggregate_default_qps":50}}"#)
        })?;
        let mut named = BTreeMap::new();
        for it in limits.limits {
            let of = format!("the limit of `{}`", quoted(&it.principal));
            let limit = it.qps.map(|qps| Limit::new(&of, qps, it.capacity)).transpose()?;
            if named.insert(it.principal, limit).is_some() {
                return Err(format!("{of} is there twice"));
            }
        }
        let capacity = limits.aggregate_default_capacity;
        let others = limits.aggregate_default_qps.map(|qps| Limit::new("the default", qps, capacity));
        Ok(Limits { named, others: others.transpose()? })
    }

    /// The limit of a principal, and whose it is.
    fn of(&self, principal: Option<&str>) -> (Option<&String>, Option<&Limit>) {
        match principal.and_then(|name| self.named.get_key_value(name)) {
            Some((name, own)) => (Some(name), own.as_ref()),
            None => (None, self.others.as_ref()),
        }
    }

    /// Whether a principal may send a request now. The error says how long it has to wait.
    pub(crate) fn admit(&self, principal: Option<&str>, now: Time) -> Result<(), Duration> {
        self.of(principal).1.map_or(Ok(()), |limit| limit.admit(now))
    }

    /// The limit for messages of a principal's drivers, if there is one.
    pub fn pace(&self, principal: Option<&str>) -> Option<Pace> {
        let (name, limit) = self.of(principal);
        let capacity = limit?.capacity.unwrap_or(WAITING_MAX);
        Some(Pace { principal: name.cloned(), interval: limit?.interval, capacity })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_principal_has_its_own_limit_and_all_others_share_one() {
        let limits = r#"{"limits":[{"principal":"a","qps":2,"capacity":3},{"principal":"free"}],
                         "aggregate_default_qps":1}"#;
        let limits = Limits::parse(limits).unwrap();
        let sent = |name: Option<&str>, at: f64| {
            (0..10).take_while(|_| limits.admit(name, Time::from_secs_f64(at)).is_ok()).count()
        };
        assert_eq!((sent(Some("a"), 100.0), sent(Some("a"), 100.5), sent(Some("a"), 200.0)), (3, 1, 3));
        assert_eq!(limits.admit(Some("a"), Time::from_secs_f64(200.0)), Err(Duration::from_millis(500)));
        assert_eq!(sent(Some("free"), 100.0), 10);
        assert_eq!((sent(Some("b"), 100.0), sent(None, 100.0)), (1, 0));
    }

    #[test]
    fn an_error_says_what_is_wrong() {
        for (text, why) in [
            ("x", "expected {"),
            (
                r#"{"limits":[{"principal":"a","qps":0}]}"#,
                "the limit of `a`: `0` requests a second are no limit",
            ),
            (r#"{"limits":[{"principal":"a","qps":-1}]}"#, "are no limit"),
            (r#"{"limits":[{"principal":"a"},{"principal":"a"}]}"#, "the limit of `a` is there twice"),
        ] {
            let error = Limits::parse(text).unwrap_err();
            assert!(error.contains(why), "{error}");
        }
    }
}
