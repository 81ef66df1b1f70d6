//! How commands wait: they ask again until the answer is final.

use std::time::{Duration, Instant};

use mesos_client::Error;

use crate::error::CommandError;

/// The usual pause between two requests.
pub const INTERVAL: Duration = Duration::from_millis(250);
const PAUSE_MIN: Duration = Duration::from_millis(10);
/// How long a command outlasts a stall, a restart or a failover of a daemon.
pub(crate) const OUTAGE_TIMEOUT: Duration = Duration::from_secs(60);

/// Returns the pause before the next request of a wait that has lasted `elapsed`. It grows to `interval`, so the end of a
/// short wait is not noticed much later than it happens.
pub(crate) fn pause(elapsed: Duration, interval: Duration) -> Duration {
    (elapsed / 5).max(PAUSE_MIN).min(interval)
}

/// Repeats `attempt` until its result `is_final`, or `timeout` has passed. Returns the last result.
#[expect(clippy::disallowed_methods, reason = "not an actor; waits for the cluster")]
pub fn poll<T>(
    timeout: Duration,
    interval: Duration,
    mut attempt: impl FnMut() -> T,
    mut is_final: impl FnMut(&T) -> bool,
) -> T {
    let start = Instant::now();
    loop {
        let result = attempt();
        if start.elapsed() >= timeout || is_final(&result) {
            return result;
        }
        std::thread::sleep(pause(start.elapsed(), interval));
    }
}

/// Repeats `attempt` until it returns a value or fails. Returns `None` after `timeout`.
pub fn until<T>(
    timeout: Duration,
    attempt: impl FnMut() -> anyhow::Result<Option<T>>,
) -> anyhow::Result<Option<T>> {
    poll(timeout, INTERVAL.min(timeout / 100), attempt, |it| !matches!(it, Ok(None)))
}

/// Repeats an idempotent request while `notice` has a text for its error, and prints the first of those texts.
pub(crate) fn retry<T>(
    timeout: Duration,
    notice: impl Fn(&anyhow::Error) -> Option<String>,
    request: impl FnMut() -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let mut is_first = true;
    poll(timeout, INTERVAL, request, |result| {
        let text = result.as_ref().err().and_then(&notice);
        text.iter().filter(|_| std::mem::take(&mut is_first)).for_each(|text| eprintln!("{text}"));
        text.is_none()
    })
}

/// Repeats a read-only request while the master or the agent does not answer.
pub fn retry_during_outage<T>(request: impl FnMut() -> anyhow::Result<T>) -> anyhow::Result<T> {
    retry(OUTAGE_TIMEOUT, outage_notice, request)
}

/// Returns what to tell the user if the error is that a daemon does not answer.
pub(crate) fn outage_notice(error: &anyhow::Error) -> Option<String> {
    let daemon =
        match (error.downcast_ref(), error.downcast_ref()) {
            (Some(CommandError::NoAnswer(_)), _)
            | (_, Some(Error::NoLeader(_) | Error::NoResponse { .. })) => "master",
            // These statuses come from the master's relay.
            (Some(CommandError::AgentUnreachable(_)), _)
            | (_, Some(Error::Api { status: 502..=504, .. })) => "agent",
            _ => return None,
        };
    Some(format!("lost the connection to the {daemon}; reconnecting"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unanswered_requests_are_repeated() {
        let after = |error: CommandError| {
            let mut results = vec![Ok(7), Err(error.into())];
            retry_during_outage(|| results.pop().unwrap()).ok()
        };
        assert_eq!(after(CommandError::NoAnswer(vec![])), Some(7));
        assert_eq!(after(CommandError::AgentUnreachable(String::new())), Some(7));
        assert_eq!(after(CommandError::NotAllowed(String::new())), None);
    }
}
