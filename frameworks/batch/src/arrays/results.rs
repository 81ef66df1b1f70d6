//! The results directory on the submitter's machine, with the outcome and output of each array task.
//!
//! `results.jsonl` has one line per finished array task, so an interrupted run can be resumed.

use std::collections::{BTreeMap, HashSet};
use std::fs::{self, File, OpenOptions};
use std::io::{self, BufRead, BufReader, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::fcntl::{Flock, FlockArg};
use serde::{Deserialize, Serialize};

use super::ArrayIndices;
use super::messages::{ArrayTaskResult, Marker};

/// An error reading or writing the results directory.
#[derive(Debug, thiserror::Error)]
pub enum ResultsError {
    /// An I/O error.
    #[error("cannot use `{path}`")]
    Disk {
        /// The file.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// Another run has locked the directory.
    #[error("another run is writing its results to `{0}`")]
    Used(PathBuf),
    /// The directory belongs to another command.
    #[error("`{directory}` has the results of `{command}`; choose another --name, or remove it")]
    Other {
        /// The directory.
        directory: PathBuf,
        /// The command that it belongs to.
        command: String,
    },
    /// The directory was not created by a run, or is corrupt.
    #[error("`{0}` does not contain array results")]
    Unreadable(PathBuf),
}

/// The outcome of an array task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outcome {
    /// The exit code, unless the process was killed by a signal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exit: Option<i32>,
    /// The signal that killed the process.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signal: Option<i32>,
    /// Why the array task failed to start or was abandoned.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

impl Outcome {
    /// Whether the exit status is 0.
    pub fn has_succeeded(&self) -> bool {
        self.exit == Some(0)
    }
}

/// What the results of an array depend on. A run resumes only a run with the same inputs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inputs {
    /// The program and its arguments.
    pub command: Vec<String>,
    /// The value of `--chdir`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub chdir: Option<String>,
    /// The `--env` and `--volume` flags.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub flags: Vec<String>,
}

impl std::fmt::Display for Inputs {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let flags: Vec<_> =
            self.chdir.iter().map(|it| format!("--chdir={it}")).chain(self.flags.clone()).collect();
        if !flags.is_empty() {
            write!(f, "{} -- ", flags.join(" "))?;
        }
        f.write_str(&self.command.join(" "))
    }
}

/// The header line, which describes the run.
#[derive(PartialEq, Eq, Serialize, Deserialize)]
struct Header {
    #[serde(flatten)]
    inputs: Inputs,
    /// The index ranges of the latest run.
    #[serde(rename = "steps")]
    indices: String,
}

#[derive(Serialize, Deserialize)]
struct Line {
    #[serde(rename = "step")]
    index: u64,
    #[serde(flatten)]
    outcome: Outcome,
    #[serde(default)]
    secs: f64,
    #[serde(default)]
    agent: String,
}

/// An open results directory, locked against other runs.
pub struct Results {
    directory: PathBuf,
    journal: Flock<File>,
    outcomes: Outcomes,
    n_truncated: u64,
}

/// The latest outcome of each finished array task, including earlier runs.
#[derive(Default)]
struct Outcomes {
    succeeded: HashSet<u64>,
    failed: BTreeMap<u64, Outcome>,
}

impl Outcomes {
    /// Records an outcome. Returns whether the array task already had one.
    fn insert(&mut self, index: u64, outcome: Outcome) -> bool {
        if outcome.has_succeeded() {
            let had_failed = self.failed.remove(&index).is_some();
            !self.succeeded.insert(index) || had_failed
        } else {
            let had_succeeded = self.succeeded.remove(&index);
            self.failed.insert(index, outcome).is_some() || had_succeeded
        }
    }
}

/// The overall outcome of a job array.
#[derive(Clone, Debug, Default)]
pub struct Summary {
    /// Number of array tasks that have succeeded, including in earlier runs.
    pub n_succeeded: u64,
    /// The index and outcome of each failed array task.
    pub failed: Vec<(u64, Outcome)>,
    /// Number of array tasks in this run whose stdout or stderr exceeded 1 MiB and was truncated.
    pub n_truncated: u64,
}

impl Results {
    /// Opens and locks the results directory, creating it if needed.
    ///
    /// # Errors
    ///
    /// Returns `ResultsError::Other` if it belongs to another command or has successes from other inputs,
    /// `Used` if another run has locked it, and `Disk` or `Unreadable` if it cannot be read.
    pub fn open(directory: &Path, inputs: Inputs, indices: &ArrayIndices) -> Result<Results, ResultsError> {
        let path = directory.join("results.jsonl");
        let failed = |source| ResultsError::Disk { path: path.clone(), source };
        fs::create_dir_all(directory).map_err(failed)?;
        let file = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .open(&path)
            .map_err(failed)?;
        let mut journal = lock(file).ok_or_else(|| ResultsError::Used(directory.to_owned()))?;
        let (head, outcomes, length) = read(&mut journal, directory)?;
        if let Some(head) = &head
            && (head.inputs.command != inputs.command
                || head.inputs != inputs && !outcomes.succeeded.is_empty())
        {
            return Err(ResultsError::Other {
                directory: directory.to_owned(),
                command: head.inputs.to_string(),
            });
        }
        // Truncate a partial last line left by a crash.
        journal.set_len(length).and_then(|()| journal.seek(SeekFrom::End(0))).map_err(failed)?;
        let mut results = Results { directory: directory.to_owned(), journal, outcomes, n_truncated: 0 };
        let next = Header { inputs, indices: indices.to_string() };
        if head.as_ref() != Some(&next) {
            results.append(&line(&next)).map_err(failed)?;
        }
        Ok(results)
    }

    /// Returns whether the array task has exited with code 0.
    pub fn has_succeeded(&self, index: u64) -> bool {
        self.outcomes.succeeded.contains(&index)
    }

    /// Summarizes the outcomes of the given indices.
    pub fn summary(&self, indices: &ArrayIndices) -> Summary {
        let failed =
            indices.iter().filter_map(|index| Some((index, self.outcomes.failed.get(&index)?.clone())));
        Summary {
            failed: failed.collect(),
            n_truncated: self.n_truncated,
            n_succeeded: indices.iter().filter(|index| self.has_succeeded(*index)).count() as u64,
        }
    }

    /// Writes the marker file by which workers recognize this directory. Its content is unique to the run, so
    /// a copy of the directory does not match.
    #[expect(clippy::disallowed_methods, reason = "it runs before there is an actor")]
    pub(super) fn write_marker(&self) -> Result<Marker, ResultsError> {
        let path = self.directory.join(".run");
        let since_epoch =
            std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
        let content = format!("{} {}\n", std::process::id(), since_epoch.as_nanos());
        let marker = Marker { path: path.to_string_lossy().into_owned(), content };
        fs::write(&path, &marker.content).map_err(|source| ResultsError::Disk { path, source })?;
        Ok(marker)
    }

    /// Writes results, each with the host that produced it. Blocks on I/O.
    pub(super) fn write(&mut self, results: &[(&str, &ArrayTaskResult)]) -> Result<(), ResultsError> {
        let mut lines = Vec::new();
        for (agent, result) in results {
            let outcome = Outcome { exit: result.exit, signal: result.signal, error: result.error.clone() };
            let had_result = self.outcomes.insert(result.index, outcome.clone());
            // Only the note about the truncation makes an output longer than the limit.
            self.n_truncated +=
                u64::from(result.stdout.len().max(result.stderr.len()) > super::runner::OUTPUT_MAX);
            self.write_output(result.index, "out", &result.stdout, had_result)?;
            self.write_output(result.index, "err", &result.stderr, had_result)?;
            let (secs, agent) = (result.micros as f64 / 1e6, (*agent).to_owned());
            lines.extend(line(&Line { index: result.index, outcome, secs, agent }));
        }
        let path = self.directory.join("results.jsonl");
        // Sync the output first. A recorded success never runs again, so power loss must not keep the line
        // and lose the output.
        let has_output = results.iter().any(|(_, result)| result.size() > 0);
        let synced = if has_output { nix::unistd::syncfs(&*self.journal) } else { Ok(()) };
        let appended = synced.map_err(io::Error::from).and_then(|()| self.append(&lines));
        appended.map_err(|source| ResultsError::Disk { path, source })
    }

    /// Writes an output file such as `17.out`, unless the output is empty.
    fn write_output(
        &self,
        index: u64,
        kind: &str,
        output: &[u8],
        had_result: bool,
    ) -> Result<(), ResultsError> {
        if output.is_empty() && !had_result {
            return Ok(());
        }
        let path = self.directory.join(format!("{index}.{kind}"));
        let written = match output.is_empty() {
            false => fs::write(&path, output),
            // Remove the output of an earlier attempt.
            true => fs::remove_file(&path).or_else(|error| match error.kind() {
                io::ErrorKind::NotFound => Ok(()),
                _ => Err(error),
            }),
        };
        written.map_err(|source| ResultsError::Disk { path, source })
    }

    fn append(&mut self, lines: &[u8]) -> io::Result<()> {
        self.journal.write_all(lines)
    }
}

/// The state of a job array, as seen by runs that depend on it.
#[derive(Debug)]
pub enum State {
    /// A run is in progress.
    Running,
    /// No run is in progress.
    Idle {
        /// Number of array tasks that have succeeded.
        n_succeeded: u64,
        /// Total number of array tasks.
        n: u64,
    },
}

/// Reads the state of a job array from its results directory.
///
/// # Errors
///
/// Returns `ResultsError::Disk` or `ResultsError::Unreadable` if the directory has no valid results.
pub fn state(directory: &Path) -> Result<State, ResultsError> {
    let path = directory.join("results.jsonl");
    let file = File::open(&path).map_err(|source| ResultsError::Disk { path, source })?;
    let mut journal = match Flock::lock(file, FlockArg::LockSharedNonblock) {
        Ok(journal) => journal,
        Err((_, Errno::EWOULDBLOCK)) => return Ok(State::Running),
        Err((_, errno)) => {
            return Err(ResultsError::Disk { path: directory.to_owned(), source: errno.into() });
        }
    };
    let (head, outcomes, _) = read(&mut journal, directory)?;
    let indices = head.and_then(|head| head.indices.parse::<ArrayIndices>().ok());
    let indices = indices.ok_or_else(|| ResultsError::Unreadable(directory.to_owned()))?;
    let n_succeeded = indices.iter().filter(|index| outcomes.succeeded.contains(index)).count() as u64;
    // A later run with fewer indices does not hide earlier failures.
    let n_failed_in_run = indices.iter().filter(|index| outcomes.failed.contains_key(index)).count();
    Ok(State::Idle { n_succeeded, n: indices.n() + (outcomes.failed.len() - n_failed_in_run) as u64 })
}

/// Takes the exclusive lock, with retries: dependent runs hold a shared lock briefly, whereas another run
/// holds its lock throughout.
#[expect(clippy::disallowed_methods, reason = "not on an actor")]
fn lock(mut file: File) -> Option<Flock<File>> {
    for _ in 0..10 {
        match Flock::lock(file, FlockArg::LockExclusiveNonblock) {
            Ok(locked) => return Some(locked),
            Err((back, _)) => file = back,
        }
        std::thread::sleep(std::time::Duration::from_millis(20));
    }
    None
}

/// Returns the latest header, the outcomes and the total length of the complete lines.
fn read(journal: &mut File, directory: &Path) -> Result<(Option<Header>, Outcomes, u64), ResultsError> {
    let (mut head, mut outcomes, mut length) = (None, Outcomes::default(), 0);
    let mut reader = BufReader::new(journal);
    let mut text = Vec::new();
    loop {
        text.clear();
        let n = reader.read_until(b'\n', &mut text);
        let n = n.map_err(|source| ResultsError::Disk { path: directory.to_owned(), source })?;
        if n == 0 || text.last() != Some(&b'\n') {
            return Ok((head, outcomes, length));
        }
        length += n as u64;
        if let Ok(line) = serde_json::from_slice::<Line>(&text) {
            outcomes.insert(line.index, line.outcome);
        } else if let Ok(next) = serde_json::from_slice::<Header>(&text) {
            head = Some(next);
        } else {
            return Err(ResultsError::Unreadable(directory.to_owned()));
        }
    }
}

fn line(value: &impl Serialize) -> Vec<u8> {
    // Serializing strings and numbers cannot fail.
    let mut line = serde_json::to_vec(value).unwrap_or_default();
    line.push(b'\n');
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    fn inputs(program: &str) -> Inputs {
        Inputs { command: vec![program.to_owned()], ..Inputs::default() }
    }

    fn result(index: u64, exit: i32, stdout: &str) -> ArrayTaskResult {
        ArrayTaskResult { index, exit: Some(exit), stdout: stdout.into(), ..ArrayTaskResult::default() }
    }

    #[test]
    fn second_run_resumes_an_interrupted_run() {
        let directory = tempfile::tempdir().unwrap();
        let indices = "1-4".parse::<ArrayIndices>().unwrap();
        let open = || Results::open(directory.path(), inputs("x"), &indices);
        let mut results = open().unwrap();
        assert!(matches!(open(), Err(ResultsError::Used(_))));
        assert!(matches!(state(directory.path()), Ok(State::Running)));
        results.write(&[("h", &result(1, 0, "a")), ("h", &result(2, 3, "b"))]).unwrap();
        drop(results);
        let journal = directory.path().join("results.jsonl");
        let mut text = fs::read(&journal).unwrap();
        text.extend(b"{\"step\":3,\"ex");
        fs::write(&journal, text).unwrap();
        assert!(matches!(state(directory.path()), Ok(State::Idle { n_succeeded: 1, n: 4 })));
        let mut results = open().unwrap();
        assert_eq!([1, 2, 3].map(|index| results.has_succeeded(index)), [true, false, false]);
        let failed = results.summary(&indices).failed;
        assert_eq!((failed[0].0, failed[0].1.exit), (2, Some(3)));
        (2..5).for_each(|index| results.write(&[("h", &result(index, 0, ""))]).unwrap());
        drop(results);
        assert!(!directory.path().join("2.out").exists(), "the output of a failed attempt");
        assert_eq!(fs::read(directory.path().join("1.out")).unwrap(), b"a");
        assert!(matches!(state(directory.path()), Ok(State::Idle { n_succeeded: 4, n: 4 })));
        for other in [
            inputs("y"),
            Inputs { chdir: Some("/usr".to_owned()), ..inputs("x") },
            Inputs { flags: vec!["--env=A=1".to_owned()], ..inputs("x") },
        ] {
            assert!(matches!(
                Results::open(directory.path(), other, &indices),
                Err(ResultsError::Other { .. })
            ));
        }
    }

    #[test]
    fn a_narrower_run_does_not_hide_a_failed_task() {
        let directory = tempfile::tempdir().unwrap();
        let open = |indices: &str| Results::open(directory.path(), inputs("x"), &indices.parse().unwrap());
        open("1-2").unwrap().write(&[("h", &result(1, 0, "")), ("h", &result(2, 1, ""))]).unwrap();
        drop(open("1").unwrap());
        assert!(matches!(state(directory.path()), Ok(State::Idle { n_succeeded: 1, n: 2 })));
    }
}
