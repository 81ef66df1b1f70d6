//! `mesos keys`: makes what a secure cluster needs.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{ArgAction, Args, Subcommand};

use crate::keys;
use crate::output::print;

#[derive(Args, Debug, Clone)]
#[command(after_help = "Examples:
  mesos keys init /etc/mesos/keys --host m1 --host m2 --host 10.0.0.7
  mesos keys renew /etc/mesos/keys --host m3

Then give --keys=/etc/mesos/keys to masters, agents and all other commands.

  authority.crt                      everybody needs it
  daemon.*, accounts.json, acls.json masters and agents need these
  client.*                           people and frameworks need these
  authority.key                      stays here: it signs certificates

Certificates are valid for two years. Masters and agents read them again when they change.")]
pub(crate) struct KeysFlags {
    #[command(subcommand)]
    command: KeysCommand,
}

#[derive(Subcommand, Debug, Clone)]
enum KeysCommand {
    /// Make an authority, certificates, accounts and access control lists for a new cluster.
    Init {
        /// The directory for them.
        #[arg(value_name = "DIR")]
        dir: PathBuf,
        /// A name or address of a master or agent. Repeat it for each. Those of this machine are added.
        #[arg(long = "host", value_name = "NAME", action = ArgAction::Append)]
        hosts: Vec<String>,
    },
    /// Replace the certificates by new ones.
    Renew {
        /// The directory that `mesos keys init` has made.
        #[arg(value_name = "DIR")]
        dir: PathBuf,
        /// A name or address of another master or agent.
        #[arg(long = "host", value_name = "NAME", action = ArgAction::Append)]
        hosts: Vec<String>,
    },
}

pub(crate) fn run(flags: KeysFlags) -> anyhow::Result<ExitCode> {
    let text = match &flags.command {
        KeysCommand::Init { dir, hosts } => next_steps(dir, &keys::init(dir, hosts)?),
        KeysCommand::Renew { dir, hosts } => {
            format!("renewed, for {}\n", keys::renew(dir, hosts)?.join(", "))
        }
    };
    print(&text);
    Ok(ExitCode::SUCCESS)
}

fn next_steps(dir: &Path, hosts: &[String]) -> String {
    let dir = dir.display();
    format!(
        "keys for {}\n\n  mesos master --keys={dir} --work_dir=/var/lib/mesos\n  \
         mesos agent --keys={dir} --master=HOST:5050 --work_dir=/var/lib/mesos\n  \
         mesos agents --keys={dir} --master=HOST:5050\n",
        hosts.join(", ")
    )
}
