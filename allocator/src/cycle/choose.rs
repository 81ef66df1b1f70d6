//! Chooses who is offered the free resources of one agent.

use api::resources::Resources;
use rand::SeedableRng;
use rand_xoshiro::Xoshiro256PlusPlus;

use crate::Allocator;
use crate::amounts::Amounts;
use crate::cycle::answer::Answer;
use crate::cycle::{Run, Stage};
use crate::sorter::SorterKind;
use crate::tables::agents::order_key;
use crate::tables::bits::Bits;
use crate::tables::keys::{AgentKey, ClientKey, QuotaKey};

/// One visit to an agent: what is left of it, and the answers of its clients.
struct Visit {
    left: Resources,
    /// `left` was everything available at first, so an answer of "no" concerns all of it.
    complete: bool,
    chosen: Vec<(ClientKey, Resources)>,
    /// Clients that got nothing, and clients for which quota held something back. The agent will remember them.
    declined: Vec<ClientKey>,
    held_back: Vec<ClientKey>,
    /// Quota made an offer smaller, because the rest had no cpus or no mem. That may change soon.
    scrap: bool,
    /// The amounts that were charged to quotas during this visit.
    spent: Vec<(Option<QuotaKey>, Amounts)>,
}

impl Allocator {
    /// Decides who gets which of an agent's available resources, without recording it.
    ///
    /// An offer changes neither the order of roles, which is fixed at the start, nor the order within another role. So
    /// everything can be decided before anything is recorded. Only quotas are charged meanwhile, and restored at the
    /// end.
    pub(crate) fn choose(
        &mut self,
        agent: AgentKey,
        stage: Stage,
        seed: u64,
        run: &mut Run,
    ) -> Vec<(ClientKey, Resources)> {
        if !self.can_be_offered(agent) {
            return Vec::new();
        }
        let asking = self.clients_to_ask(agent, stage);
        if asking.is_empty() {
            return Vec::new();
        }
        // If a single client is left to ask, for example after its refusal ended, no order is needed.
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
                let (answer, cut) = self.ask(&pair, client, agent, &visit.left, stage);
                if stage == Stage::FairShare {
                    self.ledger.note_kept(agent, quota, cut.limited, cut.held_back);
                }
                // Indivisible: a smaller remainder may still fit the guarantee.
                let may_change = state.traits.indivisible && self.ledger.is_unsatisfied(quota);
                let Some(offer) = visit.take(client, answer, may_change) else { continue };
                if state.traits.shared {
                    visit.leave_out(run.shared.entry(agent).or_default(), &offer);
                }
                visit.scrap |= cut.scrap;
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
        visit.spent.iter().for_each(|(quota, plain)| self.ledger.take_back(*quota, plain));
        self.remember(agent, stage, &visit, run);
        visit.chosen
    }

    /// The clients to ask. For the others, the agent remembers the answer or quota gives it.
    fn clients_to_ask(&mut self, agent: AgentKey, stage: Stage) -> Bits {
        let state = &mut self.agents[agent.0];
        state.review_declined(state.traits.indivisible && !self.ledger.is_empty());
        state.declined.subtract(&self.fresh);
        state.held_back.subtract(&self.fresh);
        if self.active.is_covered_by(&state.declined, &state.held_back) {
            return Bits::default();
        }
        let mut asking = self.active.clone();
        asking.subtract(&state.declined);
        asking.subtract(&state.held_back);
        if self.is_out_of_headroom(agent, stage) {
            asking = self.hold_back_all(agent, asking);
        }
        asking
    }

    /// Whether the headroom leaves too little of an agent for any client without its own minimum amounts, in the second
    /// stage. Saves asking thousands of clients that wait for what is held back.
    fn is_out_of_headroom(&self, agent: AgentKey, stage: Stage) -> bool {
        let state = &self.agents[agent.0];
        let headroom = |name| {
            let free = state.free.get(name);
            (free > 0).then(|| free.min(self.ledger.headroom(name)))
        };
        stage == Stage::FairShare
            && self.ledger.holds_back()
            && !state.traits.special
            && self.minimums.are_out_of_reach(headroom)
            // Without the headroom it would be enough.
            && !self.minimums.are_out_of_reach(|name| Some(state.free.get(name)))
    }

    /// Remembers that the headroom holds the agent back from `clients`. Returns those that have to be asked anyway.
    fn hold_back_all(&mut self, agent: AgentKey, mut clients: Bits) -> Bits {
        let mut asking = clients.clone();
        clients.subtract(&self.own_minimums);
        asking.subtract(&clients);
        self.ledger.kept_from.insert(agent.0);
        let clients: Vec<ClientKey> = clients.iter().map(ClientKey).collect();
        self.agents[agent.0].remember(&[], &clients);
        asking
    }

    /// Stores the answers in the agent. Marks it for another visit if they may change.
    fn remember(&mut self, agent: AgentKey, stage: Stage, visit: &Visit, run: &mut Run) {
        let state = &mut self.agents[agent.0];
        state.remember(&visit.declined, &visit.held_back);
        let gave = !visit.chosen.is_empty();
        match stage {
            Stage::Guarantees => {
                if state.traits.indivisible && gave {
                    run.cut.insert(agent);
                }
            }
            Stage::FairShare => {
                // A client that got nothing of more may get something of what is left. What is shared is offered
                // again in the next cycle.
                let indivisible = !self.ledger.is_empty() && state.traits.indivisible;
                let may_change =
                    state.traits.shared || indivisible || visit.scrap || !state.held_back.is_empty();
                if !visit.complete || run.cut.contains(&agent) || (gave && may_change) {
                    self.unsettled.insert(agent.0);
                }
            }
        }
    }
}

impl Visit {
    /// A visit to an agent. Leaves out what is shared and was `offered` in this cycle.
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
            scrap: false,
            spent: Vec::new(),
        }
    }

    /// Takes an offer out of what is left. Notes other answers, unless they `may_change` in this cycle.
    fn take(&mut self, client: ClientKey, answer: Answer, may_change: bool) -> Option<Resources> {
        // After an offer, a "no" concerns only the rest. That is not remembered.
        let lasts = self.complete && self.chosen.is_empty();
        match answer {
            Answer::Everything => return Some(std::mem::take(&mut self.left)),
            Answer::Offer(offer) => {
                self.left -= &offer;
                return Some(offer);
            }
            Answer::No(_) if lasts => self.declined.push(client),
            Answer::HeldBack if lasts && !may_change => self.held_back.push(client),
            Answer::No(_) | Answer::HeldBack | Answer::NotNow => {}
        }
        None
    }

    /// What is shared is offered to one client per cycle.
    fn leave_out(&mut self, offered: &mut Resources, offer: &Resources) {
        let shared = offer.shared();
        self.left.retain(|entry| !entry.is_shared() || !shared.intersects_entry(entry));
        *offered += shared;
    }
}
