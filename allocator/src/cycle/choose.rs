//! Distributes one agent's available resources among clients.

use mesos_api::resources::Resources;
use rand::SeedableRng;
use rand_xoshiro::Xoshiro256PlusPlus;

use crate::Allocator;
use crate::amounts::Amounts;
use crate::cycle::answer::OfferDecision;
use crate::cycle::{CycleState, Stage};
use crate::sorter::SorterKind;
use crate::tables::agents::order_key;
use crate::tables::bits::BitSet;
use crate::tables::keys::{AgentKey, ClientKey, QuotaKey};

/// The state of one visit to an agent: its remaining resources and the decisions made so far.
struct Visit {
    left: Resources,
    /// `left` started as all available resources, so a negative decision applies to the whole agent.
    complete: bool,
    chosen: Vec<(ClientKey, Resources)>,
    /// Clients that got no offer, and clients whose offer quota held back. Both lists are cached in the
    /// agent.
    declined: Vec<ClientKey>,
    held_back: Vec<ClientKey>,
    /// Quota shrank an offer because its remainder had no cpus or no mem. That may change soon.
    remainder: bool,
    /// The amounts that were charged to quotas during this visit.
    spent: Vec<(Option<QuotaKey>, Amounts)>,
}

impl Allocator {
    /// Distributes an agent's available resources without recording the offers.
    ///
    /// An offer changes neither the order of roles, which is fixed at the start, nor the order within another
    /// role, so all decisions can be made before any is recorded. Only quotas are charged along the way, and
    /// those charges are rolled back before returning.
    pub(crate) fn choose(
        &mut self,
        agent: AgentKey,
        stage: Stage,
        seed: u64,
        run: &mut CycleState,
    ) -> Vec<(ClientKey, Resources)> {
        if !self.can_be_offered(agent) {
            return Vec::new();
        }
        let asking = self.clients_to_evaluate(agent, stage, run);
        if asking.is_empty() {
            return Vec::new();
        }
        // Skip sorting if only one client remains to be evaluated, for example after its offer filter
        // expired.
        let only = asking.only().map(ClientKey);
        let only_role = only.map(|client| self.clients[client.0].role);
        let mut visit = Visit::new(&self.agents[agent.0].available, run.shared.get(&agent));
        if only.is_none() {
            self.role_sorter.refresh(&self.pool);
        }
        let state = &self.agents[agent.0];
        let turns_seed = state.turns_seed(seed);
        let mut of_roles = Xoshiro256PlusPlus::seed_from_u64(turns_seed);
        let mut of_frameworks = of_roles.clone();
        let in_turn = only.is_none().then(|| self.role_sorter.turns(&mut of_roles));
        'roles: for (n, role) in (0..).zip(only_role.into_iter().chain(in_turn.into_iter().flatten())) {
            let quota = self.roles[role.0].quota;
            if stage == Stage::Guarantees && !self.ledger.is_unsatisfied(quota) {
                continue;
            }
            if only.is_none() {
                self.roles[role.0].sorter.refresh(&self.pool);
            }
            if self.options.sorter == SorterKind::Random {
                of_frameworks = Xoshiro256PlusPlus::seed_from_u64(order_key(turns_seed, n));
            }
            let sorter = &self.roles[role.0].sorter;
            let in_turn = only.is_none().then(|| sorter.turns(&mut of_frameworks));
            for client in only.into_iter().chain(in_turn.into_iter().flatten()) {
                if !asking.contains(client.0) {
                    continue;
                }
                let pair = self.pair(client, agent, run.now);
                let (answer, cut) = self.decide_offer(&pair, client, agent, &visit.left, stage);
                if stage == Stage::FairShare {
                    self.ledger.record_held_back(agent, quota, cut.limited, cut.held_back);
                }
                // With indivisible resources, a smaller remainder may still fit the guarantee.
                let may_change = state.traits.indivisible && self.ledger.is_unsatisfied(quota);
                let Some(offer) = visit.take(client, answer, may_change) else { continue };
                if state.traits.shared {
                    visit.exclude_shared(run.shared.entry(agent).or_default(), &offer);
                }
                visit.remainder |= cut.remainder;
                self.ledger.spend(quota, &cut.plain);
                visit.spent.push((quota, cut.plain));
                visit.chosen.push((client, offer));
                if visit.left.is_empty() {
                    break 'roles;
                }
                if stage == Stage::Guarantees && !self.ledger.is_unsatisfied(quota) {
                    continue 'roles;
                }
            }
        }
        visit.spent.iter().for_each(|(quota, plain)| self.ledger.roll_back(*quota, plain));
        self.cache_decisions(agent, stage, &visit, run);
        visit.chosen
    }

    /// Returns the tier's clients to evaluate, omitting clients whose decision is cached or follows from quota.
    fn clients_to_evaluate(&mut self, agent: AgentKey, stage: Stage, run: &CycleState) -> BitSet {
        let state = &mut self.agents[agent.0];
        state.invalidate_stale_decisions(state.traits.indivisible && !self.ledger.is_empty());
        state.declined.subtract(&self.fresh);
        state.held_back.subtract(&self.fresh);
        if self.active.is_covered_by(&state.declined, &state.held_back) {
            return BitSet::default();
        }
        let mut asking = self.active.clone();
        asking.subtract(&state.declined);
        asking.subtract(&state.held_back);
        self.rounds.retain_tier(&mut asking, agent, run.tier, run.now);
        if self.is_out_of_headroom(agent, stage) {
            asking = self.hold_back_all(agent, asking);
        }
        asking
    }

    /// Returns true if, in the second stage, the headroom leaves too little of the agent for any client that
    /// uses the default minimums. This avoids evaluating thousands of clients that wait for held-back
    /// resources.
    fn is_out_of_headroom(&self, agent: AgentKey, stage: Stage) -> bool {
        let state = &self.agents[agent.0];
        let headroom = |name| {
            let free = state.free.get(name);
            (free > 0).then(|| free.min(self.ledger.headroom(name)))
        };
        stage == Stage::FairShare
            && self.ledger.holds_back()
            && !state.traits.special
            && self.minimums.are_unsatisfiable(headroom)
            // The agent would reach the minimums if there were no headroom.
            && !self.minimums.are_unsatisfiable(|name| Some(state.free.get(name)))
    }

    /// Caches that the headroom holds the agent back from `clients`. Returns the clients with their own
    /// minimums, which must still be evaluated.
    fn hold_back_all(&mut self, agent: AgentKey, mut clients: BitSet) -> BitSet {
        let mut asking = clients.clone();
        clients.subtract(&self.own_minimums);
        asking.subtract(&clients);
        self.ledger.held_back_agents.insert(agent.0);
        let clients: Vec<ClientKey> = clients.iter().map(ClientKey).collect();
        self.agents[agent.0].cache_decisions(&[], &clients);
        asking
    }

    /// Caches the decisions in the agent, and marks it for another visit if they may change.
    fn cache_decisions(&mut self, agent: AgentKey, stage: Stage, visit: &Visit, run: &mut CycleState) {
        let state = &mut self.agents[agent.0];
        state.cache_decisions(&visit.declined, &visit.held_back);
        let gave = !visit.chosen.is_empty();
        match stage {
            Stage::Guarantees => {
                if state.traits.indivisible && gave {
                    run.cut.insert(agent);
                }
            }
            Stage::FairShare => {
                // A client that got no offer from the full resources may get one from the remainder. Shared
                // resources are offered again in the next cycle.
                let indivisible = !self.ledger.is_empty() && state.traits.indivisible;
                let may_change =
                    state.traits.shared || indivisible || visit.remainder || !state.held_back.is_empty();
                if !visit.complete || run.cut.contains(&agent) || (gave && may_change) {
                    self.unsettled.insert(agent.0);
                }
            }
        }
    }
}

impl Visit {
    /// Starts a visit, excluding shared resources that were already `offered` in this cycle.
    fn new(available: &Resources, offered: Option<&Resources>) -> Visit {
        let left = match offered {
            None => available.clone(),
            Some(offered) => available.filter(|it| !it.is_shared() || !offered.intersects_entry(it)),
        };
        Visit {
            left,
            complete: offered.is_none(),
            chosen: Vec::new(),
            declined: Vec::new(),
            held_back: Vec::new(),
            remainder: false,
            spent: Vec::new(),
        }
    }

    /// Subtracts an offer from the remaining resources. Records negative decisions, unless they `may_change`
    /// in this cycle.
    fn take(&mut self, client: ClientKey, answer: OfferDecision, may_change: bool) -> Option<Resources> {
        // After an offer, a negative decision applies only to the remainder, so it is not cached.
        let lasts = self.complete && self.chosen.is_empty();
        match answer {
            OfferDecision::Everything => return Some(std::mem::take(&mut self.left)),
            OfferDecision::Offer(offer) => {
                self.left -= &offer;
                return Some(offer);
            }
            OfferDecision::No(_) if lasts => self.declined.push(client),
            OfferDecision::HeldBack if lasts && !may_change => self.held_back.push(client),
            OfferDecision::No(_) | OfferDecision::HeldBack | OfferDecision::NotNow => {}
        }
        None
    }

    /// Removes the offer's shared resources, which are offered to only one client per cycle.
    fn exclude_shared(&mut self, offered: &mut Resources, offer: &Resources) {
        let shared = offer.shared();
        self.left.retain(|entry| !entry.is_shared() || !shared.intersects_entry(entry));
        *offered += shared;
    }
}
