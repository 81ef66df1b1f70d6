//! How a command ends on a signal.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{LazyLock, Mutex};
use std::task::Poll;

use libprocess::{Future, Promise};
use mesos_driver::run::Cancel;
use nix::sys::signal::{SigHandler, Signal, raise};
use tokio::signal::unix::{SignalKind, signal};

use crate::logging;

static HAS_CAUGHT_SIGINT: AtomicBool = AtomicBool::new(false);
/// Whether SIGINT aborts this command's work. For a daemon, it is a normal way to stop.
static ABORTS_ON_SIGINT: AtomicBool = AtomicBool::new(false);

/// Returns whether Ctrl-C has aborted this command, which may still be cleaning up.
pub(crate) fn is_aborted() -> bool {
    ABORTS_ON_SIGINT.load(Ordering::SeqCst) && HAS_CAUGHT_SIGINT.load(Ordering::SeqCst)
}

/// Terminates the process by SIGINT if [`is_aborted`]. A shell continues its script after any exit status, even 130.
/// See SIGNALS in bash(1).
pub fn reraise_sigint() {
    if is_aborted() {
        // SAFETY: the default action runs no code in this process.
        let _ = unsafe { nix::sys::signal::signal(Signal::SIGINT, SigHandler::SigDfl) };
        let _ = raise(Signal::SIGINT);
    }
}

/// Resolves on the first SIGINT or SIGTERM. A second signal exits the process immediately.
pub fn interrupted() -> anyhow::Result<Future<()>> {
    signalled(vec![SignalKind::interrupt(), SignalKind::terminate()])
}

/// Resolves on the first of these signals. A second signal exits the process immediately.
pub fn signalled(kinds: Vec<SignalKind>) -> anyhow::Result<Future<()>> {
    let (promise, future) = Promise::new();
    on_signals(kinds, vec![promise])?;
    Ok(future)
}

/// Like [`signalled`], but a second signal prints `notice`, which says what the command leaves behind. After SIGINT,
/// the command ends with [`reraise_sigint`].
pub fn signalled_with_notice(
    kinds: Vec<SignalKind>,
    notice: impl FnOnce() -> String + Send + 'static,
) -> anyhow::Result<Future<()>> {
    let ((first, future), (second, repeated)) = (Promise::new(), Promise::new());
    ABORTS_ON_SIGINT.store(true, Ordering::SeqCst);
    on_signals(kinds, vec![first, second])?;
    repeated.on_complete(|signal| {
        if signal.is_ok() {
            exit_interrupted(&notice());
        }
    });
    Ok(future)
}

/// Prints `text`, and exits with the status that shells report for SIGINT.
pub(crate) fn exit_interrupted(text: &str) -> ! {
    logging::finish(text);
    reraise_sigint();
    std::process::exit(130)
}

/// Sets the next promise on each of these signals. When no promise is left, a signal exits the process immediately.
pub fn on_signals(kinds: Vec<SignalKind>, promises: Vec<Promise<()>>) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
    std::thread::Builder::new().name("signals".to_owned()).spawn(move || {
        let (mut promises, mut is_first) = (promises.into_iter(), true);
        runtime.block_on(async move {
            let Ok(mut signals) = kinds.iter().copied().map(signal).collect::<Result<Vec<_>, _>>() else {
                return;
            };
            loop {
                let mut any = |waker: &mut std::task::Context<'_>| {
                    // A closing terminal sends two SIGHUPs: one from the shell, and one from the kernel.
                    let counts = |kind: &SignalKind| is_first || *kind != SignalKind::hangup();
                    signals.iter_mut().zip(&kinds).find_map(|(signal, kind)| {
                        (counts(kind) && signal.poll_recv(waker).is_ready()).then_some(*kind)
                    })
                };
                let kind = std::future::poll_fn(|waker| any(waker).map_or(Poll::Pending, Poll::Ready)).await;
                HAS_CAUGHT_SIGINT.fetch_or(kind == SignalKind::interrupt(), Ordering::SeqCst);
                let Some(promise) = promises.next() else { exit_interrupted("") };
                promise.set(());
                is_first = false;
            }
        });
    })?;
    Ok(())
}

/// Cancels the framework of this process.
pub static CANCEL: LazyLock<Cancel> = LazyLock::new(Cancel::new);
/// Locked while a framework runs.
pub static RUNNING: Mutex<()> = Mutex::new(());

/// Exits the process. If another thread runs a framework, tears the framework down first, because its tasks would keep
/// running until the failover timeout.
pub(crate) fn exit_after_teardown(code: i32) -> ! {
    CANCEL.cancel();
    let _stopped = RUNNING.lock();
    reraise_sigint();
    std::process::exit(code)
}
