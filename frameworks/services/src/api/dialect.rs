//! Keeps `extensions` from Marathon's clients, some of which fail on a key that they do not know.

use libprocess::http::Request;
use serde::Serialize;
use serde_json::{Map, Value, json};

use crate::core::Services;
use crate::definition::PathId;
use crate::host::EXTENSIONS_HEADER;

const FIELD: &str = "extensions";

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

    /// Renders an app or pod definition.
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
            definition.entry(FIELD).or_insert_with(|| json!(managed.service().extensions()));
        }
    }
}
