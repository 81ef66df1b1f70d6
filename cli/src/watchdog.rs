//! Ends a daemon whose own threads are blocked, for example in a hook or an allocation policy.
//!
//! Its other threads run on, so it could look healthy to its peers, be elected, and then serve nobody. It could not even report the fault.

use std::time::Duration;

use libprocess::{Node, Upid};

use crate::Mesos;
use crate::extend::{CHECKS_MAX, INTERVAL};

/// A call that is seen in this many checks has run for a whole interval, which can cost a master its leadership.
const CHECKS_SLOW: u32 = 2;

/// Counts checks instead of time, so that a process that was stopped or suspended as a whole is not blocked.
#[derive(Default)]
struct Watch {
    n_checks: u32,
}

impl Watch {
    /// Takes how long the actor's current handler has run, if there is one.
    fn is_blocked(&mut self, running_for: Option<Duration>) -> bool {
        let is_same_handler = running_for.is_some_and(|time| time >= INTERVAL * self.n_checks);
        self.n_checks = if is_same_handler { self.n_checks + 1 } else { 0 };
        self.n_checks > CHECKS_MAX
    }
}

/// Starts a thread that exits the process if an extension that must not block does, or one of the actors with these IDs.
#[expect(clippy::disallowed_methods, reason = "an actor could share the blocked thread")]
pub(crate) fn start(mesos: &Mesos, node: Node, ids: &[&'static str]) -> std::io::Result<()> {
    let extensions = mesos.on_shared_threads().map(|(name, it)| (name, it.clone(), it.age_in_checks()));
    let mut extensions = Vec::from_iter(extensions);
    let mut actors = Vec::from_iter(ids.iter().map(|id| (*id, Watch::default())));
    if extensions.is_empty() && actors.is_empty() {
        return Ok(());
    }
    let mut find_blocked = move || {
        // An extension is checked first and with a lower limit, because it also blocks the actor that has called it.
        let extension = extensions.iter_mut().find_map(|(name, monitor, age)| {
            let n_checks = age();
            if n_checks == CHECKS_SLOW {
                tracing::warn!("{name} has blocked the daemon for over a second, which counts as a failure");
                monitor.count_failure();
            }
            (n_checks >= CHECKS_MAX).then(|| name.to_string())
        });
        extension.or_else(|| {
            actors.iter_mut().find_map(|(id, watch)| {
                let running = node.find(id).as_ref().and_then(Upid::running_handler);
                let is_blocked = watch.is_blocked(running.map(|(_, time)| time));
                running
                    .filter(|_| is_blocked)
                    .map(|(handler, _)| format!("the actor `{id}` (in `{handler}`)"))
            })
        })
    };
    let run = move || {
        loop {
            std::thread::sleep(INTERVAL);
            if let Some(blocked) = find_blocked() {
                crate::logging::finish(&format!(
                    "mesos: {blocked} has been blocked for {CHECKS_MAX} s; an extension must not block the daemon's threads\n"
                ));
                std::process::exit(1);
            }
        }
    };
    std::thread::Builder::new().name("watchdog".to_owned()).spawn(run).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_one_handler_that_outlasts_all_checks_is_blocked() {
        let first_alarm = |running_secs: fn(u64) -> Option<u64>| {
            let mut watch = Watch::default();
            (0..1000).find(|n| watch.is_blocked(running_secs(*n).map(Duration::from_secs)))
        };
        assert_eq!(first_alarm(Some), Some(CHECKS_MAX.into()));
        // A busy actor, and a process that resumes after an hour.
        assert_eq!(first_alarm(|n| Some(n % 20)), None);
        assert_eq!(first_alarm(|n| (n == 5).then_some(3600)), None);
    }
}
