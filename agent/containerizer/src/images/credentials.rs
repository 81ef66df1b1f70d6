//! Registry credentials, in the format that `docker login` writes.

use std::path::PathBuf;
use std::{fmt, fs, io};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde_json::Value;

/// The value of `--docker_config`.
#[derive(Clone, PartialEq, Eq)]
pub enum DockerConfig {
    /// The JSON itself.
    Inline(String),
    /// A file, which is read on each use. The passwords of cloud registries expire within hours.
    File(PathBuf),
}

impl DockerConfig {
    /// Returns the current JSON. Blocks.
    pub(crate) fn read(&self) -> io::Result<String> {
        match self {
            DockerConfig::Inline(json) => Ok(json.clone()),
            DockerConfig::File(path) => fs::read_to_string(path),
        }
    }
}

impl fmt::Debug for DockerConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DockerConfig").finish_non_exhaustive()
    }
}

/// Returns the Basic `Authorization` value for a registry from a Docker `config.json` or a legacy
/// `.dockercfg`.
pub(crate) fn account(accounts: &str, host: &str) -> Option<String> {
    let accounts: Value = serde_json::from_str(accounts).ok()?;
    let accounts = accounts.get("auths").unwrap_or(&accounts).as_object()?.clone();
    let name = |key: &str| {
        let key = key.trim_start_matches("https://").trim_start_matches("http://");
        key.split('/').next().unwrap_or_default().to_owned()
    };
    let is_hub = |host: &str| host == "docker.io" || host.ends_with(".docker.io");
    let found = accounts.iter().find(|(key, _)| name(key) == host || is_hub(&name(key)) && is_hub(host))?.1;
    if let Some(auth) = found["auth"].as_str().filter(|it| !it.is_empty()) {
        return Some(format!("Basic {auth}"));
    }
    let pair = format!("{}:{}", found["username"].as_str()?, found["password"].as_str()?);
    Some(format!("Basic {}", BASE64.encode(pair)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_found_by_host() {
        let file = r#"{"auths": {"https://index.docker.io/v1/": {"auth": "aGk="}, "r:5000": {"username": "a", "password": "b"}}}"#;
        assert_eq!(account(file, "registry-1.docker.io").unwrap(), "Basic aGk=");
        assert_eq!(account(file, "r:5000").unwrap(), "Basic YTpi");
        assert_eq!(account(file, "quay.io"), None);
        assert_eq!(account(r#"{"q.io": {"auth": "x"}}"#, "q.io").unwrap(), "Basic x");
    }
}
