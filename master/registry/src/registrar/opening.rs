//! Opens the disk and starts the Raft member.

use libprocess::{Context, Future};
use mesos_detector::Lineage;

use super::{Open, Registrar, RegistryFailure, SharedError, State};
use crate::disk::{Disk, LogError, bootstrap_group};
use crate::raft::{Member, Members, Stored};

/// An open disk with its contents, and the lineage that fenced it.
pub(super) type Opened = Result<(Box<dyn Disk>, Stored, Option<Lineage>), LogError>;

impl Registrar {
    pub(super) fn open_disk(&mut self, ctx: &mut Context<Self>) {
        self.state = State::Opening;
        let (id, secret) = ctx.uuid().as_u64_pair();
        self.fencing.new_secret = secret;
        // ID 0 is reserved for "no member" and "no group".
        let id = id.max(1);
        let group = ctx.uuid().as_u64_pair().1.max(1);
        self.discovery.new_group = group;
        let (storage, own) = (self.storage.clone(), self.own_address(ctx));
        let is_alone = self.initial_group.masters().iter().all(|master| master.to_string() == own);
        let bootstraps = is_alone && self.may_bootstrap;
        let opened = ctx.try_blocking(move || {
            let (mut disk, mut stored) = storage.open(id)?;
            if bootstraps && stored.is_unused() {
                let id = stored.snapshot.member_id;
                let members = Members { group, by_id: [(id, own)].into() };
                stored = bootstrap_group(&members, id, &mut *disk)?;
            }
            Ok((disk, stored, storage.fenced_by()?))
        });
        self.start_member(opened, ctx);
    }

    /// Starts the member once the disk is open.
    pub(super) fn start_member(&mut self, opened: Future<Opened>, ctx: &mut Context<Self>) {
        self.disk_access += 1;
        let access = self.disk_access;
        ctx.timeout(self.fetch_timeout, move |this, _| {
            let is_opening = matches!(this.state, State::Opening) && this.disk_access == access;
            let is_alone = this.member().is_some_and(Member::is_only_voter);
            if is_opening || (is_alone && this.recovery.is_some()) {
                this.fail(RegistryFailure::ReadTimeout(this.fetch_timeout));
            }
        });
        ctx.then(opened, |this, result, ctx| {
            if !matches!(this.state, State::Opening) {
                return;
            }
            let (disk, stored, fenced_by) = match result {
                Ok(Ok(opened)) => opened,
                Ok(Err(error)) => return this.fail(RegistryFailure::Log(SharedError::new(error))),
                Err(_) => return this.fail(RegistryFailure::OpenPanicked),
            };
            // Only the bootstrapping master knows of the new group, so it campaigns without waiting for a
            // timeout.
            let has_bootstrapped =
                stored.snapshot.index == 1 && stored.entries.is_empty() && stored.hard_state.term == 1;
            let seed = ctx.uuid().as_u64_pair().0;
            let member = Member::new(stored, seed, this.snapshot_after, ctx.now()).and_then(|mut member| {
                if has_bootstrapped && !member.is_raft_leader() {
                    member.campaign()?;
                }
                Ok(member)
            });
            match member {
                Ok(member) => {
                    this.state = State::Open(Box::new(Open { member, disk }));
                    if let Some(lineage) = fenced_by {
                        return this.become_fenced(lineage, ctx);
                    }
                    (this.members_key, this.leadership_key) = (None, None);
                    this.update_known_masters(ctx);
                    this.discover(ctx);
                    this.answer_readers(ctx);
                    this.drive(ctx);
                }
                Err(error) => this.fail(RegistryFailure::Raft(SharedError::new(error))),
            }
        });
    }
}
