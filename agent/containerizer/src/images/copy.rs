//! The copy backend: flattens an image's layers into one directory, for hosts that cannot mount overlayfs.

use std::collections::BTreeMap;
use std::fs::{self, Metadata};
use std::io;
use std::os::unix::fs::{FileTypeExt, MetadataExt, lchown, symlink};
use std::path::{Path, PathBuf};

use nix::sys::stat::{Mode, SFlag, mknod};
use rustix::fs::{XattrFlags, lgetxattr, lsetxattr};

use super::layer::opaque;

/// The extended attribute that holds file capabilities, as used by `ping`. See capabilities(7).
const CAPABILITIES: &str = "security.capability";

/// Copies the unpacked `layers`, lowest first, into `to`.
pub(crate) fn copy(layers: impl Iterator<Item = PathBuf>, to: &Path) -> io::Result<()> {
    for layer in layers {
        Layer::default().merge(&layer, to)?;
    }
    Ok(())
}

/// Maps the inode number of each hard-linked file in a layer to its first copy.
#[derive(Default)]
struct Layer(BTreeMap<u64, PathBuf>);

impl Layer {
    fn merge(&mut self, from: &Path, to: &Path) -> io::Result<()> {
        if lgetxattr(from, opaque(), &mut [0; 1]).is_ok() {
            fs::read_dir(to)?.try_for_each(|entry| remove(&entry?.path()))?;
        }
        for entry in fs::read_dir(from)? {
            let entry = entry?;
            let (from, to, found) = (entry.path(), to.join(entry.file_name()), entry.metadata()?);
            let is_directory = fs::symlink_metadata(&to).is_ok_and(|it| it.is_dir());
            if !(found.is_dir() && is_directory) {
                remove(&to)?;
            }
            if found.file_type().is_char_device() && found.rdev() == 0 {
                // A whiteout.
                continue;
            }
            if found.is_dir() {
                if !is_directory {
                    fs::create_dir(&to)?;
                }
                self.merge(&from, &to)?;
            } else if let Some(first) = self.0.get(&found.ino()) {
                fs::hard_link(first, &to)?;
                continue;
            } else {
                copy_entry(&from, &to, &found)?;
            }
            lchown(&to, Some(found.uid()), Some(found.gid()))?;
            if !found.is_symlink() {
                // Set the mode after the owner, because chown(2) clears the setuid and setgid bits.
                fs::set_permissions(&to, found.permissions())?;
            }
            if found.nlink() > 1 && !found.is_dir() {
                self.0.insert(found.ino(), to);
            }
        }
        Ok(())
    }
}

/// Copies a regular file, symlink or special file.
fn copy_entry(from: &Path, to: &Path, found: &Metadata) -> io::Result<()> {
    if found.is_symlink() {
        return symlink(fs::read_link(from)?, to);
    }
    if !found.is_file() {
        let kind = SFlag::from_bits_truncate(found.mode() & SFlag::S_IFMT.bits());
        return Ok(mknod(to, kind, Mode::from_bits_truncate(found.mode()), found.rdev())?);
    }
    fs::copy(from, to)?;
    let mut capabilities = [0; 64];
    if let Ok(length) = lgetxattr(from, CAPABILITIES, &mut capabilities) {
        lsetxattr(to, CAPABILITIES, &capabilities[..length], XattrFlags::empty())?;
    }
    Ok(())
}

fn remove(path: &Path) -> io::Result<()> {
    match fs::symlink_metadata(path) {
        Ok(found) if found.is_dir() => fs::remove_dir_all(path),
        Ok(_) => fs::remove_file(path),
        Err(_) => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use rustix::fs::setxattr;

    use super::*;

    #[test]
    #[ignore = "needs root: cargo xtask privileged"]
    fn upper_layers_replace_and_remove_files_of_lower_ones() {
        let directory = tempfile::tempdir().unwrap();
        let [lower, upper, to, host] =
            ["lower", "upper", "to", "host"].map(|name| directory.path().join(name));
        for path in [
            lower.join("all"),
            lower.join("some"),
            upper.join("all"),
            upper.join("link"),
            to.clone(),
            host.clone(),
        ] {
            fs::create_dir_all(path).unwrap();
        }
        for file in ["all/old", "some/gone", "some/stays"] {
            fs::write(lower.join(file), "old").unwrap();
        }
        fs::set_permissions(lower.join("some/stays"), fs::Permissions::from_mode(0o4755)).unwrap();
        fs::hard_link(lower.join("some/stays"), lower.join("again")).unwrap();
        symlink(&host, lower.join("link")).unwrap();
        setxattr(upper.join("all"), opaque(), b"y", XattrFlags::empty()).unwrap();
        fs::write(upper.join("all/new"), "new").unwrap();
        fs::write(upper.join("link/file"), "new").unwrap();
        fs::create_dir(upper.join("some")).unwrap();
        mknod(&upper.join("some/gone"), SFlag::S_IFCHR, Mode::empty(), 0).unwrap();

        copy([lower, upper].into_iter(), &to).unwrap();
        let names = |of: &str| {
            let mut names: Vec<_> =
                fs::read_dir(to.join(of)).unwrap().map(|it| it.unwrap().file_name()).collect();
            names.sort();
            names
        };
        assert_eq!(
            (names("all"), names("some"), names("link")),
            (vec!["new".into()], vec!["stays".into()], vec!["file".into()])
        );
        let stays = fs::metadata(to.join("some/stays")).unwrap();
        assert_eq!((stays.mode() & 0o7777, stays.nlink()), (0o4755, 2));
        assert_eq!(fs::read_dir(host).unwrap().count(), 0, "a link of a lower layer leads nowhere");
    }
}
