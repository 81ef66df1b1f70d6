//! Blocking calls of extensions, which may never return.

use libprocess::{Context, Future, Id, Process, Promise};

/// Owns one call.
struct Caller;

impl Process for Caller {}

/// Like [`Context::blocking`], except that the exit of the actor does not wait for `call`.
pub(super) fn detached<P: Process, A: Send + 'static>(
    ctx: &mut Context<P>,
    call: impl FnOnce() -> A + Send + 'static,
) -> Future<A> {
    let (promise, answer) = Promise::new();
    // The future is abandoned if the node shuts down.
    if let Ok(caller) = ctx.spawn(Id::prefix("extension-call"), Caller) {
        caller.call(|_, ctx| {
            let answered = ctx.try_blocking(call);
            ctx.then(answered, |_, answered, ctx| {
                promise.complete(answered);
                ctx.terminate_self();
            });
        });
    }
    answer
}
