//! Measures whether a reregistration storm delays heartbeats and pings in a group of three masters.

use std::io;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use libprocess::Upid;
use mesos_testkit::{Cluster, Daemon, Role};
use serde_json::Value;

use super::storm::{INTERVAL, Storm, observed};
use super::{Result, registry};
use crate::agents::Fleet;
use crate::host::eventually;
use crate::http::{Connection, get_json, request};
use crate::{is_full, sized};

/// The time between two pings of an agent.
pub const PING_INTERVAL: Duration = Duration::from_secs(2);

/// The results of one storm.
pub struct Figures {
    /// From the first reregistration sent to the last one acknowledged.
    pub seconds: f64,
    /// The longest time for which the leader received nothing from one of the other masters.
    pub heartbeat_gap_ms: f64,
    /// The longest time between two pings of an agent that was registered before the storm.
    pub ping_gap_seconds: f64,
    /// The longest time between two of the leader's responses to `/master/masters`.
    pub answer_gap_ms: f64,
}

/// Runs a storm with the masters in their own OS processes and the agents in this process. 1,000 agents are
/// registered and pinged beforehand.
///
/// # Errors
///
/// Fails if setup fails, leadership changes, or the leader loses an agent.
pub fn in_a_group(storm: Storm) -> Result<Figures> {
    let mut cluster = three_masters(storm.n_agents)?;
    let address = cluster.machines[0].address(Role::Master);
    let leader = Upid::new(mesos_master::PROCESS_ID, address);
    let n_early = sized(1_000);
    let early = Fleet::start(&leader, 10, 0..n_early, storm.n_tasks)?;
    let late = Fleet::start(&leader, storm.n_nodes, n_early..storm.n_agents, storm.n_tasks)?;
    eventually("every node is linked to the leader", || early.is_linked() && late.is_linked())?;
    early.reregister();
    eventually("the early agents are registered", || early.is_reregistered())?;
    let n_pings = || early.counters.n_pings.load(Ordering::Relaxed);
    eventually("the early agents are pinged", || n_pings() >= 2 * n_early)?;
    let mut connection = Connection::open(address)?;
    let before = Status::ask(&mut connection)?;
    let (mut heartbeat_gap_ms, mut answer_gap_ms) = (0.0f64, 0.0f64);
    let start = Instant::now();
    let others_reregister = || {
        late.reregister();
        eventually("every agent is registered", || late.is_reregistered())?;
        Ok(start.elapsed().as_secs_f64())
    };
    let seconds = observed(others_reregister, || {
        let asked = Instant::now();
        let now = Status::ask(&mut connection)?;
        answer_gap_ms = answer_gap_ms.max((asked.elapsed() + INTERVAL).as_secs_f64() * 1e3);
        heartbeat_gap_ms = heartbeat_gap_ms.max(now.heartbeat_gap_ms);
        if (now.term, &now.leader) != (before.term, &before.leader) {
            let (was, term) = (&before.leader, before.term);
            let what =
                format!("the leader changed from {was} (term {term}) to {} (term {})", now.leader, now.term);
            return Err(io::Error::other(what));
        }
        Ok(())
    })?;
    // Wait until every early agent has been pinged after the storm, so that the longest gap is recorded.
    let n_pings_before = n_pings();
    eventually("the early agents are pinged after the storm", || n_pings() >= n_pings_before + 2 * n_early)?;
    let metrics = get_json(address, "/metrics/snapshot")?;
    let (active, lost) = (&metrics["master/slaves_active"], &metrics["master/slave_removals"]);
    if (active.as_f64(), lost.as_f64()) != (Some(storm.n_agents as f64), Some(0.0)) {
        return Err(format!("{active} of {} agents are active, {lost} were removed", storm.n_agents).into());
    }
    let ping_gap = Duration::from_micros(early.counters.ping_gap_us_max.load(Ordering::Relaxed));
    // The standbys first, so that none of them is elected.
    cluster.masters.iter_mut().rev().for_each(Daemon::kill);
    early.stop();
    late.stop();
    Ok(Figures { seconds, heartbeat_gap_ms, ping_gap_seconds: ping_gap.as_secs_f64(), answer_gap_ms })
}

/// The leader's response to `/master/masters`.
struct Status {
    term: u64,
    leader: String,
    heartbeat_gap_ms: f64,
    n_voters: usize,
    /// Whether the other masters have replicated the whole log.
    caught_up: bool,
}

impl Status {
    fn ask(connection: &mut Connection) -> io::Result<Status> {
        let mut body = Vec::new();
        connection.get("/master/masters", &mut body)?;
        let group: Value = serde_json::from_slice(&body)?;
        let members = group["masters"].as_array().map(Vec::as_slice).unwrap_or_default();
        let heard = |it: &Value| it["heard_ms_ago"].as_f64();
        let last = members.iter().filter_map(|it| it["matched"].as_u64()).max();
        Ok(Status {
            term: group["term"].as_u64().unwrap_or_default(),
            leader: group["leader"].as_str().unwrap_or("nobody").to_owned(),
            heartbeat_gap_ms: members.iter().filter_map(heard).fold(0.0, f64::max),
            n_voters: members.iter().filter(|it| it["voter"] == true).count(),
            caught_up: members.iter().all(|it| it["matched"].as_u64() == last),
        })
    }
}

/// The first master starts with a prepared registry, and the other two join its group.
fn three_masters(n_agents: usize) -> Result<Cluster> {
    let ping_interval = if is_full() { PING_INTERVAL } else { PING_INTERVAL / 2 };
    let ping = format!("--agent_ping_timeout={}secs", ping_interval.as_secs());
    let mut cluster = crate::masters::cluster()?.masters(3).master_flags(&[&ping]).build();
    registry::prepare(&cluster.machines[0].dir.join("master/registry"), n_agents)?;
    (0..3).for_each(|n| cluster.start_master(n));
    let leader = cluster.machines[cluster.leader()].address(Role::Master);
    for n in 1..3 {
        eventually("the master waits to be added", || cluster.json(n, "/masters")["waits"].is_string())?;
        request(
            leader,
            "POST",
            &format!("/masters/add?master={}", cluster.machines[n].master()),
            &Value::Null,
        )?;
        eventually("the master belongs to the group", || {
            let status = Connection::open(leader).and_then(|mut connection| Status::ask(&mut connection));
            status.is_ok_and(|it| it.n_voters == n + 1 && it.caught_up)
        })?;
    }
    Ok(cluster)
}
