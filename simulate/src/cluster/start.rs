//! Starts the master, agents and frameworks of a scenario.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use api::resources::{Quantities, Resources};
use api::v1::quota::QuotaConfig;
use api::v1::{AgentInfo, value};
use clap::Parser;
use frameworks::driver::{Masters, SchedulerOptions, SchedulerProcess};
use libprocess::sim::{Seed, SimNode, Simulation};
use libprocess::{Pid, SpawnError};
use master::{Flags, Master, OperatorError, OperatorRequest, Storage};
use uuid::Uuid;

use super::Cluster;
use super::agent::Agent;
use super::framework::{self, Framework};
use super::hosts::Hosts;
use crate::scenario::{Load, Scenario, flag};

/// Within one data centre.
const LATENCY: std::ops::Range<Duration> = Duration::from_micros(100)..Duration::from_micros(500);
/// How much virtual time the start may take.
const START_TIMEOUT: Duration = Duration::from_secs(600);

/// A scenario could not be run.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// The master refuses its flags.
    #[error("the master does not start")]
    Master(#[from] master::StartError),
    /// A process could not be started.
    #[error("a process of the simulation could not be started")]
    Spawn(#[from] SpawnError),
    /// The master did not get ready, or agents did not register.
    #[error("the simulated cluster is not ready after {START_TIMEOUT:?} of virtual time")]
    NotReady,
    /// The master refuses a quota.
    #[error("the quota of role `{role}` is refused")]
    Quota {
        /// The role.
        role: String,
        /// Why.
        source: OperatorError,
    },
    /// A framework could not go on.
    #[error("framework `{name}` ended: {why}")]
    Framework {
        /// Its name.
        name: String,
        /// Why.
        why: String,
    },
}

/// The processes of the agents. They share a node, so that the simulated network has few connections to keep up.
pub(super) struct Agents {
    node: SimNode,
    master: Pid<Master>,
    /// By class. `None` while one is down.
    pids: Vec<Vec<Option<Pid<Agent>>>>,
    infos: Vec<AgentInfo>,
}

impl Cluster {
    pub(super) fn start(scenario: &Scenario) -> Result<Cluster, RunError> {
        let mut sim = Simulation::new(Seed(scenario.seed));
        sim.log_nothing();
        sim.network().latency(LATENCY).move_values();
        let master = start_master(&mut sim, scenario)?;
        let hosts = Arc::new(Hosts::new(scenario));
        let info = |class: &crate::scenario::Agents| AgentInfo {
            resources: class.resources.to_messages(),
            ..AgentInfo::default()
        };
        let agents = Agents {
            node: sim.node(([10, 0, 1, 1], 5051).into()),
            master: master.clone(),
            pids: scenario.agents.iter().map(|class| vec![None; *class.count.get_ref() as usize]).collect(),
            infos: scenario.agents.iter().map(info).collect(),
        };
        let began = sim.now();
        let (total, frameworks) = (total(scenario), Vec::new());
        let mut cluster = Cluster { sim, hosts, agents, frameworks, total, n_tasks: 0, began };
        for (class, agents) in scenario.agents.iter().enumerate() {
            (0..*agents.count.get_ref()).try_for_each(|nth| cluster.start_agent(class, nth))?;
        }
        cluster.wait_for_agents()?;
        cluster.set_quotas(scenario)?;
        cluster.start_frameworks(scenario)?;
        Ok(cluster)
    }

    pub(super) fn start_agent(&mut self, class: usize, nth: u32) -> Result<(), RunError> {
        let Agents { node, master, pids, infos } = &mut self.agents;
        let hostname = self.hosts.name(class, nth);
        let id = format!("slave-{hostname}");
        let info = AgentInfo { hostname, ..infos[class].clone() };
        let agent = self.sim.spawn(*node, id, Agent::new(Some(master.upid().clone()), info))?;
        pids[class][nth as usize] = Some(agent);
        Ok(())
    }

    /// Ends an agent and its tasks without a word, as a power cut does.
    pub(super) fn stop_agent(&mut self, class: usize, nth: u32) {
        if let Some(agent) = self.agents.pids[class][nth as usize].take() {
            self.sim.terminate(agent);
            self.sim.settle();
        }
    }

    fn wait_for_agents(&mut self) -> Result<(), RunError> {
        let end = self.sim.now() + START_TIMEOUT;
        let pids: Vec<_> = self.agents.pids.iter().flatten().flatten().cloned().collect();
        // Most register at the same time, so only the last one that is missing has to be asked again.
        for pid in pids {
            while !self.sim.with(&pid, |agent| agent.is_registered()).unwrap_or(false) {
                if self.sim.now() >= end {
                    return Err(RunError::NotReady);
                }
                self.sim.run_for(Duration::from_millis(100));
            }
        }
        Ok(())
    }

    fn set_quotas(&mut self, scenario: &Scenario) -> Result<(), RunError> {
        for framework in &scenario.frameworks {
            if framework.guarantee.is_none() && framework.limit.is_none() {
                continue;
            }
            let role = framework.role().to_owned();
            let config = QuotaConfig {
                role: role.clone(),
                guarantees: amounts(framework.guarantee.as_ref()),
                limits: amounts(framework.limit.as_ref()),
            };
            let request = OperatorRequest::UpdateQuota { configs: vec![config], force: true };
            let asked = self.sim.dispatch(&self.agents.master, |master, ctx| master.operate(request, ctx));
            // The first answer is that the master has started on it.
            self.sim.run_for(Duration::from_secs(1));
            let answer = asked.wait(Duration::ZERO).ok().and_then(|answer| answer.wait(Duration::ZERO).ok());
            answer.ok_or(RunError::NotReady)?.map_err(|source| RunError::Quota { role, source })?;
        }
        Ok(())
    }

    fn start_frameworks(&mut self, scenario: &Scenario) -> Result<(), RunError> {
        let node = self.sim.node(([10, 0, 2, 1], 9000).into());
        self.began = self.sim.now();
        for framework in &scenario.frameworks {
            let load = Load::new(scenario, framework);
            self.n_tasks += load.n_tasks();
            let scheduler = Framework::new(framework, load, self.hosts.clone(), self.began);
            let master = Masters::from(self.agents.master.upid().clone());
            let options = SchedulerOptions::default();
            let (process, _) = SchedulerProcess::new(scheduler, framework::info(framework), master, options);
            let id = format!("scheduler-{}", self.frameworks.len());
            self.frameworks.push(self.sim.spawn(node, id, process)?);
        }
        Ok(())
    }
}

fn start_master(sim: &mut Simulation, scenario: &Scenario) -> Result<Pid<Master>, RunError> {
    let node = sim.node_with_delegate(([10, 0, 0, 1], 5050).into(), master::PROCESS_ID);
    let id = Uuid::from_u128(scenario.seed.into());
    let prepared = master::prepare_with(sim.address(node), id, flags(scenario), Storage::Memory)?;
    let contender = sim.spawn(node, detector::CONTENDER, prepared.contender)?;
    let leads = |sim: &mut Simulation| {
        let master = sim.with(&contender, |contender| contender.master()).flatten()?;
        let now = sim.now();
        let acts = sim.with(&master, |master| master.acts_as(now).is_some()).unwrap_or(false);
        acts.then_some(master)
    };
    sim.run_until(START_TIMEOUT, |sim| leads(sim).is_some()).map_err(|_| RunError::NotReady)?;
    leads(sim).ok_or(RunError::NotReady)
}

fn flags(scenario: &Scenario) -> Flags {
    let mut args = vec!["master".to_owned(), "--registry=in_memory".to_owned()];
    if scenario.faults.is_empty() {
        // Pings would be most of the messages, and find nothing.
        args.push("--agent_ping_timeout=15mins".to_owned());
    }
    args.extend(scenario.master.iter().map(|(name, value)| flag(name, value.get_ref())));
    let weight = |framework: &crate::scenario::Framework| {
        framework.weight.as_ref().map(|weight| (framework.role().to_owned(), *weight.get_ref()))
    };
    // Frameworks of one role have the same weight.
    let weights: BTreeMap<_, _> = scenario.frameworks.iter().filter_map(weight).collect();
    let weights: Vec<_> = weights.into_iter().map(|(role, weight)| format!("{role}={weight}")).collect();
    if !weights.is_empty() {
        args.push(format!("--weights={}", weights.join(",")));
    }
    // The scenario was checked.
    Flags { has_lists: false, ..Flags::try_parse_from(args).unwrap_or_default() }
}

/// What all agents have together.
fn total(scenario: &Scenario) -> Quantities {
    let mut total = Quantities::new();
    for class in &scenario.agents {
        for (name, amount) in class.resources.scalar_quantities().iter() {
            let all = amount.thousandths().saturating_mul((*class.count.get_ref()).into());
            total.increase(name, api::resources::Scalar::from_thousandths(all));
        }
    }
    total
}

fn amounts(resources: Option<&Resources>) -> BTreeMap<String, value::Scalar> {
    let quantities = resources.map(Resources::scalar_quantities).unwrap_or_default();
    let amount = |(name, amount): (&api::resources::Name, api::resources::Scalar)| {
        (name.as_str().to_owned(), value::Scalar { value: amount.to_f64() })
    };
    quantities.iter().map(amount).collect()
}
