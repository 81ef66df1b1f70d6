//! A launcher without Mesos, for one process and for simulations. As on a cluster, it starts a node for each instance.
//!
//! It starts and kills hosts directly, because Mesos retries those messages until they arrive. Only its pings, and the traffic
//! between proxies and hosts, cross the simulated network.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use libprocess::sim::{SimMachine, SimNode, Simulation};
use libprocess::{Address, Context, Future, Message, NodeRef, Pid, Process, Upid};
use mesos_api::resources::Resources;
use mesos_api::v1::Offer;
use mesos_driver::OfferRemainder;
use serde::{Deserialize, Serialize};

use crate::error::SpawnError;
use crate::host::Host;
use crate::key::SharedKey;
use crate::launcher::{InstanceEvent, LaunchRequest, Launcher, Placement};
use crate::spec::{Fields, TaskSpec};
use crate::types::ActorTypes;

/// The defaults of the master's `--agent_ping_timeout` and `--max_agent_ping_timeouts`.
const PING_TIMEOUT: Duration = Duration::from_secs(15);
const MAX_PING_TIMEOUTS: u32 = 5;
pub(crate) const LOOPBACK: &str = "127.0.0.1:0";
/// No actor can have these IDs.
const SCHEDULER_ID: &str = "(scheduler)";
const AGENT_ID: &str = "(agent)";

/// The agents of a [simulated cluster](crate::Cluster::simulated).
///
/// Crash, stop and partition their nodes through the simulation, which affects their actors too. As on a real cluster, the actors of an agent that has been silent
/// for 75 s are restarted elsewhere. Masters, offers and containers are not simulated.
#[derive(Clone, Debug)]
pub struct SimulatedAgents(Pid<EmulatedScheduler>);

pub(crate) fn start(node: &NodeRef, types: ActorTypes) -> Result<SimulatedAgents, libprocess::SpawnError> {
    let scheduler = EmulatedScheduler { types, agents: BTreeMap::new(), pending: Vec::new() };
    node.spawn(SCHEDULER_ID, scheduler).map(SimulatedAgents)
}

impl SimulatedAgents {
    /// Makes `node` an agent with `resources`, such as `cpus:4;mem:1024`. Call it again after the node has restarted.
    ///
    /// # Errors
    ///
    /// Fails if the resources are invalid, or if the node is down or already is an agent.
    pub fn add(&self, sim: &Simulation, node: SimNode, resources: &str) -> Result<(), SpawnError> {
        self.add_with_attributes(sim, node, resources, "")
    }

    /// Like [`add`](Self::add), with attributes for constraints, such as `rack:r1;disk:ssd`. The hostname is the node's IP address.
    ///
    /// # Errors
    ///
    /// Fails in the same cases as `add`, or if the attributes are invalid.
    pub fn add_with_attributes(
        &self,
        sim: &Simulation,
        node: SimNode,
        resources: &str,
        attributes: &str,
    ) -> Result<(), SpawnError> {
        let (total, attributes) =
            (Resources::parse(resources, "*")?, mesos_api::attributes::parse(attributes)?);
        let token = Arc::new(());
        let is_up = Arc::downgrade(&token);
        let reference = sim.reference(node).ok_or(libprocess::SpawnError::ShuttingDown)?;
        reference.spawn(AGENT_ID, Responder { _token: token })?;
        let offer = Offer { hostname: reference.address().ip().to_string(), attributes, ..Offer::default() };
        self.insert(
            reference.address(),
            Machine::Simulated { machine: sim.machine(node), total, offer, is_up },
        );
        Ok(())
    }

    pub(crate) fn add_this_process(&self, key: SharedKey) {
        self.insert(self.0.upid().address(), Machine::ThisProcess(key));
    }

    fn insert(&self, address: Address, machine: Machine) {
        let agent = Agent { machine, n_ping_timeouts: 0, hosts: BTreeMap::new(), killed: Vec::new() };
        self.0.call(move |scheduler, _| {
            if let Some(mut crashed) = scheduler.agents.insert(address, agent) {
                crashed.lose_hosts();
            }
            scheduler.place();
        });
    }
}

impl Launcher for SimulatedAgents {
    fn check(&self, spec: &TaskSpec) -> Result<(), SpawnError> {
        match spec.environment.iter().find(|(name, value)| std::env::var(name).ok().as_ref() != Some(value)) {
            Some((name, _)) => Err(SpawnError::SharedEnvironment(name.clone())),
            None => Ok(()),
        }
    }

    fn launch(&self, request: LaunchRequest) {
        self.0.call(|scheduler, _| {
            scheduler.pending.push(request);
            scheduler.place();
        });
    }

    fn kill(&self, task_id: String) {
        self.0.call(move |scheduler, _| {
            scheduler.pending.retain(|request| request.task_id != task_id);
            for agent in scheduler.agents.values_mut() {
                agent.killed.extend(agent.hosts.remove(&task_id).map(|running| running.host));
            }
            scheduler.place();
        });
    }

    fn shutdown(&self) -> Future<()> {
        self.0.call(|_, ctx| ctx.terminate_self());
        self.0.exited()
    }
}

#[derive(Serialize, Deserialize, Message)]
#[message(reply = ())]
struct Ping;

/// Answers pings. A crash of its node drops its token.
struct Responder {
    _token: Arc<()>,
}

impl Process for Responder {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.install_ask(|_, Ping, _| ());
    }
}

#[allow(clippy::large_enum_variant, reason = "there is one for each agent")]
enum Machine {
    ThisProcess(SharedKey),
    Simulated {
        machine: SimMachine,
        total: Resources,
        /// Has only the fields that constraints read.
        offer: Offer,
        is_up: Weak<()>,
    },
}

struct Running {
    host: Pid<Host>,
    request: LaunchRequest,
    fields: Fields,
}

struct Agent {
    machine: Machine,
    n_ping_timeouts: u32,
    hosts: BTreeMap<String, Running>,
    /// The hosts to terminate once the agent is reachable.
    killed: Vec<Pid<Host>>,
}

impl Agent {
    fn is_reachable(&self) -> bool {
        let is_down = matches!(&self.machine, Machine::Simulated { is_up, .. } if is_up.strong_count() == 0);
        !is_down && self.n_ping_timeouts < MAX_PING_TIMEOUTS
    }

    fn fits<'a>(&self, spec: &TaskSpec, all: impl Iterator<Item = &'a Running> + Clone) -> bool {
        let Machine::Simulated { total, offer, .. } = &self.machine else { return true };
        let mut free = OfferRemainder::from(total.clone());
        let mut specs = self.hosts.values().map(|running| &running.request.spec).chain([spec]);
        specs.all(|spec| free.take(&spec.resources).is_some())
            && spec.allows(offer, all.map(|running| (&running.request.spec, &running.fields)))
    }

    fn start(
        &mut self,
        types: ActorTypes,
        request: LaunchRequest,
    ) -> Result<Upid, Box<dyn std::error::Error>> {
        let (node, fields) = match &self.machine {
            Machine::ThisProcess(key) => (key.node().listen(LOOPBACK).start()?.reference(), Fields::new()),
            Machine::Simulated { machine, offer, .. } => {
                (machine.start_node().ok_or("the machine has no free port")?, request.spec.fields(offer))
            }
        };
        let (host, exited) = Host::spawn(node, &request.task_id, types, request.proxy.clone())?;
        let (upid, events) = (host.upid().clone(), request.events.clone());
        exited.on_complete(move |exited| {
            if let Ok(Some(ending)) = exited {
                events.call(InstanceEvent::Exited(ending));
            }
        });
        self.hosts.insert(request.task_id.clone(), Running { host, request, fields });
        Ok(upid)
    }

    fn lose_hosts(&mut self) {
        for Running { host, request, .. } in std::mem::take(&mut self.hosts).into_values() {
            request.events.call(InstanceEvent::Lost("its agent is unreachable".to_owned()));
            self.killed.push(host);
        }
    }
}

struct EmulatedScheduler {
    types: ActorTypes,
    agents: BTreeMap<Address, Agent>,
    pending: Vec<LaunchRequest>,
}

impl Process for EmulatedScheduler {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        self.ping(ctx);
    }
}

impl EmulatedScheduler {
    fn ping(&mut self, ctx: &mut Context<Self>) {
        let own = ctx.address();
        for &address in self.agents.keys().filter(|address| **address != own) {
            let reply = ctx.ask(Upid::new(AGENT_ID, address), Ping, PING_TIMEOUT);
            // A continuation would make a shutdown wait for a silent agent.
            let answered = ctx.defer(move |scheduler, reply: Result<(), _>, _| {
                let Some(agent) = scheduler.agents.get_mut(&address) else { return };
                agent.n_ping_timeouts = if reply.is_ok() { 0 } else { agent.n_ping_timeouts + 1 };
                if agent.n_ping_timeouts == MAX_PING_TIMEOUTS {
                    agent.lose_hosts();
                }
                scheduler.place();
            });
            reply.on_complete(move |reply| _ = answered.call(reply));
        }
        ctx.delay(PING_TIMEOUT, Self::ping);
    }

    /// Terminates killed hosts, and starts each pending host on the least loaded agent that fits it.
    fn place(&mut self) {
        for agent in self.agents.values_mut().filter(|agent| agent.is_reachable()) {
            agent.killed.drain(..).for_each(|host| host.call(|_, ctx| ctx.terminate_self()));
        }
        for request in std::mem::take(&mut self.pending) {
            let running = self.agents.values().flat_map(|agent| agent.hosts.values());
            let usable = self
                .agents
                .iter()
                .filter(|(_, it)| it.is_reachable() && it.fits(&request.spec, running.clone()));
            let best = usable.min_by_key(|(address, agent)| {
                (request.avoided.contains(&address.to_string()), agent.hosts.len())
            });
            let best = best.map(|(address, _)| *address);
            let Some((address, agent)) =
                best.and_then(|address| Some((address, self.agents.get_mut(&address)?)))
            else {
                self.pending.push(request);
                continue;
            };
            let placement = Placement {
                task_id: request.task_id.clone(),
                agent_id: address.to_string(),
                hostname: address.ip().to_string(),
            };
            request.events.clone().call(match agent.start(self.types.clone(), request) {
                Ok(host) => InstanceEvent::HostStarted(host, placement),
                Err(error) => InstanceEvent::Crashed(placement, mesos_api::error::with_causes(&*error)),
            });
        }
    }
}
