//! Writes pull progress to the sandbox `stderr` of every container that waits for the image.

use std::fs::File;
use std::io::Write;
use std::sync::mpsc::Receiver;
use std::sync::{Mutex, PoisonError};

/// Opens a container's `stderr`. Called lazily, because most images need no pull.
pub(crate) type Open = Box<dyn FnOnce() -> Option<File> + Send>;

/// Shared by the threads that fetch the layers of an image.
pub(super) struct Progress(Mutex<(Receiver<Open>, Vec<File>)>);

impl Progress {
    pub(super) fn new(waiting: Receiver<Open>) -> Progress {
        Progress(Mutex::new((waiting, Vec::new())))
    }

    pub(super) fn log(&self, line: &str) {
        tracing::info!("{line}");
        let mut shared = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let (waiting, files) = &mut *shared;
        files.extend(waiting.try_iter().filter_map(|open| open()));
        for file in files.iter_mut() {
            // Ignore write errors. A full disk fails the container elsewhere.
            let _ = writeln!(file, "{line}");
        }
    }
}
