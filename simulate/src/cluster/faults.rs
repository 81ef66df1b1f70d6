//! Injects agent power failures and restarts.

use std::collections::BTreeMap;
use std::time::Duration;

use rand::SeedableRng;
use rand::seq::SliceRandom;
use rand_xoshiro::Xoshiro256PlusPlus;

use super::{Cluster, RunError};
use crate::scenario::{Scenario, mix};

/// A scheduled failure or restart of one agent.
struct Event {
    at: Duration,
    class: usize,
    nth: u32,
    is_back: bool,
}

pub(super) struct Faults {
    /// In reverse time order, so the next event is last.
    events: Vec<Event>,
    /// The number of faults in progress on each agent. An agent restarts when the last one is over.
    n_active: BTreeMap<(usize, u32), u32>,
}

impl Faults {
    pub(super) fn new(scenario: &Scenario) -> Faults {
        let mut events = Vec::new();
        for (n, fault) in scenario.faults.iter().enumerate() {
            let is_meant = |class: &crate::scenario::Agents| class.name.get_ref() == fault.agents.get_ref();
            let Some(class) = scenario.agents.iter().position(is_meant) else { continue };
            let mut agents: Vec<u32> = (0..*scenario.agents[class].count.get_ref()).collect();
            let seed = mix(scenario.seed, "fault", n as u64);
            agents.shuffle(&mut Xoshiro256PlusPlus::seed_from_u64(seed));
            for nth in agents.into_iter().take(*fault.count.get_ref() as usize) {
                events.push(Event { at: fault.at, class, nth, is_back: false });
                if let Some(lasts) = fault.lasts {
                    events.push(Event { at: fault.at.saturating_add(lasts), class, nth, is_back: true });
                }
            }
        }
        events.sort_by_key(|event| std::cmp::Reverse((event.at, event.is_back)));
        Faults { events, n_active: BTreeMap::new() }
    }

    pub(super) fn next(&self) -> Duration {
        self.events.last().map_or(Duration::MAX, |event| event.at)
    }

    /// Whether an agent has yet to restart.
    pub(super) fn has_restarts(&self) -> bool {
        self.events.iter().any(|event| event.is_back)
    }

    /// Injects all events that are due.
    pub(super) fn inject(&mut self, cluster: &mut Cluster) -> Result<(), RunError> {
        while let Some(event) = self.events.pop_if(|event| event.at <= cluster.now()) {
            let n_active = self.n_active.entry((event.class, event.nth)).or_default();
            if event.is_back {
                *n_active -= 1;
                if *n_active == 0 {
                    cluster.start_agent(event.class, event.nth)?;
                }
            } else {
                *n_active += 1;
                cluster.stop_agent(event.class, event.nth);
            }
        }
        Ok(())
    }
}
