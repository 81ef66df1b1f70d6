//! Continues an event when the registry has written or refused its operation.

use crate::cluster::effect::{Continuation, Effect, RequestId};
use crate::cluster::{Cluster, OperatorError};
use crate::registry::{Kind, Refused};

impl Cluster {
    /// The registry has written or refused an operation: the event that asked for it continues.
    pub(crate) fn registry_done(
        &mut self,
        then: Continuation,
        asked: Option<RequestId>,
        result: Result<(), Refused>,
    ) {
        let answer = match &then {
            Continuation::OrderWritten { id, kind }
                if matches!(**kind, Kind::ReactivateAgent(_))
                    && result.is_ok()
                    && self.agents.get(id).is_none() =>
            {
                Err(OperatorError::ReactivatedLater(id.to_string()))
            }
            _ => result.clone().map_err(|refused| OperatorError::Refused(refused.to_string())),
        };
        self.continue_with(then, result);
        if let Some(asked) = asked {
            self.push(Effect::Answer(asked, answer));
        }
    }

    fn continue_with(&mut self, then: Continuation, result: Result<(), Refused>) {
        match then {
            Continuation::Admitted(pending) => self.agent_admitted(*pending, result),
            Continuation::Readmitted(pending) => self.agent_readmitted(*pending, result),
            Continuation::MarkedUnreachable { id, at, cause } => {
                self.agents.marking_unreachable.remove(&id);
                match result {
                    Ok(()) => self.agent_unreachable(&id, at, cause),
                    Err(refused) => {
                        tracing::error!(agent = %id, %refused, "the registry refused to mark an agent unreachable")
                    }
                }
            }
            Continuation::Removed { id, cause, counter } => {
                self.agents.removing.remove(&id);
                match result {
                    Ok(()) => self.agent_removed(&id, cause, counter),
                    Err(refused) => {
                        tracing::error!(agent = %id, %refused, "the registry refused to remove an agent")
                    }
                }
            }
            Continuation::MarkedGone { id, at } => {
                self.agents.marking_gone.remove(&id);
                match result {
                    Ok(()) => self.agent_gone(&id, at),
                    Err(refused) => {
                        tracing::error!(agent = %id, %refused, "the registry refused to mark an agent gone")
                    }
                }
            }
            Continuation::OrderWritten { id, kind } => {
                if matches!(*kind, Kind::MarkDrained(_)) {
                    self.agents.marking_drained.remove(&id);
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
            Continuation::Pruned { unreachable, gone } => {
                for id in unreachable {
                    self.agents.forget_unreachable(&id);
                    self.agents.orders.remove(&id);
                    self.forget_unreachable_tasks(&id);
                }
                for id in gone {
                    self.agents.gone.remove(&id);
                }
            }
        }
    }
}
