//! Per-role resource accounting for `/roles` and `GET_ROLES`.

use std::collections::BTreeMap;

use mesos_allocator::Quota;
use mesos_api::resources::{Quantities, Resources};
use mesos_api::v1::FrameworkId;
use mesos_auth::Action;
use mesos_http::json::Object;

use crate::snapshot::Snapshot;

/// A role that is referenced by a framework, a weight, a quota or a reservation, or an ancestor of such a
/// role. Amounts include descendant roles.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Role {
    pub(crate) weight: Option<f64>,
    pub(crate) quota: Quota,
    /// The frameworks in this role, excluding descendant roles.
    pub(crate) frameworks: Vec<FrameworkId>,
    pub(crate) allocated: Quantities,
    pub(crate) offered: Quantities,
    pub(crate) reserved: Quantities,
    /// Quota consumption: all reservations, plus allocations that are neither reserved nor revocable.
    pub(crate) consumed: Quantities,
}

/// All known roles by name. With `--roles`, exactly the allowed roles and their ancestors, whether in use or not.
pub(crate) fn roles(snapshot: &Snapshot) -> BTreeMap<String, Role> {
    let mut roles = Roles::default();
    let whole = snapshot.whole.as_deref().unwrap_or(snapshot);
    for framework in whole.frameworks.values() {
        let is_seen = snapshot.frameworks.contains_key(&framework.id);
        for role in framework.roles() {
            let role = roles.get_or_insert(&role);
            role.frameworks.extend(is_seen.then(|| framework.id.clone()));
        }
        for (role, used) in framework.used.values().flat_map(Resources::allocations) {
            let counted = used.unreserved().non_revocable().scalar_quantities();
            let used = used.scalar_quantities();
            roles.with_ancestors(&role, |it| {
                it.allocated += &used;
                it.consumed += &counted;
            });
            // A framework may still run tasks in a role that it has left.
            let frameworks = &mut roles.get_or_insert(&role).frameworks;
            if is_seen && !frameworks.contains(&framework.id) {
                frameworks.push(framework.id.clone());
            }
        }
    }
    for offer in whole.offers.values() {
        let offered = offer.resources.scalar_quantities();
        roles.with_ancestors(&offer.role, |it| it.offered += &offered);
    }
    for (role, reserved) in whole.agents.values().flat_map(|agent| agent.total.reservations()) {
        let reserved = reserved.scalar_quantities();
        roles.with_ancestors(&role, |it| {
            it.reserved += &reserved;
            it.consumed += &reserved;
        });
    }
    // The registry was validated when this master became leader.
    for weight in snapshot.policy.weights().unwrap_or_default() {
        roles.get_or_insert(weight.role()).weight = Some(weight.weight);
    }
    for (role, quota) in snapshot.policy.quotas().unwrap_or_default() {
        roles.get_or_insert(&role).quota = quota;
    }
    if let Some(allowed) = &snapshot.allowed_roles {
        let mut listed = Roles::default();
        for role in allowed.iter().map(String::as_str).chain(["*"]) {
            roles.get_or_insert(role);
            listed.get_or_insert(role);
        }
        roles.0.retain(|role, _| listed.0.contains_key(role));
    }
    roles.0.retain(|role, _| snapshot.permissions.allow(Action::ViewRole, Some(role)));
    roles.0
}

#[derive(Default)]
struct Roles(BTreeMap<String, Role>);

impl Roles {
    /// Returns the role, first inserting it and its ancestors if necessary.
    fn get_or_insert(&mut self, name: &str) -> &mut Role {
        self.with_ancestors(name, |_| {});
        self.0.entry(name.to_owned()).or_default()
    }

    fn with_ancestors(&mut self, name: &str, mut change: impl FnMut(&mut Role)) {
        let ends = name.match_indices('/').map(|(at, _)| at).chain([name.len()]);
        for end in ends {
            match self.0.get_mut(&name[..end]) {
                Some(role) => change(role),
                None => change(self.0.entry(name[..end].to_owned()).or_default()),
            }
        }
    }
}

/// `/roles`.
pub(crate) fn document(snapshot: &Snapshot) -> Vec<u8> {
    let mut out = Vec::new();
    let mut object = Object::new(&mut out);
    let mut list = object.array("roles");
    for (name, role) in roles(snapshot) {
        let mut shown = list.object();
        shown.field("name", &name);
        shown.serialize("weight", &role.weight.unwrap_or(1.0));
        let mut quota = shown.object("quota");
        quota.field("role", &name);
        amounts(quota.object("guarantee"), role.quota.guarantees.iter());
        amounts(quota.object("limit"), role.quota.limits.iter());
        amounts(quota.object("consumed"), role.consumed.iter());
        quota.end();
        amounts(shown.object("resources"), (role.allocated.clone() + &role.offered).iter());
        amounts(shown.object("allocated"), role.allocated.iter());
        amounts(shown.object("offered"), role.offered.iter());
        amounts(shown.object("reserved"), role.reserved.iter());
        shown.serialize("frameworks", &role.frameworks.iter().map(|id| &id.value).collect::<Vec<_>>());
        shown.end();
    }
    list.end();
    object.end();
    out
}

fn amounts<'a>(
    mut object: Object<'_>,
    amounts: impl Iterator<Item = (&'a mesos_api::resources::Name, mesos_api::resources::Scalar)>,
) {
    for (name, amount) in amounts {
        object.serialize(name.as_str(), &amount.to_f64());
    }
    object.end();
}
