//! The HTTP endpoints of Apache Mesos's master, and the store of frameworks.

mod api;
mod changes;
mod classic;
mod leader;
mod operator;
mod page;
mod reads;
mod scheduler;
mod store;

use std::time::Duration;

use libprocess::Context;
use libprocess::daemon::DaemonContext;
use libprocess::http::{Request, Response, StatusCode};
use mesos_auth::Action;
use mesos_http::json::Object;
pub(crate) use reads::Reads;

use crate::actor::Master;
use crate::endpoints::{AUTHORIZED, HEALTH, VERSION};

/// A handler of the master or its allocator that has run for this long hangs, for example in a hook or a policy.
const HANGS_AFTER: Duration = Duration::from_secs(10);

/// `/health`, given the handler that has run longest. Bypasses the master's queue, so that a busy master is not mistaken for a dead one.
fn health(running: Option<(&str, Duration)>) -> Response {
    match running.filter(|(_, elapsed)| *elapsed >= HANGS_AFTER) {
        Some((handler, elapsed)) => Response::text(
            StatusCode::SERVICE_UNAVAILABLE,
            format!("The master has been blocked in `{handler}` for {} s.", elapsed.as_secs()),
        ),
        None => Response::ok(),
    }
}

impl Master {
    /// Adds the routes that answer while the master is busy.
    pub(super) fn serve_without_queue(&self, ctx: &mut Context<Self>) {
        let gate = self.setup.security.clone();
        ctx.route_shared(AUTHORIZED.path, AUTHORIZED.options(), move |request| {
            gate.permissions(request.principal.clone()).answer(&request).into()
        });
        self.serve_health(ctx);
        ctx.route_shared(VERSION.path, VERSION.options(), |request| {
            request.json(mesos_http::version_document()).into()
        });
        page::install(self.setup.webui_dir.clone(), ctx);
    }

    /// Adds or replaces `/health`. It covers the allocator once there is one.
    pub(super) fn serve_health(&self, ctx: &mut Context<Self>) {
        let actors = [Some(ctx.upid().clone()), self.allocator.as_ref().map(|it| it.upid().clone())];
        ctx.route_shared(HEALTH.path, HEALTH.options(), move |_| {
            let running = actors.iter().flatten().filter_map(|actor| actor.running_handler());
            health(running.max_by_key(|(_, elapsed)| *elapsed)).into()
        });
    }

    /// `/flags`: the flags that have a value, and which of them differ from their defaults.
    pub(crate) fn flags(&mut self, request: Request, _: &mut Context<Self>) -> Response {
        let permissions = self.permissions(&request);
        if !permissions.allow(Action::ViewFlags, None) {
            return permissions.only_admins();
        }
        let mut out = Vec::new();
        let mut object = Object::new(&mut out);
        object.serialize("flags", &*self.setup.flags);
        object.serialize("changed", &*self.setup.changed_flags);
        object.end();
        request.json(out)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_master_that_hangs_is_unhealthy() {
        let status =
            |secs: Option<u64>| health(secs.map(|it| ("hook", Duration::from_secs(it)))).status.as_u16();
        assert_eq!([None, Some(9), Some(10)].map(status), [200, 200, 503]);
    }
}
