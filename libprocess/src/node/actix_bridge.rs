//! Runs existing actix actors on a node, and lets processes on any node send to them.

use actix::dev::ToEnvelope;
use actix::{Actor, Addr, Handler};

use super::Node;
use crate::actor::context::Context;
use crate::actor::process::Process;
use crate::actor::undeliverable::Header;
use crate::actor::upid::Upid;
use crate::base::reason::Undeliverable;
use crate::message::{Ask, Message};

impl Node {
    /// Starts an actix actor on one of this node's arbiters. It runs until it stops itself or its last address is
    /// dropped, as in any actix system. It reaches processes through a clone of this node, with [`send`](Self::send)
    /// and [`ask`](Self::ask). An [`ActixBridge`] makes it reachable for processes.
    pub fn start_actix<A>(&self, create: impl FnOnce(&mut actix::Context<A>) -> A + Send + 'static) -> Addr<A>
    where
        A: Actor<Context = actix::Context<A>>,
    {
        A::start_in_arbiter(self.next_arbiter(), create)
    }
}

type Install<A> = fn(&mut Context<ActixBridge<A>>);

/// A process that gives an actix actor an ID, so that processes on any node can send to it and ask it. The bridge
/// fails when it finds that the actor has stopped.
///
/// ```
/// use libprocess::{ActixBridge, Node};
///
/// #[derive(serde::Serialize, serde::Deserialize, libprocess::Message)]
/// #[message(reply = u64)]
/// struct Double(u64);
///
/// impl actix::Message for Double {
///     type Result = u64;
/// }
///
/// struct Calculator;
///
/// impl actix::Actor for Calculator {
///     type Context = actix::Context<Self>;
/// }
///
/// impl actix::Handler<Double> for Calculator {
///     type Result = u64;
///     fn handle(&mut self, Double(n): Double, _: &mut Self::Context) -> u64 {
///         2 * n
///     }
/// }
///
/// let node = Node::local()?;
/// let address = node.start_actix(|_| Calculator);
/// let calculator = node.spawn("calculator", ActixBridge::new(address).ask::<Double>())?;
/// let timeout = std::time::Duration::from_secs(60);
/// assert_eq!(node.ask(&calculator, Double(21), timeout).wait(timeout)?, 42);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub struct ActixBridge<A: Actor> {
    address: Addr<A>,
    installs: Vec<Install<A>>,
}

impl<A: Actor> ActixBridge<A> {
    /// Creates a bridge that passes on no message yet.
    pub fn new(address: Addr<A>) -> ActixBridge<A> {
        ActixBridge { address, installs: Vec::new() }
    }

    /// Passes messages of type `M` to the actor, and ignores its result.
    #[must_use]
    pub fn send<M>(mut self) -> ActixBridge<A>
    where
        M: Message + actix::Message<Result: Send>,
        A: Handler<M, Context: ToEnvelope<A, M>>,
    {
        self.installs.push(|ctx| {
            ctx.install_from(|bridge, from, message: M, ctx| {
                if bridge.accepts(from, M::name(), ctx) {
                    bridge.address.do_send(message);
                }
            });
        });
        self
    }

    /// Passes requests of type `M` to the actor, and replies with its result.
    #[must_use]
    pub fn ask<M>(mut self) -> ActixBridge<A>
    where
        M: Ask + actix::Message<Result = <M as Ask>::Reply>,
        A: Handler<M, Context: ToEnvelope<A, M>>,
    {
        self.installs.push(|ctx| {
            ctx.install_from(|bridge, from, request: M, ctx| {
                if !bridge.accepts(from, M::name(), ctx) {
                    return;
                }
                let reply = ctx.spawn_task(bridge.address.send(request));
                let asker = from.clone();
                ctx.then(reply, move |_, reply, ctx| match reply {
                    Ok(Ok(reply)) => {
                        let reply = (M::reply_format().any.wrap)(crate::future::boxed(reply));
                        ctx.node().send_any(ctx.upid(), &asker, reply);
                    }
                    Ok(Err(error)) => ctx.fail(format_args!("the actix actor did not reply: {error}")),
                    Err(error) => ctx.fail(error),
                });
            });
        });
        self
    }

    fn accepts(&self, from: &Upid, name: &str, ctx: &mut Context<Self>) -> bool {
        let is_connected = self.address.connected();
        if !is_connected {
            ctx.node().undeliverable(Undeliverable::NoProcess, Header { from, to: ctx.upid(), name }, None);
            ctx.fail("the actix actor has stopped");
        }
        is_connected
    }
}

impl<A: Actor> Process for ActixBridge<A> {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        self.installs.iter().for_each(|install| install(ctx));
    }
}
