//! Keeps the actors' [state](libprocess::state) in the masters' store, as the entries `actors/PROGRAM/KEY/state`.

use std::sync::Arc;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use libprocess::Future;
use libprocess::state::{StateStore, StoreError, Versioned};
use mesos_api::store::{self, Query, Store, Transaction, Version};
use mesos_driver::store::MastersStore;

pub(super) struct InMasters {
    pub(super) store: Arc<MastersStore>,
    /// The framework's name. Each account has its own entries.
    pub(super) program: String,
}

impl InMasters {
    /// Entries are read by prefix. The suffix keeps `shard-1` from matching `shard-10`.
    fn name(&self, key: &str) -> String {
        format!("actors/{}/{key}/state", self.program)
    }
}

impl StateStore for InMasters {
    fn read(&self, key: &str) -> Future<Result<Option<Versioned>, StoreError>> {
        let name = self.name(key);
        self.store.list(Query { prefix: name.clone(), changed: None }).map(move |list| {
            let mut list = list.map_err(converted)?;
            if list.restore_pending {
                return Err(StoreError::Unavailable(
                    "a restored backup waits for `mesos admin masters accept`".to_owned(),
                ));
            }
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
        let name = self.name(key);
        let transaction = Transaction {
            expected: [(name.clone(), expected.map_or(Version::NONE, Version))].into(),
            set: [(name, BASE64_STANDARD.encode(value))].into(),
            ..Transaction::default()
        };
        self.store.change(transaction).map(|changed| changed.map(|version| version.0).map_err(converted))
    }
}

fn converted(error: store::StoreError) -> StoreError {
    match error {
        store::StoreError::Conflict(_) => StoreError::Conflict,
        store::StoreError::Refused(why) => StoreError::Failed(format!("the master refused: {why}")),
        store::StoreError::Unavailable(why) => StoreError::Unavailable(why),
    }
}
