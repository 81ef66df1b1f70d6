//! Remembers the ID, hostname and IP address with which the agent was last registered.
//!
//! The registry stores no IP addresses, so after a failover only the agent can tell the master which entry of
//! the maintenance schedule refers to its machine.

use libprocess::Context;
use mesos_api::internal::{LastRegistration, WorkDirEpoch};
use mesos_api::v1::MachineId;
use mesos_checkpoint::{Write, journal};

use super::Agent;

impl Agent {
    fn current_registration(&self) -> LastRegistration {
        let hostname = Some(self.workload.info.hostname.clone());
        let machine = MachineId { hostname, ip: Some(self.workload.settings.ip.clone()) };
        LastRegistration { agent_id: self.id().cloned().unwrap_or_default(), machine, is_copy: None }
    }

    /// Returns the last registration if the agent's ID, hostname or IP address has changed since.
    pub(super) fn outdated_registration(&self) -> Option<LastRegistration> {
        let current = self.current_registration();
        let last = self.last_registration.clone().filter(|last| *last != current)?;
        // Under the same hostname and IP address, a new fingerprint means a new disk or mainboard.
        let is_copy = last.machine != current.machine && self.fingerprint.contradicts(&self.last_fingerprint);
        Some(LastRegistration { is_copy: is_copy.then_some(true), ..last })
    }

    /// Returns the epoch to register with: a new one if the work directory has moved since the last registration.
    /// Returns `None` if the agent has kept neither its ID nor volumes, which makes it unrelated to any copy.
    pub(super) fn epoch(&self) -> Option<WorkDirEpoch> {
        let mut disks = self.workload.checkpointed_resources.iter().filter_map(|it| it.disk.as_ref());
        let has_volumes = disks.any(|disk| disk.persistence.is_some());
        let last = self
            .last_registration
            .as_ref()
            .filter(|last| has_volumes || self.id() == Some(&last.agent_id))?;
        let first = || WorkDirEpoch { origin: last.agent_id.clone(), ..WorkDirEpoch::default() };
        let mut epoch = self.last_epoch.clone().unwrap_or_else(first);
        // An operator adopts a copy by deleting its fingerprint.
        let is_forced = self.last_fingerprint.0.is_empty() && !self.fingerprint.0.is_empty();
        if is_forced || self.fingerprint.contradicts(&self.last_fingerprint) {
            epoch.number = epoch.number.saturating_add(1);
            // Not random, so that an agent that crashes before its checkpoint claims the same epoch again.
            epoch.holder = format!("{},{}", self.fingerprint.0, self.workload.info.hostname);
            epoch.is_forced = is_forced.then_some(true);
        }
        Some(epoch)
    }

    pub(super) fn has_new_address(&self) -> bool {
        self.last_registration.as_ref().is_some_and(|last| last.machine.ip() != self.workload.settings.ip)
    }

    /// Checkpoints the registration that the master has just confirmed.
    pub(super) fn checkpoint_registration(&mut self, ctx: &mut Context<Self>) {
        let epoch = self.epoch().map(|epoch| WorkDirEpoch { is_forced: None, ..epoch });
        if self.last_epoch != epoch {
            let path = self.workload.settings.layout.epoch();
            self.write(match &epoch {
                Some(epoch) => Write::message(path, epoch).durable(),
                None => Write::Remove { path }.durable(),
            });
            self.last_epoch = epoch;
        }
        let current = self.current_registration();
        if self.last_registration.as_ref() != Some(&current) {
            self.write(Write::message(self.workload.settings.layout.last_registration(), &current).durable());
            self.last_registration = Some(current);
        }
        if self.last_fingerprint != self.fingerprint {
            self.last_fingerprint = self.fingerprint.clone();
            self.write(
                Write::text(self.workload.settings.layout.fingerprint(), self.fingerprint.0.clone())
                    .durable(),
            );
        }
        journal::run(self, ctx);
    }
}
