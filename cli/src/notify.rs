//! Reports readiness, status and watchdog keep-alives to systemd. See `sd_notify(3)`.
//!
//! Does nothing unless `NOTIFY_SOCKET` or [`READY_ON_STDOUT`] is set.

use std::io::Write;
use std::time::{Duration, Instant};

use libprocess::Future;
use sd_notify::NotifyState;

/// The environment variable that makes a daemon write a line to stdout once it has started, for a parent other than systemd.
pub(crate) const READY_ON_STDOUT: &str = "READY_ON_STDOUT";
/// That line, unless the daemon is an agent that has not registered within [`READY_TIMEOUT`].
pub(crate) const READY_LINE: &str = "ready\n";
/// How often the actor is polled, before and after it is ready.
const POLL_INTERVALS: [Duration; 2] = [Duration::from_millis(100), Duration::from_secs(1)];
/// How often an unchanged status is re-sent. With a watchdog, at least three times per watchdog timeout.
const INTERVAL: Duration = Duration::from_secs(10);
/// An agent without a master reports ready after this long. Otherwise systemd would kill it, and a restart
/// would not help.
const READY_TIMEOUT: Duration = Duration::from_secs(10);

/// The status of a daemon, as `systemctl status` shows it.
pub(crate) enum DaemonStatus {
    Ready(String),
    /// An agent that has not registered yet.
    Starting(String),
    /// A master that may yet find its log corrupt.
    Opening,
}

/// Returns whether systemd supervises this process.
pub(crate) fn is_enabled() -> bool {
    std::env::var_os("NOTIFY_SOCKET").is_some()
}

/// Starts a thread that notifies systemd until the process exits. The daemon's actor answers `ask`, so the
/// watchdog fires if the actor hangs.
pub(crate) fn start(ask: impl Fn() -> Future<DaemonStatus> + Send + 'static) -> std::io::Result<()> {
    let has_parent = std::env::var_os(READY_ON_STDOUT).is_some();
    if !is_enabled() && !has_parent {
        return Ok(());
    }
    let on_ready = move |status: &DaemonStatus| {
        if has_parent {
            let line = if matches!(status, DaemonStatus::Ready(_)) { READY_LINE } else { "unregistered\n" };
            let _ = std::io::stdout().write_all(line.as_bytes());
        }
    };
    let interval = sd_notify::watchdog_enabled().map_or(INTERVAL, |limit| INTERVAL.min(limit / 3));
    let thread = std::thread::Builder::new().name("systemd".to_owned());
    thread.spawn(move || follow(interval, ask, send_states, on_ready)).map(drop)
}

/// Notifies systemd that the daemon is shutting down.
pub(crate) fn stopping() {
    send_states(&[NotifyState::Stopping]);
}

fn send_states(states: &[NotifyState]) {
    if let Err(error) = sd_notify::notify(states) {
        tracing::warn!(%error, "cannot notify systemd");
    }
}

#[expect(clippy::disallowed_methods, reason = "a thread of its own, not an actor")]
fn follow(
    interval: Duration,
    ask: impl Fn() -> Future<DaemonStatus>,
    send_states: impl Fn(&[NotifyState]),
    on_ready: impl Fn(&DaemonStatus),
) {
    let started = Instant::now();
    let (mut is_ready, mut told) = (false, (String::new(), started));
    loop {
        // Without a reply, nothing is sent and the watchdog expires.
        if let Ok(ref state @ (DaemonStatus::Ready(ref words) | DaemonStatus::Starting(ref words))) =
            ask().wait(interval)
        {
            let ready =
                !is_ready && (matches!(state, DaemonStatus::Ready(_)) || started.elapsed() > READY_TIMEOUT);
            if ready || *words != told.0 || told.1.elapsed() >= interval {
                let mut states = vec![NotifyState::Status(words), NotifyState::Watchdog];
                states.extend(ready.then_some(NotifyState::Ready));
                send_states(&states);
                told = (words.clone(), Instant::now());
            }
            if ready {
                on_ready(state);
                is_ready = true;
            }
        }
        std::thread::sleep(POLL_INTERVALS[usize::from(is_ready)].min(interval));
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{RecvTimeoutError, channel};

    use libprocess::{Node, Process};

    use super::*;

    struct Daemon;

    impl Process for Daemon {}

    #[test]
    fn watchdog_is_not_notified_while_the_actor_hangs() {
        let node = Node::local().unwrap();
        let daemon = node.spawn("daemon", Daemon).unwrap();
        let (asked, (told, received)) = (daemon.clone(), channel());
        let ask = move || asked.dispatch(|_, _| DaemonStatus::Ready("works".to_owned()));
        let send_states = move |states: &[NotifyState]| {
            let _ = told.send(states.iter().map(|state| format!("{state} ")).collect::<String>());
        };
        let interval = Duration::from_millis(50);
        std::thread::spawn(move || follow(interval, ask, send_states, |_| {}));
        let soon = Duration::from_secs(30);
        assert_eq!(received.recv_timeout(soon).unwrap(), "STATUS=works WATCHDOG=1 READY=1 ");
        assert_eq!(received.recv_timeout(soon).unwrap(), "STATUS=works WATCHDOG=1 ");

        let (go_on, stuck) = channel::<()>();
        let (is_stuck, begins) = channel();
        daemon.call(move |_, _| {
            let _ = is_stuck.send(());
            let _ = stuck.recv();
        });
        begins.recv_timeout(soon).unwrap();
        // Earlier notifications may still be in flight.
        let hears = || received.recv_timeout(10 * interval);
        assert!((0..5).any(|_| hears() == Err(RecvTimeoutError::Timeout)));
        drop(go_on);
        assert_eq!(received.recv_timeout(soon).unwrap(), "STATUS=works WATCHDOG=1 ");
    }
}
