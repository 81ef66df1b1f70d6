//! Per-principal rate limits for requests and messages, in the format of Apache Mesos's `--rate_limits`.

use std::collections::BTreeMap;
use std::time::Duration;

use libprocess::{Time, quoted};
use mesos_api::v1::RateLimits;
use parking_lot::Mutex;

/// Maximum number of queued driver messages if the limit sets no `capacity`.
const WAITING_MAX: u64 = 10_000;

/// The rate limits of all principals.
#[derive(Debug)]
pub struct Limits {
    /// `None` means unlimited.
    named: BTreeMap<String, Option<Limit>>,
    /// The limit shared by all unlisted principals.
    others: Option<Limit>,
}

/// Why the value of `--rate_limits` is invalid. A `principal` of `None` stands for the default limit.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs)] // The messages document the variants.
pub enum RateLimitsError {
    #[error(
        r#"{error}; expected {{"limits":[{{"principal":"NAME","qps":100}}],"aggregate_default_qps":50}}"#
    )]
    Json { error: mesos_api::json::JsonError },
    #[error("{}: `{qps}` is not a valid number of requests per second", limit_name(.principal.as_deref()))]
    InvalidRate { principal: Option<String>, qps: f64 },
    #[error("{} is specified twice", limit_name(Some(.principal.as_str())))]
    Duplicate { principal: String },
}

fn limit_name(principal: Option<&str>) -> String {
    principal.map_or_else(|| "the default".to_owned(), |name| format!("the limit of `{}`", quoted(name)))
}

/// A rate limiter that enforces an average interval between requests and allows bursts (the generic cell rate
/// algorithm).
#[derive(Debug)]
struct Limit {
    interval: Duration,
    capacity: Option<u64>,
    /// Burst tolerance: how far requests may run ahead of the average rate.
    ahead: Duration,
    /// When the next request is due at the average rate.
    next: Mutex<Time>,
}

impl Limit {
    /// `capacity` is the burst size. It defaults to one second's worth of requests.
    fn new(principal: Option<&str>, qps: f64, capacity: Option<u64>) -> Result<Limit, RateLimitsError> {
        let interval = Duration::try_from_secs_f64(1.0 / qps).ok().filter(|it| !it.is_zero());
        let interval = interval
            .ok_or_else(|| RateLimitsError::InvalidRate { principal: principal.map(str::to_owned), qps })?;
        let burst = capacity.unwrap_or(qps as u64).clamp(1, u64::from(u32::MAX)) as u32;
        let ahead = interval.saturating_mul(burst - 1);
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

/// The rate limit for a scheduler driver's messages.
#[derive(Clone, Debug, PartialEq)]
pub struct DriverRateLimit {
    /// The principal that the limit belongs to. `None` for the shared default limit.
    pub principal: Option<String>,
    /// The minimum interval between messages.
    pub interval: Duration,
    /// Maximum number of queued messages.
    pub capacity: u64,
}

impl Limits {
    /// Parses the value of `--rate_limits`.
    ///
    /// # Errors
    ///
    /// Fails if the JSON is invalid, a `qps` is not a usable positive rate, or a principal is listed twice.
    pub fn parse(json: &str) -> Result<Limits, RateLimitsError> {
        let limits: RateLimits =
            mesos_api::json::from_slice(json.as_bytes()).map_err(|error| RateLimitsError::Json { error })?;
        let mut named = BTreeMap::new();
        for it in limits.limits {
            let limit = it.qps.map(|qps| Limit::new(Some(&it.principal), qps, it.capacity)).transpose()?;
            if named.insert(it.principal.clone(), limit).is_some() {
                return Err(RateLimitsError::Duplicate { principal: it.principal });
            }
        }
        let capacity = limits.aggregate_default_capacity;
        let others = limits.aggregate_default_qps.map(|qps| Limit::new(None, qps, capacity));
        Ok(Limits { named, others: others.transpose()? })
    }

    /// Returns the principal's name if it is listed, and the limit that applies to it.
    fn of(&self, principal: Option<&str>) -> (Option<&String>, Option<&Limit>) {
        match principal.and_then(|name| self.named.get_key_value(name)) {
            Some((name, own)) => (Some(name), own.as_ref()),
            None => (None, self.others.as_ref()),
        }
    }

    /// Counts a request against the principal's limit. The error is the time to wait.
    pub(crate) fn admit(&self, principal: Option<&str>, now: Time) -> Result<(), Duration> {
        self.of(principal).1.map_or(Ok(()), |limit| limit.admit(now))
    }

    /// Returns the limit for messages from the principal's drivers, or `None` if they are unlimited.
    pub fn rate_limit(&self, principal: Option<&str>) -> Option<DriverRateLimit> {
        let (name, limit) = self.of(principal);
        let capacity = limit?.capacity.unwrap_or(WAITING_MAX);
        Some(DriverRateLimit { principal: name.cloned(), interval: limit?.interval, capacity })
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
                "the limit of `a`: `0` is not a valid number of requests per second",
            ),
            (r#"{"limits":[{"principal":"a","qps":-1}]}"#, "is not a valid number"),
            (r#"{"limits":[{"principal":"a"},{"principal":"a"}]}"#, "the limit of `a` is specified twice"),
        ] {
            let error = Limits::parse(text).unwrap_err().to_string();
            assert!(error.contains(why), "{error}");
        }
    }
}
