//! Support for proxies: processes that stand in for another process, such as an actor that moves between nodes.

use bytes::Bytes;

use crate::context::Context;
use crate::exit::ExitReason;
use crate::handlers::Registration;
use crate::process::Process;
use crate::undeliverable::{Header, Undeliverable};
use crate::upid::Upid;

impl<P: Process> Context<P> {
    /// Installs `handler` for all messages that have no other handler or delegate. It receives the sender, the wire
    /// name and the encoded body, which [`send_raw_as`](Self::send_raw_as) can forward. Local messages are encoded too.
    pub fn install_fallback(
        &mut self,
        handler: impl Fn(&mut P, &Upid, &str, Bytes, &mut Context<P>) + Send + 'static,
    ) {
        self.installed.push(Registration::Fallback(Box::new(handler)));
    }

    /// Reports that this process has dropped a message instead of forwarding it. The message is counted and logged as
    /// [`Undeliverable`], and its `ask` fails.
    pub fn report_undeliverable(&mut self, from: &Upid, name: &str, reason: Undeliverable) {
        self.node().undeliverable(reason, Header { from, to: self.upid(), name }, None);
    }

    /// Reports that the process behind this proxy has exited. Pending `ask`s to the proxy fail and links to it fire,
    /// as if a supervisor had restarted the proxy. The proxy keeps running, and keeps its mailbox.
    pub fn report_exit(&mut self, reason: &ExitReason) {
        self.node().report_exit(self.upid(), reason);
    }
}
