//! Unpacks a layer and converts its OCI whiteouts to the overlayfs format. See `layer.md` in the OCI image
//! spec.

use std::fs;
use std::io::{self, BufReader, Read};
use std::path::{Path, PathBuf};

use nix::sys::stat::{Mode, SFlag, mknod};
use nix::unistd::geteuid;
use rustix::fs::{XattrFlags, setxattr};
use tar::Archive;

use crate::launch::has_sys_admin;

/// The read buffer size.
const CHUNK_BYTES: usize = 256 << 10;
/// The prefix of a whiteout, and the name of the opaque whiteout, which hides all lower entries of a
/// directory.
const WHITEOUT_PREFIX: &str = ".wh.";
const OPAQUE_WHITEOUT: &str = ".wh..wh..opq";

/// Returns the extended attribute that marks a directory as opaque. Only root can set the `trusted` attribute
/// that the kernel reads.
pub(super) fn opaque() -> &'static str {
    if has_sys_admin() { "trusted.overlay.opaque" } else { "user.overlay.opaque" }
}

pub(super) fn unpack(mut blob: impl Read, to: &Path) -> io::Result<()> {
    let mut magic = Vec::new();
    blob.by_ref().take(4).read_to_end(&mut magic)?;
    let is_gzip = magic.starts_with(&[0x1f, 0x8b]);
    let is_zstd = matches!(magic[..], [0x28, 0xb5, 0x2f, 0xfd] | [0x50..=0x5f, 0x2a, 0x4d, 0x18]);
    let blob = BufReader::with_capacity(CHUNK_BYTES, io::Cursor::new(magic).chain(blob));
    if is_zstd {
        return entries(super::zstd::MultiFrameDecoder::new(blob), to);
    }
    if is_gzip { entries(flate2::bufread::MultiGzDecoder::new(blob), to) } else { entries(blob, to) }
}

fn entries(tar: impl Read, to: &Path) -> io::Result<()> {
    fs::create_dir_all(to)?;
    let to = to.canonicalize()?;
    let mut archive = Archive::new(tar);
    archive.set_preserve_permissions(true);
    archive.set_preserve_ownerships(geteuid().is_root());
    archive.set_overwrite(true);
    let refused =
        |path: &Path| io::Error::other(format!("`{}` escapes the image's root filesystem", path.display()));
    for entry in archive.entries()? {
        let mut entry = entry?;
        let path = entry.path()?.into_owned();
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default().to_owned();
        let Some(removed) = name.strip_prefix(WHITEOUT_PREFIX) else {
            if !entry.unpack_in(&to)? {
                return Err(refused(&path));
            }
            continue;
        };
        let above = directory(&to, path.parent().unwrap_or(Path::new("")))?.ok_or_else(|| refused(&path))?;
        if name == OPAQUE_WHITEOUT {
            setxattr(&above, opaque(), b"y", XattrFlags::empty())?;
        } else {
            mknod(&above.join(removed), SFlag::S_IFCHR, Mode::empty(), 0)?;
        }
    }
    Ok(())
}

/// Creates a directory under `root`. Returns `None` if the path escapes `root`, for example through a
/// symlink.
fn directory(root: &Path, path: &Path) -> io::Result<Option<PathBuf>> {
    let mut at = root.to_owned();
    for part in path.components() {
        match part {
            std::path::Component::Normal(name) => at.push(name),
            std::path::Component::CurDir | std::path::Component::RootDir => continue,
            _ => return Ok(None),
        }
        match fs::create_dir(&at) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
            _ => {}
        }
        at = at.canonicalize()?;
        if !at.starts_with(root) {
            return Ok(None);
        }
    }
    Ok(Some(at))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileTypeExt;

    use super::*;

    fn tar(entries: &[(&str, Option<&str>)]) -> tempfile::NamedTempFile {
        let file = tempfile::NamedTempFile::new().unwrap();
        let mut builder = tar::Builder::new(file.reopen().unwrap());
        for (path, link) in entries {
            let mut header = tar::Header::new_gnu();
            header.set_mode(0o644);
            header.set_size(0);
            header.set_uid(0);
            header.set_gid(0);
            header.set_mtime(0);
            // `set_path` rejects the paths that an attacker would use.
            header.as_gnu_mut().unwrap().name[..path.len()].copy_from_slice(path.as_bytes());
            match link {
                Some(to) => {
                    header.set_entry_type(tar::EntryType::Symlink);
                    header.set_link_name(to).unwrap();
                }
                None => header.set_entry_type(tar::EntryType::Regular),
            }
            header.set_cksum();
            builder.append(&header, io::empty()).unwrap();
        }
        builder.finish().unwrap();
        file
    }

    #[test]
    #[ignore = "needs root: cargo xtask privileged"]
    fn whiteouts_are_converted_and_paths_cannot_escape() {
        let directory = tempfile::tempdir().unwrap();
        let to = directory.path().join("layer");
        unpack(tar(&[("a/.wh.gone", None), ("file", None)]), &to).unwrap();
        assert!(fs::symlink_metadata(to.join("a/gone")).unwrap().file_type().is_char_device());
        assert!(to.join("file").is_file());
        for wrong in [
            vec![("../out", None)],
            vec![("link", Some("/tmp")), ("link/.wh.passwd", None)],
            vec![("up", Some("../..")), ("up/out", None)],
        ] {
            let to = directory.path().join("wrong");
            assert!(unpack(tar(&wrong), &to).is_err(), "{wrong:?}");
            fs::remove_dir_all(&to).unwrap();
            assert!(!directory.path().join("out").exists());
        }
    }
}
