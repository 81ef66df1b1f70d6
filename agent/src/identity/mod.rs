//! Who the agent was when it last registered, so that the master can tell a moved work directory from a copy.
//!
//! The registry stores no IP addresses, so after a failover only the agent can tell the master which entry of the maintenance
//! schedule refers to its machine. [`Identity`] has the rules, and [`IdentityManager`] is its actor.
//!
//! An agent's ID belongs to its work directory, not to its hostname, address or size. After a move,
//! `master/registry/src/state/epochs.rs` fences the original.

mod fingerprint;
mod manager;

use mesos_api::internal::{LastRegistration, WorkDirEpoch};
use mesos_api::v1::{AgentId, MachineId};
use mesos_checkpoint::{Layout, Write};

pub(crate) use self::fingerprint::Fingerprint;
pub(crate) use self::manager::IdentityManager;

/// The agent as it is now.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Current {
    pub id: Option<AgentId>,
    pub machine: MachineId,
    pub has_volumes: bool,
}

impl Current {
    fn registration(&self) -> LastRegistration {
        LastRegistration {
            agent_id: self.id.clone().unwrap_or_default(),
            machine: self.machine.clone(),
            is_copy: None,
        }
    }
}

/// What a registration says about the agent's past.
pub(crate) struct Claim {
    /// Set if the agent's ID, hostname or IP address has changed since.
    pub last_registration: Option<LastRegistration>,
    pub epoch: Option<WorkDirEpoch>,
}

/// What is checkpointed about the last registration.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Identity {
    /// `None` in a new work directory, or in one that only an Apache Mesos agent has used.
    registration: Option<LastRegistration>,
    epoch: Option<WorkDirEpoch>,
    fingerprint: Fingerprint,
}

impl Identity {
    pub(crate) fn new(
        registration: Option<LastRegistration>,
        epoch: Option<WorkDirEpoch>,
        fingerprint: Fingerprint,
    ) -> Identity {
        Identity { registration, epoch, fingerprint }
    }

    pub(crate) fn has_registered(&self) -> bool {
        self.registration.is_some()
    }

    pub(crate) fn had_other_address(&self, ip: &str) -> bool {
        self.registration.as_ref().is_some_and(|last| last.machine.ip() != ip)
    }

    fn claim(&self, now: &Current, fingerprint: &Fingerprint) -> Claim {
        Claim {
            last_registration: self.outdated_registration(now, fingerprint),
            epoch: self.epoch(now, fingerprint),
        }
    }

    fn outdated_registration(&self, now: &Current, fingerprint: &Fingerprint) -> Option<LastRegistration> {
        let last = self.registration.clone().filter(|last| *last != now.registration())?;
        // Under the same hostname and IP address, a new fingerprint means a new disk or mainboard.
        let is_copy = last.machine != now.machine && fingerprint.contradicts(&self.fingerprint);
        Some(LastRegistration { is_copy: is_copy.then_some(true), ..last })
    }

    /// Returns the epoch to register with: a new one if the work directory has moved since the last registration.
    /// Returns `None` if the agent has kept neither its ID nor volumes, which makes it unrelated to any copy.
    fn epoch(&self, now: &Current, fingerprint: &Fingerprint) -> Option<WorkDirEpoch> {
        let last = self
            .registration
            .as_ref()
            .filter(|last| now.has_volumes || now.id.as_ref() == Some(&last.agent_id))?;
        let first = || WorkDirEpoch { origin: last.agent_id.clone(), ..WorkDirEpoch::default() };
        let mut epoch = self.epoch.clone().unwrap_or_else(first);
        // An operator adopts a copy by deleting its fingerprint.
        let is_forced = self.fingerprint.0.is_empty() && !fingerprint.0.is_empty();
        if is_forced || fingerprint.contradicts(&self.fingerprint) {
            epoch.number = epoch.number.saturating_add(1);
            // Not random, so that an agent that crashes before its checkpoint claims the same epoch again.
            epoch.holder = format!("{},{}", fingerprint.0, now.machine.hostname());
            epoch.is_forced = is_forced.then_some(true);
        }
        Some(epoch)
    }

    /// Returns the identity once the master has confirmed a registration.
    fn confirmed(&self, now: &Current, fingerprint: &Fingerprint) -> Identity {
        let epoch = self.epoch(now, fingerprint).map(|epoch| WorkDirEpoch { is_forced: None, ..epoch });
        Identity::new(Some(now.registration()), epoch, fingerprint.clone())
    }

    /// Returns the writes that checkpoint a confirmed identity.
    fn writes(&self, layout: &Layout) -> Vec<Write> {
        let mut writes = vec![match &self.epoch {
            Some(epoch) => Write::message(layout.epoch(), epoch),
            None => Write::Remove { path: layout.epoch() },
        }];
        writes.extend(self.registration.as_ref().map(|it| Write::message(layout.last_registration(), it)));
        writes.push(Write::text(layout.fingerprint(), self.fingerprint.0.clone()));
        writes.into_iter().map(Write::durable).collect()
    }
}
