//! The master's HTTP endpoints.

pub(crate) mod lists;
mod operator;
pub(crate) mod page;
mod reader;
mod redirect;
mod scheduler;
mod security;
mod store;
pub(crate) mod subscribers;
pub(crate) mod views;

use std::time::Duration;

use libprocess::Context;
use libprocess::http::{Answer, Request, Response, StatusCode};
use mesos_auth::Action;
use mesos_auth::gate::forbidden;
use mesos_http::json::Object;
pub use reader::{Reader, View};
pub(crate) use store::BODY_MAX as STORE_BODY_MAX;
pub(crate) use views::Reads;

use crate::actor::Master;

/// A handler of the master that has run for this long hangs, for example in a hook.
const HANGS_AFTER: Duration = Duration::from_secs(10);

/// `/health`, given the master's running handler. Bypasses the master's queue, so that a busy master is not mistaken for a dead one.
pub(crate) fn health(running: Option<(&str, Duration)>) -> Response {
    match running.filter(|(_, elapsed)| *elapsed >= HANGS_AFTER) {
        Some((handler, elapsed)) => Response::text(
            StatusCode::SERVICE_UNAVAILABLE,
            format!("The master has been blocked in `{handler}` for {} s.", elapsed.as_secs()),
        ),
        None => Response::ok(),
    }
}

/// `/version`.
pub(crate) fn version(request: Request) -> Answer {
    request.json(mesos_http::version_document()).into()
}

impl Master {
    /// `/flags`: the flags that have a value, and which of them differ from their defaults.
    pub(crate) fn flags(&mut self, request: Request, _: &mut Context<Self>) -> Response {
        if !self.permissions(&request).allow(Action::ViewFlags, None) {
            return forbidden();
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
