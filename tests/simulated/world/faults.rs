//! Injects and heals random faults.

use super::*;

impl SimulatedCluster {
    fn nodes(&self) -> Vec<SimNode> {
        let masters = self.masters.iter().map(|it| it.node);
        masters.chain(self.agents.iter().map(|it| it.node)).chain([self.framework_node]).collect()
    }

    /// Injects a random fault, or heals one.
    pub fn inject_fault(&mut self) {
        let (m, a) = (self.rng.random_range(0..N_MASTERS), self.rng.random_range(0..N_AGENTS));
        match self.rng.random_range(0..21) {
            0 => self.crash_master(m),
            1 => {
                if let Some((leader, _)) = self.acting().pop() {
                    self.crash_master(leader);
                }
            }
            2 | 3 => (0..N_MASTERS).for_each(|n| {
                if self.masters[n].contender.is_none() {
                    self.start_master(n);
                }
            }),
            4 if self.rng.random_bool(0.4) => self.cut_power(a),
            4 => self.crash_agent(a),
            5 | 6 => (0..N_AGENTS).for_each(|n| {
                if self.agents[n].up.is_none() {
                    self.start_agent(n);
                }
            }),
            19 => self.agents[a].computer.crash_executor(),
            15 => self.sim.stop(self.agents[a].node),
            // Partitions the leader either from the other masters, or from the agents and the framework.
            7 | 8 => {
                if let Some((leader, _)) = self.acting().pop() {
                    let one = self.masters[leader].node;
                    let peers: Vec<_> =
                        self.masters.iter().map(|it| it.node).filter(|it| *it != one).collect();
                    let others: Vec<_> = self.nodes().split_off(N_MASTERS);
                    let from = if self.rng.random_bool(0.5) { peers } else { others };
                    self.sim.network().partition(&[one], &from);
                }
            }
            9 => {
                let nodes = self.nodes();
                let side: Vec<bool> = nodes.iter().map(|_| self.rng.random_bool(0.5)).collect();
                let of = |wanted: bool| -> Vec<SimNode> {
                    nodes
                        .iter()
                        .zip(&side)
                        .filter(|(_, side)| **side == wanted)
                        .map(|(node, _)| *node)
                        .collect()
                };
                self.sim.network().partition(&of(true), &of(false));
            }
            10 => {
                let nodes = self.nodes();
                let (from, to) =
                    (self.rng.random_range(0..nodes.len()), self.rng.random_range(0..nodes.len()));
                self.sim.network().cut(nodes[from], nodes[to]);
            }
            11 | 12 => {
                self.sim.network().heal();
            }
            13 => self.sim.stop(self.masters[m].node),
            14 => {
                if let Some((leader, _)) = self.acting().pop() {
                    self.sim.stop(self.masters[leader].node);
                }
            }
            16 => self.resume_all(),
            17 => {
                let (one, other) = (self.masters[m].node, self.agents[a].node);
                let of = |least: u64, most: u64| Duration::from_millis(least)..Duration::from_millis(most);
                self.sim.network().flap(one, other, of(10, 900), of(50, 2_000));
            }
            18 => {
                let slowest = [2, 20, 400][self.rng.random_range(0..3)];
                let takes = Duration::from_micros(50)..Duration::from_millis(slowest);
                self.sim.blocking_takes(self.masters[m].node, takes);
            }
            _ => {
                let loss = [0.0, 0.02, 0.15][self.rng.random_range(0..3)];
                let slowest = [200, 5_000, 30_000][self.rng.random_range(0..3)];
                let latency = Duration::from_micros(100)..Duration::from_micros(slowest);
                self.sim.network().loss(loss).duplication(loss / 2.0).latency(latency);
            }
        }
    }

    /// Resumes all stopped nodes.
    fn resume_all(&mut self) {
        for node in self.nodes() {
            if self.sim.is_stopped(node) {
                self.sim.resume(node);
            }
        }
    }

    /// Marks an agent as gone, up to half of all agents.
    pub fn mark_gone(&mut self) {
        let Some((leader, _)) = self.acting().pop() else { return };
        let Some(master) = self.master(leader) else { return };
        let a = self.rng.random_range(0..N_AGENTS);
        let n_gone = self.agents.iter().filter(|it| it.gone).count();
        let Some(agent) = self.agents[a].up.clone().filter(|_| n_gone < N_AGENTS / 2) else { return };
        let Some(id) = self.sim.with(&agent, |agent| agent.id().cloned()).flatten() else { return };
        self.agents[a].id = Some(id.clone());
        let marked = id.clone();
        drop(
            self.sim
                .dispatch(&master, move |master, ctx| master.operate(OperatorRequest::MarkGone(marked), ctx)),
        );
        self.mark_gone_requested.push(id);
    }

    pub fn heal(&mut self) {
        let usual = Duration::from_micros(100)..Duration::from_millis(5);
        self.sim.network().heal().loss(0.0).duplication(0.0).latency(usual);
        self.resume_all();
        for n in 0..N_MASTERS {
            let takes = Duration::from_micros(50)..Duration::from_millis(2);
            self.sim.blocking_takes(self.masters[n].node, takes);
        }
        for n in 0..N_MASTERS {
            if self.masters[n].contender.is_none() {
                self.start_master(n);
            }
        }
        for n in 0..N_AGENTS {
            if self.agents[n].up.is_none() {
                self.start_agent(n);
            }
        }
    }
}
