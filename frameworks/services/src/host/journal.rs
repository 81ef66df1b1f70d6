//! An on-disk store for use with masters that have no framework store: an append-only journal with one line
//! per changed entry. It is compacted at startup.

use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions};
use std::io::{self, BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, Sender, channel};

use libprocess::{Future, Promise};
use mesos_api::store::{Entry, List, Query, Store, StoreError, Transaction, Version};
use nix::fcntl::{Flock, FlockArg};
use serde::{Deserialize, Serialize};

/// An error opening the journal.
#[derive(Debug, thiserror::Error)]
pub enum JournalError {
    /// An I/O operation failed.
    #[error("cannot use `{path}`: {source}")]
    Disk {
        /// The file that was being accessed.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// Another process holds the lock on the directory.
    #[error("another process stores its apps in `{0}`; give each its own --work_dir")]
    Used(PathBuf),
    /// A line other than the last is corrupt.
    #[error("line {line} of `{path}` is corrupt; restore the file from a backup, or remove the line")]
    Damaged {
        /// The journal file.
        path: PathBuf,
        /// The line number, starting at 1.
        line: usize,
    },
}

/// One journal record. A record without a value deletes the entry.
#[derive(Serialize, Deserialize)]
struct Line {
    key: String,
    value: Option<String>,
    /// Set if the change continues on the next line. An incomplete change is discarded.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    more: bool,
}

/// An open journal. A background thread does the writing.
pub struct Journal(Sender<Request>);

enum Request {
    List(Query, Promise<Result<List, StoreError>>),
    Transaction(Transaction, Promise<Result<Version, StoreError>>),
}

struct Writer {
    path: PathBuf,
    file: File,
    /// Versions restart with the process, which is safe because it is the only writer.
    entries: BTreeMap<String, Entry>,
    n_changes: u64,
    _lock: Flock<File>,
}

impl Journal {
    /// Opens and compacts the journal in `directory`, creating it if needed. Blocks.
    ///
    /// # Errors
    ///
    /// - `Disk` if the journal cannot be read or written.
    /// - `Used` if another process has locked the directory.
    /// - `Damaged` if a line other than the last is corrupt.
    pub fn open(directory: &Path) -> Result<Journal, JournalError> {
        let path = directory.join("services.jsonl");
        let failed = |source| JournalError::Disk { path: path.clone(), source };
        fs::create_dir_all(directory).map_err(failed)?;
        let lock = directory.join("lock");
        let lock = File::create(&lock).map_err(|source| JournalError::Disk { path: lock, source })?;
        let lock = Flock::lock(lock, FlockArg::LockExclusiveNonblock)
            .map_err(|_| JournalError::Used(directory.to_owned()))?;
        let entries = read(&path)?;
        let new = directory.join("services.new");
        let mut file = File::create(&new).map_err(failed)?;
        let all = entries.iter().map(|(key, value)| (key.clone(), Some(value.clone())));
        // Write each entry as its own change, so that a corrupt line affects no other entry.
        let all: Vec<u8> = all.flat_map(|entry| lines([entry])).collect();
        file.write_all(&all).and_then(|()| file.sync_all()).map_err(failed)?;
        fs::rename(&new, &path).and_then(|()| File::open(directory)?.sync_all()).map_err(failed)?;
        let file = OpenOptions::new().append(true).open(&path).map_err(failed)?;
        let entry = |(name, value)| (name, Entry { version: Version(1), value });
        let entries = entries.into_iter().map(entry).collect();
        let writer = Writer { path: path.clone(), file, entries, n_changes: 1, _lock: lock };
        let (requests, received) = channel();
        let thread = std::thread::Builder::new().name("journal".to_owned());
        thread.spawn(move || writer.run(&received)).map_err(failed)?;
        Ok(Journal(requests))
    }
}

impl Store for Journal {
    fn list(&self, query: Query) -> Future<Result<List, StoreError>> {
        let (promise, listed) = Promise::new();
        // The writer thread exits only when the `Journal` is dropped.
        let _ = self.0.send(Request::List(query, promise));
        listed
    }

    fn change(&self, change: Transaction) -> Future<Result<Version, StoreError>> {
        let (promise, changed) = Promise::new();
        let _ = self.0.send(Request::Transaction(change, promise));
        changed
    }
}

impl Writer {
    fn run(mut self, requests: &Receiver<Request>) {
        while let Ok(request) = requests.recv() {
            match request {
                Request::List(query, promise) => promise.set(Ok(self.list(&query.prefix))),
                Request::Transaction(change, promise) => promise.set(self.change(change)),
            }
        }
    }

    fn list(&self, prefix: &str) -> List {
        let below = self.entries.iter().filter(|(name, _)| name.starts_with(prefix));
        let entries = below.map(|(name, entry)| (name.clone(), entry.clone())).collect();
        List { version: Version(self.n_changes), entries, ..List::default() }
    }

    /// Appends a change, which is fsynced before this returns.
    fn change(&mut self, change: Transaction) -> Result<Version, StoreError> {
        let version = |name: &String| self.entries.get(name).map_or(Version::NONE, |entry| entry.version);
        if let Some((name, _)) = change.expected.iter().find(|(name, expected)| version(name) != **expected) {
            return Err(StoreError::Conflict(format!("version mismatch for the entry `{name}`")));
        }
        let set = change.set.iter().map(|(name, value)| (name.clone(), Some(value.clone())));
        let all = set.chain(change.delete.iter().map(|name| (name.clone(), None)));
        let written = self.file.write_all(&lines(all)).and_then(|()| self.file.sync_data());
        written.map_err(|error| {
            StoreError::Refused(format!("cannot write `{}`: {error}", self.path.display()))
        })?;
        self.n_changes += 1;
        let version = Version(self.n_changes);
        change.delete.iter().for_each(|name| _ = self.entries.remove(name));
        self.entries.extend(change.set.into_iter().map(|(name, value)| (name, Entry { version, value })));
        Ok(version)
    }
}

fn read(path: &Path) -> Result<BTreeMap<String, String>, JournalError> {
    let failed = |source| JournalError::Disk { path: path.to_owned(), source };
    let file = match File::open(path) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(BTreeMap::new()),
        Err(error) => return Err(failed(error)),
    };
    let (mut entries, mut change, mut damaged) = (BTreeMap::new(), Vec::new(), None);
    for (n, line) in BufReader::new(file).split(b'\n').enumerate() {
        let line = line.map_err(failed)?;
        // Only the last line may be torn, by a process or machine crash during the write.
        if let Some(line) = damaged {
            return Err(JournalError::Damaged { path: path.to_owned(), line });
        }
        match serde_json::from_slice::<Line>(&line) {
            Ok(line) if line.more => change.push(line),
            Ok(last) => {
                for Line { key, value, .. } in change.drain(..).chain([last]) {
                    match value {
                        Some(value) => _ = entries.insert(key, value),
                        None => _ = entries.remove(&key),
                    }
                }
            }
            Err(_) => damaged = Some(n + 1),
        }
    }
    Ok(entries)
}

fn lines(entries: impl IntoIterator<Item = (String, Option<String>)>) -> Vec<u8> {
    let mut lines = Vec::new();
    let mut entries = entries.into_iter().peekable();
    while let Some((key, value)) = entries.next() {
        // Serializing strings cannot fail.
        if serde_json::to_writer(&mut lines, &Line { key, value, more: entries.peek().is_some() }).is_ok() {
            lines.push(b'\n');
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    const SOON: std::time::Duration = std::time::Duration::from_secs(60);

    fn change(store: &Journal, name: &str, value: Option<&str>) {
        let mut change = Transaction::default();
        match value {
            Some(value) => _ = change.set.insert(name.to_owned(), value.to_owned()),
            None => _ = change.delete.insert(name.to_owned()),
        }
        store.change(change).wait(SOON).unwrap().unwrap();
    }

    /// Opens the journal, retrying until the previous writer thread has released the lock.
    #[expect(clippy::disallowed_methods, reason = "a test waits with a deadline")]
    fn reopen(directory: &Path) -> Result<Journal, JournalError> {
        let end = std::time::Instant::now() + SOON;
        loop {
            match Journal::open(directory) {
                Err(JournalError::Used(_)) if std::time::Instant::now() < end => std::thread::yield_now(),
                opened => return opened,
            }
        }
    }

    #[test]
    fn a_truncated_change_is_discarded() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let change = lines(["/a", "/b"].map(|key| (key.to_owned(), Some("1".to_owned()))));
        for length in 0..=change.len() {
            fs::write(file.path(), &change[..length]).unwrap();
            let n_entries = if length + 1 < change.len() { 0 } else { 2 };
            assert_eq!(read(file.path()).unwrap().len(), n_entries, "{length}");
        }
    }

    #[test]
    fn entries_survive_a_crash_during_a_write() {
        let directory = tempfile::tempdir().unwrap();
        let store = Journal::open(directory.path()).unwrap();
        assert!(matches!(Journal::open(directory.path()), Err(JournalError::Used(_))));
        change(&store, "/a", Some("1"));
        change(&store, "/b", Some("{\"c\": \"\n\"}"));
        change(&store, "/a", None);
        drop(store);
        let file = directory.path().join("services.jsonl");
        let mut journal = fs::read(&file).unwrap();
        journal.extend(b"{\"key\":\"/c\",\"va");
        drop(reopen(directory.path()).unwrap());
        fs::write(&file, &journal).unwrap();
        let store = reopen(directory.path()).unwrap();
        let listed = store.list(Query::default()).wait(SOON).unwrap().unwrap();
        let listed: Vec<_> = listed.entries.iter().map(|(name, entry)| (&**name, &*entry.value)).collect();
        assert_eq!(listed, [("/b", "{\"c\": \"\n\"}")]);
        drop(store);
        drop(reopen(directory.path()).unwrap());
        journal.extend(b"\n{}\n");
        fs::write(&file, journal).unwrap();
        assert!(matches!(reopen(directory.path()), Err(JournalError::Damaged { line: 4, .. })));
    }
}
