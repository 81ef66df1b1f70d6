//! `/metrics` and `/metrics/snapshot`: show all metrics.

use std::time::Duration;

use super::{duration, read_only};
use crate::actor::context::Context;
use crate::actor::process::Process;
use crate::base::limiter::Limiter;
use crate::future::{Future, Promise};
use crate::http::{Answer, Principal, Realm, Request, Response, StatusCode};
use crate::metrics::Snapshot;

const RATE_LIMIT: &str = "LIBPROCESS_METRICS_SNAPSHOT_ENDPOINT_RATE_LIMIT";
/// Maximum wait for the rate limiter. Requests that would wait longer are rejected, because each waiting
/// request holds memory.
const MAX_WAIT: Duration = Duration::from_secs(60);
/// Prometheus's default scrape timeout, used because scrapes have no `timeout` parameter.
const SCRAPE_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct MetricsEndpoint {
    limiter: Option<Limiter>,
}

impl MetricsEndpoint {
    pub(super) fn from_env() -> MetricsEndpoint {
        let text = std::env::var(RATE_LIMIT).unwrap_or_else(|_| "2/1secs".to_owned());
        let limiter = rate_limit(&text).unwrap_or_else(|error| {
            tracing::warn!("{RATE_LIMIT}: {error}; using 2/1secs");
            Some(Limiter::new(2, Duration::from_secs(1)))
        });
        MetricsEndpoint { limiter }
    }

    fn snapshot(&mut self, request: Request, ctx: &mut Context<Self>) -> Answer {
        let timeout = match request.query.get("timeout").map(|text| duration::parse(text)).transpose() {
            Ok(timeout) => timeout,
            Err(error) => {
                let text = format!("Failed to parse timeout: {error}.");
                return Response::text(StatusCode::BAD_REQUEST, text).into();
            }
        };
        let wait = match &mut self.limiter {
            Some(limiter) => limiter.reserve_within(ctx.now(), MAX_WAIT),
            None => Some(Duration::ZERO),
        };
        let taken = match wait {
            Some(Duration::ZERO) => ctx.metrics().snapshot_for(request.principal.as_ref(), timeout),
            Some(wait) => self.snapshot_after(wait, request.principal.clone(), timeout, ctx),
            None => {
                let text = "Too many requests for a snapshot are already waiting.";
                return Response::text(StatusCode::SERVICE_UNAVAILABLE, text).into();
            }
        };
        taken.map(move |snapshot| request.json(snapshot.to_json())).into()
    }

    fn snapshot_after(
        &mut self,
        wait: Duration,
        client: Option<Principal>,
        timeout: Option<Duration>,
        ctx: &mut Context<Self>,
    ) -> Future<Snapshot> {
        let (promise, future) = Promise::new();
        ctx.delay(wait, move |_, ctx| promise.follow(ctx.metrics().snapshot_for(client.as_ref(), timeout)));
        future
    }

    fn prometheus(&mut self, request: Request, ctx: &mut Context<Self>) -> Answer {
        let taken = ctx.metrics().snapshot_for(request.principal.as_ref(), Some(SCRAPE_TIMEOUT));
        let metrics = ctx.metrics().clone();
        let response = move |snapshot: Snapshot| {
            Response::ok()
                .header("Content-Type", "text/plain; version=0.0.4; charset=utf-8")
                .body(metrics.to_prometheus(&snapshot))
        };
        taken.map(response).into()
    }
}

/// Why a rate limit could not be parsed.
#[derive(Debug, thiserror::Error)]
pub(super) enum RateLimitError {
    #[error("`{0}` is not a rate: expected a number, `/` and a duration, as in `2/1secs`")]
    Syntax(String),
    /// The duration after the `/` is invalid.
    #[error(transparent)]
    Period(duration::InvalidDuration),
}

/// Parses a rate like `2/1secs`. Empty text means no limit.
pub(super) fn rate_limit(text: &str) -> Result<Option<Limiter>, RateLimitError> {
    if text.is_empty() {
        return Ok(None);
    }
    let wrong = || RateLimitError::Syntax(text.to_owned());
    let (permits, per) = text.split_once('/').ok_or_else(wrong)?;
    let permits: u32 = permits.parse().ok().filter(|permits| *permits > 0).ok_or_else(wrong)?;
    let per = duration::parse(per).map_err(RateLimitError::Period)?;
    Ok(Some(Limiter::new(permits, per)))
}

impl Process for MetricsEndpoint {
    const AUTHORIZES_REQUESTS: bool = true;

    fn initialize(&mut self, ctx: &mut Context<Self>) {
        let mut snapshot = read_only("The value of every metric, as JSON.").realm(Realm::ReadOnly);
        snapshot.description =
            "`timeout=VALUE`: omit values that are not ready by then, for example `5secs`. \
             Without it, the request waits for all values."
                .to_owned();
        ctx.route_with("/snapshot", snapshot, Self::snapshot);
        ctx.route_with(
            "/",
            read_only("The value of every metric, in Prometheus's text format.").realm(Realm::ReadOnly),
            Self::prometheus,
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_is_a_number_per_duration() {
        assert!(rate_limit("").is_ok_and(|limiter| limiter.is_none()));
        assert!(rate_limit("10/1mins").is_ok_and(|limiter| limiter.is_some()));
        for wrong in ["2", "0/1secs", "x/1secs", "2/1"] {
            assert!(rate_limit(wrong).is_err(), "{wrong}");
        }
    }
}
