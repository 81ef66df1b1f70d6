//! Child processes, and supervisors that restart them. Modelled on Erlang/OTP's `one_for_one` supervisor.

use std::any::{TypeId, type_name};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;

use crate::actor::addr::Addr;
use crate::actor::context::Context;
use crate::actor::event::Event;
use crate::actor::node::{NodeInner, SpawnError};
use crate::actor::process::Process;
use crate::actor::upid::{Id, Parent, Pid, Upid};
use crate::base::backoff::Backoff;
use crate::base::outcome::{HandlerResult, with_causes};
use crate::base::panic::Panic;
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
    /// The process fails, and so is restarted, if it spends this long on [one message](Upid::busy_with). An async handler is cancelled.
    /// A handler that blocks its thread cannot be: it is abandoned after another 10 s. By default, a stuck process is only reported.
    pub stuck_after: Option<Duration>,
}

impl Default for RestartPolicy {
    fn default() -> RestartPolicy {
        let backoff = Backoff::new(Duration::from_millis(10), Duration::from_secs(10));
        RestartPolicy {
            always: false,
            backoff,
            max_restarts: 5,
            window: Duration::from_secs(60),
            stuck_after: None,
        }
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
    process_type: TypeId,
}

impl Supervised {
    /// The supervised process.
    pub fn upid(&self) -> &Upid {
        &self.process
    }

    /// Returns the reference that accepts only the messages that the process declares.
    ///
    /// # Panics
    ///
    /// Panics if the process is not a `P`.
    #[track_caller]
    pub fn addr<P: Process>(&self) -> Addr<P> {
        assert!(
            self.process_type == TypeId::of::<P>(),
            "`{}` is not a `{}`",
            self.process.id(),
            type_name::<P>()
        );
        Addr::new(&self.process)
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
        self.node().supervise(Some(self.as_owner()), None, id.into(), policy, create)
    }

    /// Like [`supervise`](Self::supervise), for a child whose creation awaits. See [`Node::supervise_async`](crate::Node::supervise_async).
    ///
    /// # Errors
    ///
    /// Fails if the first call of `create` does, and in the same cases as [`spawn`](Self::spawn).
    pub async fn supervise_async<Q: Process>(
        &mut self,
        id: impl Into<Id>,
        policy: RestartPolicy,
        create: impl AsyncFnMut() -> HandlerResult<Q> + Send + 'static,
    ) -> HandlerResult<Supervised> {
        self.node().supervise_async(Some(self.as_owner()), id.into(), policy, create).await
    }

    fn as_owner(&self) -> Owner {
        let pid = self.pid();
        Owner {
            upid: self.upid().clone(),
            escalate: Box::new(move |why| pid.call(move |_, ctx| ctx.fail(why))),
        }
    }
}

/// The process that has started a supervisor.
pub(crate) struct Owner {
    upid: Upid,
    escalate: Box<dyn Fn(String) + Send>,
}

/// Spawns a value that was just created, as a child of the given supervisor.
type Spawn = Box<dyn FnOnce(&Arc<NodeInner>, Option<&str>, Parent, Id) -> Result<Upid, SpawnError>>;

fn spawner<P: Process>(process: P) -> Spawn {
    Box::new(move |node, thread, parent, id| {
        let spawned = match thread {
            Some(thread) => node.spawn_dedicated(thread, Some(parent), id, process)?,
            None => node.spawn_child(Some(parent), id, process)?,
        };
        Ok(spawned.upid().clone())
    })
}

/// Creates the instances of a process of any type.
trait Factory: Send {
    fn process_type(&self) -> TypeId;
    fn create(&mut self) -> LocalBoxFuture<'_, HandlerResult<Spawn>>;
}

impl<P: Process, F: AsyncFnMut() -> HandlerResult<P> + Send> Factory for F {
    fn process_type(&self) -> TypeId {
        TypeId::of::<P>()
    }

    fn create(&mut self) -> LocalBoxFuture<'_, HandlerResult<Spawn>> {
        Box::pin(async { self().await.map(spawner) })
    }
}

/// Where and how the instances of a supervised process run.
#[derive(Clone)]
struct Placement {
    thread: Option<String>,
    stuck_after: Option<Duration>,
}

impl Placement {
    fn spawn(
        &self,
        spawn: Spawn,
        node: &Arc<NodeInner>,
        supervisor: &Upid,
        id: Id,
    ) -> Result<Upid, SpawnError> {
        let parent = Parent { upid: supervisor.clone(), is_notified: true };
        let instance = spawn(node, self.thread.as_deref(), parent, id)?;
        if let Some(limit) = self.stuck_after {
            instance.clone().fail_if_stuck(limit);
        }
        Ok(instance)
    }
}

impl NodeInner {
    pub(crate) fn supervise<P: Process>(
        self: &Arc<Self>,
        owner: Option<Owner>,
        thread: Option<String>,
        id: Id,
        policy: RestartPolicy,
        mut create: impl FnMut() -> P + Send + 'static,
    ) -> Result<Supervised, SpawnError> {
        let id = id.checked()?;
        let first = spawner(create());
        self.start_supervisor(owner, thread, id, policy, first, Box::new(async move || Ok(create())))
    }

    pub(crate) async fn supervise_async<P: Process>(
        self: &Arc<Self>,
        owner: Option<Owner>,
        id: Id,
        policy: RestartPolicy,
        mut create: impl AsyncFnMut() -> HandlerResult<P> + Send + 'static,
    ) -> HandlerResult<Supervised> {
        let id = id.checked()?;
        let first = spawner(create().await?);
        Ok(self.start_supervisor(owner, None, id, policy, first, Box::new(create))?)
    }

    fn start_supervisor(
        self: &Arc<Self>,
        owner: Option<Owner>,
        thread: Option<String>,
        id: Id,
        policy: RestartPolicy,
        first: Spawn,
        factory: Box<dyn Factory>,
    ) -> Result<Supervised, SpawnError> {
        let process_type = factory.process_type();
        let placement = Placement { thread, stuck_after: policy.stuck_after };
        let parent = owner.as_ref().map(|owner| Parent { upid: owner.upid.clone(), is_notified: false });
        let history = RestartHistory::new(policy);
        let supervisor = Supervisor { owner, factory, placement: placement.clone(), history, failure: None };
        let supervisor = self.spawn_child(parent, Id::prefix("__supervisor__"), supervisor)?.upid().clone();
        let spawned =
            placement.spawn(first, self, &supervisor, id).inspect_err(|_| supervisor.terminate())?;
        // Without its instance, so that `terminate` also finds a restarted process.
        Ok(Supervised { process: spawned.sibling(spawned.id()), supervisor, process_type })
    }
}

struct Supervisor {
    owner: Option<Owner>,
    factory: Box<dyn Factory>,
    placement: Placement,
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
        ctx.delay(delay, |_, ctx| {
            ctx.run_async(async |supervisor, ctx| supervisor.restart(child, ctx).await)
        });
    }

    async fn restart(&mut self, child: Upid, ctx: &mut Context<Self>) {
        let limit = self.history.policy.stuck_after;
        let mut expired = limit.map(|limit| ctx.sleep(limit));
        let mut creation = AssertUnwindSafe(self.factory.create()).catch_unwind();
        let created = poll_fn(move |cx| match expired.as_mut().map(|expired| expired.poll_unpin(cx)) {
            Some(Poll::Ready(_)) => Poll::Ready(Ok(Err("it was stuck while being created".into()))),
            _ => creation.poll_unpin(cx),
        });
        let created = created.await;
        let spawn = match created {
            Ok(Ok(spawn)) => spawn,
            Ok(Err(error)) => {
                return self.restart_later(child, &ExitReason::Failed(with_causes(&error)), ctx);
            }
            Err(payload) => return self.restart_later(child, &Panic::caught(payload).into(), ctx),
        };
        match self.placement.spawn(spawn, ctx.node(), ctx.upid(), child.id().into()) {
            Ok(_) => self.failure = None,
            Err(SpawnError::ShuttingDown) => ctx.terminate_self(),
            Err(error) => self.give_up(format!("could not restart {child}: {error}"), ctx),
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
