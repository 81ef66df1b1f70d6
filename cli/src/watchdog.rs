//! Ends a master that is blocked in a handler, such as a hook or an allocation policy.
//!
//! Its Raft member runs on, so such a master would look healthy to its peers, could be elected, and would then serve nobody.

use std::time::Duration;

use libprocess::{Node, Upid};

const INTERVAL: Duration = Duration::from_secs(1);
/// A handler is blocked if it is seen running in more checks than this.
const CHECKS_MAX: u32 = 30;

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

/// Starts a thread that exits the process if one of the actors with these IDs is blocked.
#[expect(clippy::disallowed_methods, reason = "an actor could share the blocked thread")]
pub(crate) fn start(node: Node, ids: [&'static str; 2]) -> std::io::Result<()> {
    let mut watches = ids.map(|id| (id, Watch::default()));
    let run = move || {
        loop {
            std::thread::sleep(INTERVAL);
            let processes = node.processes();
            for (id, watch) in &mut watches {
                let running = processes.iter().find(|it| it.id() == *id).and_then(Upid::running_handler);
                if watch.is_blocked(running.map(|(_, time)| time))
                    && let Some((handler, _)) = running
                {
                    crate::logging::finish(&format!(
                        "mesos: the actor `{id}` has been blocked in `{handler}` for {CHECKS_MAX} s; a hook or a policy must not block\n"
                    ));
                    std::process::exit(1);
                }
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
