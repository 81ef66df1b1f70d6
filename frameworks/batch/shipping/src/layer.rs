//! Copies the outputs of a task from its directory in `NAME.results` into place: for the submitter, and for the jobs after it.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use sha2::{Digest, Sha256};

use crate::protocol::{Hash, hash};
use crate::tree::if_present;
use crate::unpack::{Unpacker, is_below_root};
use crate::{Outputs, ShipError, Tree};

/// A file in a task's directory: the paths in its outputs that it has started with and has removed, each followed by a NUL.
const REMOVED: &str = ".mesos-removed";

/// A task on one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Writer {
    /// Its array index, or 1.
    pub index: u32,
    /// Its position among the nodes of the job, from 0.
    pub node: u32,
}

impl Writer {
    /// Returns the name of the directory in `NAME.results` that gets its files.
    pub fn directory(self) -> String {
        match self.node {
            0 => self.index.to_string(),
            node => format!("{}.node-{node}", self.index),
        }
    }

    /// Returns the writers that have a directory in `results`, in order.
    ///
    /// # Errors
    /// `File` if `results` exists and is unreadable.
    pub fn all_in(results: &Path) -> Result<Vec<Writer>, ShipError> {
        let parse = |name: &OsStr| {
            let name = name.to_str()?;
            let (index, node) = name.split_once(".node-").unwrap_or((name, "0"));
            Some(Writer { index: index.parse().ok()?, node: node.parse().ok()? })
                .filter(|writer| writer.directory() == name)
        };
        let entries = if_present(fs::read_dir(results)).map_err(ShipError::file("list", results))?;
        let mut writers = Vec::new();
        for entry in entries.into_iter().flatten() {
            writers.extend(parse(&entry.map_err(ShipError::file("list", results))?.file_name()));
        }
        writers.sort_unstable();
        Ok(writers)
    }

    /// Returns the names in `NAME.results` of its stdout and its stderr, which only the first node has.
    pub fn streams(self) -> Vec<String> {
        let suffixes: &[&str] = if self.node == 0 { &["out", "err"] } else { &[] };
        suffixes.iter().map(|suffix| format!("{}.{suffix}", self.index)).collect()
    }

    /// Returns whether an entry of its result is its stdout or its stderr. `results` is the job's `NAME.results`.
    pub fn is_stream(self, path: &Path, results: &Path) -> bool {
        path.parent() == Some(results) && self.streams().iter().any(|name| path.ends_with(name))
    }
}

/// What one writer has changed in the outputs.
pub struct Layer {
    directory: PathBuf,
    entries: Tree,
    /// A directory follows its entries.
    removed: Vec<PathBuf>,
}

impl Layer {
    /// Notes in a writer's `directory` what it has removed from its outputs.
    ///
    /// # Errors
    /// `File` if that cannot be written.
    pub fn note_removed(root: &Path, directory: &Path, paths: &[PathBuf]) -> Result<(), ShipError> {
        if paths.is_empty() {
            return Ok(());
        }
        let list =
            Vec::from_iter(paths.iter().flat_map(|path| [path.as_os_str().as_bytes(), b"\0"].concat()));
        let path = directory.join(REMOVED);
        Unpacker::new(root).write_bytes(&path, &list).map_err(ShipError::file("write", &path))
    }

    /// Lists the `outputs` in a writer's `directory`, which may be missing.
    ///
    /// # Errors
    /// `File` if it is unreadable.
    pub fn read(directory: &Path, outputs: &Outputs) -> Result<Layer, ShipError> {
        let mut layer =
            Layer { directory: directory.to_owned(), entries: Tree::default(), removed: Vec::new() };
        if !directory.symlink_metadata().is_ok_and(|file| file.is_dir()) {
            return Ok(layer);
        }
        layer.entries = Tree::outputs_as_they_are(directory, outputs)?;
        // The job can write this file itself.
        let list = directory.join(REMOVED);
        if list.symlink_metadata().is_ok_and(|file| file.is_file()) {
            let list = fs::read(&list).map_err(ShipError::file("read", &list))?;
            let paths = list.split(|byte| *byte == 0).map(|path| Path::new(OsStr::from_bytes(path)));
            layer
                .removed
                .extend(paths.filter(|path| is_below_root(path) && outputs.covers(path)).map(Path::to_owned));
        }
        Ok(layer)
    }

    /// Returns the relative paths that [`Layer::place`] writes or removes.
    pub fn paths(&self) -> impl Iterator<Item = &Path> {
        self.entries.paths().chain(self.removed.iter().map(PathBuf::as_path))
    }

    /// Returns where the writer's version of one of its [`paths`](Layer::paths) is.
    pub fn source(&self, path: &Path) -> PathBuf {
        self.directory.join(path)
    }

    /// Makes the same changes below `root`. Each file appears atomically, and no symlink is followed. `keep` gets the relative path of
    /// each file or symlink before it is replaced or removed.
    ///
    /// # Errors
    /// `File` if an entry cannot be written, or if `keep` fails.
    pub fn place(&self, root: &Path, mut keep: impl FnMut(&Path) -> io::Result<()>) -> Result<(), ShipError> {
        let unpacker = Unpacker::new(root);
        let mut keep_old = |path: &Path| {
            let is_below_symlink = path.ancestors().skip(1).any(|parent| root.join(parent).is_symlink());
            let has_old = root.join(path).symlink_metadata().is_ok_and(|file| !file.is_dir());
            if has_old && !is_below_symlink { keep(path) } else { Ok(()) }
        };
        for path in &self.removed {
            keep_old(path).and_then(|()| unpacker.remove(path)).map_err(ShipError::file("remove", path))?;
        }
        for path in self.entries.paths() {
            let copied = keep_old(path).and_then(|()| unpacker.copy(&self.directory.join(path), path));
            copied.map_err(ShipError::file("write", path))?;
        }
        Ok(())
    }
}

/// Notices if two tasks have written different versions of one output, and neither has started with the other's.
#[derive(Default)]
pub struct Versions {
    /// By the relative path of an output: the job and the file of its latest version.
    latest: BTreeMap<PathBuf, (u64, PathBuf)>,
}

impl Versions {
    /// Adds a layer of `job`. `predecessors` are the jobs whose outputs it has started with.
    ///
    /// # Errors
    /// `TaskCollision` or `JobCollision`. The layer is then not added.
    pub fn add(&mut self, layer: &Layer, job: u64, predecessors: &[u64]) -> Result<(), ShipError> {
        let mut files = Vec::new();
        for path in layer.entries.paths() {
            let file = layer.directory.join(path);
            if file.symlink_metadata().is_ok_and(|file| file.is_dir()) {
                continue;
            }
            if let Some((rival, version)) = self.latest.get(path)
                && !predecessors.contains(rival)
                && digest(version) != digest(&file)
            {
                if *rival == job {
                    return Err(ShipError::TaskCollision(path.to_owned()));
                }
                return Err(ShipError::JobCollision { path: path.to_owned(), first: *rival, second: job });
            }
            files.push((path.to_owned(), (job, file)));
        }
        self.latest.extend(files);
        Ok(())
    }
}

/// Returns the hash of a file's content or of a symlink's target, and `None` for anything else.
pub fn digest(path: &Path) -> Option<Hash> {
    if let Ok(target) = path.read_link() {
        return Some(hash(target.as_os_str().as_encoded_bytes()));
    }
    path.symlink_metadata().ok().filter(|file| file.is_file())?;
    let mut file = BufReader::new(File::open(path).ok()?);
    let mut hasher = Sha256::new();
    while let block @ [_, ..] = file.fill_buf().ok()? {
        let n_bytes = block.len();
        hasher.update(block);
        file.consume(n_bytes);
    }
    Some(hasher.finalize().into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn layer(results: &Path, name: &str, text: &str) -> Layer {
        fs::create_dir_all(results.join(name).join("out")).unwrap();
        fs::write(results.join(name).join("out/f"), text).unwrap();
        Layer::read(&results.join(name), &Outputs::new(["out".to_owned()])).unwrap()
    }

    #[test]
    fn only_a_successor_replaces_an_output_with_another_version() {
        let results = tempfile::tempdir().unwrap();
        let mut versions = Versions::default();
        let mut add = |name, job, predecessors: &[u64], text| {
            versions.add(&layer(results.path(), name, text), job, predecessors)
        };
        add("a", 1, &[], "a").unwrap();
        add("b", 2, &[], "a").unwrap();
        add("c", 3, &[2], "b").unwrap();
        assert!(matches!(add("d", 3, &[2], "c"), Err(ShipError::TaskCollision(_))));
        assert!(matches!(add("e", 4, &[2], "d"), Err(ShipError::JobCollision { first: 3, second: 4, .. })));
    }

    #[test]
    fn a_layer_removes_nothing_but_outputs_and_keeps_what_it_replaces() {
        let root = tempfile::tempdir().unwrap();
        let root = root.path();
        fs::create_dir(root.join("out")).unwrap();
        for name in ["out/f", "out/gone", "out/mine", "notes"] {
            fs::write(root.join(name), "old").unwrap();
        }
        let removed = ["out/gone", "notes", "out/../notes", "out"].map(PathBuf::from);
        Layer::note_removed(root, Path::new("1"), &removed).unwrap();
        let mut kept = Vec::new();
        let keep = |path: &Path| {
            kept.push(path.to_owned());
            Ok(())
        };
        layer(root, "1", "new").place(root, keep).unwrap();
        assert_eq!(kept, ["out/gone", "out/f"].map(PathBuf::from));
        let read = |name| fs::read_to_string(root.join(name)).unwrap_or_default();
        assert_eq!(["out/f", "out/gone", "out/mine", "notes"].map(read), ["new", "", "old", "old"]);
    }
}
