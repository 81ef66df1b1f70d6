//! Leader election among several schedulers, using a lease in their shared store.
//!
//! The active scheduler writes its URL to the `holder` entry and renews `alive` every few seconds. If neither
//! changes within the lease timeout, a standby replaces `holder`. Every write is conditional on the version
//! of `holder`, which fences the previous holder: it can no longer write, and it launches only what it has
//! stored.

use std::time::Duration;

use libprocess::{Context, Future, Promise};
use mesos_api::store::{List, Query, StoreError, Transaction, Version};

use super::{HaMode, Host, Hosted, LeadershipEvent};

/// The names of the lease entries. Services and jobs have separate leases.
pub(super) fn holder<S: Hosted>() -> String {
    format!("{}.holder", S::ID)
}
fn alive<S: Hosted>() -> String {
    format!("{}.holder.alive", S::ID)
}

/// The interval between lease renewals.
const RENEW_INTERVAL: Duration = Duration::from_secs(3);
/// A standby takes over after this long without a renewal.
const LEASE_TIMEOUT: Duration = Duration::from_secs(10);
/// The delay before retrying while the store is unavailable.
pub(super) const RETRY: Duration = Duration::from_millis(500);

/// The result of a renewal.
pub(super) enum LeaseStatus {
    Held,
    Lost,
    /// The store is unavailable.
    Unknown,
}

/// This scheduler's view of the lease.
#[derive(Default)]
pub(super) struct Lease {
    /// The version of the `holder` entry, while this scheduler holds the lease.
    held: Option<Version>,
    /// The URL of the lease holder, if it is another scheduler.
    pub(super) holder_url: Option<String>,
}

impl Lease {
    /// Returns the entry and version that every write is conditional on.
    pub(super) fn fence<S: Hosted>(&self) -> Option<(String, Version)> {
        self.held.map(|version| (holder::<S>(), version))
    }
}

fn entry(name: String, version: Version) -> std::collections::BTreeMap<String, Version> {
    [(name, version)].into()
}

impl<S: Hosted> Host<S> {
    pub(super) fn is_leased(&self) -> bool {
        matches!(self.options.ha_mode, HaMode::Leased(..))
    }

    /// Waits until the lease is free or has expired, then acquires it. `seen` is the version of the lease
    /// entries that were just read.
    pub(super) fn campaign(&mut self, seen: Option<Version>, ctx: &mut Context<Self>) {
        let query = Query { prefix: holder::<S>(), changed: seen.map(|seen| (seen, LEASE_TIMEOUT)) };
        let listed = self.options.store.list(query);
        ctx.then(listed, move |host, listed, ctx| match listed {
            Ok(Ok(list)) => host.on_lease_read(&list, seen == Some(list.version), ctx),
            Ok(Err(StoreError::Refused(why))) => (host.options.on_event)(LeadershipEvent::Failed(why)),
            // While the masters elect a leader, the holder cannot renew the lease either.
            Ok(Err(_)) | Err(_) => {
                ctx.delay(RETRY, |host, ctx| host.campaign(None, ctx));
            }
        });
    }

    fn on_lease_read(&mut self, list: &List, is_expired: bool, ctx: &mut Context<Self>) {
        let found = list.entries.get(&holder::<S>()).map(|entry| (entry.version, entry.value.clone()));
        match found {
            // If the URL is our own, this process has restarted and takes the lease back.
            Some((_, url)) if !is_expired && url != self.options.url => {
                if self.lease.holder_url.as_ref() != Some(&url) {
                    (self.options.on_event)(LeadershipEvent::Standby(url.clone()));
                }
                self.lease.holder_url = Some(url);
                self.campaign(Some(list.version), ctx);
            }
            found => self.take_lease(found.map_or(Version::NONE, |(version, _)| version), ctx),
        }
    }

    fn take_lease(&mut self, from: Version, ctx: &mut Context<Self>) {
        let set = [(holder::<S>(), self.options.url.clone()), (alive::<S>(), String::new())].into();
        let taken = self.options.store.change(Transaction {
            expected: entry(holder::<S>(), from),
            set,
            ..Transaction::default()
        });
        ctx.then(taken, |host, taken, ctx| match taken {
            Ok(Ok(version)) => {
                host.lease = Lease { held: Some(version), holder_url: None };
                host.begin(ctx);
                host.schedule_renewal(version, ctx);
            }
            _ => {
                ctx.delay(RETRY, |host, ctx| host.campaign(None, ctx));
            }
        });
    }

    fn schedule_renewal(&mut self, held: Version, ctx: &mut Context<Self>) {
        ctx.delay(RENEW_INTERVAL, move |host, ctx| {
            if host.lease.held == Some(held) {
                let checked = host.check_lease(ctx);
                ctx.then(checked, move |host, _, ctx| host.schedule_renewal(held, ctx));
            }
        });
    }

    /// Renews the lease. If another scheduler has taken over, this scheduler becomes a standby.
    pub(super) fn check_lease(&mut self, ctx: &mut Context<Self>) -> Future<LeaseStatus> {
        let Some(held) = self.lease.held else {
            return Future::ready(if self.is_leased() { LeaseStatus::Lost } else { LeaseStatus::Held });
        };
        let set = [(alive::<S>(), String::new())].into();
        let written = self.options.store.change(Transaction {
            expected: entry(holder::<S>(), held),
            set,
            ..Transaction::default()
        });
        let (promise, checked) = Promise::new();
        ctx.then(written, move |host, written, ctx| {
            let status = match written {
                Ok(Err(StoreError::Conflict(_))) => LeaseStatus::Lost,
                Ok(Err(StoreError::Unavailable(_))) => LeaseStatus::Unknown,
                _ => LeaseStatus::Held,
            };
            if matches!(status, LeaseStatus::Lost) && host.lease.held == Some(held) {
                host.lease.held = None;
                host.stop_scheduler(ctx);
                host.campaign(None, ctx);
            }
            promise.set(status);
        });
        checked
    }

    /// Stops the scheduler and releases the lease, so that a standby can take over immediately. Call this
    /// before the process exits.
    pub fn leave(&mut self, ctx: &mut Context<Self>) -> Future<()> {
        self.stop_scheduler(ctx);
        let Some(held) = self.lease.held.take() else { return Future::ready(()) };
        let delete = [holder::<S>(), alive::<S>()].into();
        let left = self.options.store.change(Transaction {
            expected: entry(holder::<S>(), held),
            delete,
            ..Transaction::default()
        });
        left.outcome().map(|_| ())
    }
}
