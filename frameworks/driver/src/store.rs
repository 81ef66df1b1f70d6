//! Keeps the state of a framework with the masters, over HTTP. See [`api::store`].

use std::sync::Arc;
use std::time::Duration;

use api::store::{Change, Changed, List, Query, Store, StoreError, Version};
use auth::Account;
use detector::{Follower, Leader, Masters};
use libprocess::http::{Body, HeaderValue, Method, Outgoing, Response, StatusCode, header};
use libprocess::{Context, Future, Node, Pid, Process, SpawnError, Upid};
use serde::de::DeserializeOwned;

/// The longest list of entries.
const LIST_MAX: usize = 256 << 20;
/// A connection ends when its answer takes longer than 30 s.
const WAIT_MAX: Duration = Duration::from_secs(20);

/// The entries of an account, at the leading master.
pub struct MastersStore(Pid<Connection>);

impl MastersStore {
    /// Starts a process on `node` that follows the leader.
    ///
    /// # Errors
    /// If the node is ending.
    pub fn connect(
        node: &Node,
        masters: Masters,
        account: Option<Account>,
    ) -> Result<Arc<MastersStore>, SpawnError> {
        let connection = Connection { follower: Follower::new(masters), account };
        let id = libprocess::Id::prefix("store");
        Ok(Arc::new(MastersStore(node.spawn(id, connection)?)))
    }

    fn ask<T: DeserializeOwned + Send + 'static>(&self, request: Outgoing) -> Future<Result<T, StoreError>> {
        let answer = self.0.dispatch(move |connection, ctx| connection.ask(request, ctx)).flatten();
        answer.outcome().map(|answer| match answer {
            Ok(answer) => read(answer),
            Err(_) => Err(StoreError::Unavailable("this program is ending".to_owned())),
        })
    }
}

impl Store for MastersStore {
    fn list(&self, query: Query) -> Future<Result<List, StoreError>> {
        let mut path = format!("/master/store?prefix={}", encoded(&query.prefix));
        if let Some((version, wait)) = query.changed {
            path += &format!("&unless={version}&wait={}ms", wait.min(WAIT_MAX).as_millis());
        }
        self.ask(Outgoing { whole_max: LIST_MAX, ..Outgoing::get(path) })
    }

    fn change(&self, change: Change) -> Future<Result<Version, StoreError>> {
        // Texts can always be written.
        let body = serde_json::to_vec(&change).unwrap_or_default();
        let mut request =
            Outgoing { method: Method::POST, body: body.into(), ..Outgoing::get("/master/store") };
        request.headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
        self.ask(request).map(|changed: Result<Changed, _>| changed.map(|changed| changed.version))
    }
}

fn read<T: DeserializeOwned>(answer: Response) -> Result<T, StoreError> {
    let body = match answer.body {
        Body::Bytes(body) => body,
        _ => Default::default(),
    };
    if answer.status == StatusCode::OK {
        return serde_json::from_slice(&body).map_err(|error| {
            StoreError::Refused(format!("the master has answered something else: {error}"))
        });
    }
    let why = String::from_utf8_lossy(&body).into_owned();
    Err(match answer.status {
        StatusCode::CONFLICT => StoreError::Conflict(why),
        StatusCode::NOT_FOUND => StoreError::Refused("these masters keep no state of frameworks".to_owned()),
        // Another master leads by now, or will soon.
        status if status.is_server_error() || status.is_redirection() => StoreError::Unavailable(why),
        _ => StoreError::Refused(why),
    })
}

/// Percent-encodes a path, or a text for a query.
pub(crate) fn encoded(text: &str) -> String {
    let byte = |byte: u8| match byte {
        b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'-' | b'.' | b'_' | b'/' => char::from(byte).to_string(),
        _ => format!("%{byte:02X}"),
    };
    text.bytes().map(byte).collect()
}

/// The process that knows which master leads.
struct Connection {
    follower: Follower,
    account: Option<Account>,
}

impl Connection {
    fn ask(&mut self, mut request: Outgoing, ctx: &mut Context<Self>) -> Future<Response> {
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
                tracing::error!(%error, "cannot start the detector of the store");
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
