//! Disconnects the drivers and agents whose credentials were revoked, and tears down the frameworks of accounts that have lost access.
//!
//! HTTP streams need nothing here, because libprocess rechecks them with the guard.

use std::time::Duration;

use libprocess::Context;

use super::Master;
use crate::cluster::Cluster;

const INTERVAL: Duration = Duration::from_secs(1);

impl Master {
    /// Runs every second. `authorized_at` is the version of the directory against which all frameworks were last
    /// authorized.
    pub(super) fn watch_credentials(&mut self, mut authorized_at: u64, ctx: &mut Context<Self>) {
        if self.catch_up(ctx) {
            self.disconnect_revoked_peers(ctx);
            if let Some(directory) = self.setup.security.managed.as_ref().map(|it| it.directory.get()) {
                let has_changed = authorized_at != directory.version;
                authorized_at = directory.version;
                for id in self.cluster.frameworks_without_access(&directory) {
                    let directory = directory.clone();
                    self.act_when_allowed(ctx, move |cluster| cluster.revoke_framework(&id, &directory));
                }
                if has_changed {
                    self.act_when_allowed(ctx, Cluster::disconnect_unauthorized_frameworks);
                }
            }
        }
        ctx.delay(INTERVAL, move |master, ctx| master.watch_credentials(authorized_at, ctx));
    }

    fn disconnect_revoked_peers(&mut self, ctx: &mut Context<Self>) {
        let accounts = &self.setup.security.accounts;
        let revoked = self
            .peer_credentials
            .iter()
            .filter(|(_, account)| !accounts.is_current(account, ctx.wall_time()));
        for pid in revoked.map(|(pid, _)| pid.clone()).collect::<Vec<_>>() {
            tracing::warn!(%pid, "disconnecting a client whose credential was revoked");
            self.peer_credentials.remove(&pid);
            self.act_when_allowed(ctx, move |cluster| cluster.credential_revoked(&pid));
        }
    }
}
