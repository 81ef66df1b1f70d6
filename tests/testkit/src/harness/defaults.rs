//! The end-to-end suite runs on the configuration of the package, and its tasks are not root. The other suites choose
//! their own isolators and users.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::PathBuf;
use std::process::Command;

use tempfile::TempDir;

fn is_end_to_end_suite() -> bool {
    let test = PathBuf::from(std::env::args_os().next().unwrap_or_default());
    test.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"e2e-"))
}

/// The user of the tests' frameworks. An agent that is not root runs their tasks as its own user.
pub fn task_user() -> &'static str {
    if is_end_to_end_suite() { "nobody" } else { "root" }
}

/// Sets the defaults in the environment, so that flags override them.
pub(crate) fn apply(command: &mut Command) {
    if !is_end_to_end_suite() {
        return;
    }
    command.env("MESOS_ISOLATION", "auto");
    if fs::metadata("/proc/self").is_ok_and(|process| process.uid() == 0) {
        command.env("MESOS_SERVICES_USER", task_user());
        // Some tasks run the binary in place, which only root can do below `/root`.
        if crate::binary().ancestors().all(|path| fs::metadata(path).is_ok_and(|it| it.mode() & 0o001 != 0)) {
            command.env("MESOS_USER", task_user());
        }
    }
}

/// Creates a temporary directory in which tasks of any user can create files.
pub fn shared_dir() -> TempDir {
    let dir = tempfile::tempdir().expect("a directory");
    fs::set_permissions(dir.path(), Permissions::from_mode(0o777)).expect("its mode is set");
    dir
}
