//! Runs array tasks sequentially on a dedicated thread.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, Read};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use nix::poll::{PollFd, PollFlags, poll};
use nix::sys::signal::{Signal, killpg};
use nix::sys::wait::{Id, WaitPidFlag, WaitStatus, waitid};
use nix::unistd::Pid;

use super::messages::{ArrayTaskResult, Program};

/// Time after which a batch stops so that its results can be reported.
const BATCH_TIME: Duration = Duration::from_millis(50);
/// Maximum bytes captured from each of stdout and stderr.
pub(super) const OUTPUT_MAX: usize = 1 << 20;
/// Output size after which a batch stops.
const BATCH_OUTPUT_MAX: usize = 4 << 20;

/// Interval in milliseconds for polling a silent process for exit. A background child may keep the pipes
/// open.
const EXIT_CHECK_MILLIS: u8 = 50;
/// The default capacity of a pipe.
const CHUNK_BYTES: usize = 64 << 10;

/// The reason array tasks cannot run on this agent.
#[derive(Debug, thiserror::Error)]
pub(super) enum DirectoryError {
    #[error("it cannot use the directory `{0}`: {1}")]
    Missing(String, io::Error),
    #[error("its `{0}` is not the directory where the array was submitted")]
    Other(String),
}

/// Runs the array tasks of one program.
pub(super) struct Runner {
    program: Program,
    buffer: Vec<u8>,
}

impl Runner {
    pub(super) fn new(program: Program) -> Result<Runner, DirectoryError> {
        let directory = Path::new(&program.directory);
        if let Err(error) = std::fs::metadata(directory.join(".")) {
            return Err(DirectoryError::Missing(program.directory, error));
        }
        if let Some(marker) = &program.marker
            && !std::fs::read_to_string(directory.join(&marker.path)).is_ok_and(|it| it == marker.content)
        {
            return Err(DirectoryError::Other(program.directory));
        }
        Ok(Runner { program, buffer: vec![0; CHUNK_BYTES] })
    }

    /// Pops and runs a batch of at least one array task from `indices`. Blocks.
    #[expect(clippy::disallowed_methods, reason = "measures processes, on a thread that is no actor's")]
    pub(super) fn run(&mut self, indices: &mut VecDeque<u64>) -> Vec<ArrayTaskResult> {
        let (begin, mut size, mut results) = (Instant::now(), 0, Vec::new());
        while let Some(index) = indices.pop_front() {
            let started = Instant::now();
            let mut result = self.run_one(index).unwrap_or_else(|error| ArrayTaskResult {
                error: Some(format!("could not start `{}`: {error}", self.program.command[0])),
                ..ArrayTaskResult::default()
            });
            result.index = index;
            result.micros = started.elapsed().as_micros() as u64;
            size += result.size();
            results.push(result);
            if begin.elapsed() >= BATCH_TIME || size >= BATCH_OUTPUT_MAX {
                break;
            }
        }
        results
    }

    fn run_one(&mut self, index: u64) -> io::Result<ArrayTaskResult> {
        let number = index.to_string();
        let mut words = self.program.command.iter().map(|word| word.replace("{}", &number));
        let mut command = Command::new(words.next().unwrap_or_default());
        command.args(words).stdin(Stdio::null());
        // Not files: `echo > /dev/stderr` would truncate them.
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        command.envs(self.program.env.iter().map(|(name, value)| (name, value.replace("{}", &number))));
        // Programs written for Slurm job arrays read `SLURM_ARRAY_TASK_ID`.
        command.env("MESOS_STEP", &number).env("SLURM_ARRAY_TASK_ID", &number);
        let mut child = command.current_dir(&self.program.directory).process_group(0).spawn()?;
        let group = Pid::from_raw(child.id().cast_signed());
        let pipes = [child.stdout.take().map(OwnedFd::from), child.stderr.take().map(OwnedFd::from)];
        let mut outputs = pipes.map(|pipe| Output { pipe: pipe.map(File::from), kept: Vec::new(), n_cut: 0 });
        let exited = WaitPidFlag::WEXITED | WaitPidFlag::WNOWAIT;
        loop {
            self.read(&mut outputs, EXIT_CHECK_MILLIS);
            let is_open = outputs.iter().any(|output| output.pipe.is_some());
            let flags = if is_open { exited | WaitPidFlag::WNOHANG } else { exited };
            if waitid(Id::Pid(group), flags) != Ok(WaitStatus::StillAlive) {
                break;
            }
        }
        // Kill any background processes. The process group ID cannot be reused until `wait` reaps the leader.
        let _ = killpg(group, Signal::SIGKILL);
        let status = child.wait()?;
        // Bounded, because a process that has left the group may still write.
        for _ in 0..OUTPUT_MAX / CHUNK_BYTES {
            if !self.read(&mut outputs, 0) {
                break;
            }
        }
        let [stdout, stderr] = outputs.map(Output::finish);
        Ok(ArrayTaskResult {
            exit: status.code(),
            signal: status.signal(),
            stdout,
            stderr,
            ..ArrayTaskResult::default()
        })
    }

    /// Reads a chunk from each pipe that becomes ready within `millis`. False if none does.
    fn read(&mut self, outputs: &mut [Output; 2], millis: u8) -> bool {
        let open = outputs.iter().filter_map(|output| output.pipe.as_ref());
        let mut polled: Vec<_> = open.map(|pipe| PollFd::new(pipe.as_fd(), PollFlags::POLLIN)).collect();
        if polled.is_empty() || !matches!(poll(&mut polled, millis), Ok(1..)) {
            return false;
        }
        let ready: Vec<_> = polled.iter().map(|it| it.any().unwrap_or(true)).collect();
        let open = outputs.iter_mut().filter(|output| output.pipe.is_some());
        open.zip(ready)
            .filter(|(_, is_ready)| *is_ready)
            .for_each(|(output, _)| output.read(&mut self.buffer));
        true
    }
}

/// The captured stdout or stderr of an array task.
struct Output {
    /// `None` after EOF.
    pipe: Option<File>,
    kept: Vec<u8>,
    /// Number of bytes discarded beyond [`OUTPUT_MAX`].
    n_cut: usize,
}

impl Output {
    fn read(&mut self, buffer: &mut [u8]) {
        match self.pipe.as_mut().map(|pipe| pipe.read(buffer)) {
            Some(Ok(length @ 1..)) => {
                let n_kept = length.min(OUTPUT_MAX - self.kept.len());
                self.kept.extend(&buffer[..n_kept]);
                self.n_cut += length - n_kept;
            }
            Some(Err(error)) if error.kind() == io::ErrorKind::Interrupted => {}
            _ => self.pipe = None,
        }
    }

    fn finish(mut self) -> Vec<u8> {
        if self.n_cut > 0 {
            self.kept.extend(format!("\n[{} bytes truncated]\n", self.n_cut).into_bytes());
        }
        self.kept
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tasks_get_their_index_and_have_separate_output() {
        let run = |command: &[&str], indices: &[u64]| {
            let command = command.iter().map(|word| (*word).to_owned()).collect();
            let mut runner =
                Runner::new(Program { command, directory: "/tmp".to_owned(), ..Program::default() }).unwrap();
            let (mut left, mut results): (VecDeque<u64>, _) = (indices.iter().copied().collect(), Vec::new());
            while !left.is_empty() {
                results.extend(runner.run(&mut left));
            }
            results
        };
        let script =
            "pwd; [ {} = 2 ] && exit; echo $SLURM_ARRAY_TASK_ID >&2; [ {} = 3 ] && kill -9 $$; exit 7";
        let results = run(&["sh", "-c", script], &[1, 2, 3]);
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let seen: Vec<_> = results
            .iter()
            .map(|it| (it.index, it.exit, it.signal, text(&it.stdout), text(&it.stderr)))
            .collect();
        let pwd = || "/tmp\n".to_owned();
        assert_eq!(
            seen,
            [
                (1, Some(7), None, pwd(), "1\n".to_owned()),
                (2, Some(0), None, pwd(), String::new()),
                (3, None, Some(9), pwd(), "3\n".to_owned()),
            ]
        );
        let reopened = run(&["sh", "-c", "echo a >&2; echo b > /dev/stderr; sleep 1000 &"], &[1]);
        assert_eq!(text(&reopened[0].stderr), "a\nb\n");
        let long = run(&["head", "-c", "2000000", "/dev/zero"], &[1]);
        assert!(long[0].stdout.ends_with(b"\n[951424 bytes truncated]\n"));
        assert!(run(&["/does/not/exist"], &[1])[0].error.as_ref().unwrap().contains("/does/not/exist"));
    }

    #[test]
    fn tasks_run_only_in_the_submitters_directory() {
        let directory = tempfile::tempdir().unwrap();
        let runner = |path: &Path| {
            let marker = Some(crate::arrays::messages::Marker { path: "m".into(), content: "new".into() });
            Runner::new(Program { directory: path.display().to_string(), marker, ..Program::default() })
        };
        assert!(matches!(runner(&directory.path().join("none")), Err(DirectoryError::Missing(..))));
        std::fs::write(directory.path().join("m"), "old").unwrap();
        assert!(matches!(runner(directory.path()), Err(DirectoryError::Other(_))));
        std::fs::write(directory.path().join("m"), "new").unwrap();
        assert!(runner(directory.path()).is_ok());
    }
}
