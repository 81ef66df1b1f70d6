//! Agent draining and deactivation. This state persists across unreachability and master failover, until an
//! operator reactivates the agent.

use std::sync::Arc;

use mesos_api::v1::{AgentId, DrainInfo, DrainState};

use super::operation::{Drain, RegistryOperation};
use super::{AGENT_DRAINING, AgentAdminState, Refused, Registry, to_admin_state};

impl AgentAdminState {
    /// The drain and deactivation state of agent `id` after an operation.
    ///
    /// # Errors
    ///
    /// Fails if the operation is not valid in the current state.
    pub fn after(self, id: &AgentId, kind: &RegistryOperation) -> Result<AgentAdminState, Refused> {
        let is_draining = self.drain.is_some_and(|drain| drain.state() == DrainState::Draining);
        let drain = |state: DrainState, config| Some(DrainInfo { state: state.into(), config });
        match (kind, self.drain) {
            (RegistryOperation::DrainAgent(Drain { config, .. }), _) => {
                Ok(AgentAdminState { drain: drain(DrainState::Draining, *config), deactivated: true })
            }
            (RegistryOperation::MarkDrained(_), Some(old)) if is_draining => {
                Ok(AgentAdminState { drain: drain(DrainState::Drained, old.config), ..self })
            }
            (RegistryOperation::MarkDrained(_), _) => Err(Refused::NotDraining(id.to_string())),
            (RegistryOperation::DeactivateAgent(_), _) => Ok(AgentAdminState { deactivated: true, ..self }),
            (RegistryOperation::ReactivateAgent(_), _) if !self.any() => {
                Err(Refused::NotDeactivated(id.to_string()))
            }
            (RegistryOperation::ReactivateAgent(_), _) => Ok(AgentAdminState::default()),
            _ => Ok(self),
        }
    }
}

impl Registry {
    /// The agents that are draining, drained or deactivated.
    pub fn admin_states(&self) -> impl Iterator<Item = (&AgentId, AgentAdminState)> {
        let admitted =
            self.admitted.iter().map(|(id, slave)| (id, to_admin_state(slave.drain_info, slave.deactivated)));
        let unreachable = self
            .unreachable
            .iter()
            .map(|(id, slave)| (id, to_admin_state(slave.drain_info, slave.deactivated)));
        admitted.chain(unreachable).filter(|(_, admin_state)| admin_state.any())
    }

    /// The drain and deactivation state of an admitted or unreachable agent.
    pub(super) fn admin_state(&self, id: &AgentId) -> Result<AgentAdminState, Refused> {
        if let Some(slave) = self.admitted.get(id) {
            return Ok(to_admin_state(slave.drain_info, slave.deactivated));
        }
        if let Some(slave) = self.unreachable.get(id) {
            return Ok(to_admin_state(slave.drain_info, slave.deactivated));
        }
        Err(if self.gone.contains_key(id) {
            Refused::AlreadyGone(id.to_string())
        } else {
            Refused::Unknown(id.to_string())
        })
    }

    /// Drains, deactivates or reactivates an agent.
    pub(super) fn order(&mut self, id: &AgentId, kind: &RegistryOperation) -> Result<(), Refused> {
        let old = self.admin_state(id)?;
        let new = old.after(id, kind)?;
        let deactivated = new.deactivated.then_some(true);
        if let Some(slave) = self.admitted.get_mut(id) {
            let slave = Arc::make_mut(slave);
            (slave.drain_info, slave.deactivated) = (new.drain, deactivated);
        } else if let Some(slave) = self.unreachable.get_mut(id) {
            (slave.drain_info, slave.deactivated) = (new.drain, deactivated);
        }
        self.n_ordered = (self.n_ordered + usize::from(new.any())).saturating_sub(usize::from(old.any()));
        self.require(AGENT_DRAINING, self.n_ordered > 0);
        Ok(())
    }

    /// Updates the count and the required capability when an agent in this state is removed.
    pub(super) fn forget_admin_state(&mut self, admin_state: AgentAdminState) {
        if admin_state.any() {
            self.n_ordered = self.n_ordered.saturating_sub(1);
            self.require(AGENT_DRAINING, self.n_ordered > 0);
        }
    }
}

#[cfg(test)]
mod tests {
    use mesos_api::v1::{AgentInfo, DrainConfig, DurationInfo, TimeInfo};

    use super::*;
    use crate::state::operation::{Marked, Prune};

    /// Applies operations in order, and checks the agents' states and the required capabilities after each.
    fn check(story: &[(&str, &str)]) {
        let mut registry = Registry::default();
        for (step, expected) in story {
            let (what, agent) = step.split_once(' ').unwrap();
            let id = AgentId::from(agent);
            let info = AgentInfo { id: Some(id.clone()), ..AgentInfo::default() };
            let marked = Marked { agent_id: id.clone(), time: TimeInfo { nanoseconds: 1 } };
            let max_grace_period = Some(DurationInfo { nanoseconds: 7 });
            let config = DrainConfig { max_grace_period, mark_gone: None };
            let outcome = registry.apply(
                &match what {
                    "admit" => RegistryOperation::AdmitAgent(info),
                    "lose" => RegistryOperation::MarkUnreachable(marked),
                    "return" => RegistryOperation::MarkReachable(info),
                    "update" => RegistryOperation::UpdateAgent(AgentInfo { hostname: "new".into(), ..info }),
                    "remove" => RegistryOperation::RemoveAgent(id),
                    "gone" => RegistryOperation::MarkGone(marked),
                    "prune" => RegistryOperation::Prune(Prune { unreachable: vec![id], gone: vec![] }),
                    "drain" => RegistryOperation::DrainAgent(Drain { agent_id: id, config }),
                    "drained" => RegistryOperation::MarkDrained(id),
                    "deactivate" => RegistryOperation::DeactivateAgent(id),
                    "reactivate" => RegistryOperation::ReactivateAgent(id),
                    other => panic!("{other}"),
                }
                .into(),
            );
            let mut seen: Vec<String> = registry
                .admin_states()
                .map(|(id, admin_state)| {
                    let drain = admin_state.drain.map(|it| {
                        assert_eq!(it.config, config);
                        format!(" {}", it.state().as_str_name())
                    });
                    let off = if admin_state.deactivated { " off" } else { "" };
                    format!("{id}{off}{}", drain.unwrap_or_default())
                })
                .collect();
            seen.extend(registry.minimum_capabilities().map(str::to_owned));
            let seen = seen.join(", ");
            let seen = outcome.map_or_else(|refused| refused.to_string(), |()| seen);
            assert_eq!(seen, *expected, "{step}");
            assert_eq!(Registry::from_proto(registry.to_proto()), Ok(registry.clone()), "proto round trip");
        }
    }

    #[test]
    fn an_agent_is_drained_and_reactivated() {
        check(&[
            ("admit a", ""),
            ("drained a", "agent a is not draining"),
            ("drain a", "a off DRAINING, AGENT_DRAINING"),
            ("reactivate a", ""),
            ("drain a", "a off DRAINING, AGENT_DRAINING"),
            ("drained a", "a off DRAINED, AGENT_DRAINING"),
            ("drained a", "agent a is not draining"),
            ("deactivate a", "a off DRAINED, AGENT_DRAINING"),
            ("reactivate a", ""),
            ("reactivate a", "agent a is not deactivated"),
        ]);
    }

    #[test]
    fn only_admitted_and_unreachable_agents_can_be_drained() {
        check(&[
            ("drain x", "agent x is neither admitted nor unreachable"),
            ("drained x", "agent x is neither admitted nor unreachable"),
            ("deactivate x", "agent x is neither admitted nor unreachable"),
            ("reactivate x", "agent x is neither admitted nor unreachable"),
            ("admit a", ""),
            ("lose a", ""),
            ("drain a", "a off DRAINING, AGENT_DRAINING"),
            ("drained a", "a off DRAINED, AGENT_DRAINING"),
            ("reactivate a", ""),
            ("deactivate a", "a off, AGENT_DRAINING"),
            ("gone a", ""),
            ("drain a", "agent a is already marked gone"),
            ("drained a", "agent a is already marked gone"),
            ("deactivate a", "agent a is already marked gone"),
            ("reactivate a", "agent a is already marked gone"),
        ]);
    }

    #[test]
    fn drain_state_survives_unreachability_and_updates() {
        check(&[
            ("admit a", ""),
            ("admit b", ""),
            ("drain a", "a off DRAINING, AGENT_DRAINING"),
            ("deactivate b", "a off DRAINING, b off, AGENT_DRAINING"),
            ("update a", "a off DRAINING, b off, AGENT_DRAINING"),
            ("lose b", "a off DRAINING, b off, AGENT_DRAINING"),
            ("lose a", "b off, a off DRAINING, AGENT_DRAINING"),
            ("return a", "a off DRAINING, b off, AGENT_DRAINING"),
            ("return b", "a off DRAINING, b off, AGENT_DRAINING"),
            ("return b", "a off DRAINING, b off, AGENT_DRAINING"),
            ("reactivate b", "a off DRAINING, AGENT_DRAINING"),
        ]);
    }

    #[test]
    fn the_capability_is_required_while_any_agent_is_deactivated() {
        for leave in ["remove a", "gone a"] {
            check(&[
                ("admit a", ""),
                ("drain a", "a off DRAINING, AGENT_DRAINING"),
                (leave, ""),
                ("return b", ""),
            ]);
        }
        check(&[
            ("admit a", ""),
            ("admit b", ""),
            ("deactivate a", "a off, AGENT_DRAINING"),
            ("deactivate b", "a off, b off, AGENT_DRAINING"),
            ("lose a", "b off, a off, AGENT_DRAINING"),
            ("prune a", "b off, AGENT_DRAINING"),
            ("return a", "b off, AGENT_DRAINING"),
            ("remove b", ""),
        ]);
    }
}
