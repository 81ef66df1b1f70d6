//! Sends the service table to the master, and passes the agents' confirmations to the core. See [`mesos_discovery`].

use std::time::Duration;

use libprocess::Promise;
use mesos_discovery::TableStatus;

use crate::scheduler::{Calls, ServiceScheduler};
use mesos_host::{DeferredEffect, Hosted, PendingWrites};

/// The polling interval while a revision is unconfirmed. Otherwise the scheduler's tick polls.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const TIMEOUT: Duration = Duration::from_secs(5);

impl ServiceScheduler {
    /// Publishes the services that have changed.
    pub(crate) fn publish(&mut self, calls: &mut Calls<'_>) {
        self.directory.publish(&self.services);
        self.confirm_withdrawals(calls);
        self.sync_table(calls);
    }

    /// Starts an exchange with the master, unless one is in progress.
    pub(crate) fn sync_table(&mut self, calls: &mut Calls<'_>) {
        let table = &mut self.directory.table;
        let Some(id) = calls.framework_id().filter(|_| calls.is_connected()) else { return };
        if self.is_syncing {
            return;
        }
        self.is_syncing = true;
        table.versioned.set_owner(id.as_str(), self.services.subnet(), self.services.tunnel_key());
        // A master that refuses the table gets an empty update, not a snapshot every second.
        let base =
            if table.status.refusal.is_some() { table.versioned.revision() } else { table.status.received };
        let update = table.versioned.update_since(base);
        // No agent may learn of an address that a failover could assign again.
        let (promise, stored) = Promise::new();
        self.pending_writes().defer(DeferredEffect::Notify(promise));
        calls.then(stored, move |scheduler, (), calls| {
            match calls.ask_master(mesos_discovery::RELAY_ID, update, TIMEOUT) {
                Some(reply) => calls
                    .then(reply.outcome(), |scheduler, reply, calls| scheduler.table_sent(reply.ok(), calls)),
                None => scheduler.is_syncing = false,
            }
        });
        PendingWrites::write(self, calls);
    }

    fn table_sent(&mut self, reply: Option<TableStatus>, calls: &mut Calls<'_>) {
        let table = &mut self.directory.table;
        if let Some(status) = reply {
            table.set_status(status);
        }
        self.is_syncing = !table.is_settled(table.versioned.revision());
        if self.is_syncing {
            calls.after(POLL_INTERVAL, |scheduler, calls| {
                scheduler.is_syncing = false;
                scheduler.sync_table(calls);
            });
        }
        self.confirm_withdrawals(calls);
    }

    fn confirm_withdrawals(&mut self, calls: &mut Calls<'_>) {
        let instances = self.directory.table.take_withdrawals();
        if !instances.is_empty() {
            let now = self.now(calls);
            self.services.withdrawals_confirmed(instances.iter().map(|id| id.as_str()), now);
            self.after_change(calls);
        }
    }
}
