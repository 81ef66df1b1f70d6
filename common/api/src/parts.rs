//! Extensions, such as hooks and isolators, that an embedding program adds to Mesos.

use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// A list of extensions of one kind, in call order. Each has a count of its panics, which clones share.
pub struct Extensions<T: ?Sized>(Vec<(Arc<T>, Arc<AtomicU64>)>);

impl<T: ?Sized> Extensions<T> {
    /// The empty list.
    pub const NONE: Extensions<T> = Extensions(Vec::new());

    /// Appends an extension.
    pub fn add(&mut self, part: Arc<T>) {
        self.0.push((part, Arc::default()));
    }

    /// Returns true if there are no extensions.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Iterates over the extensions in call order.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<T>> {
        self.0.iter().map(|(part, _)| part)
    }

    /// Returns how often an extension has panicked in [`ask`](Self::ask).
    pub fn n_panics(&self) -> u64 {
        self.0.iter().map(|(_, n_panics)| n_panics.load(Ordering::Relaxed)).sum()
    }

    /// Calls `ask` on each extension and yields the results. A panic is logged and yields `None`.
    pub fn ask<A>(&self, ask: impl Fn(&T) -> A) -> impl Iterator<Item = Option<A>> {
        self.0.iter().map(move |(part, n_panics)| {
            let answer = catch_unwind(AssertUnwindSafe(|| ask(part)));
            n_panics.fetch_add(u64::from(answer.is_err()), Ordering::Relaxed);
            answer
                .inspect_err(|_| tracing::error!(kind = std::any::type_name::<T>(), "an extension panicked"))
                .ok()
        })
    }
}

impl<T: ?Sized> Default for Extensions<T> {
    fn default() -> Self {
        Extensions::NONE
    }
}

impl<T: ?Sized> Clone for Extensions<T> {
    fn clone(&self) -> Self {
        Extensions(self.0.clone())
    }
}

impl<T: ?Sized> PartialEq for Extensions<T> {
    /// Compares by pointer identity.
    fn eq(&self, other: &Self) -> bool {
        self.0.len() == other.0.len()
            && self.iter().zip(other.iter()).all(|(one, other)| Arc::ptr_eq(one, other))
    }
}

impl<T: ?Sized> fmt::Debug for Extensions<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} parts", self.0.len())
    }
}
