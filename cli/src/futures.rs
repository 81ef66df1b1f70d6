//! Waits for libprocess futures outside of actors.

use std::sync::Arc;
use std::sync::{Mutex, mpsc};

use libprocess::{Future, Promise};

/// Blocks until the future resolves. Returns `None` if it was abandoned.
pub(crate) fn wait_for<T: Send + 'static>(future: Future<T>) -> Option<T> {
    let (sender, receiver) = mpsc::channel();
    future.on_complete(move |outcome| {
        let _ = sender.send(outcome.ok());
    });
    receiver.recv().ok().flatten()
}

/// Resolves with the outcome of whichever future completes first.
pub(crate) fn first<T: Send + 'static>(futures: impl IntoIterator<Item = Future<T>>) -> Future<T> {
    let (promise, first) = Promise::new();
    let promise = Arc::new(Mutex::new(Some(promise)));
    for future in futures {
        let promise = promise.clone();
        future.on_complete(move |outcome| {
            let taken = promise.lock().ok().and_then(|mut promise| promise.take());
            if let (Some(promise), Ok(value)) = (taken, outcome) {
                promise.set(value);
            }
        });
    }
    first
}
