//! The user that the launcher switches to.
//!
//! The launcher enters a team's user namespace only after its last mount.

use std::fs::File;
use std::io;

use caps::CapSet;
use mesos_api::team_ids::TeamIds;
use nix::sched::{CloneFlags, setns};
use nix::sys::prctl::set_dumpable;
use nix::unistd::{Gid, Uid, User, geteuid, setfsgid, setfsuid, setgid, setgroups, setuid};

use crate::host::error::{LaunchError, step};
use crate::host::permissions::Permissions;
use crate::host::users::numeric_user;
use crate::plan::LaunchPlan;

/// The container's user and groups on the host.
pub(super) struct Identity {
    user: Option<(User, Vec<Gid>)>,
    team_ids: Option<TeamIds>,
}

impl Identity {
    /// The launcher's own user.
    pub(super) const UNCHANGED: Identity = Identity { user: None, team_ids: None };

    pub(crate) fn of(plan: &LaunchPlan) -> Identity {
        let (user, groups) = match (&plan.account, &plan.user) {
            (Some(account), _) if geteuid().is_root() => (
                numeric_user(account.host_id(account.uid), account.host_id(account.gid)),
                account.host_groups(),
            ),
            (None, Some(user)) => {
                (User { name: user.name.clone(), ..numeric_user(user.uid, user.gid) }, user.groups.clone())
            }
            _ => return Identity::UNCHANGED,
        };
        let groups = groups.iter().chain(&plan.gids).copied().map(Gid::from_raw).collect();
        Identity { user: Some((user, groups)), team_ids: plan.team_ids() }
    }

    /// Returns the host UID and GID that the launcher switches to, if any.
    pub(super) fn ids(&self) -> Option<(u32, u32)> {
        self.user.as_ref().map(|(user, _)| (user.uid.as_raw(), user.gid.as_raw()))
    }

    /// Returns whether the user differs from the launcher's.
    pub(super) fn differs_from_launcher(&self) -> bool {
        self.user.as_ref().is_some_and(|(user, _)| !user.uid.is_root())
    }

    /// Makes the container's root the owner of the files and filesystems that the launcher creates. See setfsuid(2).
    pub(super) fn create_files_as_its_root(&self) -> io::Result<()> {
        let Some(root) = self.team_ids.map(TeamIds::root) else { return Ok(()) };
        setfsgid(Gid::from_raw(root));
        setfsuid(Uid::from_raw(root));
        // That has cleared the effective capabilities over files.
        let restore = || caps::set(None, CapSet::Effective, &caps::read(None, CapSet::Permitted)?);
        restore().map_err(|error| io::Error::other(error.to_string()))
    }

    /// Calls `access` with the user's [`Permissions`]. Calls must not be nested.
    pub(super) fn with_permissions<T>(&self, access: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        let Some((user, groups)) = &self.user else { return access() };
        let result = Permissions { uid: user.uid, gid: user.gid, groups: groups.clone() }.apply(access);
        self.create_files_as_its_root()?;
        result
    }

    /// Calls `access` as the user, and again as root if the user is denied. This is for a step that root's permissions cannot
    /// turn against the host, such as finding a mount point. Root alone would fail in a private directory on NFS.
    pub(super) fn with_permissions_or_root<T>(&self, access: impl Fn() -> io::Result<T>) -> io::Result<T> {
        match self.with_permissions(&access) {
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => access(),
            result => result,
        }
    }

    /// Becomes root in the team's user namespace, with all capabilities there and none on the host.
    pub(super) fn enter(&self, namespace: File) -> nix::Result<()> {
        // First, because the group of a shared volume has no ID in the namespace.
        setgroups(self.user.as_ref().map_or(&[], |(_, groups)| groups))?;
        // Otherwise a process in the namespace could trace this one while it is still the host's root (CVE-2015-8709).
        set_dumpable(false)?;
        setns(namespace, CloneFlags::CLONE_NEWUSER)?;
        setgid(Gid::from_raw(0))?;
        setuid(Uid::from_raw(0))
    }

    pub(crate) fn switch_user(&self) -> Result<(), LaunchError> {
        let Some((user, groups)) = &self.user else { return Ok(()) };
        let root = self.team_ids.map_or(0, TeamIds::root);
        let switch = || {
            if self.team_ids.is_none() {
                setgroups(groups)?;
            }
            setgid(Gid::from_raw(user.gid.as_raw() - root))?;
            setuid(Uid::from_raw(user.uid.as_raw() - root))
        };
        switch().map_err(step(format!("become user `{}`", user.name)))
    }
}
