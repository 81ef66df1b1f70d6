//! The actor that owns the agent's identity and its checkpoints.

use std::sync::Arc;

use libprocess::{Context, Deferred, Future, Process, Promise};
use mesos_api::error::with_causes;
use mesos_checkpoint::journal::{Journal, Journaled};
use mesos_checkpoint::{CheckpointError, Disk, Layout, Write, journal};

use super::{Claim, Current, Fingerprint, Identity};

/// Says who the agent was, and checkpoints who it has become.
pub(crate) struct IdentityManager {
    identity: Identity,
    /// Whether `identity` is on disk, or in the journal.
    is_stored: bool,
    /// The work directory's fingerprint now. Empty on a simulated host.
    fingerprint: Fingerprint,
    layout: Layout,
    journal: Journal<IdentityManager>,
    on_write_error: Deferred<String>,
}

impl IdentityManager {
    /// `identity` has been read from `disk`.
    pub(crate) fn new(
        identity: Identity,
        fingerprint: Fingerprint,
        layout: Layout,
        disk: Arc<dyn Disk>,
        on_write_error: Deferred<String>,
    ) -> IdentityManager {
        let journal = Journal::new(disk);
        IdentityManager { identity, is_stored: true, fingerprint, layout, journal, on_write_error }
    }

    /// Returns what to register with.
    pub(crate) fn claim(&self, now: &Current) -> Claim {
        self.identity.claim(now, &self.fingerprint)
    }

    /// The master has confirmed a registration.
    pub(crate) fn confirm(&mut self, now: &Current) {
        let confirmed = self.identity.confirmed(now, &self.fingerprint);
        self.is_stored &= confirmed == self.identity;
        self.identity = confirmed;
    }

    /// Checkpoints the confirmed identity. After a failed write, the next call tries again.
    pub(crate) fn store(&mut self, ctx: &mut Context<Self>) -> Future<()> {
        if !std::mem::replace(&mut self.is_stored, true) {
            self.identity.writes(&self.layout).into_iter().for_each(|write| journal::write(self, write));
        }
        let (promise, tried) = Promise::new();
        journal::then(self, |_, _| promise.set(()));
        journal::run(self, ctx);
        tried
    }
}

impl Process for IdentityManager {}

impl Journaled for IdentityManager {
    fn journal(&mut self) -> &mut Journal<Self> {
        &mut self.journal
    }

    fn write_failed(&mut self, _: Write, error: &CheckpointError, _: &mut Context<Self>) {
        self.is_stored = false;
        self.on_write_error.call(with_causes(error));
    }

    fn write_panicked(&mut self, ctx: &mut Context<Self>) {
        ctx.terminate_self();
    }
}
