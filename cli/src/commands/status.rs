//! `mesos status`: the cluster in two lines, and its problems.

use std::collections::BTreeMap;
use std::process::ExitCode;

use clap::{ArgAction, Args};
use serde::Deserialize;

use super::lists::joined;
use crate::client::{Client, ClusterFlags, path};
use crate::output::{Look, counted, now, number, print, span, watch, wrapped};

/// The exit code if there are problems.
const PROBLEMS: u8 = 8;

#[derive(Args, Debug, Clone)]
#[command(after_help = "Examples:
  mesos status
  mesos status -o json
  mesos status -w                            until Ctrl-C
  mesos status >/dev/null || page-somebody

Exits with 0 if there is no problem, with 8 if there are some, and with 5 if no master answers.")]
pub(crate) struct StatusFlags {
    /// Only these problems: words, and terms such as state:unreachable or not:state:failed.
    #[arg(value_name = "FILTER")]
    filter: Vec<String>,
    /// Print the answer of the master.
    #[arg(short = 'o', long = "output", value_name = "FORM", value_parser = ["json", "jsonl"])]
    output: Option<String>,
    /// Go on. In a pipe, each problem is a line when it begins and when it is over.
    #[arg(short = 'w', long = "watch", default_value_t = false, action = ArgAction::Set)]
    watch: bool,
    #[command(flatten)]
    cluster: ClusterFlags,
}

#[derive(Deserialize)]
struct Summary {
    cluster: Option<String>,
    leader: Option<String>,
    elected: Option<f64>,
    masters: Vec<String>,
    #[serde(default)]
    trusted_networks: Vec<String>,
    agents: usize,
    tasks: usize,
    resources: BTreeMap<String, Resource>,
}

#[derive(Deserialize)]
struct Resource {
    total: f64,
    used: f64,
    largest: Option<f64>,
    on: Option<String>,
}

#[derive(Deserialize)]
struct Problems {
    rows: Vec<Problem>,
}

#[derive(Deserialize)]
struct Problem {
    what: String,
    #[serde(default)]
    detail: String,
    since: Option<f64>,
    happened: Option<usize>,
    link: String,
    command: String,
}

pub(crate) fn run(flags: StatusFlags) -> anyhow::Result<ExitCode> {
    let client = flags.cluster.client()?;
    let filter = joined(&flags.filter.iter().map(String::as_str).collect::<Vec<_>>());
    let is_json = flags.output.is_some();
    if flags.watch {
        let mut known = Vec::new();
        return watch(|| {
            let report = Report::ask(&client, &filter)?;
            let whole = report.text(is_json)?;
            let news = if is_json { whole.clone() } else { changes(&known, &report.found) };
            known = report.found;
            Ok(Look { whole, news })
        });
    }
    let report = Report::ask(&client, &filter)?;
    print(&report.text(is_json)?);
    Ok(if report.found.is_empty() { ExitCode::SUCCESS } else { ExitCode::from(PROBLEMS) })
}

/// The answers of the master.
struct Report {
    summary: String,
    problems: String,
    found: Vec<Problem>,
}

impl Report {
    fn ask(client: &Client, filter: &str) -> anyhow::Result<Report> {
        let problems = client.get(&path("/views/problems", &[("filter", filter), ("rows", "1000")]))?;
        let summary = client.get("/views/summary")?;
        let found = serde_json::from_str::<Problems>(&problems)?.rows;
        Ok(Report { summary, problems, found })
    }

    fn text(&self, is_json: bool) -> anyhow::Result<String> {
        let Report { summary, problems, found } = self;
        Ok(match is_json {
            true => format!("{{\"summary\":{summary},\"problems\":{problems}}}\n"),
            false => wrapped(&(describe(&serde_json::from_str(summary)?) + &list(found))),
        })
    }
}

/// A line for each problem that is new or over.
fn changes(before: &[Problem], now: &[Problem]) -> String {
    let is_new = |it: &&Problem| !before.iter().any(|old| old.what == it.what && old.detail == it.detail);
    let new = now.iter().filter(is_new).map(|it| format!("! {}\n", it.facts().join("  ")));
    // The link stays the same while a number changes.
    let is_over = |it: &&Problem| !now.iter().any(|other| other.link == it.link);
    let over = before.iter().filter(is_over).map(|it| format!("over: {}\n", it.what));
    over.chain(new).collect()
}

/// The cluster in a few short lines: what runs, how full it is, and who has how much.
pub(crate) fn live(client: &Client) -> anyhow::Result<String> {
    #[derive(Deserialize)]
    struct Frameworks {
        rows: Vec<Framework>,
    }
    #[derive(Deserialize)]
    struct Framework {
        #[serde(default)]
        name: String,
        tasks: usize,
        share: f64,
    }
    let summary: Summary = client.get_json("/views/summary")?;
    let asked =
        path("/views/frameworks", &[("filter", "state:connected"), ("sort", "-share"), ("rows", "5")]);
    let frameworks: Frameworks = client.get_json(&asked)?;
    let used = |name: &str| {
        let resource = summary.resources.get(name).filter(|resource| resource.total > 0.0)?;
        Some(format!("{name} {:.0} %", 100.0 * resource.used / resource.total))
    };
    let used = ["cpus", "mem"].into_iter().filter_map(used);
    let counts = [format!("agents {}", summary.agents), format!("tasks {}", number(summary.tasks as f64))];
    let mut lines = vec![counts.into_iter().chain(used).collect::<Vec<_>>().join("  ·  ")];
    let shares = frameworks.rows.iter();
    lines.extend(
        shares.map(|it| format!("  {:20} {:>4} tasks  {:>3.0} %", it.name, it.tasks, 100.0 * it.share)),
    );
    Ok(lines.join("\n"))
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
    let mut used = Vec::new();
    for name in ["cpus", "mem", "disk", "gpus"] {
        if let Some(resource) = it.resources.get(name).filter(|resource| resource.total > 0.0) {
            used.push(format!("{name} {:.0} %", 100.0 * resource.used / resource.total));
        }
    }
    let piece = |name: &str| {
        let resource = it.resources.get(name)?;
        Some(format!("{name}:{} on {}", resource.largest?, resource.on.as_ref()?))
    };
    let free: Vec<_> = ["cpus", "mem"].into_iter().filter_map(piece).collect();
    if !free.is_empty() {
        used.push(format!("largest free pieces {}", free.join(", ")));
    }
    let used = if used.is_empty() { String::new() } else { used.join(" · ") + "\n" };
    let trusted = match &it.trusted_networks[..] {
        [] => String::new(),
        networks => format!("trusts {} (--trusted_networks)\n", networks.join(", ")),
    };
    format!("{}\n{used}{trusted}", parts.join(" · "))
}

impl Problem {
    /// What it is, without the time.
    fn facts(&self) -> Vec<&str> {
        [&*self.what, &*self.detail].into_iter().filter(|fact| !fact.is_empty()).collect()
    }
}

/// Each problem on a line, and below it the command that shows more. Nothing is cut.
fn list(problems: &[Problem]) -> String {
    let text = |it: &Problem| {
        let when = it.since.map(|at| span(now() - at)).map(|since| match it.happened {
            Some(_) => format!("{since} ago"),
            None => format!("for {since}"),
        });
        let facts: Vec<_> = it.facts().into_iter().chain(when.as_deref()).collect();
        format!("! {}\n    {}\n", facts.join("  "), it.command)
    };
    let text: String = problems.iter().map(text).collect();
    if text.is_empty() { text } else { format!("\n{text}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn problems_are_never_cut() {
        let problem = Problem {
            what: "2 agents are unreachable".to_owned(),
            detail: "a17 and a18".to_owned(),
            since: Some(now() - 360.0),
            happened: None,
            link: String::new(),
            command: "mesos agents state:unreachable".to_owned(),
        };
        let text =
            "\n! 2 agents are unreachable  a17 and a18  for 6 min\n    mesos agents state:unreachable\n";
        assert_eq!(list(&[problem]), text);
        assert_eq!(list(&[]), "");
    }

    #[test]
    fn a_problem_is_told_when_it_begins_and_when_it_is_over() {
        let problem = |what: &str, link: &str| Problem {
            what: what.to_owned(),
            detail: String::new(),
            since: None,
            happened: None,
            link: link.to_owned(),
            command: what.to_owned(),
        };
        let (one, two) = (problem("1 task failed", "a"), problem("2 tasks failed", "a"));
        let both = [problem("2 tasks failed", "a"), problem("spark is away", "b")];
        assert_eq!(changes(&[], std::slice::from_ref(&one)), "! 1 task failed\n");
        assert_eq!(changes(&[one], &both), "! 2 tasks failed\n! spark is away\n");
        assert_eq!(changes(&both, &[two]), "over: spark is away\n");
    }

    #[test]
    fn a_cluster_is_described_in_two_lines() {
        let summary = r#"{"cluster":"prod","leader":"m2:5050","masters":["m1:5050","m2:5050"],"agents":212,"tasks":4310,
            "resources":{"cpus":{"total":100.0,"used":71.0,"offered":0.0,"largest":24.0,"on":"a31"},
                "mem":{"total":1000.0,"used":580.0,"offered":0.0},"gpus":{"total":0.0,"used":0.0,"offered":0.0}}}"#;
        assert_eq!(
            describe(&serde_json::from_str(summary).unwrap()),
            "prod · led by m2:5050 · 2 masters · 212 agents · 4,310 tasks\n\
             cpus 71 % · mem 58 % · largest free pieces cpus:24 on a31\n"
        );
    }
}
