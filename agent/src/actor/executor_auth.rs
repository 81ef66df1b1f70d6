//! Authenticates the connections to driver-based executors, in both directions.
//!
//! Apache's drivers have no credentials, any sender can claim an executor ID, and an address can be redirected or taken
//! over. So, as for the HTTP API, the peer socket of the TCP connection must belong to a process in the executor's
//! container. Each connection is checked once, before the agent handles a message from it or sends an event over it.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use libprocess::daemon::{DaemonContext, with_sender};
use libprocess::{Context, Delivery, Future, Message, MessagePath, Origin, Upid, quoted};
use mesos_api::internal::{
    ExecutorToFrameworkMessage, ReconnectExecutorMessage, RegisterExecutorMessage, ReregisterExecutorMessage,
    StatusUpdateMessage,
};
use mesos_api::v1::{ContainerId, ExecutorId, FrameworkId};
use mesos_executors::AgentCall;

use super::{Agent, to_executor};
use crate::peer;
use crate::workload::{Executor, ExecutorAddress, ExecutorEvent, ExecutorNotification, ExecutorState};

/// Number of verified connections cached per container. An evicted connection is checked again.
const CACHED_CONNECTIONS_MAX: usize = 8;
/// Attempts per check. Listings in `/proc` can skip an entry while others are being removed, and Apache's
/// drivers do not retry a registration.
const ATTEMPTS: usize = 3;
/// Retry interval while a restarted agent has not yet recovered the container's processes.
const RETRY: Duration = Duration::from_millis(50);

/// The bounds on the interval at which a connection for queued events is looked for.
const CONNECT_RETRY: [Duration; 2] = [Duration::from_millis(1), Duration::from_secs(1)];
/// With this many events queued for an executor, framework messages are dropped. Its tasks bound the other events.
const UNSENT_MAX: usize = 1024;

/// The executor that a message claims to come from.
pub(crate) enum SenderClaim {
    Named(FrameworkId, ExecutorId),
    /// The executor of this framework that registered with the sender's address, and its likely ID.
    OfFramework(FrameworkId, Option<ExecutorId>),
    /// The executor that registered with the sender's address.
    Registered,
}

/// A message that only an executor may send.
pub(crate) trait FromExecutor: Message {
    fn claim(&self) -> SenderClaim;
}

impl FromExecutor for RegisterExecutorMessage {
    fn claim(&self) -> SenderClaim {
        SenderClaim::Named(self.framework_id.clone(), self.executor_id.clone())
    }
}

impl FromExecutor for ReregisterExecutorMessage {
    fn claim(&self) -> SenderClaim {
        SenderClaim::Named(self.framework_id.clone(), self.executor_id.clone())
    }
}

impl FromExecutor for StatusUpdateMessage {
    fn claim(&self) -> SenderClaim {
        SenderClaim::OfFramework(self.update.framework_id.clone(), self.update.executor_id.clone())
    }
}

impl FromExecutor for ExecutorToFrameworkMessage {
    fn claim(&self) -> SenderClaim {
        SenderClaim::OfFramework(self.framework_id.clone(), Some(self.executor_id.clone()))
    }
}

impl FromExecutor for ReconnectExecutorMessage {
    fn claim(&self) -> SenderClaim {
        SenderClaim::Registered
    }
}

impl FromExecutor for AgentCall {
    fn claim(&self) -> SenderClaim {
        SenderClaim::Registered
    }
}

type Handle = Box<dyn FnOnce(&mut Agent, &Upid, &mut Context<Agent>) + Send>;

/// A message queued until its connection has been verified.
struct PendingMessage {
    from: Upid,
    claim: SenderClaim,
    handle: Handle,
    /// Provides backpressure: the connection is not read while too many of its messages are queued.
    _delivery: Delivery,
}

/// Verified and pending connections from executor drivers.
#[derive(Default)]
pub(super) struct DriverConnections {
    verified: BTreeMap<ContainerId, VecDeque<Origin>>,
    /// Queued messages per connection under verification, in arrival order. The running check is for the
    /// first message.
    waiting: BTreeMap<Origin, VecDeque<PendingMessage>>,
    /// The events that wait for a verified connection to their executor, in order.
    unsent: BTreeMap<ContainerId, Vec<(Upid, ExecutorNotification)>>,
}

impl DriverConnections {
    /// Drops the verified connections of a terminated container.
    pub(super) fn forget(&mut self, container_id: &ContainerId) {
        self.verified.remove(container_id);
        self.unsent.remove(container_id);
    }

    fn is_verified(&self, container_id: &ContainerId, origin: Origin) -> bool {
        self.verified.get(container_id).is_some_and(|it| it.contains(&origin))
    }

    fn remember(&mut self, container_id: ContainerId, origin: Origin) {
        let origins = self.verified.entry(container_id).or_default();
        origins.push_front(origin);
        origins.truncate(CACHED_CONNECTIONS_MAX);
    }
}

/// What to do with a message.
enum Verdict {
    Handle,
    Refuse,
    Check(ContainerId),
}

/// The owner of a connection's peer socket.
enum SocketOwner {
    Container,
    Other,
    /// The container has no known processes.
    Unknown,
}

/// Wraps a message handler so that it runs only if the message comes from the executor's container.
pub(crate) fn authenticated<M: FromExecutor>(
    handler: fn(&mut Agent, &Upid, M, &mut Context<Agent>),
) -> impl Fn(&mut Agent, M, &mut Context<Agent>) + Send + 'static {
    with_sender(move |agent: &mut Agent, from, message: M, ctx| {
        // Without a connection, the sender is on the agent's own node or in a simulation.
        let Some(delivery) = ctx.take_delivery() else { return handler(agent, from, message, ctx) };
        let Some(origin) = delivery.origin() else { return agent.refuse_driver(from, ctx) };
        let claim = message.claim();
        let handle: Handle = Box::new(move |agent, from, ctx| handler(agent, from, message, ctx));
        let queue = agent.drivers.waiting.entry(origin).or_default();
        queue.push_back(PendingMessage { from: from.clone(), claim, handle, _delivery: delivery });
        if queue.len() == 1 {
            agent.handle_waiting(origin, ctx);
        }
    })
}

fn driver_of(executor: &Executor) -> Option<&Upid> {
    match &executor.address {
        Some(ExecutorAddress::Process(upid)) => Some(upid),
        _ => None,
    }
}

impl Agent {
    fn classify(&self, origin: Origin, from: &Upid, claim: &SenderClaim) -> Verdict {
        let is_live = |executor: &Executor| executor.state != ExecutorState::Terminated;
        let container_id = match claim {
            SenderClaim::Named(framework_id, executor_id) => {
                let named = self.workload.caller(framework_id, executor_id).ok().map(|it| &it.container_id);
                // The reply goes to the claimed address, where a shutdown would kill the real executor.
                let is_at_address =
                    |it: &Executor| driver_of(it).is_some_and(|it| it.address() == from.address());
                let mut others = self.workload.executors().filter(|(_, it)| Some(&it.container_id) != named);
                if from.claimed_from().is_some() && others.any(|(_, it)| is_live(it) && is_at_address(it)) {
                    return Verdict::Refuse;
                }
                named
            }
            SenderClaim::OfFramework(framework_id, executor_id) => {
                let likely_id = executor_id.as_ref().map_or("", ExecutorId::as_str);
                let framework = self.workload.framework(framework_id);
                // A terminated executor has no address.
                let sender =
                    framework.and_then(|it| it.find_executor(likely_id, |it| driver_of(it) == Some(from)));
                sender.map(|it| &it.container_id)
            }
            SenderClaim::Registered => self.workload.container_of(from),
        };
        match container_id {
            Some(id) if !self.drivers.is_verified(id, origin) => Verdict::Check(id.clone()),
            // The handlers reject senders that are not executors.
            _ => Verdict::Handle,
        }
    }

    /// Handles the queued messages of a connection, until one of them needs a check.
    fn handle_waiting(&mut self, origin: Origin, ctx: &mut Context<Self>) {
        while let Some(first) = self.drivers.waiting.get(&origin).and_then(VecDeque::front) {
            match self.classify(origin, &first.from, &first.claim) {
                Verdict::Check(container_id) => {
                    let is_link = first.from.claimed_from().is_none();
                    return self.check_connection(origin, container_id, is_link, ctx);
                }
                Verdict::Handle => self.dispatch_first(origin, true, ctx),
                Verdict::Refuse => self.dispatch_first(origin, false, ctx),
            }
        }
        self.drivers.waiting.remove(&origin);
    }

    fn dispatch_first(&mut self, origin: Origin, is_accepted: bool, ctx: &mut Context<Self>) {
        match self.drivers.waiting.get_mut(&origin).and_then(VecDeque::pop_front) {
            Some(first) if is_accepted => (first.handle)(self, &first.from, ctx),
            Some(first) => self.refuse_driver(&first.from, ctx),
            None => {}
        }
    }

    fn socket_owner(
        &self,
        origin: Origin,
        id: ContainerId,
        is_link: bool,
        ctx: &mut Context<Self>,
    ) -> Future<SocketOwner> {
        let containerizer = self.containerizer();
        ctx.try_blocking(move || {
            let holds = |processes: &[u32]| peer::is_held(processes, origin.peer, origin.local);
            let mut processes = Vec::new();
            for _ in 0..ATTEMPTS {
                processes = containerizer.as_ref().map(|it| it.processes(&id)).unwrap_or_default();
                // Links from another node in the agent's own process are trusted. HTTP requests from it are
                // not, because it may be proxying clients.
                if holds(&processes) || is_link && holds(&[std::process::id()]) {
                    return SocketOwner::Container;
                }
            }
            if processes.is_empty() { SocketOwner::Unknown } else { SocketOwner::Other }
        })
    }

    fn check_connection(
        &mut self,
        origin: Origin,
        container_id: ContainerId,
        is_link: bool,
        ctx: &mut Context<Self>,
    ) {
        let holder = self.socket_owner(origin, container_id.clone(), is_link, ctx);
        ctx.then(holder, move |agent, holder, ctx| {
            let state = agent.workload.executor_of(&container_id).map(|it| it.state);
            match (holder, state) {
                (Ok(SocketOwner::Unknown), Some(ExecutorState::Recovering)) => {
                    ctx.delay(RETRY, move |agent, ctx| agent.handle_waiting(origin, ctx));
                    return;
                }
                // The executor was removed during the check, so classify the message again.
                (_, None) => {}
                // Do not cache the connection: nothing would ever remove the entry.
                (Ok(SocketOwner::Container), Some(ExecutorState::Terminated)) => {
                    agent.dispatch_first(origin, true, ctx)
                }
                (Ok(SocketOwner::Container), _) => agent.drivers.remember(container_id, origin),
                _ => agent.dispatch_first(origin, false, ctx),
            }
            agent.handle_waiting(origin, ctx);
        });
    }

    /// Sends an event to the driver at `to`, over a connection that ends in its executor's container.
    pub(super) fn send_to_driver(&mut self, to: Upid, tell: ExecutorNotification, ctx: &mut Context<Self>) {
        let executor = self.workload.caller(&tell.framework_id, &tell.executor_id).ok();
        let executor =
            executor.filter(|it| it.state != ExecutorState::Terminated && driver_of(it) == Some(&to));
        let Some(container_id) = executor.map(|it| it.container_id.clone()) else {
            // The receiver is no executor, or no longer. These events reveal nothing.
            if matches!(tell.event, ExecutorEvent::Shutdown | ExecutorEvent::Acknowledged { .. }) {
                to_executor::send(&to, self.workload.agent_id(), tell, ctx);
            }
            return;
        };
        let unsent = self.drivers.unsent.entry(container_id.clone()).or_default();
        if unsent.len() >= UNSENT_MAX && matches!(tell.event, ExecutorEvent::Message { .. }) {
            return self.count("invalid_framework_messages", ctx);
        }
        unsent.push((to, tell));
        if unsent.len() == 1 {
            self.flush_to_driver(container_id, CONNECT_RETRY[0], ctx);
        }
    }

    /// Sends the queued events of a container, or tries again after `pause`. Retries until the container terminates.
    fn flush_to_driver(&mut self, id: ContainerId, pause: Duration, ctx: &mut Context<Self>) {
        let Some((to, _)) = self.drivers.unsent.get(&id).and_then(|it| it.first()) else { return };
        let retry = move |id, ctx: &mut Context<Self>| {
            ctx.delay(pause, move |agent, ctx| {
                agent.flush_to_driver(id, CONNECT_RETRY[1].min(pause * 2), ctx)
            });
        };
        let to = match ctx.path_to(to) {
            MessagePath::Direct => to.clone(),
            MessagePath::Tcp(origin) if self.drivers.is_verified(&id, origin) => to.pinned_to(origin),
            MessagePath::Tcp(origin) => {
                let owner = self.socket_owner(origin, id.clone(), to.claimed_from().is_none(), ctx);
                return ctx.then(owner, move |agent, owner, ctx| {
                    if matches!(owner, Ok(SocketOwner::Container)) && agent.drivers.unsent.contains_key(&id) {
                        agent.drivers.remember(id.clone(), origin);
                        agent.flush_to_driver(id, pause, ctx);
                    } else {
                        // The executor may not have accepted the connection yet.
                        retry(id, ctx);
                    }
                });
            }
            MessagePath::Connecting => return retry(id, ctx),
        };
        for (_, tell) in self.drivers.unsent.remove(&id).unwrap_or_default() {
            to_executor::send(&to, self.workload.agent_id(), tell, ctx);
        }
    }

    /// Logs and counts a rejected message. No reply is sent, because the claimed address may belong to the
    /// real executor.
    fn refuse_driver(&self, from: &Upid, ctx: &Context<Self>) {
        tracing::warn!(from = %quoted(from), "ignoring a message that does not come from the executor's container");
        self.count("unauthenticated_executor_messages", ctx);
    }
}
