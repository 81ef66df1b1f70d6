//! Saves the declared outputs of a task on the masters, and gives them to its next attempt.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::Duration;

use mesos_batch_shipping::protocol::{ArchiveKind, ArchiveName};
use mesos_batch_shipping::{ShipError, Tree};

use super::Workspace;
use crate::runner::now;

/// The pause between two looks at the outputs grows with the attempt's age, between these bounds.
const PAUSE_MIN: Duration = Duration::from_millis(500);
const PAUSE_MAX: Duration = Duration::from_secs(30);
const AGE_PER_PAUSE: u32 = 20;
/// The pause is also at least this many times as long as the previous save.
const PAUSE_PER_SAVE: u32 = 4;
/// A file that has changed at this many looks in a row is taken for a log, which never comes to rest.
const BUSY_LOOKS_MAX: u32 = 5;

/// Finds the moments at which no output is half written.
#[derive(Default)]
struct Activity {
    seen: Tree,
    /// The files that changed at the latest look, each with the number of such looks in a row.
    busy: BTreeMap<PathBuf, u32>,
    /// The number of looks in a row that have found a new busy file.
    n_delays: u32,
}

impl Activity {
    /// Returns the files that are at rest, unless the save should wait for another file.
    fn look(&mut self, files: &Tree) -> Option<Tree> {
        let changed = files.changed_since(&std::mem::replace(&mut self.seen, files.clone()));
        let count = |path: &Path| (path.to_owned(), self.busy.get(path).map_or(1, |n| n + 1));
        self.busy = changed.paths().map(count).collect();
        let waits = self.busy.values().any(|n| *n < BUSY_LOOKS_MAX);
        // A job that keeps creating files would otherwise never be saved.
        self.n_delays = if waits { (self.n_delays + 1) % (2 * BUSY_LOOKS_MAX) } else { 0 };
        (self.n_delays == 0).then(|| files.changed_since(&changed))
    }
}

impl Workspace {
    /// Unpacks the latest saves of the current task. Those of its own node count as written by this attempt.
    pub(super) fn restore(&mut self) -> Result<(), ShipError> {
        let ArchiveName { index, node, restarts, .. } = self.result;
        if restarts > 0 {
            self.saves = ArchiveName::latest_saves(self.remote().archives()?);
        }
        let saves = Vec::from_iter(self.saves.range((index, 0)..=(index, u32::MAX)).map(|(_, it)| *it));
        for save in saves.iter().filter(|it| it.node != node) {
            self.unpack(save)?;
            self.scan()?;
        }
        saves.iter().filter(|it| it.node == node).try_for_each(|it| self.unpack(it))
    }

    /// Keeps the files that the previous attempt has left in this copy and could not return, which are newer.
    fn unpack(&self, save: &ArchiveName) -> Result<(), ShipError> {
        let left =
            self.unreturned.get(&save.index).filter(|(restarts, _)| restarts + 1 == self.result.restarts);
        let is_newer = |path: &Path| left.is_some_and(|(_, files)| files.contains(path));
        let place = |path: &Path, _| Vec::from_iter((!is_newer(path)).then(|| path.to_owned()));
        self.remote().download_to(&save.to_string(), &self.root, place)
    }

    /// Saves the outputs whenever they have changed and come to rest, until the sender of `stop` is dropped.
    pub(crate) fn save_until(&mut self, stop: &Receiver<()>, mut on_error: impl FnMut(ShipError)) {
        let (started, mut pause) = (now(), PAUSE_MIN);
        let (mut activity, mut saved, mut n_failures) = (Activity::default(), Tree::default(), 0);
        while stop.recv_timeout(pause) == Err(RecvTimeoutError::Timeout) {
            let looked_at = now();
            // A directory may vanish during the scan.
            let Ok(outputs) = Tree::outputs(&self.root, &self.outputs) else { continue };
            let written = outputs.changed_since(&self.known);
            if let Some(at_rest) = activity.look(&written).filter(|_| written != saved && !written.is_empty())
            {
                match self.save(&written, &at_rest) {
                    Ok(()) => (saved, n_failures) = (written, 0),
                    Err(ShipError::Rewritten(_)) if n_failures < BUSY_LOOKS_MAX => n_failures += 1,
                    Err(error) => on_error(error),
                }
            }
            let by_age = ((now() - started) / AGE_PER_PAUSE).clamp(PAUSE_MIN, PAUSE_MAX);
            pause = by_age.max((now() - looked_at) * PAUSE_PER_SAVE);
        }
    }

    /// Stores all of `written` or nothing, because a save replaces the previous one.
    pub(super) fn save(&mut self, written: &Tree, at_rest: &Tree) -> Result<(), ShipError> {
        let key = (self.result.index, self.result.node);
        let sequence = self.saves.get(&key).map_or(0, |it| it.sequence.saturating_add(1));
        let name = ArchiveName { kind: ArchiveKind::Save, sequence, ..self.result };
        written.check_size(self.limit)?;
        // Also after a failure, which may have left the record on some masters.
        self.saves.insert(key, name);
        self.remote().upload_snapshot(&name.to_string(), &self.root, written, at_rest).map(drop)
    }
}

#[cfg(test)]
mod tests {
    use mesos_batch_shipping::Outputs;

    use super::*;

    #[test]
    fn a_save_waits_for_a_checkpoint_but_not_for_a_log() {
        let (root, mut activity, mut size) = (tempfile::tempdir().unwrap(), Activity::default(), 0);
        let mut look = |written: &[&str]| {
            size += 1;
            written.iter().for_each(|it| std::fs::write(root.path().join(it), vec![0; size]).unwrap());
            let at_rest = activity.look(&Tree::copy(root.path(), &Outputs::default()).unwrap());
            at_rest.map(|it| it.paths().len())
        };
        assert_eq!([(); 6].map(|()| look(&["log"])), [None, None, None, None, Some(0), Some(0)]);
        assert_eq!([(); 3].map(|()| look(&["log", "checkpoint"])), [None; 3]);
        assert_eq!(look(&["log"]), Some(1));
        assert!((0..10).any(|n| look(&[&format!("frame-{n}")]).is_some()));
    }
}
