//! The state that the threads of a pull share with the [`Images`](super::Images) actor: progress and cancellation.

use std::fs::File;
use std::io::Write;
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};

/// Opens a container's `stderr`. Called lazily, because most images need no pull.
pub(crate) type Open = Box<dyn FnOnce() -> Option<File> + Send>;

#[derive(Default)]
pub(super) struct Progress {
    /// Never held during I/O, because the actor locks it.
    state: Mutex<PullState>,
    /// The `stderr` of every container that waits for the image.
    files: Mutex<Vec<File>>,
    /// Whether this pull has removed the unused images.
    pub(super) pruned: OnceLock<()>,
}

#[derive(Default)]
pub(super) struct PullState {
    pub(super) listeners: Vec<Open>,
    /// False while the image is being looked up in the store.
    pub(super) has_started: bool,
    pub(super) is_cancelled: bool,
    pub(super) downloaded_bytes: u64,
    /// The compressed size of the missing layers.
    pub(super) total_bytes: u64,
    pub(super) n_unpacked: usize,
    pub(super) n_layers: usize,
}

impl Progress {
    pub(super) fn state(&self) -> MutexGuard<'_, PullState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns a summary such as `12.0 of 80.5 MB, 1 of 5 layers`.
    pub(super) fn summary(&self) -> String {
        let state = self.state();
        let [have, total] = [state.downloaded_bytes, state.total_bytes].map(|bytes| bytes as f64 / 1e6);
        let layers = format!("{} of {} layers", state.n_unpacked, state.n_layers);
        match (state.n_layers, state.total_bytes) {
            (0, _) => "waiting for the manifest".to_owned(),
            (_, 0) => layers,
            _ => format!("{have:.1} of {total:.1} MB, {layers}"),
        }
    }

    /// Writes a line to the agent's log and to the waiting containers' `stderr`.
    pub(super) fn log(&self, line: &str) {
        tracing::info!("{line}");
        let listeners = std::mem::take(&mut self.state().listeners);
        let mut files = self.files.lock().unwrap_or_else(PoisonError::into_inner);
        files.extend(listeners.into_iter().filter_map(|open| open()));
        for file in files.iter_mut() {
            // Ignore write errors. A full disk fails the container elsewhere.
            let _ = writeln!(file, "{line}");
        }
    }
}
