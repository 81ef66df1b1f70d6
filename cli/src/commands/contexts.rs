//! `mesos contexts`: names for clusters.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Args, Subcommand};

use crate::contexts::{Cluster, Config, color};
use crate::flags;
use crate::output::{Rows, print};

#[derive(Args, Debug, Clone)]
#[command(after_help = "Examples:
  mesos contexts add prod --master m1:5050,m2:5050,m3:5050
  mesos contexts add prod --master m1:5050 --principal alice --secret-file ~/.prod
  mesos contexts add prod --master m1:5050 --keys /etc/mesos/keys
  mesos contexts add prod --master m1:5050 --color red
  mesos contexts use prod
  mesos agents --context test

They are kept in ~/.config/mesos/config.toml, which only you can read.")]
pub(crate) struct ContextsFlags {
    #[command(subcommand)]
    command: Option<ContextsCommand>,
}

#[derive(Subcommand, Debug, Clone)]
enum ContextsCommand {
    /// Name a cluster. The first one is chosen.
    Add {
        name: String,
        /// Its masters: m1:5050,m2:5050,m3:5050.
        #[arg(long = "master", value_name = "HOST:PORT,…")]
        master: String,
        /// Your name there, if the cluster wants an account.
        #[arg(long = "principal", value_name = "NAME", requires = "secret_file")]
        principal: Option<String>,
        /// A file that has only your secret.
        #[arg(long = "secret-file", value_name = "FILE", requires = "principal")]
        secret_file: Option<PathBuf>,
        /// A file with a token, instead of a name and a secret.
        #[arg(long = "token-file", value_name = "FILE", conflicts_with = "principal")]
        token_file: Option<PathBuf>,
        /// The keys of the cluster, if it has some: the directory that `mesos keys init` has made.
        #[arg(long = "keys", value_name = "DIR")]
        keys: Option<PathBuf>,
        /// Its colour in questions: red, yellow, green, blue, magenta or cyan.
        #[arg(long = "color", value_name = "COLOR", value_parser = color)]
        color: Option<String>,
    },
    /// Choose the cluster that commands ask.
    Use { name: String },
    /// Forget a cluster.
    Remove { name: String },
}

pub(crate) fn run(flags: ContextsFlags) -> anyhow::Result<ExitCode> {
    let mut config = Config::read()?;
    match flags.command {
        None => {
            if config.contexts.is_empty() {
                eprintln!("no contexts; add one with `mesos contexts add NAME --master HOST:PORT`");
            }
        }
        Some(ContextsCommand::Add { name, master, principal, secret_file, token_file, keys, color }) => {
            flags::masters(&master).map_err(anyhow::Error::msg)?;
            // Later commands may run in another directory.
            let [secret_file, token_file, keys] =
                [secret_file, token_file, keys].map(|path| path.map(std::path::absolute).transpose());
            let cluster = Cluster {
                principal,
                secret_file: secret_file?,
                token_file: token_file?,
                keys: keys?,
                color,
                ..Cluster::at(master)
            };
            if let Some(old) = config.contexts.insert(name.clone(), cluster) {
                eprintln!("replaced the context {name}, whose masters were {}", old.master);
            }
            config.context.get_or_insert(name);
            config.write()?;
        }
        Some(ContextsCommand::Use { name }) => {
            config.find(&name)?;
            config.context = Some(name);
            config.write()?;
        }
        Some(ContextsCommand::Remove { name }) => {
            config.find(&name)?;
            config.contexts.remove(&name);
            config.context.take_if(|chosen| *chosen == name);
            config.write()?;
        }
    }
    let row = |(name, cluster): (&String, &Cluster)| {
        let chosen = if config.context.as_ref() == Some(name) { "*" } else { "" };
        vec![chosen.to_owned(), name.clone(), cluster.master.clone()]
    };
    let rows: Vec<_> = config.contexts.iter().map(row).collect();
    if !rows.is_empty() {
        print(&Rows::new(vec![("", false); 3], false).lines(&rows));
    }
    Ok(ExitCode::SUCCESS)
}
