//! The flags that all daemons have.

use std::path::PathBuf;

use anyhow::Context;
use clap::{ArgAction, Args};
use libprocess::access::AccessPolicy;
pub(crate) use mesos_cli::flags::{LOG_LEVELS, duration, master};
use mesos_detector::HostPort;
use serde::Serialize;

use crate::args;
use crate::logging::{self, LogFile};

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
