//! `mesos accounts`: issues JSON Web Tokens for users and programs.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{SystemTime, UNIX_EPOCH};

use clap::{Args, Subcommand};
use libprocess::Time;
use mesos_api::flag;
use mesos_auth::token::Key;

use crate::output::outln;

#[derive(Args, Debug, Clone)]
#[command(after_help = "Examples:
  head -c 32 /dev/urandom > key              create a signing key for --jwt_secret_key
  mesos accounts token alice --key key --for 12hrs > alice.token
  mesos contexts add prod --master m1:5050 --token-file alice.token
  curl -H \"Authorization: Bearer $(cat alice.token)\" http://m1:5050/state")]
pub(crate) struct AccountsFlags {
    #[command(subcommand)]
    command: AccountsCommand,
}

#[derive(Subcommand, Debug, Clone)]
enum AccountsCommand {
    /// Print a token that authenticates as the given principal.
    Token {
        /// Principal name, as used in --acls.
        name: String,
        /// Signing key: the file passed to --jwt_secret_key.
        #[arg(long = "key", value_name = "FILE")]
        key: PathBuf,
        /// Lifetime of the token.
        #[arg(long = "for", value_name = "DURATION", default_value = "1days")]
        duration: flag::Duration,
    },
}

#[allow(clippy::disallowed_methods, reason = "a command has no other clock")]
pub(crate) fn run(flags: AccountsFlags) -> anyhow::Result<ExitCode> {
    let AccountsCommand::Token { name, key, duration } = flags.command;
    let now = Time::from_secs_f64(SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs_f64());
    outln!("{}", Key::read(&key)?.account_token(&name, now + *duration));
    Ok(ExitCode::SUCCESS)
}
