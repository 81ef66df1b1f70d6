//! Asks the masters for their Raft group, which works without a leader.

use std::net::SocketAddr;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, bail};
use libprocess::interfaces::external_ips;
use mesos_api::error::with_causes;
use mesos_client::Error;
use mesos_detector::HostPort;
use serde::Deserialize;

use crate::client::{authorized, classify};
use crate::error::CommandError;
use crate::http::{self, Response};

/// How long to wait for the masters to elect and agree on a leader.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// A master that just started is briefly in no group. `list` reports that only after this many responses.
const MAX_RESPONSES_WITHOUT_GROUP: u32 = 30;

/// The response of `/masters`.
#[derive(Deserialize)]
pub struct Group {
    term: u64,
    leader: Option<String>,
    /// Why the master has not joined a group yet.
    waits: Option<String>,
    masters: Vec<Member>,
}

impl Group {
    /// Returns the only member that is at `named`, under whichever hostname or IP address it is listed.
    pub fn member_at(&self, named: &HostPort) -> Option<HostPort> {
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
    pub fn is_from_leader(&self) -> bool {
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

/// Retries `attempt` until its result is `good`, no master responds, access is denied, or the timeout
/// expires.
pub fn retry<T>(
    attempt: impl FnMut() -> anyhow::Result<T>,
    mut good: impl FnMut(&T) -> bool,
) -> anyhow::Result<T> {
    crate::poll::poll(ELECTION_TIMEOUT, RETRY_INTERVAL, attempt, |result| match result {
        Ok(value) => good(value),
        Err(error) => {
            matches!(error.downcast_ref(), Some(CommandError::NoAnswer(_) | CommandError::NotAllowed(_)))
        }
    })
}

pub fn group(masters: &[HostPort]) -> anyhow::Result<Group> {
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

pub fn list(masters: &[HostPort]) -> anyhow::Result<ExitCode> {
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
pub fn request(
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
        bail!(CommandError::NoAnswer(failures));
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
    let mut rows = Vec::new();
    for member in &group.masters {
        let role = match (member.leader, member.voter) {
            (true, _) => "leader",
            (false, true) => "standby",
            (false, false) => "joining",
        };
        let behind = member.matched.zip(last).map(|(at, last)| last.saturating_sub(at).to_string());
        let heard = member.heard_ms_ago.map(|ms| format!("{:.1} s ago", ms as f64 / 1000.0));
        let or_dash = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
        rows.push(vec![member.master.clone(), role.to_owned(), or_dash(behind), or_dash(heard)]);
    }
    let heads = ["MASTER", "ROLE", "BEHIND", "LAST_SEEN"].map(|it| (it, false));
    format!("{}term {}\n", crate::output::Rows::new(heads.to_vec(), true).lines(&rows), group.term)
}

#[cfg(test)]
mod tests {
    use super::*;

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
