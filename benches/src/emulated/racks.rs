//! Emulated agents, grouped into racks. The agents of a rack share one connection per master, because of the
//! file descriptor limit.

use std::net::SocketAddr;
use std::time::Duration;

use libprocess::{Context, Id, Node, Pid, Process, Runtime};
use mesos_api::v1::AgentInfo;
use mesos_detector::{Follower, Leader, Masters};
use mesos_simulate::EmulatedAgent;
use mesos_testkit::Cluster;
use rand::RngExt as _;

use crate::host::eventually;
use crate::launch::resources;
use crate::{Result, TIMEOUT, masters};

const RACKS_MAX: usize = 1_000;

/// All emulated agents. They share one thread.
pub struct Racks {
    racks: Vec<(Node, Pid<Rack>)>,
    n_agents: usize,
}

impl Racks {
    /// Starts `n_agents` agents with the resources `each`, and waits until they are registered.
    pub fn start(cluster: &Cluster, n_agents: usize, each: &str) -> Result<Racks> {
        let addresses = vec![SocketAddr::from(([127, 0, 0, 1], 0)); n_agents.min(RACKS_MAX)];
        let racks = Racks::spawn(&addresses, &masters::list(cluster), n_agents, each)?;
        racks.wait_for_all(cluster)?;
        Ok(racks)
    }

    /// Like `start`, with a rack at each of `addresses`, and without waiting.
    pub fn spawn(addresses: &[SocketAddr], masters: &Masters, n_agents: usize, each: &str) -> Result<Racks> {
        let runtime = Runtime::new(1)?;
        let mut racks = Racks { racks: Vec::new(), n_agents };
        for (n, address) in addresses.iter().enumerate() {
            let info =
                |n| AgentInfo { hostname: format!("a{n}"), resources: resources(each), ..Default::default() };
            let infos = (n..n_agents).step_by(addresses.len()).map(info).collect();
            let node = Node::builder().listen(address.to_string()).runtime(runtime.clone()).start()?;
            let rack = node.spawn(
                "rack",
                Rack { follower: Follower::new(masters.clone()), infos, agents: Vec::new() },
            )?;
            racks.racks.push((node, rack));
        }
        Ok(racks)
    }

    /// Waits until all agents are registered with the leader.
    pub fn wait_for_all(&self, cluster: &Cluster) -> Result<()> {
        let is_complete = || masters::metric(cluster, "master/slaves_active") == Some(self.n_agents as f64);
        Ok(eventually("all agents are registered", is_complete)?)
    }

    /// Replaces the agents of the `nth` rack with the same number of new agents.
    pub fn replace(&self, nth: usize) {
        self.racks[nth % self.racks.len()].1.call(Rack::fill);
    }

    /// Shuts down all agents.
    pub fn stop(self) {
        let ended: Vec<_> = self.racks.iter().map(|(node, _)| node.shutdown()).collect();
        ended.into_iter().for_each(|ended| _ = ended.wait(TIMEOUT));
    }
}

/// Detects the leading master on behalf of the agents on its node.
struct Rack {
    follower: Follower,
    infos: Vec<AgentInfo>,
    agents: Vec<Pid<EmulatedAgent>>,
}

impl Process for Rack {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        self.fill(ctx);
        if let Err(error) = self.follower.start(ctx, Self::leader_is) {
            eprintln!("cannot start a rack's master detector: {error}");
        }
    }
}

impl Rack {
    fn fill(&mut self, ctx: &mut Context<Self>) {
        for agent in self.agents.drain(..) {
            agent.call(EmulatedAgent::leave);
        }
        let master = self.follower.leader().map(|leader| leader.pid.clone());
        for info in &self.infos {
            self.agents
                .extend(ctx.spawn(Id::prefix("slave"), EmulatedAgent::new(master.clone(), info.clone())));
        }
    }

    fn leader_is(&mut self, leader: Option<Leader>, spread: Duration, ctx: &mut Context<Self>) {
        self.follower.set_leader(leader.clone());
        for agent in &self.agents {
            let (master, after) =
                (leader.as_ref().map(|it| it.pid.clone()), spread.mul_f64(ctx.rng().random()));
            agent.call(move |agent, ctx| agent.follow(master, after, ctx));
        }
    }
}
