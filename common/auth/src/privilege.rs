//! The privileges that a cluster admin can grant to a team.

use std::fmt;
use std::path::{Component, Path, PathBuf};
use std::str::FromStr;
use std::time::Duration;

use libprocess::quoted;
use mesos_api::duration;
use mesos_api::v1::capability_info::Capability;
use mesos_api::v1::r_limit_info::r_limit;

/// The rlimits with which a process can take CPU time or memory from other containers. See getrlimit(2).
pub(super) const GUARDED_RLIMITS: [(&str, r_limit::Type); 3] = [
    ("memlock", r_limit::Type::RlmtMemlock),
    ("nice", r_limit::Type::RlmtNice),
    ("rtprio", r_limit::Type::RlmtRtprio),
];

/// The longest grace period that needs no privilege.
pub(super) const PLAIN_GRACE_PERIOD: Duration = Duration::from_secs(120);

/// Access to an agent's machine beyond a plain container. A path includes everything below it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Privilege {
    /// `host-path=/data`: mount this path as a volume.
    HostPath(PathBuf),
    /// `file-uri=/opt/releases`: fetch this local path.
    FileUri(PathBuf),
    /// `uri-scheme=hdfs`: fetch with the agent's Hadoop client.
    UriScheme(String),
    /// `capability=NET_ADMIN`. See capabilities(7).
    Capability(Capability),
    /// `device=/dev/fuse`: mount this device.
    Device(PathBuf),
    /// `host-namespace=pid`
    HostPid,
    /// `host-namespace=ipc`
    HostIpc,
    /// `seccomp=PROFILE` or `seccomp=unconfined`: replace the agent's default profile.
    Seccomp(String),
    /// `rlimit=memlock`, `rlimit=nice` or `rlimit=rtprio`
    Rlimit(&'static str),
    /// `grace-period=10mins`: keep running for up to this long after a kill, and so after a drain or a revocation.
    GracePeriod(Duration),
    /// `docker`: use the Docker engine, which runs a container as its image's user, usually root.
    Docker,
    /// `docker-option=privileged`: pass this option of `docker run`, with any value.
    DockerOption(String),
    /// `standalone`: launch containers through an agent's API, outside roles and quotas.
    Standalone,
}

impl Privilege {
    /// Returns true if a holder of this privilege can become root on an agent's machine.
    pub fn amounts_to_root(&self) -> bool {
        matches!(self, Self::Docker | Self::DockerOption(_))
    }

    /// Returns true if a grant of this privilege includes `wanted`.
    pub fn covers(&self, wanted: &Privilege) -> bool {
        match (self, wanted) {
            (Self::HostPath(granted), Self::HostPath(wanted))
            | (Self::FileUri(granted), Self::FileUri(wanted))
            | (Self::Device(granted), Self::Device(wanted)) => wanted.starts_with(granted),
            (Self::GracePeriod(granted), Self::GracePeriod(wanted)) => wanted <= granted,
            _ => self == wanted,
        }
    }
}

/// Normalizes an absolute path. Returns `None` for a relative path or one with `..`, which could lead anywhere.
pub(super) fn absolute(path: &str) -> Option<PathBuf> {
    let path = Path::new(path);
    let is_plain = path.is_absolute() && path.components().all(|part| part != Component::ParentDir);
    is_plain.then(|| path.components().collect())
}

/// A text does not name a [`Privilege`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "`{}` is not a privilege; use host-path=/PATH, file-uri=/PATH, uri-scheme=SCHEME, capability=NAME, \
     device=/dev/NAME, host-namespace=pid|ipc, seccomp=PROFILE|unconfined, rlimit=memlock|nice|rtprio, \
     grace-period=DURATION, docker, docker-option=NAME or standalone",
    quoted(.0)
)]
pub struct InvalidPrivilege(String);

impl FromStr for Privilege {
    type Err = InvalidPrivilege;

    fn from_str(text: &str) -> Result<Privilege, InvalidPrivilege> {
        let word = |word: &str| {
            let is_word = word.starts_with(|c: char| c.is_ascii_alphanumeric())
                && word.chars().all(|c| c.is_ascii_alphanumeric() || "+-._".contains(c));
            is_word.then(|| word.to_owned())
        };
        let parsed = match text.split_once('=') {
            None if text == "standalone" => Some(Self::Standalone),
            None if text == "docker" => Some(Self::Docker),
            Some(("host-path", path)) => {
                absolute(path).filter(|it| !it.starts_with("/dev")).map(Self::HostPath)
            }
            Some(("device", path)) => absolute(path).filter(|it| it.starts_with("/dev")).map(Self::Device),
            Some(("file-uri", path)) => absolute(path).map(Self::FileUri),
            Some(("uri-scheme", scheme)) => word(scheme).map(Self::UriScheme),
            Some(("capability", name)) => capability(name).map(Self::Capability),
            Some(("host-namespace", "pid")) => Some(Self::HostPid),
            Some(("host-namespace", "ipc")) => Some(Self::HostIpc),
            Some(("seccomp", profile)) => word(profile).map(Self::Seccomp),
            Some(("rlimit", name)) => {
                GUARDED_RLIMITS.iter().find(|it| it.0 == name).map(|it| Self::Rlimit(it.0))
            }
            Some(("grace-period", text)) => duration::parse(text).ok().map(Self::GracePeriod),
            Some(("docker-option", name)) => word(name).map(Self::DockerOption),
            _ => None,
        };
        parsed.ok_or_else(|| InvalidPrivilege(text.to_owned()))
    }
}

/// Parses a capability as Docker does: in any case, and with or without `CAP_`.
pub(super) fn capability(name: &str) -> Option<Capability> {
    let name = name.to_ascii_uppercase();
    Capability::from_str_name(name.strip_prefix("CAP_").unwrap_or(&name))
        .filter(|it| *it != Capability::Unknown)
}

impl fmt::Display for Privilege {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::HostPath(path) => write!(f, "host-path={}", path.display()),
            Self::FileUri(path) => write!(f, "file-uri={}", path.display()),
            Self::UriScheme(scheme) => write!(f, "uri-scheme={scheme}"),
            Self::Capability(capability) => write!(f, "capability={}", capability.as_str_name()),
            Self::Device(path) => write!(f, "device={}", path.display()),
            Self::HostPid => f.write_str("host-namespace=pid"),
            Self::HostIpc => f.write_str("host-namespace=ipc"),
            Self::Seccomp(profile) => write!(f, "seccomp={profile}"),
            Self::Rlimit(name) => write!(f, "rlimit={name}"),
            Self::GracePeriod(period) => write!(f, "grace-period={}", duration::format(*period)),
            Self::Standalone => f.write_str("standalone"),
            Self::Docker => f.write_str("docker"),
            Self::DockerOption(name) => write!(f, "docker-option={name}"),
        }
    }
}
