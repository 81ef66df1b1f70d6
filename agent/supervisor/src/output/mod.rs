//! Copies a container's output from two pipes to `stdout` and `stderr` in its sandbox.
//!
//! A container must not get the files themselves. `/dev/stderr` is a symlink to `/proc/self/fd/2`, so `echo >
//! /dev/stderr` reopens the file with `O_TRUNC` and erases it. A pipe ignores that flag. See proc_pid_fd(5).
//!
//! Each container has a thread, because a write to a hung disk blocks, and must not block the others. Bytes are consumed
//! from a pipe only after they are in the file, so a writer that finds its pipe empty knows that the file is complete.
//!
//! The files are opened with the permissions of the container's user.

mod log_file;

use std::io::{self, PipeReader, PipeWriter, Read};
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use nix::libc;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::{Signal, kill};
use nix::unistd::{Gid, Uid, getpid, setfsgid, setfsuid};
use serde::{Deserialize, Serialize};

pub use self::log_file::Limit;
use self::log_file::{LogFile, mark_loss};
use crate::descriptors::Inherited;

/// The copy buffer size: the default capacity of a pipe.
const CHUNK_BYTES: usize = 64 << 10;
const STACK_BYTES: usize = 256 << 10;
/// Consecutive pieces of one stream share a [`Mark`](mesos_log_format::Mark) for this long, in nanoseconds.
const RESOLUTION_NANOS: u64 = 1_000_000;

/// How a container's output is written.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct Capture {
    /// The limits of `stdout` and `stderr`.
    pub limits: [Limit; 2],
    /// The UID and GID with which files are created and renamed. `None` for the supervisor's own.
    pub user: Option<(u32, u32)>,
}

/// The result of a [`Capture`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Captured {
    /// Nothing is known to be missing from the files.
    #[default]
    Complete,
    /// The container has printed nothing, and both files are empty.
    Empty,
    /// This many bytes could not be written, as on a full disk.
    Lost(u64),
}

/// Where the output goes.
#[derive(Serialize, Deserialize)]
pub(crate) struct Sink {
    /// A descriptor, because a tenant can replace the path of a nested sandbox with a symlink.
    sandbox: Inherited,
    user: Option<(u32, u32)>,
    files: [LogFile; 2],
    /// The stream and the time of the latest mark.
    marked: Option<(usize, u64)>,
    /// The bytes that are not in the files, and how many of them `stderr` has mentioned.
    lost_bytes: u64,
    mentioned_bytes: u64,
}

impl Sink {
    pub(crate) fn new(capture: Capture, sandbox: OwnedFd, [stdout, stderr]: [OwnedFd; 2]) -> Sink {
        let files = [
            LogFile::new("stdout", stdout, capture.limits[0]),
            LogFile::new("stderr", stderr, capture.limits[1]),
        ];
        Sink {
            sandbox: Inherited(sandbox),
            user: capture.user,
            files,
            marked: None,
            lost_bytes: 0,
            mentioned_bytes: 0,
        }
    }

    /// `now` is in nanoseconds since the Unix epoch.
    fn write(&mut self, stream: usize, bytes: &[u8], now: u64) {
        let shared = self.marked.filter(|(last, at)| *last == stream && now.abs_diff(*at) < RESOLUTION_NANOS);
        let (_, time) = *self.marked.insert(shared.unwrap_or((stream, now)));
        let n_lost = self.files[stream].write(self.sandbox.as_fd(), bytes, time);
        self.lost_bytes += n_lost;
        if self.lost_bytes > self.mentioned_bytes {
            mark_loss(self.sandbox.as_fd());
        }
        if n_lost == 0 && self.lost_bytes > self.mentioned_bytes {
            let n_bytes = self.lost_bytes - self.mentioned_bytes;
            let notice = format!(
                "mesos: {n_bytes} bytes of output are lost: the disk was full, or the task has removed the file\n"
            );
            if self.files[1].write(self.sandbox.as_fd(), notice.as_bytes(), time) == 0 {
                self.mentioned_bytes = self.lost_bytes;
            }
        }
    }

    /// Counts the files that the container has removed after their last write as lost.
    fn finish(&self) -> Captured {
        let sandbox = self.sandbox.as_fd();
        let displaced: u64 = self.files.iter().filter_map(|it| it.displaced_bytes(sandbox)).sum();
        match self.lost_bytes + displaced {
            0 if self.marked.is_none() && self.files.iter().all(|it| it.is_empty(sandbox)) => Captured::Empty,
            0 => Captured::Complete,
            n_bytes => Captured::Lost(n_bytes),
        }
    }
}

/// The output of one container.
pub(crate) struct Output {
    pub(crate) pipes: [Inherited; 2],
    /// Locked while a chunk is being copied.
    sink: Mutex<Sink>,
    /// Set when the thread has finished.
    captured: OnceLock<Captured>,
}

impl Output {
    /// Starts the thread, which ends when all write ends of the pipes are closed.
    pub(crate) fn start(pipes: [Inherited; 2], sink: Sink) -> io::Result<Arc<Output>> {
        // A container can open its own pipe for reading, and empty it between two calls.
        pipes.iter().try_for_each(|pipe| rustix::io::ioctl_fionbio(pipe, true))?;
        let output = Arc::new(Output { pipes, sink: Mutex::new(sink), captured: OnceLock::new() });
        let own = output.clone();
        std::thread::Builder::new().name("output".to_owned()).stack_size(STACK_BYTES).spawn(move || {
            own.copy_all();
            let _ = own.captured.set(own.sink().finish());
            // Wakes the main thread.
            let _ = kill(getpid(), Signal::SIGCHLD);
        })?;
        Ok(output)
    }

    pub(crate) fn is_complete(&self) -> bool {
        self.captured.get().is_some()
    }

    /// While a hung disk blocks the thread, the bytes in the pipes count as lost.
    pub(crate) fn captured(&self) -> Captured {
        self.captured.get().copied().unwrap_or_else(|| {
            match self.pipes.iter().filter_map(|pipe| rustix::io::ioctl_fionread(pipe).ok()).sum() {
                0 => Captured::Complete,
                n_bytes => Captured::Lost(n_bytes),
            }
        })
    }

    /// Pauses the thread between two chunks. Returns `None` if it is still writing at `deadline`.
    pub(crate) fn pause(&self, deadline: Instant) -> Option<MutexGuard<'_, Sink>> {
        loop {
            match self.sink.try_lock() {
                Ok(sink) => return Some(sink),
                Err(_) if Instant::now() > deadline => return None,
                Err(_) => std::thread::sleep(Duration::from_micros(200)),
            }
        }
    }

    fn sink(&self) -> MutexGuard<'_, Sink> {
        self.sink.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn copy_all(&self) {
        if let Some(user) = self.sink().user {
            act_as(user);
        }
        // Most containers print little, and many nothing.
        let (mut buffer, mut scratch) = (Vec::new(), None);
        let mut open = vec![0, 1];
        while !open.is_empty() {
            let mut polled: Vec<_> = open
                .iter()
                .map(|stream| PollFd::new(self.pipes[*stream].as_fd(), PollFlags::POLLIN))
                .collect();
            if poll(&mut polled, PollTimeout::NONE).is_err() {
                continue;
            }
            let mut events = polled.iter().map(|it| it.revents().unwrap_or(PollFlags::POLLERR));
            open.retain(|stream| match events.next().unwrap_or(PollFlags::empty()) {
                events if events.contains(PollFlags::POLLIN) => {
                    // This fails only with EAGAIN or EINTR, so poll again.
                    let _ = self.copy(*stream, &mut scratch, &mut buffer);
                    true
                }
                events => events.is_empty(),
            });
        }
    }

    /// Copies one chunk. Peeks with tee(2), writes, and only then consumes.
    fn copy(
        &self,
        stream: usize,
        scratch: &mut Option<(PipeReader, PipeWriter)>,
        buffer: &mut Vec<u8>,
    ) -> io::Result<()> {
        let pipe = self.pipes[stream].as_fd();
        let available = usize::try_from(rustix::io::ioctl_fionread(pipe)?).unwrap_or(CHUNK_BYTES);
        buffer.resize(available.min(CHUNK_BYTES), 0);
        if scratch.is_none() {
            *scratch = io::pipe().ok();
        }
        let mut sink = self.sink();
        let now = SystemTime::UNIX_EPOCH.elapsed().map_or(0, |it| it.as_nanos() as u64);
        let peeked = scratch.as_mut().and_then(|(from, to)| {
            // SAFETY: both descriptors are open, and the call touches no memory of this process.
            let peeked =
                unsafe { libc::tee(pipe.as_raw_fd(), to.as_raw_fd(), buffer.len(), libc::SPLICE_F_NONBLOCK) };
            let length = usize::try_from(peeked).ok()?;
            from.read_exact(&mut buffer[..length]).ok().map(|()| length)
        });
        let Some(length) = peeked else {
            // A seccomp profile may forbid tee(2). Then a chunk reaches the file a moment after it has left the pipe.
            let length = rustix::io::read(pipe, &mut buffer[..])?;
            sink.write(stream, &buffer[..length], now);
            return Ok(());
        };
        sink.write(stream, &buffer[..length], now);
        Ok(rustix::io::read(pipe, &mut buffer[..length]).map(drop)?)
    }
}

/// Makes this thread access files as a user, without the capability to exceed a quota. setuid(2) would allow that user to
/// signal the supervisor. See setfsuid(2).
fn act_as((uid, gid): (u32, u32)) {
    // SAFETY: an empty list needs no pointer. The C library's wrapper would change all threads.
    unsafe { libc::syscall(libc::SYS_setgroups, 0, std::ptr::null::<libc::gid_t>()) };
    setfsgid(Gid::from_raw(gid));
    setfsuid(Uid::from_raw(uid));
    let _ = caps::clear(None, caps::CapSet::Effective);
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};
    use std::io::Write as _;
    use std::path::Path;

    use mesos_log_format::{Mark, counter_file, index_file};

    use super::*;

    fn sink(sandbox: &Path, limit: Limit) -> Sink {
        let open = |name| File::options().create(true).append(true).open(sandbox.join(name)).unwrap().into();
        let capture = Capture { limits: [limit; 2], user: None };
        Sink::new(capture, File::open(sandbox).unwrap().into(), ["stdout", "stderr"].map(open))
    }

    fn marks(sandbox: &Path, file: &str) -> Vec<(u64, u64)> {
        let index = fs::read(sandbox.join(index_file(file))).unwrap();
        Mark::decode_all(&index).map(|it| (it.offset, it.time)).collect()
    }

    #[test]
    fn a_piece_is_marked_if_the_stream_or_the_time_has_changed() {
        let sandbox = tempfile::tempdir().unwrap();
        fs::write(sandbox.path().join("stderr"), "fetched\n").unwrap();
        let mut sink = sink(sandbox.path(), Limit { bytes: 4096, kept: 1 });
        for (stream, time) in [(0, 1), (0, 2), (1, 3), (0, 4), (0, 4 + RESOLUTION_NANOS)] {
            sink.write(stream, b"ab", time);
        }
        assert_eq!(marks(sandbox.path(), "stdout"), [(0, 1), (4, 4), (6, 4 + RESOLUTION_NANOS)]);
        assert_eq!(marks(sandbox.path(), "stderr"), [(8, 3)]);
    }

    #[test]
    fn a_file_is_rotated_at_a_line_break_with_its_index() {
        let sandbox = tempfile::tempdir().unwrap();
        let mut sink = sink(sandbox.path(), Limit { bytes: 40, kept: 1 });
        let line = |n: u8| [[n; 29].as_slice(), b"\n"].concat();
        sink.write(0, &line(b'a'), 1);
        sink.write(0, &[line(b'b'), line(b'c')].concat(), 2 * RESOLUTION_NANOS);
        let read = |name: &str| fs::read(sandbox.path().join(name)).ok();
        assert_eq!(["stdout.2", "stdout.1", "stdout"].map(read), [None, Some(line(b'b')), Some(line(b'c'))]);
        for file in ["stdout.1", "stdout"] {
            assert_eq!(marks(sandbox.path(), file), [(0, 2 * RESOLUTION_NANOS)]);
        }
        assert_eq!(read(&counter_file("stdout")).unwrap().len(), 4);
    }

    #[test]
    fn an_index_is_bounded_like_its_file_and_is_not_written_through_a_link() {
        let sandbox = tempfile::tempdir().unwrap();
        let (index, victim) = (sandbox.path().join(index_file("stdout")), sandbox.path().join("victim"));
        std::os::unix::fs::symlink(&victim, &index).unwrap();
        let mut sink = sink(sandbox.path(), Limit { bytes: 64, kept: 0 });
        (1..50).for_each(|n| sink.write(0, b"\n", n * RESOLUTION_NANOS));
        assert!((1..=64).contains(&fs::metadata(index).unwrap().len()));
        assert!(!victim.exists());
    }

    #[test]
    fn lost_output_is_counted_and_mentioned() {
        let sandbox = tempfile::tempdir().unwrap();
        let limit = Limit { bytes: 4096, kept: 1 };
        let mut sink = sink(sandbox.path(), limit);
        let full = LogFile::new("full", File::create("/dev/full").unwrap().into(), limit);
        let healthy = std::mem::replace(&mut sink.files[0], full);
        sink.write(0, b"lost", 1);
        sink.files[0] = healthy;
        (2..4).for_each(|time| sink.write(0, b"kept", time));
        let stderr = fs::read_to_string(sandbox.path().join("stderr")).unwrap();
        assert!(
            sink.lost_bytes == 4 && stderr.starts_with("mesos: 4 bytes") && stderr.lines().count() == 1,
            "{stderr}"
        );
        assert!(sandbox.path().join(mesos_log_format::LOSS_FILE).exists());
    }

    #[test]
    fn a_file_that_the_container_removes_is_created_again_and_its_bytes_count_as_lost() {
        let sandbox = tempfile::tempdir().unwrap();
        let (mut sink, stdout) =
            (sink(sandbox.path(), Limit { bytes: 4096, kept: 1 }), sandbox.path().join("stdout"));
        for (text, n_lost) in [("one", 0), ("four", 3)] {
            fs::remove_file(&stdout).unwrap();
            sink.write(0, text.as_bytes(), 1);
            assert_eq!((fs::read_to_string(&stdout).unwrap().as_str(), sink.lost_bytes), (text, n_lost));
        }
        fs::rename(&stdout, sandbox.path().join("moved")).unwrap();
        assert_eq!(sink.finish(), Captured::Lost(7));
    }

    #[test]
    fn output_is_empty_only_if_nothing_was_printed_or_put_into_the_files() {
        let sandbox = tempfile::tempdir().unwrap();
        let (mut sink, stderr) =
            (sink(sandbox.path(), Limit { bytes: 4096, kept: 1 }), sandbox.path().join("stderr"));
        assert_eq!(sink.finish(), Captured::Empty);
        fs::write(&stderr, "fetched").unwrap();
        assert_eq!(sink.finish(), Captured::Complete);
        sink.write(1, b"printed", 1);
        fs::write(&stderr, "").unwrap();
        assert_eq!(sink.finish(), Captured::Complete);
    }

    #[test]
    fn a_blocked_file_stalls_only_its_own_container() {
        let sandbox = tempfile::tempdir().unwrap();
        let limit = Limit { bytes: u64::MAX, kept: 0 };
        // A pipe that nobody reads stands for a hung disk.
        let (mut disk, hung) = io::pipe().unwrap();
        let mut stalled = sink(sandbox.path(), limit);
        stalled.files[0] = LogFile::new("hung", hung.into(), limit);
        let [(stalled, mut flood), (other, mut stdout)] =
            [stalled, sink(sandbox.path(), limit)].map(|sink| {
                let ((from_stdout, stdout), (from_stderr, _)) = (io::pipe().unwrap(), io::pipe().unwrap());
                (
                    Output::start([from_stdout, from_stderr].map(|it| Inherited(it.into())), sink).unwrap(),
                    stdout,
                )
            });
        let flooding = std::thread::spawn(move || flood.write_all(&vec![b'x'; 1 << 20]).unwrap());
        stdout.write_all(&vec![b'y'; 1 << 20]).unwrap();
        drop(stdout);
        let deadline = Instant::now() + Duration::from_secs(60);
        while !other.is_complete() {
            assert!(Instant::now() < deadline, "the other container's output is stalled");
            std::thread::sleep(Duration::from_millis(5));
        }
        assert_eq!(fs::metadata(sandbox.path().join("stdout")).unwrap().len(), 1 << 20);
        assert!(!stalled.is_complete());
        disk.read_exact(&mut vec![0; 1 << 20]).unwrap();
        flooding.join().unwrap();
    }
}
