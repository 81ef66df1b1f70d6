//! `/files/search?path=SANDBOX`: the last lines of a sandbox's logs that match a [`LineFilter`].
//!
//! With `job=12` or `job=12_3`, the logs are those that a batch worker keeps in `logs/`. Otherwise they are `stdout` and `stderr` with
//! their rotated copies. A task controls all these files, so the bytes that are read and returned are bounded.

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::ops::ControlFlow;
use std::os::unix::fs::{FileExt, MetadataExt};

use libprocess::http::{Request, Response, StatusCode};
use libprocess::{Context, Future, Promise, quoted};
use mesos_api::logs::{LineFilter, LogLine, Logs, Stream, Subject};
use mesos_log_format::{Mark, index_file};

use super::open::{list, open};
use super::{FileError, Files, Readable, locate};

/// How much one search reads. By default, a task keeps less.
const READ_BYTES_MAX: u64 = 256 << 20;
/// The size of a read. A longer line is searched in pieces.
const BLOCK_BYTES: u64 = 256 << 10;
const LINE_BYTES_MAX: usize = 4096;
/// The size of the lines of a response, as JSON.
const RESPONSE_BYTES_MAX: usize = 256 << 10;
/// The most files of a job that one search considers. A worker keeps fewer.
const FILES_MAX: usize = 10_000;
const WAITING_MAX: usize = 256;
/// Keeps the searches of one sandbox from taking all places in the queue.
const WAITING_PER_SANDBOX_MAX: usize = 8;

impl Files {
    /// Searches run one at a time, so that they cannot fill the pool of blocking threads.
    pub(super) fn search(&mut self, request: Request, ctx: &mut Context<Self>) -> Future<Response> {
        let ((promise, response), is_idle) = (Promise::new(), self.searches.is_none());
        let waiting = self.searches.get_or_insert_default();
        let n_same =
            waiting.iter().filter(|(it, _)| it.query.get("path") == request.query.get("path")).count();
        if waiting.len() >= WAITING_MAX || n_same >= WAITING_PER_SANDBOX_MAX {
            return Future::ready(Response::text(
                StatusCode::SERVICE_UNAVAILABLE,
                "too many searches are waiting",
            ));
        }
        waiting.push_back((request, promise));
        if is_idle {
            self.search_next(ctx);
        }
        response
    }

    fn search_next(&mut self, ctx: &mut Context<Self>) {
        let Some((request, promise)) = self.searches.as_mut().and_then(|it| it.pop_front()) else {
            self.searches = None;
            return;
        };
        let files = self.readable(&request);
        let done = ctx.try_blocking(move || promise.set(respond(&files, &request)));
        ctx.then(done, |files, _, ctx| files.search_next(ctx));
    }
}

fn respond(files: &Readable, request: &Request) -> Response {
    let others = [&LineFilter::PARAMETERS[..], &["path"]].concat();
    let parsed =
        Subject::parse(&request.query, &others).and_then(|it| Ok((it, LineFilter::parse(&request.query)?)));
    let (subject, filter) = match parsed {
        Ok(parsed) => parsed,
        Err(error) => return Response::text(StatusCode::BAD_REQUEST, error.to_string()),
    };
    match search(files, request.query.get("path").map_or("", String::as_str), &subject, &filter) {
        Ok(logs) => Response::json(serde_json::to_vec(&logs).unwrap_or_default()),
        Err(error) => Response::text(error.status(), error.to_string()),
    }
}

fn search(
    files: &Readable,
    sandbox: &str,
    subject: &Subject,
    filter: &LineFilter,
) -> Result<Logs, FileError> {
    locate(files, sandbox)?;
    let mut search = Search { files, filter, bytes_left: READ_BYTES_MAX, found: Logs::default() };
    match subject {
        Subject::Job(job, index) => search.job(&format!("{sandbox}/logs"), *job, *index)?,
        // A task of a group has a directory in its executor's sandbox.
        Subject::Task(id, _) if locate(files, &format!("{sandbox}/tasks/{id}")).is_ok() => {
            search.task(&format!("{sandbox}/tasks/{id}"))?
        }
        _ => search.task(sandbox)?,
    }
    let Search { mut found, bytes_left, .. } = search;
    if bytes_left == 0 {
        found.warnings.push(format!("only the last {} MiB were searched", READ_BYTES_MAX >> 20));
    }
    // The lines were found last first.
    found.lines.reverse();
    found.truncate(filter.limit);
    let mut size = 0;
    let fits = |line: &&LogLine| {
        size += serde_json::to_vec(line).map_or(0, |it| it.len());
        size <= RESPONSE_BYTES_MAX
    };
    let n_fitting = found.lines.iter().rev().take_while(fits).count();
    if n_fitting < found.lines.len() {
        found.warnings.push(format!("only the last {n_fitting} lines fit in the answer"));
    }
    found.truncate(n_fitting);
    Ok(found)
}

/// When the lines of a file were written.
enum Times {
    /// The file of its marks, and that file's size.
    Index((File, u64)),
    /// In Unix seconds.
    Same(Option<f64>),
}

struct Search<'a> {
    files: &'a Readable,
    filter: &'a LineFilter,
    bytes_left: u64,
    found: Logs,
}

impl Search<'_> {
    fn wants(&self, stream: Stream) -> bool {
        self.filter.stream.is_none_or(|it| it == stream)
    }

    fn task(&mut self, sandbox: &str) -> Result<(), FileError> {
        for (stream, name) in [(Stream::Stderr, "stderr"), (Stream::Stdout, "stdout")] {
            // One line beyond the limit shows that there are more.
            let enough = self.found.lines.len() + self.filter.limit + 1;
            let (n_files, mut inodes) = (if self.wants(stream) { FILES_MAX } else { 0 }, BTreeSet::new());
            for n in 0..n_files {
                let name = if n == 0 { name.to_owned() } else { format!("{name}.{n}") };
                let Some(file) = self.open(sandbox, &name)? else { break };
                // A rotation in the meantime has given it the next number.
                if file.0.metadata().is_ok_and(|it| !inodes.insert(it.ino())) {
                    continue;
                }
                let times = self
                    .open(sandbox, &index_file(&name))
                    .ok()
                    .flatten()
                    .map_or(Times::Same(None), Times::Index);
                if self
                    .file(file, times, "", stream, enough)
                    .map_err(|it| FileError::Failed(name, it))?
                    .is_break()
                {
                    break;
                }
            }
        }
        Ok(())
    }

    fn job(&mut self, directory: &str, job: u64, only: Option<u32>) -> Result<(), FileError> {
        let entries = match locate(self.files, directory) {
            // It is created with the first output.
            Err(FileError::NotFound(_)) => return Ok(()),
            real => list(&real?).map_err(|it| FileError::Failed(quoted(directory).to_string(), it))?,
        };
        let parse = |name: String| {
            let (index, suffix) = name.split_once('.')?;
            let stream =
                [("out", Stream::Stdout), ("err", Stream::Stderr)].into_iter().find(|it| it.0 == suffix)?.1;
            Some((index.parse::<u32>().ok()?, stream, name))
        };
        let names = entries.take(FILES_MAX).filter_map(|it| parse(it.ok()?.file_name().into_string().ok()?));
        let mut logs = Vec::from_iter(
            names.filter(|(index, stream, _)| only.is_none_or(|it| it == *index) && self.wants(*stream)),
        );
        logs.sort_by_key(|(index, stream, _)| (*index, *stream == Stream::Stderr));
        let mut all = Logs::default();
        for (index, stream, name) in logs {
            let Some(file) = self.open(directory, &name)? else { continue };
            if is_cut(&file.0) {
                self.found
                    .warnings
                    .push(format!("the node has only the end of {name}; the job's results have all of it"));
            }
            let times = match self.open(directory, &index_file(&name)).ok().flatten() {
                Some(index) => Times::Index(index),
                // The worker has written it at once.
                None => Times::Same(
                    file.0.metadata().ok().map(|it| it.mtime() as f64 + it.mtime_nsec() as f64 / 1e9),
                ),
            };
            let searched = self.file(file, times, &format!("{job}_{index}"), stream, self.filter.limit + 1);
            let _ = searched.map_err(|it| FileError::Failed(name, it))?;
            all.lines.extend(self.found.lines.drain(..).rev());
            if all.lines.len() > 2 * self.filter.limit {
                all.truncate(self.filter.limit + 1);
            }
        }
        self.found.lines.extend(all.lines.into_iter().rev());
        self.found.warnings.truncate(1);
        Ok(())
    }

    /// A task can put anything in the place of a log. That must not hide its other logs.
    fn open(&mut self, directory: &str, name: &str) -> Result<Option<(File, u64)>, FileError> {
        let opened = locate(self.files, &format!("{directory}/{name}"))
            .and_then(|real| open(&real).map_err(|error| FileError::of_read(name.to_owned(), error)));
        match opened {
            Err(FileError::NotFound(_)) => Ok(None),
            Err(FileError::NotRegular(_) | FileError::Directory(_) | FileError::Outside(_)) => {
                self.found
                    .warnings
                    .push(format!("{name} is not a regular file in the sandbox, and was skipped"));
                Ok(None)
            }
            opened => opened.map(Some),
        }
    }

    /// Adds the matches in a file, last first. Breaks if no earlier file is needed: `enough` lines are found, or a limit is reached.
    fn file(
        &mut self,
        (file, mut end): (File, u64),
        times: Times,
        source: &str,
        stream: Stream,
        enough: usize,
    ) -> io::Result<ControlFlow<()>> {
        while end > 0 {
            if self.bytes_left == 0 {
                return Ok(ControlFlow::Break(()));
            }
            let begin = end.saturating_sub(BLOCK_BYTES);
            let mut block = vec![0; (end - begin) as usize];
            match file.read_exact_at(&mut block, begin) {
                // The task has truncated it.
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => break,
                read => read?,
            }
            self.bytes_left = self.bytes_left.saturating_sub(end - begin);
            // The next block has the line that begins before this one, unless that line fills the block.
            let first_break =
                block[..block.len() - 1].iter().position(|it| *it == b'\n').filter(|_| begin > 0);
            let lines = &block[first_break.map_or(0, |at| at + 1)..];
            let mut offset = end;
            end -= lines.len() as u64;
            if !String::from_utf8_lossy(lines).to_ascii_lowercase().contains(&self.filter.search) {
                continue;
            }
            for line in lines.split_inclusive(|it| *it == b'\n').rev() {
                offset -= line.len() as u64;
                let Some(text) = excerpt(line, &self.filter.search) else { continue };
                let time = match &times {
                    Times::Index(index) => time_at(index, offset),
                    Times::Same(time) => *time,
                };
                if time.zip(self.filter.since).is_some_and(|(time, since)| time < since) {
                    return Ok(ControlFlow::Break(()));
                }
                self.found.lines.push(LogLine { time, source: source.to_owned(), stream, text });
                if self.found.lines.len() >= enough {
                    return Ok(ControlFlow::Break(()));
                }
            }
        }
        Ok(ControlFlow::Continue(()))
    }
}

/// Returns whether a worker has replaced the beginning of a log with `[N bytes truncated]`.
fn is_cut(log: &File) -> bool {
    let mut start = [0; 48];
    let n = log.read_at(&mut start, 0).unwrap_or(0);
    start[0] == b'[' && String::from_utf8_lossy(&start[..n]).contains(" bytes truncated]\n")
}

/// Returns a line that contains `search`, or the part of a long line that does.
fn excerpt(line: &[u8], search: &str) -> Option<String> {
    let text = String::from_utf8_lossy(line.strip_suffix(b"\n").unwrap_or(line));
    let at = text.to_ascii_lowercase().find(search)?;
    let begin = if at + search.len() > LINE_BYTES_MAX { at - LINE_BYTES_MAX / 2 } else { 0 };
    let end = text.len().min(begin + LINE_BYTES_MAX);
    let ellipsis = |is_cut| if is_cut { "…" } else { "" };
    let kept = String::from_utf8_lossy(&text.as_bytes()[begin..end]);
    Some(format!("{}{kept}{}", ellipsis(begin > 0), ellipsis(end < text.len())))
}

/// Returns when the byte at `offset` was written, in Unix seconds, by a binary search of the index.
fn time_at((index, size): &(File, u64), offset: u64) -> Option<f64> {
    let (mut low, mut high, mut time) = (0, size / Mark::BYTES as u64, None);
    while low < high {
        let (middle, mut bytes) = (low.midpoint(high), [0; Mark::BYTES]);
        index.read_exact_at(&mut bytes, middle * Mark::BYTES as u64).ok()?;
        match Mark::decode_all(&bytes).next()? {
            mark if mark.offset <= offset && mark.time > 0 => (low, time) = (middle + 1, Some(mark.time)),
            _ => high = middle,
        }
    }
    time.map(|it| (it / 1000) as f64 / 1e6)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::sync::Arc;

    use super::*;
    use crate::files::ConfinedPath;

    fn find(files: &[(&str, &[u8])], subject: Subject, query: &[(&str, &str)]) -> Logs {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path().to_owned();
        fs::create_dir(root.join("logs")).unwrap();
        files.iter().for_each(|(name, bytes)| fs::write(root.join(name), bytes).unwrap());
        find_in(root, subject, query)
    }

    fn find_in(root: std::path::PathBuf, subject: Subject, query: &[(&str, &str)]) -> Logs {
        let place = move |path: &str| {
            Some(ConfinedPath { path: root.join(path.trim_start_matches('/')), root: root.clone() })
        };
        let readable = Readable { places: Arc::new(place), may_read: Arc::new(|_, _, _| true), client: None };
        let query = query.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        search(&readable, "", &subject, &LineFilter::parse(&query).unwrap()).unwrap()
    }

    fn texts(logs: &Logs) -> Vec<&str> {
        logs.lines.iter().map(|it| it.text.as_str()).collect()
    }

    fn index(marks: &[(u64, u64)]) -> Vec<u8> {
        marks
            .iter()
            .flat_map(|(offset, secs)| Mark { offset: *offset, time: secs * 1_000_000_000 }.encode())
            .collect()
    }

    #[test]
    fn a_special_file_in_the_place_of_a_log_does_not_hide_the_other_log() {
        let replacements: [fn(&std::path::Path); 4] = [
            |path| nix::unistd::mkfifo(path, nix::sys::stat::Mode::S_IRWXU).unwrap(),
            |path| drop(std::os::unix::net::UnixListener::bind(path).unwrap()),
            |path| std::os::unix::fs::symlink(path, path).unwrap(),
            |path| fs::create_dir(path).unwrap(),
        ];
        for replace in replacements {
            let directory = tempfile::tempdir().unwrap();
            fs::write(directory.path().join("stdout"), "one\n").unwrap();
            replace(&directory.path().join("stderr"));
            let logs = find_in(directory.path().to_owned(), Subject::Service(String::new()), &[]);
            assert_eq!(texts(&logs), ["one"]);
            assert_eq!(logs.warnings, ["stderr is not a regular file in the sandbox, and was skipped"]);
        }
    }

    #[test]
    fn streams_and_rotated_files_are_merged_by_time() {
        let files: [(&str, &[u8]); 6] = [
            ("stdout.1", b"One\n"),
            (".stdout.1.mesos-times", &index(&[(0, 1)])),
            ("stdout", b"three\nfour\nfive"),
            (".stdout.mesos-times", &index(&[(0, 3), (11, 5)])),
            ("stderr", b"two\n"),
            (".stderr.mesos-times", &index(&[(0, 2)])),
        ];
        let find = |query| find(&files, Subject::Service(String::new()), query);
        assert_eq!(texts(&find(&[])), ["One", "two", "three", "four", "five"]);
        assert_eq!(texts(&find(&[("search", "O")])), ["One", "two", "four"]);
        assert_eq!(texts(&find(&[("since", "2"), ("stream", "stdout")])), ["three", "four", "five"]);
        assert_eq!((texts(&find(&[("limit", "1")])), find(&[("limit", "4")]).has_more), (vec!["five"], true));
        assert!(!find(&[("limit", "5")]).has_more);
    }

    #[test]
    fn every_line_is_found_once_wherever_the_blocks_end() {
        let lines = Vec::from_iter((0..900).map(|n| format!("{n} needle {}", "x".repeat(n % 7))));
        let text: String = lines.iter().map(|it| format!("{it}\n{}\n", "-".repeat(1500))).collect();
        let found = find(
            &[("stdout", text.as_bytes())],
            Subject::Service(String::new()),
            &[("search", "needle"), ("limit", "1000")],
        );
        assert_eq!(texts(&found), lines);
    }

    #[test]
    fn long_lines_and_large_responses_are_cut() {
        let long = format!("{}needle{}\n", "é".repeat(5000), "\u{1}".repeat(5000)).repeat(100);
        let found =
            find(&[("stdout", long.as_bytes())], Subject::Service(String::new()), &[("search", "needle")]);
        assert!(found.has_more && serde_json::to_vec(&found).unwrap().len() < RESPONSE_BYTES_MAX + 1000);
        assert!(
            !found.lines.is_empty()
                && found.lines.iter().all(|it| it.text.contains("needle") && it.text.starts_with('…'))
        );
    }

    #[test]
    fn the_logs_of_a_job_are_merged_by_time() {
        let files: [(&str, &[u8]); 6] = [
            ("logs/10.out", b"[7 bytes truncated]\nb\n"),
            ("logs/.10.out.mesos-times", &index(&[(0, 2)])),
            ("logs/2.err", b"written at once, and now\n"),
            ("logs/2.out", b"a\nc\n"),
            ("logs/.2.out.mesos-times", &index(&[(0, 1), (2, 3)])),
            ("stderr", b"worker\n"),
        ];
        let all = find(&files, Subject::Job(7, None), &[]);
        assert_eq!(
            (texts(&all), all.warnings.len()),
            (vec!["a", "[7 bytes truncated]", "b", "c", "written at once, and now"], 1)
        );
        let last = find(&files, Subject::Job(7, None), &[("limit", "1"), ("stream", "stdout")]);
        assert_eq!((texts(&last), last.has_more), (vec!["c"], true));
        assert_eq!(find(&files, Subject::Job(7, Some(2)), &[]).lines[1].source, "7_2");
    }
}
