//! Parts that a program adds to Mesos: hooks, isolators and others.

use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

/// Parts of one kind, in the order in which they are asked.
pub struct Parts<T: ?Sized>(Vec<Arc<T>>);

impl<T: ?Sized> Parts<T> {
    /// No parts.
    pub const NONE: Parts<T> = Parts(Vec::new());

    /// Adds one after the others.
    pub fn add(&mut self, part: Arc<T>) {
        self.0.push(part);
    }

    /// Whether there is none.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// All of them.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<T>> {
        self.0.iter()
    }

    /// The answer of each. `None` for one that panics.
    pub fn ask<A>(&self, ask: impl Fn(&T) -> A) -> impl Iterator<Item = Option<A>> {
        self.0.iter().map(move |part| {
            let answer = catch_unwind(AssertUnwindSafe(|| ask(part)));
            answer.inspect_err(|_| tracing::error!("a part of this program panicked")).ok()
        })
    }
}

impl<T: ?Sized> Default for Parts<T> {
    fn default() -> Self {
        Parts::NONE
    }
}

impl<T: ?Sized> Clone for Parts<T> {
    fn clone(&self) -> Self {
        Parts(self.0.clone())
    }
}

impl<T: ?Sized> PartialEq for Parts<T> {
    /// Whether these are the same parts, not others that do the same.
    fn eq(&self, other: &Self) -> bool {
        self.0.len() == other.0.len()
            && self.0.iter().zip(&other.0).all(|(one, other)| Arc::ptr_eq(one, other))
    }
}

impl<T: ?Sized> fmt::Debug for Parts<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} parts", self.0.len())
    }
}
