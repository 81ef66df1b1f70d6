//! `NAME.results`, the directory on the submitter's machine with the outcome and output of each task.
//!
//! `results.jsonl` has a header line, and a line for each task that has ended. It outlasts the queue's history, so it
//! decides which tasks the same command runs again. `job.json` names the latest job.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use mesos_api::Timestamp;
use mesos_batch_api::{IndexSet, Job, JobId, JobRow, Output, Parameter, ShipMode, State, Sweep};
use mesos_batch_shipping::{EARLIER, JOURNAL};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::manifest::Manifest;
use crate::commands::jobs::describe::{elapsed_secs, failure};
use crate::error::CommandError;
use crate::output_file::write_durably;

/// `S_ISVTX`, whose type differs between systems.
const STICKY: u32 = 0o1000;
pub(super) const RECEIPT: &str = "job.json";
pub(super) const LOST: &str =
    "the masters no longer have its files: they were released, have expired, or were lost in a restore";

pub(super) fn describe_loss(job: JobId, tasks: &IndexSet) -> String {
    format!("job {job}, task {tasks}: {LOST}. The same `mesos submit` runs it again")
}

pub(super) fn removed_meanwhile(job: JobId) -> CommandError {
    CommandError::OutputIncomplete(format!(
        "the results of job {job} were removed or moved meanwhile; `mesos cp {job} DIR` gets the files that the masters have"
    ))
}

/// What the results depend on. A job continues only the results of the same inputs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Inputs {
    pub(super) command: Vec<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) chdir: Option<String>,
    /// The `--env`, `--volume`, `--output` and `--image` flags, and an array's `--after`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) flags: Vec<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) parameters: Vec<Parameter>,
    /// A single job is recorded as task 1, but has neither that task's placeholders nor its variables.
    pub(super) is_array: bool,
}

impl std::fmt::Display for Inputs {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let parameters = self.parameters.iter().map(|it| match it.name.as_str() {
            "" => format!("--lines=({} lines)", it.values.len()),
            name => format!("--grid={name}={}", it.values.join(",")),
        });
        let chdir = self.chdir.iter().map(|it| format!("--chdir={it}"));
        let array = (self.is_array && self.parameters.is_empty()).then(|| "--array=…".to_owned());
        let flags: Vec<_> = chdir.chain(self.flags.clone()).chain(array).chain(parameters).collect();
        if !flags.is_empty() {
            write!(f, "{} -- ", flags.join(" "))?;
        }
        f.write_str(&self.command.join(" "))
    }
}

#[derive(PartialEq, Eq, Serialize, Deserialize)]
struct Header {
    #[serde(flatten)]
    inputs: Inputs,
    /// The task indices, as for `--array`.
    steps: String,
}

#[derive(Default, Serialize, Deserialize)]
struct Line {
    step: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    exit: Option<i32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    signal: Option<i32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    values: BTreeMap<String, String>,
    secs: f64,
    agent: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    ended_at: Option<Timestamp>,
}

/// A file's ctime, in seconds and nanoseconds. Unlike the mtime, no program can set it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct ChangeTime(i64, i64);

impl ChangeTime {
    pub(super) fn of(file: &fs::Metadata) -> ChangeTime {
        ChangeTime(file.ctime(), file.ctime_nsec())
    }

    /// Returns `None` unless `path` is a file or a symlink.
    pub(super) fn of_file(path: &Path) -> Option<ChangeTime> {
        path.symlink_metadata().ok().filter(|it| !it.is_dir()).map(|it| ChangeTime::of(&it))
    }
}

/// The latest submission from a results directory.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Receipt {
    /// The idempotency key. It is stored before the submission, so that a crash cannot lead to a second job.
    pub(super) key: String,
    /// The SHA-256 of the request. Only the same request stands for this submission.
    pub(super) request: String,
    /// `None` until the queue has responded.
    pub(super) id: Option<JobId>,
    /// Tells the job from a job with the same ID in another cluster.
    pub(super) submitted_at: Timestamp,
    /// Orders the stages of a directory. Clocks go back, and job IDs start over in another cluster.
    pub(super) sequence: u64,
    /// When the directory was shipped, by the clock of its filesystem.
    pub(super) shipped_at: ChangeTime,
    /// Whether the job's end has been reported.
    pub(super) is_collected: bool,
    /// The tasks that had succeeded by then, but whose files the masters had lost.
    #[serde(default, skip_serializing_if = "IndexSet::is_empty")]
    pub(super) lost: IndexSet,
    /// Whether `mesos wait` has written it from the queue's record. Another job may have submitted that job with any outputs, so
    /// none is copied into place.
    pub(super) is_recreated: bool,
    /// Where the job runs. So do the rest of its sweep, and the jobs after it.
    pub(super) mode: ShipMode,
    /// Whether the job was submitted with `--detach`.
    pub(super) is_detached: bool,
    /// The paths of `--output`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) outputs: Vec<String>,
    /// The names of the stages of `--after`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) after: Vec<String>,
    /// The script as it was for the oldest of the results.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) script: Option<Script>,
}

/// The first file that a command names, which is usually its script.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Script {
    pub(super) path: PathBuf,
    sha256: String,
}

impl Script {
    /// A larger file is not hashed, so that a submission stays fast.
    const BYTES_MAX: u64 = 4 << 20;

    pub(super) fn of(inputs: &Inputs) -> Option<Script> {
        let directory = Path::new(inputs.chdir.as_deref().unwrap_or_default());
        // The job itself changes the target of a redirection.
        let words =
            inputs.command.iter().flat_map(|it| it.split_whitespace()).take_while(|it| !it.contains('>'));
        // An absolute path is more likely the interpreter.
        words.filter(|it| !it.starts_with('/')).find_map(|word| Script::read(directory.join(word)))
    }

    fn read(path: PathBuf) -> Option<Script> {
        path.metadata().ok().filter(|it| it.is_file() && it.len() <= Script::BYTES_MAX)?;
        Some(Script { sha256: sha256(&std::fs::read(&path).ok()?), path })
    }

    pub(super) fn has_changed(&self) -> bool {
        Script::read(self.path.clone()).is_some_and(|now| now != *self)
    }
}

pub(super) fn sha256(data: &[u8]) -> String {
    Sha256::digest(data).iter().map(|it| format!("{it:02x}")).collect()
}

impl Receipt {
    #[expect(clippy::disallowed_methods, reason = "not an actor")]
    pub(super) fn new() -> Receipt {
        Receipt { key: format!("{:032x}", rand::random::<u128>()), ..Receipt::default() }
    }

    pub(super) fn read(directory: &Path) -> anyhow::Result<Option<Receipt>> {
        let path = directory.join(RECEIPT);
        let Some(file) = open_if_present(&path)? else { return Ok(None) };
        serde_json::from_reader(BufReader::new(file))
            .with_context(|| format!("{} is corrupt", path.display()))
    }

    pub(super) fn write(&self, directory: &Path) -> anyhow::Result<()> {
        write_durably(&directory.join(RECEIPT), 0o666, serde_json::to_vec(self)?)
    }

    pub(super) fn loss(&self) -> Option<String> {
        self.id.filter(|_| !self.lost.is_empty()).map(|id| describe_loss(id, &self.lost))
    }

    pub(super) fn is_of(&self, job: &Job) -> bool {
        self.id == Some(job.id) && self.submitted_at == job.submitted_at
    }
}

/// Returns where on this machine the results of a job may be, with the receipts that are there.
fn receipts(job: &Job) -> impl Iterator<Item = (PathBuf, Receipt)> {
    let paths = match &job.output {
        Output::Directory(name) => vec![PathBuf::from(name), Path::new(job.submit_directory()).join(name)],
        _ => Vec::new(),
    };
    paths.into_iter().filter_map(|path| Receipt::read(&path).ok()?.map(|it| (path, it)))
}

/// Returns the results directory of a job, if it is on this machine and no other job has taken it over.
pub(super) fn local_directory(job: &Job) -> Option<PathBuf> {
    receipts(job).find(|(_, it)| it.is_of(job)).map(|(path, _)| path)
}

/// Returns whether another job has taken over the results directory of a job on this machine.
pub(super) fn is_superseded(job: &Job) -> bool {
    // The current directory may be the job's under a new name, or an unrelated one.
    let has_outputs =
        |it: &Path| Manifest::read(it).is_ok_and(|it| it.entries.iter().any(|it| it.writer.job == job.id));
    local_directory(job).is_none() && receipts(job).any(|(path, _)| path.is_absolute() || has_outputs(&path))
}

pub(super) fn results_directory(name: &str) -> PathBuf {
    PathBuf::from(format!("{name}.results"))
}

/// Returns the directory for what is no longer a current result of `job`. A glob such as `NAME.results/*/loss` does not reach it.
pub(super) fn earlier(results: &Path, job: JobId) -> PathBuf {
    results.join(EARLIER).join(format!("job-{job}"))
}

/// Creates the [`earlier`] directory if it is missing, and returns it. Follows no symlink, which a job may have left there.
pub(super) fn create_earlier(results: &Path, job: JobId) -> io::Result<PathBuf> {
    for directory in [results.join(EARLIER), earlier(results, job)] {
        if directory.is_symlink() {
            return Err(io::Error::other(format!("{} is a symlink", directory.display())));
        }
        create_directory(&directory)?;
    }
    Ok(earlier(results, job))
}

/// Appends `~` until nothing is at `path`. A job of another cluster may have had the same ID.
pub(super) fn vacant(mut path: PathBuf) -> PathBuf {
    while path.symlink_metadata().is_ok() {
        path.as_mut_os_string().push("~");
    }
    path
}

/// Creates a missing file. Follows no symlink, because the directory may be among the files that a job has returned.
pub(super) fn open_to_append(path: &Path) -> io::Result<File> {
    File::options().append(true).create(true).custom_flags(nix::libc::O_NOFOLLOW).open(path)
}

pub(super) fn open_if_present(path: &Path) -> anyhow::Result<Option<File>> {
    match File::open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        opened => opened.map(Some).with_context(|| format!("cannot read {}", path.display())),
    }
}

/// The contents of `results.jsonl`.
#[derive(Default)]
pub(super) struct Journal {
    header: Option<Header>,
    /// The indices that the commands before the latest asked for.
    earlier: IndexSet,
    pub(super) succeeded: IndexSet,
    /// The index and end of each failure, so that no failure is recorded twice.
    failures: BTreeSet<(u32, Option<Timestamp>)>,
    /// The length of the complete lines.
    n_bytes: u64,
}

impl Journal {
    /// A missing file is an empty journal. Ignores a partial last line, which a crash leaves.
    pub(super) fn read(directory: &Path) -> anyhow::Result<Journal> {
        let (path, mut journal) = (directory.join(JOURNAL), Journal::default());
        let Some(mut file) = open_if_present(&path)?.map(BufReader::new) else { return Ok(journal) };
        let mut text = Vec::new();
        while file.read_until(b'\n', &mut text)? > 0 && text.ends_with(b"\n") {
            if let Ok(line) = serde_json::from_slice(&text) {
                journal.add(&line);
            } else {
                let header = serde_json::from_slice(&text);
                journal.set_header(header.with_context(|| format!("{} is corrupt", path.display()))?);
            }
            journal.n_bytes += text.len() as u64;
            text.clear();
        }
        Ok(journal)
    }

    pub(super) fn inputs(&self) -> Option<&Inputs> {
        self.header.as_ref().map(|it| &it.inputs)
    }

    /// Returns the indices that the latest command asked for.
    pub(super) fn indices(&self) -> Option<IndexSet> {
        self.header.as_ref()?.steps.parse().ok()
    }

    /// Returns the tasks that have not succeeded, and that only an earlier command asked for.
    pub(super) fn left_out(&self) -> IndexSet {
        self.earlier.difference(&self.succeeded).difference(&self.indices().unwrap_or_default())
    }

    fn set_header(&mut self, header: Header) {
        // The indices of other inputs are other tasks.
        match self.indices().filter(|_| self.inputs() == Some(&header.inputs)) {
            Some(indices) => self.earlier.insert_all(&indices),
            None => self.earlier = IndexSet::default(),
        }
        self.header = Some(header);
    }

    /// Returns whether the line is new.
    fn add(&mut self, line: &Line) -> bool {
        match line.exit {
            Some(0) => self.succeeded.insert(line.step),
            _ => self.failures.insert((line.step, line.ended_at)),
        }
    }
}

/// A results directory, locked against other writers.
pub(super) struct Results {
    pub(super) directory: PathBuf,
    pub(super) journal: Journal,
    file: File,
}

impl Results {
    /// Creates the directory if it is missing. Returns `None` if another process has locked it.
    pub(super) fn lock(directory: &Path) -> anyhow::Result<Option<Results>> {
        let failed = || format!("cannot write to {}", directory.display());
        create_directory(directory).with_context(failed)?;
        let file = open_to_append(&directory.join(JOURNAL)).with_context(failed)?;
        match file.try_lock() {
            Err(fs::TryLockError::WouldBlock) => return Ok(None),
            locked => locked.with_context(failed)?,
        }
        let journal = Journal::read(directory)?;
        file.set_len(journal.n_bytes).with_context(failed)?;
        Ok(Some(Results { directory: directory.to_owned(), journal, file }))
    }

    /// Fails if the directory belongs to another command, has successes from other inputs, or has the user's own files where the output goes.
    pub(super) fn check(&self, inputs: &Inputs) -> anyhow::Result<()> {
        if let Some(old) = self.journal.inputs()
            && (old.command != inputs.command || old != inputs && !self.journal.succeeded.is_empty())
        {
            let directory = self.directory.display();
            let lines = if old.to_string() == inputs.to_string() { ", with other lines" } else { "" };
            bail!(
                "`{directory}` has the results of `{old}`{lines}; choose another --name, or move it elsewhere"
            );
        }
        if self.journal.inputs().is_none()
            && Receipt::read(&self.directory)?.is_none()
            && let Some(name) = self.any_output()?
        {
            let directory = self.directory.display();
            bail!(
                "`{directory}` has {name:?}, which is not from `mesos submit`; choose another --name, or move it away"
            );
        }
        Ok(())
    }

    /// Returns an entry that a task's output or files would replace.
    pub(super) fn any_output(&self) -> anyhow::Result<Option<String>> {
        let failed = || format!("cannot list {}", self.directory.display());
        for entry in fs::read_dir(&self.directory).with_context(failed)? {
            let name = entry.with_context(failed)?.file_name().to_string_lossy().into_owned();
            if index_of_output(&name).is_some() {
                return Ok(Some(name));
            }
        }
        Ok(None)
    }

    /// Fails if the directory is no longer the locked one, as after `git clean`. What was fetched has gone with it.
    pub(super) fn check_present(&self, job: JobId) -> anyhow::Result<()> {
        let identity = |it: fs::Metadata| (it.dev(), it.ino());
        if self.directory.join(JOURNAL).metadata().map(identity).ok() != Some(identity(self.file.metadata()?))
        {
            bail!(removed_meanwhile(job));
        }
        Ok(())
    }

    /// Forgets all outcomes and sets all output aside, before a job starts over.
    pub(super) fn clear(&mut self) -> anyhow::Result<()> {
        self.set_aside(|_| true)?;
        self.journal = Journal::default();
        Ok(self.file.set_len(0)?)
    }

    /// Sets aside the output of the failed tasks among `indices`, before they run again. A silent task would not replace it.
    pub(super) fn clear_failed(&self, indices: &IndexSet) -> anyhow::Result<()> {
        let failed: IndexSet = self.journal.failures.iter().map(|(index, _)| *index).collect();
        match failed.intersection(indices) {
            again if again.is_empty() => Ok(()),
            again => self.set_aside(|index| again.contains(index)),
        }
    }

    /// Moves the output and the files of the selected tasks, which may be the only copies, to the [`earlier`] directory of their job.
    fn set_aside(&self, is_selected: impl Fn(u32) -> bool) -> anyhow::Result<()> {
        let failed = || format!("cannot move the earlier output in {}", self.directory.display());
        let job = Receipt::read(&self.directory)?.and_then(|it| it.id).unwrap_or_default();
        for entry in fs::read_dir(&self.directory).with_context(failed)? {
            let entry = entry.with_context(failed)?;
            let name = entry.file_name().to_string_lossy().into_owned();
            if index_of_output(&name).is_some_and(&is_selected) {
                let earlier = create_earlier(&self.directory, job).with_context(failed)?;
                fs::rename(entry.path(), vacant(earlier.join(name))).with_context(failed)?;
            }
        }
        Ok(())
    }

    /// Appends a header, unless the latest header is the same.
    pub(super) fn begin(&mut self, inputs: Inputs, indices: &IndexSet) -> anyhow::Result<()> {
        let header = Header { inputs, steps: indices.to_string() };
        if Some(&header) != self.journal.header.as_ref() {
            self.append(&[&header])?;
            self.journal.set_header(header);
        }
        Ok(())
    }

    /// Records the terminal rows that are new. Groups of cancelled tasks never ran, and get no line.
    pub(super) fn record<'a>(&mut self, rows: impl IntoIterator<Item = &'a JobRow>) -> anyhow::Result<()> {
        let parameters = self.journal.inputs().map(|it| it.parameters.clone()).unwrap_or_default();
        let sweep = Sweep { parameters, ..Sweep::default() };
        let lines = rows.into_iter().filter(|row| row.group.is_none()).map(|row| line(row, &sweep));
        let lines: Vec<_> = lines.filter(|line| self.journal.add(line)).collect();
        self.append(&lines)
    }

    /// Notes that the job's end has been reported.
    pub(super) fn close(&self, lost: IndexSet) -> anyhow::Result<()> {
        self.file.sync_data()?;
        let receipt = Receipt::read(&self.directory)?.unwrap_or_default();
        Receipt { is_collected: true, lost, ..receipt }.write(&self.directory)
    }

    fn append(&mut self, lines: &[impl Serialize]) -> anyhow::Result<()> {
        let mut text = Vec::new();
        for line in lines {
            serde_json::to_writer(&mut text, line)?;
            text.push(b'\n');
        }
        self.file.write_all(&text).with_context(|| format!("cannot write to {}", self.directory.display()))
    }
}

/// Returns 7 for `7`, `7.node-1`, `7.out`, `7.err` and `7.out.attempt-1`. Similar names, such as `07.out`, are the user's own files.
fn index_of_output(name: &str) -> Option<u32> {
    let exact = |text: &str| text.parse::<u32>().ok().filter(|number| number.to_string() == text);
    let (index, number) = [".out.attempt-", ".err.attempt-", ".node-"]
        .iter()
        .find_map(|it| name.split_once(it))
        .unwrap_or((name.strip_suffix(".out").or(name.strip_suffix(".err")).unwrap_or(name), "0"));
    exact(number).and(exact(index))
}

/// Creates a missing directory. The job may run as another user, so any user who could replace the directory may write to it.
fn create_directory(path: &Path) -> io::Result<()> {
    match fs::create_dir(path) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => return Ok(()),
        created => created?,
    }
    let flags = nix::libc::O_DIRECTORY | nix::libc::O_NOFOLLOW;
    let directory = File::options().read(true).custom_flags(flags).open(path)?;
    let (own, parent) = (directory.metadata()?, path.join("..").metadata()?);
    let writers = parent.mode() & if own.gid() == parent.gid() { 0o022 } else { 0o002 };
    if writers & !own.mode() == 0 || parent.mode() & STICKY != 0 {
        return Ok(());
    }
    directory.set_permissions(fs::Permissions::from_mode(own.mode() | writers))
}

fn line(row: &JobRow, sweep: &Sweep) -> Line {
    let step = row.index.unwrap_or(1);
    let is_plain_exit = row.state == State::Completed || row.state == State::Failed && row.message.is_empty();
    let named =
        |(name, value): (&str, &str)| (if name.is_empty() { "line" } else { name }.into(), value.into());
    Line {
        step,
        // A task that exits with 0 when it is terminated has not succeeded.
        exit: Some(row.exit.code).filter(|code| *code != 0 || row.state == State::Completed),
        signal: Some(row.exit.signal).filter(|signal| *signal != 0),
        error: (!is_plain_exit).then(|| failure(row)),
        values: sweep.values(step).into_iter().map(named).collect(),
        secs: elapsed_secs(row).unwrap_or_default(),
        agent: row.nodes.first().map(|node| node.host.clone()).unwrap_or_default(),
        ended_at: row.ended_at,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_output_of_failed_tasks_that_run_again_is_set_aside() {
        let directory = tempfile::tempdir().unwrap();
        let path = |index| directory.path().join(format!("{index}.err"));
        let mut results = Results::lock(directory.path()).unwrap().unwrap();
        for (index, state) in [(1, State::Completed), (2, State::Failed), (3, State::Failed)] {
            results.record(&[JobRow { index: Some(index), state, ..JobRow::default() }]).unwrap();
            fs::write(path(index), "text").unwrap();
        }
        results.clear_failed(&(1..=2).into()).unwrap();
        assert_eq!([1, 2, 3].map(|index| path(index).exists()), [true, false, true]);
    }

    #[test]
    fn a_result_is_recorded_once_across_crashes() {
        let directory = tempfile::tempdir().unwrap();
        let row = |index, state| JobRow { index: Some(index), state, ..JobRow::default() };
        for _ in 0..2 {
            let mut results = loop {
                // A child process of another test can hold the earlier lock until it execs.
                if let Some(results) = Results::lock(directory.path()).unwrap() {
                    break results;
                }
            };
            assert!(Results::lock(directory.path()).unwrap().is_none());
            results.begin(Inputs::default(), &(1..=3).into()).unwrap();
            results.record(&[row(1, State::Completed), row(2, State::Timeout)]).unwrap();
            results.file.write_all(br#"{"step":3,"exit":0"#).unwrap();
        }
        assert_eq!(Journal::read(directory.path()).unwrap().succeeded.to_string(), "1");
        assert_eq!(fs::read_to_string(directory.path().join(JOURNAL)).unwrap().lines().count(), 4);
    }

    #[test]
    fn only_the_output_of_attempts_has_an_index() {
        let names = [
            "7",
            "7.node-1",
            "7.out",
            "7.err.attempt-2",
            "7.attempt-1",
            "07.out",
            "+7.out",
            "7.out.attempt-2.bak",
        ];
        assert_eq!(names.map(index_of_output), [Some(7), Some(7), Some(7), Some(7), None, None, None, None]);
    }
}
