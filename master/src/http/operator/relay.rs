//! Proxies requests to agents and other masters, so that browsers and the CLI need to reach only the leader.
//!
//! | path | response |
//! | --- | --- |
//! | `/relay/files/AGENT/browse?path=…` | a directory listing |
//! | `/relay/files/AGENT/read?path=…&offset=…&length=…` | a byte range of a file, as from `READ_FILE` |
//! | `/relay/files/AGENT/download?path=…` | a whole file |
//! | `/relay/exec/AGENT?framework_id=…&task_id=…` | a WebSocket for an exec session, or for the task's terminal |
//! | `/relay/agents/AGENT/containers?…`, `…/flags`, `…/metrics`, `…/state` | the same endpoint of the agent |
//! | `/relay/agents/AGENT/standalone/token?team=…` | a grant for the team's standalone containers |
//! | `/relay/masters/HOST:PORT/flags` | the flags of another master |
//! | `/relay/agents/AGENT/activity`, `/relay/masters/HOST:PORT/activity` | one second of that daemon's `/__processes__/activity` |
//!
//! In a managed cluster, the master authorizes the client, and the agent gets a [`Grant`] instead of the client's
//! credentials. `/relay/files/AGENT/token?…` and `/relay/exec/AGENT/token?…` return that grant, for clients that
//! connect to the agent themselves.
//!
//! In other clusters, the agent authorizes the request as if it came from the client. The master checks its own
//! ACLs first, because an agent may have none.

use libprocess::daemon::DaemonContext;
use libprocess::http::{
    Answer, Body, HeaderMap, HeaderValue, Method, Outgoing, Request, Response, StatusCode, WebSocket, header,
};
use libprocess::{Context, Future, quoted};
use mesos_api::error::ErrorCode;
use mesos_api::v1::{AgentId, ExecutorId, FrameworkId, TaskId};
use mesos_auth::Action;
use mesos_auth::admission::{Needs, Privilege, admit_to_team};
use mesos_auth::directory::teams::Level;
use mesos_auth::gate::forbidden;
use mesos_auth::grant::{Grant, LIFETIME};
use mesos_detector::HostPort;
use serde_json::json;

use crate::actor::Master;
use crate::cluster::agents::Agent;
use crate::cluster::frameworks::Framework;
use crate::cluster::tasks::TaskRecord;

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

impl Master {
    /// `/relay/files/AGENT/…`
    pub(crate) fn relay_files(&mut self, request: Request, ctx: &mut Context<Self>) -> Answer {
        if let Some(elsewhere) = self.redirect_if_not_leader(&request, ctx) {
            return elsewhere.into();
        }
        let [id, what] = &request.rest[..] else { return Response::new(StatusCode::NOT_FOUND).into() };
        let id = AgentId::from(id.clone());
        if request.query.contains_key("jsonp") {
            // JSONP would let any other site read the response by loading it as a script.
            return Response::text(StatusCode::BAD_REQUEST, "`jsonp` is not supported for files.").into();
        }
        let path = request.query.get("path").map_or("", String::as_str);
        let permissions = self.permissions(&request);
        // The agent also strips trailing slashes.
        let grant = if path.trim_end_matches('/') == LOG { Some(Grant::Log) } else { sandbox_of(path) };
        let may_read = match &grant {
            Some(Grant::Log) => permissions.allow(Action::AccessLog, None),
            _ if !permissions.are_limited() => true,
            Some(Grant::Sandbox { framework_id, executor_id }) => {
                let user = self.owner_of_executor(&id, framework_id, executor_id);
                let role = self.role_of_executor(&id, framework_id, executor_id);
                permissions.allow_owned(Action::AccessSandbox, user.as_deref(), role)
            }
            _ => permissions.allow(Action::AccessSandbox, None),
        };
        if !may_read {
            return forbidden().into();
        }
        let agent = match self.reachable(&id) {
            Ok(agent) => agent,
            Err(refused) => return refused.into(),
        };
        if grant.is_none() && self.setup.security.managed.is_some() {
            let why = format!("`{}` is neither in a sandbox nor the agent's log", quoted(path));
            return Response::text(StatusCode::NOT_FOUND, why).into();
        }
        let (to, token) = (agent.pid.address(), self.sign(grant, agent, ctx));
        let mut outgoing = match what.as_str() {
            "token" => return token_response(token, agent, &request).into(),
            "browse" | "download" => Outgoing::get(format!("/files/{what}?{}", request.query_string)),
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
    pub(crate) fn relay_agents(&mut self, request: Request, ctx: &mut Context<Self>) -> Answer {
        if let Some(elsewhere) = self.redirect_if_not_leader(&request, ctx) {
            return elsewhere.into();
        }
        let [id, what @ ..] = &request.rest[..] else { return Response::new(StatusCode::NOT_FOUND).into() };
        let id = AgentId::from(id.clone());
        let permissions = self.permissions(&request);
        let may_inspect = permissions.allow(Action::ViewFlags, None);
        let may_scrape = may_inspect && permissions.allow(Action::GetEndpoint, Some("/metrics/snapshot"));
        let (path, may_see) = match what.join("/").as_str() {
            "containers" => {
                let executor = request.query.get("framework_id").zip(request.query.get("executor_id"));
                let role = executor
                    .and_then(|(framework, executor)| self.role_of_executor(&id, framework, executor));
                let user = executor
                    .and_then(|(framework, executor)| self.owner_of_executor(&id, framework, executor));
                let is_in_team = role.is_some_and(|role| {
                    permissions.has_level(role.split('/').next().unwrap_or(role), Level::Viewer)
                });
                let may_list = permissions.allow(Action::GetEndpoint, Some("/containers"))
                    || is_in_team && self.setup.security.managed.is_some();
                (
                    "/containers",
                    may_list && permissions.allow_owned(Action::ViewContainer, user.as_deref(), role),
                )
            }
            "standalone/token" => return self.standalone_token(&id, &request, ctx).into(),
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
            return forbidden().into();
        }
        let agent = match self.reachable(&id) {
            Ok(agent) => agent,
            Err(refused) => return refused.into(),
        };
        let (to, mut outgoing) =
            (agent.pid.address(), Outgoing::get(format!("{path}?{}", request.query_string)));
        match self.cluster.node_of(&agent.pid) {
            // This master's certificate authenticates the request.
            Some(node) => outgoing.server = Some(node.to_owned()),
            None => self.add_authorization(&request, &mut outgoing.headers, ctx),
        }
        ctx.forward(to, outgoing).map(sanitize_response).into()
    }

    fn standalone_token(&self, id: &AgentId, request: &Request, ctx: &Context<Self>) -> Response {
        let Some(name) = request.query.get("team").filter(|_| !request.query.contains_key("jsonp")) else {
            return Response::text(StatusCode::BAD_REQUEST, "Expecting only `team` in the query");
        };
        let permissions = self.permissions(request);
        let directory = permissions.directory().filter(|_| permissions.has_level(name, Level::Member));
        let Some(team) = directory.as_ref().and_then(|it| it.teams.get(name)) else { return forbidden() };
        let needs = Needs { privileges: [Privilege::Standalone].into(), ..Needs::default() };
        if let Err(refusal) = admit_to_team(name, team, &needs) {
            return Response::text(StatusCode::FORBIDDEN, refusal.to_string());
        }
        let mut users = team.users.clone();
        users.retain(|user| self.cluster.config.root_submissions || user != "root");
        let grant = Grant::Standalone { team: name.clone(), users, privileges: team.privileges.clone() };
        match self.reachable(id) {
            Ok(agent) => token_response(self.sign(Some(grant), agent, ctx), agent, request),
            Err(refused) => refused,
        }
    }

    /// `/relay/masters/HOST:PORT/…`
    pub(crate) fn relay_masters(&mut self, request: Request, ctx: &mut Context<Self>) -> Answer {
        if let Some(elsewhere) = self.redirect_if_not_leader(&request, ctx) {
            return elsewhere.into();
        }
        let [name, what] = &request.rest[..] else { return Response::new(StatusCode::NOT_FOUND).into() };
        let group = self.leadership.iter().flat_map(|it| &it.masters);
        let master =
            group.filter(|master| *master == name).find_map(|master| master.parse::<HostPort>().ok());
        let Some(master) = master.filter(|_| what == "flags" || what == "activity") else {
            return Response::new(StatusCode::NOT_FOUND).into();
        };
        if !self.permissions(&request).allow(Action::ViewFlags, None) || request.query.contains_key("jsonp") {
            return forbidden().into();
        }
        let mut outgoing = Outgoing::get(if what == "activity" { ACTIVITY } else { "/flags" });
        // In a managed cluster, this master's certificate authenticates the request.
        if self.setup.security.managed.is_none() {
            outgoing.headers.insert(header::AUTHORIZATION, self.account(&request, ctx));
        }
        let resolved = ctx.blocking(move || master.resolve());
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
    pub(crate) fn relay_exec(&mut self, request: Request, ctx: &mut Context<Self>) -> Answer {
        if let Some(elsewhere) = self.redirect_if_not_leader(&request, ctx) {
            return elsewhere.into();
        }
        let (id, wants_token) = match &request.rest[..] {
            [id, what] if what == "token" => (AgentId::from(id.clone()), true),
            rest => (AgentId::from(rest.join("/")), false),
        };
        let permissions = self.permissions(&request);
        // Without a task, the client must be authorized for all users. With one, the agent confines the
        // session to that task.
        let task = request.query.get("framework_id").zip(request.query.get("task_id"));
        let (user, role) =
            task.and_then(|(framework, task)| self.owner_of_task(&id, framework, task)).unwrap_or_default();
        let actions = [Action::LaunchSession, Action::LaunchSessionUnder];
        if !actions.into_iter().all(|action| permissions.allow_owned(action, user.as_deref(), role)) {
            return reject_websocket(&request, forbidden()).into();
        }
        let record =
            task.and_then(|(framework, task)| self.cluster.task(&(&**framework).into(), &(&**task).into()));
        let mut users = user.as_deref().into_iter().chain(record.and_then(|it| it.brief().user.as_deref()));
        if let Some(user) = users.find(|it| permissions.is_barred_from_user(it)) {
            let why = format!(
                "The task runs as the personal user {}, so only that account may enter it",
                quoted(user)
            );
            return reject_websocket(&request, Response::text(StatusCode::FORBIDDEN, why)).into();
        }
        let agent = match self.reachable(&id) {
            Ok(agent) => agent,
            Err(refused) => return reject_websocket(&request, refused).into(),
        };
        let grant = task
            .map(|(framework, task)| Grant::Exec { framework_id: framework.clone(), task_id: task.clone() });
        if grant.is_none() && self.setup.security.managed.is_some() {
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
                self.check_admin_address(&request, ctx)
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

    fn reachable(&self, id: &AgentId) -> Result<&Agent, Response> {
        let refused = |status, why| Err(Response::text(status, format!("Agent {} {why}", quoted(id))));
        match self.cluster.agents.get(id) {
            Some(agent) if agent.connected => Ok(agent),
            Some(_) => refused(StatusCode::SERVICE_UNAVAILABLE, "is disconnected"),
            None => refused(StatusCode::NOT_FOUND, "is not registered"),
        }
    }

    /// Forwards the client's credentials, but only if agents are authenticated, and never in a managed cluster.
    fn add_authorization(&self, request: &Request, headers: &mut HeaderMap, ctx: &Context<Self>) {
        let is_known = self.cluster.config.authenticate_agents && self.setup.security.managed.is_none();
        let account = if is_known { self.account(request, ctx) } else { anonymous_authorization() };
        headers.insert(header::AUTHORIZATION, account);
    }

    /// The `Authorization` header to forward. It is generated for clients that authenticated with a
    /// certificate or a cookie.
    fn account(&self, request: &Request, ctx: &Context<Self>) -> HeaderValue {
        let known = || {
            let name = request.principal.as_ref()?.name.as_deref()?;
            HeaderValue::try_from(self.setup.security.authorization_for(name, ctx.wall_time())?).ok()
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
        let node = self.cluster.node_of(&agent.pid)?;
        let token = grant?.sign(&self.keyring()?.get().authority, node, ctx.wall_time()).ok()?;
        Some(AgentToken { node: node.to_owned(), token })
    }

    /// The user of an active task's executor, and the task's role.
    fn owner_of_task(
        &self,
        agent: &AgentId,
        framework: &str,
        task: &str,
    ) -> Option<(Option<String>, Option<&str>)> {
        let task = self.cluster.task(&framework.into(), &task.into()).filter(|it| it.agent_id == *agent)?;
        Some((
            self.owner_of_executor(agent, framework, executor_of(task)),
            task.resources().allocation_role(),
        ))
    }

    fn active_or_completed(&self, framework: &str) -> Option<&Framework> {
        let (frameworks, id) = (&self.cluster.frameworks, FrameworkId::from(framework));
        frameworks.get(&id).or_else(|| frameworks.completed.iter().find(|it| it.id == id).map(AsRef::as_ref))
    }

    /// The role of an executor's tasks. `None` if its ID was reused in another role, because a grant covers all runs.
    fn role_of_executor(&self, agent: &AgentId, framework: &str, executor: &str) -> Option<&str> {
        let framework = self.active_or_completed(framework)?;
        let tasks = framework.tasks.values().chain(&framework.completed_tasks);
        let mut roles = tasks
            .filter(|task| task.agent_id == *agent && executor_of(task) == executor)
            .map(|task| task.resources().allocation_role());
        let role = roles.next()??;
        roles.all(|other| other == Some(role)).then_some(role)
    }

    fn owner_of_executor(&self, agent: &AgentId, framework: &str, executor: &str) -> Option<String> {
        let framework = self.active_or_completed(framework)?;
        let (executor_id, task_id) = (ExecutorId::from(executor), TaskId::from(executor));
        let running = framework.executors.get(&(agent.clone(), executor_id.clone()));
        let user = match running {
            Some(executor) => executor.command.as_ref().and_then(|command| command.user.clone()),
            None => {
                // A command executor has the same ID as its task.
                let mut tasks = framework.tasks.values().chain(&framework.completed_tasks);
                let its =
                    tasks.find(|it| it.task_id == task_id || it.executor_id.as_ref() == Some(&executor_id));
                its.and_then(|task| task.to_task().user)
            }
        };
        Some(user.unwrap_or_else(|| framework.info.user.clone()))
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

/// A command executor has the same ID as its task.
fn executor_of(task: &TaskRecord) -> &str {
    task.executor_id.as_ref().map_or(task.task_id.as_str(), ExecutorId::as_str)
}

/// The grant that covers a sandbox path: `/frameworks/F/executors/E/…`, optionally after `…/slaves/AGENT`. Empty and
/// `.` components are ignored, as on the agent.
fn sandbox_of(path: &str) -> Option<Grant> {
    let parts: Vec<_> = path.split('/').filter(|part| !matches!(*part, "" | ".")).collect();
    let from = match parts.first() {
        Some(&"frameworks") => 0,
        _ => parts.iter().position(|part| *part == "slaves")? + 2,
    };
    let &["frameworks", framework, "executors", executor, ..] = parts.get(from..)? else { return None };
    Some(Grant::Sandbox { framework_id: framework.to_owned(), executor_id: executor.to_owned() })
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
