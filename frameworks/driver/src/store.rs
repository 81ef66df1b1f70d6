//! An HTTP client for the masters' framework store. See [`mesos_api::store`].

use std::sync::Arc;
use std::time::Duration;

use libprocess::daemon::DaemonContext;
use libprocess::http::{Body, HeaderName, HeaderValue, Method, Outgoing, Response, StatusCode, header};
use libprocess::{Context, Future, Node, Pid, Process, SpawnError, Upid};
use mesos_api::actors::{Adoption, KEY_HEADER, TeamKey};
use mesos_api::store::{List, Query, Store, StoreError, Transaction, TransactionResponse, Version};
use mesos_auth::Account;
use mesos_detector::{Follower, Leader, Masters};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::DeserializeOwned;

/// The maximum size of a list response, in bytes.
const LIST_MAX: usize = 256 << 20;
/// The maximum long-poll duration. A connection is closed if its response takes longer than 30 s.
const WAIT_MAX: Duration = Duration::from_secs(20);

/// The entries of a principal, or of a team, in the leading master's store.
pub struct MastersStore {
    connection: Pid<Connection>,
    owner: Owner,
}

enum Owner {
    Principal,
    /// Without its `key`, the principal must be a member.
    Team {
        name: String,
        key: Option<String>,
    },
}

impl MastersStore {
    /// Spawns a process on `node` that tracks the leading master.
    ///
    /// # Errors
    ///
    /// Fails if the node is shutting down.
    pub fn connect(
        node: &Node,
        masters: Masters,
        account: Option<Account>,
    ) -> Result<Arc<MastersStore>, SpawnError> {
        let connection = Connection { follower: Follower::new(masters), account };
        let id = libprocess::Id::prefix("store");
        Ok(Arc::new(MastersStore { connection: node.spawn(id, connection)?, owner: Owner::Principal }))
    }

    /// Returns the entries of a team, over the same connection. `key` is that of the team's [actors](mesos_api::actors), and takes the
    /// place of an account.
    pub fn of_team(&self, team: &str, key: Option<&str>) -> Arc<MastersStore> {
        let owner = Owner::Team { name: team.to_owned(), key: key.map(str::to_owned) };
        Arc::new(MastersStore { connection: self.connection.clone(), owner })
    }

    /// Returns the key of a team's actors, which the masters create on first use. `team` defaults to the account's.
    pub fn team_key(&self, team: Option<&str>) -> Future<Result<TeamKey, StoreError>> {
        let query = team.map(|team| format!("?team={}", percent_encode(team))).unwrap_or_default();
        self.send_request(post(format!("/master/actors/key{query}"), &()))
    }

    /// See [`Adoption`].
    pub fn adopt(&self, adoption: &Adoption) -> Future<Result<(), StoreError>> {
        self.send_request(post("/master/actors/adopt".to_owned(), adoption))
    }

    /// Returns the path of the entries, with the start of a query.
    fn path(&self) -> String {
        match &self.owner {
            Owner::Principal => "/master/store?".to_owned(),
            Owner::Team { name, key: None } => format!("/master/store?team={}&", percent_encode(name)),
            Owner::Team { name, key: Some(_) } => {
                format!("/master/actors/store?team={}&", percent_encode(name))
            }
        }
    }

    fn send_request<T: DeserializeOwned + Send + 'static>(
        &self,
        mut request: Outgoing,
    ) -> Future<Result<T, StoreError>> {
        if let Owner::Team { key: Some(key), .. } = &self.owner
            && let (Ok(name), Ok(key)) = (HeaderName::try_from(KEY_HEADER), HeaderValue::try_from(key))
        {
            request.headers.insert(name, key);
        }
        let answer =
            self.connection.dispatch(move |connection, ctx| connection.send_request(request, ctx)).flatten();
        answer.outcome().map(|answer| match answer {
            Ok(answer) => read(answer),
            Err(_) => Err(StoreError::Unavailable("this process is shutting down".to_owned())),
        })
    }
}

impl Store for MastersStore {
    fn list(&self, query: Query) -> Future<Result<List, StoreError>> {
        let mut path = format!("{}prefix={}", self.path(), percent_encode(&query.prefix));
        if let Some((version, wait)) = query.changed {
            path += &format!("&unless={version}&wait={}ms", wait.min(WAIT_MAX).as_millis());
        }
        self.send_request(Outgoing { whole_max: LIST_MAX, ..Outgoing::get(path) })
    }

    fn change(&self, change: Transaction) -> Future<Result<Version, StoreError>> {
        self.send_request(post(self.path().trim_end_matches(['?', '&']).to_owned(), &change))
            .map(|changed: Result<TransactionResponse, _>| changed.map(|changed| changed.version))
    }
}

fn post(path: String, body: &impl serde::Serialize) -> Outgoing {
    // Serializing strings cannot fail.
    let body = serde_json::to_vec(body).unwrap_or_default();
    let mut request = Outgoing { method: Method::POST, body: body.into(), ..Outgoing::get(path) };
    request.headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    request
}

fn read<T: DeserializeOwned>(answer: Response) -> Result<T, StoreError> {
    let body = match answer.body {
        Body::Bytes(body) => body,
        _ => Default::default(),
    };
    if answer.status == StatusCode::OK {
        return serde_json::from_slice(&body)
            .map_err(|error| StoreError::Refused(format!("unexpected response from the master: {error}")));
    }
    let why = String::from_utf8_lossy(&body).into_owned();
    Err(match answer.status {
        StatusCode::CONFLICT => StoreError::Conflict(why),
        StatusCode::NOT_FOUND => {
            StoreError::Refused("the masters have no such store, or are older than this program".to_owned())
        }
        // This process stalled in the middle of the request.
        StatusCode::REQUEST_TIMEOUT => StoreError::Unavailable(why),
        // Leadership has changed or is about to.
        status if status.is_server_error() || status.is_redirection() => StoreError::Unavailable(why),
        _ => StoreError::Refused(why),
    })
}

/// Percent-encodes a path or a query value.
pub fn percent_encode(text: &str) -> String {
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'/');
    utf8_percent_encode(text, ESCAPED).to_string()
}

/// The process that tracks the leading master and forwards requests to it.
struct Connection {
    follower: Follower,
    account: Option<Account>,
}

impl Connection {
    fn send_request(&mut self, mut request: Outgoing, ctx: &mut Context<Self>) -> Future<Response> {
        let Some(leader) = self.follower.leader() else {
            return Future::ready(Response::text(StatusCode::SERVICE_UNAVAILABLE, "no master leads"));
        };
        if let Some(Ok(account)) = self.account.as_ref().map(|account| HeaderValue::try_from(account.basic()))
        {
            request.headers.insert(header::AUTHORIZATION, account);
        }
        ctx.forward(leader.pid.address(), request)
    }

    fn leader_is(&mut self, leader: Option<Leader>, _: Duration, _: &mut Context<Self>) {
        self.follower.set_leader(leader);
    }
}

impl Process for Connection {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        match self.follower.start(ctx, Self::leader_is) {
            Ok(Some(appointed)) => self.leader_is(Some(appointed), Duration::ZERO, ctx),
            Ok(None) => {}
            Err(error) => {
                tracing::error!(%error, "cannot start the store's master detector");
                ctx.terminate_self();
            }
        }
    }

    fn exited(&mut self, pid: &Upid, ctx: &mut Context<Self>) {
        if self.follower.detector() == Some(pid) {
            ctx.terminate_self();
        }
    }

    fn finalize(&mut self, ctx: &mut Context<Self>) {
        if let Some(detector) = self.follower.detector() {
            ctx.terminate(detector);
        }
    }
}
