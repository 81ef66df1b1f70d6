//! Child processes, and supervisors that restart them. Modelled on Erlang/OTP's `one_for_one` supervisor.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use crate::actor::context::Context;
use crate::actor::event::Event;
use crate::actor::node::{NodeInner, SpawnError};
use crate::actor::process::Process;
use crate::actor::upid::{Id, Parent, Pid, Upid};
use crate::base::backoff::Backoff;
use crate::base::reason::{ExitReason, StopError};
use crate::base::time::Time;

/// When and how often a supervisor restarts its process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RestartPolicy {
    /// Whether to restart after a [normal](ExitReason::is_normal) exit too. The default is false.
    pub always: bool,
    /// The delay before each restart. It is reset when no restart is left in `window`. The default doubles from
    /// 10 ms to 10 s.
    pub backoff: Backoff,
    /// The supervisor gives up instead of exceeding this many restarts within `window`. The default is 5.
    pub max_restarts: usize,
    /// The default is one minute.
    pub window: Duration,
}

impl Default for RestartPolicy {
    fn default() -> RestartPolicy {
        let backoff = Backoff::new(Duration::from_millis(10), Duration::from_secs(10));
        RestartPolicy { always: false, backoff, max_restarts: 5, window: Duration::from_secs(60) }
    }
}

/// Applies a [`RestartPolicy`] to the exits of one process. Use it to write a custom supervisor.
#[derive(Clone, Debug)]
pub struct RestartHistory {
    policy: RestartPolicy,
    /// The times of the restarts within the policy's window, oldest first.
    restarts: VecDeque<Time>,
}

impl RestartHistory {
    /// Creates a history without restarts.
    pub fn new(policy: RestartPolicy) -> RestartHistory {
        RestartHistory { policy, restarts: VecDeque::new() }
    }

    /// Returns whether the policy asks for a restart after this exit.
    pub fn wants_restart(&self, reason: &ExitReason) -> bool {
        self.policy.always || !reason.is_normal()
    }

    /// Records a restart, and returns the delay before it. Returns `None` if it would exceed the policy's limit.
    pub fn record_restart(&mut self, now: Time) -> Option<Duration> {
        self.restarts.retain(|&restart| now.saturating_since(restart) < self.policy.window);
        if self.restarts.len() >= self.policy.max_restarts {
            return None;
        }
        if self.restarts.is_empty() {
            self.policy.backoff.reset();
        }
        self.restarts.push_back(now);
        Some(self.policy.backoff.next_delay())
    }
}

/// A supervised process. Send to it, or link to it, like to a [`Upid`]: it keeps its ID across restarts.
/// Messages that arrive between an exit and the restart are [undeliverable](crate::Undeliverable::NoProcess).
#[derive(Clone, Debug)]
pub struct Supervised {
    process: Upid,
    supervisor: Upid,
}

impl Supervised {
    /// The supervised process.
    pub fn upid(&self) -> &Upid {
        &self.process
    }

    /// The supervisor. [Stop](Context::stop) it to stop the process for good. During the backoff after a failure, the stop reports
    /// that failure. The supervisor exits when the process will not be restarted.
    pub fn supervisor(&self) -> &Upid {
        &self.supervisor
    }
}

impl AsRef<Upid> for Supervised {
    fn as_ref(&self) -> &Upid {
        &self.process
    }
}

impl<P: Process> Context<P> {
    /// Spawns a process that is terminated when this one exits, for whatever reason. This process counts as exited
    /// once its children have, or after 10 s, when a child that is stuck is abandoned. When the child exits first, [`Process::exited`] is called.
    ///
    /// # Errors
    ///
    /// Fails in the same cases as [`spawn`](Self::spawn).
    pub fn spawn_child<Q: Process>(&mut self, id: impl Into<Id>, process: Q) -> Result<Pid<Q>, SpawnError> {
        let parent = Parent { upid: self.upid().clone(), is_notified: true };
        self.node().spawn_child(Some(parent), id.into().checked()?, process)
    }

    /// Like [`spawn_child`](Self::spawn_child), on a [dedicated thread](Self::spawn_dedicated).
    ///
    /// # Errors
    ///
    /// Fails in the same cases as `spawn_dedicated`.
    pub fn spawn_dedicated_child<Q: Process>(
        &mut self,
        thread: &str,
        id: impl Into<Id>,
        process: Q,
    ) -> Result<Pid<Q>, SpawnError> {
        let parent = Parent { upid: self.upid().clone(), is_notified: true };
        self.node().spawn_dedicated(thread, Some(parent), id.into().checked()?, process)
    }

    /// Like [`spawn_child`](Self::spawn_child), for a child that is replaced by a new result of `create` when it
    /// panics or [fails](Self::fail).
    ///
    /// If the child exceeds the policy's limit, this process fails too, so that its own supervisor can restart the
    /// whole subtree. [`Process::exited`] is called only after a normal exit that is not followed by a restart.
    ///
    /// # Errors
    ///
    /// Fails in the same cases as [`spawn`](Self::spawn).
    pub fn supervise<Q: Process>(
        &mut self,
        id: impl Into<Id>,
        policy: RestartPolicy,
        create: impl FnMut() -> Q + Send + 'static,
    ) -> Result<Supervised, SpawnError> {
        let pid = self.pid();
        let escalate = Box::new(move |why: String| pid.call(move |_, ctx| ctx.fail(why)));
        self.node().supervise(
            Some(Owner { upid: self.upid().clone(), escalate }),
            None,
            id.into(),
            policy,
            create,
        )
    }
}

/// The process that has started a supervisor.
pub(crate) struct Owner {
    upid: Upid,
    escalate: Box<dyn Fn(String) + Send>,
}

/// Spawns a new instance with this ID, as a child of the given supervisor.
type Respawn = Box<dyn FnMut(&Arc<NodeInner>, &Upid, Id) -> Result<Upid, SpawnError> + Send>;

impl NodeInner {
    pub(crate) fn supervise<P: Process>(
        self: &Arc<Self>,
        owner: Option<Owner>,
        thread: Option<String>,
        id: Id,
        policy: RestartPolicy,
        mut create: impl FnMut() -> P + Send + 'static,
    ) -> Result<Supervised, SpawnError> {
        let spawn = move |node: &Arc<NodeInner>, supervisor: &Upid, id, process: P| {
            let parent = Some(Parent { upid: supervisor.clone(), is_notified: true });
            match &thread {
                Some(thread) => node.spawn_dedicated(thread, parent, id, process),
                None => node.spawn_child(parent, id, process),
            }
        };
        let (id, first, spawn_first) = (id.checked()?, create(), spawn.clone());
        let respawn: Respawn =
            Box::new(move |node, supervisor, id| Ok(spawn(node, supervisor, id, create())?.upid().clone()));
        let parent = owner.as_ref().map(|owner| Parent { upid: owner.upid.clone(), is_notified: false });
        let supervisor = Supervisor { owner, respawn, history: RestartHistory::new(policy), failure: None };
        let supervisor = self.spawn_child(parent, Id::prefix("__supervisor__"), supervisor)?.upid().clone();
        let spawned = spawn_first(self, &supervisor, id, first);
        let spawned = spawned.inspect_err(|_| supervisor.terminate())?;
        // Without its instance, so that `terminate` also finds a restarted process.
        Ok(Supervised { process: spawned.upid().sibling(spawned.upid().id()), supervisor })
    }
}

struct Supervisor {
    owner: Option<Owner>,
    respawn: Respawn,
    history: RestartHistory,
    /// Set while a process that has failed waits for its restart.
    failure: Option<StopError>,
}

impl Supervisor {
    fn restart_later(&mut self, child: Upid, reason: &ExitReason, ctx: &mut Context<Self>) {
        let Some(delay) = self.history.record_restart(ctx.now()) else {
            let RestartPolicy { max_restarts, window, .. } = self.history.policy;
            let why = format!(
                "{child} {reason}, and has reached its limit of {max_restarts} restarts in {window:?}"
            );
            return self.give_up(why, ctx);
        };
        tracing::warn!(process = %child, ?delay, "restarting a process that {reason}");
        self.failure = (!reason.is_normal())
            .then(|| StopError::Failed { process: child.id().to_owned(), reason: reason.clone() });
        ctx.delay(delay, move |supervisor, ctx| supervisor.restart(child, ctx));
    }

    fn restart(&mut self, child: Upid, ctx: &mut Context<Self>) {
        let respawn = || (self.respawn)(ctx.node(), ctx.upid(), child.id().into());
        match crate::base::panic::catch_panic(respawn) {
            Ok(Ok(_)) => self.failure = None,
            Ok(Err(SpawnError::ShuttingDown)) => ctx.terminate_self(),
            Ok(Err(error)) => self.give_up(format!("could not restart {child}: {error}"), ctx),
            Err(panic) => self.restart_later(child, &panic.into(), ctx),
        }
    }

    fn give_up(&mut self, why: String, ctx: &mut Context<Self>) {
        if let Some(owner) = &self.owner {
            (owner.escalate)(why.clone());
        }
        ctx.fail(why);
    }
}

impl Process for Supervisor {
    fn finalize(&mut self, ctx: &mut Context<Self>) {
        self.failure.iter().for_each(|failure| ctx.upid().report_to_stops(failure));
    }

    fn exited(&mut self, child: &Upid, ctx: &mut Context<Self>) {
        let reason = ctx.exit_reason().cloned().unwrap_or(ExitReason::Unknown);
        if self.history.wants_restart(&reason) {
            return self.restart_later(child.clone(), &reason, ctx);
        }
        if let Some(owner) = &self.owner {
            owner.upid.post(Event::exited(child, reason));
        }
        ctx.terminate_self();
    }
}
