//! The state of a registry between a restore and the operator's acceptance of it.

use std::sync::Arc;

use mesos_api::v1::{AgentId, DrainState};

use super::{Refused, Registry, RegistryOperation};

/// A restore that the operator has not accepted yet.
#[derive(Clone, PartialEq, prost::Message)]
pub struct PendingRestore {
    /// When the backup was taken, in milliseconds since the Unix epoch. `None` for a copy of a directory.
    #[prost(uint64, optional, tag = "1")]
    pub taken_at_ms: Option<u64>,
    /// The agents that were admitted in the backup.
    #[prost(message, repeated, tag = "2")]
    pub agents: Vec<AgentId>,
    /// The agents that were draining in the backup. They are now only deactivated.
    #[prost(message, repeated, tag = "3")]
    pub cancelled_drains: Vec<AgentId>,
}

impl Registry {
    /// Returns whether the registry stores accounts, whose revocations a restore can undo.
    pub fn has_accounts(&self) -> bool {
        !self.directory.accounts.is_empty()
    }

    /// The restore that awaits [`RegistryOperation::AcceptRestore`].
    pub fn pending_restore(&self) -> Option<&PendingRestore> {
        self.pending_restore.as_deref()
    }

    pub(crate) fn set_pending_restore(&mut self, pending: Option<PendingRestore>) {
        self.pending_restore = pending.map(Arc::new);
    }

    /// Marks the registry as restored. `version` is a random, non-zero version for the store's entries.
    pub(crate) fn begin_restore(&mut self, taken_at_ms: Option<u64>, version: u64) -> Result<(), Refused> {
        // The agent may have been reactivated since the backup, so a drain must not go on.
        let cancelled_drains: Vec<_> = self
            .admin_states()
            .filter(|(_, it)| it.drain.is_some_and(|drain| drain.state() == DrainState::Draining))
            .map(|(id, _)| id.clone())
            .collect();
        for id in &cancelled_drains {
            self.order(id, &RegistryOperation::ReactivateAgent(id.clone()))?;
            self.order(id, &RegistryOperation::DeactivateAgent(id.clone()))?;
        }
        self.replace_versions(version);
        // A directory that was never changed belongs to a cluster without teams, and is not stored.
        if self.directory.version > 0 {
            Arc::make_mut(&mut self.directory).begin_restore();
        }
        let agents = self.admitted.keys().cloned().collect();
        self.set_pending_restore(Some(PendingRestore { taken_at_ms, agents, cancelled_drains }));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use mesos_api::v1::AgentInfo;
    use mesos_auth::directory::Directory;
    use mesos_auth::directory::teams::TeamChange;

    use super::*;
    use crate::state::{AgentAdminState, Drain, StoreChange};

    #[test]
    fn a_new_team_does_not_get_the_ids_of_one_that_a_restore_has_lost() {
        let add_team = |registry: &Registry| {
            let mut directory = Directory::clone(&registry.directory);
            directory.change_team("eng", &TeamChange::Add { users: Vec::new() }).unwrap();
            directory.teams.remove("eng").unwrap()
        };
        let mut registry = Registry::default();
        Arc::make_mut(&mut registry.directory).version = 1;
        let lost = add_team(&registry);
        registry.begin_restore(None, 7).unwrap();
        let new = add_team(&registry);
        assert_ne!(new.users, lost.users);
        assert_ne!(new.number, lost.number);
    }

    #[test]
    fn a_restore_cancels_drains_and_invalidates_store_versions() {
        let (mut registry, id) = (Registry::default(), AgentId::from("a"));
        let set = [("holder".to_owned(), "me".to_owned())].into();
        let write = StoreChange { version: 1, set, max_entries: 9, max_bytes: 99, ..StoreChange::default() };
        for operation in [
            RegistryOperation::AdmitAgent(AgentInfo { id: Some(id.clone()), ..AgentInfo::default() }),
            RegistryOperation::DrainAgent(Drain { agent_id: id.clone(), config: Default::default() }),
            RegistryOperation::ChangeStore(write.clone()),
        ] {
            registry.apply(&operation.into()).unwrap();
        }
        registry.begin_restore(None, 7).unwrap();
        assert_eq!(registry.admin_state(&id), Ok(AgentAdminState { drain: None, deactivated: true }));
        assert_eq!(registry.pending_restore().unwrap().cancelled_drains, [id]);
        let renewal = StoreChange { expected: [("holder".to_owned(), 1)].into(), ..write };
        assert!(matches!(registry.change_store(&renewal), Err(Refused::OtherVersion { .. })));

        registry.apply(&RegistryOperation::AcceptRestore(()).into()).unwrap();
        assert_eq!(registry.pending_restore(), None);
    }
}
