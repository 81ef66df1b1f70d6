//! The value parsers of flags that several commands have.

use std::time::Duration;

use mesos_api::duration::DurationError;
use mesos_api::error::with_causes;
use mesos_detector::{FileError, HostPort, InvalidHostPort, InvalidMasters, Masters};

/// The values of `--logging_level`.
pub const LOG_LEVELS: [&str; 3] = ["INFO", "WARNING", "ERROR"];

/// Parses `15secs`, `90s` or `1.5mins`.
pub fn duration(text: &str) -> Result<Duration, DurationError> {
    mesos_api::duration::parse_abbreviated(text)
}

/// Parses the address of a master. The default port is 5050.
pub fn master(text: &str) -> Result<HostPort, InvalidHostPort> {
    text.parse()
}

/// Why the value of `--master` is invalid.
#[derive(Debug, thiserror::Error)]
pub enum InvalidMastersFlag {
    #[error(transparent)]
    Syntax(#[from] InvalidMasters),
    /// clap does not print sources, so the message includes them.
    #[error("{}", with_causes(.0))]
    File(FileError),
}

/// Parses `m1:5050,m2:5050,m3:5050`, `zk://z1:2181/mesos`, or a `file://` URL of a file that contains either.
/// The file must exist and be valid.
pub fn masters(text: &str) -> Result<Masters, InvalidMastersFlag> {
    let masters: Masters = text.parse()?;
    masters.read().map_err(InvalidMastersFlag::File)?;
    Ok(masters)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn masters_are_a_list_or_a_file_with_a_list() {
        assert_eq!(masters("m1,m2:99").unwrap().to_string(), "m1:5050,m2:99");
        assert!(masters(":5050").is_err());
        assert_eq!(masters("zk://z1:2181/mesos").unwrap().to_string(), "zk://z1:2181/mesos");
        let directory = tempfile::tempdir().unwrap();
        let file = format!("file://{}/masters", directory.path().display());
        let error = masters(&file).unwrap_err().to_string();
        assert!(error.contains("cannot read the masters"), "{error:?}");
        std::fs::write(directory.path().join("masters"), "m1\nm2\n").unwrap();
        assert_eq!(masters(&file).unwrap().to_string(), file);
    }
}
