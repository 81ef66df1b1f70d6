//! `results.jsonl`: a header for each version of the command, and a line for each task that has ended.
//!
//! A task gets its line once its files are here. The journal outlasts the queue's history, and the cluster of `mesos local`.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead, BufReader};
use std::path::Path;

use anyhow::Context;
use mesos_api::Timestamp;
use mesos_batch_api::{IndexSet, JobRow, Parameter, State, Sweep};
use mesos_batch_shipping::JOURNAL;
use serde::{Deserialize, Serialize};

use super::open_if_present;
use crate::commands::jobs::describe::{elapsed_secs, failure};

/// The command with its declared variables.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Definition {
    pub(crate) command: Vec<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) chdir: Option<String>,
    /// The `--env`, `--volume`, `--output` and `--image` flags, and an array's `--after`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) flags: Vec<String>,
    /// A single job is recorded as task 1, but has neither that task's placeholders nor its variables.
    pub(crate) is_array: bool,
}

/// What a submission has asked for.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Header {
    #[serde(flatten)]
    pub(crate) definition: Definition,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) parameters: Vec<Parameter>,
    /// See [`Sweep::positions`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) positions: Vec<u32>,
    pub(crate) steps: IndexSet,
}

impl Header {
    pub(crate) fn sweep(&self) -> Sweep {
        Sweep { parameters: self.parameters.clone(), positions: self.positions.clone(), ..Sweep::default() }
    }
}

/// How an attempt of a task has ended.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Line {
    pub(crate) step: u32,
    /// 0 only for a success whose files are delivered.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) exit: Option<i32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) signal: Option<i32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) error: Option<String>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) values: BTreeMap<String, String>,
    pub(crate) secs: f64,
    pub(crate) agent: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) ended_at: Option<Timestamp>,
    /// How many attempts came before.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) restarts: Option<u32>,
    /// The name of the list of its files in `.inputs`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) inputs: Option<String>,
    /// The digest of its image.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) image: Option<String>,
    /// Whether the masters have kept a save for its next attempt.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) saved: bool,
}

impl Line {
    /// Returns the line of a terminal row, without its values and inputs.
    pub(crate) fn of(row: &JobRow) -> Line {
        let is_plain_exit =
            row.state == State::Completed || row.state == State::Failed && row.message.is_empty();
        Line {
            step: row.index.unwrap_or(1),
            // A task that exits with 0 when it is terminated has not succeeded.
            exit: Some(row.exit.code).filter(|code| *code != 0 || row.state == State::Completed),
            signal: Some(row.exit.signal).filter(|signal| *signal != 0),
            error: (!is_plain_exit).then(|| failure(row)),
            secs: elapsed_secs(row).unwrap_or_default(),
            agent: row.nodes.first().map(|node| node.host.clone()).unwrap_or_default(),
            ended_at: row.ended_at,
            restarts: Some(row.restarts).filter(|restarts| *restarts > 0),
            ..Line::default()
        }
    }

    pub(crate) fn has_succeeded(&self) -> bool {
        self.exit == Some(0)
    }
}

/// Returns a task's values under the names that its line has for them.
pub(crate) fn named_values(sweep: &Sweep, index: u32) -> BTreeMap<String, String> {
    let values = sweep.values(index).into_iter();
    values
        .map(|(name, value)| (if name.is_empty() { "line" } else { name }.to_owned(), value.to_owned()))
        .collect()
}

/// What the lines of a journal amount to.
#[derive(Default)]
pub(crate) struct Journal {
    /// The oldest first.
    pub(crate) headers: Vec<Header>,
    pub(crate) succeeded: IndexSet,
    /// The tasks that had a save when they last ran.
    pub(crate) saved: IndexSet,
    /// The tasks that have failed at some time, each with the restarts before its latest failure.
    pub(crate) failed: BTreeMap<u32, u32>,
    /// The index and end of each failure, so that none is recorded twice.
    failures: BTreeSet<(u32, Option<Timestamp>)>,
    /// The length of the complete lines.
    pub(super) n_bytes: u64,
}

impl Journal {
    /// A missing file is an empty journal. Ignores a partial last line, which a crash leaves. `each` gets the lines of tasks.
    pub(crate) fn read(directory: &Path, mut each: impl FnMut(Line)) -> anyhow::Result<Journal> {
        let path = directory.join(JOURNAL);
        let mut journal = Journal::default();
        let Some(mut file) = open_if_present(&path)?.map(BufReader::new) else { return Ok(journal) };
        let mut text = Vec::new();
        while file.read_until(b'\n', &mut text)? > 0 && text.ends_with(b"\n") {
            if let Ok(line) = serde_json::from_slice(&text) {
                journal.add(&line);
                each(line);
            } else {
                let header = serde_json::from_slice(&text);
                journal.headers.push(header.with_context(|| format!("{} is corrupt", path.display()))?);
            }
            journal.n_bytes += text.len() as u64;
            text.clear();
        }
        Ok(journal)
    }

    /// Returns the tasks that the latest command has asked for.
    pub(crate) fn asked(&self) -> IndexSet {
        self.headers.last().map(|header| header.steps.clone()).unwrap_or_default()
    }

    /// Returns the tasks of the sweep that have not succeeded, and that only an earlier command has asked for.
    pub(crate) fn left_out(&self) -> IndexSet {
        let Some(latest) = self.headers.last() else { return IndexSet::default() };
        let mut tasks = IndexSet::default();
        self.headers.iter().for_each(|header| tasks.insert_all(&header.steps));
        if !latest.parameters.is_empty() {
            tasks = tasks.intersection(&latest.sweep().indices());
        }
        tasks.difference(&self.succeeded).difference(&latest.steps)
    }

    /// Returns the tasks that have succeeded, without those whose values the sweep no longer has.
    pub(crate) fn current_successes(&self) -> IndexSet {
        match self.headers.last().filter(|header| !header.parameters.is_empty()) {
            Some(header) => self.succeeded.intersection(&header.sweep().indices()),
            None => self.succeeded.clone(),
        }
    }

    /// Returns whether the files of a terminal row are here already.
    pub(crate) fn has_delivered(&self, row: &JobRow) -> bool {
        let index = row.index.unwrap_or(1);
        self.succeeded.contains(index)
            || row.state != State::Completed && self.failures.contains(&(index, row.ended_at))
    }

    /// Returns whether the line is new.
    pub(super) fn add(&mut self, line: &Line) -> bool {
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
        self.failures.insert((line.step, line.ended_at))
    }
}
