//! Evaluates a service's placement constraints.

use std::collections::BTreeMap;

use mesos_api::v1::Offer;
use mesos_constraints::{self as constraints, Constraint, value};
pub(super) use mesos_constraints::{excludes_host, matches};

use super::Instance;
use crate::spec::ServiceSpec;

/// Returns the agent's value for each field that the service's constraints refer to.
pub(super) fn fields(service: &ServiceSpec, offer: &Offer) -> BTreeMap<String, String> {
    let names = service.template.constraints.iter().map(|constraint| &constraint.field_name);
    names.filter_map(|name| Some((name.clone(), value(offer, name)?))).collect()
}

/// See [`constraints::are_satisfied`].
pub(super) fn are_satisfied<'a>(
    all: &[Constraint],
    offer: &Offer,
    instances: impl Iterator<Item = &'a Instance> + Clone,
    home: Option<&str>,
) -> bool {
    constraints::are_satisfied(all, offer, instances.map(|it| &it.fields), home)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::tests::{instance, offer};
    use crate::spec::ServiceSpec;

    fn spec(constraint: &[&str]) -> ServiceSpec {
        let constraint = Constraint {
            field_name: constraint[0].to_owned(),
            operator: constraint[1].to_owned(),
            value: constraint.get(2).map(|it| (*it).to_owned()),
        };
        let mut spec = ServiceSpec::default();
        spec.template.constraints.push(constraint);
        spec
    }

    /// Returns whether an instance may start in `rack` while instances run in the racks `others`.
    fn may(constraint: &[&str], rack: &str, others: &[&str]) -> bool {
        let spec = spec(constraint);
        let offer = |rack: &str| offer("h", &format!("rack:{rack}"), "cpus:1");
        let others: Vec<_> = others
            .iter()
            .map(|rack| Instance { fields: fields(&spec, &offer(rack)), ..instance("t") })
            .collect();
        are_satisfied(&spec.template.constraints, &offer(rack), others.iter(), None)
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
