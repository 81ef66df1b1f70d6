//! `mesos admin accounts`: manages the accounts and tokens of people and programs.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context as _, bail};
use clap::{Args, Subcommand};
use libprocess::Time;
use mesos_api::flag;
use mesos_auth::AccountToken;
use mesos_auth::directory::accounts::{
    AccountError, AccountRow, IssuedToken, NewAccount, NewPassword, NewToken, TokenRow, check_name,
};
use mesos_auth::directory::teams::Level;
use mesos_auth::token::Key;
use rand::distr::{Alphanumeric, SampleString};
use rand::rand_core::UnwrapErr;

use crate::change::ChangeFlags;
use crate::client::{Client, ClusterFlags, percent_encode};
use crate::error::CommandError;
use crate::lists::{List, ListFlags, column};
use crate::output::{now, outln, span};
use crate::{http, prompt};

/// The length of a generated password, which has 119 bits of entropy.
const PASSWORD_LEN: usize = 20;

static ACCOUNTS: List<AccountRow> = List {
    columns: &[
        column("NAME", |row| row.name.clone()),
        column("ADMIN", |row| if row.admin { "yes" } else { "no" }.to_owned()),
        column("PASSWORD", |row| if row.has_password { "yes" } else { "no" }.to_owned()),
        column("TEAMS", |row| {
            let teams = row.teams.iter().map(|(team, level)| format!("{team} ({level})"));
            teams.chain(row.monitor.then(|| "all (monitor)".to_owned())).collect::<Vec<_>>().join(", ")
        }),
    ],
    ..List::of("accounts", &["name"])
};

static TOKENS: List<TokenRow> = List {
    columns: &[
        column("ID", |row| row.id.clone()),
        column("ACCOUNT", |row| row.account.clone()),
        column("KIND", |row| format!("{:?}", row.kind).to_lowercase()),
        column("AGE", |row| span((now() - row.created_at as f64).max(0.0))),
        column("EXPIRES IN", |row| span((row.expires_at as f64 - now()).max(0.0))),
    ],
    ..List::of("tokens", &["id", "account"])
};

#[derive(Args, Debug, Clone)]
#[command(args_conflicts_with_subcommands = true, subcommand_precedence_over_arg = true)]
#[command(after_help = "Examples:
  mesos admin accounts teams:eng                   a team's accounts; only cluster admins see those of others
  mesos admin accounts add alice --team eng        prints her password and her login command
  mesos admin accounts password                    change your own password
  mesos admin accounts add ci --team eng --tokens-only
  mesos admin accounts token ci --for 90days > ci.token
  mesos admin accounts remove alice                also closes her open streams

On a cluster that was not created by `mesos init`, sign a token with the file of --jwt_secret_key:
  mesos admin accounts token alice --key key --for 12hrs > alice.token")]
pub(crate) struct AccountsFlags {
    #[command(subcommand)]
    command: Option<AccountsCommand>,
    #[command(flatten)]
    list: ListFlags,
}

#[derive(Subcommand, Debug, Clone)]
enum AccountsCommand {
    /// Create an account. Unless you give a password, prints a random one.
    Add(AddFlags),
    /// Remove an account, revoke its tokens, and end all its work but the services of its teams.
    Remove {
        name: String,
        #[command(flatten)]
        flags: ChangeFlags,
    },
    /// Change a password, and sign the account out everywhere.
    ///
    /// The tokens that it has issued for itself with the old password end too, because a thief may have got one.
    Password {
        /// Defaults to your own account.
        name: Option<String>,
        /// File that contains the new password, or - for stdin. By default, asks for the password.
        #[arg(long = "password-file", value_name = "FILE")]
        password_file: Option<PathBuf>,
        /// File that contains the current password. Cluster admins do not need it.
        #[arg(long = "current-password-file", value_name = "FILE")]
        current_password_file: Option<PathBuf>,
        #[command(flatten)]
        cluster: ClusterFlags,
    },
    /// Print a new token that authenticates as an account.
    Token {
        /// Defaults to your own account.
        name: Option<String>,
        /// Sign a JSON Web Token with the file of --jwt_secret_key, without asking a master. It cannot be revoked.
        #[arg(long = "key", value_name = "FILE", requires = "name")]
        key: Option<PathBuf>,
        /// Lifetime of the token.
        #[arg(long = "for", value_name = "DURATION", default_value = "1days")]
        duration: flag::Duration,
        #[command(flatten)]
        cluster: ClusterFlags,
    },
    /// List tokens and login sessions, without their secrets. `account:NAME` selects those of one account.
    Tokens(ListFlags),
    /// Revoke a token or a login session, and disconnect its clients.
    ///
    /// The tokens that it has issued for its own account end too, except for the one that runs this command.
    Revoke {
        /// The ID from `mesos admin accounts tokens`, or the token itself.
        id: String,
        #[command(flatten)]
        flags: ChangeFlags,
    },
    /// Print the fingerprint of the cluster's CA, for `mesos login` on another machine.
    Fingerprint(ClusterFlags),
}

#[derive(Args, Debug, Clone)]
struct AddFlags {
    name: String,
    /// Make the account a cluster admin.
    #[arg(long = "admin")]
    admin: bool,
    /// Let the account read all metrics, and nothing else, as Prometheus needs.
    #[arg(long = "monitor", conflicts_with = "admin")]
    monitor: bool,
    /// Add the account to this team. May be repeated.
    #[arg(long = "team", value_name = "TEAM")]
    teams: Vec<String>,
    /// The account's level in these teams. Defaults to member.
    #[arg(long = "level", value_name = "LEVEL", requires = "teams")]
    level: Option<Level>,
    /// File that contains the password, or - for stdin.
    #[arg(long = "password-file", value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// Set no password, for a program that uses `mesos admin accounts token`.
    #[arg(long = "tokens-only", conflicts_with = "password_file")]
    tokens_only: bool,
    /// Allow the name of a removed account. The new account then owns its stored state, jobs and files.
    #[arg(long = "reuse-name")]
    reuse_name: bool,
    #[command(flatten)]
    change: ChangeFlags,
}

pub(crate) fn run(AccountsFlags { command, list }: AccountsFlags) -> anyhow::Result<ExitCode> {
    let Some(command) = command else { return list.print(&ACCOUNTS, accounts).map(|()| ExitCode::SUCCESS) };
    match command {
        AccountsCommand::Add(flags) => add(flags)?,
        AccountsCommand::Remove { name, flags } => {
            let client = flags.client()?;
            check_exists(&client, &name)?;
            let plan =
                format!("would remove the account {name}, and end its jobs, one-off commands and frameworks");
            flags.confirm(&plan, true)?;
            client.request("DELETE", &path_of(&name), &())?;
            outln!("removed the account {name}");
            super::teams::mention_workloads(
                &client,
                &format!("the jobs, one-off commands and frameworks of {name}"),
            );
        }
        AccountsCommand::Password { name, password_file, current_password_file, cluster } => {
            let client = cluster.client()?;
            set_password(
                &client,
                &or_own(name)?,
                password_file.as_deref(),
                current_password_file.as_deref(),
            )?;
        }
        AccountsCommand::Token { name, key: Some(key), duration, .. } => {
            outln!(
                "{}",
                Key::read(&key)?.account_token(&or_own(name)?, Time::from_secs_f64(now()) + *duration)
            );
        }
        AccountsCommand::Token { name, key: None, duration, cluster } => {
            let client = cluster.client()?;
            let path = path_of(&or_own(name)?) + "/tokens";
            let issued: IssuedToken = client.parse(&client.request(
                "POST",
                &path,
                &NewToken { lifetime_secs: duration.as_secs() },
            )?)?;
            outln!("{}", issued.token);
        }
        AccountsCommand::Tokens(list) => list.print(&TOKENS, |client| client.get_json("/tokens"))?,
        AccountsCommand::Revoke { id, flags } => {
            let (client, id) =
                (flags.client()?, AccountToken::parse(&id).map_or(id.as_str(), |token| token.id));
            let token = client.get_json::<Vec<TokenRow>>("/tokens")?.into_iter().find(|token| token.id == id);
            let account =
                token.ok_or_else(|| CommandError::NotFound(AccountError::NoToken.to_string()))?.account;
            flags.confirm(&format!("would revoke the token {id} of {account}"), false)?;
            let issued = client.request("DELETE", &format!("/tokens/{id}"), &())?;
            outln!("revoked the token {id} of {account}");
            for id in serde_json::from_str::<Vec<String>>(&issued)? {
                outln!("revoked the token {id}, which it had issued");
            }
        }
        AccountsCommand::Fingerprint(cluster) => outln!("{}", ca_fingerprint(&cluster.client()?)?),
    }
    Ok(ExitCode::SUCCESS)
}

fn add(
    AddFlags { name, admin, monitor, teams, level, password_file, tokens_only, reuse_name, change }: AddFlags,
) -> anyhow::Result<()> {
    check_name(&name).map_err(|error| CommandError::Usage(error.to_string()))?;
    let client = change.client()?;
    let given = password_file.as_deref().map(prompt::secret_file).transpose()?;
    let generate = || Alphanumeric.sample_string(&mut UnwrapErr(rand::rngs::SysRng), PASSWORD_LEN);
    let generated = (given.is_none() && !tokens_only).then(generate);
    let teams = teams.into_iter().map(|team| (team, level.unwrap_or(Level::Member))).collect();
    change.confirm(&format!("would add the account {name}"), false)?;
    client.request(
        "POST",
        &path_of(&name),
        &NewAccount { admin, monitor, teams, password: given.or(generated.clone()), reuse_name },
    )?;
    outln!("added the account {name}");
    if let Some(password) = generated {
        outln!("password: {password}");
    }
    if !tokens_only && let Ok(fingerprint) = ca_fingerprint(&client) {
        let masters: Vec<_> = client.masters().iter().map(ToString::to_string).collect();
        outln!(
            "sign in with: mesos login {} --account {name} --fingerprint {fingerprint}",
            masters.join(",")
        );
    }
    Ok(())
}

fn set_password(
    client: &Client,
    name: &str,
    file: Option<&Path>,
    current_file: Option<&Path>,
) -> anyhow::Result<()> {
    let needs_current =
        current_file.is_some() || is_limited(&accounts(client)?) && http::principal() == Some(name);
    let current = needs_current
        .then(|| prompt::password("Current password", "--current-password-file", current_file))
        .transpose()?;
    let password = prompt::password(&format!("New password of {name}"), "--password-file", file)?;
    if file.is_none() && password != prompt::password("Repeat the new password", "--password-file", None)? {
        bail!(CommandError::Usage("the passwords differ; nothing was changed".to_owned()));
    }
    let revoked =
        client.request("POST", &(path_of(name) + "/password"), &NewPassword { password, current })?;
    outln!("changed the password of {name}, and ended its sessions; `mesos login` starts a new one");
    for id in client.parse::<Vec<String>>(&revoked)? {
        outln!("revoked the token {id}, which was issued with the old password");
    }
    Ok(())
}

fn accounts(client: &Client) -> anyhow::Result<Vec<AccountRow>> {
    client.get_json("/accounts")
}

/// Returns true if the user's own account is not a cluster admin.
fn is_limited(accounts: &[AccountRow]) -> bool {
    accounts.iter().any(|account| http::principal() == Some(account.name.as_str()) && !account.admin)
}

/// Fails if there is no such account. Only cluster admins can know that, so other users are left to the master's
/// authorization.
fn check_exists(client: &Client, name: &str) -> anyhow::Result<()> {
    let accounts = accounts(client)?;
    if is_limited(&accounts) || accounts.iter().any(|account| account.name == name) {
        return Ok(());
    }
    Err(CommandError::NotFound(AccountError::NoAccount(name.to_owned()).to_string()).into())
}

fn path_of(name: &str) -> String {
    format!("/accounts/{}", percent_encode(name))
}

fn or_own(name: Option<String>) -> Result<String, CommandError> {
    let name = name.or_else(|| http::principal().map(str::to_owned));
    name.ok_or_else(|| CommandError::Usage("name an account, or sign in with `mesos login`".to_owned()))
}

/// Asks the leader, if it can be verified, because the CA that this command trusts may predate a rotation.
fn ca_fingerprint(client: &Client) -> anyhow::Result<String> {
    let file = http::tls()
        .and_then(|tls| tls.ca.as_ref())
        .context("no CA is configured; sign in with `mesos login`, or pass --keys")?;
    // Only a cluster from `mesos init` serves its CA.
    if http::tls().is_some_and(|tls| tls.verify && !tls.support_downgrade)
        && let Ok(pem) = http::send(&client.leader()?, "GET", "/master/authority", "")?.into_ok_body()
    {
        return Ok(mesos_auth::authority::fingerprint(&pem)?);
    }
    let pem =
        std::fs::read_to_string(file).with_context(|| format!("could not read `{}`", file.display()))?;
    Ok(mesos_auth::authority::fingerprint(&pem)?)
}
