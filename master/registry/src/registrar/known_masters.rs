//! The masters whose messages are accepted, and the addresses of their registrars: the members of the group,
//! the masters in `--masters`, and any members that those report.

use std::collections::{BTreeMap, BTreeSet};

use libprocess::{Context, Upid};
use mesos_detector::HostPort;

use super::Registrar;
use super::peers::REGISTRAR;

/// Maximum number of addresses used per hostname.
const ADDRESSES_MAX: usize = 4;

struct KnownMaster {
    /// Sent in `Hello` to this master. It cannot be guessed, so a reply that echoes it comes from this
    /// master.
    nonce: u64,
    /// The registrars at the addresses that the master's hostname resolves to.
    resolved: Vec<Upid>,
    /// The registrar at the advertised address that the master reported in its introduction.
    announced: Option<Upid>,
}

impl KnownMaster {
    fn is(&self, registrar: &Upid) -> bool {
        self.resolved.contains(registrar) || self.announced.as_ref() == Some(registrar)
    }
}

#[derive(Default)]
pub(super) struct KnownMasters {
    by_address: BTreeMap<HostPort, KnownMaster>,
    /// Masters with a DNS lookup in progress.
    resolving: BTreeSet<HostPort>,
}

impl KnownMasters {
    /// Whether `registrar` belongs to a known master. The link layer has verified the sender's address.
    pub(super) fn include(&self, registrar: &Upid) -> bool {
        self.by_address.values().any(|known| known.is(registrar))
    }

    pub(super) fn is_at(&self, master: &HostPort, registrar: &Upid) -> bool {
        self.by_address.get(master).is_some_and(|known| known.is(registrar))
    }

    /// Returns the known address of `registrar`, if it is not at `stored`.
    pub(super) fn moved_to(&self, stored: &HostPort, registrar: &Upid) -> Option<&HostPort> {
        let may_be_there = self.is_at(stored, registrar) || self.resolving.contains(stored);
        self.addresses().find(|it| !may_be_there && self.is_at(it, registrar))
    }

    pub(super) fn nonce(&self, master: &HostPort) -> Option<u64> {
        self.by_address.get(master).map(|known| known.nonce)
    }

    /// Identifies the master that replied by its nonce, and records its advertised address.
    pub(super) fn answered(&mut self, nonce: u64, announced: Upid) -> Option<HostPort> {
        let (master, known) = self.by_address.iter_mut().find(|(_, known)| known.nonce == nonce)?;
        known.announced = Some(announced);
        Some(master.clone())
    }

    pub(super) fn addresses(&self) -> impl Iterator<Item = &HostPort> {
        self.by_address.keys()
    }
}

impl Registrar {
    /// Returns whether `process` runs on the node of a master of the group.
    pub fn is_on_master(&self, process: &Upid, ctx: &Context<Self>) -> bool {
        process.is_on_same_node(ctx.upid()) || self.known_masters.include(&process.sibling(ctx.upid().id()))
    }

    pub(super) fn update_known_masters(&mut self, ctx: &mut Context<Self>) {
        let Some(member) = self.member() else { return };
        let members = member.members().by_id.values().chain(self.discovery.named_members(member));
        let members = members.filter_map(|master| master.parse().ok());
        let masters: BTreeSet<HostPort> = self.initial_group.masters().into_iter().chain(members).collect();
        self.known_masters.by_address.retain(|master, _| masters.contains(master));
        for master in masters {
            if !self.known_masters.by_address.contains_key(&master) {
                let nonce = ctx.uuid().as_u64_pair().0;
                let known = KnownMaster { nonce, resolved: Vec::new(), announced: None };
                self.known_masters.by_address.insert(master.clone(), known);
                self.resolve(master, ctx, |_, _, _| {});
            }
        }
    }

    /// Resolves a master's hostname and calls `then` with its registrars. Does nothing if a lookup is already
    /// in progress.
    pub(super) fn resolve(
        &mut self,
        master: HostPort,
        ctx: &mut Context<Self>,
        then: impl FnOnce(&mut Self, &[Upid], &mut Context<Self>) + Send + 'static,
    ) {
        if let Some(address) = master.address() {
            let registrars = [Upid::new(REGISTRAR, address)];
            self.set_resolved(&master, &registrars);
            return then(self, &registrars, ctx);
        }
        if !self.known_masters.resolving.insert(master.clone()) {
            return;
        }
        let name = master.clone();
        let resolved = ctx.try_blocking(move || name.resolve());
        ctx.then(resolved, move |this, resolved, ctx| {
            this.known_masters.resolving.remove(&master);
            let addresses = resolved.ok().and_then(Result::ok).unwrap_or_default();
            let registrars =
                addresses.into_iter().take(ADDRESSES_MAX).map(|address| Upid::new(REGISTRAR, address));
            let registrars: Vec<_> = registrars.collect();
            this.set_resolved(&master, &registrars);
            then(this, &registrars, ctx);
        });
    }

    fn set_resolved(&mut self, master: &HostPort, registrars: &[Upid]) {
        if let Some(known) = self.known_masters.by_address.get_mut(master)
            && !registrars.is_empty()
        {
            known.resolved = registrars.to_vec();
        }
    }
}
