//! `/store`: entries that frameworks keep in the registry. See [`api::store`].

use std::time::Duration;

use api::store::{
    CHANGE_MAX, Change, Changed, List, NAME_MAX, Query, Size, Store, StoreError, Version, WAIT_MAX,
};
use auth::Action;
use auth::gate::forbidden;
use libprocess::http::{Answer, Method, Request, Response, StatusCode};
use libprocess::{Context, Future, Pid, Promise, Time, quoted};
use serde::Serialize;

use crate::actor::Master;
use crate::leadership::Contender;
use crate::registry::{Kind, Refused, RegistrarError, StoreChange};

/// A request to the store in this program.
pub(crate) struct OwnStore {
    pub(crate) contender: Pid<Contender>,
    /// Whose entries it has.
    pub(crate) owner: String,
}

/// The longest request.
pub(crate) const BODY_MAX: usize = CHANGE_MAX;

type Reply<T> = Promise<Result<T, StoreError>>;

fn unavailable<T>(why: &str) -> Result<T, StoreError> {
    Err(StoreError::Unavailable(why.to_owned()))
}

const NOT_LEADING: &str = "this master does not lead, or has not read the registry yet";

impl Master {
    /// `GET /store?prefix=…` lists the entries of an account, `POST /store` changes them.
    pub(crate) fn store(&mut self, request: Request, ctx: &mut Context<Self>) -> Answer {
        if let Some(elsewhere) = self.turn_away(&request, ctx) {
            return elsewhere.into();
        }
        if !self.rights(&request).allow_some(Action::RegisterFramework) {
            return forbidden().into();
        }
        // Without accounts, all frameworks share their entries.
        let owner = request.principal.as_ref().and_then(|client| client.name.clone()).unwrap_or_default();
        if request.method == Method::GET {
            return match query(&request) {
                Ok(query) => self.list_entries(owner, query, ctx).map(answer).into(),
                Err(why) => Response::text(StatusCode::BAD_REQUEST, why).into(),
            };
        }
        match change(&request) {
            Ok(change) => {
                let changed = self.change_entries(owner, change, ctx);
                changed.map(|changed| answer(changed.map(|version| Changed { version }))).into()
            }
            Err(refused) => refused.into(),
        }
    }

    fn list_entries(
        &mut self,
        owner: String,
        query: Query,
        ctx: &mut Context<Self>,
    ) -> Future<Result<List, StoreError>> {
        let (promise, listed) = Promise::new();
        let until = ctx.now() + query.changed.map_or(Duration::ZERO, |(_, wait)| wait.min(WAIT_MAX));
        self.list_later(owner, query, until, promise, ctx);
        listed
    }

    /// Answers at once, or when the list has changed.
    fn list_later(
        &mut self,
        owner: String,
        query: Query,
        until: Time,
        promise: Reply<List>,
        ctx: &mut Context<Self>,
    ) {
        if !self.may_act(ctx) {
            return promise.set(unavailable(NOT_LEADING));
        }
        let of = owner.clone();
        let entries = ctx.dispatch(&self.registrar, move |registrar, _| registrar.entries_of(&of));
        ctx.then(entries, move |master, entries, ctx| {
            let Ok(Some(entries)) = entries else { return promise.set(unavailable(NOT_LEADING)) };
            let seen = query.changed.map(|(seen, _)| seen);
            let is_same = seen.is_some_and(|seen| seen == entries.version_below(&query.prefix));
            if !is_same || ctx.now() >= until {
                let limits = master.setup.store_limits;
                let room = Some(
                    entries.room(Size { entries: limits.max_store_entries, bytes: *limits.max_store_size }),
                );
                return promise
                    .follow(ctx.blocking(move || Ok(List { room, ..entries.list(&query.prefix) })));
            }
            let (of, at_most) = (owner.clone(), until - ctx.now());
            let changed = ctx.dispatch(&master.registrar, move |registrar, ctx| {
                registrar.watch_entries(of, entries.version, at_most, ctx)
            });
            ctx.then(changed.flatten(), move |master, _, ctx| {
                master.list_later(owner, query, until, promise, ctx);
            });
        });
    }

    fn change_entries(
        &mut self,
        owner: String,
        change: Change,
        ctx: &mut Context<Self>,
    ) -> Future<Result<Version, StoreError>> {
        if !self.may_act(ctx) {
            return Future::ready(unavailable(NOT_LEADING));
        }
        if let Some(name) = change.set.keys().find(|name| name.is_empty() || name.len() > NAME_MAX) {
            let why = format!("the name '{}' of an entry has not 1 to {NAME_MAX} bytes", quoted(name));
            return Future::ready(Err(StoreError::Refused(why)));
        }
        // 0 stands for no version.
        let version = Version(ctx.uuid().as_u64_pair().1.max(1));
        let limits = self.setup.store_limits;
        let change = Kind::ChangeStore(StoreChange {
            owner,
            version: version.0,
            expected: change.expected.into_iter().map(|(name, version)| (name, version.0)).collect(),
            set: change.set,
            delete: change.delete.into_iter().collect(),
            max_entries: limits.max_store_entries,
            max_bytes: *limits.max_store_size,
        });
        let changed =
            ctx.dispatch(&self.registrar, move |registrar, ctx| registrar.apply(change.into(), ctx));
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

/// Reads `?prefix=…&unless=VERSION&wait=30secs`.
fn query(request: &Request) -> Result<Query, String> {
    let value = |name: &str| request.query.get(name).map(String::as_str);
    let changed = match (value("unless"), value("wait")) {
        (None, None) => None,
        (Some(version), Some(wait)) => {
            let version = version.parse::<Version>().map_err(|error| error.to_string())?;
            let wait = api::duration::parse(wait).map_err(|error| error.to_string())?;
            Some((version, wait))
        }
        _ => return Err("`unless` and `wait` belong together: ?unless=VERSION&wait=30secs".to_owned()),
    };
    Ok(Query { prefix: value("prefix").unwrap_or_default().to_owned(), changed })
}

fn change(request: &Request) -> Result<Change, Response> {
    // Web pages of others can send any other type without asking.
    let media = request.header("Content-Type").unwrap_or_default().split(';').next().unwrap_or_default();
    if !media.trim().eq_ignore_ascii_case("application/json") {
        let why = "Expecting 'Content-Type' of application/json";
        return Err(Response::text(StatusCode::UNSUPPORTED_MEDIA_TYPE, why));
    }
    let expected = r#"expected {"if": {NAME: VERSION}, "set": {NAME: TEXT}, "delete": [NAME]}"#;
    serde_json::from_slice(&request.body)
        .map_err(|error| Response::text(StatusCode::BAD_REQUEST, format!("{error}; {expected}")))
}

fn answer(outcome: Result<impl Serialize, StoreError>) -> Response {
    let (status, why) = match outcome {
        // A text and numbers can always be written.
        Ok(answer) => return Response::json(serde_json::to_vec(&answer).unwrap_or_default()),
        Err(StoreError::Conflict(why)) => (StatusCode::CONFLICT, why),
        Err(StoreError::Refused(why)) => (StatusCode::BAD_REQUEST, why),
        Err(StoreError::Unavailable(why)) => (StatusCode::SERVICE_UNAVAILABLE, why),
    };
    Response::text(status, why)
}

impl OwnStore {
    /// Asks the master of this node.
    fn ask<T: Send + 'static>(
        &self,
        ask: impl FnOnce(&mut Master, String, &mut Context<Master>) -> Future<Result<T, StoreError>>
        + Send
        + 'static,
    ) -> Future<Result<T, StoreError>> {
        let (promise, answer) = Promise::new();
        let owner = self.owner.clone();
        self.contender.call(move |contender, _| match contender.master() {
            Some(master) => master.call(move |master, ctx| promise.follow(ask(master, owner, ctx))),
            None => promise.set(unavailable(NOT_LEADING)),
        });
        // The master ends when it loses the lead.
        answer.outcome().map(|answer| answer.unwrap_or_else(|_| unavailable("the master has lost the lead")))
    }
}

impl Store for OwnStore {
    fn list(&self, query: Query) -> Future<Result<List, StoreError>> {
        self.ask(move |master, owner, ctx| master.list_entries(owner, query, ctx))
    }

    fn change(&self, change: Change) -> Future<Result<Version, StoreError>> {
        self.ask(move |master, owner, ctx| master.change_entries(owner, change, ctx))
    }
}
