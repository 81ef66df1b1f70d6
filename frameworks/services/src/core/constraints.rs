//! Evaluates Marathon placement constraints.

use std::cell::RefCell;
use std::collections::BTreeMap;

use mesos_api::v1::Offer;

use super::Instance;
use crate::definition::{App, Constraint, ConstraintPattern, compile_pattern};

/// The capacity of the compiled regular expression cache.
const CACHED_MAX: usize = 512;

/// Returns a field of the offer's agent: `hostname`, `@region`, `@zone`, or an attribute.
fn value(offer: &Offer, field: &str) -> Option<String> {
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

/// Returns the agent's value for each field that the service's constraints refer to.
pub(super) fn fields(service: &App, offer: &Offer) -> BTreeMap<String, String> {
    let names = service.constraints.iter().map(|constraint| &constraint.field_name);
    names.filter_map(|name| Some((name.clone(), value(offer, name)?))).collect()
}

/// Returns whether the offer's agent satisfies `constraints`, given the existing `instances`. `home` is the
/// masters' region.
pub(super) fn are_satisfied<'a>(
    constraints: &[Constraint],
    offer: &Offer,
    instances: impl Iterator<Item = &'a Instance> + Clone,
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
        let others = instances.clone().filter_map(|instance| instance.fields.get(field));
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
pub(super) fn matches(expression: Option<&str>, value: &str) -> Option<bool> {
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
pub(super) fn excludes_host(constraint: &Constraint, host: &str) -> bool {
    let wanted = constraint.value.as_deref();
    matches!(constraint.field_name.as_str(), "hostname" | "@hostname")
        && match constraint.operator.as_str() {
            "IS" => wanted.is_some_and(|it| !is_equal(it, host)),
            "LIKE" => matches(wanted, host) == Some(false),
            "UNLIKE" => matches(wanted, host) == Some(true),
            _ => false,
        }
}

/// Returns whether the offer's agent satisfies the constraints of a task that has no other instances.
pub fn satisfies_constraints(constraints: &[Constraint], offer: &Offer) -> bool {
    are_satisfied(constraints, offer, std::iter::empty(), None)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::tests::{instance, offer};
    use crate::definition::App;

    fn app(constraint: &[&str]) -> App {
        let constraint = Constraint {
            field_name: constraint[0].to_owned(),
            operator: constraint[1].to_owned(),
            value: constraint.get(2).map(|it| (*it).to_owned()),
        };
        App { constraints: vec![constraint], ..App::default() }
    }

    /// Returns whether an instance may start in `rack` while instances run in the racks `others`.
    fn may(constraint: &[&str], rack: &str, others: &[&str]) -> bool {
        let app = app(constraint);
        let offer = |rack: &str| offer("h", &format!("rack:{rack}"), "cpus:1");
        let others: Vec<_> = others
            .iter()
            .map(|rack| Instance { fields: fields(&app, &offer(rack)), ..instance("t") })
            .collect();
        are_satisfied(&app.constraints, &offer(rack), others.iter(), None)
    }

    #[test]
    fn each_operator_compares_with_the_other_instances() {
        assert!(may(&["rack", "UNIQUE"], "a", &["b"]));
        assert!(!may(&["rack", "UNIQUE"], "a", &["a"]));
        assert!(may(&["rack", "CLUSTER"], "a", &["a"]));
        assert!(!may(&["rack", "CLUSTER"], "a", &["b"]));
        assert!(may(&["rack", "CLUSTER", "a"], "a", &[]));
        assert!(!may(&["rack", "CLUSTER", "b"], "a", &[]));
        assert!(may(&["rack", "MAX_PER", "2"], "a", &["a"]));
        assert!(!may(&["rack", "MAX_PER", "2"], "a", &["a", "a"]));
        assert!(may(&["rack", "LIKE", "a|b"], "a", &[]));
        assert!(!may(&["rack", "LIKE", "a"], "ab", &[]));
        assert!(!may(&["rack", "UNLIKE", "a.*"], "ab", &[]));
        assert!(may(&["rack", "IS", "a"], "a", &[]));
        assert!(may(&["rack", "GROUP_BY"], "a", &["a", "b"]));
        assert!(!may(&["rack", "GROUP_BY"], "a", &["a", "a", "b"]));
        assert!(!may(&["rack", "GROUP_BY", "3"], "a", &["a", "b"]), "it waits for a third rack");
    }

    #[test]
    fn an_agent_without_the_field_passes_unlike_only() {
        assert!(may(&["disk", "UNLIKE", "ssd"], "a", &[]));
        assert!(!may(&["disk", "LIKE", ".*"], "a", &[]));
    }

    #[test]
    fn a_stored_expression_that_is_too_costly_admits_no_agent() {
        let costly = format!("(?i){}", r"[\s\S]".repeat(400));
        assert!(!may(&["rack", "LIKE", &costly], "a", &[]));
        assert!(!may(&["rack", "UNLIKE", &costly], "a", &[]));
    }
}
