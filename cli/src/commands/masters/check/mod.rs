//! `mesos admin masters import --check`: reads a running Apache Mesos cluster, and lists what would not carry over.
//!
//! It sends only `GET` requests, to endpoints that every version since 1.0 has.

mod flags;
mod report;
mod workloads;

use std::collections::BTreeMap;
use std::io::{BufReader, IsTerminal};
use std::path::Path;
use std::process::ExitCode;

use anyhow::Context;
use indicatif::{ProgressBar, ProgressDrawTarget};
use mesos_api::error::with_causes;
use mesos_auth::Account;
use mesos_client::{Error, HttpClient};
use mesos_detector::HostPort;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use self::flags::{Daemon, FlagChecker, Flags};
use self::report::{Report, Severity, Subject};
use self::workloads::{Agent, Framework};
use crate::client::{authorized, classify};
use crate::http;
use crate::output::{self, counted};

/// How many agents are asked at once. Each agent that is down takes a timeout.
const CONCURRENT_REQUESTS: usize = 32;

#[derive(Deserialize)]
struct FlagsResponse {
    flags: Flags,
}

#[derive(Deserialize)]
struct AgentsResponse {
    slaves: Vec<Agent>,
    /// The agents that have not reregistered since the last failover.
    #[serde(default)]
    recovered_slaves: Vec<RecoveredAgent>,
}

#[derive(Deserialize)]
struct RecoveredAgent {
    hostname: String,
}

#[derive(Deserialize)]
struct FrameworksResponse {
    frameworks: Vec<Framework>,
    #[serde(default)]
    completed_frameworks: Vec<Framework>,
}

/// Prints the report. Exits with 1 if something blocks the migration or could not be checked.
pub(super) fn run(
    master: &HostPort,
    agent_credential: Option<&Path>,
    mesos: clap::Command,
) -> anyhow::Result<ExitCode> {
    let client = http::client();
    let agent_client = match agent_credential {
        Some(path) => client.clone().with_authorization(Account::read(path)?.basic()),
        None => client.for_agents(),
    };
    let leader = find_leader(&client, master)?;
    let context = |what: &str| format!("could not read the {what} of {leader}");
    let agents: AgentsResponse =
        get(&client, &leader, "/master/slaves").with_context(|| context("agents"))?;
    let frameworks: FrameworksResponse =
        get(&client, &leader, "/master/frameworks").with_context(|| context("frameworks"))?;

    let (mut report, mut checker) = (Report::default(), FlagChecker::new(mesos));
    let subject = Subject::Master(leader.to_string());
    match get::<FlagsResponse>(&client, &leader, "/master/flags") {
        Ok(response) => checker.check(Daemon::Master, &response.flags, &subject, &mut report),
        Err(error) => unreadable_flags(&error, "--credential", &subject, &mut report),
    }
    let mut isolations = BTreeMap::new();
    for (agent, flags) in agents.slaves.iter().zip(flags_of_agents(&agent_client, &agents.slaves)) {
        let subject = Subject::Agent(agent.hostname.clone());
        match &flags {
            Ok(flags) => checker.check(Daemon::Agent, flags, &subject, &mut report),
            Err(error) => unreadable_flags(error, "--agent-credential", &subject, &mut report),
        }
        workloads::check_agent(agent, flags.as_ref().ok(), &mut report);
        isolations.extend(flags.ok().and_then(|mut it| Some((agent.id.as_str(), it.remove("isolation")?))));
    }
    for agent in agents.recovered_slaves {
        let advice = "Check again when it has reregistered.";
        report.add(Severity::Unchecked, "An agent is not connected", advice, &Subject::Agent(agent.hostname));
    }
    frameworks.frameworks.iter().for_each(|it| workloads::check_scheduler(it, &mut report));
    let all = || frameworks.frameworks.iter().chain(&frameworks.completed_frameworks);
    all().for_each(|it| workloads::check_tasks(it, &isolations, &mut report));
    workloads::check_addresses(&agents.slaves, &frameworks.frameworks, &subject, &mut report);

    output::print(&output::wrapped(&format!(
        "The cluster of {leader} has {}, {} and {}, including completed tasks.\n\n{report}",
        counted(agents.slaves.len() as f64, "agent"),
        counted(frameworks.frameworks.len() as f64, "framework"),
        counted(all().map(|it| it.tasks().count()).sum::<usize>() as f64, "task"),
    )));
    Ok(if report.is_clear() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// A standby redirects `/slaves`, but answers `/flags` itself.
fn find_leader(client: &HttpClient, master: &HostPort) -> anyhow::Result<HostPort> {
    let response = http::send(master, "GET", "/master/slaves?slave_id=none", "")?;
    let (leader, response) = client.follow_redirects(master, response, "GET").map_err(classify)?;
    authorized(response)?.into_ok_body().with_context(|| format!("{leader} is not a leading master"))?;
    Ok(leader)
}

/// Parses the response as it arrives, because `/frameworks` of a large cluster has hundreds of megabytes.
fn get<T: DeserializeOwned>(client: &HttpClient, from: &HostPort, path: &str) -> Result<T, Error> {
    serde_json::from_reader(BufReader::new(client.open(from, path)?))
        .map_err(|source| Error::Json { path: path.to_owned(), source })
}

/// Returns one result for each agent, in order.
fn flags_of_agents(client: &HttpClient, agents: &[Agent]) -> Vec<Result<Flags, Error>> {
    let target = match std::io::stderr().is_terminal() {
        true => ProgressDrawTarget::stderr(),
        false => ProgressDrawTarget::hidden(),
    };
    let progress = ProgressBar::with_draw_target(Some(agents.len() as u64), target);
    let ask = |agent: &Agent| {
        let (process, address) = agent.pid.split_once('@').unwrap_or_default();
        let ask_at = |address: &str| {
            Ok(get::<FlagsResponse>(client, &address.parse()?, &format!("/{process}/flags"))?.flags)
        };
        match (ask_at(address), address.rsplit_once(':')) {
            // The agent's certificate may have only its hostname.
            (Err(error @ Error::Connect { .. }), Some((_, port))) => {
                match ask_at(&format!("{}:{port}", agent.hostname)) {
                    Err(Error::Connect { .. }) => Err(error),
                    flags => flags,
                }
            }
            (flags, _) => flags,
        }
    };
    let (sender, receiver) = std::sync::mpsc::channel();
    std::thread::scope(|scope| {
        for first in 0..CONCURRENT_REQUESTS.min(agents.len()) {
            let (sender, progress) = (sender.clone(), &progress);
            scope.spawn(move || {
                for (index, agent) in agents.iter().enumerate().skip(first).step_by(CONCURRENT_REQUESTS) {
                    let _ = sender.send((index, ask(agent)));
                    progress.inc(1);
                }
            });
        }
    });
    progress.finish_and_clear();
    receiver.try_iter().collect::<BTreeMap<_, _>>().into_values().collect()
}

fn unreadable_flags(error: &Error, credential_flag: &str, subject: &Subject, report: &mut Report) {
    let (problem, advice) = match error {
        Error::Api { status: 401 | 403, .. } => (
            "Access to the flags was denied".to_owned(),
            format!("Pass {credential_flag} with a principal that may view flags."),
        ),
        error => (
            format!("The flags could not be read: {}", with_causes(error)),
            "Check again from a machine that reaches this daemon.".to_owned(),
        ),
    };
    report.add(Severity::Unchecked, &problem, &advice, subject);
}
