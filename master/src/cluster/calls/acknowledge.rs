//! ACKNOWLEDGE: forwards a status update acknowledgement to the agent, which then sends the next update.

use mesos_api::internal::StatusUpdateAcknowledgementMessage;
use mesos_api::v1::FrameworkId;
use mesos_api::v1::scheduler::call::Acknowledge;

use crate::cluster::Cluster;
use crate::cluster::effect::AgentMessage;

impl Cluster {
    pub(crate) fn acknowledge(&mut self, framework_id: &FrameworkId, acknowledge: Acknowledge) {
        self.count("master/messages_status_update_acknowledgement");
        let Acknowledge { agent_id, task_id, uuid } = acknowledge;
        let agent = self.agents.get(&agent_id).filter(|agent| agent.connected);
        let Some(pid) = agent.map(|agent| agent.pid.clone()) else {
            return self.count("master/invalid_status_update_acknowledgements");
        };
        if let Some(task) = self.task(framework_id, &task_id) {
            let Some(forwarded) = task.forwarded_uuid() else {
                // No update is waiting for an acknowledgement.
                return self.count("master/invalid_status_update_acknowledgements");
            };
            if task.forwarded_state().is_terminal() && forwarded == uuid {
                self.remove_task(framework_id, &task_id);
                self.check_drained(&agent_id);
            }
        }
        self.count("master/valid_status_update_acknowledgements");
        let framework_id = framework_id.clone();
        let message = StatusUpdateAcknowledgementMessage { slave_id: agent_id, framework_id, task_id, uuid };
        self.send(&pid, AgentMessage::Acknowledge(message));
    }
}
