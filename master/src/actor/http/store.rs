//! `/store`: a key-value store for frameworks, replicated in the registry. See [`api::store`].

use std::time::Duration;

use libprocess::http::{Answer, Method, Request, Response, StatusCode};
use libprocess::{Context, Future, Time, quoted};
use mesos_api::actors::KEY_HEADER;
use mesos_api::store::{
    CHANGE_MAX, List, NAME_MAX, OTHER_NAMES_MAX, Query, SET_MAX, Size, StoreError, Transaction,
    TransactionResponse, Version, WAIT_MAX,
};
use mesos_auth::Action;
use mesos_auth::directory::teams::Level;
use mesos_registry::{Refused, RegistrarError, RegistryOperation, StoreChange};

use crate::actor::Master;
use crate::endpoints::require_json;
use crate::team_store::{self, answer};

/// Why the query string of `GET /store` is malformed.
#[derive(Debug, thiserror::Error)]
enum QueryError {
    #[error("`unless` and `wait` must be used together: ?unless=VERSION&wait=30secs")]
    IncompleteWatch,
    #[error(transparent)]
    Version(#[from] mesos_api::store::InvalidVersion),
    #[error(transparent)]
    Wait(#[from] mesos_api::duration::DurationError),
}

fn unavailable<T>(why: &str) -> Result<T, StoreError> {
    Err(StoreError::Unavailable(why.to_owned()))
}

const NOT_LEADING: &str = "this master is not the leader, or has not recovered the registry yet";

impl Master {
    /// `GET /store?prefix=…` lists the principal's entries, and `POST /store` modifies them. With `team=TEAM`, they are that team's.
    pub(crate) fn store(&mut self, request: Request, ctx: &mut Context<Self>) -> Answer {
        if let Some(elsewhere) = self.redirect_if_not_leader(&request, ctx) {
            return elsewhere.into();
        }
        let permissions = self.permissions(&request);
        if !permissions.allow_some(Action::RegisterFramework) {
            return permissions.only_team(Level::Member).into();
        }
        let owner = match request.query.get("team") {
            Some(team) if permissions.has_level(team, Level::Member) => team_store::owner(team),
            Some(team) => return team_store::members_only(team).into(),
            // Without authentication, all frameworks share one namespace.
            None => permissions.name().unwrap_or_default().to_owned(),
        };
        self.serve_entries(owner, &request, ctx)
    }

    /// `/actors/store?team=TEAM` is `/store` for a deployed actor, which has its team's key and no account.
    pub(crate) fn actors_store(&mut self, request: Request, ctx: &mut Context<Self>) -> Answer {
        if let Some(elsewhere) = self.redirect_if_not_leader(&request, ctx) {
            return elsewhere.into();
        }
        let team = request.query.get("team").map_or("", String::as_str);
        let presented = request.header(KEY_HEADER).unwrap_or_default();
        let now = ctx.wall_time().as_secs_f64() as u64;
        if !self.actor_keys.accepts(&self.setup.security, team, presented, now) {
            let why =
                "this is not the current key of the team's actors; restart the service, so that it gets that";
            return Response::text(StatusCode::FORBIDDEN, why).into();
        }
        self.serve_entries(team_store::owner(team), &request, ctx)
    }

    fn serve_entries(&mut self, owner: String, request: &Request, ctx: &mut Context<Self>) -> Answer {
        if request.method == Method::GET {
            return match query(request) {
                Ok(query) => self.list_entries(owner, query, ctx).map(answer).into(),
                Err(why) => Response::text(StatusCode::BAD_REQUEST, why.to_string()).into(),
            };
        }
        match (change(request), self.no_space()) {
            // A framework retries this error, and does not abort.
            (Ok(change), Some(why)) if !change.set.is_empty() => answer(unavailable::<()>(&why)).into(),
            (Ok(change), _) => {
                let changed = self.change_entries(owner, change, ctx);
                changed.map(|changed| answer(changed.map(|version| TransactionResponse { version }))).into()
            }
            (Err(refused), _) => refused.into(),
        }
    }

    pub(crate) fn list_entries(
        &mut self,
        owner: String,
        query: Query,
        ctx: &mut Context<Self>,
    ) -> Future<Result<List, StoreError>> {
        let until = ctx.now() + query.changed.map_or(Duration::ZERO, |(_, wait)| wait.min(WAIT_MAX));
        self.list_later(owner, query, until, ctx)
    }

    /// Long poll: replies as soon as the entries differ from the version that the client has, or at `until`.
    fn list_later(
        &mut self,
        owner: String,
        query: Query,
        until: Time,
        ctx: &mut Context<Self>,
    ) -> Future<Result<List, StoreError>> {
        if !self.catch_up(ctx) {
            return Future::ready(unavailable(NOT_LEADING));
        }
        // Read before the entries, so that a list without the flag has the writes that accepted the restore.
        let restore_pending = self.cluster.is_restore_pending();
        let of = owner.clone();
        let entries = ctx.dispatch(&self.registrar, move |registrar, _| registrar.entries_of(&of));
        ctx.and_then(entries.outcome(), move |master, entries, ctx| {
            let Ok(Some(entries)) = entries else { return Future::ready(unavailable(NOT_LEADING)) };
            let seen = query.changed.map(|(seen, _)| seen);
            let is_same = seen.is_some_and(|seen| seen == entries.version_below(&query.prefix));
            if !is_same || ctx.now() >= until {
                let limits = master.setup.store_limits;
                let room = Some(
                    entries.room(Size { entries: limits.max_store_entries, bytes: *limits.max_store_size }),
                );
                return ctx
                    .try_blocking(move || Ok(List { room, restore_pending, ..entries.list(&query.prefix) }));
            }
            let (of, at_most) = (owner.clone(), until - ctx.now());
            let changed = ctx.dispatch(&master.registrar, move |registrar, ctx| {
                registrar.watch_entries(of, entries.version, at_most, ctx)
            });
            ctx.and_then(changed.flatten().outcome(), move |master, _, ctx| {
                master.list_later(owner, query, until, ctx)
            })
        })
    }

    pub(crate) fn change_entries(
        &mut self,
        owner: String,
        change: Transaction,
        ctx: &mut Context<Self>,
    ) -> Future<Result<Version, StoreError>> {
        if !self.catch_up(ctx) {
            return Future::ready(unavailable(NOT_LEADING));
        }
        if let Some(name) = change.set.keys().find(|name| name.is_empty() || name.len() > NAME_MAX) {
            let why = format!("the name '{}' of an entry must be 1 to {NAME_MAX} bytes long", quoted(name));
            return Future::ready(Err(StoreError::Refused(why)));
        }
        let (n_set, n_others) = (change.set.len(), change.expected.len() + change.delete.len());
        if n_set > SET_MAX || n_others > OTHER_NAMES_MAX {
            let why = format!(
                "the transaction sets {n_set} entries, and deletes or checks {n_others}; the limits are {SET_MAX} and {OTHER_NAMES_MAX}"
            );
            return Future::ready(Err(StoreError::Refused(why)));
        }
        // The route limits its body, but an actor beside the master does not come through it.
        let names = change.expected.keys().chain(&change.delete).chain(change.set.keys());
        let n_bytes: usize = names.chain(change.set.values()).map(String::len).sum();
        if n_bytes > CHANGE_MAX {
            let why = format!("the transaction has {n_bytes} bytes, and the limit is {CHANGE_MAX}");
            return Future::ready(Err(StoreError::Refused(why)));
        }
        // Version 0 is reserved for an absent entry.
        let version = Version(ctx.uuid().as_u64_pair().1.max(1));
        let (limits, turn) = (self.setup.store_limits, team_store::turn_of(&self.setup.security, &owner));
        let change = RegistryOperation::ChangeStore(StoreChange {
            owner,
            version: version.0,
            expected: change.expected.into_iter().map(|(name, version)| (name, version.0)).collect(),
            set: change.set,
            delete: change.delete.into_iter().collect(),
            max_entries: limits.max_store_entries,
            max_bytes: *limits.max_store_size,
        });
        let changed = ctx.dispatch(&self.registrar, move |registrar, ctx| {
            registrar.apply_in_turn(&turn, change.into(), ctx)
        });
        changed.flatten().map(move |changed| match changed {
            Ok(Ok(())) => Ok(version),
            Ok(Err(refused @ Refused::OtherVersion { .. })) => Err(StoreError::Conflict(refused.to_string())),
            Ok(Err(refused)) => Err(StoreError::Refused(refused.to_string())),
            Err(error) => unavailable(&lost(&error)),
        })
    }
}

fn lost(error: &RegistrarError) -> String {
    format!("the change may be lost: {error}")
}

/// Parses `?prefix=…&unless=VERSION&wait=30secs`.
fn query(request: &Request) -> Result<Query, QueryError> {
    let value = |name: &str| request.query.get(name).map(String::as_str);
    let changed = match (value("unless"), value("wait")) {
        (None, None) => None,
        (Some(version), Some(wait)) => {
            let version = version.parse::<Version>()?;
            let wait = mesos_api::duration::parse(wait)?;
            Some((version, wait))
        }
        _ => return Err(QueryError::IncompleteWatch),
    };
    Ok(Query { prefix: value("prefix").unwrap_or_default().to_owned(), changed })
}

fn change(request: &Request) -> Result<Transaction, Response> {
    require_json(request).map_or(Ok(()), Err)?;
    let expected = r#"expected {"if": {NAME: VERSION}, "set": {NAME: TEXT}, "delete": [NAME]}"#;
    serde_json::from_slice(&request.body)
        .map_err(|error| Response::text(StatusCode::BAD_REQUEST, format!("{error}; {expected}")))
}
