//! Forwards executor exits and messages to schedulers.

use libprocess::{Upid, quoted};
use mesos_api::internal::{ExecutorToFrameworkMessage, ExitedExecutorMessage};

use crate::cluster::Cluster;
use crate::cluster::effect::FrameworkEvent;

impl Cluster {
    /// Handles an agent's report that an executor exited. Its tasks' states arrive in separate status
    /// updates.
    pub(crate) fn executor_exited(&mut self, from: &Upid, message: ExitedExecutorMessage) {
        self.count("master/messages_exited_executor");
        let ExitedExecutorMessage { slave_id, framework_id, executor_id, .. } = &message;
        if self.agent_of(slave_id, from).is_none() {
            let (from, agent) = (quoted(from), quoted(slave_id));
            return tracing::warn!(%from, %agent, "ignoring the exit of an executor: the sender is not its agent");
        }
        // The agent generates the executor of a command task, so neither the master nor the framework knows
        // it.
        if self.remove_executor(framework_id, slave_id, executor_id) {
            let framework_id = framework_id.clone();
            self.send_to_framework(&framework_id, FrameworkEvent::ExitedExecutor(message));
        }
    }

    /// Forwards data from an executor to its scheduler.
    pub(crate) fn executor_message(&mut self, from: &Upid, message: ExecutorToFrameworkMessage) {
        self.count("master/messages_executor_to_framework");
        let known = self.agent_of(&message.slave_id, from).is_some()
            && self.frameworks.get(&message.framework_id).is_some_and(|framework| framework.is_connected());
        if !known {
            self.count("master/invalid_executor_to_framework_messages");
            return;
        }
        self.count("master/valid_executor_to_framework_messages");
        let framework_id = message.framework_id.clone();
        self.send_to_framework(&framework_id, FrameworkEvent::FromExecutor(message));
    }
}
