//! State that survives a process: one bounded value for each process ID.
//!
//! [`Context::load_state`] reads the value and takes it over, and [`Context::save_state`] replaces it. The value is kept in the
//! node's [`StateStore`]: in [files](crate::NodeBuilder::state_dir), or on the disk of a simulated machine.
//!
//! The stored record carries an epoch, which each load increments with a compare-and-set. An instance writes only while the record has
//! its epoch, so a replaced instance is fenced off. See Burrows, "The Chubby lock service", 2006, section 2.4.

mod files;

use std::sync::Arc;

#[cfg(feature = "sim")]
pub(crate) use files::Disk;
pub(crate) use files::{FileStore, RealDisk};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::actor::context::Context;
use crate::actor::event::Event;
use crate::actor::process::Process;
use crate::actor::record::{Claim, StateError, Writer};
pub use crate::actor::store::{StateStore, StoreError, Versioned};
use crate::base::reason::ExitReason;
use crate::codec;
use crate::future::{Future, Promise};

/// The maximum size of a process's encoded state, in bytes.
pub const MAX_BYTES: usize = 1 << 20;

fn decode<T: DeserializeOwned>(value: &[u8]) -> Result<T, StateError> {
    codec::decode(std::any::type_name::<T>(), value).map_err(|error| StateError::Codec(error.to_string()))
}

impl<P: Process> Context<P> {
    /// Loads the state that was last [saved](Self::save_state) under this process's ID, and runs `f` with it, or with `None`. From
    /// then on, earlier instances cannot save. Call it in [`Process::initialize`]. The mailbox waits until `f` has run.
    ///
    /// An unavailable store is retried. This process [fails](Self::fail) if the node has no store, the ID is
    /// [generated](crate::Id::Prefix), or the stored value is damaged or is not a `T`.
    pub fn load_state<T: DeserializeOwned>(
        &mut self,
        f: impl FnOnce(&mut P, Option<T>, &mut Context<P>) + Send + 'static,
    ) {
        let pause = self.pause();
        let loaded = self.spawn_task(Claim::take(self.upid().clone()));
        self.then(loaded, move |process, loaded, ctx| {
            let Ok(loaded) = loaded else { return ctx.fail("could not load its state: the store panicked") };
            let decoded =
                loaded.and_then(|(claim, value)| Ok((claim, value.as_deref().map(decode).transpose()?)));
            match decoded {
                Ok((claim, state)) => {
                    let check = |value: &[u8]| decode::<T>(value).map(drop);
                    ctx.state =
                        Some(Arc::new(Writer { claim: Ok(claim).into(), unsaved: None.into(), check }));
                    f(process, state, ctx);
                }
                Err(error) => ctx.fail(format_args!("could not load its state: {error}")),
            }
            drop(pause);
        });
    }

    /// Replaces this process's stored state, and resolves once the new state is durable. The mailbox waits until then, so no
    /// message sees a change that a crash could undo. The state is encoded with the [`codec`], in at most [`MAX_BYTES`].
    ///
    /// An unavailable store is retried, in `finalize` until the deadline of the [stop](Self::stop). If the state cannot be saved, this process [fails](Self::fail) and the future is abandoned,
    /// so that a supervisor restarts it from what is stored. That happens if the state is too large, was never [loaded](Self::load_state) or would
    /// not load as that type again, if the disk fails, or if a newer instance has loaded it.
    pub fn save_state(&mut self, state: &impl Serialize) -> Future<()> {
        let mut value = Vec::new();
        let encoded = codec::encode(state, &mut value).map_err(|error| StateError::Codec(error.to_string()));
        let (promise, saved) = Promise::new();
        let writer = encoded.and_then(|()| match value.len() {
            size if size > MAX_BYTES => Err(StateError::TooLarge(size)),
            _ => self.state.clone().ok_or(StateError::NotLoaded),
        });
        let writer = writer.and_then(|writer| (writer.check)(&value).map(|()| writer));
        let why = |error| format!("could not save its state: {error}");
        let writer = match writer {
            Ok(writer) => writer,
            Err(error) => {
                // In `finalize`, an earlier failure is the cause, and must not be hidden.
                self.ending.take_if(|reason| reason.is_normal());
                self.ending.get_or_insert_with(|| Box::new(ExitReason::Failed(why(error))));
                return saved;
            }
        };
        *writer.unsaved.lock() = Some(value);
        let (upid, running, held) = (self.upid().clone(), self.running(), (self.job(), self.pause()));
        // Not cancelled by an exit, so that `finalize` can save.
        self.node().environment().spawn_task(Box::pin(async move {
            let flushed = writer.flush().await.map_err(why);
            if let Err(why) = &flushed {
                _ = running.failure.set(ExitReason::Failed(why.clone()));
            }
            let failure = flushed.clone().err();
            // Posted behind the continuations of `saved`, which therefore run before the next message.
            let finish = Event::continuation::<P>(move |_, ctx| {
                failure.into_iter().for_each(|why| ctx.fail(why));
                drop(held);
            });
            if flushed.is_ok() {
                promise.set(());
            }
            upid.post(finish);
        }));
        saved
    }
}
