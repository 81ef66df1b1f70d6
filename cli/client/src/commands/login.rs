//! `mesos login` and `mesos logout`: obtain a token, keep it in a context, and revoke it.

use std::io::{IsTerminal, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context as _, bail};
use clap::Args;
use mesos_auth::AccountToken;
use mesos_auth::authority::fingerprint;
use mesos_auth::directory::accounts::{AccountRow, IssuedToken, NewAccount, NewToken, SignIn};
use mesos_client::{Error, HttpClient};
use mesos_detector::Masters;

use crate::client::{Client, classify};
use crate::contexts::{self, Cluster, Config, context_name, login_dir};
use crate::error::CommandError;
use crate::output::outln;
use crate::output_file::{self, OutputFile};
use crate::{change, discovery, flags, http, prompt, trust};

/// The lifetime of the token that `mesos init` stores. On a master's machine, `mesos login` gets another one.
const ADMIN_TOKEN_SECS: u64 = 365 * 86_400;

#[derive(Args, Debug, Clone)]
#[command(after_help = "Examples:
  mesos login m1:5050 --account alice --fingerprint 9f2c…    as printed by `mesos admin accounts add`
  mesos login                                                sign in again
  mesos login m1:5050 --ca authority.crt --token-file ci.token

The context stores a token that is valid for 30 days, and never the password.
Root on a master's machine signs in as admin without a password.")]
pub(crate) struct LoginFlags {
    /// Master addresses. Defaults to the masters of the context, then to /etc/mesos/masters.
    #[arg(value_name = "HOST:PORT,…", value_parser = flags::masters)]
    masters: Option<Masters>,
    /// Account to sign in as. Defaults to the account of the context, then to your Unix user name.
    #[arg(long = "account", alias = "principal", value_name = "NAME")]
    account: Option<String>,
    /// File that contains the password, or - for stdin. By default, asks for the password.
    #[arg(long = "password-file", value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// File that contains a token from `mesos admin accounts token`, instead of an account and password.
    #[arg(long = "token-file", value_name = "FILE", conflicts_with_all = ["account", "password_file"])]
    token_file: Option<PathBuf>,
    /// SHA-256 fingerprint of the cluster's CA certificate. Needed only for the first login.
    #[arg(long = "fingerprint", value_name = "HEX")]
    fingerprint: Option<String>,
    /// The cluster's CA certificate, instead of its fingerprint.
    #[arg(long = "ca", value_name = "FILE", conflicts_with = "fingerprint")]
    ca: Option<PathBuf>,
    /// Context to create or update. By default, it is named after the account.
    #[arg(long = "context", value_name = "NAME", value_parser = context_name)]
    context: Option<String>,
}

#[derive(Args, Debug, Clone)]
#[command(after_help = "Examples:
  mesos logout
  mesos logout --context prod")]
pub(crate) struct LogoutFlags {
    /// Context to sign out of. Defaults to the current context.
    #[arg(long = "context", value_name = "NAME")]
    context: Option<String>,
}

pub(crate) fn login(flags: LoginFlags) -> anyhow::Result<ExitCode> {
    let config = Config::read()?;
    let selected =
        [&flags.context, &config.context].into_iter().flatten().find_map(|name| config.contexts.get(name));
    let masters = match (&flags.masters, selected) {
        (Some(masters), _) => masters.clone(),
        (None, Some(cluster)) => flags::masters(&cluster.master)?,
        (None, None) => contexts::masters(None)?,
    };
    let has_masters = |cluster: &&Cluster| {
        cluster.master.parse::<Masters>().is_ok_and(|it| it.to_string() == masters.to_string())
    };
    let known = selected.into_iter().chain(config.contexts.values()).find(has_masters);
    if let Some(keys) = own_master_keys(&flags, &masters, known) {
        let token = admin_token(&trust::client_of_masters(trust::node_tls(keys))?, &masters)?;
        let (context, account) =
            store(flags.context, &masters, &std::fs::read_to_string(keys.join("authority.crt"))?, &token)?;
        outln!(
            "signed in as {account}, with the keys of this machine's master; the current context is {context}"
        );
        return Ok(ExitCode::SUCCESS);
    }
    let all = known
        .and_then(|it| it.keys.as_ref())
        .map_or_else(|| masters.clone(), |dir| discovery::known_masters(dir, &masters));
    let ca_pem = trusted_ca(&flags, &all, known)?;
    let mut ca_file = tempfile::NamedTempFile::new()?;
    ca_file.write_all(ca_pem.as_bytes())?;
    let http = HttpClient::new().with_tls(&trust::anonymous_tls(ca_file.path()))?;
    drop(ca_file);
    let token = match &flags.token_file {
        Some(file) => checked_token(file, &all, http.clone())?,
        None => {
            let principal =
                flags.account.or_else(|| known?.principal.clone()).unwrap_or_else(mesos_driver::user);
            let secret = prompt::password(
                &format!("Password of {principal}"),
                "--password-file",
                flags.password_file.as_deref(),
            )?;
            let body =
                serde_json::to_string(&SignIn { principal, secret, bearer: true, ..SignIn::default() })?;
            let response =
                mesos_client::Client::new(&all, http.clone()).and_then(|client| client.sign_in(&body));
            let issued: IssuedToken = serde_json::from_str(&response.map_err(classify)?)
                .context("the master issued no token; for an account in its --credentials file, use `mesos contexts add`")?;
            issued.token
        }
    };
    let (context, account) = store(flags.context, &masters, &ca_pem, &token)?;
    discovery::refresh(&login_dir(&context)?, &masters, http);
    outln!("signed in as {account}; the current context is {context}");
    Ok(ExitCode::SUCCESS)
}

/// Returns the keys of this machine's master, if the user can read them, and wants to be the admin of its cluster.
fn own_master_keys(flags: &LoginFlags, masters: &Masters, known: Option<&Cluster>) -> Option<&'static Path> {
    let account = flags.account.as_ref().or(known.and_then(|it| it.principal.as_ref()));
    let has_credential = flags.token_file.is_some() || flags.password_file.is_some();
    let is_own_cluster =
        flags.masters.is_none() && *masters == Masters::File(trust::SYSTEM_MASTERS_FILE.into());
    let keys = Path::new(trust::SYSTEM_MASTER_KEYS);
    let is_admin = account.is_none_or(|it| it == "admin");
    if has_credential || !is_own_cluster || !is_admin {
        return None;
    }
    keys.join("node.crt").exists().then_some(keys)
}

/// Returns the CA certificate in PEM format. No credential is sent before the user has vouched for it.
fn trusted_ca(flags: &LoginFlags, masters: &Masters, known: Option<&Cluster>) -> anyhow::Result<String> {
    if let Some(file) = &flags.ca {
        return std::fs::read_to_string(file).with_context(|| format!("could not read `{}`", file.display()));
    }
    if let (None, Some(pinned)) = (&flags.fingerprint, known.and_then(ca_of)) {
        return Ok(pinned);
    }
    let pem = trust::fetch_authority(Client::of(masters)?.masters(), flags.fingerprint.as_deref())?;
    if flags.fingerprint.is_none() {
        let question = format!(
            "the CA of {masters} has the fingerprint {}. Compare it with the one from your admin (`mesos admin accounts fingerprint`)",
            fingerprint(&pem)?
        );
        if !std::io::stdin().is_terminal() {
            bail!(CommandError::Usage(format!("{question}, then pass it as --fingerprint")));
        }
        change::confirm("", &question)?;
    }
    Ok(pem)
}

fn ca_of(cluster: &Cluster) -> Option<String> {
    std::fs::read_to_string(cluster.keys.as_ref()?.join("authority.crt")).ok()
}

/// Reads a token, and checks that the cluster accepts it.
fn checked_token(file: &Path, masters: &Masters, http: HttpClient) -> anyhow::Result<String> {
    let token = prompt::secret_file(file)?.trim().to_owned();
    if AccountToken::parse(&token).is_none() {
        bail!(CommandError::Usage(format!(
            "`{}` does not contain a token from `mesos admin accounts token`",
            file.display()
        )));
    }
    Client::with_http(masters, http.with_authorization(format!("Bearer {token}")))?.get("/tokens")?;
    Ok(token)
}

/// Stores a token and the CA in a context, and makes it current. Returns the names of the context and of the account.
///
/// Without `name`, only a context of the same account and cluster is replaced, so that no other credential is lost.
fn store(
    name: Option<String>,
    masters: &Masters,
    ca_pem: &str,
    token: &str,
) -> anyhow::Result<(String, String)> {
    let account = AccountToken::parse(token).context("the master sent a malformed token")?.account.to_owned();
    let ca = fingerprint(ca_pem)?;
    let _lock = contexts::lock()?;
    let mut config = Config::read()?;
    let is_same = |name: &&String| {
        let cluster = config.contexts.get(*name).filter(|it| it.principal.as_ref() == Some(&account));
        cluster.and_then(ca_of).is_some_and(|pem| fingerprint(&pem).is_ok_and(|it| it == ca))
    };
    let name =
        match name.or_else(|| config.context.iter().chain(config.contexts.keys()).find(is_same).cloned()) {
            Some(name) => name,
            None if config.contexts.contains_key(&account) => format!("{account}@{ca:.8}"),
            None => account.clone(),
        };
    let dir = login_dir(&name)?;
    std::fs::create_dir_all(&dir).with_context(|| format!("could not create `{}`", dir.display()))?;
    output_file::write(&dir.join("authority.crt"), ca_pem)?;
    let mut token_file = OutputFile::create(&dir.join("token"), 0o600)?;
    writeln!(token_file, "{token}")?;
    token_file.commit()?;
    let (color, registry) =
        config.contexts.remove(&name).map(|old| (old.color, old.registry)).unwrap_or_default();
    let cluster = Cluster {
        principal: Some(account.clone()),
        token_file: Some(dir.join("token")),
        keys: Some(dir),
        color,
        registry,
        ..Cluster::at(masters.to_string())
    };
    config.contexts.insert(name.clone(), cluster);
    config.context = Some(name.clone());
    contexts::write(&config)?;
    Ok((name, account))
}

/// Deletes the token that `mesos login` stored for a context, if there is one. Does not revoke it.
pub(crate) fn delete_token(context: &str) -> anyhow::Result<()> {
    let file = login_dir(context)?.join("token");
    if file.exists() {
        std::fs::remove_file(&file).with_context(|| format!("could not delete `{}`", file.display()))?;
    }
    Ok(())
}

/// Creates the account `admin` unless it exists, and signs this user in to it. `http` presents a master's certificate.
pub fn bootstrap_admin(http: &HttpClient, masters: &Masters, ca_pem: &str) -> anyhow::Result<()> {
    store(None, masters, ca_pem, &admin_token(http, masters)?).map(drop)
}

/// Like [`bootstrap_admin`], but returns a token instead of signing in.
pub fn admin_token(http: &HttpClient, masters: &Masters) -> anyhow::Result<String> {
    let client = Client::with_http(masters, http.clone())?;
    if !client.get_json::<Vec<AccountRow>>("/accounts")?.iter().any(|account| account.name == "admin") {
        client.request(
            "POST",
            "/accounts/admin",
            &NewAccount { admin: true, reuse_name: true, ..NewAccount::default() },
        )?;
    }
    let issued =
        client.request("POST", "/accounts/admin/tokens", &NewToken { lifetime_secs: ADMIN_TOKEN_SECS })?;
    Ok(client.parse::<IssuedToken>(&issued)?.token)
}

pub(crate) fn logout(flags: LogoutFlags) -> anyhow::Result<ExitCode> {
    let _lock = contexts::lock()?;
    let mut config = Config::read()?;
    let not_signed_in =
        || CommandError::NotFound("you are not signed in; see `mesos contexts` and `mesos login`".to_owned());
    let name = flags.context.or(config.context.clone()).ok_or_else(not_signed_in)?;
    let mut cluster = contexts::find(&config, &name)?.clone();
    let text = prompt::secret_file(&cluster.token_file.take().ok_or_else(not_signed_in)?)?;
    let token = AccountToken::parse(text.trim()).ok_or_else(not_signed_in)?;
    let masters = contexts::masters(Some(&name))?;
    let revoked = mesos_client::Client::new(&masters, http::client())
        .and_then(|client| client.send_to_leader("DELETE", "/login", "")?.into_ok_body());
    match revoked {
        // A token that the cluster rejects needs no revocation.
        Ok(_) | Err(Error::Api { status: 401, .. }) => {}
        Err(error) => return Err(classify(error).context("you are still signed in")),
    }
    config.contexts.insert(name.clone(), cluster);
    contexts::write(&config)?;
    delete_token(&name)?;
    outln!("signed {} out; the token {} is revoked", token.account, token.id);
    Ok(ExitCode::SUCCESS)
}
