//! A bounded queue between logging threads and the writer thread. Logging never blocks, even if stderr is not
//! being read.

use std::io::{self, Write};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// The size of the queue in bytes. When it is full, lines are dropped and counted.
const MAX_WAITING: usize = 1 << 20;
/// In bytes. Longer lines are truncated.
const MAX_LINE: usize = 4 << 10;

#[derive(Default)]
pub(super) struct Queue {
    waiting: Mutex<Waiting>,
    changed: Condvar,
}

#[derive(Default)]
struct Waiting {
    bytes: Vec<u8>,
    n_dropped: u64,
    /// Whether the writer has dequeued bytes that it has not finished writing.
    writing: bool,
}

impl Queue {
    fn lock(&self) -> MutexGuard<'_, Waiting> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds a line, or drops it if the queue is full.
    pub(super) fn append(&self, line: &[u8]) {
        let mut waiting = self.lock();
        if waiting.bytes.len() + line.len().min(MAX_LINE) > MAX_WAITING {
            waiting.n_dropped += 1;
            return;
        }
        match line.get(..MAX_LINE) {
            None => waiting.bytes.extend_from_slice(line),
            Some(begin) => {
                waiting.bytes.extend_from_slice(begin);
                let _ = writeln!(waiting.bytes, "… ({} more bytes)", line.len() - MAX_LINE);
            }
        }
        self.changed.notify_all();
    }

    /// Writes lines to `out` until the process exits. Calls `each_second` about once a second.
    #[allow(clippy::disallowed_methods, reason = "not an actor")]
    pub(super) fn write_to(&self, mut out: impl Write, each_second: impl Fn()) -> ! {
        const SECOND: Duration = Duration::from_secs(1);
        let mut last = Instant::now();
        loop {
            let mut waiting = self.lock();
            waiting.writing = false;
            self.changed.notify_all();
            let left = SECOND.saturating_sub(last.elapsed());
            let nothing = |waiting: &mut Waiting| waiting.bytes.is_empty() && waiting.n_dropped == 0;
            let waited = self.changed.wait_timeout_while(waiting, left, nothing);
            waiting = waited.unwrap_or_else(PoisonError::into_inner).0;
            let (bytes, n_dropped) =
                (std::mem::take(&mut waiting.bytes), std::mem::take(&mut waiting.n_dropped));
            waiting.writing = true;
            drop(waiting);
            // There is nowhere to report a failure to write the log.
            let _ = out.write_all(&bytes);
            if n_dropped > 0 {
                let _ = writeln!(
                    out,
                    "{n_dropped} lines are missing here: the log was not read as fast as it was written"
                );
            }
            if last.elapsed() >= SECOND {
                last = Instant::now();
                each_second();
            }
        }
    }

    /// Waits up to `timeout` until the queue has been written.
    pub(super) fn flush(&self, timeout: Duration) {
        let busy = |waiting: &mut Waiting| waiting.writing || !waiting.bytes.is_empty();
        drop(self.changed.wait_timeout_while(self.lock(), timeout, busy));
    }
}

/// Each call writes one line.
impl Write for &Queue {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.append(line);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
impl Queue {
    pub(super) fn text(&self) -> String {
        String::from_utf8_lossy(&self.lock().bytes).into_owned()
    }
}

#[cfg(test)]
mod tests {
    use std::io::BufRead;
    use std::sync::Arc;

    use super::*;

    #[test]
    fn a_full_queue_drops_lines_and_reports_their_number() {
        let queue = Arc::new(Queue::default());
        let (log, out) = io::pipe().unwrap();
        let writer = queue.clone();
        std::thread::spawn(move || writer.write_to(out, || ()));
        let line = [b"x".repeat(99), b"\n".to_vec()].concat();
        for _ in 0..100_000 {
            queue.append(&line);
        }
        let (mut n_read, mut n_missing, mut length) = (0, 0, 0);
        let mut lines = io::BufReader::new(log).lines();
        while n_read + n_missing < 100_000 {
            let line = lines.next().unwrap().unwrap();
            length += line.len();
            match line.split_once(" lines are missing") {
                Some((n, _)) => n_missing += n.parse::<usize>().unwrap(),
                None => n_read += 1,
            }
        }
        assert_eq!(n_read + n_missing, 100_000);
        assert!(n_missing > 0);
        assert!(length < 3 * MAX_WAITING);
    }

    #[test]
    fn long_lines_are_truncated() {
        let queue = Queue::default();
        queue.append(&[b'x'; 3 * MAX_LINE]);
        let text = queue.text();
        assert!(text.len() < MAX_LINE + 100);
        assert!(text.ends_with("… (8192 more bytes)\n"));
    }
}
