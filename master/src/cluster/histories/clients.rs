//! Simulated frameworks and their view of their tasks.

use super::*;

#[derive(Debug)]
pub(super) struct Client {
    pub(super) info: FrameworkInfo,
    pub(super) tasks: BTreeMap<TaskId, KnownTask>,
    /// The failover count at its last subscription.
    pub(super) n_failovers: u32,
}

/// A framework's view of a task.
#[derive(Debug, Clone)]
pub(super) struct KnownTask {
    pub(super) agent_id: AgentId,
    pub(super) state: TaskState,
    /// False if the framework may have missed updates.
    pub(super) current: bool,
}

impl KnownTask {
    /// Returns true if the framework believes that the task is running.
    pub(super) fn runs(&self) -> bool {
        !self.state.is_terminal()
            && self.state != TaskState::TaskUnreachable
            && self.state != TaskState::TaskUnknown
    }
}

impl History {
    pub(super) fn is_connected(&self, id: &FrameworkId) -> bool {
        self.cluster.frameworks.get(id).is_some_and(|framework| framework.is_connected())
    }

    /// Delivers an event to a framework.
    pub(super) fn receive(&mut self, id: &FrameworkId, event: FrameworkEvent) {
        match event {
            FrameworkEvent::Registered(_) | FrameworkEvent::Reregistered(_) => {
                let Some(framework) = self.cluster.frameworks.get(id) else { return };
                let info = (*framework.info).clone();
                let n_failovers = self.n_failovers;
                let client = self.clients.entry(id.clone()).or_insert_with(|| Client {
                    info: info.clone(),
                    tasks: BTreeMap::new(),
                    n_failovers,
                });
                client.n_failovers = n_failovers;
                // It may have missed updates while it was disconnected.
                for known in client.tasks.values_mut() {
                    known.current = false;
                }
            }
            FrameworkEvent::Status(message) => {
                let status = &message.update.status;
                let Some(client) = self.clients.get_mut(id) else { return };
                let before = client.tasks.get(&status.task_id).map(|known| known.agent_id.clone());
                let agent_id = status.agent_id.clone().or(message.update.slave_id).or(before).unwrap();
                let known = KnownTask { agent_id, state: status.state(), current: true };
                client.tasks.insert(status.task_id.clone(), known);
            }
            _ => {}
        }
    }

    /// Reconciles the tasks whose updates the framework may have missed. There is no reply while the agent
    /// may still reregister.
    pub(super) fn reconcile(&mut self, id: &FrameworkId) {
        let Some(client) = self.clients.get(id) else { return };
        let doubtful = client.tasks.iter().filter(|(_, known)| known.runs() && !known.current);
        let tasks: Vec<_> = doubtful
            .map(|(task_id, known)| call::reconcile::Task {
                task_id: task_id.clone(),
                agent_id: Some(known.agent_id.clone()),
            })
            .collect();
        if tasks.is_empty() {
            return;
        }
        let reconcile = Some(call::Reconcile { tasks });
        self.cluster
            .call(id, Call { r#type: Some(call::Type::Reconcile.into()), reconcile, ..Call::default() });
        self.process_answers();
    }

    fn process_answers(&mut self) {
        for effect in self.cluster.take_effects() {
            match effect {
                Effect::SendToFramework { framework_id: Some(id), event, .. } => self.receive(&id, event),
                Effect::Count(_) | Effect::AddToCounter(..) => {}
                other => panic!("RECONCILE causes more than updates: {other:?}"),
            }
        }
    }

    pub(super) fn subscribe(&mut self, id: Option<FrameworkId>, checkpoint: bool) {
        let aware = framework_info::Capability {
            r#type: Some(framework_info::capability::Type::PartitionAware.into()),
        };
        // Every second framework is partition-aware.
        let capabilities = if self.n_streams.is_multiple_of(2) { vec![aware] } else { vec![] };
        let new = || FrameworkInfo {
            failover_timeout: Some(5.0),
            checkpoint: Some(checkpoint),
            capabilities: capabilities.clone(),
            ..framework()
        };
        let known = id.as_ref().and_then(|id| self.clients.get(id));
        let info = known.map_or_else(new, |client| client.info.clone());
        let info = FrameworkInfo { id, ..info };
        self.n_streams += 1;
        let connection = Connection::Stream(Uuid::from_u128(self.n_streams));
        let options = OfferOptions::default();
        self.cluster.subscribe(Subscription { connection, info, force: true, options });
    }
}
