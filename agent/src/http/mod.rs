//! The agent's HTTP endpoints.

mod executor;
mod files;
mod operator;
mod permissions;
mod sessions;
mod shipping;
mod views;

use libprocess::Context;
use libprocess::daemon::DaemonContext;
use libprocess::http::{Method, Realm, Request, Response, RouteOptions, StatusCode};
use mesos_auth::AuthPolicy;

use crate::actor::{Agent, authenticated};

/// Registers all endpoints.
pub(crate) fn install(gate: AuthPolicy, ctx: &mut Context<Agent>) {
    let help = RouteOptions::help;
    let shown = |summary| help(summary).only(Method::GET).realm(Realm::ReadOnly);
    let executor = help("The v1 executor API.").realm(Realm::Of("executor"));
    // Executors may run as other users or in their own network namespaces.
    let executor = RouteOptions { self_authenticating: true, ..executor };
    ctx.route_with("/api/v1/executor", executor, executor::call);
    let shipped =
        help("For fetchers, a scheduler's program: /shipped/CONTAINER/program/DIGEST.").only(Method::GET);
    ctx.route_with("/shipped", RouteOptions { self_authenticating: true, ..shipped }, shipping::download);
    let operator = help("The v1 agent API, for operators and for executors managing nested containers.")
        .realm(Realm::ReadWrite);
    let operator = operator.streamed("application/recordio");
    ctx.route_with("/api/v1", operator, operator::call);
    // The same calls as libprocess messages, from the default executor.
    ctx.open_to(&[libprocess::Peer::Anonymous], |ctx| {
        ctx.install::<mesos_executors::AgentCall>(authenticated(Agent::on_agent_call))
    });
    let exec = help("A WebSocket for running a command in a task's container.")
        .only(Method::GET)
        .realm(Realm::ReadWrite);
    ctx.route_with("/exec", exec, sessions::exec);
    let state = help("The agent with its frameworks, executors and tasks.").realm(Realm::ReadOnly);
    ctx.route_with("/state", state, views::state::state);
    let authorized =
        help("Checks the client's permissions: /authorized?action=view_containers&object=nobody.");
    ctx.route_shared("/authorized", authorized.only(Method::GET).realm(Realm::ReadWrite), move |request| {
        gate.permissions(request.principal.clone()).answer(&request).into()
    });
    ctx.route_with("/flags", shown("The agent's configuration."), views::state::flags);
    let health = help("200, or 503 with the reason while the agent is unhealthy or cannot checkpoint.")
        .only(Method::GET);
    ctx.route_with("/health", health, self::health);
    let containers = shown("The containers, with their status and usage.");
    ctx.route_with("/containers", containers, views::containers::containers);
    ctx.route_with(
        "/monitor/history",
        shown("The last hours of an executor's usage, for the master's /usage."),
        views::containers::history,
    );
    let debug = shown("Pending container launches.");
    ctx.route_with("/containerizer/debug", debug, views::containers::debug);
    ctx.route_with(
        "/monitor/statistics",
        shown("Resource usage of each executor."),
        views::containers::statistics,
    );
}

fn health(agent: &mut Agent, _request: Request, _ctx: &mut Context<Agent>) -> Response {
    let conditions = agent.conditions();
    let mut lines: Vec<_> =
        conditions.iter().map(|it| format!("The agent is unhealthy: {}", it.message)).collect();
    if let Some(error) = agent.checkpoints.refusal() {
        lines.push(format!("The agent cannot checkpoint, and refuses tasks that need it: {error}"));
    }
    if lines.is_empty() {
        return Response::ok();
    }
    Response::text(StatusCode::SERVICE_UNAVAILABLE, lines.join("\n"))
}
