//! Agents that were removed with persistent volumes, for example for maintenance.
//!
//! Frameworks wait for those volumes. If the machine never returns, an operator must be able to mark its agent gone.

use std::sync::Arc;

use mesos_api::v1::{AgentId, AgentInfo};

use super::{Refused, Registry, id_of};

/// Maximum number of removed agents. The oldest is evicted first.
const REMOVED_MAX: usize = 1_000;

impl Registry {
    /// The removed agents whose volumes have not returned, oldest first. Only the ID and the hostname are set.
    pub fn removed(&self) -> impl Iterator<Item = (&AgentId, &AgentInfo)> {
        self.rest.removed.iter().filter_map(|info| Some((info.id.as_ref()?, info)))
    }

    /// Returns whether `id` is in [`Registry::removed`].
    pub fn is_removed(&self, id: &AgentId) -> bool {
        self.removed().any(|(removed, _)| removed == id)
    }

    pub(super) fn remember_removed(&mut self, info: &AgentInfo) -> Result<(), Refused> {
        self.forget_removed(&id_of(info)?);
        let removed = &mut Arc::make_mut(&mut self.rest).removed;
        if removed.len() >= REMOVED_MAX {
            removed.remove(0);
        }
        removed.push(AgentInfo {
            id: info.id.clone(),
            hostname: info.hostname.clone(),
            ..AgentInfo::default()
        });
        Ok(())
    }

    pub(super) fn forget_removed(&mut self, id: &AgentId) {
        Arc::make_mut(&mut self.rest).removed.retain(|info| info.id.as_ref() != Some(id));
    }
}
