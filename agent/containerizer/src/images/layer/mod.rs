//! Unpacks a layer into a directory that overlayfs can stack on the lower layers. See `layer.md` in the OCI image spec.
//!
//! A layer is a changeset, so the result depends on the lower layers: a path may lead through their symlinks, a hard
//! link may name their files, and a directory without an entry keeps their attributes. An opaque directory is stored as
//! one whiteout per hidden name, which needs no privileges and also works for the root directory.

mod entries;
#[cfg(test)]
mod tests;

use std::collections::HashSet;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::hash::BuildHasher;
use std::io::{self, BufRead, BufReader, Read};
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::symlink;
use std::path::{Component, Path, PathBuf};

use mesos_api::team_ids::TeamIds;
use nix::libc;
use rustix::fs::{CWD, FileType, Mode, Timespec, mknodat};
use rustix::io::Errno;

use self::entries::{Entry, EntryKind, EntryReader};
use super::attributes::{Attributes, mtime_of, set_mtime};
use super::compression::{Compression, MAGIC_BYTES_MAX};
use super::copy::copy_file;
use super::stack::{DEPTH_MAX, LayerStack, Node, lstat};
use crate::host::owners;
use crate::host::user_namespace::is_rootless;

/// The read buffer size.
pub(super) const CHUNK_BYTES: usize = 256 << 10;
/// A file of this size goes to the disk while the next ones are unpacked. Smaller ones are faster to write together.
const EARLY_WRITEBACK_BYTES: u64 = 512 << 10;
const WHITEOUT_PREFIX: &[u8] = b".wh.";
/// Hides all lower entries of a directory.
const OPAQUE_WHITEOUT: &str = ".wh..wh..opq";
/// Layers that were built on AUFS keep the targets of hard links in this directory.
const AUFS_LINKS: &str = ".wh..wh.plnk";

/// Returns the tar archive in a layer's blob.
pub(super) fn decompress<'a>(mut blob: impl Read + 'a) -> io::Result<Box<dyn Read + 'a>> {
    // A download may deliver even the magic number in pieces.
    let mut head = Vec::new();
    blob.by_ref().take(MAGIC_BYTES_MAX).read_to_end(&mut head)?;
    let compression = Compression::detect(&mut head.as_slice())?;
    let blob = BufReader::with_capacity(CHUNK_BYTES, io::Cursor::new(head).chain(blob));
    match compression {
        // OCI does not allow xz, and its dictionary could take 4 GB of the agent's memory.
        Compression::Xz => Err(io::Error::other("a layer is compressed with xz; use gzip or zstd")),
        compression => Ok(compression.decoder(blob)),
    }
}

/// Unpacks `tar` into the new directory `to`, which nobody else may write to. `lower` lists the lowest layer first.
/// With `ids`, the owners are shifted to that range.
pub(super) fn unpack(tar: impl Read, lower: &[PathBuf], to: &Path, ids: Option<TeamIds>) -> io::Result<()> {
    let mut tar = BufReader::with_capacity(CHUNK_BYTES, tar);
    let mut reader = EntryReader::new(&mut tar);
    fs::create_dir(to)?;
    let stack = LayerStack::new(lower.iter().cloned().chain([to.to_owned()]));
    let root_id = ids.map_or(0, TeamIds::root);
    let mut layer = LayerWriter { root: to, root_id, stack, added: HashSet::new(), open: Vec::new() };
    let records_owners = is_rootless();
    while let Some(mut entry) = reader.next_entry()? {
        ids.into_iter().for_each(|ids| entry.attributes.shift(ids));
        if records_owners {
            entry.attributes.xattrs.extend(owners::xattr(entry.attributes.uid, entry.attributes.gid));
        }
        layer.apply(&entry, &mut reader).map_err(|error| {
            io::Error::new(error.kind(), format!("`{}`: {error}", libprocess::quoted(&entry.path.display())))
        })?;
    }
    layer.close_all()?;
    // Verifies the checksum of the compression.
    io::copy(&mut tar, &mut io::sink())?;
    remove(&to.join(AUFS_LINKS))
}

struct LayerWriter<'a> {
    root: &'a Path,
    /// The host UID and GID of the image's root.
    root_id: u32,
    /// The lower layers and this one.
    stack: LayerStack,
    /// The keyed hashes of the paths that this layer has added, with their ancestors. Whiteouts do not apply to them.
    added: HashSet<u64>,
    /// The directory of the previous entry, after some of its ancestors. An archive mostly lists a tree depth first, so they
    /// save most lookups in the lower layers.
    open: Vec<OpenDirectory>,
}

/// A directory of this layer to which entries are being added.
struct OpenDirectory {
    node: Node,
    /// Its modification time, which is restored when it is closed.
    mtime: Timespec,
}

impl LayerWriter<'_> {
    fn apply(&mut self, entry: &Entry, reader: &mut EntryReader<impl BufRead>) -> io::Result<()> {
        let path = normalize(&entry.path)?;
        // Like Docker, ignore an entry for the root directory.
        let Some((parent, name)) = path.parent().zip(path.file_name()) else { return Ok(()) };
        if let Some(hidden) = name.as_bytes().strip_prefix(WHITEOUT_PREFIX) {
            self.close_all()?;
            let parent = self.stack.resolve(parent)?;
            return match hidden {
                b"" | b"." | b".." => Err(io::Error::other("the whiteout names no file")),
                _ if !parent.is_dir() => Ok(()),
                _ if name == OPAQUE_WHITEOUT => self.hide_children(&self.copy_up(&parent.path)?),
                _ => self.hide(&self.copy_up(&parent.path)?, OsStr::from_bytes(hidden)),
            };
        }
        let directory = self.enter_directory(parent)?;
        self.add(&directory.node, name, entry, reader)?;
        for path in directory.node.path.join(name).ancestors() {
            if !self.added.insert(self.added.hasher().hash_one(path)) {
                break;
            }
        }
        self.open.push(directory);
        Ok(())
    }

    /// Makes `path` a directory of this layer. Leaves only its ancestors in `open`.
    fn enter_directory(&mut self, path: &Path) -> io::Result<OpenDirectory> {
        while let Some(directory) = self.open.pop_if(|directory| !path.starts_with(&directory.node.path)) {
            self.close(directory)?;
        }
        if let Some(directory) = self.open.pop_if(|directory| directory.node.path == path) {
            return Ok(directory);
        }
        let node = match self.child_of_open_directory(path)? {
            Some(node) => node,
            None => {
                // A symlink may lead anywhere.
                self.close_all()?;
                self.copy_up(&self.stack.resolve(path)?.path)?
            }
        };
        let mtime = mtime_of(&fs::symlink_metadata(self.root.join(&node.path))?);
        Ok(OpenDirectory { node, mtime })
    }

    /// Makes `path` a directory of this layer if it is a directory directly below the innermost open one.
    fn child_of_open_directory(&self, path: &Path) -> io::Result<Option<Node>> {
        let (Some(OpenDirectory { node: parent, .. }), Some(name)) = (self.open.last(), path.file_name())
        else {
            return Ok(None);
        };
        let is_too_deep = path.iter().count() > DEPTH_MAX;
        if path.parent() != Some(&parent.path) || is_too_deep || !self.stack.child(parent, name)?.is_dir() {
            return Ok(None);
        }
        self.make_directory(parent, name).map(Some)
    }

    fn close(&self, directory: OpenDirectory) -> io::Result<()> {
        set_mtime(&self.root.join(directory.node.path), directory.mtime)
    }

    fn close_all(&mut self) -> io::Result<()> {
        while let Some(directory) = self.open.pop() {
            self.close(directory)?;
        }
        Ok(())
    }

    fn add(
        &self,
        parent: &Node,
        name: &OsStr,
        entry: &Entry,
        reader: &mut EntryReader<impl BufRead>,
    ) -> io::Result<()> {
        let path = self.root.join(&parent.path).join(name);
        match &entry.kind {
            EntryKind::Directory => drop(self.make_directory(parent, name)?),
            EntryKind::File(sparse) => {
                let mut file = create_file(&path)?;
                if reader.write_data(sparse.as_ref(), &mut file)? >= EARLY_WRITEBACK_BYTES {
                    start_writeback(&file);
                }
            }
            EntryKind::Symlink(target) => replace(&path, || symlink(target, &path))?,
            EntryKind::Special(kind, device) => {
                replace(&path, || match mknodat(CWD, &path, *kind, Mode::empty(), *device) {
                    // The agent lacks CAP_MKNOD. A container could not open the device anyway.
                    Err(Errno::PERM) => File::create_new(&path).map(drop),
                    result => Ok(result?),
                })?
            }
            EntryKind::HardLink(target) => {
                let target = self.link_target(target)?;
                // GNU tar links a file to itself if it is archived twice.
                return if target == path { Ok(()) } else { replace(&path, || fs::hard_link(target, &path)) };
            }
        }
        entry.attributes.apply(&path)
    }

    /// Returns the host path of a hard link's target in this layer, after copying it from a lower layer if necessary.
    fn link_target(&self, target: &Path) -> io::Result<PathBuf> {
        let missing = || io::Error::other("the target of the hard link is not a file in the image");
        let target = normalize(target)?;
        let (parent, name) = target.parent().zip(target.file_name()).ok_or_else(missing)?;
        let parent = self.stack.resolve(parent)?;
        let node = self.stack.child(&parent, name)?;
        let (source, metadata) = node.file.filter(|it| !it.1.is_dir()).ok_or_else(missing)?;
        let path = self.root.join(node.path);
        if source != path {
            if metadata.len() > mesos_disk_space::spare_bytes(self.root) {
                return Err(io::Error::new(io::ErrorKind::StorageFull, "it does not fit on the disk"));
            }
            self.copy_up(&parent.path)?;
            replace(&path, || copy_file(&source, &metadata, &path))?;
            Attributes::read(&source, &metadata)?.apply(&path)?;
        }
        Ok(path)
    }

    /// Makes a resolved path and its ancestors directories of this layer.
    fn copy_up(&self, path: &Path) -> io::Result<Node> {
        path.iter().try_fold(self.stack.root(), |parent, name| self.make_directory(&parent, name))
    }

    /// Makes `name` a directory of this layer, as `parent` already is.
    fn make_directory(&self, parent: &Node, name: &OsStr) -> io::Result<Node> {
        let before = self.stack.child(parent, name)?;
        let path = self.root.join(&before.path);
        let attributes = match before.file.as_ref().filter(|_| before.is_dir()) {
            Some((source, _)) if *source == path => return Ok(before),
            Some((source, metadata)) => Attributes::read(source, metadata)?,
            None => Attributes { uid: self.root_id, gid: self.root_id, mode: 0o755, ..Attributes::default() },
        };
        replace(&path, || fs::create_dir(&path))?;
        let directory = self.stack.child(parent, name)?;
        if !before.is_dir() {
            // The replaced file or whiteout may have covered a lower directory.
            self.stack.names(&directory)?.iter().try_for_each(|name| whiteout(&path.join(name)))?;
        }
        attributes.apply(&path)?;
        Ok(directory)
    }

    /// Hides what the lower layers have at `name`. `parent` is a directory of this layer.
    fn hide(&self, parent: &Node, name: &OsStr) -> io::Result<()> {
        let node = self.stack.child(parent, name)?;
        if node.file.is_none() {
            // overlayfs would list a whiteout in a directory that has no lower layer.
            Ok(())
        } else if self.added.contains(&self.added.hasher().hash_one(&node.path)) {
            self.hide_children(&node)
        } else {
            let path = self.root.join(&node.path);
            replace(&path, || whiteout(&path))
        }
    }

    fn hide_children(&self, directory: &Node) -> io::Result<()> {
        self.stack.names(directory)?.iter().try_for_each(|name| self.hide(directory, name))
    }
}

/// Makes an entry's path relative to the root, and removes `.` and `..` lexically.
fn normalize(path: &Path) -> io::Result<PathBuf> {
    let mut normal = PathBuf::new();
    for component in path.components() {
        if let Component::Normal(name) = component {
            normal.push(name);
        } else if component == Component::ParentDir && !normal.pop() {
            return Err(io::Error::other("the path escapes the image's root filesystem"));
        }
    }
    Ok(normal)
}

/// Creates a file in place of whatever is at `path`, which is mostly nothing.
fn create_file(path: &Path) -> io::Result<File> {
    match File::create_new(path) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
            remove(path)?;
            File::create_new(path)
        }
        created => created,
    }
}

/// Does not wait. If it fails, the store's syncfs(2) writes the file, or reports why it cannot. See sync_file_range(2).
fn start_writeback(file: &File) {
    // SAFETY: the call takes no pointers.
    unsafe { libc::sync_file_range(file.as_raw_fd(), 0, 0, libc::SYNC_FILE_RANGE_WRITE) };
}

/// Removes `path` and calls `create`. The parent directory keeps its modification time.
fn replace(path: &Path, create: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
    let parent = path.parent().unwrap_or(path);
    let mtime = mtime_of(&fs::symlink_metadata(parent)?);
    remove(path)?;
    create()?;
    set_mtime(parent, mtime)
}

fn remove(path: &Path) -> io::Result<()> {
    match lstat(path)? {
        Some(metadata) if metadata.is_dir() => mesos_checkpoint::remove_tree(path),
        Some(_) => fs::remove_file(path),
        None => Ok(()),
    }
}

fn whiteout(path: &Path) -> io::Result<()> {
    Ok(mknodat(CWD, path, FileType::CharacterDevice, Mode::empty(), 0)?)
}
