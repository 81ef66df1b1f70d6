//! Placement constraints, with the operators of Marathon.

mod lookahead;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use mesos_api::pattern::{Budget, Pattern, PatternError};
use mesos_api::v1::Offer;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The budget for the distinct regular expressions in one request: about 900 short ones.
const PATTERN_BUDGET: usize = 128 << 10;
/// The maximum size of a compiled regular expression, in bytes.
const PATTERN_BYTES_MAX: usize = 64 << 10;
/// The capacity of the compiled regular expression cache.
const CACHED_MAX: usize = 512;

/// A placement constraint.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Constraint {
    /// An agent attribute, or a built-in field such as `hostname`.
    #[serde(rename = "field")]
    pub field_name: String,
    /// `IS`, `LIKE`, `UNLIKE`, `UNIQUE`, `CLUSTER`, `GROUP_BY` or `MAX_PER`.
    pub operator: String,
    /// The operand, if the operator takes one.
    pub value: Option<String>,
}

/// Formats the constraint as `rack:LIKE:r1`.
impl std::fmt::Display for Constraint {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}:{}", self.field_name, self.operator)?;
        self.value.iter().try_for_each(|value| write!(f, ":{value}"))
    }
}

/// Why the text of a constraint is invalid.
#[derive(Debug, thiserror::Error)]
#[error(
    "the constraint `{text}` {reason}; write FIELD:OPERATOR[:VALUE], such as `rack:LIKE:r1` or `hostname:UNIQUE`"
)]
pub struct InvalidConstraint {
    text: String,
    reason: String,
}

impl Constraint {
    /// The valid values of `operator`.
    pub const OPERATORS: [&str; 7] = ["UNIQUE", "CLUSTER", "GROUP_BY", "MAX_PER", "LIKE", "UNLIKE", "IS"];

    /// Returns what is wrong with the value, as a predicate. A regular expression needs [`PatternBudget::check`] instead.
    pub fn value_error(&self) -> Option<&'static str> {
        match (&*self.operator, self.value.as_deref()) {
            ("MAX_PER", None) => Some("needs a number"),
            ("MAX_PER" | "GROUP_BY", Some(value)) if value.parse::<usize>().is_err() => {
                Some("needs a number")
            }
            ("IS", None) => Some("needs a value"),
            ("UNIQUE", Some(_)) => Some("has no value"),
            _ => None,
        }
    }
}

impl std::str::FromStr for Constraint {
    type Err = InvalidConstraint;

    fn from_str(text: &str) -> Result<Constraint, InvalidConstraint> {
        let mut parts = text.splitn(3, ':').map(str::to_owned);
        let (field_name, operator) = (parts.next().unwrap_or_default(), parts.next().unwrap_or_default());
        let constraint = Constraint { field_name, operator, value: parts.next() };
        let reason = match (&*constraint.operator, &constraint.value) {
            _ if constraint.field_name.is_empty() => Some("names no field".to_owned()),
            (operator, _) if !Self::OPERATORS.contains(&operator) => {
                Some(format!("needs one of the operators {}", Self::OPERATORS.join(", ")))
            }
            ("LIKE" | "UNLIKE", None) => Some("needs a regular expression".to_owned()),
            ("LIKE" | "UNLIKE", Some(pattern)) => PatternBudget::default()
                .check(pattern)
                .err()
                .map(|error| format!("has a bad expression: {error}")),
            _ => constraint.value_error().map(str::to_owned),
        };
        reason.map_or(Ok(constraint), |reason| Err(InvalidConstraint { text: text.to_owned(), reason }))
    }
}

/// Bounds the work of validating the regular expressions of one request.
pub struct PatternBudget {
    left: Budget,
    valid: BTreeSet<String>,
}

impl Default for PatternBudget {
    fn default() -> PatternBudget {
        PatternBudget { left: Budget::new(PATTERN_BUDGET), valid: BTreeSet::new() }
    }
}

impl PatternBudget {
    /// Validates a constraint's regular expression.
    ///
    /// # Errors
    ///
    /// [`PatternError`] if it is invalid or too large, or if the budget is used up.
    pub fn check(&mut self, text: &str) -> Result<(), PatternError> {
        if !self.valid.contains(text) {
            let conditions = lookahead::conditions(text);
            for (part, _) in &conditions {
                self.left.parse(part)?.measure(PATTERN_BYTES_MAX / conditions.len())?;
            }
            self.valid.insert(text.to_owned());
        }
        Ok(())
    }
}

/// The compiled regular expression of a constraint.
struct ConstraintPattern(Vec<(Pattern, bool)>);

impl ConstraintPattern {
    /// Returns whether the entire value matches.
    fn is_match(&self, value: &str) -> bool {
        self.0.iter().all(|(pattern, must_match)| pattern.is_match(value) == *must_match)
    }
}

fn compile_pattern(text: &str) -> Result<ConstraintPattern, PatternError> {
    let mut budget = Budget::new(PATTERN_BUDGET);
    let mut compiled = Vec::new();
    for (part, must_match) in lookahead::conditions(text) {
        compiled.push((budget.parse(&part)?.compile(PATTERN_BYTES_MAX)?, must_match));
    }
    Ok(ConstraintPattern(compiled))
}

/// Returns a field of the offer's agent: `hostname`, `@region`, `@zone`, or an attribute.
pub fn value(offer: &Offer, field: &str) -> Option<String> {
    let domain = offer.domain.as_ref().and_then(|domain| domain.fault_domain.as_ref());
    match field {
        "hostname" | "@hostname" => return Some(offer.hostname.clone()),
        "@region" => return domain.map(|it| it.region.name.clone()),
        "@zone" => return domain.map(|it| it.zone.name.clone()),
        _ => {}
    }
    let attribute = offer.attributes.iter().find(|attribute| attribute.name == field)?;
    if let Some(text) = &attribute.text {
        return Some(text.value.clone());
    }
    if let Some(scalar) = &attribute.scalar {
        return Some(((scalar.value * 1000.0).round_ties_even() / 1000.0).to_string());
    }
    if let Some(set) = &attribute.set {
        return Some(format!("{{{}}}", set.item.join(",")));
    }
    let ranges = attribute.ranges.iter().flat_map(|it| &it.range);
    Some(format!("[{}]", ranges.map(|it| format!("{}-{}", it.begin, it.end)).collect::<Vec<_>>().join(",")))
}

/// Returns whether the offer's agent satisfies `constraints`, given the [`value`]s of the fields at the existing
/// `instances`. `home` is the
/// masters' region.
pub fn are_satisfied<'a>(
    constraints: &[Constraint],
    offer: &Offer,
    instances: impl Iterator<Item = &'a BTreeMap<String, String>> + Clone,
    home: Option<&str>,
) -> bool {
    let is_remote = home.is_some() && value(offer, "@region").is_some_and(|region| Some(&*region) != home);
    if is_remote && !constraints.iter().any(|it| it.field_name == "@region") {
        return false;
    }
    constraints.iter().all(|constraint| {
        let Constraint { field_name: field, operator, value: wanted } = constraint;
        let wanted = wanted.as_deref();
        let Some(here) = value(offer, field) else { return operator == "UNLIKE" };
        let others = instances.clone().filter_map(|fields| fields.get(field));
        let count = |value: &str| others.clone().filter(|other| *other == value).count();
        match operator.as_str() {
            "UNIQUE" => count(&here) == 0,
            "CLUSTER" => match wanted.filter(|wanted| !wanted.is_empty()) {
                Some(wanted) => here == wanted,
                None => others.clone().next().is_none_or(|first| *first == here),
            },
            "MAX_PER" => wanted.and_then(|n| n.parse().ok()).is_some_and(|most: usize| count(&here) < most),
            "IS" => wanted.is_some_and(|wanted| is_equal(wanted, &here)),
            "LIKE" => matches(wanted, &here) == Some(true),
            "UNLIKE" => matches(wanted, &here) == Some(false),
            "GROUP_BY" => {
                let mut groups: BTreeMap<&str, usize> = [(here.as_str(), 0)].into();
                for other in others.clone() {
                    *groups.entry(other).or_default() += 1;
                }
                let expected = wanted.and_then(|n| n.parse().ok()).unwrap_or(0);
                // An expected group that has not been seen yet has zero instances.
                let least = if groups.len() < expected { Some(0) } else { groups.values().copied().min() };
                Some(groups[here.as_str()]) <= least
            }
            _ => false,
        }
    })
}

/// Compares as strings or as numbers, so that `2` equals `2.0`.
fn is_equal(wanted: &str, here: &str) -> bool {
    let number = |text: &str| text.parse::<f64>().ok();
    wanted == here || number(wanted).is_some_and(|wanted| Some(wanted) == number(here))
}

/// Returns whether the expression matches the whole value. Returns `None` for an invalid expression.
pub fn matches(expression: Option<&str>, value: &str) -> Option<bool> {
    thread_local! {
        // Cached because every offer is matched against the constraints of every waiting service.
        static CACHE: RefCell<BTreeMap<String, Option<ConstraintPattern>>> = RefCell::default();
    }
    let text = expression?;
    CACHE.with_borrow_mut(|cache| {
        if !cache.contains_key(text) {
            if cache.len() >= CACHED_MAX {
                cache.clear();
            }
            let compiled = compile_pattern(text).inspect_err(|error| {
                let expression = libprocess::quoted(text);
                tracing::warn!(%expression, %error, "a stored constraint cannot be used, so no agent satisfies it");
            });
            cache.insert(text.to_owned(), compiled.ok());
        }
        Some(cache.get(text)?.as_ref()?.is_match(value))
    })
}

/// Returns whether `constraint` rules out an agent by its host name alone.
pub fn excludes_host(constraint: &Constraint, host: &str) -> bool {
    let wanted = constraint.value.as_deref();
    matches!(constraint.field_name.as_str(), "hostname" | "@hostname")
        && match constraint.operator.as_str() {
            "IS" => wanted.is_some_and(|it| !is_equal(it, host)),
            "LIKE" => matches(wanted, host) == Some(false),
            "UNLIKE" => matches(wanted, host) == Some(true),
            _ => false,
        }
}
