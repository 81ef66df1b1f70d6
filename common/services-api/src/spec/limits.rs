//! Size limits for specs and requests. They are checked before any work that is superlinear in the request size.

use mesos_constraints::PatternBudget;
use serde::Serialize;

use super::{Invalid, SHIPPED_BYTES_MAX};

/// The maximum JSON size of a spec, without its shipped files and annotations.
const SPEC_BYTES_MAX: usize = 64 << 10;
/// The maximum JSON size of the shipped files and annotations of a spec, including their names.
const ATTACHED_BYTES_MAX: usize = 2 * SHIPPED_BYTES_MAX;
/// The maximum number of specs in one request.
const SPECS_MAX: usize = 10_000;
/// The maximum total size of a request's specs.
const REQUEST_BYTES_MAX: usize = 16 << 20;
/// The maximum number of services in a stack. It bounds the stack's store entry, and the work for each event.
pub const SERVICES_MAX: usize = 1_000;
/// The maximum number of instances per service.
pub const INSTANCES_MAX: usize = 100_000;
/// The maximum number of constraints, health checks, networks or mounts per spec.
pub(crate) const SHORT_LIST_MAX: usize = 100;
/// The maximum number of ports, dependencies, labels or downloads per spec.
pub const LONG_LIST_MAX: usize = 1_000;
/// The maximum timeout of a check that the scheduler runs, in seconds. A check can occupy a thread for that long.
pub const CHECK_TIMEOUT_MAX: u32 = 600;

/// Tracks one request's usage against the limits.
#[derive(Default)]
pub struct Budget {
    pub(super) patterns: PatternBudget,
    n_specs: usize,
    n_bytes: usize,
}

impl Budget {
    /// Charges one spec, or something that is stored like one.
    pub fn charge(&mut self, n_bytes: usize) -> Result<(), Invalid> {
        (self.n_specs, self.n_bytes) = (self.n_specs + 1, self.n_bytes + n_bytes);
        if self.n_specs > SPECS_MAX || self.n_bytes > REQUEST_BYTES_MAX {
            let why = format!(
                "a request can have at most {SPECS_MAX} services and groups, of {REQUEST_BYTES_MAX} bytes in all; send it in parts"
            );
            return Err(Invalid::value("/", why));
        }
        Ok(())
    }
}

/// Returns the size of a value's JSON encoding in bytes.
pub fn length_of(value: &impl Serialize) -> usize {
    serde_json::to_vec(value).map_or(0, |text| text.len())
}

/// Returns the JSON size of a spec unless it is too large. `attached` is the size of its files and annotations.
pub(crate) fn check_length(spec: &impl Serialize, attached: usize) -> Result<usize, Invalid> {
    let length = length_of(spec);
    if length > SPEC_BYTES_MAX + attached.min(ATTACHED_BYTES_MAX) {
        return Err(Invalid::value("/", format!("must not be longer than {SPEC_BYTES_MAX} bytes")));
    }
    Ok(length)
}

/// Checks that the list at `path`, which has `n` elements, has at most `max`.
pub(crate) fn check_count(n: usize, max: usize, path: &str) -> Result<(), Invalid> {
    if n > max {
        return Err(Invalid::value(path, format!("must not have more than {max} elements")));
    }
    Ok(())
}
