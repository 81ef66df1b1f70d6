//! The signals that `srun` and `salloc` pass on.

use std::io;
use std::task::Poll;

use nix::libc::{SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2, SIGWINCH};
use nix::sys::signal::{self, SigHandler};
use tokio::signal::unix::{Signal, SignalKind};

pub(super) struct Signals(Vec<(i32, Signal)>);

impl Signals {
    /// Leaves SIGHUP ignored under `nohup`.
    pub(super) fn catch() -> io::Result<Signals> {
        // SAFETY: no handler is installed, and the previous one is not called.
        let previous = unsafe { signal::signal(signal::SIGHUP, SigHandler::SigIgn)? };
        let hangup = (!matches!(previous, SigHandler::SigIgn)).then_some(SIGHUP);
        let numbers = [SIGINT, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2, SIGWINCH].into_iter().chain(hangup);
        let streams =
            numbers.map(|number| Ok((number, tokio::signal::unix::signal(SignalKind::from_raw(number))?)));
        streams.collect::<io::Result<_>>().map(Signals)
    }

    /// Cancel safe.
    pub(super) async fn next(&mut self) -> i32 {
        std::future::poll_fn(|context| {
            let ready = self
                .0
                .iter_mut()
                .find_map(|(number, stream)| stream.poll_recv(context).is_ready().then_some(*number));
            ready.map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }

    /// Waits for a signal that asks this process to exit.
    pub(super) async fn interrupted(&mut self) {
        while !matches!(self.next().await, SIGHUP | SIGINT | SIGQUIT | SIGTERM) {}
    }
}
