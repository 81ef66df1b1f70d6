//! Gives a program's saved state to one of its copies: the last one that has begun to use it.
//!
//! A copy writes its ID to the program's claim before it first reads state. Each of its writes is conditional on
//! that entry's version, and it watches the entry to learn that it was replaced. A program without state claims nothing.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use libprocess::{Context, Process, Promise};
use mesos_api::actors::{Adoption, Claimant, SERVICE_VARIABLE, below_team, claim_entry, team_of};
use mesos_api::store::{Query, Store, StoreError, Transaction, Version, WAIT_MAX};
use mesos_driver::store::MastersStore;

use super::{ConnectOptions, program_name};
use crate::entries::{accepted, answered, read_entry};
use crate::error::ActorError;

const RETRY_DELAY: Duration = Duration::from_millis(200);

/// Whose state a run uses.
pub(super) struct Owner {
    /// `None` for the account.
    pub(super) team: Option<String>,
    /// The name of the program there.
    pub(super) name: String,
    /// Set if release 1.0.0 has stored the state elsewhere.
    adoption: Option<Adoption>,
    /// Set if the name is only that of a file, which another program may have too.
    path: Option<PathBuf>,
}

impl Owner {
    /// A service has its own state, which belongs to its team. Any other run has that of its account and its name.
    pub(super) fn of(options: &ConnectOptions) -> Owner {
        let is_file_name = options.name == program_name();
        let Ok(service) = std::env::var(SERVICE_VARIABLE) else {
            let path = if is_file_name { std::env::current_exe().ok() } else { None };
            return Owner { team: None, name: options.name.clone(), adoption: None, path };
        };
        let has_teams = options.account.is_some();
        let team = if has_teams { team_of(&service, &options.role).map(str::to_owned) } else { None };
        let name = if is_file_name {
            below_team(&service, team.as_deref().unwrap_or_default())
        } else {
            &options.name
        };
        let has_moved = team.is_some() || name != options.name;
        let adoption = Adoption { old_name: options.name.clone(), name: name.to_owned(), team: team.clone() };
        Owner { team, name: name.to_owned(), adoption: has_moved.then_some(adoption), path: None }
    }
}

/// A new version of a program may have another path or other types, but one with nothing in common is another program.
fn check_is_copy(own: &Claimant, holder: &Claimant) -> Result<(), StoreError> {
    match (&own.path, &holder.path) {
        (Some(own_path), Some(path)) if own_path != path && own.types.is_disjoint(&holder.types) => {
            Err(StoreError::Refused(format!(
                "the state under this file name belongs to another program, {}; set `ConnectOptions::name`",
                path.display()
            )))
        }
        _ => Ok(()),
    }
}

pub(super) struct Claim {
    store: Arc<MastersStore>,
    entry: String,
    adoption: Option<Adoption>,
    own: Claimant,
    state: State,
    on_lost: Option<Promise<()>>,
}

#[derive(Clone, Copy)]
enum State {
    Unclaimed,
    /// The version of the entry, as this copy has written it.
    Held(Version),
    Lost,
}

impl Process for Claim {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        self.own.copy = ctx.uuid().to_string();
    }
}

impl Claim {
    pub(super) fn new(
        store: Arc<MastersStore>,
        owner: Owner,
        types: BTreeSet<String>,
        on_lost: Promise<()>,
    ) -> Claim {
        Claim {
            store,
            entry: claim_entry(&owner.name),
            adoption: owner.adoption,
            own: Claimant { path: owner.path, types, ..Claimant::default() },
            state: State::Unclaimed,
            on_lost: Some(on_lost),
        }
    }

    /// Takes the claim, unless this copy has done so before. The caller retries after a conflict or an unknown outcome.
    pub(super) async fn acquire(&mut self, ctx: &mut Context<Self>) -> Result<Version, StoreError> {
        match self.state {
            State::Unclaimed => {}
            State::Held(version) => return Ok(version),
            State::Lost => return Err(StoreError::Refused(ActorError::Replaced.to_string())),
        }
        if let Some(adoption) = &self.adoption {
            match answered(self.store.adopt(adoption)).await {
                // Retrying does not resolve this conflict.
                Err(StoreError::Conflict(why)) => return Err(StoreError::Refused(why)),
                adopted => adopted?,
            }
        }
        let version = self.take_over().await?;
        self.state = State::Held(version);
        self.watch(version, None, ctx);
        Ok(version)
    }

    async fn take_over(&mut self) -> Result<Version, StoreError> {
        let current = answered(read_entry(&*self.store, self.entry.clone())).await?;
        let version = current.as_ref().map_or(Version::NONE, |entry| entry.version);
        let holder = current.map(|entry| Claimant::parse(&entry.value)).unwrap_or_default();
        if holder.copy == self.own.copy {
            return Ok(version);
        }
        check_is_copy(&self.own, &holder)?;
        self.own.is_from_first_release = holder.is_from_first_release;
        let value =
            serde_json::to_string(&self.own).map_err(|error| StoreError::Refused(error.to_string()))?;
        let transaction = Transaction {
            expected: [(self.entry.clone(), version)].into(),
            set: [(self.entry.clone(), value)].into(),
            ..Transaction::default()
        };
        answered(self.store.change(transaction)).await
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
