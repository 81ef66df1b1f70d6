//! Flags shared by several commands, and their value parsers.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context;
use clap::{ArgAction, Args};
use libprocess::access::AccessPolicy;
use mesos_api::duration::DurationError;
use mesos_api::error::with_causes;
use mesos_detector::{FileError, HostPort, InvalidHostPort, InvalidMasters, Masters};
use serde::Serialize;

use crate::args;
use crate::logging::{self, LogFile};

/// The values of `--logging_level`.
pub(crate) const LOG_LEVELS: [&str; 3] = ["INFO", "WARNING", "ERROR"];

/// A daemon's listen and advertised addresses.
#[derive(Args, Debug, Clone, Serialize)]
pub(crate) struct ListenFlags {
    /// IP address to listen on. Defaults to all interfaces.
    #[arg(long = "ip", value_name = "IP")]
    pub(crate) ip: Option<std::net::IpAddr>,
    /// IP address to advertise to peers, if it differs from --ip. Without --ip, defaults to the address by which this
    /// machine reaches the masters.
    #[arg(long = "advertise_ip", value_name = "IP")]
    pub(crate) advertise_ip: Option<std::net::IpAddr>,
    /// Port to advertise to peers, if it differs from --port.
    #[arg(long = "advertise_port", value_name = "PORT")]
    pub(crate) advertise_port: Option<u16>,
    /// Enable TLS and authentication with this directory, created by `mesos init` or `mesos join`.
    #[arg(long = "keys", value_name = "DIR")]
    #[serde(skip)]
    pub(crate) keys: Option<PathBuf>,
}

impl ListenFlags {
    /// Fills in the default of `--advertise_ip`. Blocks on DNS.
    pub(crate) fn facing(
        mut self,
        masters: &[HostPort],
        access: &AccessPolicy,
    ) -> anyhow::Result<ListenFlags> {
        if self.advertise_ip.is_none() && self.ip.is_none_or(|ip| ip.is_unspecified()) {
            self.advertise_ip = Some(crate::advertise::default_ip(masters, access)?);
        }
        Ok(self)
    }
}

#[derive(Args, Debug, Clone, Serialize)]
pub(crate) struct LogFlags {
    /// Minimum level logged to stderr. RUST_LOG overrides it, e.g. RUST_LOG=info,master=debug.
    #[arg(long = "logging_level", value_name = "LEVEL", default_value = "INFO", value_parser = LOG_LEVELS)]
    pub(crate) logging_level: String,
    /// Also write the log to a file in this directory. Keeps two files of at most 32 MB each. On masters and
    /// agents this file is the default for --external_log_file, so `mesos logs` and the web UI can show it.
    #[arg(long = "log_dir", value_name = "DIR")]
    pub(crate) log_dir: Option<PathBuf>,
    /// Disable logging to stderr.
    #[arg(long = "quiet", default_value_t = false, action = ArgAction::Set)]
    pub(crate) quiet: bool,
    /// Apache-only flags that were given. Set by `args`.
    #[arg(long = "ignored_flags", hide = true)]
    #[serde(skip)]
    pub(crate) ignored_flags: Option<String>,
}

impl LogFlags {
    /// Initializes a daemon's logging. Returns the path of the log file in `--log_dir`.
    pub(crate) fn start(&self, daemon: &str) -> anyhow::Result<Option<PathBuf>> {
        let path = self.log_dir.as_ref().map(|dir| dir.join(format!("mesos-{daemon}.log")));
        let file = path.as_deref().map(|path| {
            LogFile::create(path)
                .with_context(|| format!("cannot write `{}`; choose another --log_dir", path.display()))
        });
        logging::start_with_file(&self.logging_level, self.quiet, file.transpose()?);
        if let Some(flags) = &self.ignored_flags {
            // Use a single line, because the log is rate-limited.
            tracing::warn!("these flags of Apache Mesos have no effect here: {}", args::with_reasons(flags));
        }
        Ok(path)
    }
}

/// Parses `15secs`, `90s` or `1.5mins`.
pub(crate) fn duration(text: &str) -> Result<Duration, DurationError> {
    mesos_api::duration::parse_abbreviated(text)
}

/// Parses the address of a master. The default port is 5050.
pub(crate) fn master(text: &str) -> Result<HostPort, InvalidHostPort> {
    text.parse()
}

/// Why the value of `--master` is invalid.
#[derive(Debug, thiserror::Error)]
pub(crate) enum InvalidMastersFlag {
    #[error(transparent)]
    Syntax(#[from] InvalidMasters),
    /// clap does not print sources, so the message includes them.
    #[error("{}", with_causes(.0))]
    File(FileError),
}

/// Parses `m1:5050,m2:5050,m3:5050`, `zk://z1:2181/mesos`, or a `file://` URL of a file that contains either.
/// The file must exist and be valid.
pub(crate) fn masters(text: &str) -> Result<Masters, InvalidMastersFlag> {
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
