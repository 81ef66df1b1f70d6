//! `mesos admin nodes`: manages the masters and agents of a managed cluster, and its join tokens.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::bail;
use clap::{ArgAction, Args, Subcommand};
use mesos_auth::directory::nodes::{
    JoinTokenRow, NodeRole, NodeRow, NodeState, RotationStatus, join_token_id,
};

use crate::change::ChangeFlags;
use crate::client::{Client, ClusterFlags, percent_encode};
use crate::error::CommandError;
use crate::keys::enroll::send_to_any;
use crate::keys::token::JoinToken;
use crate::lists::{List, ListFlags, column};
use crate::output::{now, outln, span};
use crate::setup::daemon::Daemon;
use crate::setup::layout::LayoutFlags;
use crate::setup::leave::{self, LeaveFlags};
use crate::{flags, http};

static NODES: List<NodeRow> = List {
    columns: &[
        column("HOST", |row| row.hostname.clone()),
        column("ADDRESS", |row| row.address.clone()),
        column("STATE", |row| row.state.to_string()),
        column("VERSION", |row| row.version.clone().unwrap_or_else(|| "-".to_owned())),
        column("JOINED", |row| format!("{} ago", span((now() - row.joined_at as f64).max(0.0)))),
        column("CERTIFICATE", |row| match row.expires_at {
            Some(at) if row.state != NodeState::Revoked => time_left(at),
            _ => "-".to_owned(),
        }),
        column("NAME", |row| row.name.clone()),
    ],
    ..List::of("nodes", &["name", "hostname", "address"])
};

static TOKENS: List<JoinTokenRow> = List {
    columns: &[
        column("ID", |row| row.id.clone()),
        column("ROLE", |row| row.role.to_string()),
        column("VALID", |row| time_left(row.expires_at)),
        column("CREATOR", |row| row.creator.clone().unwrap_or_default()),
    ],
    ..List::of("join tokens", &["id"])
};

fn time_left(expires_at: u64) -> String {
    let left = expires_at as f64 - now();
    if left > 0.0 { format!("{} left", span(left)) } else { "expired".to_owned() }
}

#[derive(Args, Debug, Clone)]
#[command(args_conflicts_with_subcommands = true, subcommand_precedence_over_arg = true)]
#[command(after_help = "Examples:
  mesos admin nodes                                the masters and agents that have joined
  mesos admin nodes token                          a token for `mesos join`
  mesos admin nodes token --role=master --for=10mins
  mesos admin nodes remove a71                     lock a machine out
  mesos admin nodes rotate-keys                    after the theft of a master, or of a copy of its keys
  sudo mesos admin nodes start                     start this machine's daemons, also without systemd
  sudo mesos admin nodes leave                     drain this machine, and undo `mesos join`")]
pub(crate) struct NodesFlags {
    #[command(subcommand)]
    command: Option<NodesCommand>,
    #[command(flatten)]
    list: ListFlags,
}

#[derive(Subcommand, Debug, Clone)]
enum NodesCommand {
    /// Create a token for `mesos join`, and print it. It admits any number of machines until it expires.
    Token {
        /// What may join. A token for masters gives access to the cluster's keys.
        #[arg(long = "role", default_value = "agent")]
        role: NodeRole,
        /// How long the token is valid.
        #[arg(long = "for", value_name = "DURATION", default_value = "1hrs", value_parser = flags::duration)]
        lifetime: Duration,
        /// Also certify this hostname or IP address, for an agent that connects from another address. Repeatable.
        #[arg(long = "host", value_name = "NAME", action = ArgAction::Append)]
        hosts: Vec<String>,
        #[command(flatten)]
        cluster: ClusterFlags,
    },
    /// List the valid join tokens.
    Tokens(ListFlags),
    /// Revoke a join token. Machines that have joined are not affected.
    Revoke {
        /// The token, or its ID from `mesos admin nodes tokens`.
        id: String,
        #[command(flatten)]
        change: ChangeFlags,
    },
    /// Revoke the certificates of a machine's master and agent, which disconnects them for good.
    Remove {
        /// The machine's hostname or IP address, or the name of one node.
        node: String,
        #[command(flatten)]
        change: ChangeFlags,
    },
    /// Replace the CA and the cluster key. Tasks keep running, and secrets and the tokens of accounts stay valid.
    ///
    /// Remove a stolen master first, with `mesos admin masters remove` and `mesos admin nodes remove`. Join tokens are revoked. The
    /// cluster has no leader for some seconds. See docs/secure.md#rotate-the-keys.
    RotateKeys {
        /// How long to wait for every node to take over the new keys. The rotation continues without this command.
        #[arg(long = "timeout", value_name = "DURATION", default_value = "2mins", value_parser = flags::duration)]
        timeout: Duration,
        #[command(flatten)]
        change: ChangeFlags,
    },
    /// Start the daemons that `mesos init` or `mesos join` set up on this machine.
    Start(LayoutFlags),
    /// Stop the daemons of this machine. Tasks of checkpointing frameworks keep running.
    Stop(LayoutFlags),
    /// Take this machine out of its cluster, so that it can join another.
    ///
    /// Drains the agent, stops the daemons, revokes their certificates, and removes their firewall rules, devices and routes.
    /// Volumes stay on the disk, and so do a master's state and keys. To cancel during the drain, press Ctrl-C, and then run
    /// `mesos agents reactivate`. If it fails, correct the cause and run it again.
    Leave(LeaveFlags),
}

pub(crate) fn run(flags: NodesFlags) -> anyhow::Result<ExitCode> {
    let Some(command) = flags.command else {
        return flags.list.print(&NODES, nodes).map(|()| ExitCode::SUCCESS);
    };
    match command {
        NodesCommand::Tokens(list) => {
            list.print(&TOKENS, |client| client.get_json("/master/nodes/tokens"))?
        }
        NodesCommand::Token { role, lifetime, hosts, cluster } => {
            if role == NodeRole::Master && !hosts.is_empty() {
                let why = "--host has no effect on masters, which take further names from --allowed_hosts";
                bail!(CommandError::Usage(why.to_owned()));
            }
            let leader = cluster.client()?.leader()?;
            outln!("{}", JoinToken::create(&http::client(), &[leader], role, lifetime, hosts)?);
        }
        NodesCommand::Revoke { id, change } => {
            let id = id.parse::<JoinToken>().map_or(id, |token| join_token_id(&token.secret));
            let client = change.client()?;
            change.confirm(&format!("revoke the join token {id}"), false)?;
            post(&client, &format!("/master/nodes/revoke?id={}", percent_encode(&id)))?;
            outln!("revoked the join token {id}");
        }
        NodesCommand::Remove { node, change } => {
            let client = change.client()?;
            let rows = find(nodes(&client)?, &node)?;
            let described = Vec::from_iter(rows.iter().map(|it| format!("{} on {}", it.name, it.hostname)));
            let plan = format!("remove {}, which disconnects it and its tasks", described.join(" and "));
            change.confirm(&plan, true)?;
            for NodeRow { name, hostname, .. } in rows {
                post(&client, &format!("/master/nodes/remove?name={name}"))?;
                outln!("removed {name} on {hostname}");
            }
        }
        NodesCommand::RotateKeys { timeout, change } => rotate_keys(&change, timeout)?,
        NodesCommand::Start(layout) => {
            // A failed master must not keep the machine's agent down.
            let mut result = Ok(());
            for (role, mut daemon) in daemons(&layout)? {
                match daemon.start_and_register() {
                    Ok(true) => outln!("the {role} is running"),
                    Ok(false) => {
                        outln!("the {role} is running, but has not registered yet; see `mesos status`")
                    }
                    Err(error) if result.is_ok() => result = Err(error),
                    Err(error) => eprintln!("mesos: {error:#}"),
                }
            }
            result?;
        }
        NodesCommand::Leave(flags) => leave::run(flags)?,
        NodesCommand::Stop(layout) => {
            for (role, daemon) in daemons(&layout)?.into_iter().rev() {
                daemon.stop()?;
                outln!("the {role} is stopped");
            }
        }
    }
    Ok(ExitCode::SUCCESS)
}

#[expect(clippy::disallowed_methods, reason = "not an actor; waits for the cluster")]
fn rotate_keys(change: &ChangeFlags, timeout: Duration) -> anyhow::Result<()> {
    const PATH: &str = "/master/nodes/rotation";
    let client = change.client()?;
    change.confirm("replace the CA and the cluster key, and revoke all join tokens", true)?;
    let mut status: RotationStatus =
        client.parse(&send_to_any(&http::client(), &[client.leader()?], "POST", PATH, "")?)?;
    let (started, mut shown) = (std::time::Instant::now(), String::new());
    while !status.masters_are_done || !status.agents_left.is_empty() {
        let masters = (!status.masters_are_done).then_some("the masters");
        let left: Vec<_> = masters.into_iter().chain(status.agents_left.iter().map(String::as_str)).collect();
        let more = if left.len() > 8 { format!(" and {} more", left.len() - 8) } else { String::new() };
        let left = left[..left.len().min(8)].join(", ") + &more;
        if started.elapsed() > timeout {
            bail!(CommandError::TimedOut(format!(
                "the keys are rotated, but {left} did not take them over. An agent that is down does so when it starts; \
                 `mesos admin nodes remove` locks it out instead"
            )));
        }
        if left != shown {
            eprintln!("waiting for {left}");
            shown = left;
        }
        std::thread::sleep(Duration::from_millis(500));
        // There is an election, and its winner may not have the new keys yet. A certificate of this machine changes too.
        let http = http::reloaded_client()?;
        let answers =
            client.masters().iter().filter_map(|it| http.send(it, "GET", PATH, "").ok()?.into_ok_body().ok());
        let mut answers = answers.filter_map(|it| serde_json::from_str::<RotationStatus>(&it).ok());
        status = answers.find(|it| it.generation >= status.generation).unwrap_or(status);
    }
    outln!("rotated the keys; the fingerprint of the new CA is {}", status.fingerprint);
    eprintln!("back up the new keys: docs/secure.md#keep-the-keys");
    Ok(())
}

fn nodes(client: &Client) -> anyhow::Result<Vec<NodeRow>> {
    let mut rows: Vec<NodeRow> = client.get_json("/master/nodes")?;
    rows.sort_by(|a, b| a.hostname.cmp(&b.hostname));
    Ok(rows)
}

/// Finds one node, or the master and the agent at one address. Hostnames are not unique, and a stolen agent can report any
/// hostname. The master comes first, because its removal may be refused.
fn find(mut rows: Vec<NodeRow>, word: &str) -> Result<Vec<NodeRow>, CommandError> {
    rows.retain(|row| {
        row.name == word || (row.state != NodeState::Revoked && (row.hostname == word || row.address == word))
    });
    let is_agent = |row: &NodeRow| NodeRole::of(&row.name) == Some(NodeRole::Agent);
    rows.sort_by_key(is_agent);
    // A machine has two daemons, and may have had others before. Their keys are valid too.
    let is_one_machine = rows.iter().all(|row| row.address == rows[0].address);
    if !is_one_machine || has_live_twins(&rows) {
        let names: Vec<_> =
            rows.iter().map(|row| format!("{} at {} ({})", row.name, row.address, row.state)).collect();
        return Err(CommandError::Usage(format!(
            "`{word}` matches several nodes; name one of {}",
            names.join(", ")
        )));
    }
    if rows.is_empty() {
        return Err(CommandError::NotFound(format!("no node `{word}`; `mesos admin nodes` lists them")));
    }
    Ok(rows)
}

/// Returns whether two nodes of one role run side by side, so that the host does not tell which one is meant.
fn has_live_twins(rows: &[NodeRow]) -> bool {
    let count = |role| {
        rows.iter()
            .filter(|it| NodeRole::of(&it.name) == Some(role) && it.state != NodeState::Replaced)
            .count()
    };
    count(NodeRole::Master) > 1 || count(NodeRole::Agent) > 1
}

fn post(client: &Client, path: &str) -> anyhow::Result<()> {
    send_to_any(&http::client(), &[client.leader()?], "POST", path, "").map(drop)
}

/// Returns this machine's daemons, in the order in which they start.
fn daemons(flags: &LayoutFlags) -> anyhow::Result<Vec<(NodeRole, Daemon)>> {
    let layout = flags.layout()?;
    let mut daemons =
        Vec::from([NodeRole::Master, NodeRole::Agent].map(|role| (role, Daemon::new(&layout, role))));
    daemons.retain(|(_, daemon)| daemon.is_configured());
    if daemons.is_empty() {
        let why = format!(
            "`mesos init` and `mesos join` have set up nothing in `{}`; use the same user and --dir as for them",
            layout.config_dir().display()
        );
        bail!(CommandError::NotFound(why));
    }
    Ok(daemons)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hostname_names_both_nodes_of_one_machine_and_never_two_machines() {
        let found = |nodes: [(&str, &str); 2]| {
            let rows = nodes.map(|(name, address)| NodeRow {
                name: name.to_owned(),
                hostname: "m1".to_owned(),
                address: address.to_owned(),
                state: NodeState::Down,
                version: None,
                joined_at: 0,
                expires_at: None,
            });
            find(rows.into(), "m1").ok().map(|rows| Vec::from_iter(rows.into_iter().map(|it| it.name)))
        };
        assert_eq!(
            found([("agent:a", "10.0.0.1"), ("master:m", "10.0.0.1")]).unwrap(),
            ["master:m", "agent:a"]
        );
        assert_eq!(found([("agent:a", "10.0.0.2"), ("master:m", "10.0.0.1")]), None);
        assert_eq!(found([("agent:a", "10.0.0.1"), ("agent:b", "10.0.0.1")]), None);
    }
}
