//! The dependencies that a service has from its groups. They are in its spec, but not in its definition.

use std::collections::BTreeSet;

use crate::spec::{Condition, PathId, ServiceSpec};

/// The annotation that lists them, separated by spaces.
const ANNOTATION: &str = "marathon.inherited";

/// Returns the dependencies that a service has from its groups.
pub fn inherited(spec: &ServiceSpec) -> BTreeSet<PathId> {
    let ids = spec.annotations.get(ANNOTATION).into_iter().flat_map(|it| it.split(' '));
    ids.filter_map(|it| it.to_owned().try_into().ok()).collect()
}

/// Replaces the inherited dependencies. A dependency that the service also has itself stays its own.
pub fn set_inherited<'a>(spec: &mut ServiceSpec, needs: impl Iterator<Item = &'a PathId>) {
    let old = inherited(spec);
    spec.needs.retain(|id, it| !old.contains(id) || *it != Condition::HealthyIfPresent);
    spec.annotations.remove(ANNOTATION);
    let new: BTreeSet<_> = needs.filter(|it| !spec.needs.contains_key(*it)).collect();
    spec.needs.extend(new.iter().map(|it| ((*it).clone(), Condition::HealthyIfPresent)));
    if !new.is_empty() {
        spec.annotations
            .insert(ANNOTATION.to_owned(), new.iter().map(|it| it.as_str()).collect::<Vec<_>>().join(" "));
    }
}
