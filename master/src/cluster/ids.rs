//! Generates framework, agent, offer and operation IDs.
//!
//! Each ID is derived from the master's ID, so IDs are unique across masters.

use mesos_api::v1::{AgentId, FrameworkId, OfferId};
use mesos_auth::peers::agent_id_prefix;
use uuid::Uuid;

#[derive(Debug, Clone)]
pub(crate) struct Ids {
    master: String,
    next_framework: u64,
    next_agent: u64,
    next_offer: u64,
    last_operation: Uuid,
}

impl Ids {
    pub(crate) fn new(master: Uuid) -> Self {
        Ids {
            master: master.to_string(),
            next_framework: 0,
            next_agent: 0,
            next_offer: 0,
            last_operation: master,
        }
    }

    /// `<master id>-NNNN`, counted from 0 and padded to four digits.
    pub(crate) fn next_framework(&mut self) -> FrameworkId {
        let value = format!("{}-{:04}", self.master, self.next_framework);
        self.next_framework += 1;
        FrameworkId::from(value)
    }

    /// `<master id>-S<n>`. In a managed cluster, a prefix that belongs to `node` replaces the start of the master ID.
    pub(crate) fn next_agent(&mut self, node: Option<&str>) -> AgentId {
        let prefix = node.map(agent_id_prefix).unwrap_or_default();
        let value = format!("{prefix}{}-S{}", &self.master[prefix.len()..], self.next_agent);
        self.next_agent += 1;
        AgentId::from(value)
    }

    /// Continues the numbers of agents after those in `known`, so that a suffix such as `S1` names only one agent.
    pub(crate) fn skip_agents<'a>(&mut self, known: impl Iterator<Item = &'a AgentId>) {
        // An agent can report any ID, and 32 bits keep the counter from overflowing.
        let numbers = known.filter_map(|id| id.as_str().rsplit_once("-S")?.1.parse::<u32>().ok());
        self.next_agent = numbers.map(|n| u64::from(n) + 1).fold(self.next_agent, u64::max);
    }

    /// `<master id>-O<n>`, shared by offers and inverse offers.
    pub(crate) fn next_offer(&mut self) -> OfferId {
        let value = format!("{}-O{}", self.master, self.next_offer);
        self.next_offer += 1;
        OfferId::from(value)
    }

    /// Returns the next UUID, counting up from the master's random UUID.
    pub(crate) fn next_operation(&mut self) -> Uuid {
        self.last_operation = Uuid::from_u128(self.last_operation.as_u128().wrapping_add(1));
        self.last_operation
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_begin_with_the_masters_id_and_count_up() {
        let mut ids = Ids::new(Uuid::nil());
        let nil = Uuid::nil();
        assert_eq!(ids.next_framework().value, format!("{nil}-0000"));
        assert_eq!(ids.next_framework().value, format!("{nil}-0001"));
        assert_eq!(ids.next_agent(None).value, format!("{nil}-S0"));
        ids.skip_agents(["old-S7", "old-S3", "other"].map(AgentId::from).iter());
        assert_eq!(ids.next_agent(None).value, format!("{nil}-S8"));
        assert_eq!(ids.next_offer().value, format!("{nil}-O0"));
        assert_eq!(ids.next_offer().value, format!("{nil}-O1"));
    }
}
