//! Resumes events after the registry has committed or rejected their operation.

use mesos_registry::{Refused, RegistryOperation};

use crate::cluster::effect::{Continuation, Effect, RequestId};
use crate::cluster::tables::AgentTransition;
use crate::cluster::{Cluster, OperatorError};

impl Cluster {
    /// Runs the continuation of a registry operation, and answers the operator request, if any.
    pub(crate) fn registry_done(
        &mut self,
        then: Continuation,
        request_id: Option<RequestId>,
        result: Result<(), Refused>,
    ) {
        let answer = match &then {
            Continuation::OrderWritten { id, kind }
                if matches!(**kind, RegistryOperation::ReactivateAgent(_))
                    && result.is_ok()
                    && self.agents.get(id).is_none() =>
            {
                Err(OperatorError::ReactivatedLater(id.to_string()))
            }
            _ => result.clone().map_err(|refused| OperatorError::Refused(refused.to_string())),
        };
        self.continue_with(then, result);
        if let Some(request_id) = request_id {
            self.push(Effect::Answer(request_id, answer));
        }
    }

    fn continue_with(&mut self, then: Continuation, result: Result<(), Refused>) {
        match then {
            Continuation::Admitted(pending) => self.agent_admitted(*pending, result),
            Continuation::Readmitted(pending) => self.agent_readmitted(*pending, result),
            Continuation::MarkedUnreachable { id, at, cause } => {
                self.agents.finish_transition(&id, AgentTransition::MarkUnreachable);
                match result {
                    Ok(()) => self.agent_unreachable(&id, at, cause),
                    Err(refused) => {
                        tracing::error!(agent = %id, %refused, "the registry refused to mark an agent unreachable")
                    }
                }
            }
            Continuation::Removed { id, cause, counter } => {
                self.agents.finish_transition(&id, AgentTransition::Remove);
                match result {
                    Ok(()) => self.agent_removed(&id, cause, counter),
                    Err(refused) => {
                        tracing::error!(agent = %id, %refused, "the registry refused to remove an agent")
                    }
                }
            }
            Continuation::MarkedGone { id, at } => {
                self.agents.finish_transition(&id, AgentTransition::MarkGone);
                match result {
                    Ok(()) => self.agent_gone(&id, at),
                    Err(refused) => {
                        tracing::error!(agent = %id, %refused, "the registry refused to mark an agent gone")
                    }
                }
            }
            Continuation::OrderWritten { id, kind } => {
                if matches!(*kind, RegistryOperation::MarkDrained(_) | RegistryOperation::ReactivateAgent(_))
                {
                    self.agents.finish_transition(&id, AgentTransition::EndDrain);
                }
                if result.is_ok() {
                    self.apply_order(&id, &kind);
                }
            }
            Continuation::PolicyWritten(kind) => {
                if result.is_ok() {
                    self.apply_policy(*kind);
                }
            }
            Continuation::OwnerStored { ticket, owner } => self.owner_stored(ticket, owner, result),
            Continuation::OwnerRemoved => {}
            Continuation::Pruned { unreachable, gone } => self.prune_agents(&unreachable, &gone),
        }
    }
}
