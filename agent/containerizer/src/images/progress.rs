//! Tells containers that wait for an image how far it is, in the `stderr` of their sandboxes.

use std::fs::File;
use std::io::Write;
use std::sync::mpsc::Receiver;
use std::sync::{Mutex, PoisonError};

/// Opens the file. Called once there is something to say: most images are there already.
pub(in crate::containers) type Open = Box<dyn FnOnce() -> Option<File> + Send>;

/// Shared by the threads that fetch the layers of an image.
pub(super) struct Progress(Mutex<(Receiver<Open>, Vec<File>)>);

impl Progress {
    pub(super) fn new(waiting: Receiver<Open>) -> Progress {
        Progress(Mutex::new((waiting, Vec::new())))
    }

    pub(super) fn say(&self, line: &str) {
        tracing::info!("{line}");
        let mut shared = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let (waiting, files) = &mut *shared;
        files.extend(waiting.try_iter().filter_map(|open| open()));
        for file in files.iter_mut() {
            // A full disk fails the container at another place.
            let _ = writeln!(file, "{line}");
        }
    }
}
