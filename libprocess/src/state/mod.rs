//! State that survives a process: one bounded value for each process ID.
//!
//! [`Context::load_state`] reads the value and takes it over, and [`Context::save_state`] replaces it. The value is kept in the
//! node's [`StateStore`]: in [files](crate::NodeBuilder::state_dir), or on the disk of a simulated machine.
//!
//! The stored record carries an epoch, which each load increments with a compare-and-set. An instance writes only while the record has
//! its epoch, so a replaced instance is fenced off. See Burrows, "The Chubby lock service", 2006, section 2.4.

mod files;
mod record;

use std::sync::Arc;

#[cfg(feature = "sim")]
pub(crate) use files::Disk;
pub(crate) use files::{FileStore, RealDisk};
use record::Claim;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::codec;
use crate::context::Context;
use crate::event::Event;
use crate::exit::ExitReason;
use crate::future::{Future, Promise};
use crate::process::Process;

/// The maximum size of a process's encoded state, in bytes.
pub const MAX_BYTES: usize = 1 << 20;

/// A stored value, and the version that its last write gave it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Versioned {
    /// Differs from every earlier version of the same key.
    pub version: u64,
    /// At most [`MAX_BYTES`], plus a short header.
    pub value: Vec<u8>,
}

/// Why a [`StateStore`] has not completed a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum StoreError {
    /// The key does not have the expected version.
    #[error("the value has changed")]
    Conflict,
    /// A write may or may not take effect. The request is retried.
    #[error("{0}")]
    Unavailable(String),
    /// Retrying will not help.
    #[error("{0}")]
    Failed(String),
}

/// A durable map with compare-and-set. No method blocks. A future that fails counts as [`StoreError::Unavailable`].
pub trait StateStore: Send + Sync {
    /// Returns the value of `key`, if it has one.
    fn read(&self, key: &str) -> Future<Result<Option<Versioned>, StoreError>>;

    /// Replaces the value of `key` if its version is `expected`, where `None` stands for an absent key. Resolves to the new
    /// version once the value is durable.
    fn compare_and_set(
        &self,
        key: &str,
        expected: Option<u64>,
        value: Vec<u8>,
    ) -> Future<Result<u64, StoreError>>;
}

#[derive(Clone, Debug, thiserror::Error)]
enum StateError {
    #[error("this node has no state store; set `NodeBuilder::state_dir`")]
    NoStore,
    #[error(
        "state is stored by process ID, and a generated ID may name another process next time; use a fixed ID"
    )]
    GeneratedId,
    #[error("call `load_state` first, and wait for its continuation")]
    NotLoaded,
    #[error("it has {0} bytes, and the limit is 1 MiB")]
    TooLarge(usize),
    #[error("a newer instance has loaded it")]
    Fenced,
    #[error("the stored record has an unknown format")]
    UnknownFormat,
    #[error("{0}")]
    Codec(String),
    #[error(transparent)]
    Store(StoreError),
}

/// Writes the state of one process, one value at a time.
pub(crate) struct Writer {
    /// An error is final, because the process no longer knows what is stored.
    claim: tokio::sync::Mutex<Result<Claim, StateError>>,
    /// The latest value, until its write begins.
    unsaved: parking_lot::Mutex<Option<Vec<u8>>>,
    /// Decodes a value as `load_state` will. One that fails must not replace a good one.
    check: fn(&[u8]) -> Result<(), StateError>,
}

fn decode<T: DeserializeOwned>(value: &[u8]) -> Result<T, StateError> {
    codec::decode(std::any::type_name::<T>(), value).map_err(|error| StateError::Codec(error.to_string()))
}

impl Writer {
    async fn flush(&self) -> Result<(), StateError> {
        let mut locked = self.claim.lock().await;
        let claim = locked.as_mut().map_err(|error| error.clone())?;
        let Some(value) = self.unsaved.lock().take() else { return Ok(()) };
        claim.write(&value).await.inspect_err(|error| *locked = Err(error.clone()))
    }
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
