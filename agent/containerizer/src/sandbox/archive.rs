//! Copies a volume to and from a tar stream. See [`mesos_api::built_in::volume`].
//!
//! This runs inside the container, as its user. So the owners are those that the container sees, and no path in a volume or in
//! an archive leads anywhere that the container could not go itself.

use std::collections::BTreeMap;
use std::fs::{self, File, Permissions};
use std::io::{self, BufWriter, Read, Write};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::{Component, Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use mesos_api::built_in::volume::{DIRECTORY, EXPORT, HOLD, IMPORT};
use mesos_api::error::with_causes;
use mesos_api::try_eprintln;
use nix::unistd::geteuid;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode, percent_encode};
use rustix::fs::{XattrFlags, lsetxattr};
use tar::{Archive, Builder, Entry, EntryType, Header};

use crate::host::xattrs;

/// Precedes the name of an extended attribute in a PAX header, whose value is in base64. See tar(5) of libarchive. The tar crate cannot
/// read GNU tar's binary values.
const XATTR_PREFIX: &str = "LIBARCHIVE.xattr.";
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'.').remove(b'_');
const CHANGED: &str = "it has changed while it was read; stop its service first";
/// Seconds that a holder waits for its copy, whose other end may have to pull an image.
const SECS_BEFORE_COPY: u32 = 300;
/// Seconds that a holder waits after its copy, for the client to commit it.
const SECS_AFTER_COPY: u32 = 20;

/// Returns the entry point of the built-in program `name`.
pub(crate) fn program(name: &str) -> Option<fn() -> ExitCode> {
    match name {
        HOLD => Some(hold),
        EXPORT => {
            Some(|| exit(export(Path::new(DIRECTORY), BufWriter::with_capacity(1 << 16, io::stdout()))))
        }
        IMPORT => Some(|| exit(import(Path::new(DIRECTORY), io::stdin().lock()))),
        _ => None,
    }
}

fn exit(result: io::Result<()>) -> ExitCode {
    let Err(error) = result else { return ExitCode::SUCCESS };
    try_eprintln!("{}", with_causes(&error));
    ExitCode::FAILURE
}

#[expect(clippy::disallowed_methods, reason = "not an actor")]
fn hold() -> ExitCode {
    // A short copy shows only in the last PID of the namespace. See proc_loadavg(5).
    let last_pid = || Some(fs::read_to_string("/proc/loadavg").ok()?.split_whitespace().last()?.to_owned());
    let (mut secs_left, mut seen) = (SECS_BEFORE_COPY, last_pid());
    while secs_left > 0 {
        std::thread::sleep(Duration::from_secs(1));
        let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
        let n_processes =
            entries.filter(|it| it.file_name().to_string_lossy().parse::<u32>().is_ok()).count();
        let has_forked = std::mem::replace(&mut seen, last_pid()) != seen;
        secs_left = if n_processes > 1 || has_forked { SECS_AFTER_COPY } else { secs_left - 1 };
    }
    ExitCode::SUCCESS
}

/// After a failure, the archive lacks its end, so that nobody takes it for complete.
fn export(volume: &Path, output: impl Write) -> io::Result<()> {
    // Dropping a builder would write that end.
    let mut archive = std::mem::ManuallyDrop::new(Builder::new(output));
    let (mut pending, mut linked) = (vec![PathBuf::from(".")], BTreeMap::new());
    while let Some(name) = pending.pop() {
        let children = append(&mut archive, volume, &name, &mut linked);
        pending.extend(
            children
                .map_err(|error| io::Error::new(error.kind(), format!("`{}`: {error}", name.display())))?,
        );
    }
    archive.finish()?;
    archive.get_mut().flush()
}

/// Appends one file, and returns its children. `linked` has the first name of each inode with several.
fn append(
    archive: &mut Builder<impl Write>,
    volume: &Path,
    name: &Path,
    linked: &mut BTreeMap<u64, PathBuf>,
) -> io::Result<Vec<PathBuf>> {
    let path = volume.join(name);
    let (metadata, mut header) = (fs::symlink_metadata(&path)?, Header::new_gnu());
    header.set_metadata(&metadata);
    header.set_mode(metadata.mode() & 0o7777);
    if metadata.is_dir() {
        append_xattrs(archive, &path)?;
        archive.append_data(&mut header, name, io::empty())?;
        return fs::read_dir(&path)?.map(|entry| Ok(name.join(entry?.file_name()))).collect();
    }
    if metadata.is_symlink() {
        archive.append_link(&mut header, name, fs::read_link(&path)?)?;
    } else if !metadata.is_file() {
        try_eprintln!("`{}` is left out: it is a socket, a pipe or a device", name.display());
    } else if let Some(first) = linked.get(&metadata.ino()) {
        header.set_entry_type(EntryType::Link);
        header.set_size(0);
        archive.append_link(&mut header, name, first)?;
    } else {
        linked.extend((metadata.nlink() > 1).then(|| (metadata.ino(), name.to_owned())));
        let file = File::open(&path)?;
        append_xattrs(archive, &path)?;
        archive.append_data(&mut header, name, Endless(&file, CHANGED).take(metadata.len()))?;
        let after = file.metadata()?;
        if (after.len(), after.modified()?) != (metadata.len(), metadata.modified()?) {
            return Err(io::Error::other(CHANGED));
        }
    }
    Ok(Vec::new())
}

/// Appends the extended attributes and ACLs of the next entry. Its mode alone may permit more than its ACL.
fn append_xattrs(archive: &mut Builder<impl Write>, path: &Path) -> io::Result<()> {
    let encode = |(name, value): (Vec<u8>, Vec<u8>)| {
        (format!("{XATTR_PREFIX}{}", percent_encode(&name, ESCAPED)), STANDARD_NO_PAD.encode(value))
    };
    let records = Vec::from_iter(xattrs::read(path)?.into_iter().map(encode));
    archive.append_pax_extensions(records.iter().map(|(key, value)| (key.as_str(), value.as_bytes())))
}

/// Gives the unpacked file of `entry` its extended attributes.
fn set_xattrs(entry: &mut Entry<impl Read>, volume: &Path) -> io::Result<()> {
    let path = entry.path()?.into_owned();
    for record in entry.pax_extensions()?.into_iter().flatten().flatten() {
        let Some(name) = record.key_bytes().strip_prefix(XATTR_PREFIX.as_bytes()) else { continue };
        let name = Vec::from_iter(percent_decode(name));
        if xattrs::is_portable(&name) {
            let value = STANDARD_NO_PAD.decode(record.value_bytes()).map_err(io::Error::other)?;
            set_xattr(&volume.join(&path), &name, &value).map_err(|error| {
                io::Error::other(format!(
                    "cannot set `{}` of `{}`: {error}",
                    name.escape_ascii(),
                    path.display()
                ))
            })?;
        }
    }
    Ok(())
}

/// Also works for a read-only file, on which only root could set a `user.*` attribute. See xattr(7).
fn set_xattr(path: &Path, name: &[u8], value: &[u8]) -> io::Result<()> {
    let set = || lsetxattr(path, name, value, XattrFlags::empty());
    match set() {
        Err(rustix::io::Errno::ACCESS) => {
            let permissions = path.metadata()?.permissions();
            fs::set_permissions(path, Permissions::from_mode(permissions.mode() | 0o200))?;
            set()?;
            fs::set_permissions(path, permissions)
        }
        result => Ok(result?),
    }
}

/// A reader whose end is an error with this message.
struct Endless<R>(R, &'static str);

impl<R: Read> Read for Endless<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self.0.read(buffer)? {
            0 if !buffer.is_empty() => Err(io::Error::other(self.1)),
            length => Ok(length),
        }
    }
}

/// Fills an empty volume. After a failure, the scheduler discards it.
fn import(volume: &Path, input: impl Read) -> io::Result<()> {
    if let Some(root) = unpack(input, volume)? {
        if geteuid().is_root() {
            chown(volume, root.uid()?.try_into().ok(), root.gid()?.try_into().ok())?;
        }
        fs::set_permissions(volume, Permissions::from_mode(root.mode()?))?;
    }
    Ok(rustix::fs::syncfs(File::open(volume)?)?)
}

/// Returns the header of the archive's root directory, if it has one.
fn unpack(mut input: impl Read, to: &Path) -> io::Result<Option<Header>> {
    let mut archive =
        Archive::new(Endless(&mut input, "the archive is incomplete, or not an uncompressed tar archive"));
    archive.set_preserve_permissions(true);
    archive.set_preserve_ownerships(geteuid().is_root());
    let (mut root, mut directories) = (None, Vec::new());
    let mut entries = archive.entries()?.peekable();
    // `tar` writes such an archive when it fails. That of an empty volume has its root directory.
    if entries.peek().is_none() {
        return Err(io::Error::other("the archive has no entries; the command that made it may have failed"));
    }
    for entry in entries {
        let mut entry = entry?;
        let path: PathBuf = entry.path()?.components().filter(|it| *it != Component::CurDir).collect();
        // The tar crate would unpack the map of holes as the file's contents.
        if entry
            .pax_extensions()?
            .into_iter()
            .flatten()
            .flatten()
            .any(|it| it.key_bytes().starts_with(b"GNU.sparse"))
        {
            return Err(io::Error::other("it has sparse files in POSIX format; use `tar --format=gnu`"));
        } else if matches!(entry.header().entry_type(), EntryType::Block | EntryType::Char | EntryType::Fifo)
        {
            return Err(io::Error::other(format!(
                "`{}` is a pipe or a device; leave it out",
                path.display()
            )));
        } else if !path.components().all(|it| matches!(it, Component::Normal(_))) {
            return Err(io::Error::other(format!("`{}` is not a path within the volume", path.display())));
        } else if path.as_os_str().is_empty() {
            root = Some(entry);
        } else if entry.header().entry_type().is_dir() {
            // Last, because a directory may be read-only.
            directories.push(entry);
        } else {
            entry.unpack_in(to)?;
            set_xattrs(&mut entry, to)?;
        }
    }
    for mut directory in directories.into_iter().rev() {
        directory.unpack_in(to)?;
        set_xattrs(&mut directory, to)?;
    }
    let root = root.map(|mut it| set_xattrs(&mut it, to).map(|()| it.header().clone())).transpose()?;
    // Otherwise a second archive in the stream would be dropped silently.
    let mut block = [0; 512];
    while let length @ 1.. = input.read(&mut block)? {
        if block[..length].iter().any(|it| *it != 0) {
            return Err(io::Error::other("there is data after the end of the archive"));
        }
    }
    Ok(root)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_archive_without_entries_is_refused_but_an_empty_volume_is_copied() {
        let [from, to] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let error = import(to.path(), &[0_u8; 10240][..]).unwrap_err();
        assert!(error.to_string().contains("no entries"), "{error}");
        let mut archive = Vec::new();
        export(from.path(), &mut archive).unwrap();
        import(to.path(), &archive[..]).unwrap();
    }

    #[test]
    fn a_copy_has_the_acls_of_its_source() {
        let [from, to] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        fs::create_dir(from.path().join("d")).unwrap();
        fs::write(from.path().join("d/f"), "").unwrap();
        // `u::rwx,u:10:r,g::-,m::r,o::-`, in the format of `linux/posix_acl_xattr.h`. The 10 is a newline.
        let entry = |(tag, mode, id): (u8, u8, u32)| [[tag, 0, mode, 0], id.to_le_bytes()].concat();
        let entries = [(1, 7, !0), (2, 4, 10), (4, 0, !0), (16, 4, !0), (32, 0, !0)].map(entry);
        let acl = [vec![2, 0, 0, 0], entries.concat()].concat();
        let names = [".", "d", "d/f"];
        for name in names {
            lsetxattr(from.path().join(name), "system.posix_acl_access", &acl, XattrFlags::empty()).unwrap();
        }
        let mut archive = Vec::new();
        export(from.path(), &mut archive).unwrap();
        import(to.path(), &archive[..]).unwrap();
        for name in names {
            let expected = [(b"system.posix_acl_access".to_vec(), acl.clone())];
            assert_eq!(xattrs::read(&to.path().join(name)).unwrap(), expected, "{name}");
        }
    }

    #[test]
    fn a_read_only_file_keeps_its_attributes_and_its_mode() {
        // `/tmp` may be a tmpfs, which has no `user.*` attributes before Linux 6.6.
        let [from, to] = [(); 2].map(|()| tempfile::tempdir_in("/var/tmp").unwrap());
        let [original, copy] = [&from, &to].map(|it| it.path().join("f"));
        fs::write(&original, "").unwrap();
        fs::set_permissions(&original, Permissions::from_mode(0o444)).unwrap();
        set_xattr(&original, b"user.a", b"1").unwrap();
        let mut archive = Vec::new();
        export(from.path(), &mut archive).unwrap();
        import(to.path(), &archive[..]).unwrap();
        assert_eq!(xattrs::read(&copy).unwrap(), [(b"user.a".to_vec(), b"1".to_vec())]);
        assert_eq!(copy.metadata().unwrap().mode() & 0o777, 0o444);
    }

    #[test]
    fn only_one_whole_archive_is_imported() {
        let [from, to] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let long = from.path().join("d".repeat(120));
        fs::create_dir(&long).unwrap();
        fs::write(long.join("rows"), "new").unwrap();
        fs::hard_link(long.join("rows"), from.path().join("same")).unwrap();
        std::os::unix::fs::symlink("/etc/passwd", from.path().join("link")).unwrap();
        fs::set_permissions(&from, Permissions::from_mode(0o750)).unwrap();
        let mut archive = Vec::new();
        export(from.path(), &mut archive).unwrap();

        let is_refused = |input: &[u8]| import(tempfile::tempdir().unwrap().path(), input).is_err();
        for length in (0..archive.len() - 512).step_by(256) {
            assert!(is_refused(&archive[..length]), "{length}");
        }
        assert!(is_refused(&archive.repeat(2)));
        let mut sparse = Builder::new(Vec::new());
        sparse.append_pax_extensions([("GNU.sparse.major", &b"1"[..])]).unwrap();
        sparse.append_path_with_name(long.join("rows"), "GNUSparseFile.0/rows").unwrap();
        assert!(is_refused(&sparse.into_inner().unwrap()));
        import(to.path(), &archive[..]).unwrap();
        assert_eq!(
            (fs::read_dir(&to).unwrap().count(), fs::metadata(&to).unwrap().mode() & 0o7777),
            (3, 0o750)
        );
        assert_eq!(fs::read_to_string(to.path().join("same")).unwrap(), "new");
        assert_eq!(fs::metadata(to.path().join("same")).unwrap().nlink(), 2);
        assert!(to.path().join("link").is_symlink());
    }
}
