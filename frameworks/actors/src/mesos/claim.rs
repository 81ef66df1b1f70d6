//! Gives a program's saved state to one of its copies: the last one that has begun to use it.
//!
//! A copy writes its ID to the entry `actors/PROGRAM/.claim` before it first reads state. Each of its writes is conditional on
//! that entry's version, and it watches the entry to learn that it was replaced. A program without state claims nothing.

use std::sync::Arc;
use std::time::Duration;

use libprocess::{Context, Future, Process, Promise};
use mesos_api::store::{List, Query, Store, StoreError, Transaction, Version, WAIT_MAX};

use crate::error::ActorError;

const RETRY_DELAY: Duration = Duration::from_millis(200);

/// The version of the claim's entry, as this copy has written it.
type Claimed = Result<Version, StoreError>;

pub(super) struct Claim {
    store: Arc<dyn Store>,
    entry: String,
    copy_id: String,
    state: State,
    on_lost: Option<Promise<()>>,
}

#[derive(Clone, Copy)]
enum State {
    Unclaimed,
    Held(Version),
    Lost,
}

impl Process for Claim {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        self.copy_id = ctx.uuid().to_string();
    }
}

pub(super) fn entry_of(program: &str) -> String {
    format!("actors/{program}/.claim")
}

/// Fails while the entries may be older than what runs.
pub(super) fn accepted(list: List) -> Result<List, StoreError> {
    if list.restore_pending {
        let why = "a restored backup waits for `mesos admin masters accept`";
        return Err(StoreError::Unavailable(why.to_owned()));
    }
    Ok(list)
}

impl Claim {
    pub(super) fn new(store: Arc<dyn Store>, program: &str, on_lost: Promise<()>) -> Claim {
        let (entry, on_lost) = (entry_of(program), Some(on_lost));
        Claim { store, entry, copy_id: String::new(), state: State::Unclaimed, on_lost }
    }

    /// Takes the claim, unless this copy has done so before. The caller retries after a conflict or an unknown outcome.
    pub(super) fn acquire(&mut self, ctx: &mut Context<Self>) -> Future<Claimed> {
        if let Some(decided) = self.decided() {
            return Future::ready(decided);
        }
        let list = self.store.list(Query { prefix: self.entry.clone(), changed: None });
        ctx.and_then(list, |claim, list, ctx| match list.and_then(accepted) {
            Ok(list) => claim.take_over(&list, ctx),
            Err(error) => Future::ready(Err(error)),
        })
    }

    fn decided(&self) -> Option<Claimed> {
        match self.state {
            State::Unclaimed => None,
            State::Held(version) => Some(Ok(version)),
            State::Lost => Some(Err(StoreError::Refused(ActorError::Replaced.to_string()))),
        }
    }

    fn take_over(&mut self, list: &List, ctx: &mut Context<Self>) -> Future<Claimed> {
        // Several actors load their state at once.
        if let Some(decided) = self.decided() {
            return Future::ready(decided);
        }
        let current = list.entries.get(&self.entry);
        if let Some(own) = current.filter(|entry| entry.value == self.copy_id) {
            return Future::ready(self.hold(own.version, ctx));
        }
        let written = self.store.change(Transaction {
            expected: [(self.entry.clone(), current.map_or(Version::NONE, |entry| entry.version))].into(),
            set: [(self.entry.clone(), self.copy_id.clone())].into(),
            ..Transaction::default()
        });
        ctx.map(written, |claim, written, ctx| claim.hold(written?, ctx))
    }

    fn hold(&mut self, version: Version, ctx: &mut Context<Self>) -> Claimed {
        if let Some(decided) = self.decided() {
            return decided;
        }
        self.state = State::Held(version);
        self.watch(version, None, ctx);
        Ok(version)
    }

    /// Long-polls the entry. `seen` is the version of the last list.
    fn watch(&mut self, held: Version, seen: Option<Version>, ctx: &mut Context<Self>) {
        let query = Query { prefix: self.entry.clone(), changed: seen.map(|seen| (seen, WAIT_MAX)) };
        ctx.then(self.store.list(query), move |claim, list, ctx| {
            let Ok(Ok(list)) = list.map(|list| list.and_then(accepted)) else {
                ctx.delay(RETRY_DELAY, move |claim, ctx| claim.watch(held, None, ctx));
                return;
            };
            if list.entries.get(&claim.entry).is_some_and(|entry| entry.version == held) {
                return claim.watch(held, Some(list.version), ctx);
            }
            claim.state = State::Lost;
            if let Some(on_lost) = claim.on_lost.take() {
                on_lost.set(());
            }
        });
    }
}
