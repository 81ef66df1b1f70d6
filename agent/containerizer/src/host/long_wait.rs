//! Runs blocking work whose duration depends on a client or a remote server.

use std::sync::mpsc::channel;

use libprocess::{Context, Future, Process, Promise};

/// Like [`Context::blocking`], but on a dedicated thread.
///
/// The pool behind `blocking` has 512 threads, which checkpoints, launches and kills need. Idle `mesos exec`
/// sessions or pulls from a slow registry could exhaust it.
pub fn on_own_thread<P: Process, T: Send + 'static>(
    ctx: &mut Context<P>,
    work: impl FnOnce() -> T + Send + 'static,
) -> Future<T> {
    // Send the work after spawning, so that it is not lost if the spawn fails.
    let (hand_over, handed) = channel::<Box<dyn FnOnce() + Send>>();
    if let Err(error) = std::thread::Builder::new().spawn(move || handed.into_iter().for_each(|work| work()))
    {
        tracing::warn!(%error, "cannot start a thread; using the shared pool");
        return ctx.try_blocking(work);
    }
    let (promise, done) = Promise::new();
    // If this fails, the future is abandoned.
    let _ = hand_over.send(Box::new(move || promise.set(work())));
    done
}
