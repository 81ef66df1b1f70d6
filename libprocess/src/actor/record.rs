//! The fenced record of one process in a [`StateStore`].
//!
//! Only this module decides who may save. A store provides a read and a compare-and-set, and nothing else.

use std::sync::Arc;
use std::time::Duration;

use super::store::{StateStore, StoreError};
use super::upid::Upid;
use crate::base::backoff::Backoff;
use crate::future::Future;

/// The version of a record. [`Claim::read`] is the place for a migration.
const FORMAT: u8 = 1;
/// The version of release 1.0.0, which every later release reads.
const OLDEST_FORMAT: u8 = 1;
const RETRY: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_secs(2));

#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum StateError {
    #[error("this node has no state store; set `NodeBuilder::state_dir`")]
    NoStore,
    #[error(
        "state is stored by process ID, and a generated ID may name another process next time; use a fixed ID"
    )]
    GeneratedId,
    #[error("load it first, with `load_state` or `saved_state`")]
    NotLoaded,
    #[error("an async handler was cancelled, and may have changed only a part of it")]
    Interrupted,
    #[error("it has {0} bytes, and the limit is 1 MiB")]
    TooLarge(usize),
    #[error("a newer instance has loaded it")]
    Fenced,
    #[error("the stored record has an unknown format; a later release may have saved it")]
    UnknownFormat,
    #[error("{0}")]
    Codec(String),
    #[error(transparent)]
    Store(StoreError),
}

/// Stored as the format byte, the epoch in little-endian order, and the value. An encoded value is never empty.
#[derive(Default)]
struct Record {
    version: Option<u64>,
    epoch: u64,
    value: Vec<u8>,
}

/// One instance's right to write a record.
pub(crate) struct Claim {
    process: Upid,
    store: Arc<dyn StateStore>,
    epoch: u64,
    version: Option<u64>,
}

impl Claim {
    /// Takes the record of `process` over, and returns its value.
    pub(crate) async fn take(process: Upid) -> Result<(Claim, Option<Vec<u8>>), StateError> {
        if process.id().ends_with(')') {
            return Err(StateError::GeneratedId);
        }
        let store = process.node().and_then(|node| node.state_store()).ok_or(StateError::NoStore)?;
        let (mut claim, mut backoff) = (Claim { process, store, epoch: 0, version: None }, RETRY);
        loop {
            let Record { version, epoch, value } = claim.read(&mut backoff).await?;
            (claim.version, claim.epoch) = (version, epoch.wrapping_add(1));
            // After an unknown outcome, the next epoch is claimed, because this one may belong to another instance.
            if claim.try_write(&value, &mut backoff).await? {
                return Ok((claim, Some(value).filter(|value| !value.is_empty())));
            }
        }
    }

    async fn write(&mut self, value: &[u8]) -> Result<(), StateError> {
        let mut backoff = RETRY;
        while !self.try_write(value, &mut backoff).await? {
            // The version may have been changed by an attempt whose answer was lost.
            let record = self.read(&mut backoff).await?;
            if record.epoch != self.epoch {
                return Err(StateError::Fenced);
            }
            self.version = record.version;
        }
        Ok(())
    }

    /// Returns whether the write is known to have succeeded.
    async fn try_write(&mut self, value: &[u8], backoff: &mut Backoff) -> Result<bool, StateError> {
        let record = [&[FORMAT][..], &self.epoch.to_le_bytes(), value].concat();
        let written = self.store.compare_and_set(self.process.id(), self.version, record);
        let Some(version) = self.attempt(written, backoff).await? else { return Ok(false) };
        self.version = Some(version);
        Ok(true)
    }

    async fn read(&self, backoff: &mut Backoff) -> Result<Record, StateError> {
        let stored = loop {
            if let Some(stored) = self.attempt(self.store.read(self.process.id()), backoff).await? {
                break stored;
            }
        };
        let Some(stored) = stored else { return Ok(Record::default()) };
        let Some((OLDEST_FORMAT..=FORMAT, rest)) = stored.value.split_first() else {
            return Err(StateError::UnknownFormat);
        };
        let (epoch, value) = rest.split_first_chunk().ok_or(StateError::UnknownFormat)?;
        Ok(Record { version: Some(stored.version), epoch: u64::from_le_bytes(*epoch), value: value.to_vec() })
    }

    /// Waits for a request. If it should be retried, waits for the backoff and returns `None`.
    async fn attempt<T>(
        &self,
        request: Future<Result<T, StoreError>>,
        backoff: &mut Backoff,
    ) -> Result<Option<T>, StateError> {
        let error =
            match request.await.unwrap_or_else(|error| Err(StoreError::Unavailable(error.to_string()))) {
                Ok(value) => return Ok(Some(value)),
                Err(error) => error,
            };
        let may_retry = match error {
            StoreError::Conflict => true,
            // Otherwise the exit would never complete.
            StoreError::Unavailable(_) => !self.process.has_exited() || self.process.has_time_to_stop(),
            StoreError::Failed(_) => false,
        };
        let node = self.process.node().filter(|_| may_retry);
        let Some(elapsed) = node.map(|node| node.sleep(backoff.next_delay())) else {
            return Err(StateError::Store(error));
        };
        if let StoreError::Unavailable(why) = &error {
            tracing::warn!(process = %self.process, why, "the state store is unavailable; retrying");
        }
        elapsed.await.map(|()| None).map_err(|_| StateError::Store(error))
    }
}

/// Writes the state of one process, one value at a time.
pub(crate) struct Writer {
    /// An error is final, because the process no longer knows what is stored.
    pub(crate) claim: tokio::sync::Mutex<Result<Claim, StateError>>,
    /// The latest value, until its write begins.
    pub(crate) unsaved: parking_lot::Mutex<Option<Vec<u8>>>,
    /// Decodes a value as `load_state` will. One that fails must not replace a good one.
    pub(crate) check: fn(&[u8]) -> Result<(), StateError>,
}

impl Writer {
    pub(crate) async fn flush(&self) -> Result<(), StateError> {
        let mut locked = self.claim.lock().await;
        let claim = locked.as_mut().map_err(|error| error.clone())?;
        let Some(value) = self.unsaved.lock().take() else { return Ok(()) };
        claim.write(&value).await.inspect_err(|error| *locked = Err(error.clone()))
    }
}
