//! `mesos admin masters`: lists the masters, changes the membership of their Raft group, and backs up their registry.

mod backup;
mod check;
mod review;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use clap::{Args, Subcommand};
use libprocess::interfaces::external_ips;
use mesos_api::error::with_causes;
use mesos_client::Error;
use mesos_detector::HostPort;
use mesos_master::RestoreOptions;
use serde::Deserialize;

use crate::change::ChangeFlags;
use crate::client::{ClusterFlags, authorized, classify, known};
use crate::commands::jobs::session::QueueSession;
use crate::commands::submit::repair_shipments;
use crate::error::CommandError;
use crate::http::{self, Response};
use crate::lists::ListFlags;
use crate::output::outln;
use crate::{flags, keys, lists};

#[derive(Args, Debug, Clone)]
#[command(args_conflicts_with_subcommands = true, subcommand_precedence_over_arg = true)]
#[command(after_help = "Examples:
  mesos admin masters --master=m1:5050,m2:5050,m3:5050
  mesos admin masters state:standby -o name
  mesos admin masters transfer m2:5050              make m2 the leader
  mesos admin masters add m4:5050                   add a master that runs with m4:5050 in its --masters
  mesos admin masters remove m1:5050                remove a master, running or not
  mesos admin masters add m3:5050                   add m3 again after its disk was replaced
  mesos admin masters backup cluster.backup         save the registry, with all apps and jobs
  mesos admin masters restore m1:5050 --from=cluster.backup --work_dir=/var/lib/mesos
                                              start a new group from a backup, after most disks were lost
  mesos admin masters diff                          show what the restored cluster would kill, replace and delete
  mesos admin masters accept                        agree to that, and resume apps and jobs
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
    cluster: ClusterFlags,
}

#[derive(Subcommand, Debug, Clone)]
enum MastersCommand {
    /// List the masters (the default).
    #[command(hide = true)]
    List {
        #[command(flatten)]
        cluster: ClusterFlags,
    },
    /// Add a running master. It becomes a voter once it has caught up on the log.
    Add(MemberArgs),
    /// Remove a master, transferring leadership first if it leads. Requires a quorum of the remaining
    /// masters.
    Remove(MemberArgs),
    /// Transfer leadership to another master. Faster than a failover.
    Transfer(MemberArgs),
    /// Save a backup of the running cluster's registry, with all apps and jobs.
    #[command(
        after_help = "The file contains the secrets of apps and jobs, and gets mode 0600. It has no data of volumes.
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
    /// Accept a restore, so that the schedulers of apps and jobs resume.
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
        /// the backup, even if they are healthy.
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

/// How long to wait for the masters to elect and agree on a leader.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// A master that just started is briefly in no group. `list` reports that only after this many responses.
const MAX_RESPONSES_WITHOUT_GROUP: u32 = 30;

/// The response of `/masters`.
#[derive(Deserialize)]
struct Group {
    term: u64,
    leader: Option<String>,
    /// Why the master has not joined a group yet.
    waits: Option<String>,
    masters: Vec<Member>,
}

impl Group {
    /// Returns the only member that is at `named`, under whichever hostname or IP address it is listed.
    fn member_at(&self, named: &HostPort) -> Option<HostPort> {
        let members = self.masters.iter().filter_map(|it| it.master.parse::<HostPort>().ok());
        let mut members: Vec<_> = members.filter(|it| it.port() == named.port()).collect();
        if !members.contains(named) {
            let addresses = named.resolve().ok()?;
            // On Debian, a machine's own name resolves to a loopback address.
            let is_local = named.address().is_none() && addresses.iter().all(|it| it.ip().is_loopback());
            let is_named = |at: &SocketAddr| {
                addresses.contains(at)
                    || (is_local && !at.ip().is_loopback() && external_ips().contains(&at.ip()))
            };
            members.retain(|it| it.resolve().unwrap_or_default().iter().any(is_named));
            return members.pop().filter(|_| members.is_empty());
        }
        Some(named.clone())
    }

    /// Returns whether the response came from the leader. Only the leader knows `matched`.
    fn is_from_leader(&self) -> bool {
        self.masters.iter().any(|member| member.leader && member.matched.is_some())
    }
}

#[derive(Deserialize)]
struct Member {
    master: String,
    voter: bool,
    leader: bool,
    /// Index of the last log entry replicated to this member.
    matched: Option<u64>,
    heard_ms_ago: Option<u64>,
}

pub(crate) fn run(flags: MastersFlags) -> anyhow::Result<ExitCode> {
    let (change, MemberArgs { changed, cluster }) = match flags.command {
        // The plain list queries each master directly, so that it can explain why there is no leader.
        None if flags.list.is_plain() => return list(flags.list.cluster.client()?.masters()),
        None => return lists::run(&lists::MASTERS, flags.list),
        Some(MastersCommand::List { cluster }) => return list(cluster.client()?.masters()),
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
            return check::run(&master, agent_credential.as_deref());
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
    list(&change_membership(&cluster, change, changed)?)
}

/// `change` is `add`, `remove` or `transfer`. Returns the masters that know the result.
pub(crate) fn change_membership(
    cluster: &ClusterFlags,
    change: &str,
    changed: HostPort,
) -> anyhow::Result<Vec<HostPort>> {
    let client = cluster.client()?;
    let masters = client.masters();
    // The leader reports whatever keeps this from listing the members.
    let members = if change == "add" { None } else { group(masters).ok() };
    let changed = members.and_then(|group| group.member_at(&changed)).unwrap_or(changed);
    // The files of batch jobs are not in the Raft log. A master hands them over while it is still a member.
    let queue = QueueSession::of(&client);
    let handed_over = (change == "remove").then(|| repair_shipments(&queue));
    // Membership changes are idempotent, so retrying is safe.
    let path = format!("/master/masters/{change}?master={changed}");
    let is_final = |response: &Response| response.status != 503;
    let response = authorized(retry(|| request(masters, "POST", &path, is_final), is_final)?)?;
    if response.status != 200 {
        bail!("{}", response.body.trim());
    }
    let name = changed.to_string();
    if let Some(lagging) = handed_over {
        warn_of_missing_files(lagging.map(|all| all.into_iter().filter(|it| *it != name).collect()));
    } else if change == "add" {
        warn_of_missing_files(retry(|| repair_shipments(&queue), |lagging| !lagging.contains(&name)));
    }
    // A removed master no longer knows the membership.
    let others: Vec<HostPort> = masters.iter().filter(|master| **master != changed).cloned().collect();
    let masters = if change == "remove" && !others.is_empty() { &others[..] } else { masters };
    let _ = retry(|| group(masters), Group::is_from_leader);
    Ok(masters.to_vec())
}

fn warn_of_missing_files(lagging: anyhow::Result<BTreeSet<String>>) {
    let problem = match lagging {
        Ok(masters) if masters.is_empty() => return,
        Ok(masters) => {
            format!("files of batch jobs could not be copied to {}", Vec::from_iter(masters).join(", "))
        }
        Err(error) => format!("cannot check that all masters have the files of batch jobs ({error:#})"),
    };
    eprintln!("warning: {problem}; keep `shipping/` in the work directories of replaced masters");
}

fn restore(
    from: &Path,
    work_dir: &Path,
    own: &HostPort,
    options: RestoreOptions,
) -> anyhow::Result<ExitCode> {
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
        return Err(
            CommandError::Usage("--credential has no effect when --from is a directory".to_owned()).into()
        );
    }
    if from.starts_with("zk://") {
        let why = "--from takes the HOST:PORT of the leading master, or a directory, but not a ZooKeeper URL";
        return Err(CommandError::Usage(why.to_owned()).into());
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
            "Tasks keep running, but no app or job is started or stopped until you have reviewed `mesos admin masters diff` \
             and run `mesos admin masters accept`"
        );
        if registry.has_accounts() {
            outln!("{}", review::REVOCATIONS_LOST);
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Retries `attempt` until its result is `good`, no master responds, access is denied, or the timeout
/// expires.
#[expect(clippy::disallowed_methods, reason = "not an actor; waits for an election")]
fn retry<T>(
    mut attempt: impl FnMut() -> anyhow::Result<T>,
    mut good: impl FnMut(&T) -> bool,
) -> anyhow::Result<T> {
    let deadline = Instant::now() + ELECTION_TIMEOUT;
    loop {
        let result = attempt();
        let done = match &result {
            Ok(value) => good(value),
            Err(error) => {
                matches!(error.downcast_ref(), Some(CommandError::NoAnswer(_) | CommandError::NotAllowed(_)))
            }
        };
        if done || Instant::now() > deadline {
            return result;
        }
        std::thread::sleep(RETRY_INTERVAL);
    }
}

fn group(masters: &[HostPort]) -> anyhow::Result<Group> {
    let parsed = |response: &Response| serde_json::from_str::<Group>(&response.body);
    let has_leader = |response: &Response| parsed(response).is_ok_and(|group| group.leader.is_some());
    let response = authorized(request(masters, "GET", "/master/masters", has_leader)?)?;
    if response.status != 200 {
        bail!("{}", response.body.trim());
    }
    parsed(&response).context("the response is not a list of masters")
}

/// If `error` says that no master leads, returns an error that names the masters that the quorum lacks.
pub(crate) fn explain_no_leader(client: &crate::client::Client, error: anyhow::Error) -> anyhow::Error {
    if !matches!(error.downcast_ref(), Some(mesos_client::Error::NoLeader(_))) {
        return error;
    }
    let (up, down) = probe(client.masters().iter().cloned());
    let Ok(group) = group(&up) else { return CommandError::NoLeader(error.to_string()).into() };
    let voters = group.masters.iter().filter(|it| it.voter);
    let voters: Vec<HostPort> = voters.filter_map(|it| it.master.parse().ok()).collect();
    let (up, _) = probe(voters.iter().filter(|it| !down.contains(it)).cloned());
    let silent: Vec<_> = voters.iter().filter(|it| !up.contains(it)).map(HostPort::to_string).collect();
    let (n_voters, n_up) = (voters.len(), voters.len() - silent.len());
    let quorum = n_voters / 2 + 1;
    CommandError::NoLeader(match &group.waits {
        Some(reason) => format!("there is no quorum yet: {reason}"),
        None if n_up < quorum => {
            format!(
                "there is no quorum: {n_up} of {n_voters} masters respond, and {quorum} are needed; start {}",
                silent.join(", ")
            )
        }
        None => format!("{error}; a quorum of masters responds, so check the network between them"),
    })
    .into()
}

/// Returns the masters that respond, and the others. Asks them in parallel, because each dead machine takes a timeout.
fn probe(masters: impl Iterator<Item = HostPort>) -> (Vec<HostPort>, Vec<HostPort>) {
    let responds = |master: &HostPort| match http::client().send(master, "GET", "/health", "") {
        // A master whose certificate lacks this name is running all the same.
        Err(mesos_client::Error::Connect { source, .. }) => source.kind() == std::io::ErrorKind::InvalidData,
        response => response.is_ok(),
    };
    let ask = |master: HostPort| std::thread::spawn(move || responds(&master));
    let probes: Vec<_> = masters.map(|master| (ask(master.clone()), master)).collect();
    let (mut up, mut down) = (Vec::new(), Vec::new());
    for (probe, master) in probes {
        if probe.join().unwrap_or(false) { up.push(master) } else { down.push(master) }
    }
    (up, down)
}

fn list(masters: &[HostPort]) -> anyhow::Result<ExitCode> {
    let mut n_answers = 0;
    let group = retry(
        || group(masters),
        |group| {
            n_answers += 1;
            group.leader.is_some() || (group.waits.is_some() && n_answers > MAX_RESPONSES_WITHOUT_GROUP)
        },
    )?;
    let has_leader = group.leader.is_some();
    // A master that knows the leader is about to join the group.
    if let Some(reason) = group.waits.as_ref().filter(|_| !has_leader) {
        bail!("this master belongs to no group yet: {reason}");
    }
    crate::output::print(&table(group));
    if !has_leader {
        bail!("no leader is elected; a quorum of these masters must be running and connected");
    }
    Ok(ExitCode::SUCCESS)
}

/// Tries each master, following redirects, until a response is `good`. Otherwise prefers the response of a
/// master that is a member of the group.
fn request(
    masters: &[HostPort],
    method: &str,
    path: &str,
    good: impl Fn(&Response) -> bool,
) -> anyhow::Result<Response> {
    let (mut answers, mut failures) = (Vec::new(), Vec::new());
    let http = http::client();
    for master in masters {
        match http.send(master, method, path, "") {
            Ok(response) => match http.follow_redirects(master, response, method) {
                Ok((_, response)) if good(&response) => return Ok(response),
                answer => answers.push(answer.map(|(_, response)| response).map_err(classify)),
            },
            Err(error @ Error::Tls(_)) => answers.push(Err(classify(error))),
            Err(error) => failures.push(with_causes(&error)),
        }
    }
    if answers.is_empty() {
        return Err(CommandError::NoAnswer(failures).into());
    }
    let in_group = |answer: &anyhow::Result<Response>| answer.as_ref().is_ok_and(|it| !is_without_group(it));
    answers.swap_remove(answers.iter().position(in_group).unwrap_or(0))
}

fn is_without_group(response: &Response) -> bool {
    serde_json::from_str::<Group>(&response.body).is_ok_and(|group| group.waits.is_some())
}

fn table(mut group: Group) -> String {
    group.masters.sort_by(|a, b| a.master.cmp(&b.master));
    let last = group.masters.iter().filter_map(|it| it.matched).max();
    let mut rows = vec![["MASTER", "ROLE", "BEHIND", "LAST_SEEN"].map(str::to_owned)];
    for member in &group.masters {
        let role = match (member.leader, member.voter) {
            (true, _) => "leader",
            (false, true) => "standby",
            (false, false) => "joining",
        };
        let behind = member.matched.zip(last).map(|(at, last)| last.saturating_sub(at).to_string());
        let heard = member.heard_ms_ago.map(|ms| format!("{:.1} s ago", ms as f64 / 1000.0));
        let or_dash = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
        rows.push([member.master.clone(), role.to_owned(), or_dash(behind), or_dash(heard)]);
    }
    let width = |n: usize| rows.iter().map(|row| row[n].chars().count()).max().unwrap_or(0);
    let (first, second, third) = (width(0), width(1), width(2));
    let lines = rows.iter().map(|[master, role, behind, heard]| {
        format!("{master:first$}  {role:second$}  {behind:third$}  {heard}").trim_end().to_owned() + "\n"
    });
    format!("{}term {}\n", lines.collect::<String>(), group.term)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::{Command, parse};
    use crate::commands::admin::{AdminCommand, AdminFlags};

    #[test]
    fn add_takes_the_new_master_apart_from_the_masters_to_ask() {
        let cli = parse(&["mesos", "admin", "masters", "add", "m4", "--master=m1,m2"]);
        let Command::Admin(AdminFlags { command: AdminCommand::Masters(flags) }) = cli else {
            panic!("parsed as another command")
        };
        let Some(MastersCommand::Add(MemberArgs { changed, cluster })) = flags.command else {
            panic!("parsed as another change");
        };
        let master = cluster.masters().unwrap();
        assert_eq!(
            (changed.to_string().as_str(), master.to_string().as_str()),
            ("m4:5050", "m1:5050,m2:5050")
        );
    }

    #[test]
    fn a_member_is_found_by_another_name_of_its_address() {
        let member = |master: &str| Member {
            master: master.to_owned(),
            voter: true,
            leader: false,
            matched: None,
            heard_ms_ago: None,
        };
        let masters = vec![member("127.0.0.1:1"), member("127.0.0.1:2")];
        let group = Group { term: 1, leader: None, waits: None, masters };
        let found = |name: &str| group.member_at(&name.parse().unwrap()).map(|it| it.to_string());
        assert_eq!(found("localhost:2").as_deref(), Some("127.0.0.1:2"));
        assert_eq!((found("localhost:3"), found("127.0.0.2:1")), (None, None));
    }

    #[test]
    fn the_table_shows_the_leader_and_the_lag_of_the_others() {
        let group = r#"{"term":7,"leader":"m1:5050","masters":[
            {"master":"m1:5050","id":"1","voter":true,"leader":true,"matched":120},
            {"master":"master-2.example:5050","id":"2","voter":true,"leader":false,"matched":118,"heard_ms_ago":49},
            {"master":"m3:5050","id":"3","voter":false,"leader":false}]}"#;
        let group: Group = serde_json::from_str(group).unwrap();
        assert_eq!(
            table(group),
            "\
MASTER                 ROLE     BEHIND  LAST_SEEN
m1:5050                leader   0       -
m3:5050                joining  -       -
master-2.example:5050  standby  2       0.0 s ago
term 7
"
        );
    }
}
