//! Tells systemd how a daemon is: ready, what it does, and that its actor still answers.
//!
//! Does nothing for a daemon that was started by something without the protocol of systemd.

use std::time::{Duration, Instant};

use libprocess::Future;
use sd_notify::NotifyState;

/// How often the actor is asked: until the daemon is ready, and later.
const ASK_INTERVALS: [Duration; 2] = [Duration::from_millis(100), Duration::from_secs(1)];
/// How often systemd is told if nothing has changed. With a watchdog, at least three times within its limit.
const INTERVAL: Duration = Duration::from_secs(10);
/// After this time an agent without a master is ready, too. Otherwise systemd would end it, and a restart would not help.
const PATIENCE: Duration = Duration::from_secs(10);

/// What a daemon does, in words. `Err` while an agent is not registered.
pub(crate) type InWords = Result<String, String>;

/// Tells systemd until the program ends. The daemon's actor answers `ask`, so systemd notices if it is stuck.
pub(crate) fn start(ask: impl Fn() -> Future<InWords> + Send + 'static) -> std::io::Result<()> {
    if std::env::var_os("NOTIFY_SOCKET").is_none() {
        return Ok(());
    }
    let interval = sd_notify::watchdog_enabled().map_or(INTERVAL, |limit| INTERVAL.min(limit / 3));
    let thread = std::thread::Builder::new().name("systemd".to_owned());
    thread.spawn(move || follow(interval, ask, tell)).map(drop)
}

/// The daemon begins to end.
pub(crate) fn stopping() {
    tell(&[NotifyState::Stopping]);
}

fn tell(states: &[NotifyState]) {
    if let Err(error) = sd_notify::notify(states) {
        tracing::warn!(%error, "cannot tell systemd how this daemon is");
    }
}

#[expect(clippy::disallowed_methods, reason = "a thread of its own, not an actor")]
fn follow(interval: Duration, ask: impl Fn() -> Future<InWords>, tell: impl Fn(&[NotifyState])) {
    let started = Instant::now();
    let (mut is_ready, mut told) = (false, (String::new(), started));
    loop {
        // Without an answer systemd hears nothing, and its watchdog runs out.
        if let Ok(state) = ask().wait(interval) {
            let ready = !is_ready && (state.is_ok() || started.elapsed() > PATIENCE);
            let (Ok(words) | Err(words)) = state;
            if ready || words != told.0 || told.1.elapsed() >= interval {
                let mut states = vec![NotifyState::Status(&words), NotifyState::Watchdog];
                states.extend(ready.then_some(NotifyState::Ready));
                tell(&states);
                told = (words, Instant::now());
            }
            is_ready |= ready;
        }
        std::thread::sleep(ASK_INTERVALS[usize::from(is_ready)].min(interval));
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
    fn systemd_hears_nothing_while_the_actor_is_stuck() {
        let node = Node::local().unwrap();
        let daemon = node.spawn("daemon", Daemon).unwrap();
        let (asked, (told, heard)) = (daemon.clone(), channel());
        let ask = move || asked.dispatch(|_, _| Ok("works".to_owned()));
        let tell = move |states: &[NotifyState]| {
            let _ = told.send(states.iter().map(|state| format!("{state} ")).collect::<String>());
        };
        let interval = Duration::from_millis(50);
        std::thread::spawn(move || follow(interval, ask, tell));
        let soon = Duration::from_secs(30);
        assert_eq!(heard.recv_timeout(soon).unwrap(), "STATUS=works WATCHDOG=1 READY=1 ");
        assert_eq!(heard.recv_timeout(soon).unwrap(), "STATUS=works WATCHDOG=1 ");

        let (go_on, stuck) = channel::<()>();
        let (is_stuck, begins) = channel();
        daemon.call(move |_, _| {
            let _ = is_stuck.send(());
            let _ = stuck.recv();
        });
        begins.recv_timeout(soon).unwrap();
        // Answers from before may still be on their way.
        let hears = || heard.recv_timeout(10 * interval);
        assert!((0..5).any(|_| hears() == Err(RecvTimeoutError::Timeout)));
        drop(go_on);
        assert_eq!(heard.recv_timeout(soon).unwrap(), "STATUS=works WATCHDOG=1 ");
    }
}
