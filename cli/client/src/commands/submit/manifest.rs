//! `NAME.results/.manifest`: the version in which each task has left each of its outputs.
//!
//! A fetch appends a line for each output, whether or not it could copy the file into place. No verdict is stored. Each command that
//! counts on outputs compares the manifest with the directory as it is then, so an edit, a deletion, a conflict and a collision are
//! all the same failure, and copying the file back ends it.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::io::{self, BufRead, BufReader, Write};
use std::path::{Path, PathBuf};

use mesos_batch_api::JobId;
use mesos_batch_shipping::{Outputs, ShipError, Writer, digest};
use serde::{Deserialize, Serialize};

use super::results::{ChangeTime, Receipt, earlier, open_if_present, open_to_append};

pub(super) const MANIFEST: &str = ".manifest";

/// Returns the directory with the files that `job` has replaced.
pub(super) fn backups(results: &Path, job: JobId) -> PathBuf {
    earlier(results, job).join("before")
}

/// What is at a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Version {
    /// A file or a symlink with this SHA-256 hash.
    File([u8; 32]),
    /// Nothing, or a directory.
    NoFile,
    /// Credentials or a part of a Git repository, which are never in place, because no later job would get them.
    Protected,
    /// Anything but the file with this hash, with which only an earlier save has replaced a file from before the job.
    Withdrawn([u8; 32]),
}

impl Version {
    /// Returns whether the task has something at the path.
    fn is_delivered(self) -> bool {
        matches!(self, Version::File(_) | Version::Protected)
    }

    pub(super) fn of(path: &Path) -> Version {
        digest(path).map_or(Version::NoFile, Version::File)
    }
}

/// A line of the manifest.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Entry {
    pub(super) writer: Writer,
    /// Relative to the submitter's directory. It need not be UTF-8.
    pub(super) path: OsString,
    pub(super) version: Version,
    /// The ctime of the file, if the fetch has left this version in place.
    pub(super) placed_at: Option<ChangeTime>,
    /// Whether the fetch has put it where no file was.
    pub(super) is_created: bool,
}

#[derive(Default)]
pub(super) struct Manifest {
    /// The oldest first.
    pub(super) entries: Vec<Entry>,
}

impl Manifest {
    /// Skips a partial line, which a crash leaves.
    pub(super) fn read(results: &Path) -> anyhow::Result<Manifest> {
        let Some(file) = open_if_present(&results.join(MANIFEST))? else { return Ok(Manifest::default()) };
        let lines = BufReader::new(file).split(b'\n').collect::<io::Result<Vec<_>>>()?;
        Ok(Manifest { entries: lines.iter().filter_map(|it| serde_json::from_slice(it).ok()).collect() })
    }

    /// The caller fsyncs the file.
    pub(super) fn append(results: &Path, entries: &[Entry]) -> io::Result<()> {
        let mut text = Vec::new();
        for entry in entries {
            text.push(b'\n');
            serde_json::to_writer(&mut text, entry)?;
        }
        open_to_append(&results.join(MANIFEST))?.write_all(&text)
    }

    /// Returns the last word of each node of each task's latest job on each path. A deletion does not count against the file of another task or node.
    fn current(&self) -> Vec<&Entry> {
        let jobs = BTreeMap::from_iter(self.entries.iter().map(|it| (it.writer.index, it.writer.job)));
        let (mut seen, mut latest) = (BTreeSet::new(), Vec::new());
        for entry in self.entries.iter().rev() {
            let Writer { job, index, node } = entry.writer;
            if jobs[&index] == job && seen.insert((&entry.path, index, node)) {
                latest.push(entry);
            }
        }
        let files = latest.iter().filter(|it| it.version.is_delivered());
        let written = BTreeSet::from_iter(files.map(|it| &it.path));
        latest.retain(|it| it.version.is_delivered() || !written.contains(&it.path));
        latest.reverse();
        latest
    }
}

/// One comparison of the submitter's directory with any number of manifests. It reads no file twice.
#[derive(Default)]
pub(super) struct Inspection {
    found: BTreeMap<OsString, Version>,
    /// By results directory: each version that a job has written, with the latest such job.
    written: BTreeMap<PathBuf, BTreeMap<(OsString, Version), JobId>>,
}

impl Inspection {
    /// Returns why the first output of the selected tasks in `results` is not in place. An output is in place if the directory has
    /// the task's version, or a version that a later job has written. `successors` are the results directories of such jobs.
    pub(super) fn why_not_in_place(
        &mut self,
        results: &Path,
        receipt: &Receipt,
        is_selected: impl Fn(Writer) -> bool,
        successors: &[PathBuf],
    ) -> anyhow::Result<Option<String>> {
        let (root, manifest) = (results.parent().unwrap_or(results), Manifest::read(results)?);
        // An earlier job of this name may have had other outputs.
        let (current, declared) = (manifest.current(), Outputs::new(receipt.outputs.clone()));
        for output in
            current.iter().filter(|it| is_selected(it.writer) && declared.covers(Path::new(&it.path)))
        {
            let found = self.find(root, output);
            let is_expected = match output.version {
                // The save may only have touched the file.
                Version::Withdrawn(hash) => {
                    found != Version::File(hash)
                        || found == Version::of(&backups(results, output.writer.job).join(&output.path))
                }
                version => found == version,
            };
            if !is_expected && !self.is_succeeded(output, found, successors)? {
                let is_of_sibling = current.iter().any(|it| it.path == output.path && it.version == found);
                return Ok(Some(describe(output, found, is_of_sibling, results)));
            }
        }
        Ok(None)
    }

    /// Reads the file only if its ctime has changed since the fetch.
    fn find(&mut self, root: &Path, output: &Entry) -> Version {
        *self.found.entry(output.path.clone()).or_insert_with(|| {
            let path = root.join(&output.path);
            let is_untouched = output.placed_at.is_some() && output.placed_at == ChangeTime::of_file(&path);
            if is_untouched { output.version } else { Version::of(&path) }
        })
    }

    fn is_succeeded(
        &mut self,
        output: &Entry,
        found: Version,
        successors: &[PathBuf],
    ) -> anyhow::Result<bool> {
        let key = (output.path.clone(), found);
        for results in successors.iter().filter(|_| output.version != Version::Protected) {
            if !self.written.contains_key(results) {
                let mut written = BTreeMap::new();
                for Entry { writer, path, version, .. } in Manifest::read(results)?.entries {
                    match version {
                        Version::Withdrawn(hash) => written.remove(&(path, Version::File(hash))),
                        _ => written.insert((path, version), writer.job),
                    };
                }
                self.written.insert(results.clone(), written);
            }
            if self.written[results].get(&key).is_some_and(|job| *job > output.writer.job) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

fn describe(output: &Entry, found: Version, is_of_sibling: bool, results: &Path) -> String {
    let (path, name) = (Path::new(&output.path), results.file_stem().unwrap_or_default().to_string_lossy());
    let (copy, backups) = (results.join(output.writer.directory()), backups(results, output.writer.job));
    let (results, copy) = (results.display(), copy.display());
    let what = match (output.version, found) {
        (Version::Protected, _) => format!(
            "is only in {copy}, because no job may write credentials, a `.git` or a `HEAD` here. To pass it on, let the job rename \
             it, or pack it with tar"
        ),
        (Version::Withdrawn(_), _) => format!(
            "is from an earlier save, which the job has discarded since. Replace or remove it; what the job has replaced is in {}",
            backups.display()
        ),
        (Version::NoFile, _) => {
            "is here, although the job has deleted it; an edit or another job has written it".to_owned()
        }
        (_, Version::NoFile) if output.placed_at.is_none() => {
            format!("is only in {copy}. Copy it from there")
        }
        (_, Version::NoFile) => format!("is no longer here. Copy it back from {copy}"),
        _ if is_of_sibling => {
            return format!("{}. Each version is in {results}", ShipError::TaskCollision(path.into()));
        }
        _ => format!("has changed here, by an edit or by another job. The job's version is in {copy}"),
    };
    format!("`{}`, an output of `{name}`, {what}", path.display())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    /// `own` has the job, task and contents of each entry for the path `f`. `later` is a successor's entry, and `file` is on disk.
    fn verdict(own: &[(u64, u32, Option<&str>)], later: Option<Option<&str>>, file: Option<&str>) -> String {
        let root = tempfile::tempdir().unwrap();
        let put = |text: Option<&str>| {
            let path = root.path().join("f");
            text.map_or_else(|| fs::remove_file(&path).unwrap_or(()), |it| fs::write(&path, it).unwrap());
            Version::of(&path)
        };
        let entry = |&(job, index, text): &(u64, u32, Option<&str>)| Entry {
            writer: Writer { job, index, node: 0 },
            path: "f".into(),
            version: put(text),
            placed_at: None,
            is_created: false,
        };
        let [a, b] = ["a.results", "b.results"].map(|it| root.path().join(it));
        for (results, lines) in [(&a, own.to_vec()), (&b, Vec::from_iter(later.map(|it| (9, 1, it))))] {
            fs::create_dir(results).unwrap();
            Manifest::append(results, &Vec::from_iter(lines.iter().map(entry))).unwrap();
        }
        put(file);
        let receipt = Receipt { outputs: vec!["f".to_owned()], ..Receipt::default() };
        let why = Inspection::default().why_not_in_place(&a, &receipt, |_| true, &[b]);
        why.unwrap().unwrap_or("in place".to_owned())
    }

    #[test]
    fn an_output_is_in_place_in_its_own_version_or_in_that_of_a_successor() {
        let (x, y) = (Some("x"), Some("y"));
        for (own, later, file, expected) in [
            (&[(1, 1, x)][..], None, x, "in place"),
            (&[(1, 1, x)], None, y, "has changed"),
            (&[(1, 1, x)], None, None, "only in"),
            (&[(1, 1, x)], Some(y), y, "in place"),
            (&[(1, 1, x)], Some(None), None, "in place"),
            (&[(10, 1, x)], Some(y), y, "has changed"),
            (&[(1, 1, None)], None, x, "has deleted it"),
            (&[(1, 1, x), (1, 1, y)], None, y, "in place"),
            (&[(1, 1, x), (2, 1, y)], None, x, "has changed"),
            (&[(1, 1, x), (2, 2, y)], None, y, "different versions"),
            (&[(1, 1, None), (1, 2, x)], None, x, "in place"),
            (&[(1, 1, x), (2, 2, None)], None, None, "only in"),
        ] {
            let verdict = verdict(own, later, file);
            assert!(verdict.contains(expected), "{own:?} {later:?} {file:?}: {verdict}");
        }
    }
}
