//! Named clusters, stored in `~/.config/mesos/config.toml`. If that file is missing, falls back to the Apache
//! Mesos CLI's `~/.mesos/config.toml`.

use std::collections::BTreeMap;
use std::io::Write;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use crossterm::style::{Color, Stylize};
use mesos_auth::Account;
use mesos_client::percent_encode;
use mesos_detector::Masters;
use serde::{Deserialize, Serialize};

use crate::error::CommandError;
use crate::output_file::OutputFile;
use crate::{discovery, flags, http, trust};

/// The file in which a packaged installation lists the masters of this host's cluster.
const MASTERS_FILE: &str = "/etc/mesos/masters";
/// The master to use if none is configured.
const DEFAULT_MASTER: &str = "127.0.0.1:5050";

#[derive(Debug, Default, Serialize, Deserialize, PartialEq)]
pub(crate) struct Config {
    /// The current context.
    pub(crate) context: Option<String>,
    #[serde(default)]
    pub(crate) contexts: BTreeMap<String, Cluster>,
}

#[derive(Debug, Clone, Serialize, Deserialize, PartialEq)]
pub(crate) struct Cluster {
    pub(crate) master: String,
    /// The principal to authenticate as.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) principal: Option<String>,
    /// A file that contains only the secret.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) secret_file: Option<PathBuf>,
    /// An inline secret, from the Apache Mesos CLI's config.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) secret: Option<String>,
    /// A file that contains a token, which identifies the principal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) token_file: Option<PathBuf>,
    /// The cluster's keys directory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) keys: Option<PathBuf>,
    /// The color of the context's name in prompts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) color: Option<String>,
    /// Where `mesos deploy --build` pushes images.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) registry: Option<String>,
}

impl Cluster {
    /// Creates a context without credentials.
    pub(crate) fn at(master: String) -> Cluster {
        let (principal, secret_file, secret, token_file, keys, color, registry) = Default::default();
        Cluster { master, principal, secret_file, secret, token_file, keys, color, registry }
    }

    /// Takes the settings that `self` lacks from `old`. A principal and a token are alternatives, so either replaces both.
    pub(crate) fn inherit(&mut self, old: Cluster) {
        if self.principal.is_none() && self.token_file.is_none() {
            (self.principal, self.secret_file) = (old.principal, old.secret_file);
            (self.secret, self.token_file) = (old.secret, old.token_file);
        }
        self.keys = self.keys.take().or(old.keys);
        self.color = self.color.take().or(old.color);
        self.registry = self.registry.take().or(old.registry);
    }

    /// Installs the context's credentials and TLS keys for all requests.
    fn install_credentials(&self) -> anyhow::Result<()> {
        if let Some(file) = &self.token_file {
            let token = std::fs::read_to_string(file)
                .with_context(|| format!("could not read the token in `{}`", file.display()))?;
            http::install_token(token.trim())
                .with_context(|| format!("`{}` does not contain a valid token", file.display()))?;
        }
        if let (Some(principal), Some(file)) = (&self.principal, &self.secret_file) {
            let secret = std::fs::read_to_string(file)
                .with_context(|| format!("could not read the secret in `{}`", file.display()))?;
            http::install_credentials(&Account::new(principal, secret.trim_end()));
        }
        if let (Some(principal), Some(secret)) = (&self.principal, &self.secret) {
            http::install_credentials(&Account::new(principal, secret));
        }
        if let Some(keys) = &self.keys {
            trust::install_credentials(Some(keys), None)?;
        }
        Ok(())
    }
}

/// Returns the path of the config file.
pub(crate) fn file() -> anyhow::Result<PathBuf> {
    let home = || std::env::var_os("HOME").map(|home| PathBuf::from(home).join(".config"));
    let dir =
        std::env::var_os("XDG_CONFIG_HOME").filter(|dir| !dir.is_empty()).map(PathBuf::from).or_else(home);
    Ok(dir
        .context("neither HOME nor XDG_CONFIG_HOME is set, so the contexts file cannot be located")?
        .join("mesos/config.toml"))
}

/// Returns the directory in which `mesos login` stores the files of a context.
pub(crate) fn login_dir(context: &str) -> anyhow::Result<PathBuf> {
    Ok(std::path::absolute(file()?.with_file_name(format!("login-{}", percent_encode(context))))?)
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
    pub(crate) fn read() -> anyhow::Result<Config> {
        let Ok(file) = file() else { return Ok(Config::default()) };
        match std::fs::read_to_string(&file) {
            Ok(text) => toml::from_str(&text).with_context(|| format!("`{}` is not valid", file.display())),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(Config::from_apache_config()),
            Err(error) => Err(error).with_context(|| format!("could not read `{}`", file.display())),
        }
    }

    /// Locks the config directory until the result is dropped, so that concurrent changes do not overwrite each other. See
    /// flock(2).
    pub(crate) fn lock() -> anyhow::Result<std::fs::File> {
        let file = file()?;
        let directory = file.parent().context("the config file has no directory")?;
        let locked = std::fs::create_dir_all(directory).and_then(|()| {
            let directory = std::fs::File::open(directory)?;
            directory.lock()?;
            Ok(directory)
        });
        locked.with_context(|| format!("could not lock `{}`", directory.display()))
    }

    /// Atomically replaces the config file, with mode 0600. Hold the [`lock`](Self::lock) since reading it.
    pub(crate) fn write(&self) -> anyhow::Result<()> {
        let file = file()?;
        let mut out = OutputFile::create(&file, 0o600)?;
        out.write_all(toml::to_string(self)?.as_bytes())
            .with_context(|| format!("could not write `{}`", file.display()))?;
        out.commit()
    }

    pub(crate) fn find(&self, name: &str) -> Result<&Cluster, CommandError> {
        self.contexts.get(name).ok_or_else(|| {
            let names: Vec<_> = self.contexts.keys().map(String::as_str).collect();
            let there_are = if names.is_empty() { "none yet".to_owned() } else { names.join(", ") };
            CommandError::NotFound(format!("no context `{name}`; there are {there_are} (`mesos contexts`)"))
        })
    }
}

const COLORS: [&str; 6] = ["red", "yellow", "green", "blue", "magenta", "cyan"];

#[derive(Debug, thiserror::Error)]
#[error("expected one of {}", COLORS.join(", "))]
pub(crate) struct UnknownColor;

/// Validates a color name.
pub(crate) fn color(text: &str) -> Result<String, UnknownColor> {
    COLORS.contains(&text).then(|| text.to_owned()).ok_or(UnknownColor)
}

#[derive(Debug, thiserror::Error)]
#[error("expected a name such as `prod`, without spaces or control characters")]
pub(crate) struct InvalidName;

/// Validates the name of a new context.
pub(crate) fn context_name(text: &str) -> Result<String, InvalidName> {
    let is_valid = !text.is_empty() && !text.contains(|c: char| c.is_whitespace() || c.is_control());
    is_valid.then(|| text.to_owned()).ok_or(InvalidName)
}

/// A text is not the start of an image's name.
#[derive(Debug, thiserror::Error)]
#[error("expected a host with a dot or a port, and an optional path, such as registry.example.com/eng")]
pub(crate) struct InvalidRegistry;

/// Parses a registry. Without a dot or a port, a builder would take the host for an account on Docker Hub, and push there.
pub(crate) fn registry(text: &str) -> Result<String, InvalidRegistry> {
    let parts: Vec<_> = text.trim_end_matches('/').split('/').collect();
    let is_part = |it: &&str| {
        it.starts_with(|c: char| c.is_ascii_alphanumeric())
            && it.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || ".:_-".contains(c))
    };
    (parts[0].contains(['.', ':']) && parts.iter().all(is_part))
        .then(|| parts.join("/"))
        .ok_or(InvalidRegistry)
}

/// Formats the named or current context as a prompt prefix. Empty if there is none.
pub(crate) fn label(name: Option<&str>) -> String {
    let Ok(config) = Config::read() else { return String::new() };
    let Some(name) = name.or(config.context.as_deref()) else { return String::new() };
    let color = config.contexts.get(name).and_then(|cluster| cluster.color.as_deref());
    match color.and_then(|color| Color::try_from(color).ok()) {
        Some(color) if std::env::var_os("NO_COLOR").is_none_or(|it| it.is_empty()) => {
            format!("{} ", format!(" {name} ").with(Color::White).on(color))
        }
        _ => format!("{name}: "),
    }
}

/// Returns the keys of this machine's master, if the user is root and has given no other keys or credential.
fn own_master_keys() -> Option<PathBuf> {
    let keys = PathBuf::from(trust::SYSTEM_MASTER_KEYS);
    let is_anonymous = http::tls().is_none() && http::principal().is_none();
    (is_anonymous && nix::unistd::geteuid().is_root() && keys.join("joined").exists()).then_some(keys)
}

/// Installs the credentials that a command without `--master` would use, if `masters` belong to the same cluster.
///
/// Only the CA of a cluster from `mesos init` proves that. The CA of another context may also have signed other servers.
pub(crate) fn reuse_login(masters: &Masters) -> anyhow::Result<()> {
    // `--master` must work although the contexts cannot be read.
    let Some(config) = Config::read().ok().filter(|_| http::tls().is_none_or(|it| it.identity.is_none()))
    else {
        return Ok(());
    };
    let cluster = match &config.context {
        Some(name) => config.contexts.get(name).filter(|it| it.keys == login_dir(name).ok()).cloned(),
        None => Some(Cluster { keys: own_master_keys(), ..Cluster::at(String::new()) }),
    };
    let is_same = |it: &Cluster| {
        it.keys.as_ref().is_some_and(|dir| trusts_only_ca_of(dir) && discovery::is_of_cluster(dir, masters))
    };
    let Some(cluster) = cluster.filter(is_same) else { return Ok(()) };
    cluster.keys.iter().for_each(|dir| discovery::follow_rotation(dir, masters));
    cluster.install_credentials()
}

/// Returns false if the `LIBPROCESS_SSL_…` variables would let a server of another CA than that in `dir` see a token.
fn trusts_only_ca_of(dir: &Path) -> bool {
    http::tls().is_none_or(|tls| {
        let ca = tls.ca.as_ref().and_then(|path| std::fs::read(path).ok());
        tls.verify
            && !tls.support_downgrade
            && ca.is_some()
            && ca == std::fs::read(dir.join("authority.crt")).ok()
    })
}

/// Returns the masters of the named context, the current context, the enclosing job, or this host, in that order.
pub(crate) fn masters(name: Option<&str>) -> anyhow::Result<Masters> {
    let config = Config::read();
    // A job inherits `HOME`, but may run as a user who cannot read it.
    let has_context = name.is_some() || config.as_ref().is_ok_and(|it| it.context.is_some());
    if !has_context && let Some(masters) = crate::queue::enter_job_cluster()? {
        return Ok(masters);
    }
    let config = config?;
    let master = match name.or(config.context.as_deref()) {
        Some(name) => {
            let cluster = config.find(name)?;
            cluster.install_credentials()?;
            if let Some(dir) = login_dir(name).ok().filter(|dir| cluster.keys.as_ref() == Some(dir)) {
                let seeds = flags::masters(&cluster.master)?;
                discovery::refresh(&dir, &seeds, http::client());
                return Ok(discovery::known_masters(&dir, &seeds));
            }
            if let Some(dir) = &cluster.keys {
                discovery::follow_rotation(dir, &flags::masters(&cluster.master)?);
            }
            &cluster.master
        }
        None if Path::new(MASTERS_FILE).exists() => {
            if let Some(dir) = own_master_keys() {
                trust::install_credentials(Some(&dir), None)?;
            }
            &format!("file://{MASTERS_FILE}")
        }
        None => DEFAULT_MASTER,
    };
    Ok(flags::masters(master)?)
}
