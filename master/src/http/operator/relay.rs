//! Passes requests on to agents and other masters, so that browsers and commands need to reach only the leader.
//!
//! | path | the answer |
//! | --- | --- |
//! | `/relay/files/AGENT/browse?path=…` | the files in a directory |
//! | `/relay/files/AGENT/read?path=…&offset=…&length=…` | a part of a file, as `READ_FILE` does |
//! | `/relay/files/AGENT/download?path=…` | a whole file |
//! | `/relay/exec/AGENT?framework_id=…&task_id=…` | a WebSocket for a command beside a task, or for its terminal |
//! | `/relay/agents/AGENT/containers?…`, `…/flags` | the same path of the agent |
//! | `/relay/masters/HOST:PORT/flags` | the flags of another master |
//!
//! The agent decides as if the client had asked it. This master checks its own lists before that, because not every agent has some.

use api::v1::{AgentId, ExecutorId, FrameworkId, TaskId};
use auth::Action;
use auth::gate::forbidden;
use detector::HostPort;
use libprocess::http::{
    Answer, Body, HeaderMap, HeaderValue, Method, Outgoing, Request, Response, StatusCode, WebSocket, header,
};
use libprocess::{Context, Future, Promise, quoted};
use serde_json::json;

use crate::actor::Master;
use crate::cluster::agents::Agent;

const NO_ACCOUNT: &str = "The agent wants to know who you are. Masters pass accounts on only to agents that prove who they are: \
                          start the masters with --authenticate_agents, and sign in";

/// For clients without an account. Without this header the other daemon would take the client for this master, whose certificate the
/// connection has.
fn nobody() -> HeaderValue {
    HeaderValue::from_static("None")
}

/// The log of an agent, among its files.
const LOG: &str = "/slave/log";

impl Master {
    /// `/relay/files/AGENT/…`
    pub(crate) fn relay_files(&mut self, request: Request, ctx: &mut Context<Self>) -> Answer {
        if let Some(elsewhere) = self.turn_away(&request, ctx) {
            return elsewhere.into();
        }
        let [id, what] = &request.rest[..] else { return Response::new(StatusCode::NOT_FOUND).into() };
        let id = AgentId::from(id.clone());
        if request.query.contains_key("jsonp") {
            // The page of any other site could load the answer as a script.
            return Response::text(StatusCode::BAD_REQUEST, "Files are not given as `jsonp`.").into();
        }
        let path = request.query.get("path").map_or("", String::as_str);
        let rights = self.rights(&request);
        // The agent leaves the last slashes out, too.
        let may_read = match path.trim_end_matches('/') {
            LOG => rights.allow(Action::AccessLog, None),
            _ => {
                !rights.are_limited() || rights.allow(Action::AccessSandbox, self.owner(&id, path).as_deref())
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
                Err(why) => return Response::text(StatusCode::BAD_REQUEST, why).into(),
            },
            _ => return Response::new(StatusCode::NOT_FOUND).into(),
        };
        self.add_account(&request, &mut outgoing.headers, ctx);
        ctx.forward(to, outgoing).map(checked).into()
    }

    /// `/relay/agents/AGENT/…`
    pub(crate) fn relay_agents(&mut self, request: Request, ctx: &mut Context<Self>) -> Answer {
        if let Some(elsewhere) = self.turn_away(&request, ctx) {
            return elsewhere.into();
        }
        let [id, what] = &request.rest[..] else { return Response::new(StatusCode::NOT_FOUND).into() };
        let rights = self.rights(&request);
        let may_see = match what.as_str() {
            "containers" => {
                rights.allow(Action::GetEndpoint, Some("/containers"))
                    && rights.allow(Action::ViewContainer, None)
            }
            "flags" => rights.allow(Action::ViewFlags, None),
            _ => return Response::new(StatusCode::NOT_FOUND).into(),
        };
        if !may_see || request.query.contains_key("jsonp") {
            return forbidden().into();
        }
        let to = match self.reachable(&AgentId::from(id.clone())) {
            Ok(agent) => agent.pid.address(),
            Err(refused) => return refused.into(),
        };
        let mut outgoing = Outgoing::get(format!("/{what}?{}", request.query_string));
        self.add_account(&request, &mut outgoing.headers, ctx);
        ctx.forward(to, outgoing).map(checked).into()
    }

    /// `/relay/masters/HOST:PORT/flags`
    pub(crate) fn relay_masters(&mut self, request: Request, ctx: &mut Context<Self>) -> Answer {
        if let Some(elsewhere) = self.turn_away(&request, ctx) {
            return elsewhere.into();
        }
        let [name, what] = &request.rest[..] else { return Response::new(StatusCode::NOT_FOUND).into() };
        let group = self.leadership.iter().flat_map(|it| &it.masters);
        let master =
            group.filter(|master| *master == name).find_map(|master| master.parse::<HostPort>().ok());
        let Some(master) = master.filter(|_| what == "flags") else {
            return Response::new(StatusCode::NOT_FOUND).into();
        };
        if !self.rights(&request).allow(Action::ViewFlags, None) || request.query.contains_key("jsonp") {
            return forbidden().into();
        }
        let mut outgoing = Outgoing::get("/flags");
        outgoing.headers.insert(header::AUTHORIZATION, self.account(&request, ctx));
        let (promise, answered) = Promise::new();
        let resolved = ctx.blocking(move || master.resolve());
        ctx.then(resolved, move |_, resolved, ctx| match resolved {
            Ok(Ok(addresses)) if !addresses.is_empty() => {
                promise.follow(ctx.forward(addresses[0], outgoing).map(checked));
            }
            _ => {
                promise.set(Response::text(StatusCode::BAD_GATEWAY, "The name of this master has no address"))
            }
        });
        answered.into()
    }

    /// `/relay/exec/AGENT`
    pub(crate) fn relay_exec(&mut self, request: Request, ctx: &mut Context<Self>) -> Answer {
        if let Some(elsewhere) = self.turn_away(&request, ctx) {
            return elsewhere.into();
        }
        let (rights, id) = (self.rights(&request), AgentId::from(request.rest.join("/")));
        // Without a task, the client needs the right to all. The agent allows it nothing beside other tasks than the named one.
        let user = request.query.get("framework_id").zip(request.query.get("task_id"));
        let user = user.and_then(|(framework, task)| self.owner_of_task(&id, framework, task));
        let actions = [Action::LaunchSession, Action::LaunchSessionUnder];
        if !actions.into_iter().all(|action| rights.allow(action, user.as_deref())) {
            return told(&request, forbidden()).into();
        }
        let to = match self.reachable(&id) {
            Ok(agent) => agent.pid.address(),
            Err(refused) => return told(&request, refused).into(),
        };
        let mut outgoing = Outgoing::get(format!("/exec?{}", request.query_string));
        for name in [header::UPGRADE, header::SEC_WEBSOCKET_KEY, header::SEC_WEBSOCKET_VERSION] {
            if let Some(value) = request.headers.get(&name) {
                outgoing.headers.insert(name, value.clone());
            }
        }
        self.add_account(&request, &mut outgoing.headers, ctx);
        let (allowed, (promise, answered)) = (self.check_admin_address(&request, ctx), Promise::new());
        ctx.then(allowed, move |_, allowed, ctx| {
            if let Ok(Err(why)) = allowed {
                return promise.set(told(&request, Response::text(StatusCode::FORBIDDEN, why.to_string())));
            }
            promise.follow(ctx.forward(to, outgoing).map(move |answer| match answer.status {
                StatusCode::SWITCHING_PROTOCOLS => answer,
                _ => told(&request, checked(answer)),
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

    /// The client's account is for agents only that cannot be strangers.
    fn add_account(&self, request: &Request, headers: &mut HeaderMap, ctx: &Context<Self>) {
        let is_known = self.cluster.rules.authenticate_agents;
        let account = if is_known { self.account(request, ctx) } else { nobody() };
        headers.insert(header::AUTHORIZATION, account);
    }

    /// How the client proves who it is to other daemons. This master knows some clients by a certificate or a cookie.
    fn account(&self, request: &Request, ctx: &Context<Self>) -> HeaderValue {
        let known = || {
            let name = request.principal.as_ref()?.name.as_deref()?;
            HeaderValue::try_from(self.setup.security.authorization_for(name, ctx.now())?).ok()
        };
        request.headers.get(header::AUTHORIZATION).cloned().or_else(known).unwrap_or_else(nobody)
    }

    /// The user of an executor, by the path of its sandbox: `/frameworks/F/executors/E/…`, also after `…/slaves/AGENT`. Agents ignore
    /// the same parts of a path.
    fn owner(&self, agent: &AgentId, path: &str) -> Option<String> {
        let parts: Vec<_> = path.split('/').filter(|part| !matches!(*part, "" | ".")).collect();
        let from = match parts.first() {
            Some(&"frameworks") => 0,
            _ => parts.iter().position(|part| *part == "slaves")? + 2,
        };
        let &["frameworks", framework, "executors", executor, ..] = parts.get(from..)? else { return None };
        self.owner_of_executor(agent, framework, executor)
    }

    /// The user of the container around a task that has not ended.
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
                // The executor of a command has the id of its task.
                let mut tasks = framework.tasks.values().chain(&framework.completed_tasks);
                let its =
                    tasks.find(|it| it.task_id == task_id || it.executor_id.as_ref() == Some(&executor_id));
                its.and_then(|task| task.to_task().user)
            }
        };
        Some(user.unwrap_or_else(|| framework.info.user.clone()))
    }
}

/// The call `READ_FILE`: unlike `/files/read` it keeps all bytes.
fn read_file(request: &Request, path: &str) -> Result<Outgoing, String> {
    let number = |name: &str| match request.query.get(name).map(|text| text.parse::<u64>()) {
        None => Ok(None),
        Some(Ok(number)) => Ok(Some(number)),
        Some(Err(_)) => Err(format!("`{name}` has to be a number")),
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

/// What a client may get from an agent. To a browser it comes from the master, so an agent of somebody else must not run scripts
/// with it, or lead a client and its account elsewhere.
fn checked(mut answer: Response) -> Response {
    // A browser that is asked for an account again and again cannot help.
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

/// Refuses a WebSocket. Pages cannot read the answer to their request, so they are told through the socket.
fn told(request: &Request, refused: Response) -> Response {
    if request.header("Origin").is_none() {
        return refused;
    }
    let why = match &refused.body {
        Body::Bytes(text) => String::from_utf8_lossy(text).into_owned(),
        _ => refused.status.to_string(),
    };
    match WebSocket::accept(request, |_| Future::ready(())) {
        Ok((response, socket)) => {
            // Dropped then, which closes it.
            let _ = socket.send(json!({ "refused": why }).to_string());
            response
        }
        Err(refused) => refused,
    }
}
