//! `NAME.results`, the directory on the submitter's machine with the outcome and the files of each task.

mod job_file;

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use mesos_batch_api::{Job, JobId};
use mesos_batch_shipping::journal::{self, Header, Journal, Line};
use mesos_batch_shipping::{Digests, EARLIER, JOURNAL, TABLE};
use serde::Serialize;
use sha2::{Digest, Sha256};

use self::job_file::JOB_FILE;
pub(super) use self::job_file::{JobFile, is_superseded, local_directory};
use crate::error::CommandError;
use crate::output_file::write_durably;

/// The directory with the lists of the files that the tasks have started with.
pub(super) const INPUTS: &str = ".inputs";
/// `S_ISVTX`, whose type differs between systems.
const STICKY: u32 = 0o1000;

pub(super) fn results_directory(name: &str) -> PathBuf {
    PathBuf::from(format!("{name}.results"))
}

pub(super) fn sha256(data: &[u8]) -> String {
    Sha256::digest(data).iter().map(|byte| format!("{byte:02x}")).collect()
}

pub(super) fn removed_meanwhile(job: JobId) -> CommandError {
    CommandError::OutputIncomplete(format!(
        "the results of job {job} were removed or moved meanwhile; `mesos cp {job} DIR` gets the files that the masters have"
    ))
}

/// Appends `~` until nothing is at `path`. A job of another cluster may have had the same ID.
pub(super) fn vacant(mut path: PathBuf) -> PathBuf {
    while path.symlink_metadata().is_ok() {
        path.as_mut_os_string().push("~");
    }
    path
}

pub(super) fn open_if_present(path: &Path) -> anyhow::Result<Option<File>> {
    match File::open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        opened => opened.map(Some).with_context(|| format!("cannot read {}", path.display())),
    }
}

/// A results directory, locked against other writers. Its files are read once, when it is locked.
pub(super) struct Results {
    pub(super) directory: PathBuf,
    pub(super) journal: Journal,
    pub(super) job: Option<JobFile>,
    file: File,
}

impl Results {
    /// Creates the directory if it is missing. Returns `None` if another process has locked it.
    pub(super) fn lock(directory: &Path) -> anyhow::Result<Option<Results>> {
        let failed = || format!("cannot write to {}", directory.display());
        create_directory(directory).with_context(failed)?;
        // The directory may be among the files that a job has returned, so no symlink is followed.
        let mut options = File::options();
        options.append(true).create(true).custom_flags(nix::libc::O_NOFOLLOW);
        let file = options.open(directory.join(JOURNAL)).with_context(failed)?;
        match file.try_lock() {
            Err(fs::TryLockError::WouldBlock) => return Ok(None),
            locked => locked.with_context(failed)?,
        }
        let journal = Journal::read(directory)?;
        file.set_len(journal.n_bytes).with_context(failed)?;
        Ok(Some(Results { directory: directory.to_owned(), journal, job: JobFile::read(directory)?, file }))
    }

    /// Returns whether the directory belongs to `job`.
    pub(super) fn is_of(&self, job: &Job) -> bool {
        self.job.as_ref().is_some_and(|file| file.is_of(job))
    }

    /// Returns an entry that a task's files would replace, if no job has had this directory.
    pub(super) fn foreign_entry(&self) -> anyhow::Result<Option<String>> {
        if self.job.is_some() || !self.journal.headers.is_empty() {
            return Ok(None);
        }
        Ok(self.entries()?.into_iter().find(|name| index_of_output(name).is_some()))
    }

    pub(super) fn entries(&self) -> anyhow::Result<Vec<String>> {
        let entries = fs::read_dir(&self.directory).and_then(Iterator::collect::<Result<Vec<_>, _>>);
        let entries = entries.with_context(|| format!("cannot list {}", self.directory.display()))?;
        Ok(entries.iter().map(|entry| entry.file_name().to_string_lossy().into_owned()).collect())
    }

    /// Fails if the directory is no longer the locked one, as after `git clean`. What was fetched has gone with it.
    pub(super) fn check_present(&self, job: JobId) -> anyhow::Result<()> {
        let identity = |file: fs::Metadata| (file.dev(), file.ino());
        if self.directory.join(JOURNAL).metadata().map(identity).ok() != Some(identity(self.file.metadata()?))
        {
            bail!(removed_meanwhile(job));
        }
        Ok(())
    }

    pub(super) fn set_job(&mut self, job: Option<JobFile>) -> anyhow::Result<()> {
        let path = self.directory.join(JOB_FILE);
        match &job {
            Some(job) => write_durably(&path, 0o666, serde_json::to_vec(job)?)?,
            None if self.job.is_none() => {}
            None => fs::remove_file(&path).with_context(|| format!("cannot remove {}", path.display()))?,
        }
        self.job = job;
        Ok(())
    }

    /// Assigns the directory to a job whose submission did not create it.
    pub(super) fn adopt(&mut self, job: &Job) -> anyhow::Result<()> {
        let shipment = job.spec.shipment.clone().unwrap_or_default();
        self.set_job(Some(JobFile {
            id: Some(job.id),
            submitted_at: job.submitted_at,
            mode: shipment.mode,
            outputs: shipment.outputs,
            is_recreated: true,
            ..JobFile::default()
        }))
    }

    /// Returns the directory for what is no longer a current result of `job`, relative to this one. A glob such as
    /// `NAME.results/*/loss` does not reach it.
    pub(super) fn earlier(job: JobId) -> PathBuf {
        Path::new(EARLIER).join(format!("job-{job}"))
    }

    /// Creates the [`earlier`](Self::earlier) directory if it is missing, and returns it. Follows no symlink, which a job may have left.
    pub(super) fn create_earlier(&self, job: JobId) -> io::Result<PathBuf> {
        let earlier = self.directory.join(Results::earlier(job));
        for directory in [&self.directory.join(EARLIER), &earlier] {
            if directory.is_symlink() {
                return Err(io::Error::other(format!("{} is a symlink", directory.display())));
            }
            create_directory(directory)?;
        }
        Ok(earlier)
    }

    /// Sets all results aside, with their journal.
    pub(super) fn start_over(&mut self) -> anyhow::Result<()> {
        self.set_aside(|name| name == INPUTS || name == TABLE || index_of_output(name).is_some())?;
        if self.journal.n_bytes > 0 {
            let copy = vacant(self.create_earlier(self.latest_id())?.join(JOURNAL));
            fs::copy(self.directory.join(JOURNAL), &copy)
                .with_context(|| format!("cannot write {}", copy.display()))?;
        }
        // That job must not be collected again. A submission without a response may have to be repeated with its key.
        if self.job.as_ref().is_some_and(|job| job.id.is_some()) {
            self.set_job(None)?;
        }
        self.journal = Journal::default();
        Ok(self.file.set_len(0)?)
    }

    /// Sets aside the files of the tasks that have not succeeded, before they run again. A silent task would not replace them.
    /// The table goes too, because it lacks the new tasks.
    pub(super) fn set_failures_aside(&self) -> anyhow::Result<()> {
        let table = self.directory.join(TABLE);
        if table.exists() {
            fs::remove_file(&table).with_context(|| format!("cannot remove {}", table.display()))?;
        }
        self.set_aside(|name| {
            index_of_output(name).is_some_and(|index| !self.journal.succeeded.contains(index))
        })
    }

    fn set_aside(&self, is_selected: impl Fn(&str) -> bool) -> anyhow::Result<()> {
        for name in self.entries()?.into_iter().filter(|name| is_selected(name)) {
            self.create_earlier(self.latest_id())
                .and_then(|earlier| fs::rename(self.directory.join(&name), vacant(earlier.join(&name))))
                .with_context(|| format!("cannot move the earlier output in {}", self.directory.display()))?;
        }
        Ok(())
    }

    fn latest_id(&self) -> JobId {
        self.job.as_ref().and_then(|job| job.id).unwrap_or_default()
    }

    /// Appends a header, unless the latest header is the same.
    pub(super) fn begin(&mut self, header: Header) -> anyhow::Result<()> {
        if self.journal.headers.last() != Some(&header) {
            self.append(&[&header])?;
            self.journal.headers.push(header);
        }
        Ok(())
    }

    /// Appends the lines that are new.
    pub(super) fn record(&mut self, mut lines: Vec<Line>) -> anyhow::Result<()> {
        lines.retain(|line| self.journal.add(line));
        self.append(&lines)
    }

    /// Notes that the job's end has been reported. `image` is the digest of its image.
    pub(super) fn close(&mut self, image: Option<String>) -> anyhow::Result<()> {
        self.file.sync_data()?;
        if let Some(table) = journal::table(&self.directory)? {
            write_durably(&self.directory.join(TABLE), 0o666, table)?;
        }
        let job = self.job.clone().unwrap_or_default();
        self.set_job(Some(JobFile { is_collected: true, image: image.or(job.image.clone()), ..job }))
    }

    /// Stores a list of input files, and returns its name.
    pub(super) fn write_inputs(&self, files: &Digests) -> anyhow::Result<String> {
        let text = serde_json::to_vec(files)?;
        let name = format!("{:.16}", sha256(&text));
        let directory = self.directory.join(INPUTS);
        create_directory(&directory).with_context(|| format!("cannot create {}", directory.display()))?;
        write_durably(&directory.join(&name), 0o666, text)?;
        Ok(name)
    }

    /// Returns the input files of the latest job, unless they are not known.
    pub(super) fn read_inputs(&self) -> anyhow::Result<Option<Digests>> {
        let Some(name) = self.job.as_ref().and_then(|job| job.inputs.as_ref()) else { return Ok(None) };
        let path = self.directory.join(INPUTS).join(name);
        let Some(file) = open_if_present(&path)? else { return Ok(None) };
        serde_json::from_str(&io::read_to_string(file)?)
            .with_context(|| format!("{} is corrupt", path.display()))
    }

    fn append(&mut self, lines: &[impl Serialize]) -> anyhow::Result<()> {
        let mut text = Vec::new();
        for line in lines {
            serde_json::to_writer(&mut text, line)?;
            text.push(b'\n');
        }
        self.journal.n_bytes += text.len() as u64;
        self.file.write_all(&text).with_context(|| format!("cannot write to {}", self.directory.display()))
    }
}

/// Returns 7 for `7`, `7.node-1`, `7.out`, `7.err` and `7.out.attempt-1`. Similar names, such as `07.out`, are the user's own files.
pub(super) fn index_of_output(name: &str) -> Option<u32> {
    let number = |text: &str| text.parse::<u32>().ok().filter(|number| number.to_string() == text);
    let Some((index, suffix)) = name.split_once('.') else { return number(name) };
    let is_numbered = |prefix: &str| suffix.strip_prefix(prefix).and_then(number).is_some();
    let is_of_task = matches!(suffix, "out" | "err")
        || ["node-", "out.attempt-", "err.attempt-"].into_iter().any(is_numbered);
    if is_of_task { number(index) } else { None }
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

#[cfg(test)]
mod tests {
    use super::*;

    fn line(step: u32, exit: i32) -> Line {
        Line { step, exit: Some(exit), ..Line::default() }
    }

    #[test]
    fn only_the_output_of_failed_tasks_is_set_aside() {
        let directory = tempfile::tempdir().unwrap();
        let path = |index| directory.path().join(format!("{index}.err"));
        let mut results = Results::lock(directory.path()).unwrap().unwrap();
        for (index, exit) in [(1, 0), (2, 1)] {
            results.record(vec![line(index, exit)]).unwrap();
            fs::write(path(index), "text").unwrap();
        }
        results.set_failures_aside().unwrap();
        assert_eq!([1, 2].map(|index| path(index).exists()), [true, false]);
    }

    #[test]
    fn a_result_is_recorded_once_across_crashes() {
        let directory = tempfile::tempdir().unwrap();
        for _ in 0..2 {
            let mut results = loop {
                // A child process of another test can hold the earlier lock until it execs.
                if let Some(results) = Results::lock(directory.path()).unwrap() {
                    break results;
                }
            };
            assert!(Results::lock(directory.path()).unwrap().is_none());
            let (definition, parameters, positions) = Default::default();
            results.begin(Header { definition, parameters, positions, steps: (1..=3).into() }).unwrap();
            results.record(vec![line(1, 0), line(2, 1)]).unwrap();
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
