//! Renders the messages to frameworks and agents as text.

use super::*;

impl ClusterFixture {
    pub(super) fn record_event(&mut self, event: FrameworkEvent) {
        let text = match event {
            FrameworkEvent::Registered(m) => format!("registered {}", tail(&m.framework_id.value)),
            FrameworkEvent::Reregistered(m) => format!("reregistered {}", tail(&m.framework_id.value)),
            FrameworkEvent::Offers(m) => {
                let one = |offer: &mesos_api::v1::Offer| {
                    format!(
                        "{} {}",
                        tail(&offer.id.value),
                        Resources::from_checked(&offer.resources).unallocated()
                    )
                };
                format!("offers {}", m.offers.iter().map(one).collect::<Vec<_>>().join(", "))
            }
            FrameworkEvent::Rescind(m) => format!("rescind {}", tail(&m.offer_id.value)),
            FrameworkEvent::InverseOffers(m) => {
                let one = |offer: &mesos_api::v1::InverseOffer| {
                    let (agent, start) = (offer.agent_id.as_ref().unwrap(), offer.unavailability.start);
                    format!("{} {} from {}", tail(&offer.id.value), tail(&agent.value), start.nanoseconds)
                };
                format!("leave {}", m.inverse_offers.iter().map(one).collect::<Vec<_>>().join(", "))
            }
            FrameworkEvent::RescindInverse(m) => format!("stay {}", tail(&m.inverse_offer_id.value)),
            FrameworkEvent::Status(m) => {
                let status = &m.update.status;
                let reason =
                    status.reason.map(|_| format!(" {}", status.reason().as_str_name())).unwrap_or_default();
                let ack = if m.update.uuid.is_some() { " (ack)" } else { "" };
                let why = status.message.as_deref().map(|it| format!(": {it}")).unwrap_or_default();
                format!("{} {}{reason}{ack}{why}", status.task_id, status.state().as_str_name())
            }
            FrameworkEvent::LostAgent(m) => format!("lost {}", tail(&m.slave_id.value)),
            FrameworkEvent::ExitedExecutor(m) => format!("executor {} exited", m.executor_id),
            FrameworkEvent::FromExecutor(m) => format!("data from {}", m.executor_id),
            FrameworkEvent::OperationStatus(m) => format!(
                "operation {:?} {}",
                m.status.operation_id.as_ref().map(|it| &it.value),
                m.status.state().as_str_name()
            ),
            FrameworkEvent::Error(m) => format!("error: {}", m.message),
        };
        self.log.push_str(&format!("-> framework {text}\n"));
    }

    pub(super) fn send(&mut self, message: AgentMessage) {
        let text = match message {
            AgentMessage::Registered(m) => format!("registered {}", tail(&m.slave_id.value)),
            AgentMessage::Reregistered(m) => {
                let missing: Vec<_> = m
                    .reconciliations
                    .iter()
                    .flat_map(|it| &it.statuses)
                    .map(|it| it.task_id.to_string())
                    .collect();
                format!("reregistered {} missing={}", tail(&m.slave_id.value), missing.join(","))
            }
            AgentMessage::RunTask(m, _) => {
                format!("run {} launch_executor={}", m.task.task_id, m.launch_executor())
            }
            AgentMessage::RunTaskGroup(m) => format!("run group of {}", m.task_group.tasks.len()),
            AgentMessage::KillTask(m) => format!("kill {}", m.task_id),
            AgentMessage::ShutdownExecutor(m) => {
                format!("shut down executor {}", m.executor_id.unwrap_or_default())
            }
            AgentMessage::ShutdownFramework(m) => {
                format!("shut down framework {}", tail(&m.framework_id.value))
            }
            AgentMessage::ToExecutor(m) => format!("data to {}", m.executor_id),
            AgentMessage::UpdateFramework(m) => format!(
                "framework {} is {}",
                tail(&m.framework_id.value),
                m.framework_info.as_ref().unwrap().name
            ),
            AgentMessage::Checkpoint(m) => format!("checkpoint {}", Resources::from_checked(&m.resources)),
            AgentMessage::Apply(m) => {
                format!("apply {} {:?}", m.operation_info.r#type().as_str_name(), m.operation_info.id)
            }
            AgentMessage::AcknowledgeOperation(_) => "acknowledge the operation".to_owned(),
            AgentMessage::ReconcileOperations(m) => format!("reconcile {} operations", m.operations.len()),
            AgentMessage::Drain(m) => format!("drain mark_gone={}", m.config.mark_gone()),
            AgentMessage::CancelDrain => "cancel the drain".to_owned(),
            AgentMessage::Acknowledge(m) => format!("acknowledge {}", m.task_id),
            AgentMessage::LeaseRenewed(m) => format!("lease {}", m.nonce),
            AgentMessage::Disconnected => "disconnected".to_owned(),
            AgentMessage::Shutdown(m) => format!("shut down: {}", m.message()),
        };
        self.log.push_str(&format!("-> agent {text}\n"));
    }
}
