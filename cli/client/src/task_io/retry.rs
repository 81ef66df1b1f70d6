//! Lets a command that follows a task outlast a stall, restart or failover of a daemon.

use std::time::{Duration, Instant};

use mesos_client::Error;

use crate::error::CommandError;

const OUTAGE_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// Repeats a read-only request while the master or the agent does not answer, for at most [`OUTAGE_TIMEOUT`].
#[expect(clippy::disallowed_methods, reason = "not an actor; waits for the cluster")]
pub fn retry_during_outage<T>(mut request: impl FnMut() -> anyhow::Result<T>) -> anyhow::Result<T> {
    let (start, mut has_warned) = (Instant::now(), false);
    loop {
        let result = request();
        let daemon = result.as_ref().err().and_then(unavailable_daemon);
        let Some(daemon) = daemon.filter(|_| start.elapsed() < OUTAGE_TIMEOUT) else { return result };
        if !std::mem::replace(&mut has_warned, true) {
            eprintln!("lost the connection to the {daemon}; reconnecting");
        }
        std::thread::sleep(RETRY_INTERVAL);
    }
}

/// Returns which daemon did not answer, or `None` if a retry would fail in the same way.
fn unavailable_daemon(error: &anyhow::Error) -> Option<&'static str> {
    match (error.downcast_ref(), error.downcast_ref()) {
        (Some(CommandError::NoAnswer(_)), _) | (_, Some(Error::NoLeader(_) | Error::NoResponse { .. })) => {
            Some("master")
        }
        // These statuses come from the master's relay.
        (Some(CommandError::AgentUnreachable(_)), _) | (_, Some(Error::Api { status: 502..=504, .. })) => {
            Some("agent")
        }
        _ => None,
    }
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
