//! `mesos nodes leave`: undoes `mesos join`.
//!
//! 1. The agent is drained, stopped and cleaned up, and only then revoked, so that no task overlaps with its replacement.
//! 2. The master leaves the Raft group, and is revoked and stopped.
//! 3. A daemon's keys and settings go last, so running an interrupted command again resumes it.
//! 4. No volume is deleted, and neither is the state of a master whose departure the other masters have not confirmed.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, bail};
use clap::{ArgAction, Args};
use mesos_auth::directory::nodes::NodeRole::{self, Agent, Master};
use mesos_auth::directory::nodes::{LeaveRequest, LeaveStep};
use mesos_detector::{HostPort, Masters};

use super::daemon::Daemon;
use super::diagnosis::is_removed;
use super::layout::{Layout, LayoutFlags};
use super::remove;
use crate::client::ClusterFlags;
use crate::commands::masters::change_membership;
use crate::error::CommandError;
use crate::keys::enroll::{current_authority, members, send_to_any};
use crate::keys::renewal::is_local;
use crate::output::{counted, outln};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Args, Debug, Clone)]
pub(crate) struct LeaveFlags {
    /// Do not ask for confirmation.
    #[arg(short = 'y', long = "yes", default_value_t = false, action = ArgAction::Set)]
    yes: bool,
    /// Kill the tasks, and do not tell the cluster: for the last master, or if no master answers.
    #[arg(long = "force", default_value_t = false, action = ArgAction::Set)]
    force: bool,
    #[command(flatten)]
    layout: LayoutFlags,
}

pub(crate) fn run(flags: LeaveFlags) -> anyhow::Result<()> {
    let layout = flags.layout.layout()?;
    let has = |role| Daemon::new(&layout, role).is_configured() || layout.keys(role).dir().exists();
    if !has(Agent) && !has(Master) {
        let why = format!(
            "`{}` has no keys of a cluster; use the same user and --dir as for `mesos join`",
            layout.config_dir().display()
        );
        return Err(CommandError::NotFound(why).into());
    }
    let masters = (!flags.force).then(|| reach(&layout, has(Master))).transpose()?;
    if !flags.yes {
        let fate = if flags.force { "are killed" } else { "are moved or killed" };
        crate::change::confirm(
            "",
            &format!("this machine leaves its cluster for good, and its tasks {fate}"),
        )?;
    }
    if has(Agent) {
        remove_agent(&layout, masters.as_deref())?;
    }
    if has(Master) {
        remove_master(&layout, masters.as_deref())?;
    }
    [Masters::learned_file(&layout.masters_file()), layout.masters_file()]
        .iter()
        .try_for_each(|it| remove(it))?;
    if flags.force {
        eprintln!(
            "if the cluster still exists, run `mesos nodes remove` there, after `mesos masters remove` for a master"
        );
    }
    Ok(())
}

/// Returns the members of the Raft group, if they can take this machine out.
fn reach(layout: &Layout, has_master: bool) -> anyhow::Result<Vec<HostPort>> {
    let ask = || {
        let http = layout.keys(if has_master { Master } else { Agent }).anonymous_client()?;
        members(&http, &Masters::File(layout.masters_file()).hosts()?)
    };
    let masters = ask().context("the cluster must answer; --force leaves without telling it")?;
    if has_master && own_entry(layout, &masters)?.is_some() && masters.len() == 1 {
        let why = "this is the cluster's only master; add another with `mesos join --master`, or pass --force to end the cluster";
        return Err(CommandError::Conflict(why.to_owned()).into());
    }
    Ok(masters)
}

/// Returns this machine's master among the members, unless it has left them.
fn own_entry<'a>(layout: &Layout, masters: &'a [HostPort]) -> anyhow::Result<Option<&'a HostPort>> {
    let daemon = Daemon::new(layout, Master);
    if !daemon.is_configured() {
        return Ok(None);
    }
    let (settings, (ip, port)) = (daemon.settings()?, daemon.listener()?);
    let ip = settings.get("advertise_ip").and_then(|it| it.parse().ok()).or(ip);
    let has_own_address = |it: &HostPort| match ip {
        Some(ip) => it.resolve().is_ok_and(|all| all.iter().any(|it| it.ip() == ip)),
        None => is_local(it),
    };
    let is_own = |it: &&HostPort| {
        it.port() == port && (settings.get("hostname") == Some(it.host()) || has_own_address(it))
    };
    match Vec::from_iter(masters.iter().filter(is_own))[..] {
        [one, other, ..] => bail!(
            "{one} and {other} may both be this master; run `mesos masters remove`, and then pass --force"
        ),
        [one] => Ok(Some(one)),
        [] => Ok(None),
    }
}

#[expect(clippy::disallowed_methods, reason = "not an actor; waits for the cluster")]
fn remove_agent(layout: &Layout, masters: Option<&[HostPort]>) -> anyhow::Result<()> {
    let (keys, daemon) = (layout.keys(Agent), Daemon::new(layout, Agent));
    let masters = masters.filter(|_| keys.has_certificate());
    let take = |step, masters: &[HostPort]| -> anyhow::Result<usize> {
        // The keys may have been rotated while the agent was down.
        let http = keys.anonymous_client()?;
        let authority =
            masters.iter().find_map(|it| current_authority(&http, it)).context("no master answers")?;
        let body = serde_json::to_string(&LeaveRequest { csr: keys.csr(&authority)?, step })?;
        Ok(send_to_any(&http, masters, "POST", "/master/nodes/leave", &body)?.parse()?)
    };
    if let Some(masters) = masters.filter(|_| daemon.is_listening()) {
        let (mut shown, mut hint) = (0, ". To kill them now, run `mesos nodes stop` and repeat this command");
        while let n_tasks @ 1.. = take(LeaveStep::Drain, masters).context("could not drain the agent")? {
            if std::mem::replace(&mut shown, n_tasks) != n_tasks {
                eprintln!("draining: {} left{}", counted(n_tasks as f64, "task"), std::mem::take(&mut hint));
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }
    daemon.stop()?;
    daemon.clean_up()?;
    masters.iter().try_for_each(|masters| take(LeaveStep::Revoke, masters).map(drop))?;
    uninstall(layout, Agent, remove)?;
    outln!(
        "the agent has left; its sandboxes, images and volumes stay in {}",
        layout.work_dir(Agent).display()
    );
    Ok(())
}

fn remove_master(layout: &Layout, masters: Option<&[HostPort]>) -> anyhow::Result<()> {
    let (keys, daemon) = (layout.keys(Master), Daemon::new(layout, Master));
    let Some(masters) = masters else {
        daemon.stop()?;
        // A backup is useless without the keys.
        let suffix = format!("left-{}", crate::output::now() as u64);
        let keep = |dir: &Path| {
            let kept = dir.with_extension(&suffix);
            if dir.exists() {
                std::fs::rename(dir, &kept)
                    .with_context(|| format!("could not rename `{}`", dir.display()))?;
                outln!("kept {}", kept.display());
            }
            Ok(())
        };
        keep(&layout.work_dir(Master).join("registry"))?;
        uninstall(layout, Master, keep)?;
        outln!("the master has left");
        return Ok(());
    };
    let (http, own) = (keys.client()?, own_entry(layout, masters)?);
    let others = Vec::from_iter(masters.iter().filter(|it| Some(*it) != own).cloned());
    if let Some(own) = own {
        change_membership(&ClusterFlags::of_node(masters, keys.dir()), "remove", own.clone())
            .context("could not leave the Raft group")?;
    }
    // This is refused for a member of the group, so no member is stopped.
    if keys.has_certificate() && !is_removed(&http, &Masters::Listed(others.clone())) {
        send_to_any(
            &http,
            &others,
            "POST",
            &format!("/master/nodes/remove?name={}", keys.certificate()?.name),
            "",
        )?;
    }
    daemon.stop()?;
    // The directory itself may be a mount point.
    std::fs::read_dir(layout.work_dir(Master))
        .into_iter()
        .flatten()
        .try_for_each(|it| remove(&it?.path()))?;
    uninstall(layout, Master, remove)?;
    outln!("the master has left; the cluster has {}", counted(others.len() as f64, "master"));
    Ok(())
}

fn uninstall(
    layout: &Layout,
    role: NodeRole,
    dispose_of_keys: impl Fn(&Path) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    Daemon::new(layout, role).disable()?;
    [layout.pid_file(role), layout.generated_settings(role)].iter().try_for_each(|it| remove(it))?;
    dispose_of_keys(layout.keys(role).dir())
}
