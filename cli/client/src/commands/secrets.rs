//! `mesos secrets`: lists, sets and removes the secrets of teams.

use std::fs::File;
use std::io::{IsTerminal, Read};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, bail};
use clap::{Args, Subcommand};
use mesos_auth::directory::secrets::{SecretError, SecretName, SecretRow, SetSecret, VALUE_MAX};
use mesos_services_api::responses::ServiceRow;
use mesos_services_api::stacks::{Apply, Change};

use super::services::{DeploymentFlags, Services, request};
use crate::change::ChangeFlags;
use crate::error::CommandError;
use crate::lists::{List, ListFlags, column};
use crate::output::{now, outln, span};
use crate::{docker_login, prompt};

#[derive(Args, Debug, Clone)]
#[command(args_conflicts_with_subcommands = true, subcommand_precedence_over_arg = true)]
#[command(after_help = "Examples:
  mesos secrets                              list the secrets of your teams
  mesos secrets set eng/db                   prompt for the value, or read it from stdin
  mesos secrets set eng/tls --file key.pem --roll
                                             also restart the services that use it
  mesos secrets set eng/pull --registry ghcr.io
                                             store your `docker login` as a pull secret
  mesos secrets remove eng/db

Only tasks receive the value of a secret; see --secret-env and --secret-mount in `mesos run --help`.")]
pub(crate) struct SecretsFlags {
    #[command(subcommand)]
    change: Option<SecretsCommand>,
    #[command(flatten)]
    list: ListFlags,
}

#[derive(Subcommand, Debug, Clone)]
enum SecretsCommand {
    /// Add a secret, or replace its value. Running tasks keep the old value.
    Set(SetFlags),
    /// Remove a secret. Running tasks keep its value.
    Remove {
        #[arg(value_name = "TEAM/NAME")]
        name: SecretName,
        #[command(flatten)]
        change: ChangeFlags,
    },
}

#[derive(Args, Debug, Clone)]
struct SetFlags {
    #[arg(value_name = "TEAM/NAME")]
    name: SecretName,
    /// File with the exact value. Defaults to stdin, where a single line of text loses its line ending.
    #[arg(long = "file", value_name = "FILE")]
    file: Option<PathBuf>,
    /// Make a pull secret from your `docker login` to this registry, such as docker.io, also if a credential helper keeps the password.
    /// Repeatable. --file names another Docker config.
    #[arg(long = "registry", value_name = "HOST")]
    registries: Vec<String>,
    /// Replace the instances of the services that use the secret, with a rolling restart.
    #[arg(long = "roll")]
    roll: bool,
    #[command(flatten)]
    deployment: DeploymentFlags,
}

static SECRETS: List<SecretRow> = List {
    columns: &[
        column("NAME", |row| row.name.clone()),
        column("UPDATED", |row| format!("{} ago", span(now() - row.updated_at as f64))),
        column("BY", |row| row.updated_by.clone()),
    ],
    ..List::of("secrets", &["name"])
};

pub(crate) fn run(flags: SecretsFlags) -> anyhow::Result<ExitCode> {
    match flags.change {
        None => flags.list.print(&SECRETS, |client| client.get_json("/secrets"))?,
        Some(SecretsCommand::Set(flags)) => return set(&flags),
        Some(SecretsCommand::Remove { name, change }) => {
            let client = change.client()?;
            // Only a hint: the cluster need not run a service scheduler.
            let users = users_of(&name, &Services::of(&client)).unwrap_or_default();
            let users =
                if users.is_empty() { "that use it".to_owned() } else { format!("of {}", ids(&users)) };
            change.confirm(&format!("{name} will be removed, and new tasks {users} will fail"), true)?;
            client.request("DELETE", &format!("/secrets/{name}"), &())?;
            outln!("{name}: removed; new tasks {users} will fail");
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn set(SetFlags { name, file, registries, roll, deployment }: &SetFlags) -> anyhow::Result<ExitCode> {
    let services = deployment.services()?;
    let value = if registries.is_empty() {
        read_value(file.as_deref())?
    } else {
        docker_login::pull_secret(registries, file.as_deref())?
    };
    if !(1..=VALUE_MAX).contains(&value.len()) {
        bail!(CommandError::Usage(SecretError::InvalidSize.to_string()));
    }
    let body = SetSecret::new(&value);
    let users = users_of(name, &services);
    // Without --roll, the users are only a hint.
    let users = if *roll { users? } else { users.unwrap_or_default() };
    let plan = match *roll && !users.is_empty() {
        true => format!("{name} will be set, and {} restarted", ids(&users)),
        false => format!("{name} will be set"),
    };
    deployment.change.confirm(&plan, false)?;
    services.client.request("POST", &format!("/secrets/{name}"), &body)?;
    outln!("{name}: set");
    match (*roll, users.is_empty()) {
        (true, false) => return restart(&users, &services, deployment),
        (true, true) => outln!("no service uses it"),
        (false, false) => {
            outln!("running instances of {} keep the old value; --roll replaces them", ids(&users))
        }
        (false, true) => {}
    }
    Ok(ExitCode::SUCCESS)
}

fn read_value(file: Option<&Path>) -> anyhow::Result<Vec<u8>> {
    let read = |source: &mut dyn Read| {
        let mut value = Vec::new();
        // Enough to exceed the limit even without a line ending.
        source.take(VALUE_MAX as u64 + 3).read_to_end(&mut value).map(|_| value)
    };
    let value = match file {
        Some(path) => File::open(path)
            .and_then(|mut file| read(&mut file))
            .with_context(|| format!("could not read `{}`", path.display()))?,
        None if std::io::stdin().is_terminal() => {
            prompt::password("Value (one line)", "--file", None)?.into_bytes()
        }
        None => without_line_ending(&read(&mut std::io::stdin())?).to_vec(),
    };
    Ok(value)
}

/// Strips the line ending that `echo` adds to a password. Multi-line and binary values, such as keys, are kept.
fn without_line_ending(value: &[u8]) -> &[u8] {
    let mut lines = std::str::from_utf8(value).unwrap_or_default().lines();
    match (lines.next(), lines.next()) {
        (Some(line), None) => line.as_bytes(),
        _ => value,
    }
}

/// Returns the services that refer to a secret.
fn users_of(name: &SecretName, services: &Services) -> anyhow::Result<Vec<ServiceRow>> {
    let refers =
        |row: &ServiceRow| row.secrets.iter().any(|it| it.parse().is_ok_and(|it: SecretName| it == *name));
    Ok(services.rows("")?.into_iter().filter(refers).collect())
}

fn ids(rows: &[ServiceRow]) -> String {
    Vec::from_iter(rows.iter().map(|it| it.id.as_str())).join(", ")
}

/// Restarts as many of `users` as possible, and fails if any of them keeps the old value.
fn restart(
    users: &[ServiceRow],
    services: &Services,
    deployment: &DeploymentFlags,
) -> anyhow::Result<ExitCode> {
    let restart = |ids| request(Change::Restart(ids));
    let (mut accepted, mut failures) = (Vec::new(), Vec::new());
    // A one-off service has no instance with the old value, and must not run again.
    for user in users.iter().filter(|it| it.instances > 0 && !it.runs_once).map(|it| it.id.clone()) {
        match services.apply(&Apply { dry_run: true, ..restart(vec![user.clone()]) }) {
            Ok(_) => accepted.push(user),
            Err(error) => failures.push(format!("{user} was not restarted: {error:#}")),
        }
    }
    let plan = services.apply(&restart(accepted))?;
    anyhow::ensure!(failures.is_empty(), "{}", failures.join("\n"));
    deployment.wait(services, &plan)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_single_line_of_text_loses_its_line_ending() {
        assert_eq!(without_line_ending(b" a \n"), b" a ");
        assert_eq!(without_line_ending(b"a\r\n"), b"a");
        assert_eq!(without_line_ending(b"a\nb\n"), b"a\nb\n");
        assert_eq!(without_line_ending(b"\xff\n"), b"\xff\n");
    }
}
