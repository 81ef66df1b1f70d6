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

use libprocess::Context;
use libprocess::http::{Answer, Request, Response};
use mesos_auth::Action;
use mesos_auth::gate::forbidden;
use mesos_http::json::Object;
pub use reader::{Reader, View};
pub(crate) use store::BODY_MAX as STORE_BODY_MAX;
pub(crate) use views::Reads;

use crate::actor::Master;

/// `/health`: always 200. Bypasses the master actor, so that a busy master is not mistaken for a dead one.
pub(crate) fn health(_: Request) -> Answer {
    Response::ok().into()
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
