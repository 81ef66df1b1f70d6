//! Copies the outputs of a task that has succeeded into place, once. From then on they are the user's.

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use mesos_batch_api::{JobId, Sweep};
use mesos_batch_shipping::{
    EntryKind, HIDDEN_SUFFIX, Layer, Outputs, ShipError, Versions, Writer, hidden_from_git, is_credential,
    is_git_directory,
};

use super::fetcher::sync_all;
use crate::commands::submit::results::{Results, vacant};
use crate::output::counted;

pub(super) struct Placer {
    job: JobId,
    /// The submitter's directory.
    root: PathBuf,
    declared: Vec<String>,
    sweep: Sweep,
    /// Of the tasks that have succeeded.
    versions: Versions,
    /// What needs an fsync.
    written: BTreeSet<PathBuf>,
    /// The files that were replaced or removed.
    n_kept: usize,
}

impl Placer {
    /// `declared` are the outputs that the user has given on this machine.
    pub(super) fn new(
        job: JobId,
        declared: &[String],
        sweep: &Sweep,
        results: &Results,
    ) -> anyhow::Result<Placer> {
        let root = std::path::absolute(&results.directory)?.parent().map(Path::to_owned).unwrap_or_default();
        let (declared, sweep) = (declared.to_vec(), sweep.clone());
        let mut placer = Placer {
            job,
            root,
            declared,
            sweep,
            versions: Versions::default(),
            written: BTreeSet::new(),
            n_kept: 0,
        };
        let successes = results.journal.current_successes();
        for writer in
            Writer::all_in(&results.directory)?.into_iter().filter(|writer| successes.contains(writer.index))
        {
            // These are the user's by now, whatever has become of them.
            let _ = placer.layer(writer, results).and_then(|layer| placer.versions.add(&layer, job, &[]));
        }
        Ok(placer)
    }

    fn layer(&self, writer: Writer, results: &Results) -> Result<Layer, ShipError> {
        let outputs = Outputs::new(Outputs::paths_of_task(&self.declared, &self.sweep, writer.index));
        Layer::read(&results.directory.join(writer.directory()), &outputs)
    }

    /// Returns why the task has failed, if its outputs must not come into place.
    pub(super) fn place(
        &mut self,
        index: u32,
        n_nodes: u32,
        results: &Results,
    ) -> anyhow::Result<Option<String>> {
        let mut layers = Vec::new();
        for node in 0..n_nodes {
            let writer = Writer { index, node };
            let layer = self.layer(writer, results)?;
            if let Some(path) = layer.paths().find(|path| self.is_protected(path)) {
                return Ok(Some(format!(
                    "its output `{}` stays in {}, because no job may write credentials, a `.git` or a `HEAD` here. Let the job rename it, or \
                     pack it with tar",
                    path.display(),
                    results.directory.join(writer.directory()).display()
                )));
            }
            match self.versions.add(&layer, self.job, &[]) {
                Err(error @ ShipError::TaskCollision(_)) => {
                    return Ok(Some(format!("{error}. Each version is in {}", results.directory.display())));
                }
                added => added?,
            }
            layers.push(layer);
        }
        let root = self.root.clone();
        for layer in layers {
            layer.place(&root, |path| self.keep(path, results))?;
            self.written.extend(layer.paths().flat_map(Path::ancestors).map(|path| root.join(path)));
        }
        Ok(None)
    }

    /// Returns once the outputs so far are on disk.
    pub(super) fn sync(&mut self) -> anyhow::Result<()> {
        sync_all(&Vec::from_iter(std::mem::take(&mut self.written)))
    }

    /// Says where the files are that outputs have replaced.
    pub(super) fn report(&self, results: &Results) {
        if self.n_kept > 0 {
            let before = results.directory.join(Results::earlier(self.job)).join("before");
            eprintln!(
                "the outputs have replaced {}, now in {}",
                counted(self.n_kept as f64, "file"),
                before.display()
            );
        }
    }

    fn is_protected(&self, path: &Path) -> bool {
        let original = PathBuf::from_iter(path.iter().map(|name| match name.to_str() {
            Some(name) => name.trim_end_matches(HIDDEN_SUFFIX).as_ref(),
            None => name,
        }));
        let was_hidden = original != path && hidden_from_git(&original, EntryKind::File) != original;
        let mut parts =
            path.ancestors().map(|part| self.root.join(part)).take_while(|part| *part != self.root);
        was_hidden || parts.any(|part| is_git_directory(&part) || is_credential(&part))
    }

    /// Gives the file at `path` a second name among the earlier results, before it is replaced.
    fn keep(&mut self, path: &Path, results: &Results) -> io::Result<()> {
        let before = results.create_earlier(self.job)?.join("before");
        if path.ancestors().skip(1).any(|parent| before.join(parent).is_symlink()) {
            return Err(io::Error::other(format!("its place in {} is below a symlink", before.display())));
        }
        let (old, kept) = (self.root.join(path), vacant(before.join(path)));
        // The file may be in a private directory.
        DirBuilder::new().recursive(true).mode(0o700).create(kept.parent().unwrap_or(&before))?;
        if old.is_symlink() {
            std::os::unix::fs::symlink(old.read_link()?, &kept)?;
        } else if fs::hard_link(&old, &kept).is_err() {
            // FAT and some network filesystems have no hard links.
            fs::copy(&old, &kept)?;
            fs::File::open(&kept)?.sync_all()?;
        }
        self.written.extend(
            kept.ancestors().skip(1).take_while(|parent| *parent != results.directory).map(Path::to_owned),
        );
        self.n_kept += 1;
        Ok(())
    }
}
