//! `mesos contexts`: manages named clusters.

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::bail;
use clap::{Args, Subcommand};

use crate::contexts::{Cluster, Config, color, context_name};
use crate::error::CommandError;
use crate::flags;
use crate::lists::{List, RowFlags, column, fields, lines_of, text};

static CONTEXTS: List = List {
    columns: &[
        column("", |row| if row["is_current"] == true { "*" } else { "" }.to_owned()),
        column("CONTEXT", |row| text(row, "name")),
        column("MASTERS", |row| text(row, "master")),
    ],
    ..List::of("contexts", &["name", "master"])
};

#[derive(Args, Debug, Clone)]
#[command(args_conflicts_with_subcommands = true, subcommand_precedence_over_arg = true)]
#[command(after_help = "Examples:
  mesos contexts add prod --master m1:5050,m2:5050,m3:5050
  mesos contexts add prod --master m1:5050 --principal alice --secret-file ~/.prod
  mesos contexts add prod --master m1:5050 --keys /etc/mesos/keys
  mesos contexts add prod --master m1:5050 --color red
  mesos contexts add prod --registry registry.example.com
  mesos contexts use prod
  mesos agents --context test

Contexts are stored in ~/.config/mesos/config.toml, which only you can read.")]
pub(crate) struct ContextsFlags {
    #[command(subcommand)]
    command: Option<ContextsCommand>,
    #[command(flatten)]
    list: RowFlags,
}

#[derive(Subcommand, Debug, Clone)]
enum ContextsCommand {
    /// Add or update a context. The first one becomes the current context.
    ///
    /// An existing context is updated, and keeps the settings that are not given. To clear a setting, remove the context
    /// first.
    Add {
        #[arg(value_parser = context_name)]
        name: String,
        /// Master addresses, e.g. m1:5050,m2:5050,m3:5050. A new context needs them.
        #[arg(long = "master", value_name = "HOST:PORT,…")]
        master: Option<String>,
        /// Principal to authenticate as.
        #[arg(long = "principal", value_name = "NAME", requires = "secret_file")]
        principal: Option<String>,
        /// File that contains only the principal's secret.
        #[arg(long = "secret-file", value_name = "FILE", requires = "principal")]
        secret_file: Option<PathBuf>,
        /// File that contains a token, instead of a principal and secret.
        #[arg(long = "token-file", value_name = "FILE", conflicts_with = "principal")]
        token_file: Option<PathBuf>,
        /// Directory with the cluster's CA certificate, `authority.crt`. A master's own directory signs in as an admin.
        #[arg(long = "keys", value_name = "DIR")]
        keys: Option<PathBuf>,
        /// Color of the context's name in prompts: red, yellow, green, blue, magenta or cyan.
        #[arg(long = "color", value_name = "COLOR", value_parser = color)]
        color: Option<String>,
        /// Image registry to which `mesos deploy --build` pushes.
        #[arg(long = "registry", value_name = "HOST[/PATH]", value_parser = crate::contexts::registry)]
        registry: Option<String>,
    },
    /// Set the current context.
    Use { name: String },
    /// Remove a context.
    Remove { name: String },
}

pub(crate) fn run(flags: ContextsFlags) -> anyhow::Result<ExitCode> {
    let _lock = flags.command.is_some().then(crate::contexts::lock).transpose()?;
    let mut config = Config::read()?;
    match flags.command {
        None => {}
        Some(ContextsCommand::Add {
            name,
            master,
            principal,
            secret_file,
            token_file,
            keys,
            color,
            registry,
        }) => {
            let Some(master) = master.or_else(|| Some(config.contexts.get(&name)?.master.clone())) else {
                bail!(CommandError::Usage(format!("there is no context {name} yet; pass --master")));
            };
            flags::masters(&master)?;
            // Later commands may run in another directory.
            let [secret_file, token_file, keys] =
                [secret_file, token_file, keys].map(|path| path.map(std::path::absolute).transpose());
            let mut cluster = Cluster {
                principal,
                secret_file: secret_file?,
                token_file: token_file?,
                keys: keys?,
                color,
                registry,
                ..Cluster::at(master)
            };
            if let Some(old) = config.contexts.remove(&name) {
                // A typo must not cost the context its working credentials.
                let files = [&cluster.secret_file, &cluster.token_file, &cluster.keys];
                if let Some(missing) = files.into_iter().flatten().find(|file| !file.exists()) {
                    let why =
                        format!("`{}` does not exist; the context {name} is unchanged", missing.display());
                    bail!(CommandError::Usage(why));
                }
                if cluster.principal.is_some() || cluster.token_file.is_some() {
                    eprintln!("replacing the credential of the context {name}");
                }
                eprintln!(
                    "updating the context {name}, whose masters were {}; its other settings are kept",
                    old.master
                );
                cluster.inherit(old);
            }
            config.contexts.insert(name.clone(), cluster);
            config.context.get_or_insert(name);
            crate::contexts::write(&config)?;
        }
        Some(ContextsCommand::Use { name }) => {
            crate::contexts::find(&config, &name)?;
            config.context = Some(name);
            crate::contexts::write(&config)?;
        }
        Some(ContextsCommand::Remove { name }) => {
            crate::contexts::find(&config, &name)?;
            config.contexts.remove(&name);
            config.context.take_if(|chosen| *chosen == name);
            crate::contexts::write(&config)?;
            super::login::delete_token(&name)?;
        }
    }
    let row = |(name, cluster): (&String, &Cluster)| {
        fields(
            &serde_json::json!({ "name": name, "master": cluster.master, "is_current": config.context.as_ref() == Some(name) }),
        )
    };
    flags.list.print(
        &CONTEXTS,
        &[],
        || Ok(config.contexts.iter().map(row).collect()),
        |rows, form| lines_of(&CONTEXTS, rows, form),
    )?;
    Ok(ExitCode::SUCCESS)
}
