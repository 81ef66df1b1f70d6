//! A launcher without Mesos, for one process and for simulations. Its agents are nodes of this program.
//!
//! It starts and kills hosts directly, because Mesos retries those messages until they arrive. Only its pings, and the traffic
//! between proxies and hosts, cross the simulated network.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use libprocess::sim::{SimNode, Simulation};
use libprocess::{Address, Context, Future, GroupSync, Message, NodeRef, Pid, Process, Promise, Upid};
use mesos_api::resources::Resources;
use mesos_driver::OfferRemainder;
use serde::{Deserialize, Serialize};

use crate::error::SpawnError;
use crate::host::Host;
use crate::launcher::{InstanceEvent, LaunchRequest, Launcher, Placement};
use crate::types::ActorTypes;

/// The defaults of the master's `--agent_ping_timeout` and `--max_agent_ping_timeouts`.
const PING_TIMEOUT: Duration = Duration::from_secs(15);
const MAX_PING_TIMEOUTS: u32 = 5;
const REPORT_LATENCY: Duration = Duration::from_millis(100);
/// No actor can have these IDs.
const SCHEDULER_ID: &str = "(scheduler)";
const AGENT_ID: &str = "(agent)";

/// The agents of a [simulated cluster](crate::Cluster::simulated).
///
/// Crash, stop and partition their nodes through the simulation. As on a real cluster, the actors of an agent that has been silent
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
    /// Fails if the resources are invalid, or if the node is down, is the program's node, or already is an agent.
    pub fn add(&self, sim: &Simulation, node: SimNode, resources: &str) -> Result<(), SpawnError> {
        let resources = Resources::parse(resources, "*")?;
        let node = sim.reference(node).ok_or(libprocess::SpawnError::ShuttingDown)?;
        node.spawn(GroupSync::ID, GroupSync::leaf(self.0.upid().address()))?;
        Ok(self.add_node(node, Some(resources))?)
    }

    pub(crate) fn add_node(
        &self,
        node: NodeRef,
        total: Option<Resources>,
    ) -> Result<(), libprocess::SpawnError> {
        let token = Arc::new(());
        let is_up = Arc::downgrade(&token);
        node.spawn(AGENT_ID, Responder { _token: token })?;
        let agent =
            Agent { node, total, is_up, n_ping_timeouts: 0, hosts: BTreeMap::new(), killed: Vec::new() };
        self.0.call(|scheduler, ctx| {
            if let Some(mut crashed) = scheduler.agents.insert(agent.node.address(), agent) {
                crashed.lose_hosts();
            }
            scheduler.place(ctx);
        });
        Ok(())
    }
}

impl Launcher for SimulatedAgents {
    fn launch(&self, request: LaunchRequest) {
        self.0.call(|scheduler, ctx| {
            scheduler.pending.push(request);
            scheduler.place(ctx);
        });
    }

    fn kill(&self, task_id: String) {
        self.0.call(move |scheduler, ctx| {
            scheduler.pending.retain(|request| request.task_id != task_id);
            for agent in scheduler.agents.values_mut() {
                agent.killed.extend(agent.hosts.remove(&task_id).map(|(host, _)| host));
            }
            scheduler.place(ctx);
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

struct Agent {
    node: NodeRef,
    /// `None` is unlimited.
    total: Option<Resources>,
    is_up: Weak<()>,
    n_ping_timeouts: u32,
    hosts: BTreeMap<String, (Pid<Host>, LaunchRequest)>,
    /// The hosts to terminate once the agent is reachable.
    killed: Vec<Pid<Host>>,
}

impl Agent {
    fn is_reachable(&self) -> bool {
        self.is_up.strong_count() > 0 && self.n_ping_timeouts < MAX_PING_TIMEOUTS
    }

    fn has_room_for(&self, request: &LaunchRequest) -> bool {
        let mut requests = self.hosts.values().map(|(_, running)| running).chain([request]);
        let free = self.total.clone().map(OfferRemainder::from);
        free.is_none_or(|mut free| requests.all(|request| free.take(&request.resources).is_some()))
    }

    fn lose_hosts(&mut self) {
        for (host, request) in std::mem::take(&mut self.hosts).into_values() {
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
            ctx.then(reply, move |scheduler, reply, ctx| {
                let Some(agent) = scheduler.agents.get_mut(&address) else { return };
                agent.n_ping_timeouts = if reply.is_ok() { 0 } else { agent.n_ping_timeouts + 1 };
                if agent.n_ping_timeouts == MAX_PING_TIMEOUTS {
                    agent.lose_hosts();
                }
                scheduler.place(ctx);
            });
        }
        ctx.delay(PING_TIMEOUT, Self::ping);
    }

    /// Terminates killed hosts, and starts each pending host on the least loaded agent that has room.
    fn place(&mut self, ctx: &mut Context<Self>) {
        for agent in self.agents.values_mut().filter(|agent| agent.is_reachable()) {
            agent.killed.drain(..).for_each(|host| host.call(|_, ctx| ctx.terminate_self()));
        }
        for request in std::mem::take(&mut self.pending) {
            let usable = self
                .agents
                .iter_mut()
                .filter(|(_, agent)| agent.is_reachable() && agent.has_room_for(&request));
            let best = usable.min_by_key(|(address, agent)| {
                (request.avoided.contains(&address.to_string()), agent.hosts.len())
            });
            let Some((address, agent)) = best else {
                self.pending.push(request);
                continue;
            };
            let (task_id, events) = (request.task_id.clone(), request.events.clone());
            let placement = Placement {
                task_id: task_id.clone(),
                agent_id: address.to_string(),
                hostname: address.ip().to_string(),
            };
            let (exit, exited) = Promise::new();
            match agent
                .node
                .spawn(task_id.as_str(), Host::new(self.types.clone(), request.proxy.clone(), exit))
            {
                Ok(host) => {
                    events.call(InstanceEvent::HostStarted(host.upid().clone(), placement));
                    agent.hosts.insert(task_id, (host, request));
                }
                Err(error) => _ = events.call(InstanceEvent::Crashed(placement, error.to_string())),
            }
            // Like a status update, the report must not overtake the actor's last replies.
            let latency = if *address == ctx.address() { Duration::ZERO } else { REPORT_LATENCY };
            ctx.then(exited, move |_, exited, ctx| {
                if let Ok(reason) = exited {
                    ctx.delay(latency, move |_, _| _ = events.call(InstanceEvent::Exited(reason)));
                }
            });
        }
    }
}
