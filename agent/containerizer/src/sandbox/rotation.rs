//! Size limits of a container's `stdout` and `stderr`. The supervisor rotates a full file to `stdout.1`.

use mesos_api::byte_size;
pub use mesos_supervisor::Limit;

use crate::host::environment::variables;
use crate::plan::ContainerConfig;

/// The prefix of the variables with which a task sets its own limits, as with Mesos's
/// `LogrotateContainerLogger`.
const PREFIX: &str = "CONTAINER_LOGGER_";
/// The minimum size. A file smaller than a page would rotate constantly.
const BYTES_MIN: u64 = 4096;
const KEPT_MAX: u32 = 1000;

/// The limits of `stdout` and `stderr`.
pub type Limits = [Limit; 2];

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
    let limit = |of: Limit, stream: &str| {
        let (max, options) =
            (format!("{PREFIX}MAX_{stream}_SIZE"), format!("{PREFIX}LOGROTATE_{stream}_OPTIONS"));
        let bytes = given(&max).map(size).transpose().map_err(|error| (max.clone(), error))?;
        let kept =
            given(&options).map(parse_rotate_count).transpose().map_err(|error| (options.clone(), error))?;
        Ok(Limit { bytes: bytes.unwrap_or(of.bytes), kept: kept.unwrap_or(of.kept) })
    };
    Ok([limit(agent[0], "STDOUT")?, limit(agent[1], "STDERR")?])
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
