//! `mesos status`: a two-line cluster summary, followed by any problems.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::ensure;
use clap::Args;
use mesos_api::views::{FrameworkRow, Page, ResourceUsage, Summary};

use crate::client::{Client, ClusterFlags, with_query};
use crate::commands::services::Services;
use crate::error::CommandError;
use crate::lists::{JsonFlags, joined, or_empty};
use crate::output::{WatchFrame, counted, now, number, print, span, watch, wrapped};
use crate::poll::{INTERVAL, poll};
use crate::problems::{self, Problem, facts};
use crate::quorum::explain_no_leader;
use crate::task_io::sandbox::is_workload;

/// The exit code if there are problems.
const EXIT_PROBLEMS: u8 = 8;
/// How long a new leader is awaited before that is mentioned.
const SETTLING_QUIET: Duration = Duration::from_secs(2);

#[derive(Args, Debug, Clone)]
#[command(after_help = "Examples:
  mesos status
  mesos status -o json
  mesos status -w                            until Ctrl-C
  mesos status >/dev/null || page-oncall

Exits with 0 if the cluster is healthy, with 8 if it has problems, and with 5 if no master answers or leads.
Exits with 3 if the filter names a service that does not exist.
Notices, and events that are more than a minute old, are listed with `-`, and do not count.
Right after an election, the answer can take up to 15 seconds.")]
pub(crate) struct StatusFlags {
    /// Filter problems by words and terms such as service:web, state:unreachable or not:state:failed.
    #[arg(value_name = "FILTER")]
    filter: Vec<String>,
    #[command(flatten)]
    form: JsonFlags,
    /// Keep running. In a pipe, print a line when a problem appears and when it is resolved.
    #[arg(short = 'w', long = "watch")]
    watch: bool,
    #[command(flatten)]
    cluster: ClusterFlags,
}

pub(crate) fn run(flags: StatusFlags) -> anyhow::Result<ExitCode> {
    let client = flags.cluster.client()?;
    let filter = joined(&flags.filter);
    let is_json = flags.form.is_json();
    if flags.watch {
        let mut known = Vec::new();
        return watch(|| {
            let report = Report::ask(&client, &filter)?;
            let whole = report.text(&client, is_json)?;
            let delta = if is_json { whole.clone() } else { changes(&known, &report.current()) };
            known = report.current();
            Ok(WatchFrame { whole, delta })
        });
    }
    let report = Report::settled(&client, &filter).map_err(|error| explain_no_leader(&client, error))?;
    if report.current().is_empty() {
        check_services(&client, &flags.filter)?;
    }
    print(&report.text(&client, is_json)?);
    Ok(if report.current().is_empty() { ExitCode::SUCCESS } else { ExitCode::from(EXIT_PROBLEMS) })
}

/// Fails if `filter` names a service that does not exist, and so would appear to be healthy.
fn check_services(client: &Client, filter: &[String]) -> anyhow::Result<()> {
    for name in filter
        .iter()
        .filter(|it| is_workload(it))
        .filter_map(|it| it.split_once(':'))
        .flat_map(|(_, it)| it.split(','))
    {
        ensure!(
            !name.is_empty(),
            CommandError::Usage("`service:` needs a name, as in `service:web`".to_owned())
        );
        let is_known = !Services::of(client).rows(&format!("id:{name}"))?.is_empty();
        ensure!(is_known, CommandError::NotFound(format!("no service `{name}`; `mesos ps` lists them")));
    }
    Ok(())
}

/// The master's summary and problems responses.
struct Report {
    summary: String,
    problems: String,
    found: Vec<Problem>,
}

impl Report {
    fn ask(client: &Client, filter: &str) -> anyhow::Result<Report> {
        // In this order, a summary that is not `settling` vouches for the problems.
        let summary = client.get("/views/summary")?;
        let problems = client.get(&with_query("/views/problems", &[("filter", filter), ("rows", "1000")]))?;
        let found = client.parse::<Page<Problem>>(&problems)?.rows;
        Ok(Report { summary, problems, found })
    }

    /// Like `ask`, but waits while a new leader knows of no problem only because it is new.
    fn settled(client: &Client, filter: &str) -> anyhow::Result<Report> {
        let is_settling = |it: &Report| {
            it.current().is_empty() && client.parse::<Summary>(&it.summary).is_ok_and(|it| it.settling)
        };
        let wait = |timeout| {
            poll(timeout, INTERVAL, || Report::ask(client, filter), |it| !it.as_ref().is_ok_and(is_settling))
        };
        match wait(SETTLING_QUIET)? {
            report if !is_settling(&report) => return Ok(report),
            _ => eprintln!(
                "waiting: the leader is new, and has not confirmed the state of all agents and services yet"
            ),
        }
        wait(Duration::MAX)
    }

    /// The problems that make the cluster unhealthy.
    fn current(&self) -> Vec<Problem> {
        self.found.iter().filter(|it| Problem::counts(&it.state)).cloned().collect()
    }

    fn text(&self, client: &Client, is_json: bool) -> anyhow::Result<String> {
        let Report { summary, problems, found } = self;
        Ok(match is_json {
            true => format!("{{\"summary\":{summary},\"problems\":{problems}}}\n"),
            false => {
                let separator = if found.is_empty() { "" } else { "\n" };
                wrapped(
                    &(describe(&serde_json::from_str(summary)?)
                        + separator
                        + &problems::describe(client, found, true)),
                )
            }
        })
    }
}

/// Returns a line for each new or resolved problem.
fn changes(before: &[Problem], now: &[Problem]) -> String {
    let is_new = |it: &&Problem| !before.iter().any(|old| old.what == it.what && old.detail == it.detail);
    let new = now.iter().filter(is_new).map(|it| format!("! {}\n", facts(it)));
    // Compare links, which stay the same when a count in the text changes.
    let is_over = |it: &&Problem| !now.iter().any(|other| other.link == it.link);
    let over = before.iter().filter(is_over).map(|it| format!("resolved: {}\n", it.what));
    over.chain(new).collect()
}

/// Formats a short status: agent and task counts, utilization, and the frameworks with the largest shares.
pub fn live(client: &Client) -> anyhow::Result<String> {
    let summary: Summary = client.get_json("/views/summary")?;
    let frameworks: Page<FrameworkRow<'_>> = client.page("frameworks", "state:connected", "-share", 5)?;
    let used = summary.resources.by_name().into_iter().take(2).filter_map(utilization);
    let counts = [format!("agents {}", summary.agents), format!("tasks {}", number(summary.tasks as f64))];
    let mut lines = vec![counts.into_iter().chain(used).collect::<Vec<_>>().join("  ·  ")];
    let shares = frameworks.rows.iter();
    lines.extend(
        shares.map(|it| {
            format!("  {:20} {:>4} tasks  {:>3.0} %", or_empty(&it.name), it.tasks, 100.0 * it.share)
        }),
    );
    Ok(lines.join("\n"))
}

/// `cpus 71 %`, or `None` if the cluster has none of the resource.
fn utilization((name, resource): (&str, &ResourceUsage)) -> Option<String> {
    (resource.total > 0.0).then(|| format!("{name} {:.0} %", 100.0 * resource.used / resource.total))
}

fn describe(it: &Summary) -> String {
    let since = it.elected.map(|at| format!(" for {}", span(now() - at))).unwrap_or_default();
    let led = it.leader.as_ref().map(|leader| format!("led by {leader}{since}"));
    let mut parts: Vec<String> = it.cluster.clone().into_iter().chain(led).collect();
    parts.extend([
        counted(it.masters.len() as f64, "master"),
        counted(it.agents as f64, "agent"),
        counted(it.tasks as f64, "task"),
    ]);
    let mut used: Vec<_> = it.resources.by_name().into_iter().filter_map(utilization).collect();
    let piece = |(name, resource): (&str, &ResourceUsage)| {
        Some(format!("{name}:{} on {}", resource.largest?, resource.on.as_ref()?))
    };
    let free: Vec<_> = it.resources.by_name().into_iter().take(2).filter_map(piece).collect();
    if !free.is_empty() {
        used.push(format!("most free on one agent: {}", free.join(", ")));
    }
    let used = if used.is_empty() { String::new() } else { used.join(" · ") + "\n" };
    let trusted = match &it.trusted_networks[..] {
        [] => String::new(),
        networks => format!("trusts {} (--trusted_networks)\n", networks.join(", ")),
    };
    format!("{}\n{used}{trusted}", parts.join(" · "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn problem_is_reported_when_it_appears_and_resolves() {
        let problem = |what: &'static str, link: &'static str| Problem {
            what: what.into(),
            link: link.into(),
            command: what.into(),
            ..Problem::default()
        };
        let (one, two) = (problem("1 task failed", "a"), problem("2 tasks failed", "a"));
        let both = [problem("2 tasks failed", "a"), problem("spark is away", "b")];
        assert_eq!(changes(&[], std::slice::from_ref(&one)), "! 1 task failed\n");
        assert_eq!(changes(&[one], &both), "! 2 tasks failed\n! spark is away\n");
        assert_eq!(changes(&both, &[two]), "resolved: spark is away\n");
    }

    #[test]
    fn a_cluster_is_described_in_two_lines() {
        let summary = r#"{"cluster":"prod","leader":"m2:5050","masters":["m1:5050","m2:5050"],"agents":212,"tasks":4310,
            "trusted_networks":[],"problems":0,"unreachable_agents":0,"frameworks":1,"roles":1,"offers":0,"machines":0,"states":{},
            "resources":{"cpus":{"total":100.0,"used":71.0,"offered":0.0,"largest":24.0,"on":"a31"},
                "mem":{"total":1000.0,"used":580.0,"offered":0.0},
                "disk":{"total":0.0,"used":0.0,"offered":0.0},"gpus":{"total":0.0,"used":0.0,"offered":0.0}}}"#;
        assert_eq!(
            describe(&serde_json::from_str(summary).unwrap()),
            "prod · led by m2:5050 · 2 masters · 212 agents · 4,310 tasks\n\
             cpus 71 % · mem 58 % · most free on one agent: cpus:24 on a31\n"
        );
    }
}
