//! The state store of a run: the masters' store, used only while this copy of the program has the [claim](super::claim).

use std::sync::Arc;

use libprocess::state::{StateStore, StoreError, Versioned};
use libprocess::{Future, Pid};
use mesos_api::actors::claim_entry;
use mesos_api::store::Version;
use mesos_driver::store::MastersStore;

use super::claim::Claim;
use crate::entries::{self, state_entry};

pub(super) struct InMasters {
    pub(super) claim: Pid<Claim>,
    pub(super) store: Arc<MastersStore>,
    /// See [`Owner::name`](super::claim::Owner::name).
    pub(super) program: String,
}

impl InMasters {
    /// Sends a request once this copy of the program has the claim. `request` gets the claim's version.
    fn with_claim<T: Send + 'static>(
        &self,
        request: impl FnOnce(&MastersStore, Version) -> Future<Result<T, StoreError>> + Send + 'static,
    ) -> Future<Result<T, StoreError>> {
        let store = self.store.clone();
        let claimed = self.claim.dispatch_async(Claim::acquire);
        let answer = claimed.map(move |claimed| match claimed {
            Ok(version) => request(&store, version),
            Err(error) => Future::ready(Err(entries::converted(error))),
        });
        answer.flatten()
    }
}

impl StateStore for InMasters {
    fn read(&self, key: &str) -> Future<Result<Option<Versioned>, StoreError>> {
        let name = state_entry(&self.program, key);
        self.with_claim(|store, _| entries::read_state(store, name))
    }

    fn compare_and_set(
        &self,
        key: &str,
        expected: Option<u64>,
        value: Vec<u8>,
    ) -> Future<Result<u64, StoreError>> {
        let name = state_entry(&self.program, key);
        let claim = claim_entry(&self.program);
        self.with_claim(move |store, claimed| {
            entries::write_state(store, name, expected, value, [(claim, claimed)].into())
        })
    }
}
