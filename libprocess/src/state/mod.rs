//! State that survives a process: one bounded value for each process ID.
//!
//! [`Context::saved_state`] reads the value and takes it over, and [`Context::save_state`] replaces it. The value is kept in the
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

use crate::actor::any_context::{AnyContext, Saving};
use crate::actor::context::Context;
use crate::actor::event::Event;
use crate::actor::process::Process;
use crate::actor::record::{Claim, StateError, Writer};
pub use crate::actor::store::{StateStore, StoreError, Versioned};
use crate::base::outcome::HandlerResult;
use crate::base::reason::ExitReason;
use crate::codec;
use crate::future::{Future, Promise};

/// The maximum size of a process's encoded state, in bytes.
pub const MAX_BYTES: usize = 1 << 20;

fn decode<T: DeserializeOwned>(value: &[u8]) -> Result<T, StateError> {
    codec::decode(std::any::type_name::<T>(), value).map_err(|error| StateError::Codec(error.to_string()))
}

impl<P: Process> Context<P> {
    /// Returns the state that was last [saved](Self::save_state) under this process's ID, or `None`. From then on, earlier instances
    /// cannot save. Await it in [`Process::on_start`]. An unavailable store is retried.
    ///
    /// # Errors
    ///
    /// Fails if the node has no store, the ID is [generated](crate::Id::Prefix), or the stored value is damaged or is not a `T`.
    pub async fn saved_state<T: DeserializeOwned>(&mut self) -> HandlerResult<Option<T>> {
        let not_loaded = |error| format!("could not load its state: {error}");
        let (claim, value) = Claim::take(self.upid().clone()).await.map_err(not_loaded)?;
        let state = value.as_deref().map(decode).transpose().map_err(not_loaded)?;
        let check = |value: &[u8]| decode::<T>(value).map(drop);
        self.any.saving =
            Saving::Allowed(Arc::new(Writer { claim: Ok(claim).into(), unsaved: None.into(), check }));
        Ok(state)
    }

    /// Runs `f` with the [`saved_state`](Self::saved_state). Call it in [`Process::initialize`]. No message, timer or continuation is
    /// handled until `f` has run. If the state cannot be loaded, this process [fails](Self::fail).
    pub fn load_state<T: DeserializeOwned>(
        &mut self,
        f: impl FnOnce(&mut P, Option<T>, &mut Context<P>) + Send + 'static,
    ) {
        self.run_async(async move |process, ctx| -> HandlerResult {
            let state = ctx.saved_state().await?;
            f(process, state, ctx);
            Ok(())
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
        self.any.save(encoded.map(|()| value))
    }
}

impl AnyContext {
    fn save(&mut self, encoded: Result<Vec<u8>, StateError>) -> Future<()> {
        let (promise, saved) = Promise::new();
        let not_saved = |error| ExitReason::Failed(format!("could not save its state: {error}"));
        let writer = match encoded.and_then(|value| self.stage_for_saving(value)) {
            Ok(writer) => writer,
            Err(error) => {
                self.upid.fail(not_saved(error));
                return saved;
            }
        };
        let upid = self.upid.clone();
        let running = self.running();
        let held = (self.job(), self.pause());
        // Not cancelled by an exit, so that `finalize` can save.
        self.node.environment().spawn_task(Box::pin(async move {
            match writer.flush().await {
                Ok(()) => promise.set(()),
                Err(error) => upid.fail(not_saved(error)),
            }
            // Posted behind the continuations of `saved`, which therefore run before the next message.
            upid.post(Event::Continuation(Box::new(move |_, _| drop(held))));
            drop(running);
        }));
        saved
    }

    /// Checks an encoded value, and makes it the next one to be written.
    fn stage_for_saving(&self, value: Vec<u8>) -> Result<Arc<Writer>, StateError> {
        if value.len() > MAX_BYTES {
            return Err(StateError::TooLarge(value.len()));
        }
        let writer = match &self.saving {
            Saving::Allowed(writer) => writer.clone(),
            Saving::NotLoaded => return Err(StateError::NotLoaded),
            Saving::Interrupted => return Err(StateError::Interrupted),
        };
        (writer.check)(&value)?;
        *writer.unsaved.lock() = Some(value);
        Ok(writer)
    }
}
