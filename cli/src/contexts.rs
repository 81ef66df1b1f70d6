//! Names for clusters, in `~/.config/mesos/config.toml`. Without this file, that of Apache Mesos's own command counts:
//! `~/.mesos/config.toml`.

use std::collections::BTreeMap;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use auth::Account;
use crossterm::style::{Color, Stylize};
use detector::Masters;
use serde::{Deserialize, Serialize};

use crate::keys;
use crate::refusal::Refusal;
use crate::{flags, http};

/// Where a package of this program has the masters of the cluster to which the machine belongs.
const OF_MACHINE: &str = "/etc/mesos/masters";
/// The master that is asked if nobody says which.
const DEFAULT: &str = "127.0.0.1:5050";

#[derive(Debug, Default, Serialize, Deserialize, PartialEq)]
pub(crate) struct Config {
    /// The chosen context.
    pub(crate) context: Option<String>,
    #[serde(default)]
    pub(crate) contexts: BTreeMap<String, Cluster>,
}

#[derive(Debug, Clone, Serialize, Deserialize, PartialEq)]
pub(crate) struct Cluster {
    pub(crate) master: String,
    /// The user's name there, if the cluster wants to know.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) principal: Option<String>,
    /// A file that has only the user's secret.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) secret_file: Option<PathBuf>,
    /// The secret itself, from the file of Apache Mesos.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) secret: Option<String>,
    /// A file with a token, which names the user.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) token_file: Option<PathBuf>,
    /// The keys of the cluster, if it has some.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) keys: Option<PathBuf>,
    /// The colour of its name in questions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) color: Option<String>,
}

impl Cluster {
    /// Without an account.
    pub(crate) fn at(master: String) -> Cluster {
        let (principal, secret_file, secret, token_file, keys, color) = Default::default();
        Cluster { master, principal, secret_file, secret, token_file, keys, color }
    }

    /// Uses the user's account and keys for all requests.
    fn sign_in(&self) -> anyhow::Result<()> {
        if let Some(file) = &self.token_file {
            let token = std::fs::read_to_string(file)
                .with_context(|| format!("could not read the token in `{}`", file.display()))?;
            http::sign_in_by_token(token.trim())
                .with_context(|| format!("`{}` has no token of an account", file.display()))?;
        }
        if let (Some(principal), Some(file)) = (&self.principal, &self.secret_file) {
            let secret = std::fs::read_to_string(file)
                .with_context(|| format!("could not read the secret in `{}`", file.display()))?;
            http::sign_in(&Account::new(principal, secret.trim_end()));
        }
        if let (Some(principal), Some(secret)) = (&self.principal, &self.secret) {
            http::sign_in(&Account::new(principal, secret));
        }
        // The first account counts, so those above come before that of the keys.
        if let Some(keys) = &self.keys {
            keys::sign_in(Some(keys), None)?;
        }
        Ok(())
    }
}

fn file() -> anyhow::Result<PathBuf> {
    let home = || std::env::var_os("HOME").map(|home| PathBuf::from(home).join(".config"));
    let dir =
        std::env::var_os("XDG_CONFIG_HOME").filter(|dir| !dir.is_empty()).map(PathBuf::from).or_else(home);
    Ok(dir
        .context("neither HOME nor XDG_CONFIG_HOME is set, so there is no place for contexts")?
        .join("mesos/config.toml"))
}

/// The file of Apache Mesos's own command.
#[derive(Deserialize)]
struct OfMesos {
    master: MasterOfMesos,
}

#[derive(Deserialize)]
struct MasterOfMesos {
    address: String,
    principal: Option<String>,
    secret: Option<String>,
}

impl Config {
    /// One context, if the file names a master by its address.
    fn of_mesos() -> Config {
        let file = std::env::var_os("HOME").map(|home| PathBuf::from(home).join(".mesos/config.toml"));
        let text = file.and_then(|file| std::fs::read_to_string(file).ok()).unwrap_or_default();
        let Ok(OfMesos { master }) = toml::from_str(&text) else { return Config::default() };
        let (principal, secret) = (master.principal, master.secret);
        let cluster = Cluster { principal, secret, ..Cluster::at(master.address) };
        let name = "mesos".to_owned();
        Config { context: Some(name.clone()), contexts: [(name, cluster)].into() }
    }

    /// The contexts of this user; none without a file.
    pub(crate) fn read() -> anyhow::Result<Config> {
        let Ok(file) = file() else { return Ok(Config::default()) };
        match std::fs::read_to_string(&file) {
            Ok(text) => toml::from_str(&text).with_context(|| format!("`{}` is not valid", file.display())),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(Config::of_mesos()),
            Err(error) => Err(error).with_context(|| format!("could not read `{}`", file.display())),
        }
    }

    /// Replaces the file as a whole. Only this user may read it.
    pub(crate) fn write(&self) -> anyhow::Result<()> {
        let file = file()?;
        let new = file.with_extension("new");
        let written = (|| -> anyhow::Result<()> {
            std::fs::create_dir_all(file.parent().context("the file has no directory")?)?;
            let mut options = std::fs::OpenOptions::new();
            let mut out = options.create(true).write(true).truncate(true).mode(0o600).open(&new)?;
            out.write_all(toml::to_string(self)?.as_bytes())?;
            out.sync_all()?;
            Ok(std::fs::rename(&new, &file)?)
        })();
        written.with_context(|| format!("could not write `{}`", file.display()))
    }

    pub(crate) fn find(&self, name: &str) -> Result<&Cluster, Refusal> {
        self.contexts.get(name).ok_or_else(|| {
            let names: Vec<_> = self.contexts.keys().map(String::as_str).collect();
            let there_are = if names.is_empty() { "none yet".to_owned() } else { names.join(", ") };
            Refusal::NotFound(format!("no context `{name}`; there are {there_are} (`mesos contexts`)"))
        })
    }
}

/// A colour that names can have.
pub(crate) fn color(text: &str) -> Result<String, String> {
    let known = ["red", "yellow", "green", "blue", "magenta", "cyan"];
    match known.contains(&text) {
        true => Ok(text.to_owned()),
        false => Err(format!("expected one of {}", known.join(", "))),
    }
}

/// The name of a context, or of the chosen one, for a question. Empty without one.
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

/// The masters of a context, of the chosen one, or of this machine.
pub(crate) fn masters(name: Option<&str>) -> anyhow::Result<Masters> {
    let config = Config::read()?;
    let master = match name.or(config.context.as_deref()) {
        Some(name) => {
            let cluster = config.find(name)?;
            cluster.sign_in()?;
            &cluster.master
        }
        None if Path::new(OF_MACHINE).exists() => &format!("file://{OF_MACHINE}"),
        None => DEFAULT,
    };
    flags::masters(master).map_err(anyhow::Error::msg)
}
