//! The `mesos` command with more parts: hooks, processes beside masters and agents, and others that decide in place of those of Mesos.

use std::sync::Arc;

use agent::{Estimator, Isolator, MakeEstimator};
use allocator::{Fairness, Measure};
use anyhow::Context;
use api::hooks::{Hook, Hooks};
use api::parts::Parts;
use auth::extend::{Authenticator, Authorizer};
use auth::flags::HttpFlags;
use libprocess::{Node, Process};

/// The `mesos` command, to which a program adds parts of its own. See the [guide](crate).
#[derive(Clone, Default)]
pub struct Mesos {
    hooks: Hooks,
    authenticators: Parts<dyn Authenticator>,
    authorizers: Parts<dyn Authorizer>,
    measure: Option<Measure>,
    isolators: Parts<dyn Isolator>,
    estimators: Parts<MakeEstimator>,
    beside_masters: Vec<Beside<master::Handle>>,
    beside_agents: Vec<Beside<agent::Handle>>,
}

/// Starts a process on the node of a daemon.
type Beside<Daemon> = Arc<dyn Fn(&Node, &Daemon) -> anyhow::Result<()> + Send + Sync>;

fn beside<Daemon: 'static, P: Process>(
    id: String,
    process: impl Fn(&Daemon) -> P + Send + Sync + 'static,
) -> Beside<Daemon> {
    Arc::new(move |node, daemon| {
        let started = node.spawn(id.clone(), process(daemon));
        started.map(drop).with_context(|| format!("the program could not add the process `{id}`"))
    })
}

impl Mesos {
    /// The command as it is.
    pub fn new() -> Mesos {
        Mesos::default()
    }

    /// Adds code that masters and agents call at fixed points.
    pub fn hook(mut self, hook: impl Hook) -> Mesos {
        self.hooks.add(hook);
        self
    }

    /// Adds a way for masters and agents to know HTTP clients. It is tried before the accounts and tokens of Mesos.
    pub fn authenticator(mut self, authenticator: impl Authenticator) -> Mesos {
        self.authenticators.add(Arc::new(authenticator));
        self
    }

    /// Adds code that decides what clients and frameworks may do, before the access control lists.
    pub fn authorizer(mut self, authorizer: impl Authorizer) -> Mesos {
        self.authorizers.add(Arc::new(authorizer));
        self
    }

    /// Measures the shares of roles and frameworks in another way than DRF. The one with the smallest share gets the next offer.
    pub fn fairness(mut self, fairness: impl Fairness) -> Mesos {
        self.measure = Some(Measure(Arc::new(fairness)));
        self
    }

    /// Adds an isolator to those of `--isolation`, for all containers but those of a Docker engine.
    pub fn isolator(mut self, isolator: impl Isolator) -> Mesos {
        self.isolators.add(Arc::new(isolator));
        self
    }

    /// Says which resources agents offer a second time, in place of `--resource_estimator`.
    pub fn estimator<E: Estimator + 'static>(
        mut self,
        make: impl Fn() -> E + Send + Sync + 'static,
    ) -> Mesos {
        self.estimators.add(Arc::new(move || Box::new(make()) as Box<dyn Estimator>));
        self
    }

    /// Runs a process beside each master, with this id. Its HTTP routes are below `/<id>`.
    pub fn beside_master<P: Process>(
        mut self,
        id: impl Into<String>,
        process: impl Fn(&master::Handle) -> P + Send + Sync + 'static,
    ) -> Mesos {
        self.beside_masters.push(beside(id.into(), process));
        self
    }

    /// Runs a process beside each agent, with this id. Its HTTP routes are below `/<id>`.
    pub fn beside_agent<P: Process>(
        mut self,
        id: impl Into<String>,
        process: impl Fn(&agent::Handle) -> P + Send + Sync + 'static,
    ) -> Mesos {
        self.beside_agents.push(beside(id.into(), process));
        self
    }

    fn add_security(&self, flags: &mut HttpFlags) {
        flags.own_authenticators = self.authenticators.clone();
        flags.own_authorizers = self.authorizers.clone();
    }

    pub(crate) fn start_master(
        &self,
        node: &Node,
        mut flags: master::Flags,
    ) -> anyhow::Result<master::Handle> {
        flags.hooks = self.hooks.clone();
        flags.measure = self.measure.clone();
        self.add_security(&mut flags.security.http);
        let master = master::start(node, flags)?;
        self.beside_masters.iter().try_for_each(|start| start(node, &master))?;
        Ok(master)
    }

    pub(crate) fn start_agent(&self, node: &Node, mut flags: agent::Flags) -> anyhow::Result<agent::Handle> {
        flags.hooks = self.hooks.clone();
        flags.own_isolators = self.isolators.clone();
        flags.own_estimators = self.estimators.clone();
        self.add_security(&mut flags.security.http);
        let agent = agent::start(node, flags)?;
        self.beside_agents.iter().try_for_each(|start| start(node, &agent))?;
        Ok(agent)
    }
}
