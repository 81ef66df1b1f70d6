//! Proxies requests to agents and other masters, so that browsers and the CLI need to reach only the leader.
//!
//! | path | response |
//! | --- | --- |
//! | `/relay/files/AGENT/browse?path=…` | a directory listing |
//! | `/relay/files/AGENT/read?path=…&offset=…&length=…` | a byte range of a file, as from `READ_FILE` |
//! | `/relay/files/AGENT/download?path=…` | a whole file |
//! | `/relay/exec/AGENT?framework_id=…&task_id=…` | a WebSocket for an exec session, or for the task's terminal |
//! | `/relay/agents/AGENT/containers?…`, `…/flags` | the same endpoint of the agent |
//! | `/relay/masters/HOST:PORT/flags` | the flags of another master |
//! | `/relay/agents/AGENT/activity`, `/relay/masters/HOST:PORT/activity` | one second of that daemon's `/__processes__/activity` |
//!
//! The agent authorizes the request as if it came from the client. The master checks its own ACLs first,
//! because an agent may have none.

use libprocess::http::{
    Answer, Body, HeaderMap, HeaderValue, Method, Outgoing, Request, Response, StatusCode, WebSocket, header,
};
use libprocess::{Context, Future, Promise, quoted};
use mesos_api::v1::{AgentId, ExecutorId, FrameworkId, TaskId};
use mesos_auth::Action;
use mesos_auth::gate::forbidden;
use mesos_detector::HostPort;
use serde_json::json;

use crate::actor::Master;
use crate::cluster::agents::Agent;

/// Why the query string of a file read is malformed.
#[derive(Debug, thiserror::Error)]
enum ReadQueryError {
    #[error("`{name}` has to be a number")]
    NotANumber { name: &'static str },
}

const NO_ACCOUNT: &str = "The agent requires authentication. Masters forward credentials only to authenticated agents: \
                          start the masters with --authenticate_agents, and sign in";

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
        let may_read = match path.trim_end_matches('/') {
            LOG => permissions.allow(Action::AccessLog, None),
            _ => {
                !permissions.are_limited()
                    || permissions.allow(Action::AccessSandbox, self.owner(&id, path).as_deref())
            }
        };
        if !may_read {
            return forbidden().into();
        }
        let to = match self.reachable(&id) {
            Ok(agent) => agent.pid.address(),
            Err(refused) => return refused.into(),
        };
        let mut outgoing = match what.as_str() {
            "browse" | "download" => Outgoing::get(format!("/files/{what}?{}", request.query_string)),
            "read" => match read_file(&request, path) {
                Ok(outgoing) => outgoing,
                Err(why) => return Response::text(StatusCode::BAD_REQUEST, why.to_string()).into(),
            },
            _ => return Response::new(StatusCode::NOT_FOUND).into(),
        };
        self.add_authorization(&request, &mut outgoing.headers, ctx);
        ctx.forward(to, outgoing).map(sanitize_response).into()
    }

    /// `/relay/agents/AGENT/…`
    pub(crate) fn relay_agents(&mut self, request: Request, ctx: &mut Context<Self>) -> Answer {
        if let Some(elsewhere) = self.redirect_if_not_leader(&request, ctx) {
            return elsewhere.into();
        }
        let [id, what] = &request.rest[..] else { return Response::new(StatusCode::NOT_FOUND).into() };
        let permissions = self.permissions(&request);
        let may_see = match what.as_str() {
            "containers" => {
                permissions.allow(Action::GetEndpoint, Some("/containers"))
                    && permissions.allow(Action::ViewContainer, None)
            }
            "flags" | "activity" => permissions.allow(Action::ViewFlags, None),
            _ => return Response::new(StatusCode::NOT_FOUND).into(),
        };
        if !may_see || request.query.contains_key("jsonp") {
            return forbidden().into();
        }
        let to = match self.reachable(&AgentId::from(id.clone())) {
            Ok(agent) => agent.pid.address(),
            Err(refused) => return refused.into(),
        };
        let mut outgoing = Outgoing::get(if what == "activity" {
            ACTIVITY.to_owned()
        } else {
            format!("/{what}?{}", request.query_string)
        });
        self.add_authorization(&request, &mut outgoing.headers, ctx);
        ctx.forward(to, outgoing).map(sanitize_response).into()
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
        outgoing.headers.insert(header::AUTHORIZATION, self.account(&request, ctx));
        let (promise, answered) = Promise::new();
        let resolved = ctx.blocking(move || master.resolve());
        ctx.then(resolved, move |_, resolved, ctx| match resolved {
            Ok(Ok(addresses)) if !addresses.is_empty() => {
                promise.follow(ctx.forward(addresses[0], outgoing).map(sanitize_response));
            }
            _ => promise
                .set(Response::text(StatusCode::BAD_GATEWAY, "Cannot resolve the hostname of that master")),
        });
        answered.into()
    }

    /// `/relay/exec/AGENT`
    pub(crate) fn relay_exec(&mut self, request: Request, ctx: &mut Context<Self>) -> Answer {
        if let Some(elsewhere) = self.redirect_if_not_leader(&request, ctx) {
            return elsewhere.into();
        }
        let (permissions, id) = (self.permissions(&request), AgentId::from(request.rest.join("/")));
        // Without a task, the client must be authorized for all users. With one, the agent confines the
        // session to that task.
        let user = request.query.get("framework_id").zip(request.query.get("task_id"));
        let user = user.and_then(|(framework, task)| self.owner_of_task(&id, framework, task));
        let actions = [Action::LaunchSession, Action::LaunchSessionUnder];
        if !actions.into_iter().all(|action| permissions.allow(action, user.as_deref())) {
            return reject_websocket(&request, forbidden()).into();
        }
        let to = match self.reachable(&id) {
            Ok(agent) => agent.pid.address(),
            Err(refused) => return reject_websocket(&request, refused).into(),
        };
        let mut outgoing = Outgoing::get(format!("/exec?{}", request.query_string));
        for name in [header::UPGRADE, header::SEC_WEBSOCKET_KEY, header::SEC_WEBSOCKET_VERSION] {
            if let Some(value) = request.headers.get(&name) {
                outgoing.headers.insert(name, value.clone());
            }
        }
        self.add_authorization(&request, &mut outgoing.headers, ctx);
        let (allowed, (promise, answered)) = (self.check_admin_address(&request, ctx), Promise::new());
        ctx.then(allowed, move |_, allowed, ctx| {
            if let Ok(Err(why)) = allowed {
                return promise
                    .set(reject_websocket(&request, Response::text(StatusCode::FORBIDDEN, why.to_string())));
            }
            promise.follow(ctx.forward(to, outgoing).map(move |answer| match answer.status {
                StatusCode::SWITCHING_PROTOCOLS => answer,
                _ => reject_websocket(&request, sanitize_response(answer)),
            }));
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

    /// Forwards the client's credentials, but only if agents are authenticated.
    fn add_authorization(&self, request: &Request, headers: &mut HeaderMap, ctx: &Context<Self>) {
        let is_known = self.cluster.config.authenticate_agents;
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

    /// The user of the executor that owns a sandbox path: `/frameworks/F/executors/E/…`, optionally after
    /// `…/slaves/AGENT`. Empty and `.` components are ignored, as on the agent.
    fn owner(&self, agent: &AgentId, path: &str) -> Option<String> {
        let parts: Vec<_> = path.split('/').filter(|part| !matches!(*part, "" | ".")).collect();
        let from = match parts.first() {
            Some(&"frameworks") => 0,
            _ => parts.iter().position(|part| *part == "slaves")? + 2,
        };
        let &["frameworks", framework, "executors", executor, ..] = parts.get(from..)? else { return None };
        self.owner_of_executor(agent, framework, executor)
    }

    /// The user of an active task's executor.
    fn owner_of_task(&self, agent: &AgentId, framework: &str, task: &str) -> Option<String> {
        let task = self.cluster.task(&framework.into(), &task.into()).filter(|it| it.agent_id == *agent)?;
        let executor = task.executor_id.as_ref().map_or(task.task_id.as_str(), ExecutorId::as_str);
        self.owner_of_executor(agent, framework, executor)
    }

    fn owner_of_executor(&self, agent: &AgentId, framework: &str, executor: &str) -> Option<String> {
        let frameworks = &self.cluster.frameworks;
        let id = FrameworkId::from(framework);
        let completed = || frameworks.completed.iter().find(|it| it.id == id).map(AsRef::as_ref);
        let framework = frameworks.get(&id).or_else(completed)?;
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
            response
        }
        Err(refused) => refused,
    }
}
