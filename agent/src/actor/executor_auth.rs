//! Authenticates executors that use a driver, before their messages reach the handlers.
//!
//! Apache's drivers have no credentials, and anybody can name an executor. So, as for the HTTP API, a process of the
//! executor's container must hold the other end of the TCP connection. Each connection is checked once.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use api::internal::{
    ExecutorToFrameworkMessage, ReconnectExecutorMessage, RegisterExecutorMessage, ReregisterExecutorMessage,
    StatusUpdateMessage,
};
use api::v1::{ContainerId, ExecutorId, FrameworkId};
use libprocess::{Context, Delivery, Message, Origin, Upid, quoted};

use super::Agent;
use crate::http::operator::Ask;
use crate::http::peer;
use crate::workload::{Executor, ExecutorAddress, ExecutorState};

/// How many connections are remembered for each container. An older one is checked again.
const REMEMBERED: usize = 8;
/// The lists in `/proc` can skip an entry while others are removed, and Apache's drivers do not repeat a registration.
const ATTEMPTS: usize = 3;
/// The pause between checks while a restarted agent has not found the container's processes yet.
const RETRY: Duration = Duration::from_millis(50);

/// Which executor a message claims to come from.
pub(super) enum Claim {
    Named(FrameworkId, ExecutorId),
    /// The executor of this framework that registered with the sender's address.
    OfFramework(FrameworkId),
    /// The executor that registered with the sender's address.
    Registered,
}

/// A message that only an executor may send.
pub(super) trait FromExecutor: Message {
    fn claim(&self) -> Claim;
}

impl FromExecutor for RegisterExecutorMessage {
    fn claim(&self) -> Claim {
        Claim::Named(self.framework_id.clone(), self.executor_id.clone())
    }
}

impl FromExecutor for ReregisterExecutorMessage {
    fn claim(&self) -> Claim {
        Claim::Named(self.framework_id.clone(), self.executor_id.clone())
    }
}

impl FromExecutor for StatusUpdateMessage {
    fn claim(&self) -> Claim {
        Claim::OfFramework(self.update.framework_id.clone())
    }
}

impl FromExecutor for ExecutorToFrameworkMessage {
    fn claim(&self) -> Claim {
        Claim::OfFramework(self.framework_id.clone())
    }
}

impl FromExecutor for ReconnectExecutorMessage {
    fn claim(&self) -> Claim {
        Claim::Registered
    }
}

impl FromExecutor for Ask {
    fn claim(&self) -> Claim {
        Claim::Registered
    }
}

type Handle = Box<dyn FnOnce(&mut Agent, &Upid, &mut Context<Agent>) + Send>;

/// A message that waits for the check of its connection.
struct Waiting {
    from: Upid,
    claim: Claim,
    handle: Handle,
    /// Bounds the queue: the connection is not read while too many of its messages wait.
    _delivery: Delivery,
}

/// The connections of drivers.
#[derive(Default)]
pub(super) struct DriverConnections {
    verified: BTreeMap<ContainerId, VecDeque<Origin>>,
    /// The messages of each connection that is being checked, in order. The check is for the first one.
    waiting: BTreeMap<Origin, VecDeque<Waiting>>,
}

impl DriverConnections {
    /// A container has terminated.
    pub(super) fn forget(&mut self, container_id: &ContainerId) {
        self.verified.remove(container_id);
    }

    fn remember(&mut self, container_id: ContainerId, origin: Origin) {
        let origins = self.verified.entry(container_id).or_default();
        origins.push_front(origin);
        origins.truncate(REMEMBERED);
    }
}

/// What to do with a message.
enum Verdict {
    Handle,
    Refuse,
    Check(ContainerId),
}

/// The result of a check.
enum Holder {
    Container,
    Other,
    /// The container has no known processes.
    Unknown,
}

/// Wraps the handler of a message, so that it runs only if the message comes from the executor's container.
pub(super) fn authenticated<M: FromExecutor>(
    handler: fn(&mut Agent, &Upid, M, &mut Context<Agent>),
) -> impl Fn(&mut Agent, &Upid, M, &mut Context<Agent>) + Send + 'static {
    move |agent, from, message, ctx| {
        // Without a connection, the sender is on the agent's own node or in a simulation.
        let Some(delivery) = ctx.take_delivery() else { return handler(agent, from, message, ctx) };
        let Some(origin) = delivery.origin() else { return agent.refuse_driver(from, ctx) };
        let claim = message.claim();
        let handle: Handle = Box::new(move |agent, from, ctx| handler(agent, from, message, ctx));
        let queue = agent.drivers.waiting.entry(origin).or_default();
        queue.push_back(Waiting { from: from.clone(), claim, handle, _delivery: delivery });
        if queue.len() == 1 {
            agent.handle_waiting(origin, ctx);
        }
    }
}

fn driver_of(executor: &Executor) -> Option<&Upid> {
    match &executor.address {
        Some(ExecutorAddress::Process(upid)) => Some(upid),
        _ => None,
    }
}

impl Agent {
    fn judge(&self, origin: Origin, from: &Upid, claim: &Claim) -> Verdict {
        let is_live = |executor: &Executor| executor.state != ExecutorState::Terminated;
        let container_id = match claim {
            Claim::Named(framework_id, executor_id) => {
                let named = self.workload.caller(framework_id, executor_id).ok().map(|it| &it.container_id);
                // The answer goes to the claimed address. A shutdown would kill the executor that really is there.
                let is_at_address =
                    |it: &Executor| driver_of(it).is_some_and(|it| it.address() == from.address());
                let mut others = self.workload.executors().filter(|(_, it)| Some(&it.container_id) != named);
                if from.claimed_from().is_some() && others.any(|(_, it)| is_live(it) && is_at_address(it)) {
                    return Verdict::Refuse;
                }
                named
            }
            Claim::OfFramework(framework_id) => {
                let executors =
                    self.workload.framework(framework_id).into_iter().flat_map(|it| it.executors.values());
                let senders = executors.filter(|it| driver_of(it) == Some(from));
                senders.max_by_key(|it| is_live(it)).map(|it| &it.container_id)
            }
            Claim::Registered => self.workload.container_of(from),
        };
        match container_id {
            Some(id) if !self.drivers.verified.get(id).is_some_and(|it| it.contains(&origin)) => {
                Verdict::Check(id.clone())
            }
            // The handlers refuse a sender that is no executor.
            _ => Verdict::Handle,
        }
    }

    /// Handles the queued messages of a connection, until one of them needs a check.
    fn handle_waiting(&mut self, origin: Origin, ctx: &mut Context<Self>) {
        while let Some(first) = self.drivers.waiting.get(&origin).and_then(VecDeque::front) {
            match self.judge(origin, &first.from, &first.claim) {
                Verdict::Check(container_id) => {
                    let is_link = first.from.claimed_from().is_none();
                    return self.check_connection(origin, container_id, is_link, ctx);
                }
                Verdict::Handle => self.settle_first(origin, true, ctx),
                Verdict::Refuse => self.settle_first(origin, false, ctx),
            }
        }
        self.drivers.waiting.remove(&origin);
    }

    fn settle_first(&mut self, origin: Origin, is_accepted: bool, ctx: &mut Context<Self>) {
        match self.drivers.waiting.get_mut(&origin).and_then(VecDeque::pop_front) {
            Some(first) if is_accepted => (first.handle)(self, &first.from, ctx),
            Some(first) => self.refuse_driver(&first.from, ctx),
            None => {}
        }
    }

    fn check_connection(
        &mut self,
        origin: Origin,
        container_id: ContainerId,
        is_link: bool,
        ctx: &mut Context<Self>,
    ) {
        let (containerizer, id) = (self.containerizer(), container_id.clone());
        let holder = ctx.blocking(move || {
            let holds = |processes: &[u32]| peer::is_held(processes, origin.peer, origin.local);
            let mut processes = Vec::new();
            for _ in 0..ATTEMPTS {
                processes = containerizer.as_ref().map(|it| it.processes(&id)).unwrap_or_default();
                // Another node in the agent's own program is trusted. Its HTTP requests are not: it may forward requests of clients.
                if holds(&processes) || is_link && holds(&[std::process::id()]) {
                    return Holder::Container;
                }
            }
            if processes.is_empty() { Holder::Unknown } else { Holder::Other }
        });
        ctx.then(holder, move |agent, holder, ctx| {
            let state = agent.workload.executor_of(&container_id).map(|it| it.state);
            match (holder, state) {
                (Ok(Holder::Unknown), Some(ExecutorState::Recovering)) => {
                    ctx.delay(RETRY, move |agent, ctx| agent.handle_waiting(origin, ctx));
                    return;
                }
                // The executor was removed in the meantime, so the message is judged again.
                (_, None) => {}
                // Nothing would remove a record for it.
                (Ok(Holder::Container), Some(ExecutorState::Terminated)) => {
                    agent.settle_first(origin, true, ctx)
                }
                (Ok(Holder::Container), _) => agent.drivers.remember(container_id, origin),
                _ => agent.settle_first(origin, false, ctx),
            }
            agent.handle_waiting(origin, ctx);
        });
    }

    /// No answer is sent, because the claimed address may belong to the real executor.
    fn refuse_driver(&self, from: &Upid, ctx: &Context<Self>) {
        tracing::warn!(from = %quoted(from), "ignoring a message that does not come from the executor's container");
        self.count("unauthenticated_executor_messages", ctx);
    }
}
