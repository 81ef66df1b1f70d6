//! How commands name volumes.

use std::collections::BTreeMap;

use mesos_services_api::spec::parse_persistence_id;

use crate::output::megabytes;

/// Returns `/shop/data` for a stack's volume, and otherwise the ID.
pub(crate) fn name_of(id: &str) -> String {
    parse_persistence_id(id).map_or(id.to_owned(), |(stack, name)| format!("{stack}/{name}"))
}

/// Lists volumes, as in `/shop/data (1 GB), /blog/db (10 GB)`.
pub(crate) fn with_sizes(volumes: &BTreeMap<String, f64>) -> String {
    Vec::from_iter(volumes.iter().map(|(path, size)| format!("{path} ({})", megabytes(*size)))).join(", ")
}
