//! `/actors/key` and `/actors/adopt`: what a team's actors need before they first start. See [`mesos_api::actors`].

use libprocess::http::{Answer, Response, StatusCode};
use libprocess::{Context, Future, quoted};
use mesos_api::actors::{
    Adoption, Claimant, MOVED, NO_TEAM, STATE_SUFFIX, TeamKey, claim_entry, state_prefix,
};
use mesos_api::store::{List, Query, Store, StoreError, Transaction, Version};
use mesos_auth::directory::secrets::{SecretError, SecretRecord};
use mesos_auth::directory::teams::Level;
use mesos_auth::keyring::Keyring;
use mesos_auth::{Action, Permissions};

use super::Identity;
use crate::team_store::{self, answer};
use crate::{LeaderRequest, LocalMaster};

/// The entry of a team's store that has the key, in a cluster without secrets.
const KEY_ENTRY: &str = "key";

impl Identity {
    /// `POST /actors/key?team=TEAM`. The team defaults to the client's.
    pub(super) fn actors_key(&mut self, call: LeaderRequest, ctx: &mut Context<Self>) -> Answer {
        let LeaderRequest { request, permissions, .. } = call;
        let account = permissions.name().unwrap_or_default();
        let team = match (request.query.get("team"), permissions.directory()) {
            (_, None) => NO_TEAM.to_owned(),
            (Some(team), _) => team.clone(),
            (None, Some(directory)) => match directory.default_team(account) {
                Ok(team) => team.unwrap_or(NO_TEAM).to_owned(),
                Err(error) => return Response::text(StatusCode::BAD_REQUEST, error.to_string()).into(),
            },
        };
        if !permissions.has_level(&team, Level::Member) {
            return team_store::members_only(&team).into();
        }
        if let Some(keyring) = self.keyring() {
            return self.key_in_secret(keyring, team, account.to_owned(), ctx).into();
        }
        if !team_store::is_open(&self.security) {
            let why = "deployed actors need a cluster from `mesos init`, or one without authentication";
            return Response::text(StatusCode::BAD_REQUEST, why).into();
        }
        let store = self.master.store(team_store::owner(&team));
        ctx.try_spawn_task(async move {
            answer(key_in_store(&*store).await.map(|key| TeamKey { team, key, secret: None }))
        })
        .into()
    }

    fn key_in_secret(
        &mut self,
        keyring: Keyring,
        team: String,
        account: String,
        ctx: &mut Context<Self>,
    ) -> Future<Response> {
        let name = match team_store::key_secret(&team) {
            Ok(name) => name,
            Err(error) => return Future::ready(Response::text(StatusCode::BAD_REQUEST, error.to_string())),
        };
        let secret = Some(name.to_string());
        if let Some(key) = team_store::key(&self.security, &team) {
            return Future::ready(answer(Ok(TeamKey { team, key, secret })));
        }
        let updated_at = ctx.wall_time().as_secs_f64() as u64;
        // Inside the edit, so that two first requests get the same key.
        let key = self.edit_directory(ctx, move |directory| match keyring.get().decrypt(directory, &name) {
            Err(SecretError::NotFound(_)) => {
                let key = random_key().into_bytes();
                let ciphertext = keyring.get().encrypt(directory, &name, key.clone())?.into();
                directory.set_secret(name, SecretRecord { ciphertext, updated_at, updated_by: account })?;
                Ok(key)
            }
            existing => existing,
        });
        key.map(move |key| match key.map(String::from_utf8) {
            Ok(Ok(key)) => answer(Ok(TeamKey { team, key, secret })),
            Ok(Err(_)) => {
                Response::text(StatusCode::CONFLICT, "the key of the team's actors must be a line of text")
            }
            Err(error) => error.response(|_| StatusCode::BAD_REQUEST),
        })
    }

    /// `POST /actors/adopt`. See [`Adoption`].
    pub(super) fn adopt_state(&mut self, call: LeaderRequest, ctx: &mut Context<Self>) -> Answer {
        let LeaderRequest { request, permissions, .. } = call;
        if !permissions.allow_some(Action::RegisterFramework) {
            return permissions.only_team(Level::Member).into();
        }
        if let Some(refusal) = crate::endpoints::require_json(&request) {
            return refusal.into();
        }
        let adoption: Adoption = match serde_json::from_slice(&request.body) {
            Ok(adoption) => adoption,
            Err(error) => return Response::text(StatusCode::BAD_REQUEST, error.to_string()).into(),
        };
        if let Some(team) = &adoption.team
            && !permissions.has_level(team, Level::Member)
        {
            return team_store::members_only(team).into();
        }
        let adopted = adopt(self.master.clone(), permissions, adoption);
        ctx.try_spawn_task(async { answer(adopted.await) }).into()
    }
}

/// 244 bits from the operating system. The generator of an actor is predictable.
fn random_key() -> String {
    format!("{}{}", uuid::Uuid::new_v4().simple(), uuid::Uuid::new_v4().simple())
}

async fn stored<T>(request: Future<Result<T, StoreError>>) -> Result<T, StoreError> {
    request.await.unwrap_or_else(|error| Err(StoreError::Unavailable(error.to_string())))
}

async fn list(store: &dyn Store, prefix: &str) -> Result<List, StoreError> {
    stored(store.list(Query { prefix: prefix.to_owned(), changed: None })).await
}

/// Sets one entry if it has the version `expected`. Otherwise somebody else is at work, and the client repeats its request.
async fn set(
    store: &dyn Store,
    name: String,
    expected: Option<Version>,
    value: String,
) -> Result<(), StoreError> {
    let expected = expected.map(|version| (name.clone(), version)).into_iter().collect();
    match stored(store.change(Transaction {
        expected,
        set: [(name, value)].into(),
        ..Transaction::default()
    }))
    .await
    {
        Ok(_) => Ok(()),
        Err(StoreError::Conflict(why)) => Err(StoreError::Unavailable(why)),
        Err(error) => Err(error),
    }
}

async fn key_in_store(store: &dyn Store) -> Result<String, StoreError> {
    if let Some(entry) = list(store, KEY_ENTRY).await?.entries.remove(KEY_ENTRY) {
        return Ok(entry.value);
    }
    let key = random_key();
    set(store, KEY_ENTRY.to_owned(), Some(Version::NONE), key.clone()).await?;
    Ok(key)
}

/// Returns whether `entries` has state that release 1.0.0 has saved for `program`, and that has not moved.
fn has_old_state(entries: &List, program: &str) -> bool {
    let claim = entries.entries.get(&claim_entry(program));
    let is_old = claim.is_some_and(|claim| Claimant::parse(&claim.value).is_from_first_release);
    is_old && entries.entries.iter().any(|(name, entry)| is_unmoved_state(name, &entry.value))
}

fn is_unmoved_state(name: &str, value: &str) -> bool {
    name.ends_with(STATE_SUFFIX) && !value.starts_with(MOVED)
}

/// Each state is copied and then replaced by a note, on condition that both entries are unchanged. Neither the old program nor the new one
/// can therefore lose a save. A marker names the source, so that the next request can finish a move that was interrupted.
async fn adopt(master: LocalMaster, client: Permissions, adoption: Adoption) -> Result<(), StoreError> {
    let Adoption { old_name, name, team } = &adoption;
    let account = client.name().unwrap_or_default().to_owned();
    let destination = master.store(team.as_deref().map_or(account, team_store::owner));
    let prefix = state_prefix(name);
    let marker = format!("{prefix}.adopting");
    let present = list(&*destination, &prefix).await?.entries;
    if !present.is_empty() && !present.contains_key(&marker) {
        return Ok(());
    }
    let holder = find_holder(&master, &client, &adoption).await?;
    // Members can write the marker, so it never chooses the source.
    if let Some(interrupted) = present.get(&marker)
        && interrupted.value != holder
        && holders_of_old_state(&master, old_name.clone()).await?.contains(&holder)
    {
        let mover = quoted(&interrupted.value);
        return Err(StoreError::Conflict(format!(
            "the account {mover} has begun to move its state here, and must finish that"
        )));
    }

    let source = master.store(holder.clone());
    let old_prefix = state_prefix(old_name);
    let note = format!("{MOVED}{}/{name}", team.as_deref().unwrap_or_default());
    let old = list(&*source, &old_prefix).await?;
    if let Some(other) =
        old.entries.values().find(|entry| entry.value.starts_with(MOVED) && entry.value != note)
    {
        return Err(StoreError::Conflict(format!(
            "the state of `{0}` has {1}. To start with an empty state, run `mesos actors state remove {0}`",
            quoted(old_name),
            quoted(&other.value)
        )));
    }
    if has_old_state(&old, old_name) {
        set(&*destination, marker.clone(), None, holder).await?;
        for (old_entry, entry) in old.entries {
            if is_unmoved_state(&old_entry, &entry.value) {
                let new_entry = old_entry.replacen(&old_prefix, &prefix, 1);
                let expected = present.get(&new_entry).map_or(Version::NONE, |entry| entry.version);
                set(&*destination, new_entry, Some(expected), entry.value).await?;
                set(&*source, old_entry, Some(entry.version), note.clone()).await?;
            }
        }
    }
    let finish = Transaction { delete: [marker].into(), ..Transaction::default() };
    stored(destination.change(finish)).await.map(drop)
}

/// Returns the account whose state to move. Only that account may give it away, because a program with the same file name may be a
/// private one. An admin speaks for a removed account.
async fn find_holder(
    master: &LocalMaster,
    client: &Permissions,
    adoption: &Adoption,
) -> Result<String, StoreError> {
    let account = client.name().unwrap_or_default().to_owned();
    let (Some(team), Some(directory)) = (&adoption.team, client.directory()) else { return Ok(account) };
    let holders = holders_of_old_state(master, adoption.old_name.clone()).await?;
    if holders.contains(&account) {
        return Ok(account);
    }
    let teammate = holders.iter().find(|holder| directory.level(holder, team).is_some());
    let removed = holders.iter().find(|holder| directory.removed_accounts.contains_key(*holder));
    let (holder, mover) = match (teammate, removed) {
        (None, None) => return Ok(account),
        (None, Some(removed)) if directory.is_cluster_admin(&account) => return Ok(removed.clone()),
        (None, Some(_)) => ("a removed account".to_owned(), "a cluster admin"),
        (Some(teammate), _) => (format!("the account {teammate}"), teammate.as_str()),
    };
    Err(StoreError::Conflict(format!(
        "{holder} has state that release 1.0.0 has saved for a program named `{}`. If that is this program, start or deploy it once as \
         {mover}, which moves the state to the team. Otherwise give this program's file another name",
        quoted(&adoption.old_name)
    )))
}

async fn holders_of_old_state(master: &LocalMaster, program: String) -> Result<Vec<String>, StoreError> {
    let holders = master.registrar(move |registrar, _| {
        let mut holders = Vec::new();
        for (account, entries) in registrar.stores_with(&claim_entry(&program))? {
            if has_old_state(&entries.list(&state_prefix(&program)), &program) {
                holders.push(account);
            }
        }
        Some(holders)
    });
    holders.await.ok().flatten().ok_or(StoreError::Unavailable("the registry is closed".to_owned()))
}
