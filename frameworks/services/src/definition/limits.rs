//! Size limits for definitions and requests. They are checked before any work that is superlinear in the
//! request size.

use mesos_host::constraints::PatternBudget;
use serde::Serialize;

use super::extensions::process::SHIPPED_BYTES_MAX;
use super::{IgnoredField, Invalid};

/// The maximum JSON size of an app definition, without its shipped files.
const DEFINITION_BYTES_MAX: usize = 64 << 10;
/// The maximum JSON size of the files that are shipped with an app, including their names.
const FILES_BYTES_MAX: usize = 2 * SHIPPED_BYTES_MAX;
/// The maximum number of apps and groups in one request.
const DEFINITIONS_MAX: usize = 10_000;
/// The maximum total size of a request's definitions, including defaults.
const REQUEST_BYTES_MAX: usize = 16 << 20;
/// The maximum number of constraints, health checks, networks, containers or volumes per definition.
pub(crate) const SHORT_LIST_MAX: usize = 100;
/// The maximum number of ports, dependencies, labels or URIs per definition.
pub const LONG_LIST_MAX: usize = 1_000;
/// The maximum timeout of a scheduler-side check, in seconds. A check can occupy a thread for that long.
pub(crate) const CHECK_TIMEOUT_MAX: u32 = 600;

/// Tracks one request's usage against the limits, and the fields that were ignored in it.
#[derive(Default)]
pub struct RequestBudget {
    pub(super) patterns: PatternBudget,
    n_definitions: usize,
    n_bytes: usize,
    pub(super) n_unknown: usize,
    pub(crate) ignored: Vec<IgnoredField>,
}

impl RequestBudget {
    /// Charges a complete app or group definition to the budget.
    pub(crate) fn charge(&mut self, definition: &impl Serialize) -> Result<(), Invalid> {
        self.n_bytes += checked_length(definition)?;
        self.n_definitions += 1;
        if self.n_definitions > DEFINITIONS_MAX || self.n_bytes > REQUEST_BYTES_MAX {
            let why = format!(
                "a request can have at most {DEFINITIONS_MAX} apps and groups, of {REQUEST_BYTES_MAX} bytes in all; send it in parts"
            );
            return Err(Invalid::value("/", why));
        }
        Ok(())
    }
}

/// Returns the size of a value's JSON encoding in bytes.
pub(crate) fn length_of(value: &impl Serialize) -> usize {
    serde_json::to_vec(value).map_or(0, |text| text.len())
}

pub(super) fn checked_length(definition: &impl Serialize) -> Result<usize, Invalid> {
    let of_files = || serde_json::json!(definition).pointer("/extensions/process/files").map_or(0, length_of);
    match length_of(definition) {
        length @ ..=DEFINITION_BYTES_MAX => Ok(length),
        length
            if length <= DEFINITION_BYTES_MAX + FILES_BYTES_MAX
                && length <= DEFINITION_BYTES_MAX + of_files() =>
        {
            Ok(length)
        }
        _ => Err(Invalid::value("/", format!("must not be longer than {DEFINITION_BYTES_MAX} bytes"))),
    }
}

/// Checks that the list at `path`, which has `n` elements, has at most `max`.
///
/// # Errors
/// [`Invalid`] with status 422 if the list is longer.
pub(crate) fn check_count(n: usize, max: usize, path: &str) -> Result<(), Invalid> {
    if n > max {
        Err(Invalid::value(path, format!("must not have more than {max} elements")))
    } else {
        Ok(())
    }
}
