//! The parts of a [`Context`] that only daemons, drivers and proxies need.

use std::borrow::BorrowMut;
use std::sync::Arc;

use bytes::Bytes;

pub use crate::actor::ask::CANCELLED as ASK_CANCELLED;
use crate::actor::context::Context;
pub use crate::actor::context::with_sender;
use crate::actor::handlers::{Registration, erased_raw};
use crate::actor::process::Process;
#[cfg(feature = "http")]
use crate::actor::routes::Route;
use crate::actor::undeliverable::Header;
use crate::actor::upid::Upid;
use crate::base::clock::Stalls;
use crate::base::reason::{ExitReason, Undeliverable};
use crate::future::{Future, Promise};
#[cfg(feature = "http")]
use crate::http;
use crate::message::Message;
use crate::metrics::Queued;
use crate::net::unhandled::{Delivery, MessagePath};

/// Extends [`Context`] with encoded messages, connections and child processes of the operating system. Ordinary actors need none
/// of this, and much of it has no effect in a simulation.
pub trait DaemonContext<P: Process>: BorrowMut<Context<P>> {
    /// Installs `handler` for messages with the wire name `name`. It receives the sender, the name and the
    /// encoded body. A typed handler for the same name takes precedence.
    fn install_raw(
        &mut self,
        name: impl Into<String>,
        handler: impl Fn(&mut P, &Upid, &str, Bytes, &mut Context<P>) + Send + 'static,
    ) {
        let ctx: &mut Context<P> = self.borrow_mut();
        ctx.any.installed.push(Registration::Raw { name: name.into(), handler: erased_raw(handler) });
    }

    /// Installs `handler` for all messages that have no other handler or delegate. It receives the sender, the wire
    /// name and the encoded body, which [`send_raw_as`](Self::send_raw_as) can forward. Local messages are encoded too.
    fn install_fallback(
        &mut self,
        handler: impl Fn(&mut P, &Upid, &str, Bytes, &mut Context<P>) + Send + 'static,
    ) {
        let ctx: &mut Context<P> = self.borrow_mut();
        ctx.any.installed.push(Registration::Fallback(erased_raw(handler)));
    }

    /// Forwards messages with the wire name `name` to the local process `to`, preserving the sender. An
    /// installed handler for the same name takes precedence.
    fn delegate(&mut self, name: impl Into<String>, to: &Upid) {
        let ctx: &mut Context<P> = self.borrow_mut();
        ctx.any.installed.push(Registration::Delegate { name: name.into(), to: to.clone() });
    }

    /// Sends a message on behalf of `from`, to forward it. Other nodes accept it only if `from` is on this
    /// node.
    fn send_as(&mut self, from: &Upid, to: impl AsRef<Upid>, message: impl Message) {
        let ctx: &mut Context<P> = self.borrow_mut();
        ctx.node().send(from, to.as_ref(), message);
    }

    /// Like [`send_as`](Self::send_as), for an encoded message from [`install_raw`](Self::install_raw).
    fn send_raw_as(&mut self, from: &Upid, to: impl AsRef<Upid>, name: &str, body: Bytes) {
        let ctx: &mut Context<P> = self.borrow_mut();
        ctx.node().send_encoded(from, to.as_ref(), name, body, None);
    }

    /// Reports that this process has dropped a message instead of forwarding it. The message is counted and logged as
    /// [`Undeliverable`], and its `ask` fails.
    fn report_undeliverable(&mut self, from: &Upid, name: &str, reason: Undeliverable) {
        let ctx: &mut Context<P> = self.borrow_mut();
        ctx.node().undeliverable(reason, Header { from, to: ctx.upid(), name }, None);
    }

    /// Makes the process with this ID the parent of whatever it or its descendants [spawn](Context::spawn), so that its stop and its
    /// exit include them. It is not told of their exits. Like `PR_SET_CHILD_SUBREAPER` in prctl(2). Only a node's first call counts.
    fn confine_to(&mut self, id: &str) {
        let ctx: &mut Context<P> = self.borrow_mut();
        ctx.node().confined.get_or_init(|| id.to_owned());
    }

    /// Makes the local process `process` fail if it ever spends `limit` on one message, as
    /// [`RestartPolicy::stuck_after`](crate::RestartPolicy::stuck_after) does. Use it to write a custom supervisor.
    fn fail_if_stuck(&mut self, process: &Upid, limit: std::time::Duration) {
        let ctx: &mut Context<P> = self.borrow_mut();
        if let Some(instance) = ctx.node().instance(process) {
            instance.fail_if_stuck(limit);
        }
    }

    /// Reports that the process behind this proxy has exited. Pending `ask`s to the proxy fail and links to it fire,
    /// as if a supervisor had restarted the proxy. The proxy keeps running, and keeps its mailbox.
    fn report_exit(&mut self, reason: &ExitReason) {
        let ctx: &mut Context<P> = self.borrow_mut();
        ctx.node().report_exit(ctx.upid(), reason);
    }

    /// Reports whether the process behind this proxy responds. Each linker, on any node, gets [`Process::unresponsive`] or
    /// [`Process::responsive`] if that is news to it. Repeat the call during a silence, so that new linkers learn of it.
    fn report_responsive(&mut self, is_responsive: bool) {
        let ctx: &mut Context<P> = self.borrow_mut();
        ctx.node().set_proxy_responsive(ctx.upid(), is_responsive);
        if let Some(transport) = ctx.node().transport() {
            transport.report_responsive(ctx.upid(), is_responsive);
        }
    }

    /// Drops all further remote messages except those from `sender`. Local messages are unaffected.
    fn accept_only_from(&mut self, sender: &Upid) {
        let ctx: &mut Context<P> = self.borrow_mut();
        ctx.any.only_sender = Some(sender.clone());
    }

    /// Takes the [`Delivery`] of the current message in a typed handler. Returns `None` if the message is
    /// local, came over a simulated network, or its `Delivery` was already taken.
    fn take_delivery(&mut self) -> Option<Delivery> {
        let ctx: &mut Context<P> = self.borrow_mut();
        ctx.any.held.take().map(Delivery)
    }

    /// Declares that this process looks up the owners of its senders' sockets.
    ///
    /// Over Apache's wire protocol, the response to a connection's first message is then delayed until its
    /// [`Delivery`] is dropped, for at most 3 s. This keeps the socket open during the lookup, even if the
    /// client closes the connection after each response.
    fn inspect_connections(&mut self) {
        let ctx: &mut Context<P> = self.borrow_mut();
        ctx.any.upid.mark_inspecting();
    }

    /// Returns whether `from`, the sender of a message, is the process that this one has linked to as `linked`.
    ///
    /// Comparing the two PIDs is not enough. A node that was dialed at one address may reply from the address that it
    /// advertises. Over Apache's wire protocol, the sender's PID is [unverified](Upid::claimed_from).
    ///
    /// Use this for the first reply only. Compare later senders with the sender of that reply.
    fn is_same_process(&self, from: &Upid, linked: &Upid) -> bool {
        let ctx: &Context<P> = self.borrow();
        ctx.node().is_same_process(from, linked)
    }

    /// Returns how messages to `to` travel now, for [`Upid::pinned_to`]. Starts to connect if there is no connection.
    fn path_to(&self, to: &Upid) -> MessagePath {
        let ctx: &Context<P> = self.borrow();
        match ctx.node().transport() {
            Some(transport) if to.address() != ctx.address() => transport.path_to(to),
            _ => MessagePath::Direct,
        }
    }

    /// Returns whether the node of `peer` knows this node by an [alias](Upid::is_alias) on the current link.
    fn has_alias_at(&self, peer: &Upid) -> bool {
        let ctx: &Context<P> = self.borrow();
        ctx.node().transport().is_some_and(|transport| transport.has_alias_at(peer))
    }

    /// Returns why the node of `peer` has refused the latest attempt to connect, or why the TLS handshake with it has failed.
    /// Returns `None` after any other outcome. Only the latest few refusals are kept, so call it in [`Process::exited`].
    fn refusal_by(&self, peer: &Upid) -> Option<String> {
        let ctx: &Context<P> = self.borrow();
        ctx.node().transport()?.refusal_by(peer)
    }

    /// Like `link`, but forces a new connection. Use it when the current connection may be half-open.
    fn link_reconnect(&mut self, to: impl AsRef<Upid>) {
        let ctx: &mut Context<P> = self.borrow_mut();
        ctx.node().link(&ctx.any.upid, to.as_ref(), true);
    }

    /// Returns a summary of this node's stalls.
    fn stalls(&self) -> Stalls {
        let ctx: &Context<P> = self.borrow();
        ctx.node().environment().stalls()
    }

    /// Reaps a child OS process. The future resolves to its raw wait status (see waitpid(2)), or to `None` if
    /// it is not a child of this program.
    ///
    /// Concurrent callers for the same PID all get the status. A call made after the child was reaped gets
    /// `None`.
    fn reap(&mut self, os_pid: u32) -> Future<Option<i32>> {
        let ctx: &mut Context<P> = self.borrow_mut();
        let (promise, future) = Promise::new();
        ctx.node().environment().reap(os_pid, promise);
        future
    }

    /// Adds a gauge of the seconds elapsed since this call. Replaces any metric with the same name.
    fn uptime_gauge(&mut self, name: &str) {
        let ctx: &mut Context<P> = self.borrow_mut();
        let (node, started) = (Arc::downgrade(ctx.node()), ctx.now());
        ctx.pull_gauge(name, move |_| {
            node.upgrade().map_or(f64::NAN, |node| (node.environment().now() - started).as_secs_f64())
        });
    }

    /// Adds a gauge of the number of `kind` events in this process's queue. Replaces any metric with the same
    /// name.
    fn queue_gauge(&mut self, name: &str, kind: Queued) {
        let ctx: &mut Context<P> = self.borrow_mut();
        ctx.any.upid.mark_listed();
        ctx.node().metrics().add_queue(name, &ctx.any.upid, kind);
    }

    /// Allows cross-origin requests from the other nodes in this node's group, each given as `host:port`.
    /// Replaces the previous list. See [`AccessPolicy::origins`](crate::access::AccessPolicy::origins).
    #[cfg(feature = "http")]
    fn set_group_origins(&mut self, origins: Vec<String>) {
        let ctx: &mut Context<P> = self.borrow_mut();
        ctx.node().change_access(|access| access.group_origins = origins);
    }

    /// Declares that this node has a guard if its operator has asked for authentication. Without a guard, its routes are then served
    /// whatever their realm, to the peers that its access policy trusts.
    #[cfg(feature = "http")]
    fn open_realms(&mut self) {
        let ctx: &mut Context<P> = self.borrow_mut();
        ctx.node().open_realms();
    }

    /// Proxies an HTTP request to another node and streams the response back, including a WebSocket upgrade
    /// if the request asks for one (feature `websocket`; 501 without it). A slow client applies backpressure to the other
    /// node.
    #[cfg(feature = "http")]
    fn forward(&mut self, to: crate::Address, request: http::Outgoing) -> Future<http::Response> {
        let ctx: &mut Context<P> = self.borrow_mut();
        let (promise, answer) = Promise::new();
        match ctx.node().transport() {
            Some(transport) => transport.forward(to, request, promise),
            None => promise.set(http::Response::new(http::StatusCode::SERVICE_UNAVAILABLE)),
        }
        answer
    }

    /// Serves requests under `path` without going through this process's queue. `handler` runs on the
    /// connection's thread, and typically reads a snapshot that this process publishes.
    #[cfg(feature = "http")]
    fn route_shared(
        &mut self,
        path: &str,
        options: http::RouteOptions,
        handler: impl Fn(http::Request) -> http::Answer + Send + Sync + 'static,
    ) {
        let ctx: &mut Context<P> = self.borrow_mut();
        let route = Route { shared: Some(Arc::new(handler)), ..Route::of::<P>(options) };
        ctx.any.upid.mark_listed();
        ctx.node().add_route(ctx.any.upid.id(), &http::normalized(path), route);
    }

    /// Like [`Context::route_with`], for a path below the process `id`, so that several processes can serve one API. The route is
    /// reachable while a process `id` runs. After this process has exited, it answers 503 until another one takes it over.
    #[cfg(feature = "http")]
    fn route_under<R: Into<http::Answer>>(
        &mut self,
        id: &str,
        path: &str,
        options: http::RouteOptions,
        handler: impl Fn(&mut P, http::Request, &mut Context<P>) -> R + Send + 'static,
    ) {
        let ctx: &mut Context<P> = self.borrow_mut();
        if id == ctx.any.upid.id() {
            return ctx.route_with(path, options, handler);
        }
        let path = http::normalized(path);
        ctx.node().add_route(
            id,
            &path,
            Route { served_by: Some(ctx.any.upid.clone()), ..Route::of::<P>(options) },
        );
        ctx.install_route(path, handler);
    }
}

impl<P: Process> DaemonContext<P> for Context<P> {}
