//! The driver loop that runs after every event: proposes operations, starts writes, sends messages and
//! replies to callers.

use std::time::Duration;

use libprocess::Context;
use prost::Message as _;

use super::failure::{RegistryFailure, SharedError};
use super::{Proposal, Registrar, RegistrarError, State, reject};
use crate::raft::{AppliedBatch, Member, Output, SnapshotJob, TICK, Write};
use crate::state::Batch;

/// The soft size limit of a log entry, in bytes. The operation that exceeds it is the last in the batch.
const ENTRY_BYTES: usize = 512 << 10;
/// No further batch is proposed while so many bytes are uncommitted. The log has no turns, so the others wait in the queue.
const UNCOMMITTED_BYTES_MAX: usize = 1 << 20;

impl Registrar {
    fn tick(&mut self, ctx: &mut Context<Self>) {
        self.is_ticking = false;
        let State::Open(open) = &mut self.state else { return };
        open.member.tick(ctx.now());
        self.resend_pieces(ctx);
        self.discover(ctx);
        self.ask_new_master(ctx);
        self.check_peers(ctx);
        self.record_moved_members(ctx.now());
        self.drive(ctx);
    }

    /// Schedules the next tick, unless one is scheduled or there is no timeout to track.
    pub(super) fn keep_ticking(&mut self, ctx: &mut Context<Self>) {
        let State::Open(open) = &self.state else { return };
        if !self.is_ticking && (open.member.needs_ticks() || self.change.is_some()) {
            self.is_ticking = true;
            ctx.delay(TICK, Self::tick);
        }
    }

    /// Proposes queued operations and executes the member's output. Call this after every event.
    pub(super) fn drive(&mut self, ctx: &mut Context<Self>) {
        self.propose();
        self.continue_change(ctx.now());
        let own = self.member().is_some_and(Member::should_announce).then(|| self.own_address(ctx));
        let State::Open(open) = &mut self.state else { return };
        if let Some(own) = own {
            open.member.announce(&own);
        }
        let Output { messages, write, applied, snapshot } = match open.member.take_output() {
            Ok(output) => output,
            Err(error) => return self.fail(RegistryFailure::Raft(SharedError::new(error))),
        };
        // Update the lease before sending any message that lets another member be elected.
        self.lease.set(open.member.term(), open.member.lease_until());
        self.directory.set(open.member.registry().directory.clone());
        self.update_members(ctx);
        for message in messages {
            self.send(message, ctx);
        }
        if let Some(write) = write {
            self.write(write, ctx);
        }
        let has_applied = !applied.is_empty();
        if has_applied {
            self.wake_watchers();
        }
        for batch in applied {
            self.answer(batch, ctx);
        }
        if let Some(job) = snapshot {
            Self::make_snapshot(job, ctx);
        }
        self.keep_ticking(ctx);
        self.notify_listener(ctx);
        // The commit may have made room for the next batch.
        if has_applied && !self.queue.is_empty() {
            self.drive(ctx);
        }
    }

    /// Applies a changed membership or member address to the peer table.
    fn update_members(&mut self, ctx: &mut Context<Self>) {
        let State::Open(open) = &self.state else { return };
        let key = Some(open.member.n_changes());
        if self.members_key == key {
            return;
        }
        self.members_key = key;
        self.peers.update(&open.member.members().by_id);
        let ids = open.member.ids();
        self.outgoing.retain(|id, _| ids.contains(id));
        self.update_known_masters(ctx);
        self.start_probes(ctx);
        self.check_peers(ctx);
    }

    fn propose(&mut self) {
        let State::Open(open) = &mut self.state else { return };
        let member = &mut open.member;
        if !member.is_raft_leader() {
            if !self.queue.is_empty() || !self.proposed.is_empty() {
                self.reject_operations(&RegistrarError::NotLeading { leader: self.leader() });
            }
            if self.listener.is_some() {
                self.abort_recovery();
            }
            return;
        }
        if let Some(recovery) = self.recovery.as_mut().filter(|it| it.proposed_in != Some(member.term())) {
            recovery.proposed_in = Some(member.term());
            self.queue.push_front(recovery.operation.encoded_len(), (recovery.operation.clone(), None));
        }
        // Raft rejects proposals during a leadership transfer. Keep them queued, because the transfer may
        // fail.
        if member.is_writing() || member.is_transferring() {
            return;
        }
        let is_current = |proposal: &&Proposal| proposal.term == member.term();
        let mut n_uncommitted: usize =
            self.proposed.values().filter(is_current).map(|proposal| proposal.n_bytes).sum();
        while !self.queue.is_empty() && n_uncommitted < UNCOMMITTED_BYTES_MAX {
            let (mut operations, mut callers, mut size) = (Vec::new(), Vec::new(), 0);
            while size < ENTRY_BYTES
                && let Some((n_bytes, (operation, caller))) = self.queue.pop()
            {
                size += n_bytes;
                operations.push(operation);
                callers.push(caller);
            }
            let secret = member.state_machine().ancestry.secret.is_none().then_some(self.fencing.new_secret);
            match member.propose(&Batch { operations, secret }) {
                Some((index, term)) => {
                    self.proposed.insert(index, Proposal { term, n_bytes: size, callers });
                    n_uncommitted += size;
                }
                None => {
                    reject(callers, &RegistrarError::NotLeading { leader: None });
                    if let Some(recovery) = &mut self.recovery {
                        recovery.proposed_in = None;
                    }
                }
            }
        }
    }

    fn write(&mut self, write: Write, ctx: &mut Context<Self>) {
        let State::Open(open) = &mut self.state else { return };
        let began = ctx.now();
        let job = open.disk.submit(write);
        let written = ctx.try_blocking(job);
        self.disk_access += 1;
        let (access, at_most) = (self.disk_access, self.store_timeout);
        // The disk may hang. A master that cannot write must fail rather than appear healthy.
        ctx.timeout(at_most, move |this, _| {
            if this.disk_access == access && matches!(this.state, State::Open(_)) {
                this.fail(RegistryFailure::WriteTimeout(at_most));
            }
        });
        ctx.then(written, move |this, result, ctx| {
            this.disk_access += 1;
            let State::Open(open) = &mut this.state else { return };
            match result {
                Ok(Ok(())) => {
                    if this.recovery.is_none() {
                        let window = Duration::from_secs(86_400);
                        ctx.metrics().timer("registrar/state_store", window).record(ctx.now() - began);
                    }
                    open.member.persisted();
                    this.drive(ctx);
                }
                Ok(Err(error)) => this.fail(RegistryFailure::Log(SharedError::new(error))),
                Err(_) => this.fail(RegistryFailure::WritePanicked),
            }
        });
    }

    fn make_snapshot(job: SnapshotJob, ctx: &mut Context<Self>) {
        let made = ctx.try_blocking(move || job.make());
        ctx.then(made, move |this, made, ctx| {
            let State::Open(open) = &mut this.state else { return };
            match made {
                Ok(made) => {
                    open.member.snapshot_made(made);
                    this.drive(ctx);
                }
                Err(_) => this.fail(RegistryFailure::SnapshotPanicked),
            }
        });
    }

    fn answer(&mut self, batch: AppliedBatch, ctx: &mut Context<Self>) {
        let Some(Proposal { term, callers, .. }) = self.proposed.remove(&batch.index) else { return };
        if term != batch.term {
            // Another leader's entry overwrote this batch.
            return reject(callers, &RegistrarError::NotLeading { leader: None });
        }
        for (caller, outcome) in callers.into_iter().zip(batch.outcomes) {
            match caller {
                Some(reply) => {
                    reply.set(Ok(outcome));
                }
                None => self.finish_recovery(ctx),
            }
        }
    }

    fn finish_recovery(&mut self, ctx: &mut Context<Self>) {
        let State::Open(open) = &self.state else { return };
        if let Some(recovery) = self.recovery.take() {
            ctx.metrics().timer("registrar/state_fetch", None).record(ctx.now() - recovery.began);
            recovery.reply.set(Ok(open.member.registry().clone()));
        }
    }
}
