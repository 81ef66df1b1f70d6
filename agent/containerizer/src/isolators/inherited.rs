//! Per-container isolator settings that nested containers inherit unless they request their own.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use mesos_api::v1::ContainerId;

pub(super) struct Inherited<T>(Mutex<BTreeMap<ContainerId, T>>);

impl<T> Default for Inherited<T> {
    fn default() -> Self {
        Inherited(Mutex::default())
    }
}

impl<T: Clone> Inherited<T> {
    fn all(&self) -> MutexGuard<'_, BTreeMap<ContainerId, T>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the value of the nearest ancestor that has one.
    pub(super) fn of_ancestor(&self, container: &ContainerId) -> Option<T> {
        let (all, mut outer) = (self.all(), container.parent.as_deref());
        while let Some(id) = outer {
            if let Some(given) = all.get(id) {
                return Some(given.clone());
            }
            outer = id.parent.as_deref();
        }
        None
    }

    pub(super) fn any(&self, is_it: impl Fn(&T) -> bool) -> bool {
        self.all().values().any(is_it)
    }

    pub(super) fn insert(&self, container: &ContainerId, given: T) {
        self.all().insert(container.clone(), given);
    }

    pub(super) fn forget(&self, container: &ContainerId) {
        self.all().remove(container);
    }
}
