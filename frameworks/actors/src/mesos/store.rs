//! Keeps the actors' [state](libprocess::state) in the masters' store, as the entries `actors/PROGRAM/KEY/state`.

use std::sync::Arc;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use libprocess::state::{StateStore, StoreError, Versioned};
use libprocess::{Future, Pid};
use mesos_api::store::{self, Query, Store, Transaction, Version};
use mesos_driver::store::MastersStore;

use super::claim::{self, Claim};

pub(super) struct InMasters {
    pub(super) claim: Pid<Claim>,
    pub(super) store: Arc<MastersStore>,
    /// The framework's name. Each account has its own entries.
    pub(super) program: String,
}

impl InMasters {
    /// Entries are read by prefix. The suffix keeps `shard-1` from matching `shard-10`.
    fn name(&self, key: &str) -> String {
        format!("actors/{}/{key}/state", self.program)
    }

    /// Sends a request once this copy of the program has the claim. `request` gets the claim's version.
    fn with_claim<T: Send + 'static>(
        &self,
        request: impl FnOnce(&MastersStore, Version) -> Future<Result<T, store::StoreError>> + Send + 'static,
    ) -> Future<Result<T, StoreError>> {
        let (store, claimed) = (self.store.clone(), self.claim.dispatch(Claim::acquire).flatten());
        let answer = claimed.map(move |claimed| match claimed {
            Ok(version) => request(&store, version),
            Err(error) => Future::ready(Err(error)),
        });
        answer.flatten().map(|answer| answer.map_err(converted))
    }
}

impl StateStore for InMasters {
    fn read(&self, key: &str) -> Future<Result<Option<Versioned>, StoreError>> {
        let name = self.name(key);
        let query = Query { prefix: name.clone(), changed: None };
        self.with_claim(|store, _| store.list(query)).map(move |list| {
            let mut list = claim::accepted(list?).map_err(converted)?;
            let Some(entry) = list.entries.remove(&name) else { return Ok(None) };
            let damaged = |error| StoreError::Failed(format!("the entry `{name}` is damaged: {error}"));
            let value = BASE64_STANDARD.decode(entry.value).map_err(damaged)?;
            Ok(Some(Versioned { version: entry.version.0, value }))
        })
    }

    fn compare_and_set(
        &self,
        key: &str,
        expected: Option<u64>,
        value: Vec<u8>,
    ) -> Future<Result<u64, StoreError>> {
        let (name, claim_entry) = (self.name(key), claim::entry_of(&self.program));
        let changed = self.with_claim(move |store, claimed| {
            store.change(Transaction {
                expected: [(name.clone(), expected.map_or(Version::NONE, Version)), (claim_entry, claimed)]
                    .into(),
                set: [(name, BASE64_STANDARD.encode(value))].into(),
                ..Transaction::default()
            })
        });
        changed.map(|changed| changed.map(|version| version.0))
    }
}

fn converted(error: store::StoreError) -> StoreError {
    match error {
        store::StoreError::Conflict(_) => StoreError::Conflict,
        store::StoreError::Refused(why) => StoreError::Failed(format!("the master refused: {why}")),
        store::StoreError::Unavailable(why) => StoreError::Unavailable(why),
    }
}
