//! Extensions, such as hooks and isolators, that an embedding program adds to Mesos.
//!
//! Extensions are called through a `Monitor`, which sees panics and calls that do not return.

use std::collections::BTreeSet;
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Makes the calls of one kind of extension, and knows which have panicked or not returned. Clones share their state.
#[derive(Clone, Default)]
pub struct Monitor(Arc<Mutex<Calls>>);

#[derive(Default)]
struct Calls {
    n_started: u64,
    /// The serial numbers of the calls that have not returned.
    running: BTreeSet<u64>,
    n_failures: u64,
}

impl Monitor {
    fn calls(&self) -> MutexGuard<'_, Calls> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs `call`, and knows meanwhile that it has not returned. A panic propagates.
    pub fn time<A>(&self, call: impl FnOnce() -> A) -> A {
        struct Running<'a>(&'a Monitor, u64);
        impl Drop for Running<'_> {
            fn drop(&mut self) {
                self.0.calls().running.remove(&self.1);
            }
        }
        let _running = {
            let Calls { n_started, running, .. } = &mut *self.calls();
            *n_started += 1;
            running.insert(*n_started);
            Running(self, *n_started)
        };
        call()
    }

    /// Like [`time`](Self::time), but a panic counts as a failure, and returns `None`.
    pub fn call<A>(&self, call: impl FnOnce() -> A) -> Option<A> {
        self.time(|| catch_unwind(AssertUnwindSafe(call))).inspect_err(|_| self.count_failure()).ok()
    }

    /// Counts a call that has failed, for example by taking too long.
    pub fn count_failure(&self) {
        self.calls().n_failures += 1;
    }

    /// Returns how many calls have failed.
    pub fn n_failures(&self) -> u64 {
        self.calls().n_failures
    }

    /// Returns a function to call at intervals. It returns in how many checks in a row it has seen the oldest running call.
    /// Unlike the time of a call, that number does not grow while the whole process is suspended.
    pub fn age_in_checks(&self) -> impl FnMut() -> u32 + Send + use<> {
        let (monitor, mut seen, mut n_checks) = (self.clone(), None, 0u32);
        move || {
            let oldest = monitor.calls().running.first().copied();
            let before = if std::mem::replace(&mut seen, oldest) == oldest { n_checks } else { 0 };
            n_checks = before.saturating_add(oldest.is_some().into());
            n_checks
        }
    }
}

/// A list of extensions of one kind, in call order.
pub struct Extensions<T: ?Sized> {
    all: Vec<Arc<T>>,
    monitor: Monitor,
}

impl<T: ?Sized> Extensions<T> {
    /// Appends an extension.
    pub fn add(&mut self, part: Arc<T>) {
        self.all.push(part);
    }

    /// Returns true if there are no extensions.
    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Iterates over the extensions in call order.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<T>> {
        self.all.iter()
    }

    /// Returns the monitor that [`ask`](Self::ask) uses. Clones of this list share it.
    pub fn monitor(&self) -> &Monitor {
        &self.monitor
    }

    /// Calls `ask` on each extension and yields the results. A panic is logged and yields `None`.
    pub fn ask<A>(&self, ask: impl Fn(&T) -> A) -> impl Iterator<Item = Option<A>> {
        self.all.iter().map(move |part| {
            let answer = self.monitor.call(|| ask(part));
            if answer.is_none() {
                tracing::error!(kind = std::any::type_name::<T>(), "an extension panicked");
            }
            answer
        })
    }
}

impl<T: ?Sized> Default for Extensions<T> {
    fn default() -> Self {
        Extensions { all: Vec::new(), monitor: Monitor::default() }
    }
}

impl<T: ?Sized> Clone for Extensions<T> {
    fn clone(&self) -> Self {
        Extensions { all: self.all.clone(), monitor: self.monitor.clone() }
    }
}

impl<T: ?Sized> PartialEq for Extensions<T> {
    /// Compares by pointer identity.
    fn eq(&self, other: &Self) -> bool {
        self.all.len() == other.all.len()
            && self.iter().zip(other.iter()).all(|(one, other)| Arc::ptr_eq(one, other))
    }
}

impl<T: ?Sized> fmt::Debug for Extensions<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} parts", self.all.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_call_that_does_not_return_ages() {
        let monitor = Monitor::default();
        let mut age = monitor.age_in_checks();
        assert_eq!([monitor.call(&mut age), monitor.call(&mut age)], [Some(1); 2]);
        assert_eq!(monitor.call(|| [age(), age(), monitor.call(&mut age).unwrap()]), Some([1, 2, 3]));
        assert_eq!(monitor.call(|| panic!("on purpose")), None::<()>);
        assert_eq!((age(), age(), monitor.n_failures()), (0, 0, 1));
    }
}
