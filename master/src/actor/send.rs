//! Translates effects into messages to drivers, agents and the allocator.

use libprocess::{Context, Time, Upid};
use mesos_allocator::constraints::RegexLimits;
use mesos_allocator::{Allocator, AllocatorError};
use mesos_api::internal::RunTaskMessage;

use crate::actor::Master;
use crate::cluster::effect::{AgentMessage, AllocatorCall, FrameworkEvent, OperatorConversion};
use crate::cluster::records::framework::framework_options;

impl Master {
    /// Sends the batched calls to the allocator as one event. A single DECLINE can produce thousands.
    pub(crate) fn flush_allocator_calls(&mut self) {
        let (calls, regex) = (std::mem::take(&mut self.for_allocator), self.cluster.config.regex);
        let Some(allocator) = self.allocator.as_ref().filter(|_| !calls.is_empty()) else { return };
        allocator.call(move |allocator, ctx| {
            for call in calls {
                match call {
                    AllocatorCall::RecoverQuotas { n_agents, quotas } => {
                        allocator.recover(n_agents, quotas, ctx)
                    }
                    call => allocator.apply(ctx, |state, now| apply(call, state, now, regex)),
                }
            }
        });
    }

    /// Asks the allocator to apply a conversion to an agent's available resources.
    pub(crate) fn convert(&mut self, change: OperatorConversion, ctx: &mut Context<Self>) {
        self.flush_allocator_calls();
        let Some(allocator) = &self.allocator else { return };
        let (id, conversion) = (change.agent_id.clone(), change.conversion.clone());
        // In Apache Mesos, only offers are limited. But the members of teams are operators too.
        let is_limited = self.cluster.directory().is_some();
        let outcome = ctx.dispatch(allocator, move |allocator, ctx| {
            let mut outcome = Ok(());
            allocator.apply(ctx, |state, _| {
                let allowed = if is_limited { state.check_limits(&conversion) } else { Ok(()) };
                outcome = allowed.and_then(|()| state.update_available(&id, &[conversion]));
                Ok(())
            });
            outcome
        });
        ctx.then(outcome, move |master, outcome, ctx| {
            // The allocator terminates only together with this master.
            let Ok(outcome) = outcome else { return };
            master.act_when_allowed(ctx, move |cluster| cluster.converted(change, outcome));
        });
    }
}

fn apply(
    call: AllocatorCall,
    allocator: &mut Allocator,
    now: Time,
    regex: RegexLimits,
) -> Result<(), AllocatorError> {
    match call {
        AllocatorCall::AddFramework { id, info, used, active, options } => {
            let options = framework_options(&info, options, regex);
            allocator.add_framework(&id, &info, &used, active, &options)
        }
        AllocatorCall::RemoveFramework(id) => allocator.remove_framework(&id),
        AllocatorCall::ActivateFramework(id) => allocator.activate_framework(&id),
        AllocatorCall::DeactivateFramework(id) => allocator.deactivate_framework(&id),
        AllocatorCall::UpdateFramework { id, info, options } => {
            allocator.update_framework(&id, &info, &framework_options(&info, options, regex))
        }
        AllocatorCall::AddAgent { id, info, capabilities, total, used } => {
            allocator.add_agent(&id, &info, &capabilities, None, total, &used)
        }
        AllocatorCall::RemoveAgent(id) => allocator.remove_agent(&id),
        AllocatorCall::UpdateAgent { id, info, total, capabilities } => {
            allocator.update_agent(&id, &info, Some(total), Some(&capabilities))
        }
        AllocatorCall::ActivateAgent(id) => allocator.activate_agent(&id),
        AllocatorCall::DeactivateAgent(id) => allocator.deactivate_agent(&id),
        AllocatorCall::Recover { framework_id, agent_id, resources, filters, allocated } => {
            let filters = filters.as_ref();
            allocator.recover_resources(now, &framework_id, &agent_id, &resources, filters, allocated)
        }
        AllocatorCall::PassOn { framework_id, agent_id, role } => {
            allocator.pass_on(now, &framework_id, &agent_id, &role);
            Ok(())
        }
        AllocatorCall::Convert { framework_id, agent_id, conversion } => {
            allocator.update_allocation(&framework_id, &agent_id, &[conversion])
        }
        AllocatorCall::Lend { framework_id, agent_id, resources } => {
            allocator.lend(&framework_id, &agent_id, &resources)
        }
        AllocatorCall::Share { framework_id, agent_id, resources } => {
            allocator.share_again(&framework_id, &agent_id, &resources)
        }
        AllocatorCall::UpdateUnavailability { agent_id, unavailability } => {
            allocator.update_unavailability(&agent_id, unavailability.as_ref())
        }
        AllocatorCall::UpdateInverseOffer { framework_id, agent_id, status, filters } => {
            let (status, filters) = (status.as_ref(), filters.as_ref());
            allocator.update_inverse_offer(now, &agent_id, &framework_id, status, filters)
        }
        AllocatorCall::Suppress { id, roles } => allocator.suppress_offers(&id, &roles.into_iter().collect()),
        AllocatorCall::Revive { id, roles } => allocator.revive_offers(&id, &roles.into_iter().collect()),
        AllocatorCall::UpdateQuota { role, quota } => allocator.update_quota(&role, quota),
        AllocatorCall::UpdatePriorities(priorities) => allocator.update_priorities(&priorities),
        AllocatorCall::UpdateWeights(weights) => {
            allocator.update_weights(weights.iter().map(|it| (it.role(), it.weight)))
        }
        AllocatorCall::Allocated { framework_id, agent_id, resources } => {
            allocator.transition_offered_to_allocated(&framework_id, &agent_id, &resources)
        }
        // Handled by `AllocatorProcess::recover`, which may need to start a timer.
        AllocatorCall::RecoverQuotas { .. } => Ok(()),
    }
}

pub(crate) fn send_to_driver(to: &Upid, event: FrameworkEvent, ctx: &mut Context<Master>) {
    match event {
        FrameworkEvent::Registered(m) => ctx.send(to, m),
        FrameworkEvent::Reregistered(m) => ctx.send(to, m),
        FrameworkEvent::Offers(m) => ctx.send(to, m),
        FrameworkEvent::Rescind(m) => ctx.send(to, m),
        FrameworkEvent::InverseOffers(m) => ctx.send(to, m),
        FrameworkEvent::RescindInverse(m) => ctx.send(to, m),
        FrameworkEvent::Status(m) => ctx.send(to, *m),
        FrameworkEvent::LostAgent(m) => ctx.send(to, m),
        FrameworkEvent::ExitedExecutor(m) => ctx.send(to, m),
        FrameworkEvent::FromExecutor(m) => ctx.send(to, m),
        FrameworkEvent::Error(m) => ctx.send(to, m),
        // Drivers have no event for operations.
        FrameworkEvent::OperationStatus(_) => {}
    }
}

pub(crate) fn send_agent(to: &Upid, message: AgentMessage, ctx: &mut Context<Master>) {
    match message {
        AgentMessage::Registered(m) => ctx.send(to, m),
        AgentMessage::Reregistered(m) => ctx.send(to, m),
        AgentMessage::RunTask(m, info) => ctx.send(to, RunTaskMessage { framework: (*info).clone(), ..*m }),
        AgentMessage::RunTaskGroup(m) => ctx.send(to, *m),
        AgentMessage::KillTask(m) => ctx.send(to, m),
        AgentMessage::ShutdownExecutor(m) => ctx.send(to, m),
        AgentMessage::ShutdownFramework(m) => ctx.send(to, m),
        AgentMessage::ToExecutor(m) => ctx.send(to, m),
        AgentMessage::UpdateFramework(m) => ctx.send(to, (*m).clone()),
        AgentMessage::Acknowledge(m) => ctx.send(to, m),
        AgentMessage::Drain(m) => ctx.send(to, m),
        AgentMessage::CancelDrain => ctx.send(to, mesos_api::internal::CancelDrainMessage {}),
        AgentMessage::Checkpoint(m) => ctx.send(to, m),
        AgentMessage::Apply(m) => ctx.send(to, *m),
        AgentMessage::AcknowledgeOperation(m) => ctx.send(to, m),
        AgentMessage::ReconcileOperations(m) => ctx.send(to, m),
        AgentMessage::LeaseRenewed(m) => ctx.send(to, m),
        AgentMessage::Disconnected => {
            ctx.send(to, mesos_api::internal::PingSlaveMessage { connected: false })
        }
        AgentMessage::Shutdown(m) => ctx.send(to, m),
    }
}
