//! Looks up paths in unpacked layers as overlayfs would, without mounting them.
//!
//! A character device 0:0 is a whiteout. Only layers of the store's version 1 have opaque directories. Symlinks are
//! resolved here, relative to the image's root, so the kernel never follows a symlink of an image on the host.

use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::fs::{self, File, Metadata};
use std::io;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

use rustix::io::Errno;

/// The kernel's limit for one path. See path_resolution(7).
const SYMLINKS_MAX: usize = 40;
/// Bounds the recursion of all code that walks a layer.
pub(super) const DEPTH_MAX: usize = 256;

/// The directories of an image's layers, the top one first.
pub(crate) struct LayerStack(Vec<PathBuf>);

/// A name in the merged tree, which need not exist.
#[derive(Clone)]
pub(super) struct Node {
    /// Relative to the root. No parent component is a symlink.
    pub(super) path: PathBuf,
    /// The host path and the metadata of the visible file.
    pub(super) file: Option<(PathBuf, Metadata)>,
    /// The layers that contribute to this directory. Empty if it is not a directory.
    layers: Vec<usize>,
}

impl Node {
    pub(super) fn is_dir(&self) -> bool {
        !self.layers.is_empty()
    }
}

fn is_whiteout(metadata: &Metadata) -> bool {
    metadata.file_type().is_char_device() && metadata.rdev() == 0
}

fn is_opaque(directory: &Path) -> bool {
    let has = |name: &str| rustix::fs::lgetxattr(directory, name, &mut [0u8; 1][..]).is_ok();
    has("trusted.overlay.opaque") || has("user.overlay.opaque")
}

/// Like [`fs::symlink_metadata`], but a missing file is not an error.
pub(super) fn lstat(path: &Path) -> io::Result<Option<Metadata>> {
    match fs::symlink_metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

impl LayerStack {
    /// Takes the layers' directories, the lowest one first.
    pub(crate) fn new(layers: impl IntoIterator<Item = PathBuf>) -> LayerStack {
        let mut layers: Vec<_> = layers.into_iter().collect();
        layers.reverse();
        LayerStack(layers)
    }

    /// Opens a file of the image for reading. Returns `None` unless the path leads to a regular file.
    pub(crate) fn open(&self, path: &Path) -> io::Result<Option<File>> {
        let file = self.resolve(path)?.file.filter(|(_, metadata)| metadata.is_file());
        file.map(|(path, _)| File::open(path)).transpose()
    }

    pub(super) fn root(&self) -> Node {
        Node { path: PathBuf::new(), file: None, layers: (0..self.0.len()).collect() }
    }

    /// Looks up one name, without following it if it is a symlink.
    pub(super) fn child(&self, parent: &Node, name: &OsStr) -> io::Result<Node> {
        let mut node = Node { path: parent.path.join(name), file: None, layers: Vec::new() };
        for &layer in &parent.layers {
            let path = self.0[layer].join(&node.path);
            let Some(metadata) = lstat(&path)? else { continue };
            let is_dir = metadata.is_dir();
            let hides_lower = is_dir && Some(&layer) != parent.layers.last() && is_opaque(&path);
            if !is_whiteout(&metadata) {
                node.file.get_or_insert((path, metadata));
            }
            if !is_dir {
                break;
            }
            node.layers.push(layer);
            if hides_lower {
                break;
            }
        }
        Ok(node)
    }

    /// Returns the names in all layers of a directory, including whiteouts.
    pub(super) fn names(&self, directory: &Node) -> io::Result<BTreeSet<OsString>> {
        let mut names = BTreeSet::new();
        for &layer in &directory.layers {
            for entry in fs::read_dir(self.0[layer].join(&directory.path))? {
                names.insert(entry?.file_name());
            }
        }
        Ok(names)
    }

    /// Follows all symlinks in `path`, including dangling ones. `..` stops at the root.
    pub(super) fn resolve(&self, path: &Path) -> io::Result<Node> {
        let mut remaining: Vec<_> = path.iter().rev().map(OsStr::to_owned).collect();
        let (root, mut walked, mut n_symlinks) = (self.root(), Vec::<Node>::new(), 0);
        while let Some(name) = remaining.pop() {
            match name.as_encoded_bytes() {
                b"." => {}
                b".." => drop(walked.pop()),
                b"/" => walked.clear(),
                _ => match self.child(walked.last().unwrap_or(&root), &name)? {
                    Node { file: Some((link, metadata)), .. } if metadata.is_symlink() => {
                        n_symlinks += 1;
                        if n_symlinks > SYMLINKS_MAX {
                            return Err(Errno::LOOP.into());
                        }
                        remaining.extend(fs::read_link(link)?.iter().rev().map(OsStr::to_owned));
                    }
                    _ if walked.len() == DEPTH_MAX => return Err(Errno::NAMETOOLONG.into()),
                    node => walked.push(node),
                },
            }
        }
        Ok(walked.pop().unwrap_or(root))
    }
}
