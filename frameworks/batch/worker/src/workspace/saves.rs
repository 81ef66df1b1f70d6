//! Saves the declared outputs of a task on the masters, and gives them to its next attempt.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::Duration;

use mesos_batch_shipping::protocol::{ArchiveKind, ArchiveName};
use mesos_batch_shipping::{Outputs, ShipError, Snapshot, Tree};
use parking_lot::Mutex;

use super::{Workspace, wait_for_next_timestamp};
use crate::clock::now;

/// The name of the [`Snapshot`] in the sandbox.
const SNAPSHOT: &str = ".outputs";
/// The pause between two looks at the outputs grows with the attempt's age, between these bounds.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(30);
const AGE_PER_PAUSE: u32 = 20;
/// How long a save waits for a moment at which no output is being rewritten.
const REWRITE_TIMEOUT: Duration = Duration::from_secs(30);
const PASSES_MAX: u32 = 5;
/// The pause is also at least this many times as long as the previous save.
const PAUSE_PER_SAVE: u32 = 2;

/// What a save does about an output that the job is rewriting in place.
#[derive(Clone, Copy, PartialEq)]
enum Rewrites {
    Await,
    Ignore,
}

impl Workspace {
    /// Unpacks the latest saves of the current task. Files from this node's save count as written by this attempt.
    pub(super) fn restore(&mut self) -> Result<(), ShipError> {
        let ArchiveName { index, node, restarts, .. } = self.result;
        if restarts > 0 {
            self.saves = ArchiveName::latest_saves(self.remote().archives()?);
        }
        let saves = Vec::from_iter(self.saves.range((index, 0)..=(index, u32::MAX)).map(|(_, save)| *save));
        for save in saves.iter().filter(|save| save.node != node) {
            self.remote().download(&save.to_string(), &self.root)?;
            self.scan()?;
        }
        let mut snapshot = Snapshot::new(self.root.clone(), self.sandbox.join(SNAPSHOT));
        if let Some(own) = saves.iter().find(|save| save.node == node) {
            self.remote().download(&own.to_string(), &self.root)?;
            // Before the job can rewrite them.
            snapshot.update(&self.written_outputs()?)?;
            snapshot.has_changed = false;
            wait_for_next_timestamp();
        }
        self.snapshot = Some(snapshot);
        Ok(())
    }

    /// Returns whether the masters have a save of the current task from this node.
    pub(super) fn has_save(&self) -> bool {
        self.saves.contains_key(&(self.result.index, self.result.node))
    }

    /// Returns the outputs that the task has written. Fails with `Unreadable` rather than miss one, and with `File` if a
    /// directory vanishes during the scan.
    pub(super) fn written_outputs(&self) -> Result<Tree, ShipError> {
        Ok(Tree::outputs(&self.root, &self.outputs)?.changed_since(&self.known))
    }

    /// Returns what the task has started with and has removed, in the outputs that it shares with no other task or node.
    pub(super) fn removed_outputs(&self) -> BTreeSet<PathBuf> {
        let is_gone = |path: &Path| {
            let file = self.root.join(path).symlink_metadata();
            file.is_err_and(|error| matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory))
        };
        let mut removed = BTreeSet::new();
        for path in &self.unshared {
            let output = Outputs::new([path.clone()]);
            let top = PathBuf::from_iter(path.split('/').take_while(|name| !name.contains(['*', '{'])));
            let paths = self.input.paths_within(&top).filter(|path| output.covers(path) && is_gone(path));
            removed.extend(paths.map(Path::to_owned));
        }
        removed
    }

    /// Saves the outputs whenever they have changed, until the sender of `stop` is dropped.
    pub(crate) fn save_until(
        workspace: &Mutex<Workspace>,
        stop: &Receiver<()>,
        mut on_error: impl FnMut(ShipError),
    ) {
        let Some(mut snapshot) = workspace.lock().snapshot.take() else { return };
        let started = now();
        let mut pause = PAUSE_MIN;
        // Since when an output has been in the middle of a rewrite.
        let mut waits_since = None;
        while stop.recv_timeout(pause) == Err(RecvTimeoutError::Timeout) {
            let looked_at = now();
            let waited = looked_at - *waits_since.get_or_insert(looked_at);
            let rewrites = if waited < REWRITE_TIMEOUT { Rewrites::Await } else { Rewrites::Ignore };
            let saved = workspace.lock().save_now(&mut snapshot, rewrites);
            if rewrites == Rewrites::Await && matches!(saved, Err(ShipError::Rewritten(_))) {
                pause = PAUSE_MIN;
            } else {
                waits_since = None;
                pause = ((now() - started) / AGE_PER_PAUSE).clamp(PAUSE_MIN, PAUSE_MAX);
                if let Err(error) = saved {
                    on_error(error);
                }
            }
            pause = pause.max((now() - looked_at) * PAUSE_PER_SAVE);
        }
    }

    /// Saves only files that have existed together. Fails with `Rewritten` if the job changes them faster than they are copied.
    fn save_now(&mut self, snapshot: &mut Snapshot, rewrites: Rewrites) -> Result<(), ShipError> {
        let Some(removed) = self.update(snapshot, rewrites)? else { return Ok(()) };
        if snapshot.has_changed {
            let files = Tree::outputs(snapshot.directory(), &self.outputs)?;
            // The job may be between removing its checkpoint and writing the next. Its end is saved in any case.
            if !files.is_empty() {
                self.save(snapshot.directory(), &files, &removed)?;
            }
            snapshot.has_changed = false;
        }
        Ok(())
    }

    /// Copies the outputs to the snapshot. Returns the removed outputs, or `None` if a directory has vanished during the listing.
    fn update(
        &self,
        snapshot: &mut Snapshot,
        rewrites: Rewrites,
    ) -> Result<Option<BTreeSet<PathBuf>>, ShipError> {
        let mut n_passes = 0;
        loop {
            n_passes += 1;
            let files = match self.written_outputs() {
                Err(ShipError::File { .. }) => return Ok(None),
                files => files?,
            };
            let processes = || mesos_process_tree::descendants(std::process::id());
            if rewrites == Rewrites::Await
                && let Some(path) = snapshot.rewritten(&files, &self.known, processes)
            {
                return Err(ShipError::Rewritten(path.to_owned()));
            }
            let removed = self.removed_outputs();
            // A listing takes time, so only a second one shows that its versions have existed together.
            let check_unchanged =
                |()| self.written_outputs().unwrap_or_default().check_only_grown_since(&files);
            match snapshot.update(&files).and_then(check_unchanged) {
                Ok(()) => return Ok(Some(removed)),
                // The next pass copies only what has changed since.
                Err(ShipError::Rewritten(_)) if n_passes < PASSES_MAX => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// Stores all of `files` or nothing, because a save replaces the previous one.
    pub(super) fn save(
        &mut self,
        root: &Path,
        files: &Tree,
        deleted: &BTreeSet<PathBuf>,
    ) -> Result<(), ShipError> {
        let key = (self.result.index, self.result.node);
        let sequence = self.saves.get(&key).map_or(0, |it| it.sequence.saturating_add(1));
        let name = ArchiveName { kind: ArchiveKind::Save, sequence, ..self.result };
        files.check_size(self.limit)?;
        // Also after a failure, which may have left the record on some masters.
        self.saves.insert(key, name);
        self.remote().upload_changes(&name.to_string(), root, files, deleted).map(drop)
    }
}
