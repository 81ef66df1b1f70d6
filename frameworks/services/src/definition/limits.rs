//! Size limits for definitions and requests. They are checked before any work that is superlinear in the
//! request size.

use std::collections::BTreeSet;

use mesos_api::pattern::{Budget, Pattern, PatternError};
use serde::Serialize;

use super::extensions::process::SHIPPED_BYTES_MAX;
use super::{IgnoredField, Invalid, lookahead};

/// The maximum JSON size of an app definition, without its shipped files.
const DEFINITION_BYTES_MAX: usize = 64 << 10;
/// The maximum JSON size of the files that are shipped with an app, including their names.
const FILES_BYTES_MAX: usize = 2 * SHIPPED_BYTES_MAX;
/// The maximum number of apps and groups in one request.
const DEFINITIONS_MAX: usize = 10_000;
/// The maximum total size of a request's definitions, including defaults.
const REQUEST_BYTES_MAX: usize = 16 << 20;
/// The budget for the distinct regular expressions in one request: about 900 short ones.
const PATTERN_BUDGET: usize = 128 << 10;
/// The maximum size of a compiled regular expression, in bytes.
const PATTERN_BYTES_MAX: usize = 64 << 10;
/// The maximum number of constraints, health checks, networks, containers or volumes per definition.
pub const SHORT_LIST_MAX: usize = 100;
/// The maximum number of ports, dependencies, labels or URIs per definition.
pub const LONG_LIST_MAX: usize = 1_000;
/// The maximum timeout of a scheduler-side check, in seconds. A check can occupy a thread for that long.
pub const CHECK_TIMEOUT_MAX: u32 = 600;

/// Tracks one request's usage against the limits, and the fields that were ignored in it.
pub struct RequestBudget {
    patterns: Budget,
    valid_patterns: BTreeSet<String>,
    n_definitions: usize,
    n_bytes: usize,
    pub(super) n_unknown: usize,
    pub(crate) ignored: Vec<IgnoredField>,
}

impl Default for RequestBudget {
    fn default() -> RequestBudget {
        let patterns = Budget::new(PATTERN_BUDGET);
        RequestBudget {
            patterns,
            valid_patterns: BTreeSet::new(),
            n_definitions: 0,
            n_bytes: 0,
            n_unknown: 0,
            ignored: Vec::new(),
        }
    }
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

    /// Validates a constraint's regular expression.
    pub fn check_pattern(&mut self, text: &str) -> Result<(), PatternError> {
        if !self.valid_patterns.contains(text) {
            let conditions = lookahead::conditions(text);
            for (part, _) in &conditions {
                self.patterns.parse(part)?.measure(PATTERN_BYTES_MAX / conditions.len())?;
            }
            self.valid_patterns.insert(text.to_owned());
        }
        Ok(())
    }
}

/// The compiled regular expression of a constraint.
pub struct ConstraintPattern(Vec<(Pattern, bool)>);

impl ConstraintPattern {
    /// Returns whether the entire value matches.
    pub fn is_match(&self, value: &str) -> bool {
        self.0.iter().all(|(pattern, must_match)| pattern.is_match(value) == *must_match)
    }
}

/// Compiles the regular expression of a stored constraint.
pub fn compile_pattern(text: &str) -> Result<ConstraintPattern, PatternError> {
    let mut budget = Budget::new(PATTERN_BUDGET);
    let mut compiled = Vec::new();
    for (part, must_match) in lookahead::conditions(text) {
        compiled.push((budget.parse(&part)?.compile(PATTERN_BYTES_MAX)?, must_match));
    }
    Ok(ConstraintPattern(compiled))
}

/// Returns the size of a value's JSON encoding in bytes.
pub fn length_of(value: &impl Serialize) -> usize {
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
pub fn check_count(n: usize, max: usize, path: &str) -> Result<(), Invalid> {
    if n > max {
        Err(Invalid::value(path, format!("must not have more than {max} elements")))
    } else {
        Ok(())
    }
}
