//! Invariants: checked after every event.

use super::*;

impl History {
    pub(super) fn allocator(&mut self, call: AllocatorCall) {
        match call {
            AllocatorCall::AddAgent { id, used, .. } => {
                for (framework_id, resources) in used {
                    *self.held.entry((framework_id, id.clone())).or_default() += &resources;
                }
            }
            AllocatorCall::RemoveAgent(id) => {
                self.held.retain(|(_, agent_id), _| *agent_id != id);
                self.inverse_offers.retain(|(_, agent_id)| *agent_id != id);
            }
            AllocatorCall::RemoveFramework(id) => {
                self.held.retain(|(framework_id, _), _| *framework_id != id)
            }
            AllocatorCall::DeactivateFramework(id) => {
                self.inverse_offers.retain(|(framework_id, _)| *framework_id != id)
            }
            AllocatorCall::UpdateUnavailability { agent_id, .. } => {
                self.inverse_offers.retain(|(_, asked)| *asked != agent_id);
            }
            AllocatorCall::UpdateInverseOffer { framework_id, agent_id, .. } => {
                self.inverse_offers.remove(&(framework_id, agent_id));
            }
            AllocatorCall::Recover { framework_id, agent_id, resources, .. } => {
                // The allocator may already have removed the agent.
                if let Some(held) = self.held.get_mut(&(framework_id, agent_id)) {
                    assert!(
                        held.contains(&resources),
                        "{resources} is recovered, but only {held} was allocated"
                    );
                    *held -= &resources;
                }
            }
            _ => {}
        }
    }

    pub(super) fn check(&mut self) {
        self.cluster.check_invariants().unwrap();
        self.check_allocator();
        self.check_hosts();
        self.check_clients();
        self.check_gone();
        if self.writes.is_empty() {
            self.check_registry();
        }
        for agent in self.cluster.agents.registered().values() {
            let deactivated = self.cluster.agents.admin_state(&agent.id).deactivated;
            assert_eq!(agent.active, agent.connected && !deactivated, "agent {}", agent.id);
        }
    }

    fn check_allocator(&mut self) {
        self.held.retain(|_, resources| !resources.is_empty());
        let mut out: BTreeMap<(FrameworkId, AgentId), Resources> = BTreeMap::new();
        for (id, agent) in self.cluster.agents.registered().iter() {
            for (framework_id, used) in &agent.used {
                *out.entry((framework_id.clone(), id.clone())).or_default() += used;
            }
        }
        for offer in self.cluster.offers.values() {
            *out.entry((offer.framework_id().clone(), offer.agent_id().clone())).or_default() +=
                &offer.resources;
        }
        assert_eq!(out, self.held, "the master and its allocator disagree");
        let asked = self.cluster.offers.inverse().values();
        let asked: BTreeSet<_> = asked.map(|it| (it.framework_id.clone(), it.agent_id.clone())).collect();
        assert_eq!(asked, self.inverse_offers, "the master and its allocator disagree on inverse offers");
    }

    /// Tasks never use more than their agent's resources, even after failovers and lost messages.
    fn check_hosts(&self) {
        for (n, host) in &self.hosts {
            let mut used = Resources::new();
            for task in host.running() {
                used += &Resources::from_checked(&task.resources).unallocated();
            }
            let total = Resources::from_checked(&resources("cpus:4;mem:512"));
            assert!(total.contains(&used), "{used} is used on host {n}");
        }
    }

    /// No running task disappears without an update to its framework.
    fn check_clients(&mut self) {
        let (cluster, n_failovers) = (&self.cluster, self.n_failovers);
        for (id, client) in &mut self.clients {
            // A removed framework has no tasks.
            if client.n_failovers == n_failovers && cluster.frameworks.get(id).is_none() {
                client.tasks.clear();
            }
        }
        for id in self.clients.keys().cloned().collect::<Vec<_>>() {
            if !self.is_connected(&id) {
                continue;
            }
            self.reconcile(&id);
            for (task_id, known) in self.clients[&id].tasks.iter().filter(|(_, known)| known.runs()) {
                let agents = &self.cluster.agents;
                if known.current {
                    assert!(
                        self.cluster.task(&id, task_id).is_some(),
                        "{id} knows that {task_id} is {:?}, but the master does not have the task",
                        known.state
                    );
                } else {
                    let expected = agents.recovered().contains_key(&known.agent_id)
                        || agents.reregistering().contains(&known.agent_id);
                    assert!(expected, "{id} reconciled {task_id} and got no answer");
                }
            }
        }
    }

    /// An agent marked gone never reregisters.
    fn check_gone(&mut self) {
        self.gone.extend(self.registry.gone().map(|(id, _)| id.clone()));
        for id in &self.gone {
            let admitted = self.registry.admitted().any(|(admitted, _)| admitted == id);
            assert!(!admitted, "the registry admits agent {id}, which is gone");
            let listed = self.cluster.agents.get(id).is_some();
            assert!(!listed || !self.writes.is_empty(), "agent {id} is registered although it is gone");
        }
    }

    fn check_registry(&self) {
        let agents = &self.cluster.agents;
        let known: BTreeSet<_> = agents.registered().keys().chain(agents.recovered().keys()).collect();
        let admitted: BTreeSet<_> = self.registry.admitted().map(|(id, _)| id).collect();
        assert_eq!(known, admitted, "registered and recovered agents are those of the registry");
        assert!(agents.unreachable().keys().eq(self.registry.unreachable().map(|(id, _)| id)));
        assert!(agents.gone().keys().eq(self.registry.gone().map(|(id, _)| id)));
        let admin_states: imbl::OrdMap<_, _> =
            self.registry.admin_states().map(|(id, admin_state)| (id.clone(), admin_state)).collect();
        assert_eq!(*agents.admin_states(), admin_states, "drain and deactivation states");
        let policy = self.registry.without_agents();
        assert_eq!(self.cluster.policy.schedule(), policy.schedule());
        assert_eq!(self.cluster.policy.weights(), policy.weights());
        assert!(self.cluster.policy.machines().eq(policy.machines()));
        let down = self
            .cluster
            .agents
            .registered()
            .values()
            .find(|agent| self.cluster.is_down(&agent.info, &agent.pid));
        assert!(down.is_none(), "the machine of {:?} is down", down.map(|agent| &agent.id));
        for id in agents.registered().keys() {
            assert!(!agents.has_pending_write(id), "agent {id} waits for the registry, which writes nothing");
        }
        for (id, agent) in agents.registered().iter() {
            let draining = agents
                .admin_state(id)
                .drain
                .is_some_and(|it| it.state() == mesos_api::v1::DrainState::Draining);
            let done = draining && agent.connected && agent.tasks.is_empty();
            assert!(!done, "agent {id} is drained, but not marked so");
        }
    }
}
