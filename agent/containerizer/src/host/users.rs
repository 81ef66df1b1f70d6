//! Looks up the users and groups of the host.

use std::ffi::CString;

use nix::unistd::{Gid, Uid, User, getgrouplist};

use super::error::{LaunchError, step};

/// The UIDs that masters allocate to teams. They need no entry in the user database.
const TEAM_UIDS: std::ops::Range<u32> = 1_900_000_000..1 << 31;

/// Looks up a user by name or uid. Uid 0 is rejected, because with `--root_submissions=false` the master
/// checks only for the name `root`.
pub(crate) fn look_up(name: &str) -> Result<User, LaunchError> {
    let mut found = User::from_name(name).map_err(step(format!("look up user `{name}`")))?;
    if found.is_none()
        && let Ok(uid) = name.parse()
        && uid != 0
    {
        found = User::from_uid(Uid::from_raw(uid)).map_err(step(format!("look up user `{name}`")))?;
        found = found.or_else(|| TEAM_UIDS.contains(&uid).then(|| numeric_user(uid, uid)));
    }
    found.ok_or_else(|| LaunchError::UnknownUser(name.to_owned()))
}

/// Returns the groups of a host user.
pub(crate) fn groups_of(user: &User) -> Result<Vec<Gid>, LaunchError> {
    let name = CString::new(user.name.as_str()).map_err(step("encode the user name"))?;
    getgrouplist(&name, user.gid).map_err(step(format!("find the groups of `{}`", user.name)))
}

/// Returns a user without a passwd(5) entry on the host.
pub(crate) fn numeric_user(uid: u32, gid: u32) -> User {
    User {
        name: uid.to_string(),
        passwd: CString::default(),
        uid: Uid::from_raw(uid),
        gid: Gid::from_raw(gid),
        gecos: CString::default(),
        dir: "/".into(),
        shell: "/bin/sh".into(),
    }
}
