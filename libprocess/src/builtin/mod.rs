//! The built-in processes of every node that listens.

mod duration;
mod help;
pub(crate) mod logging;
mod metrics;
mod processes;
mod system;

use std::sync::Arc;

use bytes::Bytes;

use crate::actor::context::Context;
use crate::actor::node::{NodeInner, SpawnError};
use crate::actor::process::Process;
use crate::daemon::DaemonContext;
use crate::http::{Method, Request, Response, RouteOptions};

/// Spawns the built-in processes, skipping any whose ID the program already uses.
pub(crate) fn start(node: &Arc<NodeInner>) {
    let started = [
        node.spawn("help".into(), help::Help).map(drop),
        node.spawn("metrics".into(), metrics::MetricsEndpoint::from_env()).map(drop),
        node.spawn("logging".into(), logging::Logging).map(drop),
        node.spawn("system".into(), system::System).map(drop),
        node.spawn("__processes__".into(), processes::Processes).map(drop),
        node.spawn("health".into(), Health).map(drop),
    ];
    for error in started.into_iter().filter_map(Result::err) {
        match error {
            SpawnError::ShuttingDown => return,
            _ => tracing::debug!(%error, "a built-in process was not started"),
        }
    }
}

/// Whether `text` is a valid rate limit for `/metrics/snapshot`: `n/duration`, or empty for none.
pub(crate) fn is_rate_limit(text: &str) -> bool {
    metrics::rate_limit(text).is_ok()
}

/// Returns the options for a GET-only route without a request body.
fn read_only(summary: &str) -> RouteOptions {
    RouteOptions { methods: vec![Method::GET], max_body: 0, ..RouteOptions::help(summary) }
}

/// Serves `/health`, which returns 200 while the node handles requests.
struct Health;

impl Process for Health {
    const AUTHORIZES_REQUESTS: bool = true;

    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.route_shared("/", read_only("Returns 200 while the node serves requests."), |_| {
            Response::ok().into()
        });
    }
}

/// A process that serves a fixed JSON document, typically at `/version`: `node.spawn("version",
/// Version::new(document))`.
#[derive(Debug)]
pub struct Version(Bytes);

impl Version {
    /// Creates the process. `document` must be valid JSON; it is not checked.
    pub fn new(document: impl Into<Bytes>) -> Version {
        Version(document.into())
    }
}

impl Process for Version {
    const AUTHORIZES_REQUESTS: bool = true;

    fn initialize(&mut self, ctx: &mut Context<Self>) {
        let document = self.0.clone();
        ctx.route_shared("/", read_only("The version of this program."), move |request: Request| {
            request.json(document.clone()).into()
        });
    }
}
