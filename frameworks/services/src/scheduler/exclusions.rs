//! Tells the allocator which agents a search passes over, so that a role's quota goes to the others.

use mesos_api::v1::scheduler::attribute_constraint::predicate::TextNotEquals;
use mesos_api::v1::scheduler::attribute_constraint::selector::PseudoattributeType;
use mesos_api::v1::scheduler::attribute_constraint::{Predicate, Selector};
use mesos_api::v1::scheduler::offer_constraints::RoleConstraints;
use mesos_api::v1::scheduler::offer_constraints::role_constraints::Group;
use mesos_api::v1::scheduler::{AttributeConstraint, OfferConstraints};

use super::{Calls, ServiceScheduler};
use crate::core::Timestamp;

/// The master's limit on the offer constraints of a framework.
const CONSTRAINTS_MAX: usize = 1000;

fn excluding(host: &str) -> AttributeConstraint {
    let selector =
        Selector { pseudoattribute_type: Some(PseudoattributeType::Hostname.into()), attribute_name: None };
    let text_not_equals = Some(TextNotEquals { value: host.to_owned() });
    AttributeConstraint { selector, predicate: Predicate { text_not_equals, ..Predicate::default() } }
}

impl ServiceScheduler {
    /// Sends the offer constraints of the current searches, if they have changed. Returns whether they have.
    pub(super) fn update_constraints(&mut self, calls: &mut Calls<'_>, now: Timestamp) -> bool {
        let mut excluded = self.services.excluded_hosts(now);
        excluded.retain(|role, _| self.framework.roles.iter().any(|it| it == role));
        let mut constraints = OfferConstraints::default();
        for (role, hosts) in excluded.iter().take(CONSTRAINTS_MAX) {
            let share = (CONSTRAINTS_MAX / excluded.len()).max(1);
            let attribute_constraints = hosts.iter().copied().take(share).map(excluding).collect();
            let groups = vec![Group { attribute_constraints }];
            constraints.role_constraints.insert((*role).to_owned(), RoleConstraints { groups });
        }
        if constraints == self.constraints {
            return false;
        }
        let offered = calls.offered_roles();
        let suppressed =
            self.framework.roles.iter().filter(|role| !offered.contains(role)).cloned().collect();
        // It fails only before the registration, and is then repeated.
        let is_sent =
            calls.update_framework(self.framework.clone(), suppressed, Some(constraints.clone())).is_ok();
        if is_sent {
            self.constraints = constraints;
        }
        is_sent
    }
}
