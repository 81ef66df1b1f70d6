//! Builder for a custom `mesos` binary with hooks, extra actors and pluggable policies.

mod failures;

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::Context;
use libprocess::{Node, Process, RestartPolicy};
use mesos_agent::{Estimator, Isolator, MakeEstimator};
use mesos_allocator::{Policy, SharedPolicy};
use mesos_api::hooks::{Hook, Hooks};
use mesos_api::parts::{Extensions, Monitor};
use mesos_api::v1::{FrameworkInfo, TaskInfo};
use mesos_auth::extend::{Authenticator, Authorizer};
use mesos_auth::flags::HttpFlags;
use mesos_batch_api::protocol::{Launch, check_version};
use mesos_batch_api::{Job, Program};

pub(crate) use self::failures::{CHECKS_MAX, INTERVAL};
use self::failures::{Counted, Watcher};
use crate::output_file::write_durably;

/// The `mesos` command, extensible with custom components. See the [guide](crate).
#[derive(Clone, Default)]
pub struct Mesos {
    hooks: Hooks,
    authenticators: Extensions<dyn Authenticator>,
    authorizers: Extensions<dyn Authorizer>,
    policy: Option<SharedPolicy>,
    isolators: Extensions<dyn Isolator>,
    estimators: Extensions<MakeEstimator>,
    /// The calls that create custom actors. They run on the thread of the actor's supervisor.
    constructors: Monitor,
    beside_masters: Vec<SpawnActor<mesos_master::Handle>>,
    beside_agents: Vec<SpawnActor<mesos_agent::Handle>>,
}

/// Spawns an actor on a daemon's node.
type SpawnActor<Daemon> = Arc<dyn Fn(&Node, &Daemon) -> anyhow::Result<Counted> + Send + Sync>;

fn beside<Daemon: Clone + Send + 'static, P: Process>(
    id: String,
    constructors: Monitor,
    process: impl Fn(&Daemon) -> P + Send + Sync + 'static,
) -> SpawnActor<Daemon> {
    let process = Arc::new(process);
    Arc::new(move |node, daemon| {
        let n_starts = Arc::new(AtomicU64::new(0));
        // Without a limit, because any client may be able to make a route panic.
        let policy = RestartPolicy { max_restarts: usize::MAX, ..RestartPolicy::default() };
        let (process, daemon, starts) = (process.clone(), daemon.clone(), n_starts.clone());
        let constructors = constructors.clone();
        let create = move || {
            starts.fetch_add(1, Ordering::Relaxed);
            // The supervisor handles a panic.
            constructors.time(|| process(&daemon))
        };
        // A handler that blocks must not stall the daemon's own actors.
        let started = node.supervise_dedicated(&format!("extension-{id}"), id.clone(), policy, create);
        started.map_err(|error| anyhow::anyhow!("could not spawn the custom actor `{id}`: {error}"))?;
        Ok(Counted::actor(node.reference(), id.clone(), move || {
            n_starts.load(Ordering::Relaxed).saturating_sub(1)
        }))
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

    /// Adds an HTTP authenticator to masters, and to agents unless the cluster is from `mesos init`. It runs before the built-in
    /// credential and token checks.
    pub fn authenticator(mut self, authenticator: impl Authenticator) -> Mesos {
        self.authenticators.add(Arc::new(authenticator));
        self
    }

    /// Adds an authorizer for clients and frameworks. It is consulted before the ACLs.
    pub fn authorizer(mut self, authorizer: impl Authorizer) -> Mesos {
        self.authorizers.add(Arc::new(authorizer));
        self
    }

    /// Sets the policy that decides which role and which framework gets the next offer, overriding `--allocation_policy`.
    pub fn policy(mut self, policy: impl Policy) -> Mesos {
        self.policy = Some(SharedPolicy(Arc::new(policy)));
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
    /// `process` creates a replacement. `process` must not block; do slow work in `initialize`.
    pub fn beside_master<P: Process>(
        mut self,
        id: impl Into<String>,
        process: impl Fn(&mesos_master::Handle) -> P + Send + Sync + 'static,
    ) -> Mesos {
        self.beside_masters.push(beside(id.into(), self.constructors.clone(), process));
        self
    }

    /// Spawns an actor with this ID on each agent's node, as [`beside_master`](Self::beside_master) does.
    pub fn beside_agent<P: Process>(
        mut self,
        id: impl Into<String>,
        process: impl Fn(&mesos_agent::Handle) -> P + Send + Sync + 'static,
    ) -> Mesos {
        self.beside_agents.push(beside(id.into(), self.constructors.clone(), process));
        self
    }

    pub(crate) fn add_security(&self, flags: &mut HttpFlags) {
        flags.own_authenticators = self.authenticators.clone();
        flags.own_authorizers = self.authorizers.clone();
    }

    /// The kinds of extension that can deny something, and whether this binary has them.
    fn gatekeepers(&self) -> [(&'static str, bool); 2] {
        [("authorizer", !self.authorizers.is_empty()), ("hook", !self.hooks.is_empty())]
    }

    /// Fails if the daemon ran with a gatekeeper that this binary lacks. It would allow what that one denied.
    fn check_gatekeepers(&self, work_dir: &Path) -> anyhow::Result<()> {
        for (kind, is_present) in self.gatekeepers() {
            let marker = work_dir.join(format!("custom-{kind}"));
            anyhow::ensure!(
                is_present || !marker.exists(),
                "this daemon ran with a custom {kind}, which this binary lacks. Start the custom binary, or delete `{}` to do without the {kind}",
                marker.display()
            );
        }
        Ok(())
    }

    fn record_gatekeepers(&self, work_dir: &Path) -> anyhow::Result<()> {
        for (kind, is_present) in self.gatekeepers() {
            let marker = work_dir.join(format!("custom-{kind}"));
            if is_present && !marker.exists() {
                std::fs::create_dir_all(work_dir)
                    .with_context(|| format!("could not create `{}`", work_dir.display()))?;
                write_durably(
                    &marker,
                    0o644,
                    format!("A binary without a custom {kind} does not start in this directory.\n"),
                )?;
            }
        }
        Ok(())
    }

    pub(crate) fn start_master(
        &self,
        node: &Node,
        mut flags: mesos_master::Flags,
    ) -> anyhow::Result<mesos_master::Handle> {
        flags.hooks = self.hooks.clone();
        flags.policy = self.policy.clone();
        self.add_security(&mut flags.security.http);
        let work_dir = flags.work_dir.clone();
        work_dir.iter().try_for_each(|it| self.check_gatekeepers(it))?;
        let master = mesos_master::start(node, flags)?;
        work_dir.iter().try_for_each(|it| self.record_gatekeepers(it))?;
        let actors =
            self.beside_masters.iter().map(|start| start(node, &master)).collect::<Result<_, _>>()?;
        let local = master.local();
        self.watch_failures(node, actors, move |failing| {
            failing
                .into_iter()
                .for_each(|(name, why)| local.report(mesos_master::Fault::Extension(name), why));
        })?;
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
        self.check_gatekeepers(&work_dir)?;
        let agent = mesos_agent::start(node, flags)?;
        self.record_gatekeepers(&work_dir)?;
        let mut counted: Vec<_> =
            self.beside_agents.iter().map(|start| start(node, &agent)).collect::<Result<_, _>>()?;
        let with_own_threads = [
            ("an isolator", self.isolators.is_empty(), self.isolators.monitor()),
            ("the estimator", self.estimators.is_empty(), self.estimators.monitor()),
        ];
        counted.extend(present(with_own_threads).map(|(name, monitor)| Counted::calls(name, monitor)));
        let handle = agent.clone();
        self.watch_failures(node, counted, move |failing| {
            let failing = failing.into_iter().filter_map(|(name, why)| Some((name, why?)));
            handle.set_failing_extensions(failing.collect());
        })?;
        Ok(agent)
    }

    /// Watches `counted`, and the extensions that both daemons have.
    fn watch_failures(
        &self,
        node: &Node,
        mut counted: Vec<Counted>,
        report: impl Fn(Vec<(String, Option<String>)>) + Send + 'static,
    ) -> anyhow::Result<()> {
        counted.extend(self.on_shared_threads().map(|(name, monitor)| Counted::calls(name, monitor)));
        if !counted.is_empty() {
            node.spawn(libprocess::Id::prefix("extensions"), Watcher { counted, report: Box::new(report) })?;
        }
        Ok(())
    }

    /// Returns the extensions that run on a daemon's own threads, and therefore must not block.
    pub(crate) fn on_shared_threads(&self) -> impl Iterator<Item = (&'static str, &Monitor)> {
        present([
            (
                "the constructor of an actor",
                self.beside_masters.is_empty() && self.beside_agents.is_empty(),
                &self.constructors,
            ),
            ("a hook", self.hooks.is_empty(), self.hooks.monitor()),
            ("an authenticator", self.authenticators.is_empty(), self.authenticators.monitor()),
            ("an authorizer", self.authorizers.is_empty(), self.authorizers.monitor()),
        ])
    }
}

/// Takes kinds of extension, each with whether this binary lacks it.
fn present<'a, const N: usize>(
    kinds: [(&'static str, bool, &'a Monitor); N],
) -> impl Iterator<Item = (&'static str, &'a Monitor)> {
    kinds.into_iter().filter_map(|(name, is_absent, monitor)| (!is_absent).then_some((name, monitor)))
}

/// Returns the batch job that `task` runs, with its command and environment as submitted, or `None` for any other task.
pub fn batch_job(task: &TaskInfo, framework: &FrameworkInfo) -> Option<(Job, Program)> {
    // No account can have this name, so the data is the queue's.
    framework.principal.as_deref().filter(|principal| *principal == mesos_batch::ID)?;
    let Launch { job, program, .. } = serde_json::from_slice(check_version(task.data()).ok()?).ok()?;
    Some((job, program))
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
        beside("failing".to_owned(), Monitor::default(), create)(&node, &()).unwrap();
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
        beside("slow".to_owned(), Monitor::default(), move |(): &()| Reporter(name.clone()))(&node, &())
            .unwrap();
        assert_eq!(names.recv_timeout(Duration::from_secs(60)).unwrap().as_deref(), Some("extension-slow"));
        node.shutdown().wait(Duration::from_secs(60)).unwrap();
    }
}
