//! Injects an I/O error at every file operation of the history.

use nix::libc::{EIO, ENOSPC};

use super::history::{History, open};
use super::recorder::{Recorder, in_memory};
use crate::disk::log::LogError;
use crate::disk::{Disk as _, System};

/// Replays the history on a failing disk, and returns the error that stopped it, if any.
fn run_failing(history: &History, after: usize, errno: i32, lasting: bool) -> Option<LogError> {
    let what = (after, errno, lasting);
    let dir = in_memory();
    let recorder = Recorder::new(dir.path());
    recorder.fail(after, errno, lasting);
    let (mut acknowledged, mut error) = (None, None);
    match open(recorder.clone(), &dir) {
        Ok((mut log, _)) => {
            acknowledged = Some(0);
            for write in &history.writes {
                match log.submit(write.clone())() {
                    Ok(()) => acknowledged = acknowledged.map(|n| n + 1),
                    Err(first) => {
                        // After an error, the log must not touch the disk again.
                        let n_ops = recorder.n_ops();
                        let again = log.submit(write.clone())().unwrap_err();
                        assert_eq!(again.to_string(), first.to_string(), "{what:?}");
                        assert_eq!(recorder.n_ops(), n_ops, "{what:?}: written after a failure");
                        error = Some(first);
                        break;
                    }
                }
            }
        }
        Err(first) => error = Some(first),
    }
    let (_, found) = open(System::default(), &dir).unwrap_or_else(|error| panic!("{what:?}: {error}"));
    history.check(&found, acknowledged, &what);
    assert!(error.is_some() || !lasting || acknowledged == Some(history.writes.len()));
    error
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn any_disk_error_poisons_the_log_and_names_file_and_cause() {
    let history = History::new();
    let mut n_noticed = 0;
    for after in 0..history.journal.len() {
        for (errno, cause) in [(ENOSPC, "No space left on device"), (EIO, "Input/output error")] {
            let Some(error) = run_failing(&history, after, errno, after % 2 == 0) else { continue };
            n_noticed += 1;
            let LogError::Disk { file, .. } = &error else { panic!("after {after}: {error}") };
            let name = file.file_name().unwrap_or_default().to_string_lossy().into_owned();
            assert!(name == "acknowledged" || name.starts_with("00000000"), "after {after}: {error}");
            let text = error.to_string();
            assert!(text.contains(cause) && text.contains("start this master again"), "{text}");
        }
    }
    // Errors in preallocation and while closing the log are tolerated.
    let n_all = 2 * history.journal.len();
    assert!(n_noticed > n_all * 3 / 4, "{n_noticed} of {n_all}");
}
