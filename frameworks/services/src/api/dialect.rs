//! How Marathon's clients differ from ours: some fail on a key that they do not know, and all expect fields without
//! an effect to be accepted.

use libprocess::http::{Request, Response};
use mesos_auth::{Action, Permissions};
use serde_json::{Map, Value, json};

use super::Call;
use crate::core::Services;
use crate::definition::{App, Invalid, PathId, RequestBudget, refuse_ignored};
use mesos_host::EXTENSIONS_HEADER;

const FIELD: &str = "extensions";
/// Clients and proxies limit the size of headers.
const WARNING_BYTES_MAX: usize = 2048;

/// The variant of the API that a client speaks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Dialect {
    /// Only Marathon's keys.
    Marathon,
    /// The request has the header `Mesos-Extensions: 1`.
    Extended,
}

impl Dialect {
    pub(super) fn of(request: &Request) -> Dialect {
        if request.header(EXTENSIONS_HEADER) == Some("1") { Dialect::Extended } else { Dialect::Marathon }
    }

    /// Renders an app definition. Its variables and files are only for a client that may change it.
    pub(super) fn render(self, app: &App, client: &Permissions) -> Value {
        json!(self.shown(app, client))
    }

    pub(super) fn shown(self, app: &App, client: &Permissions) -> App {
        let may_change = client.allow(Action::DeployService, Some(&app.id))
            && crate::access::check_run_app(client, app).is_ok();
        self.without_unknown_keys(if may_change { app.clone() } else { app.redacted() })
    }

    pub(super) fn without_unknown_keys(self, app: App) -> App {
        if self == Dialect::Marathon { App { extensions: Default::default(), ..app } } else { app }
    }

    /// Adds the stored extensions of `id` to its new `definition`, if the client cannot have seen them.
    pub(super) fn keep_extensions(
        self,
        services: &Services,
        id: &PathId,
        definition: &mut Map<String, Value>,
    ) {
        if self == Dialect::Marathon
            && let Some(managed) = services.all.get(id).filter(|it| !it.is_being_deleted)
        {
            definition.entry(FIELD).or_insert_with(|| json!(managed.service().extensions));
        }
    }
}

impl Call<'_, '_> {
    /// Accepts the ignored fields of a request from Marathon's clients, and rejects them from ours.
    pub(super) fn check_ignored(&mut self, budget: RequestBudget) -> Result<(), Invalid> {
        if self.dialect() == Dialect::Extended {
            return refuse_ignored(budget.ignored);
        }
        self.ignored = budget.ignored;
        Ok(())
    }

    /// Names the ignored fields in a `Warning` header (RFC 7234, section 5.5), as Kubernetes does.
    pub(super) fn with_warnings(&self, response: Response) -> Response {
        if self.ignored.is_empty() {
            return response;
        }
        let paths: Vec<_> = self.ignored.iter().map(|it| it.path.as_str()).collect();
        let mut paths =
            paths.join(" ").replace(|c: char| !matches!(c, ' '..='~') || matches!(c, '"' | '\\'), "?");
        paths.truncate(WARNING_BYTES_MAX);
        response.header("Warning", &format!("299 - \"ignored fields: {paths}\""))
    }
}
