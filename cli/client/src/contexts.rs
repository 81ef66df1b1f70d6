//! Chooses among the [named clusters](mesos_driver::contexts), installs their credentials, and changes them.

use std::io::Write;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use crossterm::style::{Color, Stylize};
use mesos_auth::Account;
use mesos_client::percent_encode;
use mesos_detector::Masters;
pub(crate) use mesos_driver::contexts::{Cluster, Config, file};

use crate::error::CommandError;
use crate::output_file::OutputFile;
use crate::{discovery, flags, http, trust};

/// The file in which a packaged installation lists the masters of this host's cluster.
const MASTERS_FILE: &str = "/etc/mesos/masters";
/// The master to use if none is configured.
const DEFAULT_MASTER: &str = "127.0.0.1:5050";

/// Installs a context's credentials and TLS keys for all requests.
fn install_credentials(cluster: &Cluster) -> anyhow::Result<()> {
    if let Some(file) = &cluster.token_file {
        let token = std::fs::read_to_string(file)
            .with_context(|| format!("could not read the token in `{}`", file.display()))?;
        http::install_token(token.trim())
            .with_context(|| format!("`{}` does not contain a valid token", file.display()))?;
    }
    if let (Some(principal), Some(file)) = (&cluster.principal, &cluster.secret_file) {
        let secret = std::fs::read_to_string(file)
            .with_context(|| format!("could not read the secret in `{}`", file.display()))?;
        http::install_credentials(&Account::new(principal, secret.trim_end()));
    }
    if let (Some(principal), Some(secret)) = (&cluster.principal, &cluster.secret) {
        http::install_credentials(&Account::new(principal, secret));
    }
    if let Some(keys) = &cluster.keys {
        trust::install_credentials(Some(keys), None)?;
    }
    Ok(())
}

/// Returns the directory in which `mesos login` stores the files of a context.
pub(crate) fn login_dir(context: &str) -> anyhow::Result<PathBuf> {
    Ok(std::path::absolute(file()?.with_file_name(format!("login-{}", percent_encode(context))))?)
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

/// Atomically replaces the config file, with mode 0600. Hold the [`lock`] since reading it.
pub(crate) fn write(config: &Config) -> anyhow::Result<()> {
    let file = file()?;
    let mut out = OutputFile::create(&file, 0o600)?;
    out.write_all(toml::to_string(config)?.as_bytes())
        .with_context(|| format!("could not write `{}`", file.display()))?;
    out.commit()
}

pub(crate) fn find<'a>(config: &'a Config, name: &str) -> Result<&'a Cluster, CommandError> {
    config.contexts.get(name).ok_or_else(|| {
        let names: Vec<_> = config.contexts.keys().map(String::as_str).collect();
        let there_are = if names.is_empty() { "none yet".to_owned() } else { names.join(", ") };
        CommandError::NotFound(format!("no context `{name}`; there are {there_are} (`mesos contexts`)"))
    })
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
    install_credentials(&cluster)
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
            let cluster = find(&config, name)?;
            install_credentials(cluster)?;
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
