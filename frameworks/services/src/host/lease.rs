//! Which of several schedulers works: a lease in their store.
//!
//! The one that works writes its URL to the entry `holder`, and `alive` every few seconds. When neither has changed for a while,
//! another one replaces `holder`. All its changes depend on the version of `holder`, so the old one can store nothing any more,
//! and launches only what it has stored.

use std::time::Duration;

use api::store::{Change, List, Query, StoreError, Version};
use libprocess::{Abandoned, Context, Future, Promise};

use super::{Host, Hosted, Seat, Told};

/// The entries of the lease of services, or of jobs.
fn holder<S: Hosted>() -> String {
    format!("{}.holder", S::ID)
}
fn alive<S: Hosted>() -> String {
    format!("{}.holder.alive", S::ID)
}

/// The time between two signs of life.
const BEAT: Duration = Duration::from_secs(3);
/// After this time without one, another scheduler takes over.
const PATIENCE: Duration = Duration::from_secs(10);
/// How soon the store is asked again when it does not answer.
const RETRY: Duration = Duration::from_millis(500);

/// What this scheduler knows of the lease.
#[derive(Default)]
pub(super) struct Lease {
    /// The version of the entry `holder`, while this scheduler holds the lease.
    held: Option<Version>,
    /// The URL of another one that holds it.
    pub(super) elsewhere: Option<String>,
}

impl Lease {
    /// The entry on which all changes depend.
    pub(super) fn fence<S: Hosted>(&self) -> Option<(String, Version)> {
        self.held.map(|version| (holder::<S>(), version))
    }
}

fn entry(name: String, version: Version) -> std::collections::BTreeMap<String, Version> {
    [(name, version)].into()
}

impl<S: Hosted> Host<S> {
    /// Waits until the lease is free, and takes it. `seen`: the version of its entries, which were read just now.
    pub(super) fn compete(&mut self, seen: Option<Version>, ctx: &mut Context<Self>) {
        let query = Query { prefix: holder::<S>(), changed: seen.map(|seen| (seen, PATIENCE)) };
        let listed = self.options.store.list(query);
        ctx.then(listed, move |host, listed, ctx| match listed {
            Ok(Ok(list)) => host.lease_is(&list, seen == Some(list.version), ctx),
            Ok(Err(StoreError::Refused(why))) => (host.options.told)(Told::Failed(why)),
            // While the masters elect a leader, the holder cannot write either.
            Ok(Err(_)) | Err(Abandoned) => {
                ctx.delay(RETRY, |host, ctx| host.compete(None, ctx));
            }
        });
    }

    fn lease_is(&mut self, list: &List, is_silent: bool, ctx: &mut Context<Self>) {
        let found = list.entries.get(&holder::<S>()).map(|entry| (entry.version, entry.value.clone()));
        match found {
            // The same URL: this process has restarted.
            Some((_, url)) if !is_silent && url != self.options.url => {
                if self.lease.elsewhere.as_ref() != Some(&url) {
                    (self.options.told)(Told::StandsBy(url.clone()));
                }
                self.lease.elsewhere = Some(url);
                self.compete(Some(list.version), ctx);
            }
            found => self.take_lease(found.map_or(Version::NONE, |(version, _)| version), ctx),
        }
    }

    fn take_lease(&mut self, from: Version, ctx: &mut Context<Self>) {
        let set = [(holder::<S>(), self.options.url.clone()), (alive::<S>(), String::new())].into();
        let taken = self.options.store.change(Change {
            expected: entry(holder::<S>(), from),
            set,
            ..Change::default()
        });
        ctx.then(taken, |host, taken, ctx| match taken {
            Ok(Ok(version)) => {
                host.lease = Lease { held: Some(version), elsewhere: None };
                host.begin(ctx);
                host.beat_later(version, ctx);
            }
            _ => {
                ctx.delay(RETRY, |host, ctx| host.compete(None, ctx));
            }
        });
    }

    fn beat_later(&mut self, held: Version, ctx: &mut Context<Self>) {
        ctx.delay(BEAT, move |host, ctx| {
            if host.lease.held == Some(held) {
                let checked = host.check_lease(ctx);
                ctx.then(checked, move |host, _, ctx| host.beat_later(held, ctx));
            }
        });
    }

    /// Shows that this scheduler is there. False if another one has taken over; then this one stands by.
    pub(super) fn check_lease(&mut self, ctx: &mut Context<Self>) -> Future<bool> {
        let Some(held) = self.lease.held else {
            return Future::ready(!matches!(self.options.seat, Seat::OneOfSeveral(..)));
        };
        let set = [(alive::<S>(), String::new())].into();
        let written = self.options.store.change(Change {
            expected: entry(holder::<S>(), held),
            set,
            ..Change::default()
        });
        let (promise, checked) = Promise::new();
        ctx.then(written, move |host, written, ctx| {
            let is_lost = matches!(written, Ok(Err(StoreError::Conflict(_))));
            if is_lost && host.lease.held == Some(held) {
                host.lease.held = None;
                host.end(ctx);
                host.compete(None, ctx);
            }
            promise.set(!is_lost);
        });
        checked
    }

    /// Ends the scheduler, and lets another one take over at once. To be called before the process ends.
    pub fn leave(&mut self, ctx: &mut Context<Self>) -> Future<()> {
        self.end(ctx);
        let Some(held) = self.lease.held.take() else { return Future::ready(()) };
        let delete = [holder::<S>(), alive::<S>()].into();
        let left = self.options.store.change(Change {
            expected: entry(holder::<S>(), held),
            delete,
            ..Change::default()
        });
        left.outcome().map(|_| ())
    }
}
