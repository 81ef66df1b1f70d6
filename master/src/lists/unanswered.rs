//! Finds frameworks that hold offers without accepting or declining them.

use mesos_api::v1::AgentId;

use super::ViewSnapshot;
use crate::Framework;

/// Seconds after which an outstanding offer counts as unanswered.
const UNANSWERED_SECS: f64 = 10.0;

/// The unanswered offers of one framework.
pub(super) struct UnansweredOffers<'a> {
    pub(super) framework: &'a Framework,
    pub(super) count: usize,
    /// When the oldest offer was made, in Unix seconds.
    pub(super) since: f64,
}

/// Returns the unanswered offers on `agent`, or on all agents, by framework.
pub(super) fn unanswered_offers<'a>(
    seen: &'a ViewSnapshot,
    agent: Option<&AgentId>,
) -> Vec<UnansweredOffers<'a>> {
    let mut unanswered = Vec::new();
    for framework in seen.snapshot.frameworks.values() {
        let mut times = Vec::new();
        for offer in framework.offers.iter().filter_map(|id| seen.snapshot.offers.get(id)) {
            let is_on_agent = agent.is_none_or(|agent| offer.agent_id() == agent);
            let made = seen.unix_secs(offer.outstanding_since);
            if is_on_agent && seen.now - made > UNANSWERED_SECS {
                times.push(made);
            }
        }
        if let Some(since) = times.iter().copied().reduce(f64::min) {
            unanswered.push(UnansweredOffers { framework, count: times.len(), since });
        }
    }
    unanswered
}
