//! What stays with the user: a directory with the outcome of each step, and with what it has written.
//!
//! `results.jsonl` has a line for each step that has ended. So a run goes on where an earlier one was interrupted.

use std::collections::{BTreeMap, HashSet};
use std::fs::{self, File, OpenOptions};
use std::io::{self, BufRead, BufReader, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::fcntl::{Flock, FlockArg};
use serde::{Deserialize, Serialize};

use super::Steps;
use super::messages::{Marker, StepResult};

/// Why results cannot be kept or read.
#[derive(Debug, thiserror::Error)]
pub enum ResultsError {
    /// The disk has failed.
    #[error("cannot use `{path}`")]
    Disk {
        /// The file.
        path: PathBuf,
        /// What the system said.
        source: io::Error,
    },
    /// Another run writes to the directory.
    #[error("another run writes its results to `{0}`")]
    Used(PathBuf),
    /// The directory belongs to another command.
    #[error("`{directory}` has the results of `{command}`; choose another --name, or remove it")]
    Other {
        /// The directory.
        directory: PathBuf,
        /// The command that it belongs to.
        command: String,
    },
    /// The directory was not made by a run, or is damaged.
    #[error("`{0}` has no results of an array in it")]
    Unreadable(PathBuf),
}

/// How a step has ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outcome {
    /// The exit status, unless a signal has ended it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exit: Option<i32>,
    /// The signal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signal: Option<i32>,
    /// Why it did not start or was given up.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

impl Outcome {
    /// Whether the exit status is 0.
    pub fn has_succeeded(&self) -> bool {
        self.exit == Some(0)
    }
}

/// The first line: what runs.
#[derive(PartialEq, Eq, Serialize, Deserialize)]
struct Head {
    command: Vec<String>,
    /// The value of `--chdir`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    chdir: Option<String>,
    /// The steps of the last run.
    steps: String,
}

#[derive(Serialize, Deserialize)]
struct Line {
    step: u64,
    #[serde(flatten)]
    outcome: Outcome,
    #[serde(default)]
    secs: f64,
    #[serde(default)]
    agent: String,
}

/// The open directory.
pub struct Results {
    directory: PathBuf,
    journal: Flock<File>,
    outcomes: Outcomes,
}

/// The last outcome of each step that has ended, also in earlier runs.
#[derive(Default)]
struct Outcomes {
    succeeded: HashSet<u64>,
    failed: BTreeMap<u64, Outcome>,
}

impl Outcomes {
    /// Returns whether the step had an outcome before.
    fn insert(&mut self, step: u64, outcome: Outcome) -> bool {
        if outcome.has_succeeded() {
            let had_failed = self.failed.remove(&step).is_some();
            !self.succeeded.insert(step) || had_failed
        } else {
            let had_succeeded = self.succeeded.remove(&step);
            self.failed.insert(step, outcome).is_some() || had_succeeded
        }
    }
}

/// What all steps came to.
#[derive(Clone, Debug, Default)]
pub struct Summary {
    /// How many steps have succeeded, also in earlier runs.
    pub n_succeeded: u64,
    /// Those that have not.
    pub failed: Vec<(u64, Outcome)>,
}

impl Results {
    /// Opens the directory, or makes it.
    ///
    /// # Errors
    /// If it belongs to another command, has successes from another `chdir`, or another run uses it.
    pub fn open(
        directory: &Path,
        command: &[String],
        chdir: Option<&str>,
        steps: &Steps,
    ) -> Result<Results, ResultsError> {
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
            && (head.command != command || head.chdir.as_deref() != chdir && !outcomes.succeeded.is_empty())
        {
            let chdir = head.chdir.as_ref().map(|it| format!("--chdir={it} -- ")).unwrap_or_default();
            return Err(ResultsError::Other {
                directory: directory.to_owned(),
                command: chdir + &head.command.join(" "),
            });
        }
        // An incomplete line at the end: the program or the machine has died while it was written.
        journal.set_len(length).and_then(|()| journal.seek(SeekFrom::End(0))).map_err(failed)?;
        let mut results = Results { directory: directory.to_owned(), journal, outcomes };
        let next =
            Head { command: command.to_vec(), chdir: chdir.map(str::to_owned), steps: steps.to_string() };
        if head.as_ref() != Some(&next) {
            results.append(&line(&next)).map_err(failed)?;
        }
        Ok(results)
    }

    /// Whether the step has finished with status 0.
    pub fn has_succeeded(&self, step: u64) -> bool {
        self.outcomes.succeeded.contains(&step)
    }

    /// What these steps came to.
    pub fn summary(&self, steps: &Steps) -> Summary {
        let failed = steps.iter().filter_map(|step| Some((step, self.outcomes.failed.get(&step)?.clone())));
        Summary {
            failed: failed.collect(),
            n_succeeded: steps.iter().filter(|step| self.has_succeeded(*step)).count() as u64,
        }
    }

    /// Writes a file by which workers recognize this directory. Its content is new for each run, so a copy of the directory
    /// does not pass.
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

    /// Keeps results, with the agents they come from. Blocks.
    pub(super) fn write(&mut self, results: &[(&str, &StepResult)]) -> Result<(), ResultsError> {
        let mut lines = Vec::new();
        for (agent, result) in results {
            let outcome = Outcome { exit: result.exit, signal: result.signal, error: result.error.clone() };
            let had_result = self.outcomes.insert(result.step, outcome.clone());
            self.write_output(result.step, "out", &result.stdout, had_result)?;
            self.write_output(result.step, "err", &result.stderr, had_result)?;
            let (secs, agent) = (result.micros as f64 / 1e6, (*agent).to_owned());
            lines.extend(line(&Line { step: result.step, outcome, secs, agent }));
        }
        let path = self.directory.join("results.jsonl");
        // A step with a line never runs again, so a power cut must not leave the line without the output.
        let has_output = results.iter().any(|(_, result)| result.size() > 0);
        let synced = if has_output { nix::unistd::syncfs(&*self.journal) } else { Ok(()) };
        let appended = synced.map_err(io::Error::from).and_then(|()| self.append(&lines));
        appended.map_err(|source| ResultsError::Disk { path, source })
    }

    /// `17.out`, if the step has written something.
    fn write_output(
        &self,
        step: u64,
        kind: &str,
        output: &[u8],
        had_result: bool,
    ) -> Result<(), ResultsError> {
        if output.is_empty() && !had_result {
            return Ok(());
        }
        let path = self.directory.join(format!("{step}.{kind}"));
        let written = match output.is_empty() {
            false => fs::write(&path, output),
            // That of an earlier attempt.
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

/// The state of another array, for those that wait for it.
#[derive(Debug)]
pub enum State {
    /// A run is at work on it.
    Running,
    /// No run is at work on it.
    Idle {
        /// How many of its steps have succeeded.
        n_succeeded: u64,
        /// All of its steps.
        n: u64,
    },
}

/// Looks at the results of an array.
///
/// # Errors
/// If there are none.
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
    let steps = head.and_then(|head| head.steps.parse::<Steps>().ok());
    let steps = steps.ok_or_else(|| ResultsError::Unreadable(directory.to_owned()))?;
    let n_succeeded = steps.iter().filter(|step| outcomes.succeeded.contains(step)).count() as u64;
    // A later run with fewer steps does not make up for steps that have failed.
    let n_failed_in_run = steps.iter().filter(|step| outcomes.failed.contains_key(step)).count();
    Ok(State::Idle { n_succeeded, n: steps.n() + (outcomes.failed.len() - n_failed_in_run) as u64 })
}

/// Those that wait for an array look into its results for a moment. A run keeps them.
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

/// The last head, the outcomes, and the length of all complete lines.
fn read(journal: &mut File, directory: &Path) -> Result<(Option<Head>, Outcomes, u64), ResultsError> {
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
            outcomes.insert(line.step, line.outcome);
        } else if let Ok(next) = serde_json::from_slice::<Head>(&text) {
            head = Some(next);
        } else {
            return Err(ResultsError::Unreadable(directory.to_owned()));
        }
    }
}

fn line(value: &impl Serialize) -> Vec<u8> {
    // Texts and numbers can always be written.
    let mut line = serde_json::to_vec(value).unwrap_or_default();
    line.push(b'\n');
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    fn result(step: u64, exit: i32, stdout: &str) -> StepResult {
        StepResult { step, exit: Some(exit), stdout: stdout.into(), ..StepResult::default() }
    }

    #[test]
    fn a_second_run_goes_on_where_the_first_was_interrupted() {
        let directory = tempfile::tempdir().unwrap();
        let (command, steps) = (["x".to_owned(), "{}".to_owned()], "1-4".parse::<Steps>().unwrap());
        let open = || Results::open(directory.path(), &command, None, &steps);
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
        assert_eq!([1, 2, 3].map(|step| results.has_succeeded(step)), [true, false, false]);
        let failed = results.summary(&steps).failed;
        assert_eq!((failed[0].0, failed[0].1.exit), (2, Some(3)));
        (2..5).for_each(|step| results.write(&[("h", &result(step, 0, ""))]).unwrap());
        drop(results);
        assert!(!directory.path().join("2.out").exists(), "the output of a failed attempt");
        assert_eq!(fs::read(directory.path().join("1.out")).unwrap(), b"a");
        assert!(matches!(state(directory.path()), Ok(State::Idle { n_succeeded: 4, n: 4 })));
        let other = Results::open(directory.path(), &["y".to_owned()], None, &steps);
        assert!(matches!(other, Err(ResultsError::Other { .. })));
        let elsewhere = Results::open(directory.path(), &command, Some("/usr"), &steps);
        assert!(matches!(elsewhere, Err(ResultsError::Other { .. })));
    }

    #[test]
    fn a_narrower_run_does_not_hide_a_failed_step() {
        let directory = tempfile::tempdir().unwrap();
        let open =
            |steps: &str| Results::open(directory.path(), &["x".to_owned()], None, &steps.parse().unwrap());
        open("1-2").unwrap().write(&[("h", &result(1, 0, "")), ("h", &result(2, 1, ""))]).unwrap();
        drop(open("1").unwrap());
        assert!(matches!(state(directory.path()), Ok(State::Idle { n_succeeded: 1, n: 2 })));
    }
}
