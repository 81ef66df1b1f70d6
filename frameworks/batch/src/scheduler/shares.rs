//! Limits each team to its [share](mesos_auth::share) of the store, and each member to a share of that.

use mesos_api::store::Size;
use mesos_auth::Permissions;
use mesos_auth::directory::teams::Level;
use mesos_auth::share::ShareExceeded;

use super::JobScheduler;

impl JobScheduler {
    /// Checks that the client and the team that owns `role`, if any, may add a job of `n_bytes`.
    pub(crate) fn check_share(
        &self,
        client: &Permissions,
        role: &str,
        n_bytes: usize,
    ) -> Result<(), ShareExceeded> {
        let directory = client.directory();
        let Some((name, team)) = directory.as_ref().and_then(|it| it.team_of_role(role)) else {
            return Ok(());
        };
        // The queue accounts by owner, because an owner's jobs share their scripts and environments.
        let queued = team
            .members
            .keys()
            .filter(|it| team.get_members(it) >= Some(Level::Member))
            .map(|owner| self.queue.size_of(owner));
        let own = queued.fold(Size::default(), |sum, it| Size {
            entries: sum.entries + it.entries,
            bytes: sum.bytes + it.bytes,
        });
        let more = Size { entries: 1, bytes: n_bytes as u64 };
        self.pending_writes.check_share(name, own, more)?;
        let Some(member) = client.name() else { return Ok(()) };
        self.pending_writes.check_share_in_team(member, self.queue.size_of(member), own, more)
    }
}
