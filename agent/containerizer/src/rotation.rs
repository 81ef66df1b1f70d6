//! Size limits of a container's `stdout` and `stderr`, and the rotation of a full file to `stdout.1`. The
//! [logger](super::logger) applies them.

use std::fs::{self, File, OpenOptions};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;

use mesos_api::byte_size;
use serde::{Deserialize, Serialize};

use super::ContainerConfig;
use super::environment::variables;

/// The prefix of the variables with which a task sets its own limits, as with Mesos's
/// `LogrotateContainerLogger`.
const PREFIX: &str = "CONTAINER_LOGGER_";
/// The minimum size. A file smaller than a page would rotate constantly.
const BYTES_MIN: u64 = 4096;
const KEPT_MAX: u32 = 1000;

/// The rotation limit of one output file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Limit {
    /// The size at which the file is rotated.
    pub bytes: u64,
    /// The number of rotated files to keep.
    pub kept: u32,
}

/// The limits of `stdout` and `stderr`. `None` means unlimited.
pub type Limits = [Option<Limit>; 2];

/// A limit is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LimitError {
    /// The size is not a number with a unit.
    #[error(transparent)]
    Size(#[from] byte_size::ByteSizeError),
    /// The size is below 4096 bytes.
    #[error("the size must be at least {BYTES_MIN}B")]
    Small,
    /// These logrotate options are not supported.
    #[error("the only supported option is `rotate N`, with 0 to {KEPT_MAX} files; this is `{0}`")]
    Option(String),
}

/// Parses a file size such as `10MB` into bytes.
///
/// # Errors
/// [`LimitError::Size`] if it is malformed, [`LimitError::Small`] if it is below the minimum.
pub fn size(text: &str) -> Result<u64, LimitError> {
    let bytes = byte_size::parse(text)?;
    if bytes < BYTES_MIN { Err(LimitError::Small) } else { Ok(bytes) }
}

/// Parses the logrotate option `rotate N`.
pub fn parse_rotate_count(options: &str) -> Result<u32, LimitError> {
    let number = options.trim().strip_prefix("rotate ").and_then(|number| number.trim().parse().ok());
    number.filter(|number| *number <= KEPT_MAX).ok_or_else(|| LimitError::Option(options.trim().to_owned()))
}

/// Returns a container's limits: the agent's, unless its environment overrides them. An error names the
/// invalid variable.
pub(crate) fn limits_of(agent: Limits, config: &ContainerConfig) -> Result<Limits, (String, LimitError)> {
    let own: Vec<_> = config.command.environment.iter().flat_map(variables).collect();
    let given = |name: &str| {
        let own = own.iter().find(|variable| variable.0 == name).map(|variable| variable.1);
        own.or_else(|| config.environment.get(name).map(String::as_str))
    };
    let limit = |of: Option<Limit>, stream: &str| {
        let (max, options) =
            (format!("{PREFIX}MAX_{stream}_SIZE"), format!("{PREFIX}LOGROTATE_{stream}_OPTIONS"));
        let bytes = given(&max).map(size).transpose().map_err(|error| (max.clone(), error))?;
        let kept =
            given(&options).map(parse_rotate_count).transpose().map_err(|error| (options.clone(), error))?;
        let Some(bytes) = bytes.or(of.map(|it| it.bytes)) else { return Ok(None) };
        Ok(Some(Limit { bytes, kept: kept.or(of.map(|it| it.kept)).unwrap_or(1) }))
    };
    Ok([limit(agent[0], "STDOUT")?, limit(agent[1], "STDERR")?])
}

/// Returns the name of the file that lets a reader follow `log` across rotations. It appears with the first rotation.
/// Its size is a sequence lock: twice the number of rotations, plus 1 while files are being renamed.
pub fn counter_file(log: &str) -> String {
    format!(".{log}.rotations")
}

/// An output file in the current directory.
pub(super) struct LogFile {
    name: &'static str,
    limit: Limit,
    /// `None` if it cannot be written. The output is then lost, but the container keeps running.
    to: Option<File>,
    size: u64,
    rotations: u64,
    /// See [`counter_file`].
    counter: Option<File>,
}

impl LogFile {
    /// `file` is the file `name`, open for appending.
    pub(super) fn new(name: &'static str, file: File, limit: Option<Limit>) -> LogFile {
        let size = file.metadata().map_or(0, |it| it.len());
        LogFile {
            name,
            limit: limit.unwrap_or(Limit { bytes: u64::MAX, kept: 0 }),
            to: Some(file),
            size,
            rotations: 0,
            counter: None,
        }
    }

    pub(super) fn write(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let room = self.limit.bytes.saturating_sub(self.size).min(bytes.len() as u64) as usize;
            // Rotate at a line break, unless a line is longer than the limit or arrives in pieces.
            let fits = if room == bytes.len() {
                room
            } else {
                let end = bytes[..room].iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
                if end == 0 && self.size == 0 { room } else { end }
            };
            let (now, later) = bytes.split_at(fits);
            if let Some(file) = &mut self.to
                && file.write_all(now).is_ok()
            {
                self.size += now.len() as u64;
            }
            bytes = later;
            if !bytes.is_empty() {
                self.rotate();
            }
        }
    }

    fn set_counter(&mut self, sequence: u64) {
        if self.counter.is_none() {
            // Never open what the container has put there.
            let path = counter_file(self.name);
            let _ = fs::remove_file(&path);
            self.counter = File::create_new(path).ok();
        }
        if let Some(counter) = &self.counter {
            let _ = counter.set_len(sequence);
        }
    }

    fn rotate(&mut self) {
        self.set_counter(2 * self.rotations + 1);
        let numbered = |n: u32| if n == 0 { self.name.to_owned() } else { format!("{}.{n}", self.name) };
        for n in (0..self.limit.kept).rev() {
            let _ = fs::rename(numbered(n), numbered(n + 1));
        }
        // Never open an existing file: the container may have put a symbolic link, a FIFO or a device there.
        let _ = fs::remove_file(self.name);
        self.to = OpenOptions::new().create_new(true).append(true).mode(0o644).open(self.name).ok();
        self.size = 0;
        self.rotations += 1;
        self.set_counter(2 * self.rotations);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_are_read_and_errors_say_what_is_right() {
        assert_eq!(size("10MB"), Ok(10 << 20));
        assert_eq!(size("1KB"), Err(LimitError::Small));
        assert_eq!(parse_rotate_count(" rotate 9\n"), Ok(9));
        assert_eq!(parse_rotate_count("compress"), Err(LimitError::Option("compress".into())));
    }
}
