//! `results.jsonl`: a header for each version of the command, and a line for each task that has ended.
//!
//! A task gets its line once its files are here. The journal outlasts the queue's history, and the cluster of `mesos local`.

mod table;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::path::Path;

use mesos_api::Timestamp;
use mesos_batch_api::{IndexSet, JobRow, Parameter, State, Sweep};
use serde::{Deserialize, Serialize};

pub use self::table::table;
use crate::tree::if_present;
use crate::unpack::Unpacker;
use crate::{JOURNAL, ShipError, TABLE};

/// The command with its declared variables.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Definition {
    /// With its placeholders.
    pub command: Vec<String>,
    /// The value of `--chdir`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub chdir: Option<String>,
    /// The `--env`, `--volume`, `--output` and `--image` flags, and an array's `--after`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub flags: Vec<String>,
    /// A single job is recorded as task 1, but has neither that task's placeholders nor its variables.
    pub is_array: bool,
}

/// What a submission has asked for.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Header {
    /// What each task runs.
    #[serde(flatten)]
    pub definition: Definition,
    /// See [`Sweep::parameters`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub parameters: Vec<Parameter>,
    /// See [`Sweep::positions`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub positions: Vec<u32>,
    /// The indices of its tasks, including those that had succeeded before.
    pub steps: IndexSet,
}

impl Header {
    /// Returns the values of its tasks.
    pub fn sweep(&self) -> Sweep {
        Sweep { parameters: self.parameters.clone(), positions: self.positions.clone(), ..Sweep::default() }
    }
}

/// How an attempt of a task has ended.
#[derive(Default, Serialize, Deserialize)]
pub struct Line {
    /// The array index, or 1.
    pub step: u32,
    /// 0 only for a success whose files are delivered.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub exit: Option<i32>,
    /// The signal that has ended it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub signal: Option<i32>,
    /// Why it has failed, unless `exit` or `signal` says it all.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// See [`named_values`].
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub values: BTreeMap<String, String>,
    /// The run time in seconds. A later job lacks it for the tasks that were not fetched at its submission.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub secs: Option<f64>,
    /// The host name of its first node. Empty if it has not run, or if that is not known.
    pub agent: String,
    /// `None` if the queue no longer knew it, or in the copy of a later job.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ended_at: Option<Timestamp>,
    /// How many attempts came before.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restarts: Option<u32>,
    /// The name of the list of its files in `.inputs`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub inputs: Option<String>,
    /// The digest of its image.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub image: Option<String>,
    /// Whether the masters have kept a save for its next attempt.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub saved: bool,
    /// Whether some of its files are still on its node, so that the next fetch tries again.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub incomplete: bool,
}

impl Line {
    /// Returns whether the command has succeeded, and its files are delivered.
    pub fn has_succeeded(&self) -> bool {
        self.exit == Some(0)
    }
}

/// Returns a task's values under the names that its line has for them.
pub fn named_values(sweep: &Sweep, index: u32) -> BTreeMap<String, String> {
    let values = sweep.values(index).into_iter();
    values
        .map(|(name, value)| (if name.is_empty() { "line" } else { name }.to_owned(), value.to_owned()))
        .collect()
}

/// What the lines of a journal amount to.
#[derive(Default)]
pub struct Journal {
    /// The oldest first.
    pub headers: Vec<Header>,
    /// The tasks that have a success.
    pub succeeded: IndexSet,
    /// The tasks that had a save when they last ran.
    pub saved: IndexSet,
    /// The tasks that have failed at some time, each with the restarts before its latest failure.
    pub failed: BTreeMap<u32, u32>,
    /// The index and end of each failure, so that none is recorded twice.
    failures: BTreeSet<(u32, Option<Timestamp>)>,
    /// The length of the complete lines.
    pub n_bytes: u64,
}

impl Journal {
    /// A missing file is an empty journal. Ignores a partial last line, which a crash leaves.
    ///
    /// # Errors
    /// `File` if it is unreadable, and `Journal` if a line is corrupt.
    pub fn read(directory: &Path) -> Result<Journal, ShipError> {
        Journal::read_lines(directory, drop)
    }

    /// As [`Journal::read`], and passes the line of each task to `each`.
    fn read_lines(directory: &Path, mut each: impl FnMut(Line)) -> Result<Journal, ShipError> {
        let path = directory.join(JOURNAL);
        let mut journal = Journal::default();
        let Some(file) = if_present(File::open(&path)).map_err(ShipError::file("read", &path))? else {
            return Ok(journal);
        };
        let mut file = BufReader::new(file);
        loop {
            let mut text = Vec::new();
            file.read_until(b'\n', &mut text).map_err(ShipError::file("read", &path))?;
            if !text.ends_with(b"\n") {
                return Ok(journal);
            }
            if let Ok(line) = serde_json::from_slice(&text) {
                journal.add(&line);
                each(line);
            } else {
                let header = serde_json::from_slice(&text);
                journal
                    .headers
                    .push(header.map_err(|cause| ShipError::Journal { path: path.clone(), cause })?);
            }
            journal.n_bytes += text.len() as u64;
        }
    }

    /// Completes the journal and the table in the copy of a later job, which starts only once all `tasks` have succeeded.
    /// Does nothing without a journal.
    ///
    /// # Errors
    /// As [`Journal::read`], and `File` if they cannot be written.
    pub fn complete(directory: &Path, tasks: &IndexSet) -> Result<(), ShipError> {
        let journal = Journal::read(directory)?;
        if journal.headers.is_empty() {
            return Ok(());
        }
        let path = directory.join(JOURNAL);
        let mut text = fs::read(&path).map_err(ShipError::file("read", &path))?;
        text.truncate(journal.n_bytes as usize);
        let sweep = journal.sweep();
        for step in tasks.difference(&journal.succeeded).iter() {
            let line = Line { step, exit: Some(0), values: named_values(&sweep, step), ..Line::default() };
            serde_json::to_writer(&mut text, &line)
                .map_err(|cause| ShipError::Journal { path: path.clone(), cause })?;
            text.push(b'\n');
        }
        let write = |name: &str, bytes: &[u8]| {
            let written = Unpacker::new(directory).write_bytes(Path::new(name), bytes);
            written.map_err(ShipError::file("write", &directory.join(name)))
        };
        write(JOURNAL, &text)?;
        if let Some(table) = table(directory)? {
            write(TABLE, &table)?;
        }
        Ok(())
    }

    /// Returns the values of the tasks of the latest command.
    pub fn sweep(&self) -> Sweep {
        self.headers.last().map(Header::sweep).unwrap_or_default()
    }

    /// Returns the tasks that the latest command has asked for.
    pub fn asked(&self) -> IndexSet {
        self.headers.last().map(|header| header.steps.clone()).unwrap_or_default()
    }

    /// Returns the tasks of the sweep that have not succeeded, and that only an earlier command has asked for.
    pub fn left_out(&self) -> IndexSet {
        let Some(latest) = self.headers.last() else { return IndexSet::default() };
        let mut tasks = IndexSet::default();
        self.headers.iter().for_each(|header| tasks.insert_all(&header.steps));
        if !latest.parameters.is_empty() {
            tasks = tasks.intersection(&latest.sweep().indices());
        }
        tasks.difference(&self.succeeded).difference(&latest.steps)
    }

    /// Returns the tasks that have succeeded, without those whose values the sweep no longer has.
    pub fn current_successes(&self) -> IndexSet {
        match self.headers.last().filter(|header| !header.parameters.is_empty()) {
            Some(header) => self.succeeded.intersection(&header.sweep().indices()),
            None => self.succeeded.clone(),
        }
    }

    /// Returns whether the files of a terminal row are here already.
    pub fn has_delivered(&self, row: &JobRow) -> bool {
        let index = row.index.unwrap_or(1);
        self.succeeded.contains(index)
            || row.state != State::Completed && self.failures.contains(&(index, row.ended_at))
    }

    /// Notes a line that is being appended. Returns whether it is new.
    pub fn add(&mut self, line: &Line) -> bool {
        if line.has_succeeded() {
            self.saved.remove(line.step);
            return self.succeeded.insert(line.step);
        }
        if line.saved {
            self.saved.insert(line.step);
        } else if !line.agent.is_empty() {
            self.saved.remove(line.step);
        }
        self.failed.insert(line.step, line.restarts.unwrap_or(0));
        if line.incomplete {
            return true;
        }
        self.failures.insert((line.step, line.ended_at))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_is_delivered_only_with_all_its_files() {
        let row = JobRow { state: State::Failed, ..JobRow::default() };
        let mut journal = Journal::default();
        for incomplete in [true, false] {
            assert!(journal.add(&Line { step: 1, incomplete, ..Line::default() }));
            assert_eq!(journal.has_delivered(&row), !incomplete);
        }
    }

    #[test]
    fn a_later_job_gets_a_line_and_a_row_for_each_task() {
        let directory = tempfile::tempdir().unwrap();
        let directory = directory.path();
        let fetched = [
            r#"{"command":[],"is_array":true,"parameters":[{"name":"n","values":["a","b","c"]}],"steps":"1-3"}"#,
            r#"{"step":1,"exit":0,"values":{"n":"a"},"secs":1.5,"agent":"m1","ended_at":"2027-01-01T00:00:05.000Z"}"#,
            r#"{"step":2,"exit":1,"values":{"n":"b"},"secs":2.0,"agent":"m1","ended_at":"2027-01-01T00:00:06.000Z"}"#,
            r#"{"step":3,"ex"#,
        ];
        fs::write(directory.join(JOURNAL), fetched.join("\n")).unwrap();
        Journal::complete(directory, &(1..=3).into()).unwrap();
        assert_eq!(Journal::read(directory).unwrap().succeeded.to_string(), "1-3");
        assert_eq!(
            fs::read_to_string(directory.join(TABLE)).unwrap(),
            "task,n,outcome,exit,error,seconds,node\n1,a,succeeded,0,,1.5,m1\n2,b,succeeded,0,,,\n3,c,succeeded,0,,,\n"
        );
    }
}
