//! `mesos admin masters`: lists the masters, changes the membership of their Raft group, and backs up their registry.

mod backup;
mod check;
mod live_leader;
mod review;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, bail};
use clap::{Args, Subcommand};
use mesos_cli::quorum::{list, retry};
use mesos_detector::HostPort;
use mesos_master::RestoreOptions;

use crate::change::ChangeFlags;
use crate::client::{ClusterFlags, known};
use crate::error::CommandError;
use crate::lists::ListFlags;
use crate::output::outln;
use crate::raft_group::change_membership;
use crate::{flags, http, keys, lists};

#[derive(Args, Debug, Clone)]
#[command(args_conflicts_with_subcommands = true, subcommand_precedence_over_arg = true)]
#[command(after_help = "Examples:
  mesos admin masters --master=m1:5050,m2:5050,m3:5050
  mesos admin masters state:standby -o name
  mesos admin masters transfer m2:5050              make m2 the leader
  mesos admin masters add m4:5050                   add a master that runs with m4:5050 in its --masters
  mesos admin masters remove m1:5050                remove a master, running or not
  mesos admin masters add m3:5050                   add m3 again after its disk was replaced
  mesos admin masters backup cluster.backup         save the registry, with all services and jobs
  mesos admin masters restore m1:5050 --from=cluster.backup --work_dir=/var/lib/mesos
                                              start a new group from a backup, after most disks were lost
  mesos admin masters diff                          show what the restored cluster would kill, replace and delete
  mesos admin masters accept                        agree to that, and resume services and jobs
  mesos admin masters import --check --from=apache:5050
                                              list what would not carry over from an Apache Mesos cluster
  mesos admin masters import m1:5050 --from=apache:5050 --work_dir=/var/lib/mesos
                                              take over the agents and quotas of an Apache Mesos cluster

BEHIND is a master's replication lag in log entries. LAST_SEEN is the time since the leader's last contact with it.

Pass any master in --master; standbys redirect to the leader. Membership changes are accepted only from --trusted_networks,
or, with --keys, from authenticated clients on a master's host.

Exits with 1 if nothing was changed or no leader is elected, and with 5 if no master answers.")]
pub(crate) struct MastersFlags {
    #[command(subcommand)]
    command: Option<MastersCommand>,
    #[command(flatten)]
    list: ListFlags,
}

#[derive(Args, Debug, Clone)]
struct MemberArgs {
    /// Address of the master, as in its own --masters and in `mesos admin masters`.
    #[arg(value_name = "HOST:PORT", value_parser = flags::master)]
    changed: HostPort,
    #[command(flatten)]
    change: ChangeFlags,
}

#[derive(Subcommand, Debug, Clone)]
enum MastersCommand {
    /// Add a running master. It becomes a voter once it has caught up on the log.
    Add(MemberArgs),
    /// Remove a master, transferring leadership first if it leads. Requires a quorum of the remaining
    /// masters.
    Remove(MemberArgs),
    /// Transfer leadership to another master. Faster than a failover.
    Transfer(MemberArgs),
    /// Save a backup of the running cluster's registry, with all services and jobs.
    #[command(
        after_help = "The file contains the secrets of services and jobs, and gets mode 0600. It has no data of volumes.
For scheduled backups, start the masters with --backup_dir, which they must be able to write."
    )]
    Backup {
        /// The file to create or replace.
        #[arg(value_name = "FILE")]
        file: PathBuf,
        #[command(flatten)]
        cluster: ClusterFlags,
    },
    /// Show what accepting a restore would kill, replace, delete and start. Exits with 8 if a restore is pending.
    Diff {
        #[command(flatten)]
        cluster: ClusterFlags,
    },
    /// Accept a restore, so that the schedulers of services and jobs resume.
    Accept {
        /// Accept although agents of the backup are missing, whose tasks and volumes cannot be compared.
        #[arg(long = "force")]
        force: bool,
        #[command(flatten)]
        change: ChangeFlags,
    },
    /// Restore the registry from a backup after losing a quorum of disks. Run this on the first master of the
    /// new group.
    Restore {
        /// A backup file, or a stopped master's `<work_dir>/registry` directory. It is not modified.
        #[arg(long = "from", value_name = "FILE|DIR")]
        from: PathBuf,
        /// Supersede the earlier restore with this generation. Needed only if a clock was wrong, and agents
        /// refuse the restored master; `mesos status` then shows the number.
        #[arg(long = "newer-than", value_name = "GENERATION")]
        newer_than: Option<u64>,
        /// Start a separate cluster to test the backup. Without this, the restored master fences the masters in
        /// the backup, and the restore is refused while they have a leader.
        #[arg(long = "rehearsal", conflicts_with = "newer_than")]
        rehearsal: bool,
        /// The first master's --work_dir. Must not contain a registry.
        #[arg(long = "work-dir", value_name = "DIR")]
        work_dir: PathBuf,
        /// Address of the first master, as in its own --masters.
        #[arg(value_name = "HOST:PORT", value_parser = flags::master)]
        own: HostPort,
    },
    /// Import the registry of an Apache Mesos cluster. Run this on the first master of the new group.
    #[command(after_help = "Examples:
  mesos admin masters import --check --from=apache:5050
  mesos admin masters import m1:5050 --from=apache:5050 --work_dir=/var/lib/mesos-new

--check exits with 1 if something blocks the migration, or could not be checked. See docs/migration.md.")]
    Import {
        /// Import nothing. List the flags, modules, Docker options, volumes and frameworks of the running cluster that
        /// would not carry over, with what to do about each.
        #[arg(long = "check")]
        check: bool,
        /// HOST:PORT of the leading Apache Mesos master, or the `<work_dir>/replicated_log` directory of the
        /// last leader. Stop the Apache masters right after importing from an address, or before importing
        /// from a directory.
        #[arg(long = "from", value_name = "HOST:PORT|DIR")]
        from: String,
        /// The first master's --work_dir. Must not contain a registry.
        #[arg(long = "work-dir", value_name = "DIR", required_unless_present = "check")]
        work_dir: Option<PathBuf>,
        /// Credential file for the Apache Mesos master, containing {"principal":"me","secret":"…"}.
        #[arg(long = "credential", value_name = "FILE")]
        credential: Option<PathBuf>,
        /// With --check: credential file for agents that require HTTP authentication. It is sent to every agent.
        /// Without it, the agents get --credential if TLS verifies their certificates.
        #[arg(long = "agent-credential", value_name = "FILE", requires = "check")]
        agent_credential: Option<PathBuf>,
        /// Address of the first master, as in its own --masters.
        #[arg(value_name = "HOST:PORT", value_parser = flags::master, required_unless_present = "check")]
        own: Option<HostPort>,
    },
}

pub(crate) fn run(flags: MastersFlags, mesos: clap::Command) -> anyhow::Result<ExitCode> {
    let (verb, MemberArgs { changed, change }) = match flags.command {
        // The plain list queries each master directly, so that it can explain why there is no leader.
        None if flags.list.is_plain() => return list(flags.list.cluster.client()?.masters()),
        None => return lists::run(&lists::MASTERS, flags.list),
        Some(MastersCommand::Backup { file, cluster }) => return backup::save(&cluster.client()?, &file),
        Some(MastersCommand::Diff { cluster }) => return review::diff(&cluster.client()?),
        Some(MastersCommand::Accept { force, change }) => return review::accept(&change, force),
        Some(MastersCommand::Restore { from, newer_than, rehearsal, work_dir, own }) => {
            let newer_than = newer_than.unwrap_or(0).max(review::now().0);
            return restore(&from, &work_dir, &own, RestoreOptions { newer_than, is_rehearsal: rehearsal });
        }
        Some(MastersCommand::Import { check: true, from, credential, agent_credential, .. }) => {
            let master = flags::master(&from).map_err(|error| {
                CommandError::Usage(format!("--check needs HOST:PORT of a running master in --from: {error}"))
            })?;
            keys::install_credentials(None, credential.as_deref())?;
            return check::run(&master, agent_credential.as_deref(), mesos);
        }
        Some(MastersCommand::Import { from, work_dir, credential, own, .. }) => {
            let (work_dir, own) = work_dir.zip(own).ok_or_else(|| {
                CommandError::Usage(
                    "an import needs --work_dir and the address of the first master".to_owned(),
                )
            })?;
            return import(&from, &work_dir, credential.as_deref(), &own);
        }
        Some(MastersCommand::Add(master)) => ("add", master),
        Some(MastersCommand::Remove(master)) => ("remove", master),
        Some(MastersCommand::Transfer(master)) => ("transfer", master),
    };
    let object = if verb == "transfer" { "the leadership to" } else { "the master" };
    change.confirm(&format!("{verb} {object} {changed}"), false)?;
    list(&change_membership(change.cluster(), verb, changed)?)
}

fn restore(
    from: &Path,
    work_dir: &Path,
    own: &HostPort,
    options: RestoreOptions,
) -> anyhow::Result<ExitCode> {
    if !options.is_rehearsal {
        live_leader::refuse_if_any(from)?;
    }
    create(work_dir)?;
    backup::warn_of_other_clusters(from);
    print_next_steps(
        own,
        &mesos_master::restore(from, &work_dir.join("registry"), &own.to_string(), options)?,
    )
}

fn import(
    from: &str,
    work_dir: &Path,
    credential: Option<&Path>,
    own: &HostPort,
) -> anyhow::Result<ExitCode> {
    if credential.is_some() && Path::new(from).is_dir() {
        bail!(CommandError::Usage("--credential has no effect when --from is a directory".to_owned()));
    }
    if from.starts_with("zk://") {
        let why = "--from takes the HOST:PORT of the leading master, or a directory, but not a ZooKeeper URL";
        bail!(CommandError::Usage(why.to_owned()));
    }
    create(work_dir)?;
    let (registry, own_name) = (work_dir.join("registry"), own.to_string());
    if Path::new(from).is_dir() {
        return print_next_steps(own, &mesos_master::import_log(Path::new(from), &registry, &own_name)?);
    }
    keys::install_credentials(None, credential)?;
    let leader = flags::master(from).map_err(|error| {
        CommandError::Usage(format!("`{from}` is neither a directory nor an Apache Mesos master: {error}"))
    })?;
    let answer = known(http::send(&leader, "GET", "/registrar(1)/registry", "")?)?;
    if answer.status != 200 {
        bail!("{leader} did not return its registry: {}", answer.body.trim());
    }
    let registry = mesos_master::import_answer(answer.body.as_bytes(), &registry, &own_name)?;
    eprintln!("later changes on {leader} are not imported: stop it and the other Apache Mesos masters now");
    print_next_steps(own, &registry)
}

fn create(work_dir: &Path) -> anyhow::Result<()> {
    std::fs::create_dir_all(work_dir).with_context(|| format!("could not create `{}`", work_dir.display()))
}

/// Prints a summary of the new registry and the next steps.
fn print_next_steps(own: &HostPort, registry: &mesos_master::Registry) -> anyhow::Result<ExitCode> {
    outln!(
        "{own} begins with {} agents, {} unreachable and {} gone. Start it. Then start each of the others with an empty \
         directory, and add it with `mesos admin masters add`",
        registry.admitted().len(),
        registry.unreachable().count(),
        registry.gone().count()
    );
    if registry.pending_restore().is_some() {
        outln!(
            "Tasks keep running, but no service or job is started or stopped until you have reviewed `mesos admin masters diff` \
             and run `mesos admin masters accept`"
        );
        if registry.has_accounts() {
            outln!("{}", review::REVOCATIONS_LOST);
        }
    }
    Ok(ExitCode::SUCCESS)
}

#[cfg(test)]
mod tests {
    use clap::FromArgMatches;

    use super::*;

    #[test]
    fn add_takes_the_new_master_apart_from_the_masters_to_ask() {
        let matches = MastersFlags::augment_args(clap::Command::new("masters")).get_matches_from([
            "masters",
            "add",
            "m4",
            "--master=m1,m2",
            "--yes",
        ]);
        let flags = MastersFlags::from_arg_matches(&matches).unwrap();
        let Some(MastersCommand::Add(MemberArgs { changed, change })) = flags.command else {
            panic!("parsed as another change");
        };
        let master = change.cluster().masters().unwrap();
        assert_eq!(
            (changed.to_string().as_str(), master.to_string().as_str()),
            ("m4:5050", "m1:5050,m2:5050")
        );
    }
}
