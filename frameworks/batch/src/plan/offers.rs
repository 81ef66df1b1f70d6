//! Pools offers, and decides which to hold.
//!
//! An offer is held only for a job whose nodes are all free, until the rest of them have been offered. Such jobs have
//! disjoint bookings and get each agent in order of priority, so two gangs cannot deadlock.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mesos_api::Timestamp;
use mesos_api::resources::Quantities;
use mesos_api::v1::scheduler::AttributeConstraint;
use mesos_api::v1::scheduler::attribute_constraint::predicate::TextEquals;
use mesos_api::v1::scheduler::attribute_constraint::selector::PseudoattributeType;
use mesos_api::v1::scheduler::attribute_constraint::{Predicate, Selector};
use mesos_api::v1::scheduler::offer_constraints::RoleConstraints;
use mesos_api::v1::scheduler::offer_constraints::role_constraints::Group;
use mesos_api::v1::{Offer, OfferId};
use mesos_capacity::{Amounts, amounts};
use mesos_driver::OfferRemainder;

use super::Grant;
use super::pass::Booking;

/// Offers are revived as soon as a job fits, so the filter delays nothing.
const FILTER: Duration = Duration::from_secs(5);
/// How long a job waits for offers before it asks for specific ones, in case quota is the cause.
const OVERDUE_MS: u64 = 250;
/// How long jobs wait for the offer of a node that seems to be free. The master's whitelist may exclude it, for example.
const OFFER_TIMEOUT_SECS: u64 = 15;
/// How long they then plan without that node.
const WITHHELD_SECS: u64 = 15;

/// The offers of one agent to one role.
#[derive(Debug, Default)]
struct Bundle {
    offers: Vec<Offer>,
    /// Set by the first grant.
    remainder: Option<OfferRemainder>,
}

impl Bundle {
    fn merged(&self) -> OfferRemainder {
        let resources = self.offers.iter().flat_map(|it| it.resources.clone()).collect();
        OfferRemainder::new(&Offer { resources, ..Offer::default() })
    }

    fn quantities(&self) -> Quantities {
        self.merged().resources().filter(|it| it.disk().is_none()).scalar_quantities()
    }
}

#[derive(Debug, Default)]
pub(super) struct OfferPool {
    /// By agent ID and role.
    bundles: BTreeMap<String, BTreeMap<String, Bundle>>,
    /// Since when a job has been waiting for an offer, by agent ID and role.
    awaited: BTreeMap<String, BTreeMap<String, Timestamp>>,
    /// By role and agent ID.
    pub(super) caps: BTreeMap<String, BTreeMap<String, Amounts>>,
    pub(super) declines: Vec<(OfferId, Duration)>,
}

/// Restricts a role's offers to `hosts`.
pub(super) fn only_hosts<'a>(hosts: impl Iterator<Item = &'a str>) -> RoleConstraints {
    let selector =
        Selector { pseudoattribute_type: Some(PseudoattributeType::Hostname.into()), attribute_name: None };
    let group = |host: &str| {
        let predicate =
            Predicate { text_equals: Some(TextEquals { value: host.to_owned() }), ..Predicate::default() };
        Group { attribute_constraints: vec![AttributeConstraint { selector: selector.clone(), predicate }] }
    };
    RoleConstraints { groups: hosts.map(group).collect() }
}

fn is_overdue(since: Timestamp, now: Timestamp) -> bool {
    now.0.saturating_sub(since.0) >= OVERDUE_MS
}

fn has_timed_out(since: Timestamp, now: Timestamp) -> bool {
    (OFFER_TIMEOUT_SECS..OFFER_TIMEOUT_SECS + WITHHELD_SECS).contains(&now.secs_since(since))
}

impl OfferPool {
    pub(super) fn add(&mut self, offer: Offer) {
        let role = offer.allocation_info.as_ref().and_then(|it| it.role.as_deref()).unwrap_or("*").to_owned();
        self.bundles
            .entry(offer.agent_id.to_string())
            .or_default()
            .entry(role)
            .or_default()
            .offers
            .push(offer);
    }

    pub(super) fn rescind(&mut self, id: &OfferId) {
        for bundle in self.bundles.values_mut().flat_map(BTreeMap::values_mut) {
            bundle.offers.retain(|offer| offer.id != *id);
        }
    }

    /// Returns what is offered of an agent, by role.
    pub(super) fn quantities(&self, agent_id: &str) -> BTreeMap<&str, Quantities> {
        self.bundles
            .get(agent_id)
            .into_iter()
            .flatten()
            .map(|(role, it)| (role.as_str(), it.quantities()))
            .collect()
    }

    fn awaited_since(&self, agent_id: &str, role: &str) -> Option<Timestamp> {
        self.awaited.get(agent_id)?.get(role).copied()
    }

    /// Returns whether the master has recently failed to offer the agent's free resources.
    pub(super) fn is_withheld(&self, agent_id: &str, role: &str, now: Timestamp) -> bool {
        self.awaited_since(agent_id, role).is_some_and(|since| has_timed_out(since, now))
    }

    /// Takes `needs` out of the offers, or returns `None` if they do not contain that much.
    pub(super) fn grant(&mut self, agent_id: &str, role: &str, needs: &Quantities) -> Option<Grant> {
        let bundle = self.bundles.get_mut(agent_id)?.get_mut(role)?;
        let mut remainder = bundle.remainder.clone().unwrap_or_else(|| bundle.merged());
        let mut resources = Vec::new();
        for (name, amount) in needs.iter() {
            resources.extend(remainder.take_scalar(name.as_str(), amount.to_f64(), |_| true)?);
        }
        bundle.remainder = Some(remainder);
        self.awaited.remove(agent_id);
        let offer = Offer { resources, ..bundle.offers.first()?.clone() };
        Some(Grant { offer_ids: bundle.offers.iter().map(|it| it.id.clone()).collect(), offer })
    }

    /// Forgets the used offers, holds what the bookings in `due` need, and declines the rest.
    pub(super) fn hold_or_decline(&mut self, due: &[&Booking], has_quotas: bool, now: Timestamp) {
        self.update_caps(due, has_quotas, now);
        let (mut visited, mut held) = (BTreeSet::new(), BTreeSet::new());
        let mut awaited = self.awaited.clone();
        awaited.values_mut().for_each(|roles| roles.retain(|_, since| has_timed_out(*since, now)));
        awaited.retain(|_, roles| !roles.is_empty());
        for (role, part) in
            due.iter().flat_map(|it| it.parts.iter().map(|part| (&it.class.account.role, part)))
        {
            let (agent_id, caps) = (&part.agent_id, self.caps.get(role));
            let lacks_cap = caps.is_some_and(|it| !it.contains_key(agent_id));
            if lacks_cap {
                continue;
            }
            let is_first_visit = visited.insert(agent_id);
            if !is_first_visit {
                continue;
            }
            let offered = self.quantities(agent_id).remove(role.as_str()).unwrap_or_default();
            // A partial offer is declined, because the missing part may be too small to be offered by itself.
            if offered.contains(&part.resources) && (caps.is_none() || offered == part.resources) {
                held.insert((agent_id, role));
            } else {
                let since =
                    self.awaited_since(agent_id, role).filter(|it| now.secs_since(*it) < OFFER_TIMEOUT_SECS);
                awaited
                    .entry(agent_id.clone())
                    .or_default()
                    .insert(role.clone(), since.unwrap_or(now).min(now));
            }
        }
        self.awaited = awaited;
        for (agent_id, bundles) in std::mem::take(&mut self.bundles) {
            for (role, bundle) in bundles.into_iter().filter(|(_, it)| it.remainder.is_none()) {
                if held.contains(&(&agent_id, &role)) {
                    self.bundles.entry(agent_id.clone()).or_default().insert(role, bundle);
                } else {
                    self.declines.extend(bundle.offers.into_iter().map(|offer| (offer.id, FILTER)));
                }
            }
        }
    }

    /// Returns the awaited agents of each role whose offers are overdue.
    pub(super) fn overdue(&self, now: Timestamp) -> BTreeMap<&str, Vec<&str>> {
        let (mut agents, mut roles) = (BTreeMap::<&str, Vec<&str>>::new(), BTreeSet::new());
        for (agent_id, awaited) in &self.awaited {
            for (role, since) in awaited.iter().filter(|(_, since)| !has_timed_out(**since, now)) {
                agents.entry(role).or_default().push(agent_id);
                roles.extend(
                    (is_overdue(*since, now) || self.caps.contains_key(role)).then_some(role.as_str()),
                );
            }
        }
        agents.retain(|role, _| roles.contains(role));
        agents
    }

    /// Caps the offers to each role whose first job is a gang that has waited for offers in vain.
    fn update_caps(&mut self, due: &[&Booking], has_quotas: bool, now: Timestamp) {
        let (previous, mut roles) = (std::mem::take(&mut self.caps), BTreeSet::new());
        for booking in due.iter().filter(|it| has_quotas && roles.insert(&it.class.account.role)) {
            let (role, parts) = (&booking.class.account.role, &booking.parts);
            let since = parts.iter().filter_map(|part| self.awaited_since(&part.agent_id, role)).min();
            if parts.len() > 1 && (previous.contains_key(role) || since.is_some_and(|it| is_overdue(it, now)))
            {
                self.caps.insert(
                    role.clone(),
                    parts.iter().map(|it| (it.agent_id.clone(), amounts(&it.resources))).collect(),
                );
            }
        }
    }
}
