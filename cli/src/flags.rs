//! Flags that several commands have, and the parsers of their values.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context;
use clap::{ArgAction, Args};
use detector::{HostPort, InvalidMasters, Masters};
use serde::Serialize;

use crate::args;
use crate::logging::{self, LogFile};

/// The values of `--logging_level`.
pub(crate) const LOG_LEVELS: [&str; 3] = ["INFO", "WARNING", "ERROR"];

/// The addresses of a daemon.
#[derive(Args, Debug, Clone)]
pub(crate) struct ListenFlags {
    /// The IP address to listen on. By default, all addresses of this machine.
    #[arg(long = "ip", value_name = "IP")]
    pub(crate) ip: Option<std::net::IpAddr>,
    /// The IP address at which others reach this process, if it differs from --ip.
    #[arg(long = "advertise_ip", value_name = "IP")]
    pub(crate) advertise_ip: Option<std::net::IpAddr>,
    /// The port at which others reach this process, if it differs from --port.
    #[arg(long = "advertise_port", value_name = "PORT")]
    pub(crate) advertise_port: Option<u16>,
    /// Use TLS and accounts: the directory that `mesos keys init` has made. Every client then needs its keys, or an account.
    #[arg(long = "keys", value_name = "DIR")]
    pub(crate) keys: Option<PathBuf>,
}

#[derive(Args, Debug, Clone, Serialize)]
pub(crate) struct LogFlags {
    /// The lowest level that is logged to stderr. RUST_LOG overrides it: RUST_LOG=info,master=debug.
    #[arg(long = "logging_level", value_name = "LEVEL", default_value = "INFO", value_parser = LOG_LEVELS)]
    pub(crate) logging_level: String,
    /// Write the log to a file in this directory, too. Two files of at most 32 MB are kept. On masters and agents the file is the
    /// default of --external_log_file, so `mesos logs` and the web page show it.
    #[arg(long = "log_dir", value_name = "DIR")]
    pub(crate) log_dir: Option<PathBuf>,
    /// Log nothing to stderr.
    #[arg(long = "quiet", default_value_t = false, action = ArgAction::Set)]
    pub(crate) quiet: bool,
    /// Flags that only Apache's daemons have. `args` puts together which were given.
    #[arg(long = "ignored_flags", hide = true)]
    #[serde(skip)]
    pub(crate) ignored_flags: Option<String>,
}

impl LogFlags {
    /// Starts the log of a daemon. Returns the path of its file in `--log_dir`.
    pub(crate) fn start(&self, daemon: &str) -> anyhow::Result<Option<PathBuf>> {
        let path = self.log_dir.as_ref().map(|dir| dir.join(format!("mesos-{daemon}.log")));
        let file = path.as_deref().map(|path| {
            LogFile::create(path)
                .with_context(|| format!("cannot write `{}`; choose another --log_dir", path.display()))
        });
        logging::start_with_file(&self.logging_level, self.quiet, file.transpose()?);
        if let Some(flags) = &self.ignored_flags {
            // In one line, because the log leaves out lines that come too fast.
            tracing::warn!("these flags of Apache Mesos have no effect here: {}", args::with_reasons(flags));
        }
        Ok(path)
    }
}

/// Parses `15secs`, `90s` or `1.5mins`.
pub(crate) fn duration(text: &str) -> Result<Duration, String> {
    api::duration::parse(text).map_err(|error| error.to_string())
}

/// Parses the address of a master. The default port is 5050.
pub(crate) fn master(text: &str) -> Result<HostPort, String> {
    text.parse().map_err(|error: detector::InvalidHostPort| error.to_string())
}

/// Parses `m1:5050,m2:5050,m3:5050`, `zk://z1:2181/mesos`, or `file:///etc/mesos/masters` with one of them. The file must
/// exist and be valid.
pub(crate) fn masters(text: &str) -> Result<Masters, String> {
    let masters: Masters = text.parse().map_err(|error: InvalidMasters| error.to_string())?;
    match masters.read() {
        Ok(_) => Ok(masters),
        Err(error) => Err(match std::error::Error::source(&error) {
            Some(cause) => format!("{error}: {cause}"),
            None => error.to_string(),
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn masters_are_a_list_or_a_file_with_a_list() {
        assert_eq!(masters("m1,m2:99").map(|it| it.to_string()).as_deref(), Ok("m1:5050,m2:99"));
        assert!(masters(":5050").is_err());
        assert_eq!(
            masters("zk://z1:2181/mesos").map(|it| it.to_string()).as_deref(),
            Ok("zk://z1:2181/mesos")
        );
        let directory = tempfile::tempdir().unwrap();
        let file = format!("file://{}/masters", directory.path().display());
        assert!(masters(&file).unwrap_err().contains("cannot read the masters"));
        std::fs::write(directory.path().join("masters"), "m1\nm2\n").unwrap();
        assert_eq!(masters(&file).map(|it| it.to_string()), Ok(file));
    }
}
