//! Saves the declared outputs of a task on the masters, and gives them to its next attempt.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::Duration;

use mesos_batch_shipping::protocol::{ArchiveKind, ArchiveName};
use mesos_batch_shipping::{Deletions, EntryKind, ShipError, Snapshot, Tree};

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

impl Workspace {
    /// Unpacks the latest saves of the current task. Files from this node's save count as written by this attempt.
    pub(super) fn restore(&mut self) -> Result<(), ShipError> {
        let ArchiveName { index, node, restarts, .. } = self.result;
        if restarts > 0 {
            self.saves = ArchiveName::latest_saves(self.remote().archives()?);
        }
        let saves = Vec::from_iter(self.saves.range((index, 0)..=(index, u32::MAX)).map(|(_, it)| *it));
        let mut restored = BTreeSet::new();
        for save in saves.iter().filter(|it| it.node != node) {
            self.unpack(save, &mut restored)?;
            self.scan()?;
        }
        saves.iter().filter(|it| it.node == node).try_for_each(|it| self.unpack(it, &mut restored))
    }

    /// Deletes nothing that is `restored` from another node's save.
    fn unpack(&self, save: &ArchiveName, restored: &mut BTreeSet<PathBuf>) -> Result<(), ShipError> {
        let place = |path: &Path, kind| {
            let is_deletion = matches!(kind, EntryKind::Deletion | EntryKind::PendingDeletion);
            if is_deletion && restored.contains(path) {
                return Vec::new();
            }
            restored.extend((!is_deletion).then(|| path.to_owned()));
            vec![path.to_owned()]
        };
        self.remote().download_to(&save.to_string(), &self.root, place)
    }

    /// Returns the `written` outputs with which this attempt has replaced those from another node's save. They are stored as deleted
    /// and written again, so that the other node [gives up](Self::adopt_deletions) its versions.
    pub(super) fn taken_over(&self, written: &Tree) -> Vec<PathBuf> {
        let (of_others, now) = (self.known.changed_since(&self.input), written.changed_since(&self.restored));
        now.paths().filter(|it| of_others.contains(it)).map(Path::to_owned).collect()
    }

    /// The first node has started with this node's save too, and stores its final save before the other nodes complete. What its
    /// command has deleted of those files goes here as well, unless this attempt has written it again.
    pub(super) fn adopt_deletions(&self) -> Result<(), ShipError> {
        let ArchiveName { index, restarts, .. } = self.result;
        if self.restored.is_empty() {
            return Ok(());
        }
        let saves = ArchiveName::latest_saves(self.remote().archives()?);
        let Some(first) = saves.get(&(index, 0)).filter(|it| it.restarts == restarts) else { return Ok(()) };
        let written = Tree::outputs(&self.root, &self.outputs)?.changed_since(&self.restored);
        self.remote().download_to(&first.to_string(), &self.root, |path, kind| {
            let applies =
                kind == EntryKind::Deletion && self.restored.contains(path) && !written.contains(path);
            if applies { vec![path.to_owned()] } else { Vec::new() }
        })
    }

    /// Returns the outputs that the task has written. Fails with `Unreadable` rather than miss one, and with `File` if a
    /// directory vanishes during the scan.
    pub(super) fn written_outputs(&self) -> Result<Tree, ShipError> {
        Ok(Tree::outputs(&self.root, &self.outputs)?.changed_since(&self.known))
    }

    /// Returns the outputs that the current attempt has started with or saved, and that no longer exist.
    pub(super) fn gone_outputs(&self) -> BTreeSet<PathBuf> {
        let is_gone = |path: &Path| {
            let file = self.root.join(path).symlink_metadata();
            file.is_err_and(|it| matches!(it.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory))
        };
        let all =
            self.known.paths().chain(self.restored.paths()).chain(self.saved.iter().map(PathBuf::as_path));
        all.filter(|it| self.outputs.covers(it) && is_gone(it)).map(Path::to_owned).collect()
    }

    /// Only the first node learns whether the command has succeeded, so only its deletions count.
    pub(super) fn pending(&self, gone: BTreeSet<PathBuf>) -> Deletions {
        Deletions {
            pending: if self.result.node == 0 { gone } else { BTreeSet::new() },
            ..Deletions::default()
        }
    }

    /// Copies the restored outputs, before the job can rewrite them.
    pub(super) fn first_snapshot(&mut self) -> Result<Snapshot, ShipError> {
        let mut snapshot = Snapshot::new(self.root.clone(), self.root.with_file_name(SNAPSHOT));
        self.restored = self.written_outputs()?;
        snapshot.update(&self.restored)?;
        if !self.restored.is_empty() {
            wait_for_next_timestamp();
        }
        snapshot.has_changed = false;
        Ok(snapshot)
    }

    /// Saves the outputs whenever they have changed, until the sender of `stop` is dropped.
    pub(crate) fn save_until(&mut self, stop: &Receiver<()>, mut on_error: impl FnMut(ShipError)) {
        let Some(mut snapshot) = self.snapshot.take() else { return };
        let (started, mut pause, mut waits_since) = (now(), PAUSE_MIN, None);
        while stop.recv_timeout(pause) == Err(RecvTimeoutError::Timeout) {
            let looked_at = now();
            let may_wait = looked_at - *waits_since.get_or_insert(looked_at) < REWRITE_TIMEOUT;
            pause = match self.save_now(&mut snapshot, may_wait) {
                Err(ShipError::Rewritten(_)) if may_wait => PAUSE_MIN,
                result => {
                    waits_since = None;
                    result.unwrap_or_else(&mut on_error);
                    ((now() - started) / AGE_PER_PAUSE).clamp(PAUSE_MIN, PAUSE_MAX)
                }
            };
            pause = pause.max((now() - looked_at) * PAUSE_PER_SAVE);
        }
    }

    /// Saves only files that have existed together. Fails with `Rewritten` if the job changes them faster than they are copied.
    fn save_now(&mut self, snapshot: &mut Snapshot, may_wait: bool) -> Result<(), ShipError> {
        let mut gone = BTreeSet::new();
        for pass in 1.. {
            let files = match self.written_outputs() {
                Err(ShipError::File { .. }) => return Ok(()),
                files => files?,
            };
            let processes = || mesos_process_tree::descendants(std::process::id());
            if may_wait && let Some(path) = snapshot.rewritten(&files, &self.known, processes) {
                return Err(ShipError::Rewritten(path.to_owned()));
            }
            gone = self.gone_outputs();
            // A listing takes time, so only a second one shows that its versions have existed together.
            let is_unchanged = |()| self.written_outputs().unwrap_or_default().check_only_grown_since(&files);
            match snapshot.update(&files).and_then(is_unchanged) {
                Ok(()) => break,
                // The next pass copies only what has changed since.
                Err(ShipError::Rewritten(_)) if pass < PASSES_MAX => {}
                error => return error,
            }
        }
        if snapshot.has_changed {
            let files = Tree::outputs(snapshot.directory(), &self.outputs)?;
            self.saved.extend(files.paths().map(Path::to_owned));
            // The job may be between removing its checkpoint and writing the next. Its end is saved in any case.
            if !files.is_empty() {
                self.save(snapshot.directory(), &files, &self.pending(gone))?;
            }
            snapshot.has_changed = false;
        }
        Ok(())
    }

    /// Stores all of `files` or nothing, because a save replaces the previous one.
    pub(super) fn save(&mut self, root: &Path, files: &Tree, deleted: &Deletions) -> Result<(), ShipError> {
        let key = (self.result.index, self.result.node);
        let sequence = self.saves.get(&key).map_or(0, |it| it.sequence.saturating_add(1));
        let name = ArchiveName { kind: ArchiveKind::Save, sequence, ..self.result };
        files.check_size(self.limit)?;
        // Also after a failure, which may have left the record on some masters.
        self.saves.insert(key, name);
        self.remote().upload_changes(&name.to_string(), root, files, deleted).map(drop)
    }
}
