//! The outputs that a fetch has not copied into place, in `NAME.results/.withheld`.
//!
//! A task is fetched only once, but each later command that counts on its outputs has to fail, until the user has put them there.

use std::io::BufReader;
use std::path::{Path, PathBuf};

use anyhow::Context;
use mesos_batch_shipping::{Writer, digest};
use serde::{Deserialize, Serialize};

use super::results::open_if_present;
use crate::output_file::write_durably;

pub(super) const WITHHELD: &str = ".withheld";

#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(super) enum Reason {
    /// The local file has changed since the submission. The job's version has this SHA-256 hash, or is a deletion.
    Edited(Option<[u8; 32]>),
    /// It holds credentials, or Git would take it for a part of a repository.
    Protected,
}

/// Paths are relative to the submitter's directory.
#[derive(Serialize, Deserialize)]
pub(super) struct WithheldOutput {
    writer: Writer,
    path: String,
    /// Where the job's version is.
    fetched: String,
    reason: Reason,
}

impl WithheldOutput {
    pub(super) fn new(writer: Writer, path: &Path, fetched: &Path, reason: Reason) -> WithheldOutput {
        let [path, fetched] = [path, fetched].map(|it| it.to_string_lossy().into_owned());
        WithheldOutput { writer, path, fetched, reason }
    }

    fn why_not_in(&self, root: &Path) -> Option<String> {
        let WithheldOutput { path, fetched, .. } = self;
        let edited = "has changed here since the submission, by an edit or by another job";
        Some(match self.reason {
            Reason::Edited(version) if digest(&root.join(path)) == version => return None,
            Reason::Edited(Some(_)) => {
                format!("{path} {edited}, so it was not replaced. The job's version is {fetched}")
            }
            Reason::Edited(None) => format!("{path} {edited}, so it stays although the job has deleted it"),
            Reason::Protected => format!(
                "{path} was not copied into place, because no job may write credentials, a `.git` or a `HEAD` here. \
                 The job's version is {fetched}. To pass it on, let the job rename it, or pack it with tar"
            ),
        })
    }
}

/// The record of one results directory.
pub(super) struct Withheld {
    results: PathBuf,
    outputs: Vec<WithheldOutput>,
    is_dirty: bool,
}

impl Withheld {
    pub(super) fn read(results: &Path) -> anyhow::Result<Withheld> {
        let path = results.join(WITHHELD);
        let outputs =
            open_if_present(&path)?.map(|it| serde_json::from_reader(BufReader::new(it))).transpose();
        let outputs = outputs.with_context(|| format!("{} is corrupt", path.display()))?.unwrap_or_default();
        Ok(Withheld { results: results.to_owned(), outputs, is_dirty: false })
    }

    /// Replaces what was withheld of the task's earlier saves and jobs.
    pub(super) fn set(&mut self, writer: Writer, outputs: Vec<WithheldOutput>) {
        let n_before = self.outputs.len();
        self.outputs.retain(|it| !it.writer.is_same_task(writer));
        self.is_dirty |= self.outputs.len() < n_before || !outputs.is_empty();
        self.outputs.extend(outputs);
    }

    pub(super) fn write(&mut self) -> anyhow::Result<()> {
        if self.is_dirty {
            write_durably(&self.results.join(WITHHELD), 0o666, serde_json::to_vec(&self.outputs)?)?;
            self.is_dirty = false;
        }
        Ok(())
    }

    /// Returns why an output of the selected tasks is still not in place.
    pub(super) fn why(&self, is_selected: impl Fn(Writer) -> bool) -> Option<String> {
        let root = self.results.parent()?;
        self.outputs.iter().filter(|it| is_selected(it.writer)).find_map(|it| it.why_not_in(root))
    }
}
