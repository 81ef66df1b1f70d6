//! Decides who owns a persistent volume. A launch never takes access away from a user who has data in the volume.
//!
//! Only the volume's own directory changes. Tasks control everything below it, so the agent never chowns that.

use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::Path;
use std::sync::Mutex;
use std::{fs, io};

/// Returns whether a volume can go to `uid` and be closed to others: it is empty, or only root and `uid` have used it
/// and it still belongs to root. `root` is the host UID of the container's root.
pub(crate) fn is_unclaimed(volume: &Path, uid: u32, root: u32) -> io::Result<bool> {
    let is_of_root = fs::metadata(volume)?.uid() == root;
    for entry in fs::read_dir(volume)? {
        let entry = entry?;
        let is_harmless = entry.file_name() == "lost+found"
            || is_of_root && entry.metadata().is_ok_and(|it| [root, uid].contains(&it.uid()));
        if !is_harmless {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Gives a task group's volume to its first non-root writer, and the volume's group to the second, because either may
/// start first. Keeps a mode that a program has chosen: PostgreSQL refuses a directory that its group can write.
/// `executor` is the UID of the task group's executor. Returns whether the user, with its supplementary `groups`, can
/// write to the volume.
pub(crate) fn admit_writer(
    volume: &Path,
    (uid, gid): (u32, u32),
    groups: &[u32],
    executor: u32,
) -> io::Result<bool> {
    // The tasks of a group are prepared concurrently.
    static OWNERS: Mutex<()> = Mutex::new(());
    let _guard = OWNERS.lock();
    let found = fs::metadata(volume)?;
    let open_to_group = || fs::set_permissions(volume, fs::Permissions::from_mode(found.mode() | 0o070));
    // A group that has no access yet may include other teams, unless it is the owner's private group.
    let trusts_group = found.mode() & 0o050 != 0 || found.gid() == found.uid();
    if uid == 0 || found.uid() == uid {
        return Ok(true);
    } else if found.uid() == 0 {
        chown(volume, Some(uid), None)?;
    } else if found.uid() == executor && trusts_group && is_unclaimed(volume, uid, 0)? {
        // The executor got the volume before any image's user was known. Tasks of its user keep the group.
        open_to_group()?;
        chown(volume, Some(uid), None)?;
    } else if found.mode() & 0o7777 == 0o755 {
        chown(volume, None, Some(gid))?;
        open_to_group()?;
    }
    let found = fs::metadata(volume)?;
    // With `--volume_gid_range`, the directory is setgid, and the task joins its group.
    let is_in_group = found.gid() == gid || groups.contains(&found.gid()) || found.mode() & 0o2000 != 0;
    Ok(found.uid() == uid || found.mode() & if is_in_group { 0o020 } else { 0o002 } != 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn volume(owner: u32, mode: u32, file_owner: Option<u32>) -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("lost+found")).unwrap();
        fs::set_permissions(&dir, fs::Permissions::from_mode(mode)).unwrap();
        chown(&dir, Some(owner), Some(owner)).unwrap();
        if file_owner.is_some() {
            fs::write(dir.path().join("data"), "").unwrap();
            chown(dir.path().join("data"), file_owner, None).unwrap();
        }
        dir
    }

    #[test]
    #[ignore = "needs root: cargo xtask privileged"]
    fn a_volume_with_the_data_of_another_user_is_claimed() {
        for (owner, file, expected) in [
            (70, None, true),
            (0, Some(0), true),
            (0, Some(70), false),
            (70, Some(70), false),
            (70, Some(9), false),
        ] {
            assert_eq!(
                is_unclaimed(volume(owner, 0o755, file).path(), 9, 0).unwrap(),
                expected,
                "{owner} {file:?}"
            );
        }
    }

    #[test]
    #[ignore = "needs root: cargo xtask privileged"]
    fn a_volume_admits_two_users_and_the_members_of_its_group() {
        let volume = volume(0, 0o755, None);
        let admits = |id, groups: &[u32]| admit_writer(volume.path(), (id, id), groups, 0).unwrap();
        assert_eq!([70, 71, 72, 71, 70].map(|id| admits(id, &[])), [true, true, false, true, true]);
        assert!(admits(72, &[71]));
    }

    #[test]
    #[ignore = "needs root: cargo xtask privileged"]
    fn an_executor_hands_over_only_an_empty_volume_and_keeps_its_access() {
        for (mode, file, expected) in [
            (0o700, None, (true, 70, 9, 0o770)),
            (0o755, Some(9), (true, 9, 70, 0o775)),
            (0o700, Some(9), (false, 9, 9, 0o700)),
        ] {
            let volume = volume(9, mode, file);
            let is_admitted = admit_writer(volume.path(), (70, 70), &[], 9).unwrap();
            let found = fs::metadata(&volume).unwrap();
            assert_eq!((is_admitted, found.uid(), found.gid(), found.mode() & 0o7777), expected);
        }
    }
}
