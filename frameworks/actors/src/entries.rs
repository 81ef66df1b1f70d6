//! Keeps the actors' [state](libprocess::state) in the masters' store. [`mesos_api::actors`] names the entries.

use std::collections::BTreeMap;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use libprocess::Future;
use libprocess::state::{StoreError, Versioned};
use mesos_api::actors::{MOVED, STATE_SUFFIX, state_prefix};
use mesos_api::store::{self, Entry, Query, Store, Transaction, Version};

pub(crate) fn state_entry(program: &str, key: &str) -> String {
    format!("{}{key}{STATE_SUFFIX}", state_prefix(program))
}

/// Fails while the entries may be older than what runs.
pub(crate) fn accepted(list: store::List) -> Result<store::List, store::StoreError> {
    if list.restore_pending {
        let why = "a restored backup waits for `mesos admin masters accept`";
        return Err(store::StoreError::Unavailable(why.to_owned()));
    }
    Ok(list)
}

pub(crate) fn read_entry(
    store: &dyn Store,
    name: String,
) -> Future<Result<Option<Entry>, store::StoreError>> {
    let list = store.list(Query { prefix: name.clone(), changed: None });
    list.map(move |list| Ok(accepted(list?)?.entries.remove(&name)))
}

pub(crate) fn read_state(store: &dyn Store, name: String) -> Future<Result<Option<Versioned>, StoreError>> {
    read_entry(store, name.clone()).map(move |entry| {
        let Some(Entry { version, value }) = entry.map_err(converted)? else { return Ok(None) };
        if value.starts_with(MOVED) {
            let why =
                format!("it has {value}. To start empty, delete this note with `mesos actors state remove`");
            return Err(StoreError::Failed(why));
        }
        let damaged = |error| StoreError::Failed(format!("the entry `{name}` is damaged: {error}"));
        Ok(Some(Versioned { version: version.0, value: BASE64_STANDARD.decode(value).map_err(damaged)? }))
    })
}

/// Writes the entry `name` if it has the version `expected`, and the entries in `also_expected` have theirs.
pub(crate) fn write_state(
    store: &dyn Store,
    name: String,
    expected: Option<u64>,
    value: Vec<u8>,
    mut also_expected: BTreeMap<String, Version>,
) -> Future<Result<u64, StoreError>> {
    also_expected.insert(name.clone(), expected.map_or(Version::NONE, Version));
    let set = [(name, BASE64_STANDARD.encode(value))].into();
    let changed = store.change(Transaction { expected: also_expected, set, ..Transaction::default() });
    changed.map(|changed| changed.map(|version| version.0).map_err(converted))
}

pub(crate) fn converted(error: store::StoreError) -> StoreError {
    match error {
        store::StoreError::Conflict(_) => StoreError::Conflict,
        store::StoreError::Refused(why) => StoreError::Failed(format!("the master refused: {why}")),
        store::StoreError::Unavailable(why) => StoreError::Unavailable(why),
    }
}

/// Waits for a request to the masters.
pub(crate) async fn answered<T>(
    request: Future<Result<T, store::StoreError>>,
) -> Result<T, store::StoreError> {
    request.await.unwrap_or_else(|error| Err(store::StoreError::Unavailable(error.to_string())))
}
