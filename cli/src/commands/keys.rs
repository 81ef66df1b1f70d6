//! `mesos keys`: generates a cluster's CA, certificates, credentials and ACLs.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{ArgAction, Args, Subcommand};

use crate::keys;
use crate::output::print;

#[derive(Args, Debug, Clone)]
#[command(
    after_help = "Prefer `mesos init`, which gives each machine and each person their own identity, and needs no file to be copied.

Examples:
  mesos keys init /etc/mesos/keys --host m1 --host m2 --host 10.0.0.7
  mesos keys renew /etc/mesos/keys --host m3

Then pass --keys=/etc/mesos/keys to masters, agents and all other commands.

  authority.crt                      CA certificate, needed everywhere
  daemon.*, accounts.json, acls.json for masters and agents
  client.*                           for users and frameworks
  authority.key                      CA private key; do not distribute

Certificates are valid for two years. Masters and agents reload them when they change."
)]
pub(crate) struct KeysFlags {
    #[command(subcommand)]
    command: KeysCommand,
}

#[derive(Subcommand, Debug, Clone)]
enum KeysCommand {
    /// Generate a CA, certificates, credentials and ACLs for a new cluster.
    Init {
        /// Output directory.
        #[arg(value_name = "DIR")]
        dir: PathBuf,
        /// Hostname or IP address of a master or agent. Repeatable. This host's names are always included.
        #[arg(long = "host", value_name = "NAME", action = ArgAction::Append)]
        hosts: Vec<String>,
    },
    /// Reissue the certificates.
    Renew {
        /// Directory created by `mesos keys init`.
        #[arg(value_name = "DIR")]
        dir: PathBuf,
        /// Hostname or IP address of an additional master or agent. Repeatable.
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
