//! Returns what an attempt has written. Only its declared outputs can fail it.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use mesos_batch_api::Shipment;
use mesos_batch_api::protocol::{Outcome, OutputStatus};
use mesos_batch_shipping::{Outputs, ShipError, Tree};

use super::Workspace;
use crate::error::WorkerError;

/// What is tried of a result for which the masters have no room, so that the job's errors come back.
const SMALL_RESULT_BYTES: u64 = 1 << 20;

impl Workspace {
    /// Uploads what the attempt has written, and notes that in its outcome. Blocks until the masters have stored it.
    /// Returns a warning about the files that it could not upload.
    pub(crate) fn return_files(&mut self, outcome: &mut Outcome) -> Result<Option<String>, WorkerError> {
        self.must_keep_copy = true;
        let returned = self.upload(outcome).map_err(WorkerError::Upload);
        let warning = returned.inspect_err(|error| outcome.message = error.to_string())?;
        self.must_keep_copy = false;
        Ok(warning.map(|error| format!("not all files have reached the masters: {error}")))
    }

    /// Returns why some undeclared files are not on the masters.
    fn upload(&mut self, outcome: &mut Outcome) -> Result<Option<ShipError>, ShipError> {
        let written = self.written()?;
        let has_written = !written.is_empty();
        let (outputs, others) = written.split(&self.outputs);
        let removed = self.removed_outputs();
        for path in &self.declared {
            let is_written = self.has_written_output(path, &outputs, removed.iter().map(PathBuf::as_path));
            outcome.outputs.push(OutputStatus { path: path.clone(), is_written });
        }
        // Even an empty save or result replaces that of an earlier attempt.
        let needs_save = self.is_restored && (!outputs.is_empty() || !removed.is_empty() || self.has_save());
        if !has_written && !needs_save && self.result.restarts == 0 {
            return Ok(None);
        }
        let stray_link = others.paths().find(|path| self.outputs.covers(path)).map(Path::to_owned);
        // First, so that a submitter who finds the result finds the final save too.
        let saved = if needs_save { self.save_last(&outputs, &removed, outcome) } else { Ok(()) };
        // The result has the job's errors, so it is uploaded even if an output fails the task.
        let warning = self.upload_result(others, outcome)?;
        saved?;
        if let Some(path) = stray_link {
            return Err(ShipError::StrayLink(path));
        }
        Ok(warning)
    }

    /// Stores the final save. Without room for it, fails, and keeps the outputs on the node.
    fn save_last(
        &mut self,
        outputs: &Tree,
        removed: &BTreeSet<PathBuf>,
        outcome: &mut Outcome,
    ) -> Result<(), ShipError> {
        outputs.check_readable(&self.root)?;
        let saved = self.save(&self.root.clone(), outputs, removed);
        if saved.as_ref().is_err_and(ShipError::is_lack_of_room) {
            self.keep_on_node(outputs.paths(), outcome)?;
        }
        saved
    }

    /// An empty directory is no change, and an output that has lost all its files is not written.
    fn has_written_output<'a>(
        &self,
        path: &str,
        written: &Tree,
        mut removed: impl Iterator<Item = &'a Path>,
    ) -> bool {
        // A value may begin with `./`.
        let output = Outputs::new(Outputs::normalize(path));
        let is_file = |path: &Path| self.root.join(path).symlink_metadata().is_ok_and(|file| !file.is_dir());
        let is_new =
            |path: &Path| output.covers(path) && is_file(path) && written.was_written(path, &self.known);
        written.paths().any(is_new)
            || removed.any(|path| output.covers(path))
                && self.input.paths().any(|path| output.covers(path) && is_file(path))
    }

    /// Uploads as many of the `files` as the masters have room for. Returns why others are missing.
    fn upload_result(
        &mut self,
        mut files: Tree,
        outcome: &mut Outcome,
    ) -> Result<Option<ShipError>, ShipError> {
        let mut warning = None;
        // The last try has only the marker.
        for limit in [self.limit, SMALL_RESULT_BYTES.min(self.limit), 0] {
            for (path, error) in files.remove_unshippable(&self.root, limit) {
                if error.is_lack_of_room() {
                    self.keep_on_node([path.as_path()], outcome)?;
                }
                warning.get_or_insert(error);
            }
            let mut archive = files.clone();
            if outcome.has_unreturned_files {
                self.mark_incomplete(&mut archive)?;
            }
            match self.remote().upload(&self.result.to_string(), &self.root, &archive) {
                Err(error) if error.is_lack_of_room() => _ = warning.get_or_insert(error),
                uploaded => {
                    uploaded?;
                    self.result.sequence += 1;
                    outcome.n_archives = 1;
                    break;
                }
            }
        }
        Ok(warning)
    }

    /// Moves files to where the submitter fetches them from the node.
    fn keep_on_node<'a>(
        &self,
        paths: impl IntoIterator<Item = &'a Path>,
        outcome: &mut Outcome,
    ) -> Result<(), ShipError> {
        let directory = self.sandbox.join(Shipment::UNRETURNED).join(self.result.index.to_string());
        for path in paths {
            let (from, to) = (self.root.join(path), directory.join(path));
            if from.symlink_metadata().is_ok_and(|file| !file.is_dir()) {
                fs::create_dir_all(to.parent().unwrap_or(&directory))
                    .and_then(|()| fs::rename(from, to))
                    .map_err(|cause| ShipError::File { action: "move", path: path.to_owned(), cause })?;
                outcome.has_unreturned_files = true;
            }
        }
        Ok(())
    }

    fn mark_incomplete(&self, files: &mut Tree) -> Result<(), ShipError> {
        let path = Path::new(Shipment::INCOMPLETE);
        fs::write(self.root.join(path), "").map_err(|cause| ShipError::File {
            action: "write",
            path: path.to_owned(),
            cause,
        })?;
        files.adopt(path, &Tree::parts_of_copy(&self.root, &self.outputs, [path])?);
        Ok(())
    }
}
