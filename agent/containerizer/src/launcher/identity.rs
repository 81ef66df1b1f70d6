//! The user that the launcher switches to.

use std::io::{self};

use nix::unistd::{Gid, User, getegid, geteuid, getgroups, setegid, seteuid, setgid, setgroups, setuid};

use crate::host::error::{LaunchError, step};
use crate::host::users::{groups_of, look_up, numeric_user};
use crate::plan::LaunchPlan;

/// The container's user and groups, resolved before the root directory changes.
pub(super) struct Identity(Option<(User, Vec<Gid>)>);

impl Identity {
    pub(crate) fn of(plan: &LaunchPlan) -> Result<Identity, LaunchError> {
        let (user, mut groups) = match (&plan.account, &plan.user) {
            (Some(account), _) if geteuid().is_root() => (
                numeric_user(account.uid, account.gid),
                account.groups.iter().copied().map(Gid::from_raw).collect(),
            ),
            (None, Some(name)) => {
                let user = look_up(name)?;
                if user.uid == geteuid() {
                    return Ok(Identity(None));
                }
                let groups = groups_of(&user)?;
                (user, groups)
            }
            _ => return Ok(Identity(None)),
        };
        groups.extend(plan.gids.iter().copied().map(Gid::from_raw));
        Ok(Identity(Some((user, groups))))
    }

    /// Returns the UID and GID that the launcher switches to, if any.
    pub(super) fn ids(&self) -> Option<(u32, u32)> {
        self.0.as_ref().map(|(user, _)| (user.uid.as_raw(), user.gid.as_raw()))
    }

    /// Returns whether the user differs from the launcher's.
    pub(super) fn differs_from_launcher(&self) -> bool {
        self.0.as_ref().is_some_and(|(user, _)| !user.uid.is_root())
    }

    /// Calls `access` with the user's effective IDs and groups. Leaving effective uid 0 also clears the
    /// effective capabilities until it is restored. See capabilities(7). Calls must not be nested.
    pub(super) fn with_permissions<T>(&self, access: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        let Some((user, groups)) = &self.0 else { return access() };
        let (own_uid, own_gid, own_groups) = (geteuid(), getegid(), getgroups()?);
        setgroups(groups)?;
        setegid(user.gid)?;
        seteuid(user.uid)?;
        let result = access();
        seteuid(own_uid)?;
        setegid(own_gid)?;
        setgroups(&own_groups)?;
        result
    }

    pub(crate) fn switch_user(&self) -> Result<(), LaunchError> {
        let Some((user, groups)) = &self.0 else { return Ok(()) };
        let switch = || {
            setgroups(groups)?;
            setgid(user.gid)?;
            setuid(user.uid)
        };
        switch().map_err(step(format!("become user `{}`", user.name)))
    }
}
