//! The agent's HTTP endpoints.

pub(crate) mod executor;
mod files;
pub(crate) mod operator;
pub(crate) mod peer;
mod rights;
pub(crate) mod sessions;
mod views;

pub(crate) use rights::may_touch;

use auth::Gate;
use libprocess::Context;
use libprocess::http::{Method, Realm, Request, Response, RouteOptions, StatusCode};

use crate::actor::Agent;

/// Registers all endpoints.
pub(crate) fn install(gate: Gate, ctx: &mut Context<Agent>) {
    let help = RouteOptions::help;
    let shown = |summary| help(summary).only(Method::GET).realm(Realm::ReadOnly);
    let executor = help("Executors subscribe and report here.").realm(Realm::Of("executor"));
    // Executors may run as other users, or in networks of their own.
    let executor = RouteOptions { self_authenticating: true, ..executor };
    ctx.route_with("/api/v1/executor", executor, executor::call);
    let operator =
        help("Calls of operators, and of executors about their containers.").realm(Realm::ReadWrite);
    let operator = operator.streamed("application/recordio");
    ctx.route_with("/api/v1", operator, operator::call);
    let exec = help("A WebSocket for a command beside a task.").only(Method::GET).realm(Realm::ReadWrite);
    ctx.route_with("/exec", exec, sessions::exec);
    let state = help("The agent with its frameworks, executors and tasks.").realm(Realm::ReadOnly);
    ctx.route_with("/state", state, views::state::state);
    let authorized = help("What the client may do: /authorized?action=view_containers&object=nobody.");
    ctx.route_shared("/authorized", authorized.only(Method::GET).realm(Realm::ReadWrite), move |request| {
        gate.rights(request.principal.clone()).answer(&request).into()
    });
    ctx.route_with("/flags", shown("The agent's configuration."), views::state::flags);
    let health = help("200, or 503 with the reason while checkpoints cannot be written.").only(Method::GET);
    ctx.route_with("/health", health, self::health);
    let containers = shown("The containers, with their status and usage.");
    ctx.route_with("/containers", containers, views::containers::containers);
    let debug = shown("What the containerizer is doing: containers that are being launched.");
    ctx.route_with("/containerizer/debug", debug, views::containers::debug);
    ctx.route_with(
        "/monitor/statistics",
        shown("The usage of each executor."),
        views::containers::statistics,
    );
}

fn health(agent: &mut Agent, _request: Request, _ctx: &mut Context<Agent>) -> Response {
    match agent.checkpoints.refusal() {
        None => Response::ok(),
        Some(error) => {
            let text = format!("The agent cannot checkpoint, and refuses tasks that need it: {error}");
            Response::text(StatusCode::SERVICE_UNAVAILABLE, text)
        }
    }
}
