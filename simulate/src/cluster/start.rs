//! Starts the master, agents and frameworks of a scenario.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use clap::Parser;
use libprocess::sim::{Seed, SimNode, Simulation};
use libprocess::{Pid, SpawnError};
use mesos_api::resources::{Quantities, Resources};
use mesos_api::v1::quota::QuotaConfig;
use mesos_api::v1::{AgentInfo, value};
use mesos_driver::{Masters, SchedulerOptions, SchedulerProcess};
use mesos_master::{Flags, Master, OperatorError, OperatorRequest, Storage};
use uuid::Uuid;

use super::Cluster;
use super::agent::Agent;
use super::framework::{self, Framework};
use super::hosts::Hosts;
use crate::scenario::{Scenario, Workload, flag};

/// Network latency within one data center.
const LATENCY: std::ops::Range<Duration> = Duration::from_micros(100)..Duration::from_micros(500);
/// The startup timeout, in virtual time.
const START_TIMEOUT: Duration = Duration::from_secs(600);

/// An error running a scenario.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// The master failed to start, for example because of invalid flags.
    #[error("the master does not start")]
    Master(#[from] mesos_master::StartError),
    /// An actor could not be spawned.
    #[error("a process of the simulation could not be started")]
    Spawn(#[from] SpawnError),
    /// The master did not become ready, or agents did not register.
    #[error("the simulated cluster is not ready after {START_TIMEOUT:?} of virtual time")]
    NotReady,
    /// The master rejected a quota.
    #[error("the quota of role `{role}` is refused")]
    Quota {
        /// The role.
        role: String,
        /// The cause.
        source: OperatorError,
    },
    /// The master rejected the priorities.
    #[error("the priorities are refused")]
    Priorities(#[source] OperatorError),
    /// A framework failed.
    #[error("framework `{name}` terminated: {why}")]
    Framework {
        /// The framework's name.
        name: String,
        /// The cause.
        why: String,
    },
}

/// The agent actors. They share one node, so that the simulated network has few connections to maintain.
pub(super) struct Agents {
    node: SimNode,
    master: Pid<Master>,
    /// Indexed by class, then agent. `None` while an agent is down.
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
        cluster.set_priorities(scenario)?;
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

    /// Kills an agent and its tasks without notifying the master, like a power failure.
    pub(super) fn stop_agent(&mut self, class: usize, nth: u32) {
        if let Some(agent) = self.agents.pids[class][nth as usize].take() {
            self.sim.terminate(agent);
            self.sim.settle();
        }
    }

    fn wait_for_agents(&mut self) -> Result<(), RunError> {
        let end = self.sim.now() + START_TIMEOUT;
        let pids: Vec<_> = self.agents.pids.iter().flatten().flatten().cloned().collect();
        // Most agents register at about the same time, so only the first unregistered agent is polled.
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
            self.operate(request)?.map_err(|source| RunError::Quota { role, source })?;
        }
        Ok(())
    }

    fn set_priorities(&mut self, scenario: &Scenario) -> Result<(), RunError> {
        let frameworks = scenario.frameworks.iter();
        let priorities =
            frameworks.filter_map(|it| Some((it.role().to_owned(), *it.priority.as_ref()?.get_ref())));
        match BTreeMap::from_iter(priorities) {
            priorities if priorities.is_empty() => Ok(()),
            priorities => {
                self.operate(OperatorRequest::UpdatePriorities(priorities))?.map_err(RunError::Priorities)
            }
        }
    }

    fn operate(&mut self, request: OperatorRequest) -> Result<Result<(), OperatorError>, RunError> {
        let asked = self.sim.dispatch(&self.agents.master, |master, ctx| master.operate(request, ctx));
        // The outer future only says that the master has started the operation.
        self.sim.run_for(Duration::from_secs(1));
        let answer = asked.wait(Duration::ZERO).ok().and_then(|answer| answer.wait(Duration::ZERO).ok());
        answer.ok_or(RunError::NotReady)
    }

    fn start_frameworks(&mut self, scenario: &Scenario) -> Result<(), RunError> {
        let node = self.sim.node(([10, 0, 2, 1], 9000).into());
        self.began = self.sim.now();
        for framework in &scenario.frameworks {
            let load = Workload::new(scenario, framework);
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
    let node = sim.node_with_delegate(([10, 0, 0, 1], 5050).into(), mesos_master::PROCESS_ID);
    let id = Uuid::from_u128(scenario.seed.into());
    let prepared = mesos_master::prepare_with(sim.address(node), id, flags(scenario), Storage::Memory)?;
    let contender = sim.spawn(node, mesos_detector::CONTENDER, prepared.contender)?;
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
        // Without faults, pings would dominate the message count and detect nothing.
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
    // The flags were validated with the scenario.
    Flags { has_lists: false, ..Flags::try_parse_from(args).unwrap_or_default() }
}

/// The total resources of all agents.
fn total(scenario: &Scenario) -> Quantities {
    let mut total = Quantities::new();
    for class in &scenario.agents {
        for (name, amount) in class.resources.scalar_quantities().iter() {
            let all = amount.thousandths().saturating_mul((*class.count.get_ref()).into());
            total.increase(name, mesos_api::resources::Scalar::from_thousandths(all));
        }
    }
    total
}

fn amounts(resources: Option<&Resources>) -> BTreeMap<String, value::Scalar> {
    let quantities = resources.map(Resources::scalar_quantities).unwrap_or_default();
    let amount = |(name, amount): (&mesos_api::resources::Name, mesos_api::resources::Scalar)| {
        (name.as_str().to_owned(), value::Scalar { value: amount.to_f64() })
    };
    quantities.iter().map(amount).collect()
}
