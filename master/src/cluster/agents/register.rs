//! Registers new agents.

use std::sync::Arc;

use api::internal::{MasterSlaveConnection, RegisterSlaveMessage, SlaveRegisteredMessage};
use api::resources::{Resources, upgrade_all};
use api::v1::{AgentId, AgentInfo, Resource};
use imbl::{OrdMap, OrdSet};
use libprocess::{Upid, quoted};

use crate::cluster::Cluster;
use crate::cluster::agents::{Agent, PendingRegistration};
use crate::cluster::capabilities::AgentCapabilities;
use crate::cluster::effect::{AgentMessage, Continuation};
use crate::cluster::validation;
use crate::registry::{Kind, Refused};

impl Cluster {
    /// A new agent registers. It repeats the message until it gets an answer.
    pub(crate) fn register_agent(&mut self, from: &Upid, mut message: RegisterSlaveMessage) {
        self.count("master/messages_register_slave");
        if self.agents.registering.contains(from) || !self.has_agent_proved_itself(from) {
            return;
        }
        let checked = validation::agent::register(&message).and_then(|()| {
            upgrade_all(&mut message.slave.resources).map_err(|error| error.to_string())?;
            upgrade_all(&mut message.checkpointed_resources).map_err(|error| error.to_string())?;
            self.admissible(&message.slave, message.version.as_deref())
        });
        if let Err(why) = checked {
            return self.refuse_agent(from, &message.slave, &message.checkpointed_resources, &why);
        }
        if !self.may_agent_register(from, &message.slave) {
            return;
        }
        if self.is_down(&message.slave, from) {
            return self.shut_down(from, "Machine is `DOWN`");
        }
        if let Some(id) = self.agents.at(from).cloned() {
            // A different version means that the agent was restarted, and that its link has not been seen to break.
            let repeats = |agent: &Agent| {
                let versions = agent.resource_version.as_ref().zip(message.resource_version_uuid.as_ref());
                agent.connected && versions.is_none_or(|(known, sent)| known == sent)
            };
            if self.agents.get(&id).is_some_and(repeats) {
                let message = self.registered_message(&id);
                return self.send(from, message);
            }
            self.remove_other_agent_at(from, None);
        }
        // The reply waits for the registry. If this master replied first and then failed, the next one would not know
        // the agent, and its tasks would be orphans.
        let id = self.ids.next_agent();
        message.slave.id = Some(id.clone());
        self.agents.registering.insert(from.clone());
        let admission = Kind::AdmitAgent(message.slave.clone());
        self.ask_registry(
            admission,
            Continuation::Admitted(Box::new(PendingRegistration { pid: from.clone(), id, message })),
        );
    }

    /// Refuses a registration. A new agent that exceeds a limit is shut down, because every retry would fail. Others
    /// are ignored: they retry, and an operator may have removed the cause by then.
    pub(crate) fn refuse_agent(
        &mut self,
        from: &Upid,
        info: &AgentInfo,
        checkpointed: &[Resource],
        why: &str,
    ) {
        if info.id.is_none() && validation::limits::agent(info, checkpointed).is_err() {
            return self.shut_down(from, why);
        }
        tracing::warn!(from = %quoted(from), why, "ignoring the registration of an agent");
    }

    pub(crate) fn admissible(&self, info: &AgentInfo, version: Option<&str>) -> Result<(), String> {
        validation::agent::version(version.unwrap_or_default())?;
        if info.domain.is_some() && self.info.domain.is_none() {
            return Err(
                "the agent has a domain but the master has none; start the master with --domain".into()
            );
        }
        if info.domain.is_none() && self.rules.require_agent_domain {
            return Err(
                "the agent has no domain but this master requires one; start the agent with --domain".into(),
            );
        }
        Ok(())
    }

    pub(crate) fn registered_message(&self, id: &AgentId) -> AgentMessage {
        AgentMessage::Registered(SlaveRegisteredMessage {
            slave_id: id.clone(),
            connection: Some(self.connection()),
        })
    }

    /// Tells an agent how long it may wait for a ping before it reregisters.
    pub(crate) fn connection(&self) -> MasterSlaveConnection {
        MasterSlaveConnection {
            total_ping_timeout_seconds: Some(self.rules.total_ping_timeout.as_secs_f64()),
        }
    }

    pub(crate) fn agent_admitted(&mut self, pending: PendingRegistration, result: Result<(), Refused>) {
        let PendingRegistration { pid, id, message } = pending;
        self.agents.registering.remove(&pid);
        if let Err(refused) = result {
            tracing::error!(agent = %id, %refused, "the registry refused to admit an agent");
            return;
        }
        tracing::info!(agent = %id, %pid, hostname = message.slave.hostname, "agent registered");
        self.count("master/slave_registrations");
        // Another agent may have reregistered at this address while the registry wrote.
        self.remove_other_agent_at(&pid, Some(&id));
        self.replace_recovered(&message.slave);
        let total = total(&message.slave, &message.checkpointed_resources);
        let agent = self.new_agent(
            pid.clone(),
            Arc::new(message.slave),
            message.version,
            message.agent_capabilities,
            total,
            message.resource_version_uuid,
        );
        self.add_agent(agent, Vec::new(), Vec::new());
        let message = self.registered_message(&id);
        self.send(&pid, message);
        self.shut_down_if_machine_is_down(&id);
    }

    /// The resources of an agent that gets no operations, as the master knows them. The agent may have missed a reservation
    /// that its framework already uses. Other agents report what became of each operation.
    pub(crate) fn expected_total(
        &self,
        id: &AgentId,
        info: &AgentInfo,
        capabilities: &[api::v1::agent_info::Capability],
    ) -> Option<Resources> {
        let agent = self.agents.get(id).filter(|_| !AgentCapabilities::of(capabilities).tracks_operations)?;
        Some(total(info, &agent.total.checkpointed().to_messages()))
    }

    pub(crate) fn new_agent(
        &self,
        pid: Upid,
        info: Arc<AgentInfo>,
        version: Option<String>,
        capabilities: Vec<api::v1::agent_info::Capability>,
        total: Resources,
        resource_version: Option<api::v1::Uuid>,
    ) -> Agent {
        Agent {
            id: info.id.clone().unwrap_or_default(),
            info,
            pid,
            version: version.unwrap_or_default(),
            capabilities: AgentCapabilities::of(&capabilities),
            capability_list: capabilities,
            connected: true,
            unresponsive: false,
            active: true,
            connection: 1,
            registered: self.now,
            reregistered: None,
            total,
            used: OrdMap::new(),
            executors: OrdMap::new(),
            tasks: OrdSet::new(),
            offers: OrdSet::new(),
            unavailability: None,
            inverse_offers: OrdSet::new(),
            operations: OrdMap::new(),
            killed: OrdSet::new(),
            resource_version,
            drain_sent: None,
        }
    }
}

/// The resources that an agent's flags name, with later reservations and volumes.
pub(crate) fn total(info: &AgentInfo, checkpointed: &[api::v1::Resource]) -> Resources {
    let mut total = Resources::from_checked(&info.resources);
    for entry in Resources::from_checked(checkpointed).iter() {
        // A reservation or volume replaces what it was made of.
        let plain: Resources = std::iter::once(entry.clone().before_operations()).collect();
        if total.contains(&plain) {
            total -= &plain;
            total.push(entry.clone());
        }
    }
    total
}
