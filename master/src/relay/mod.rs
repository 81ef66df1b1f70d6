//! Proxies requests to agents and other masters, so that browsers and the CLI need to reach only the leader.
//!
//! | path | response |
//! | --- | --- |
//! | `/logs`, `/usage` | the answers of all agents of a stack, a service or a job; see `gather` |
//! | `/relay/files/AGENT/browse?path=…` | a directory listing |
//! | `/relay/files/AGENT/read?path=…&offset=…&length=…` | a byte range of a file, as from `READ_FILE` |
//! | `/relay/files/AGENT/download?path=…` | a whole file |
//! | `/relay/files/AGENT/part?path=…&offset=…&length=…` | a byte range of any length, as it is |
//! | `/relay/files/AGENT/tree?path=…` | a directory with its small files; see [`mesos_api::file_tree`] |
//! | `/relay/exec/AGENT?framework_id=…&task_id=…` | a WebSocket for an exec session, or for the task's terminal |
//! | `/relay/agents/AGENT/containers?…`, `…/flags`, `…/metrics`, `…/state` | the same endpoint of the agent |
//! | `/relay/agents/AGENT/standalone/token?team=…` | a grant for the team's standalone containers |
//! | `/relay/custom/AGENT/ID/…` | a route of a custom actor on the agent |
//! | `/relay/masters/HOST:PORT/flags` | the flags of another master |
//! | `/relay/agents/AGENT/activity`, `/relay/masters/HOST:PORT/activity` | one second of that daemon's `/__processes__/activity` |
//!
//! In a managed cluster, the master authorizes the client, and the agent gets a [`Grant`] instead of the client's
//! credentials. `/relay/files/AGENT/token?…` and `/relay/exec/AGENT/token?…` return that grant, for clients that
//! connect to the agent themselves.
//!
//! In other clusters, the agent authorizes the request as if it came from the client. The master checks its own
//! ACLs first, because an agent may have none.

mod actors;
mod gather;
mod owners;

use libprocess::daemon::DaemonContext;
use libprocess::http::{
    Answer, Body, HeaderMap, HeaderValue, Method, Outgoing, Request, Response, StatusCode, WebSocket, header,
};
use libprocess::{Context, Future, Process, quoted};
use mesos_api::error::ErrorCode;
use mesos_api::v1::{AgentId, TaskId};
use mesos_auth::admission::{Needs, Privilege, admit_to_team};
use mesos_auth::directory::teams::Level;
use mesos_auth::gate::CUSTOM_ROUTE_HEADER;
use mesos_auth::grant::{Grant, LIFETIME};
use mesos_auth::peers::AGENT_PREFIX;
use mesos_auth::{Action, AuthPolicy};
use mesos_detector::HostPort;
use serde_json::json;

use self::owners::{allows, owner_of_executor, owner_of_task, reachable, role_of_executor};
use crate::admin_address::AdminAddresses;
use crate::endpoints::{self, Serve};
use crate::redirect::encode_segments;
use crate::{Agent, LeaderRequest, LocalMaster, Snapshot};

/// Why the query string of a file read is malformed.
#[derive(Debug, thiserror::Error)]
enum ReadQueryError {
    #[error("`{name}` has to be a number")]
    NotANumber { name: &'static str },
}

const NO_ACCOUNT: &str = "The agent requires authentication, and did not accept your account. The agent's --http_credentials must have \
                          that account, and masters forward it only if they have --authenticate_agents and you are signed in";

/// The `Authorization` value for anonymous clients. Without the header, the other daemon would authenticate
/// the request by the connection's certificate, which is this master's.
fn anonymous_authorization() -> HeaderValue {
    HeaderValue::from_static("None")
}

/// The virtual path of the agent's log.
const LOG: &str = "/slave/log";
const ACTIVITY: &str = "/__processes__/activity";

#[derive(Clone)]
pub(crate) struct Settings {
    pub(crate) security: AuthPolicy,
    pub(crate) admins: AdminAddresses,
    pub(crate) authenticate_agents: bool,
    pub(crate) root_submissions: bool,
}

pub(crate) struct Relay {
    master: LocalMaster,
    settings: Settings,
}

impl Process for Relay {
    const AUTHORIZES_REQUESTS: bool = true;

    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.serve(endpoints::LOGS, self.master.on_leader(Self::logs));
        ctx.serve(endpoints::USAGE, self.master.on_leader(Self::usage));
        ctx.serve(endpoints::RELAY_FILES, self.master.on_leader(Self::files));
        ctx.serve(endpoints::RELAY_AGENTS, self.master.on_leader(Self::agents));
        ctx.serve(endpoints::RELAY_CUSTOM, self.master.on_leader(Self::custom));
        ctx.serve(endpoints::RELAY_ACTORS, self.master.on_leader(Self::actors));
        ctx.serve(endpoints::RELAY_MASTERS, self.master.on_leader(Self::masters));
        ctx.serve(endpoints::RELAY_EXEC, self.master.on_leader(Self::exec));
    }
}

impl Relay {
    pub(crate) fn new(master: LocalMaster, settings: Settings) -> Relay {
        Relay { master, settings }
    }

    /// `/relay/files/AGENT/…`
    fn files(&mut self, call: LeaderRequest, ctx: &mut Context<Self>) -> Answer {
        let LeaderRequest { request, permissions, cluster } = call;
        let [id, what] = &request.rest[..] else { return Response::new(StatusCode::NOT_FOUND).into() };
        let id = AgentId::from(id.clone());
        if request.query.contains_key("jsonp") {
            // JSONP would let any other site read the response by loading it as a script.
            return Response::text(StatusCode::BAD_REQUEST, "`jsonp` is not supported for files.").into();
        }
        let path = request.query.get("path").map_or("", String::as_str);
        // The agent also strips trailing slashes.
        let grant = match sandbox_of(path) {
            _ if path.trim_end_matches('/') == LOG => Some(Grant::Log),
            Some((framework, executor)) => {
                let role = role_of_executor(&cluster, &id, framework, executor).unwrap_or_default();
                let volumes = permissions.has_level(role.split('/').next().unwrap_or(role), Level::Member);
                Some(Grant::Sandbox { framework_id: framework.into(), executor_id: executor.into(), volumes })
            }
            None => None,
        };
        let may_read = match &grant {
            Some(Grant::Log) => permissions.allow(Action::AccessLog, None),
            _ if !permissions.are_limited() => true,
            Some(Grant::Sandbox { framework_id, executor_id, .. }) => {
                allows(&permissions, Action::AccessSandbox, &cluster, &id, framework_id, executor_id)
            }
            _ => permissions.allow(Action::AccessSandbox, None),
        };
        if !may_read {
            let is_sandbox = matches!(grant, Some(Grant::Sandbox { .. }));
            let refusal =
                if is_sandbox { permissions.only_team(Level::Viewer) } else { permissions.only_admins() };
            return refusal.into();
        }
        let agent = match reachable(&cluster, &id) {
            Ok(agent) => agent,
            Err(refused) => return refused.into(),
        };
        if grant.is_none() && self.settings.security.managed.is_some() {
            let why = format!("`{}` is neither in a sandbox nor the agent's log", quoted(path));
            return Response::text(StatusCode::NOT_FOUND, why).into();
        }
        let (to, token) = (agent.pid.address(), self.sign(grant, agent, ctx));
        let mut outgoing = match what.as_str() {
            "token" => return token_response(token, agent, &request).into(),
            "browse" | "download" | "part" | "tree" => {
                Outgoing::get(format!("/files/{what}?{}", request.query_string))
            }
            "read" => match read_file(&request, path) {
                Ok(outgoing) => outgoing,
                Err(why) => return Response::text(StatusCode::BAD_REQUEST, why.to_string()).into(),
            },
            _ => return Response::new(StatusCode::NOT_FOUND).into(),
        };
        outgoing.keep_alive = true;
        match token {
            Some(token) => token.add_to(&mut outgoing),
            None => self.add_authorization(&request, &mut outgoing.headers, ctx),
        }
        ctx.forward(to, outgoing).map(sanitize_response).into()
    }

    /// `/relay/agents/AGENT/…`
    fn agents(&mut self, call: LeaderRequest, ctx: &mut Context<Self>) -> Answer {
        let LeaderRequest { request, permissions, cluster } = call;
        let [id, what @ ..] = &request.rest[..] else { return Response::new(StatusCode::NOT_FOUND).into() };
        let id = AgentId::from(id.clone());
        let may_inspect = permissions.allow(Action::ViewFlags, None);
        let may_scrape = (may_inspect || permissions.is_monitor())
            && permissions.allow(Action::GetEndpoint, Some("/metrics/snapshot"));
        let (path, may_see) = match what.join("/").as_str() {
            "containers" => {
                let executor = request.query.get("framework_id").zip(request.query.get("executor_id"));
                let role = executor
                    .and_then(|(framework, executor)| role_of_executor(&cluster, &id, framework, executor));
                let user = executor
                    .and_then(|(framework, executor)| owner_of_executor(&cluster, &id, framework, executor));
                let is_in_team = role.is_some_and(|role| {
                    permissions.has_level(role.split('/').next().unwrap_or(role), Level::Viewer)
                });
                let may_list = permissions.allow(Action::GetEndpoint, Some("/containers"))
                    || is_in_team && self.settings.security.managed.is_some();
                (
                    "/containers",
                    may_list && permissions.allow_owned(Action::ViewContainer, user.as_deref(), role),
                )
            }
            "standalone/token" => return self.standalone_token(&cluster, &id, &request, ctx).into(),
            "flags" => ("/flags", may_inspect),
            "audit" => ("/audit", permissions.allow(Action::AccessLog, None)),
            "version" => ("/version", may_inspect),
            "activity" => (ACTIVITY, may_inspect),
            "__processes__" => ("/__processes__", may_inspect),
            "metrics" => ("/metrics", may_scrape),
            "metrics/snapshot" => ("/metrics/snapshot", may_scrape),
            "state" => ("/state", permissions.is_administrator()),
            _ => return Response::new(StatusCode::NOT_FOUND).into(),
        };
        if !may_see || request.query.contains_key("jsonp") {
            return permissions.only_admins().into();
        }
        let agent = match reachable(&cluster, &id) {
            Ok(agent) => agent,
            Err(refused) => return refused.into(),
        };
        self.forward(agent, Outgoing::get(format!("{path}?{}", request.query_string)), &request, ctx)
    }

    /// `/relay/custom/AGENT/ID/…`. Only for admins, because the agent of a managed cluster sees this master as the client.
    fn custom(&mut self, call: LeaderRequest, ctx: &mut Context<Self>) -> Answer {
        let LeaderRequest { request, permissions, cluster } = call;
        if !permissions.is_administrator() || request.query.contains_key("jsonp") {
            return permissions.only_admins().into();
        }
        let [id, path @ ..] = &request.rest[..] else { return Response::new(StatusCode::NOT_FOUND).into() };
        let agent = match reachable(&cluster, &id.as_str().into()) {
            Ok(agent) => agent,
            Err(refused) => return refused.into(),
        };
        let mut outgoing = Outgoing {
            method: request.method.clone(),
            body: request.body.clone(),
            ..Outgoing::get(format!("/{}?{}", encode_segments(path), request.query_string))
        };
        if let Some(media) = request.headers.get(header::CONTENT_TYPE) {
            outgoing.headers.insert(header::CONTENT_TYPE, media.clone());
        }
        outgoing
            .headers
            .insert(header::HeaderName::from_static(CUSTOM_ROUTE_HEADER), HeaderValue::from_static("true"));
        self.forward(agent, outgoing, &request, ctx)
    }

    /// Forwards a request that this master has authorized.
    fn forward(
        &self,
        agent: &Agent,
        mut outgoing: Outgoing,
        request: &Request,
        ctx: &mut Context<Self>,
    ) -> Answer {
        self.authenticate(agent, &mut outgoing, request, ctx);
        ctx.forward(agent.pid.address(), outgoing).map(sanitize_response).into()
    }

    fn authenticate(&self, agent: &Agent, outgoing: &mut Outgoing, request: &Request, ctx: &Context<Self>) {
        match self.node_of(agent) {
            // This master's certificate authenticates the request.
            Some(node) => outgoing.server = Some(node.to_owned()),
            None => self.add_authorization(request, &mut outgoing.headers, ctx),
        }
    }

    /// Returns the name in the agent's certificate, if the cluster is managed.
    fn node_of<'a>(&self, agent: &'a Agent) -> Option<&'a str> {
        agent
            .pid
            .certificate()
            .filter(|name| self.settings.security.managed.is_some() && name.starts_with(AGENT_PREFIX))
    }

    fn standalone_token(
        &self,
        cluster: &Snapshot,
        id: &AgentId,
        request: &Request,
        ctx: &Context<Self>,
    ) -> Response {
        let Some(name) = request.query.get("team").filter(|_| !request.query.contains_key("jsonp")) else {
            return Response::text(StatusCode::BAD_REQUEST, "Expecting only `team` in the query");
        };
        let permissions = self.settings.security.permissions(request.principal.clone());
        let directory = permissions.directory().filter(|_| permissions.has_level(name, Level::Member));
        let Some(team) = directory.as_ref().and_then(|it| it.teams.get(name)) else {
            return permissions.only_team(Level::Member);
        };
        let needs = Needs { privileges: [Privilege::Standalone].into(), ..Needs::default() };
        if let Err(refusal) = admit_to_team(name, team, &needs) {
            return Response::text(StatusCode::FORBIDDEN, refusal.to_string());
        }
        let mut users = team.users.clone();
        users.retain(|user| self.settings.root_submissions || user != "root");
        let grant = Grant::Standalone { team: name.clone(), users, privileges: team.privileges.clone() };
        match reachable(cluster, id) {
            Ok(agent) => token_response(self.sign(Some(grant), agent, ctx), agent, request),
            Err(refused) => refused,
        }
    }

    /// `/relay/masters/HOST:PORT/…`
    fn masters(&mut self, call: LeaderRequest, ctx: &mut Context<Self>) -> Answer {
        let LeaderRequest { request, permissions, cluster } = call;
        let [name, what] = &request.rest[..] else { return Response::new(StatusCode::NOT_FOUND).into() };
        let group = cluster.masters().iter();
        let master =
            group.filter(|master| *master == name).find_map(|master| master.parse::<HostPort>().ok());
        let Some(master) = master.filter(|_| what == "flags" || what == "activity") else {
            return Response::new(StatusCode::NOT_FOUND).into();
        };
        if !permissions.allow(Action::ViewFlags, None) || request.query.contains_key("jsonp") {
            return permissions.only_admins().into();
        }
        let mut outgoing = Outgoing::get(if what == "activity" { ACTIVITY } else { "/flags" });
        // In a managed cluster, this master's certificate authenticates the request.
        if self.settings.security.managed.is_none() {
            outgoing.headers.insert(header::AUTHORIZATION, self.account(&request, ctx));
        }
        let resolved = ctx.try_blocking(move || master.resolve());
        let answered = ctx.and_then(resolved, move |_, resolved, ctx| match resolved.as_deref() {
            Ok([address, ..]) => ctx.forward(*address, outgoing).map(sanitize_response),
            _ => Future::ready(Response::text(
                StatusCode::BAD_GATEWAY,
                "Cannot resolve the hostname of that master",
            )),
        });
        answered.into()
    }

    /// `/relay/exec/AGENT`
    fn exec(&mut self, call: LeaderRequest, ctx: &mut Context<Self>) -> Answer {
        let LeaderRequest { request, permissions, cluster } = call;
        let (id, wants_token) = match &request.rest[..] {
            [id, what] if what == "token" => (AgentId::from(id.clone()), true),
            rest => (AgentId::from(rest.join("/")), false),
        };
        // Without a task, the client must be authorized for all users. With one, the agent confines the
        // session to that task.
        let task = request.query.get("framework_id").zip(request.query.get("task_id"));
        let (user, role) = task
            .and_then(|(framework, task)| owner_of_task(&cluster, &id, framework, task))
            .unwrap_or_default();
        let actions = [Action::LaunchSession, Action::LaunchSessionUnder];
        if !actions.into_iter().all(|action| permissions.allow_owned(action, user.as_deref(), role)) {
            return reject_websocket(&request, permissions.only_team(Level::Member)).into();
        }
        let record = task.and_then(|(framework, task)| {
            cluster.framework(&(&**framework).into())?.tasks.get(&TaskId::from(&**task))
        });
        let mut users = user.as_deref().into_iter().chain(record.and_then(|it| it.brief().user.as_deref()));
        if let Some(user) = users.find(|it| permissions.is_barred_from_user(it)) {
            let why = format!(
                "The task runs as the user {}, which belongs to one account; only that account may enter it",
                quoted(user)
            );
            return reject_websocket(&request, Response::text(StatusCode::FORBIDDEN, why)).into();
        }
        let agent = match reachable(&cluster, &id) {
            Ok(agent) => agent,
            Err(refused) => return reject_websocket(&request, refused).into(),
        };
        let grant = task
            .map(|(framework, task)| Grant::Exec { framework_id: framework.clone(), task_id: task.clone() });
        if grant.is_none() && self.settings.security.managed.is_some() {
            let why = "Expecting `framework_id` and `task_id` in the query";
            return reject_websocket(&request, Response::text(StatusCode::BAD_REQUEST, why)).into();
        }
        let (to, token) = (agent.pid.address(), self.sign(grant, agent, ctx));
        if wants_token {
            return token_response(token, agent, &request).into();
        }
        let mut outgoing = Outgoing::get(format!("/exec?{}", request.query_string));
        for name in [header::UPGRADE, header::SEC_WEBSOCKET_KEY, header::SEC_WEBSOCKET_VERSION] {
            if let Some(value) = request.headers.get(&name) {
                outgoing.headers.insert(name, value.clone());
            }
        }
        let allowed = match token {
            Some(token) => {
                token.add_to(&mut outgoing);
                Future::ready(Ok(()))
            }
            None => {
                self.add_authorization(&request, &mut outgoing.headers, ctx);
                self.settings.admins.check(&request, &self.master, ctx)
            }
        };
        let answered = ctx.and_then(allowed, move |_, allowed, ctx| {
            if let Err(why) = allowed {
                return Future::ready(reject_websocket(
                    &request,
                    Response::text(StatusCode::FORBIDDEN, why.to_string()),
                ));
            }
            ctx.forward(to, outgoing).map(move |answer| match answer.status {
                StatusCode::SWITCHING_PROTOCOLS => answer,
                _ => reject_websocket(&request, sanitize_response(answer)),
            })
        });
        answered.into()
    }

    /// Forwards the client's credentials, but only if agents are authenticated, and never in a managed cluster.
    fn add_authorization(&self, request: &Request, headers: &mut HeaderMap, ctx: &Context<Self>) {
        let is_known = self.settings.authenticate_agents && self.settings.security.managed.is_none();
        let account = if is_known { self.account(request, ctx) } else { anonymous_authorization() };
        headers.insert(header::AUTHORIZATION, account);
    }

    /// The `Authorization` header to forward. It is generated for clients that authenticated with a
    /// certificate or a cookie.
    fn account(&self, request: &Request, ctx: &Context<Self>) -> HeaderValue {
        let known = || {
            let name = request.principal.as_ref()?.name.as_deref()?;
            HeaderValue::try_from(self.settings.security.authorization_for(name, ctx.wall_time())?).ok()
        };
        request
            .headers
            .get(header::AUTHORIZATION)
            .cloned()
            .or_else(known)
            .unwrap_or_else(anonymous_authorization)
    }

    /// Signs a grant for an agent of a managed cluster.
    fn sign(&self, grant: Option<Grant>, agent: &Agent, ctx: &Context<Self>) -> Option<AgentToken> {
        let node = self.node_of(agent)?;
        let token = grant?
            .sign(&self.settings.security.managed.as_ref()?.keyring()?.get().authority, node, ctx.wall_time())
            .ok()?;
        Some(AgentToken { node: node.to_owned(), token })
    }
}

/// A signed grant, and the node that accepts it.
struct AgentToken {
    node: String,
    token: String,
}

impl AgentToken {
    fn add_to(self, outgoing: &mut Outgoing) {
        let value = HeaderValue::try_from(format!("Bearer {}", self.token));
        outgoing.headers.insert(header::AUTHORIZATION, value.unwrap_or_else(|_| anonymous_authorization()));
        outgoing.server = Some(self.node);
    }
}

fn token_response(token: Option<AgentToken>, agent: &Agent, request: &Request) -> Response {
    let Some(AgentToken { token, .. }) = token else {
        return Response::text(
            StatusCode::CONFLICT,
            "Only a cluster from `mesos init` issues tokens for agents",
        );
    };
    let body = json!({ "token": token, "address": agent.pid.address(), "expires_in": LIFETIME.as_secs() });
    request.json(body.to_string()).header("Cache-Control", "no-store")
}

/// The framework and the executor of a sandbox path: `/frameworks/F/executors/E/…`, optionally after `…/slaves/AGENT`. Empty and
/// `.` components are ignored, as on the agent.
fn sandbox_of(path: &str) -> Option<(&str, &str)> {
    let parts: Vec<_> = path.split('/').filter(|part| !matches!(*part, "" | ".")).collect();
    let from = match parts.first() {
        Some(&"frameworks") => 0,
        _ => parts.iter().position(|part| *part == "slaves")? + 2,
    };
    let &["frameworks", framework, "executors", executor, ..] = parts.get(from..)? else { return None };
    Some((framework, executor))
}

/// Builds a `READ_FILE` call, which unlike `/files/read` is binary-safe.
fn read_file(request: &Request, path: &str) -> Result<Outgoing, ReadQueryError> {
    let number = |name: &'static str| match request.query.get(name).map(|text| text.parse::<u64>()) {
        None => Ok(None),
        Some(Ok(number)) => Ok(Some(number)),
        Some(Err(_)) => Err(ReadQueryError::NotANumber { name }),
    };
    let mut read = json!({ "path": path, "offset": number("offset")?.unwrap_or(0) });
    if let Some(length) = number("length")? {
        read["length"] = length.into();
    }
    let mut headers = HeaderMap::new();
    for name in [header::CONTENT_TYPE, header::ACCEPT] {
        headers.insert(name, HeaderValue::from_static("application/json"));
    }
    let body = json!({ "type": "READ_FILE", "read_file": read }).to_string();
    Ok(Outgoing { method: Method::POST, headers, body: body.into(), ..Outgoing::get("/api/v1") })
}

/// Sanitizes a proxied response. The browser treats it as coming from the master's origin, so a malicious
/// agent must not be able to run scripts or redirect the client and its credentials.
fn sanitize_response(mut answer: Response) -> Response {
    // A 401 would make the browser prompt for credentials again and again, to no effect.
    if answer.status == StatusCode::UNAUTHORIZED {
        return Response::text(StatusCode::FORBIDDEN, NO_ACCOUNT);
    }
    let describes_body = |name: &str| {
        matches!(name, "content-type" | "content-disposition" | "content-encoding" | "retry-after")
    };
    answer.headers.retain(|name, _| describes_body(name.as_str()));
    answer
        .header("Content-Security-Policy", "default-src 'none'; sandbox")
        .header("X-Content-Type-Options", "nosniff")
}

/// Rejects a WebSocket request. Browsers cannot read the body of a failed handshake, so they get the reason
/// through the socket.
fn reject_websocket(request: &Request, refused: Response) -> Response {
    if request.header("Origin").is_none() {
        return refused;
    }
    let why = match &refused.body {
        Body::Bytes(text) => String::from_utf8_lossy(text).into_owned(),
        _ => refused.status.to_string(),
    };
    match WebSocket::accept(request, |_| Future::ready(())) {
        Ok((response, socket)) => {
            // The socket is dropped afterwards, which closes it.
            let _ = socket.send(json!({ "refused": why }).to_string());
            let code = ErrorCode::from_response(refused.status.as_u16(), None, &why);
            response.header(ErrorCode::HEADER, &code.name())
        }
        Err(refused) => refused,
    }
}
