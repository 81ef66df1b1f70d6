//! The clusters that `mesos login` and `mesos contexts` have named, in `~/.config/mesos/config.toml`. If that file is missing, the
//! Apache Mesos CLI's `~/.mesos/config.toml` is read.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use mesos_detector::{HostPort, Masters};
use serde::{Deserialize, Serialize};

/// Why the contexts cannot be read.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum ConfigError {
    #[error("neither HOME nor XDG_CONFIG_HOME is set, so the contexts file cannot be located")]
    NoHome,
    #[error("could not read `{}`", .0.display())]
    Read(PathBuf, #[source] io::Error),
    #[error("`{}` is not valid", .0.display())]
    Invalid(PathBuf, #[source] Box<toml::de::Error>),
}

/// The contents of the config file.
#[derive(Debug, Default, Serialize, Deserialize, PartialEq)]
pub struct Config {
    /// The current context.
    pub context: Option<String>,
    /// By name.
    #[serde(default)]
    pub contexts: BTreeMap<String, Cluster>,
}

/// One context: a cluster, and the credentials for it.
#[derive(Debug, Clone, Serialize, Deserialize, PartialEq)]
pub struct Cluster {
    /// The masters, as for `--master`.
    pub master: String,
    /// The principal to authenticate as.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub principal: Option<String>,
    /// A file that contains only the secret.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret_file: Option<PathBuf>,
    /// An inline secret, from the Apache Mesos CLI's config.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<String>,
    /// A file that contains a token, which identifies the principal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token_file: Option<PathBuf>,
    /// The cluster's keys directory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keys: Option<PathBuf>,
    /// The color of the context's name in prompts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub color: Option<String>,
    /// Where `mesos deploy --build` pushes images.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub registry: Option<String>,
}

impl Cluster {
    /// Creates a context without credentials.
    pub fn at(master: String) -> Cluster {
        let (principal, secret_file, secret, token_file, keys, color, registry) = Default::default();
        Cluster { master, principal, secret_file, secret, token_file, keys, color, registry }
    }

    /// Takes the settings that `self` lacks from `old`. A principal and a token are alternatives, so either replaces both.
    pub fn inherit(&mut self, old: Cluster) {
        if self.principal.is_none() && self.token_file.is_none() {
            (self.principal, self.secret_file) = (old.principal, old.secret_file);
            (self.secret, self.token_file) = (old.secret, old.token_file);
        }
        self.keys = self.keys.take().or(old.keys);
        self.color = self.color.take().or(old.color);
        self.registry = self.registry.take().or(old.registry);
    }
}

/// Returns the path of the config file.
///
/// # Errors
///
/// [`ConfigError::NoHome`].
pub fn file() -> Result<PathBuf, ConfigError> {
    let home = || std::env::var_os("HOME").map(|home| PathBuf::from(home).join(".config"));
    let dir =
        std::env::var_os("XDG_CONFIG_HOME").filter(|dir| !dir.is_empty()).map(PathBuf::from).or_else(home);
    Ok(dir.ok_or(ConfigError::NoHome)?.join("mesos/config.toml"))
}

/// The config file of the Apache Mesos CLI.
#[derive(Deserialize)]
struct ApacheConfig {
    master: ApacheMasterConfig,
}

#[derive(Deserialize)]
struct ApacheMasterConfig {
    address: String,
    principal: Option<String>,
    secret: Option<String>,
}

impl Config {
    /// Reads the Apache Mesos CLI's config as a single context, if it has a master address.
    fn from_apache_config() -> Config {
        let file = std::env::var_os("HOME").map(|home| PathBuf::from(home).join(".mesos/config.toml"));
        let text = file.and_then(|file| std::fs::read_to_string(file).ok()).unwrap_or_default();
        let Ok(ApacheConfig { master }) = toml::from_str(&text) else { return Config::default() };
        let (principal, secret) = (master.principal, master.secret);
        let cluster = Cluster { principal, secret, ..Cluster::at(master.address) };
        let name = "mesos".to_owned();
        Config { context: Some(name.clone()), contexts: [(name, cluster)].into() }
    }

    /// Reads the user's contexts. Empty if there is no config file.
    ///
    /// # Errors
    ///
    /// Fails if the file is unreadable or invalid.
    pub fn read() -> Result<Config, ConfigError> {
        let Ok(file) = file() else { return Ok(Config::default()) };
        match std::fs::read_to_string(&file) {
            Ok(text) => toml::from_str(&text).map_err(|error| ConfigError::Invalid(file, Box::new(error))),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Config::from_apache_config()),
            Err(error) => Err(ConfigError::Read(file, error)),
        }
    }
}

/// The masters that a context from `mesos login` has discovered. They are in its directory of keys.
#[derive(Serialize, Deserialize, PartialEq)]
pub struct KnownMasters {
    /// The masters that the user named. Other seeds may belong to another cluster, so they invalidate the list.
    pub seeds: String,
    /// The `HOST:PORT` of each master.
    pub members: Vec<String>,
}

impl KnownMasters {
    /// The name of the file.
    pub const FILE: &str = "masters.json";

    /// Returns `None` if `dir` has no valid list.
    pub fn read(dir: &Path) -> Option<KnownMasters> {
        serde_json::from_slice(&std::fs::read(dir.join(KnownMasters::FILE)).ok()?).ok()
    }
}

/// Returns `seeds`, followed by the other masters that are cached in `dir`. The seeds are never dropped, because they
/// may be the only addresses that this machine can reach.
pub fn known_masters(dir: &Path, seeds: &Masters) -> Masters {
    let known = KnownMasters::read(dir).filter(|known| known.seeds == seeds.to_string());
    let (Masters::Listed(listed), Some(known)) = (seeds, known) else { return seeds.clone() };
    let members = known.members.iter().filter_map(|member| member.parse::<HostPort>().ok());
    Masters::Listed(listed.iter().cloned().chain(members.filter(|member| !listed.contains(member))).collect())
}
