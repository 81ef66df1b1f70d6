//! Opens the files that a job names for its output.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use nix::libc::{S_ISVTX, S_IWOTH};
use nix::unistd::geteuid;

/// Opens `path` with `options`, unless another user has created it in a directory such as `/tmp`.
///
/// Names such as `slurm-7.out` are predictable, so that user could read the output. This is the rule of `fs.protected_regular`
/// in proc_sys_fs(5), which many machines leave off.
///
/// # Errors
///
/// `PermissionDenied` for such a file, and the errors of open(2).
pub fn open_output(options: &OpenOptions, path: &Path) -> io::Result<File> {
    let user = geteuid().as_raw();
    // Before, so that nothing is truncated, and after, because the other user may have been faster.
    check_owner(path, user)
        .or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })?;
    let file = options.open(path)?;
    check_owner(path, user).map(|()| file)
}

fn check_owner(path: &Path, user: u32) -> io::Result<()> {
    let parent = path.parent().filter(|it| !it.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let (directory, shared) = (fs::metadata(parent)?, S_ISVTX | S_IWOTH);
    if directory.mode() & shared != shared {
        return Ok(());
    }
    match fs::symlink_metadata(path)?.uid() {
        owner if owner == user || owner == directory.uid() => Ok(()),
        owner => Err(io::Error::new(
            io::ErrorKind::PermissionDenied,
            format!(
                "another user (UID {owner}) has created it in a shared directory; choose another name or directory"
            ),
        )),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::chown;

    use super::*;

    #[test]
    fn another_users_file_is_refused_only_in_a_shared_directory() {
        let private = tempfile::tempdir().unwrap();
        let shared = tempfile::NamedTempFile::new_in("/tmp").unwrap();
        let file = private.path().join("out");
        open_output(File::options().append(true).create(true), &file).unwrap();
        // Root owns /tmp, so its files are trusted there.
        if geteuid().is_root() {
            chown(shared.path(), Some(1), None).unwrap();
        }
        let owner = shared.path().metadata().unwrap().uid();
        assert!(check_owner(&file, owner + 1).is_ok() && check_owner(shared.path(), owner).is_ok());
        assert_eq!(
            check_owner(shared.path(), owner + 1).unwrap_err().kind(),
            io::ErrorKind::PermissionDenied
        );
    }
}
