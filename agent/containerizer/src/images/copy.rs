//! The copy backend: flattens an image's layers into one directory, for hosts that cannot mount overlayfs.

use std::collections::BTreeMap;
use std::fs::{self, File, Metadata};
use std::io;
use std::os::unix::fs::{FileTypeExt, MetadataExt, symlink};
use std::path::{Path, PathBuf};

use rustix::fs::{CWD, FileType, Mode, mknodat};

use super::attributes::Attributes;
use super::stack::{LayerStack, Node};

/// Copies the unpacked `layers`, lowest first, into the empty directory `to`, which nobody else may write to.
pub(crate) fn copy(layers: impl Iterator<Item = PathBuf>, to: &Path) -> io::Result<()> {
    let stack = LayerStack::new(layers);
    copy_directory(&stack, &stack.root(), to, &mut BTreeMap::new())
}

/// `linked` maps the inode number of each hard-linked file to its first copy.
fn copy_directory(
    stack: &LayerStack,
    directory: &Node,
    root: &Path,
    linked: &mut BTreeMap<u64, PathBuf>,
) -> io::Result<()> {
    for name in stack.names(directory)? {
        let node = stack.child(directory, &name)?;
        let Some((from, metadata)) = &node.file else { continue };
        let (to, kind) = (root.join(&node.path), metadata.file_type());
        if kind.is_dir() {
            fs::create_dir(&to)?;
            copy_directory(stack, &node, root, linked)?;
        } else if let Some(first) = linked.get(&metadata.ino()) {
            fs::hard_link(first, &to)?;
            continue;
        } else if kind.is_block_device() || kind.is_char_device() {
            // The copy is not on a `nodev` mount, so a device node would give access to the host's device.
            File::create_new(&to)?;
        } else {
            copy_file(from, metadata, &to)?;
        }
        Attributes::read(from, metadata)?.apply(&to)?;
        if metadata.nlink() > 1 && !kind.is_dir() {
            linked.insert(metadata.ino(), to);
        }
    }
    Ok(())
}

/// Copies a regular file, symlink or special file, without its attributes.
pub(crate) fn copy_file(from: &Path, metadata: &Metadata, to: &Path) -> io::Result<()> {
    match FileType::from_raw_mode(metadata.mode()) {
        FileType::Symlink => symlink(fs::read_link(from)?, to),
        FileType::RegularFile => io::copy(&mut File::open(from)?, &mut File::create_new(to)?).map(drop),
        kind => Ok(mknodat(CWD, to, kind, Mode::empty(), metadata.rdev())?),
    }
}
