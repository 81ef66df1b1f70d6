//! How Marathon's clients differ from ours: some fail on a key that they do not know, and all expect fields without
//! an effect to be accepted.

use libprocess::http::{Request, Response};
use serde::Serialize;
use serde_json::{Map, Value, json};

use super::Call;
use crate::core::Services;
use crate::definition::{Invalid, PathId, RequestBudget, refuse_ignored};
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

    /// Renders an app definition.
    pub(super) fn render(self, definition: &impl Serialize) -> Value {
        let mut rendered = json!(definition);
        if let (Dialect::Marathon, Some(fields)) = (self, rendered.as_object_mut()) {
            fields.remove(FIELD);
        }
        rendered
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
    /// Rejects a rollback by definition from a client that cannot see the extensions, which would keep their current values.
    pub(super) fn check_rollback_dialect(&self) -> Result<(), Invalid> {
        if self.has("rollback") && self.dialect() == Dialect::Marathon {
            let why = "would not be rolled back. Read and send the definition with the header `Mesos-Extensions: 1`";
            return Err(Invalid::value("/extensions", why));
        }
        Ok(())
    }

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
