//! Builder for a custom `mesos` binary with hooks, extra actors and pluggable policies.

use std::path::Path;
use std::sync::Arc;

use anyhow::Context;
use libprocess::{Node, Process, RestartPolicy};
use mesos_agent::{Estimator, Isolator, MakeEstimator};
use mesos_allocator::{Fairness, Measure};
use mesos_api::hooks::{Hook, Hooks};
use mesos_api::parts::Extensions;
use mesos_auth::extend::{Authenticator, Authorizer};
use mesos_auth::flags::HttpFlags;

use crate::output_file::write_durably;

/// The file that marks the work directory of a daemon with a custom authorizer.
const AUTHORIZER_MARKER: &str = "custom-authorizer";

/// The `mesos` command, extensible with custom components. See the [guide](crate).
#[derive(Clone, Default)]
pub struct Mesos {
    hooks: Hooks,
    authenticators: Extensions<dyn Authenticator>,
    authorizers: Extensions<dyn Authorizer>,
    measure: Option<Measure>,
    isolators: Extensions<dyn Isolator>,
    estimators: Extensions<MakeEstimator>,
    beside_masters: Vec<SpawnActor<mesos_master::Handle>>,
    beside_agents: Vec<SpawnActor<mesos_agent::Handle>>,
}

/// Spawns an actor on a daemon's node.
type SpawnActor<Daemon> = Arc<dyn Fn(&Node, &Daemon) -> anyhow::Result<()> + Send + Sync>;

fn beside<Daemon: Clone + Send + 'static, P: Process>(
    id: String,
    process: impl Fn(&Daemon) -> P + Send + Sync + 'static,
) -> SpawnActor<Daemon> {
    let process = Arc::new(process);
    Arc::new(move |node, daemon| {
        // Without a limit, because any client may be able to make a route panic.
        let policy = RestartPolicy { max_restarts: usize::MAX, ..RestartPolicy::default() };
        let (process, daemon) = (process.clone(), daemon.clone());
        // A handler that blocks must not stall the daemon's own actors.
        let started = node
            .supervise_dedicated(&format!("extension-{id}"), id.clone(), policy, move || process(&daemon));
        started.map(drop).with_context(|| format!("could not spawn the extension process `{id}`"))
    })
}

impl Mesos {
    /// Creates the command without extensions.
    pub fn new() -> Mesos {
        Mesos::default()
    }

    /// Adds a hook that masters and agents call at fixed points.
    pub fn hook(mut self, hook: impl Hook) -> Mesos {
        self.hooks.add(hook);
        self
    }

    /// Adds an HTTP authenticator to masters and agents. It runs before the built-in credential and token
    /// checks.
    pub fn authenticator(mut self, authenticator: impl Authenticator) -> Mesos {
        self.authenticators.add(Arc::new(authenticator));
        self
    }

    /// Adds an authorizer for clients and frameworks. It is consulted before the ACLs.
    pub fn authorizer(mut self, authorizer: impl Authorizer) -> Mesos {
        self.authorizers.add(Arc::new(authorizer));
        self
    }

    /// Replaces DRF as the measure of role and framework shares. The smallest share gets the next offer.
    pub fn fairness(mut self, fairness: impl Fairness) -> Mesos {
        self.measure = Some(Measure(Arc::new(fairness)));
        self
    }

    /// Adds an isolator on top of `--isolation`. It applies to all containers except those run by the Docker
    /// Engine.
    pub fn isolator(mut self, isolator: impl Isolator) -> Mesos {
        self.isolators.add(Arc::new(isolator));
        self
    }

    /// Sets the resource estimator for oversubscription, overriding `--resource_estimator`. `make` creates
    /// one for each agent.
    pub fn estimator<E: Estimator + 'static>(
        mut self,
        make: impl Fn() -> E + Send + Sync + 'static,
    ) -> Mesos {
        self.estimators.add(Arc::new(move || Box::new(make()) as Box<dyn Estimator>));
        self
    }

    /// Spawns an actor with this ID on each master's node. Its HTTP routes are served under `/<id>`. If it panics or fails,
    /// `process` creates a replacement.
    pub fn beside_master<P: Process>(
        mut self,
        id: impl Into<String>,
        process: impl Fn(&mesos_master::Handle) -> P + Send + Sync + 'static,
    ) -> Mesos {
        self.beside_masters.push(beside(id.into(), process));
        self
    }

    /// Spawns an actor with this ID on each agent's node, as [`beside_master`](Self::beside_master) does.
    pub fn beside_agent<P: Process>(
        mut self,
        id: impl Into<String>,
        process: impl Fn(&mesos_agent::Handle) -> P + Send + Sync + 'static,
    ) -> Mesos {
        self.beside_agents.push(beside(id.into(), process));
        self
    }

    pub(crate) fn add_security(&self, flags: &mut HttpFlags) {
        flags.own_authenticators = self.authenticators.clone();
        flags.own_authorizers = self.authorizers.clone();
    }

    /// Fails if the daemon had a custom authorizer, and this binary has none. It would allow what that authorizer denied.
    pub(crate) fn check_authorizer(&self, work_dir: &Path) -> anyhow::Result<()> {
        let marker = work_dir.join(AUTHORIZER_MARKER);
        anyhow::ensure!(
            !self.authorizers.is_empty() || !marker.exists(),
            "this daemon ran with a custom authorizer, which this binary lacks. Start the custom binary, or delete `{}` to do without \
             the authorizer",
            marker.display()
        );
        Ok(())
    }

    pub(crate) fn record_authorizer(&self, work_dir: &Path) -> anyhow::Result<()> {
        let marker = work_dir.join(AUTHORIZER_MARKER);
        if self.authorizers.is_empty() || marker.exists() {
            return Ok(());
        }
        std::fs::create_dir_all(work_dir)
            .with_context(|| format!("could not create `{}`", work_dir.display()))?;
        write_durably(
            &marker,
            0o644,
            "A binary without a custom authorizer does not start in this directory.\n",
        )
    }

    pub(crate) fn start_master(
        &self,
        node: &Node,
        mut flags: mesos_master::Flags,
    ) -> anyhow::Result<mesos_master::Handle> {
        flags.hooks = self.hooks.clone();
        flags.measure = self.measure.clone();
        self.add_security(&mut flags.security.http);
        let work_dir = flags.work_dir.clone();
        work_dir.iter().try_for_each(|it| self.check_authorizer(it))?;
        let master = mesos_master::start(node, flags)?;
        work_dir.iter().try_for_each(|it| self.record_authorizer(it))?;
        self.beside_masters.iter().try_for_each(|start| start(node, &master))?;
        Ok(master)
    }

    pub(crate) fn start_agent(
        &self,
        node: &Node,
        mut flags: mesos_agent::Flags,
    ) -> anyhow::Result<mesos_agent::Handle> {
        flags.hooks = self.hooks.clone();
        flags.own_isolators = self.isolators.clone();
        flags.own_estimators = self.estimators.clone();
        self.add_security(&mut flags.security.http);
        let work_dir = flags.work_dir.clone();
        self.check_authorizer(&work_dir)?;
        let agent = mesos_agent::start(node, flags)?;
        self.record_authorizer(&work_dir)?;
        self.beside_agents.iter().try_for_each(|start| start(node, &agent))?;
        Ok(agent)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;
    use std::time::Duration;

    use super::*;

    #[test]
    fn an_extension_process_is_replaced_after_it_fails() {
        struct Failing;
        impl Process for Failing {
            fn initialize(&mut self, ctx: &mut libprocess::Context<Self>) {
                ctx.fail("on purpose");
            }
        }
        let (node, (created, creations)) = (Node::local().unwrap(), channel());
        let create = move |(): &()| {
            let _ = created.send(());
            Failing
        };
        beside("failing".to_owned(), create)(&node, &()).unwrap();
        // More often than the default policy allows.
        (0..7).for_each(|_| creations.recv_timeout(Duration::from_secs(60)).unwrap());
        node.shutdown().wait(Duration::from_secs(60)).unwrap();
    }

    #[test]
    fn an_extension_process_has_its_own_thread() {
        struct Reporter(std::sync::mpsc::Sender<Option<String>>);
        impl Process for Reporter {
            fn initialize(&mut self, _: &mut libprocess::Context<Self>) {
                let _ = self.0.send(std::thread::current().name().map(str::to_owned));
            }
        }
        let (node, (name, names)) = (Node::local().unwrap(), channel());
        beside("slow".to_owned(), move |(): &()| Reporter(name.clone()))(&node, &()).unwrap();
        assert_eq!(names.recv_timeout(Duration::from_secs(60)).unwrap().as_deref(), Some("extension-slow"));
        node.shutdown().wait(Duration::from_secs(60)).unwrap();
    }
}
