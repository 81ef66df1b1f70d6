//! `mesos accounts`: tokens with which people and programs sign in.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{SystemTime, UNIX_EPOCH};

use api::flag;
use auth::token::Key;
use clap::{Args, Subcommand};
use libprocess::Time;

#[derive(Args, Debug, Clone)]
#[command(after_help = "Examples:
  head -c 32 /dev/urandom > key              a key, for --jwt_secret_key of masters and agents
  mesos accounts token alice --key key --for 12hrs > alice.token
  mesos contexts add prod --master m1:5050 --token-file alice.token
  curl -H \"Authorization: Bearer $(cat alice.token)\" http://m1:5050/state")]
pub(crate) struct AccountsFlags {
    #[command(subcommand)]
    command: AccountsCommand,
}

#[derive(Subcommand, Debug, Clone)]
enum AccountsCommand {
    /// Print a token. It signs in under this name until it expires.
    Token {
        /// The name, as in --acls.
        name: String,
        /// The file of --jwt_secret_key.
        #[arg(long = "key", value_name = "FILE")]
        key: PathBuf,
        /// How long the token is valid.
        #[arg(long = "for", value_name = "DURATION", default_value = "1days")]
        duration: flag::Duration,
    },
}

#[allow(clippy::disallowed_methods, reason = "a command has no other clock")]
pub(crate) fn run(flags: AccountsFlags) -> anyhow::Result<ExitCode> {
    let AccountsCommand::Token { name, key, duration } = flags.command;
    let now = Time::from_secs_f64(SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs_f64());
    println!("{}", Key::read(&key)?.of_account(&name, now + *duration));
    Ok(ExitCode::SUCCESS)
}
