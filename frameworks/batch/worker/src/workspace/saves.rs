//! Saves the declared outputs of a task on the masters, and gives them to its next attempt.

use std::path::Path;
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
/// A file that has changed since the previous look may be half written. After this many such looks, it is taken for a log.
const BUSY_LOOKS_MAX: u32 = 5;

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

    /// Keeps the files that an earlier attempt in this copy could not return, which are newer.
    fn unpack(&self, save: &ArchiveName) -> Result<(), ShipError> {
        let is_newer = |path: &Path| self.unreturned.get(&save.index).is_some_and(|it| it.contains(path));
        let place = |path: &Path, _| Vec::from_iter((!is_newer(path)).then(|| path.to_owned()));
        self.remote().download_to(&save.to_string(), &self.root, place)
    }

    /// Saves the outputs whenever they have changed and come to rest, until the sender of `stop` is dropped.
    pub(crate) fn save_until(&mut self, stop: &Receiver<()>, mut on_error: impl FnMut(ShipError)) {
        let (started, mut pause) = (now(), PAUSE_MIN);
        let (mut seen, mut saved, mut n_busy_looks) = (Tree::default(), Tree::default(), 0);
        while stop.recv_timeout(pause) == Err(RecvTimeoutError::Timeout) {
            let looked_at = now();
            // A directory may vanish during the scan.
            let Ok(written) =
                Tree::outputs(&self.root, &self.outputs).map(|it| it.changed_since(&self.known))
            else {
                continue;
            };
            n_busy_looks = if written == seen { 0 } else { n_busy_looks + 1 };
            if written != saved && !written.is_empty() && n_busy_looks % BUSY_LOOKS_MAX == 0 {
                match self.save(&written) {
                    Ok(()) => saved = written.clone(),
                    Err(ShipError::Rewritten(_)) => {}
                    Err(error) => on_error(error),
                }
            }
            seen = written;
            pause = ((now() - started) / AGE_PER_PAUSE)
                .clamp(PAUSE_MIN, PAUSE_MAX)
                .max((now() - looked_at) * PAUSE_PER_SAVE);
        }
    }

    /// Stores all of `written` or nothing, because a save replaces the previous one.
    pub(super) fn save(&mut self, written: &Tree) -> Result<(), ShipError> {
        let key = (self.result.index, self.result.node);
        let sequence = self.saves.get(&key).map_or(0, |it| it.sequence.saturating_add(1));
        let name = ArchiveName { kind: ArchiveKind::Save, sequence, ..self.result };
        written.check_size(self.limit)?;
        // Also after a failure, which may have left the record on some masters.
        self.saves.insert(key, name);
        self.remote().upload(&name.to_string(), &self.root, written).map(drop)
    }
}
