//! The final phase of a history: heals all faults and checks that all parties converge.

use super::*;

impl History {
    /// Reconnects all agents and frameworks, and removes agents that no longer exist.
    pub(super) fn heal(&mut self) {
        self.slow = false;
        self.settle();
        self.apply(Event::MachineDown { down: false });
        self.settle();
        for id in self.clients.keys().cloned().collect::<Vec<_>>() {
            if !self.is_connected(&id) && !self.cluster.frameworks.is_completed(&id) {
                self.subscribe(Some(id), true);
                self.settle();
            }
        }
        for _ in 0..2 {
            for n in 0..4 {
                self.reregister(n, n, true, false);
                self.settle();
                self.retry(n);
                self.settle();
            }
        }
        for id in self.cluster.agents.registered().keys().cloned().collect::<Vec<_>>() {
            if self.host_of(&id).is_none() {
                self.cluster.agent_pings_timed_out(&id);
                self.settle();
            }
        }
        for _ in 0..100 {
            let Some(timer) = self.timers.pop() else { break };
            self.now += 60;
            self.cluster.at(Time::from_secs_f64(f64::from(self.now)));
            self.time_out(timer);
            self.settle();
        }
        assert_eq!(self.timers, []);
    }

    pub(super) fn check_agreement(&mut self) {
        assert!(self.cluster.agents.recovered().is_empty(), "some agents have not reregistered");
        for (id, framework) in self.cluster.frameworks.registered() {
            for task in framework.tasks.values().filter(|task| !task.state().is_terminal()) {
                let there = self.hosts.values().any(|host| {
                    host.id.as_ref() == Some(&task.agent_id) && host.tasks.contains_key(&task.task_id)
                });
                assert!(there, "the master lists {} of {id}, which does not run", task.task_id);
            }
        }
        for (n, host) in &self.hosts {
            for task in host.running() {
                let id = &task.framework_id;
                let known = self.cluster.task(id, &task.task_id).is_some();
                assert!(known, "{} of {id} runs on host {n}, but the master does not know", task.task_id);
            }
        }
        for (id, client) in &self.clients {
            if self.cluster.frameworks.get(id).is_none() {
                continue;
            }
            for (task_id, known) in client.tasks.iter().filter(|(_, known)| known.runs()) {
                assert!(known.current, "{id} does not know what became of {task_id}");
            }
        }
    }
}
