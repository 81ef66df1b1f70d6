//! Fences the masters that a restore has superseded, so that they cannot form a second cluster.
//!
//! Every master of a restored group sends [`Fence`] to the members of the former groups and to the masters that it
//! knows, for as long as it runs. It also answers `Hello` with `Fence`, so a returning master that contacts it is
//! fenced before its first election timeout. A fenced master records that on disk and leaves Raft. It keeps running,
//! to pass the news on to its old peers and to agents.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use libprocess::{Context, Time, Timer, Upid};
use mesos_detector::{HostPort, Lineage};

use super::messages::{Fence, Superseded};
use super::peers::REGISTRAR;
use super::{ChangeError, Registrar, RegistrarError, State};
use crate::raft::FORMER_MAX;

/// Shorter than the election timeout.
const PROBE_INTERVAL: Duration = Duration::from_millis(500);
/// How long an old master is reported after its last reply.
const REPLY_TTL: Duration = Duration::from_secs(5);
/// How long a refusal is reported. Detectors repeat it about every 15 s.
const REFUSAL_TTL: Duration = Duration::from_secs(30);

/// Evidence that two lineages of this cluster are running.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LineageConflict {
    /// A master of an older lineage is running.
    OldMaster {
        /// Its address.
        master: HostPort,
        /// False if it could not authenticate this master, and may still acknowledge writes.
        is_fenced: bool,
    },
    /// An agent or a driver refuses this master, because it has seen this newer lineage.
    Refused(Lineage),
}

#[derive(Default)]
pub(super) struct Fencing {
    /// The secret that this master proposes if it leads a group without a secret.
    pub(super) new_secret: u64,
    /// The masters that are probed, by the nonce that identifies their replies.
    probed: BTreeMap<u64, HostPort>,
    /// Whether each old master is fenced, and when it last replied.
    old_masters: BTreeMap<HostPort, (bool, Time)>,
    refused: Option<Lineage>,
    refusal_expiry: Option<Timer>,
}

impl Fencing {
    pub(super) fn conflicts(&self) -> Vec<LineageConflict> {
        let old = self.old_masters.iter();
        old.map(|(master, &(is_fenced, _))| LineageConflict::OldMaster { master: master.clone(), is_fenced })
            .chain(self.refused.map(LineageConflict::Refused))
            .collect()
    }
}

impl Registrar {
    /// The lineage of this master's registry. `None` while it belongs to no group.
    fn own_lineage(&self) -> Option<Lineage> {
        let (State::Open(open) | State::Fenced(open, _)) = &self.state else { return None };
        (!open.member.waits_for_group()).then(|| open.member.state_machine().lineage())
    }

    /// The lineage that fenced this master, or else its own lineage.
    pub(super) fn newest_lineage(&self) -> Option<Lineage> {
        if let State::Fenced(_, by) = &self.state { Some(*by) } else { self.own_lineage() }
    }

    /// If this group was restored, starts probing the other masters that are not probed yet.
    pub(super) fn start_probes(&mut self, ctx: &mut Context<Self>) {
        let restored = self.member().map(|it| it.state_machine()).filter(|it| it.lineage().generation > 0);
        let Some(state) = restored else { return };
        let former = state.ancestry.former_masters.iter().filter_map(|master| master.parse().ok());
        let masters: BTreeSet<HostPort> = former.chain(self.known_masters.addresses().cloned()).collect();
        let own = self.own_address(ctx);
        for master in masters.into_iter().filter(|master| master.to_string() != own) {
            if self.fencing.probed.values().all(|probed| *probed != master) {
                let nonce = ctx.uuid().as_u64_pair().0;
                self.fencing.probed.insert(nonce, master.clone());
                self.probe(master, nonce, ctx);
            }
        }
    }

    fn probe(&mut self, master: HostPort, nonce: u64, ctx: &mut Context<Self>) {
        if self.fencing.old_masters.get(&master).is_some_and(|(_, at)| ctx.now() - *at > REPLY_TTL) {
            self.fencing.old_masters.remove(&master);
            self.conflicts_changed(ctx);
        }
        let name = master.clone();
        let resolved = ctx.try_blocking(move || name.resolve().unwrap_or_default());
        ctx.then(resolved, move |this, addresses, ctx| {
            let Some(state) = this.member().map(|member| member.state_machine()) else { return };
            for address in addresses.unwrap_or_default() {
                let secrets = state.ancestry.former_secrets.clone();
                ctx.send(Upid::new(REGISTRAR, address), Fence { nonce, lineage: state.lineage(), secrets });
            }
            ctx.delay(PROBE_INTERVAL, move |this, ctx| this.probe(master, nonce, ctx));
        });
    }

    /// Tells the sender of a `Hello` about a restore. The sender knows this master, so it needs no secret.
    pub(super) fn send_lineage(&self, to: &Upid, ctx: &mut Context<Self>) {
        if let Some(lineage) = self.newest_lineage().filter(|lineage| lineage.generation > 0) {
            ctx.send(to, Fence { nonce: 0, lineage, secrets: Vec::new() });
        }
    }

    pub(super) fn fence(&mut self, from: &Upid, fence: Fence, ctx: &mut Context<Self>) {
        let Fence { nonce, lineage, secrets } = fence;
        if secrets.len() > FORMER_MAX || !self.own_lineage().is_some_and(|own| lineage.supersedes(own)) {
            return;
        }
        if let Some(member) = self.member()
            && (self.known_masters.include(from)
                || member.state_machine().ancestry.secret.is_some_and(|secret| secrets.contains(&secret)))
        {
            self.become_fenced(lineage, ctx);
            let storage = self.storage.clone();
            drop(ctx.try_blocking(move || {
                if let Err(error) = storage.record_fence(lineage) {
                    tracing::error!(%error, "cannot record the fence; do not restart this master with its registry");
                }
            }));
        }
        ctx.send(from, Superseded { nonce, is_fenced: matches!(self.state, State::Fenced(..)) });
    }

    pub(super) fn become_fenced(&mut self, by: Lineage, ctx: &mut Context<Self>) {
        self.state = match std::mem::replace(&mut self.state, State::Closed) {
            State::Open(open) => State::Fenced(open, by),
            other => other,
        };
        self.lease.revoke();
        let why = format!(
            "it is fenced, because the cluster was restored from a backup (generation {}). Stop it, move its \
             <work_dir>/registry away, add the restored masters to its --masters, start it, and run \
             `mesos admin masters add {} --master=RESTORED_MASTER`",
            by.generation,
            self.own_address(ctx)
        );
        tracing::error!(why, "this master has left its Raft group");
        self.discovery.why_inactive = Some(why);
        self.reject_operations(&RegistrarError::NotLeading { leader: None });
        self.abort_recovery();
        self.finish_change(Err(ChangeError::NotLeading { leader: None }));
        self.readers.clear();
        self.conflicts_changed(ctx);
    }

    pub(super) fn superseded(&mut self, _: &Upid, reply: Superseded, ctx: &mut Context<Self>) {
        let Some(master) = self.fencing.probed.get(&reply.nonce) else { return };
        if self.fencing.old_masters.insert(master.clone(), (reply.is_fenced, ctx.now())).is_none() {
            tracing::warn!(%master, fenced = reply.is_fenced, "a master of an older lineage is running");
        }
        self.conflicts_changed(ctx);
    }

    /// Records that a detector refuses this master in favor of `newer`. See [`LineageConflict::Refused`].
    pub fn record_refusal(&mut self, newer: Lineage, ctx: &mut Context<Self>) {
        if !self.own_lineage().is_some_and(|own| newer.supersedes(own)) {
            return;
        }
        self.fencing.refused = Some(newer);
        let expiry = ctx.delay(REFUSAL_TTL, |this, ctx| {
            this.fencing.refused = None;
            this.conflicts_changed(ctx);
        });
        if let Some(earlier) = self.fencing.refusal_expiry.replace(expiry) {
            earlier.cancel();
        }
        self.conflicts_changed(ctx);
    }

    fn conflicts_changed(&mut self, ctx: &Context<Self>) {
        self.leadership_key = None;
        self.notify_listener(ctx);
    }
}
