//! `mesos init`: creates a managed cluster on this machine.

use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, ExitCode, Stdio};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use clap::Args;
use mesos_auth::directory::nodes::NodeRole::{Agent, Master};
use mesos_detector::Masters;
use nix::unistd::{User, geteuid};

use crate::error::CommandError;
use crate::keys::NodeKeys;
use crate::keys::token::JoinToken;
use crate::output::outln;
use crate::setup::Setup;
use crate::setup::daemon::Daemon;
use crate::setup::flags::SetupFlags;
use mesos_cli::commands::login::bootstrap_admin;

#[derive(Args, Debug, Clone)]
#[command(after_help = "Examples:
  sudo mesos init
  sudo mesos init --hostname=m1.example.org --master-flag cluster=prod
  mesos init --dir=/tmp/trial --ip=127.0.0.1   a trial; `mesos admin nodes stop --dir=/tmp/trial` stops it

Creates the cluster's CA and the account `admin`, starts a master and an agent, signs you in, and prints the command
that adds other machines. If it fails, correct the cause and run it again.")]
pub(crate) struct InitFlags {
    /// Use a restored registry although its keys are lost. Its secrets, tokens and certificates become unusable.
    #[arg(long = "keys-lost")]
    keys_lost: bool,
    #[command(flatten)]
    setup: SetupFlags,
}

pub(crate) fn run(flags: InitFlags, mesos: clap::Command) -> anyhow::Result<ExitCode> {
    let setup = Setup::begin(flags.setup, mesos, &[Master, Agent], &[])?;
    let (keys, listed) = (setup.layout.keys(Master), Masters::File(setup.layout.masters_file()));
    if (setup.has_registry() || keys.has_certificate()) && listed.hosts().is_ok_and(|all| all.len() > 1) {
        let why = format!(
            "this machine is one of the masters in {listed}. After a restore, list only this master there, and delete \
             `masters.learned` beside it; otherwise see docs/secure.md#convert-an-existing-cluster"
        );
        bail!(CommandError::Conflict(why));
    }
    // The master of an interrupted `mesos init` may be writing to its registry.
    let is_resumed = keys.has_certificate() && Daemon::new(&setup.layout, Master).is_configured();
    if !flags.keys_lost && !is_resumed && setup.has_registry() {
        check_restored_keys(&keys, &setup.layout.work_dir(Master).join("registry"))?;
    }
    // Comes last: if the master's keys are only missing, the agent must not be told to leave its cluster.
    setup.check_authority(keys.read("authority.crt").ok().filter(|_| keys.has_cluster()).as_deref())?;
    let masters = [setup.master_address()?];
    let authority = keys.found_cluster()?;
    setup.start_master(&masters)?;
    // Only lists the master in the directory. It signs its own certificates.
    keys.vouch_for(&keys, Master, &setup.names, &masters)?;
    outln!("master {} is running, at https://{}", setup.names.hostname, masters[0]);
    setup.add_local_agent(&masters)?;

    let http = keys.client()?;
    bootstrap_admin(&http, &listed, &authority)?;
    let token = |role| JoinToken::create(&http, &masters, role, Duration::from_secs(3600), Vec::new());
    let (for_agents, for_masters) = (token(Agent)?, token(Master)?);
    keys.mark_joined()?;
    if let Err(error) = sign_in_sudo_user(&listed, &for_agents.fingerprint) {
        eprintln!("mesos: warning: only root is signed in, so run other commands with sudo: {error:#}");
    }
    outln!("signed in as admin; `mesos admin accounts password admin` sets a password for the web UI");
    outln!("CA fingerprint: {}", for_agents.fingerprint);
    outln!("\nTo add an agent, run this on its machine within an hour:\n  {}", for_agents.command(Agent));
    outln!("To add a master, which gets the cluster's keys:\n  {}", for_masters.command(Master));
    setup.warn();
    Ok(ExitCode::SUCCESS)
}

/// Fails if `registry` is of a managed cluster, and `keys` are missing or do not decrypt its secrets.
fn check_restored_keys(keys: &NodeKeys, registry: &Path) -> anyhow::Result<()> {
    let Some(directory) = mesos_master::read_directory(registry)? else { return Ok(()) };
    let problem = if !keys.has_cluster() {
        "whose keys are not in"
    } else if !keys.cluster_keys(None)?.matches(&directory) {
        "whose secrets were not encrypted with the `token.key` in"
    } else {
        return Ok(());
    };
    let why = format!(
        "`{}` belongs to a cluster {problem} `{}`. Restore the keys, move the registry away, or pass --keys-lost; see \
         docs/secure.md#keep-the-keys",
        registry.display(),
        keys.dir().display()
    );
    Err(CommandError::Conflict(why).into())
}

/// Also signs in the user who ran sudo(8), with a separate token. The login runs as that user, because root must
/// not follow paths that the user controls.
fn sign_in_sudo_user(masters: &Masters, fingerprint: &str) -> anyhow::Result<()> {
    let Some(name) = std::env::var("SUDO_USER").ok().filter(|name| name != "root" && geteuid().is_root())
    else {
        return Ok(());
    };
    let hint = mesos_agent::linkage::unknown_user_hint();
    let user = User::from_name(&name)?.with_context(|| format!("there is no user `{name}`{hint}"))?;
    let mesos = std::env::current_exe()?;
    let mut issue = Command::new(&mesos);
    issue.args(["admin", "accounts", "token", "admin"]).env_clear();
    issue.envs(std::env::vars_os().filter(|(name, _)| name == "HOME" || name == "XDG_CONFIG_HOME"));
    let mut issue = issue.stdout(Stdio::piped()).stderr(Stdio::null()).spawn()?;
    let login = Command::new(&mesos)
        .args(["login", &masters.to_string(), "--token-file=-", "--fingerprint", fingerprint])
        .env_clear()
        .env("HOME", &user.dir)
        .uid(user.uid.as_raw())
        .gid(user.gid.as_raw())
        .stdin(issue.stdout.take().map_or_else(Stdio::null, Stdio::from))
        .output();
    issue.wait()?;
    let login = login?;
    ensure!(login.status.success(), "{}", String::from_utf8_lossy(&login.stderr).trim());
    Ok(())
}
