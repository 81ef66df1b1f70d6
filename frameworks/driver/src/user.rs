//! The Unix user of a framework.

/// Returns the name of this process's effective user, which is also the default user for tasks.
pub fn user() -> String {
    let uid = nix::unistd::geteuid();
    match nix::unistd::User::from_uid(uid) {
        Ok(Some(user)) => user.name,
        // The UID has no passwd entry on this machine. Agents will report that they cannot switch to it.
        _ => uid.to_string(),
    }
}
