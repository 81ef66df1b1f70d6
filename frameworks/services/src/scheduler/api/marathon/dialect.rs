//! How Marathon's clients differ from ours: some fail on a key that they do not know, and all expect fields without
//! an effect to be accepted.

use libprocess::http::{Request, Response};
use mesos_auth::{Action, Permissions};
use serde_json::{Map, Value, json};

use super::definition::{App, RequestBudget, VersionInfo, refuse_ignored};
use super::history::Version;
use crate::core::Services;
use crate::spec::{Invalid, PathId};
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

    /// Returns a version of a service. Its variables and files are only for a client that may change it.
    pub(super) fn shown(self, id: &PathId, (version, spec): Version<'_>, client: &Permissions) -> App {
        let may_change = client.allow(Action::DeployService, Some(id.as_str()))
            && crate::access::check_run_service(client, &spec.written).is_ok();
        let mut app =
            if may_change { App::of(id, &spec.written) } else { App::of(id, &spec.written.redacted()) };
        app.version = version.to_string();
        app.version_info = Some(VersionInfo {
            last_scaling_at: version.to_string(),
            last_config_change_at: spec.changed_at.to_string(),
        });
        self.without_unknown_keys(app)
    }

    pub(super) fn without_unknown_keys(self, mut app: App) -> App {
        if self == Dialect::Marathon {
            app.extensions = Default::default();
        }
        app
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
            definition.entry(FIELD).or_insert_with(|| json!(App::of(id, managed.latest_spec()).extensions));
        }
    }

    /// Rejects the ignored fields of a request from our own clients. For Marathon's, returns a function that names them in a
    /// `Warning` header (RFC 7234, section 5.5), as Kubernetes does.
    pub(super) fn warnings(
        self,
        budget: RequestBudget,
    ) -> Result<impl FnOnce(Response) -> Response + use<>, Invalid> {
        let paths: Vec<_> = budget.ignored.iter().map(|it| it.path.as_str()).collect();
        let mut paths =
            paths.join(" ").replace(|c: char| !matches!(c, ' '..='~') || matches!(c, '"' | '\\'), "?");
        paths.truncate(WARNING_BYTES_MAX);
        if self == Dialect::Extended {
            refuse_ignored(budget.ignored)?;
        }
        Ok(move |response: Response| match paths.is_empty() {
            true => response,
            false => response.header("Warning", &format!("299 - \"ignored fields: {paths}\"")),
        })
    }
}
