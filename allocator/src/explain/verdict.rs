//! Translates a cycle's decision for one agent into a reason.

use std::borrow::Cow;
use std::collections::BTreeSet;

use mesos_api::resources::{Entry, Resources};

use super::format::{bounded, limits, numbers, quantities};
use super::order::SortOrder;
use super::reason::{NOTHING, ReasonDisplay};
use super::{
    AgentExplanation, CompetingFramework, Kind, OfferedOrUsed, QuotaUsage, Reason, Standing,
    UnsatisfiedGuarantee,
};
use crate::allocator::Allocator;
use crate::cycle::answer::{NoOfferReason, OfferDecision};
use crate::cycle::pair::{ClientAgentPair, Ineligible};
use crate::tables::keys::{AgentKey, ClientKey};
use crate::{InvariantViolation, Time};

/// Maximum number of entries per list in a reason.
const NAMED_MAX: usize = 10;

impl Allocator {
    /// Returns the category of reason, without details.
    pub(crate) fn kind(&self, client: ClientKey, agent: AgentKey, now: Time) -> Kind {
        let state = &self.agents[agent.0];
        let Some((answer, cut)) = self.verdict(client, agent, now) else {
            return if !state.active {
                Kind::AgentInactive
            } else if !state.available.is_empty() {
                Kind::NotWhitelisted
            } else if state.held.contains_key(&client) {
                Kind::Holds
            } else {
                Kind::NothingLeft
            };
        };
        match answer {
            OfferDecision::Everything | OfferDecision::Offer(_) => match self.standing(client) {
                Standing::Active => Kind::WouldBeOffered,
                _ => Kind::NotTakingTurns,
            },
            OfferDecision::No(NoOfferReason::Refused) => Kind::Refused,
            OfferDecision::No(NoOfferReason::Ineligible(unfit)) => match unfit {
                Ineligible::Gpus => Kind::NeedsGpuResources,
                Ineligible::Region => Kind::NeedsRegionAware,
                Ineligible::MultiRole => Kind::AgentLacksMultiRole,
                Ineligible::HierarchicalRole => Kind::AgentLacksHierarchicalRole,
                Ineligible::Constraints => Kind::ExcludedByConstraints,
                Ineligible::BelowMinimum => Kind::BelowMinimum,
                Ineligible::NoEligibleResources => {
                    let role = &*self.roles[self.clients[client.0].role.0].name;
                    if state.available.iter().all(|entry| entry.is_allocatable_to(role)) {
                        Kind::NeedsOtherCapability
                    } else {
                        Kind::ReservedToOthers
                    }
                }
            },
            // Here `verdict` reports the second stage, which never returns `NotNow`.
            OfferDecision::HeldBack | OfferDecision::NotNow => {
                if cut.held_back {
                    Kind::HeldBack
                } else {
                    Kind::OverLimit
                }
            }
        }
    }

    pub(super) fn explain_agent(
        &self,
        now: Time,
        client: ClientKey,
        agent: AgentKey,
        kind: Kind,
        queue: &mut SortOrder<'_>,
    ) -> AgentExplanation {
        let state = &self.agents[agent.0];
        let reason = self.reason(now, client, agent, kind, queue);
        AgentExplanation {
            agent_id: state.id.to_string(),
            hostname: state.hostname.clone(),
            text: ReasonDisplay(kind, &reason).to_string(),
            reason,
            available: bounded(&state.available),
            held: state.held.get(&client).map(|held| bounded(&held.resources)),
        }
    }

    fn reason(
        &self,
        now: Time,
        client: ClientKey,
        agent: AgentKey,
        kind: Kind,
        queue: &mut SortOrder<'_>,
    ) -> Reason {
        let pair = self.pair(client, agent, now);
        let state = pair.agent;
        match kind {
            Kind::WouldBeOffered => {
                let offer = self.would_offer(client, agent, now).unwrap_or_default();
                let before = queue.before(client, agent, now);
                Reason::WouldBeOffered {
                    offer: bounded(&offer),
                    refusal_ended: self.filters.hide(client, agent, &offer, Time::EPOCH),
                    before: before.map(|(other, offer)| self.claimant(other, &offer)),
                }
            }
            Kind::NotTakingTurns => Reason::NotTakingTurns {
                offer: bounded(&self.would_offer(client, agent, now).unwrap_or_default()),
                standing: self.standing(client),
            },
            Kind::Holds | Kind::NothingLeft => Reason::Taken {
                by: OfferedOrUsed {
                    n_frameworks: state.held.len(),
                    n_unknown_frameworks: state.unknown_frameworks.len(),
                    overcommitted: state.overcommitted,
                },
            },
            Kind::AgentInactive
            | Kind::NeedsGpuResources
            | Kind::AgentLacksMultiRole
            | Kind::AgentLacksHierarchicalRole
            | Kind::ExcludedByConstraints => Reason::Plain {},
            Kind::NotWhitelisted => {
                Reason::NotWhitelisted { n_whitelisted: self.whitelist.as_ref().map_or(0, BTreeSet::len) }
            }
            Kind::NeedsRegionAware => {
                let domain = state.domain.as_ref().and_then(|domain| domain.fault_domain.as_ref());
                Reason::NeedsRegionAware {
                    agent_region: domain.map(|it| it.region.name.clone()).unwrap_or_default(),
                    master_region: self.options.region.clone().unwrap_or_default(),
                }
            }
            Kind::ReservedToOthers | Kind::NeedsOtherCapability => Reason::NotForIt {
                reserved_to: reserved_to_others(&pair),
                missing_capabilities: missing_capabilities(&pair),
            },
            Kind::BelowMinimum => {
                let set_by_framework = pair.client.min_allocatable.is_some();
                let minimums =
                    pair.client.min_allocatable.as_ref().unwrap_or(&self.options.min_allocatable_resources);
                Reason::BelowMinimum {
                    left: bounded(&state.available.filter(|entry| pair.is_eligible_for(entry))),
                    minimums: minimums.iter().take(NAMED_MAX).map(quantities).collect(),
                    set_by_framework,
                    reserved_to: reserved_to_others(&pair),
                    missing_capabilities: missing_capabilities(&pair),
                }
            }
            Kind::Refused => self.refused(&pair, client, agent),
            Kind::HeldBack | Kind::OverLimit => self.held_by_quota(&pair, client, agent),
        }
    }

    fn claimant(&self, client: ClientKey, offer: &Resources) -> CompetingFramework {
        let state = &self.clients[client.0];
        CompetingFramework {
            framework_id: self.frameworks[state.framework.0].id.to_string(),
            role: self.roles[state.role.0].name.to_string(),
            offer: bounded(offer),
        }
    }

    /// Returns what could be offered without offer filters and quotas.
    fn eligible_resources(&self, pair: &ClientAgentPair<'_>) -> Resources {
        let whole = pair.eligible_resources(&pair.agent.available, &self.options);
        whole.map(|whole| whole.into_owned()).unwrap_or_default()
    }

    fn refused(&self, pair: &ClientAgentPair<'_>, client: ClientKey, agent: AgentKey) -> Reason {
        let (offer, now) = (self.eligible_resources(pair), pair.now);
        let last = self.filters.hiding(client, agent, &offer, now).max_by_key(|(until, _)| *until);
        let (until, refused) = last.map_or((now, Resources::new()), |(until, it)| (until, it.clone()));
        Reason::Refused {
            refused: bounded(&refused),
            offer: bounded(&offer),
            until: until.as_secs_f64(),
            seconds_left: until.saturating_since(now).as_secs_f64(),
        }
    }

    fn held_by_quota(&self, pair: &ClientAgentPair<'_>, client: ClientKey, agent: AgentKey) -> Reason {
        let whole = self.eligible_resources(pair);
        let without_quota = bounded(&whole);
        let account = pair.role.quota.map(|key| &self.ledger.accounts[key.0]);
        let fair = |accepts_remainder| {
            pair.fair(Cow::Owned(whole.clone()), account, &self.ledger, &self.pool, accepts_remainder)
        };
        let cut = fair(pair.accepts_remainder(&self.options));
        // Show what the headroom left, even if it is not offered.
        let leaves = if cut.remainder && cut.resources.is_empty() {
            fair(true).resources
        } else {
            cut.resources.clone()
        };
        let spent = account.filter(|_| cut.limited).map(|account| QuotaUsage {
            role: account.role.to_string(),
            limits: limits(&account.quota.limits),
            consumed: numbers(&account.consumed, &self.pool),
        });
        let unsatisfied = self.ledger.iter().filter(|(key, _)| self.ledger.unsatisfied.contains(key.0));
        let missing = unsatisfied.take(NAMED_MAX).map(|(_, account)| UnsatisfiedGuarantee {
            role: account.role.to_string(),
            amounts: numbers(&account.unsatisfied(), &self.pool),
        });
        Reason::Quota {
            without_quota,
            leaves_refused: !cut.resources.is_empty()
                && pair.is_allocatable(&cut.resources, &self.options)
                && self.filters.hide(client, agent, &cut.resources, pair.now),
            leaves: if leaves.is_empty() { NOTHING.to_owned() } else { bounded(&leaves) },
            limits: spent,
            missing: if cut.held_back { missing.collect() } else { Vec::new() },
        }
    }

    /// Checks that the explanation agrees with what would be offered.
    pub(crate) fn check_explanation(
        &self,
        client: ClientKey,
        agent: AgentKey,
        now: Time,
    ) -> Result<(), InvariantViolation> {
        let offered = matches!(self.kind(client, agent, now), Kind::WouldBeOffered | Kind::NotTakingTurns);
        if offered == self.would_offer(client, agent, now).is_some() {
            return Ok(());
        }
        Err(InvariantViolation::ExplanationMismatch { agent: agent.0, client: client.0 })
    }
}

fn reserved_to_others(pair: &ClientAgentPair<'_>) -> Vec<String> {
    let role = &*pair.role.name;
    let others = pair.agent.available.iter().filter(|entry| !entry.is_allocatable_to(role));
    let roles: BTreeSet<&str> = others.filter_map(Entry::reservation_role).collect();
    roles.into_iter().take(NAMED_MAX).map(str::to_owned).collect()
}

fn missing_capabilities(pair: &ClientAgentPair<'_>) -> Vec<&'static str> {
    let has = pair.framework.capabilities;
    let role = &*pair.role.name;
    let any = |is: fn(&Entry) -> bool| {
        pair.agent.available.iter().any(|entry| entry.is_allocatable_to(role) && is(entry))
    };
    let mut missing = Vec::new();
    if !has.revocable_resources && any(Entry::is_revocable) {
        missing.push("REVOCABLE_RESOURCES");
    }
    if !has.shared_resources && any(Entry::is_shared) {
        missing.push("SHARED_RESOURCES");
    }
    if !has.reservation_refinement && any(Entry::has_refined_reservation) {
        missing.push("RESERVATION_REFINEMENT");
    }
    missing
}
