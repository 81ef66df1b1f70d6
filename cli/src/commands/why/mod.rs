//! `mesos why`: why somebody is offered nothing, and what would help.

mod task;

use std::process::ExitCode;

use clap::{ArgAction, Args};
use serde::Deserialize;

use crate::client::{Client, ClusterFlags, path};
use crate::commands::apps::SchedulerFlags;
use crate::commands::apps::why::explain;
use crate::output::{Look, Rows, number, print, watch, wrapped};
use crate::refusal::Refusal;

#[derive(Args, Debug, Clone)]
#[command(after_help = "Examples:
  mesos why spark                  why the framework spark gets no offers
  mesos why spark a2               why it does not get agent a2
  mesos why role:eng               why nobody in role eng gets any
  mesos why a31                    why agent a31 is not used
  mesos why app:/web               why an app has fewer instances than it should have
  mesos why backup                 why that task failed; task:backup if a framework has its name
  mesos why spark -w               until Ctrl-C
  mesos why 'cpus:64;mem:1024'     whether any agent has room for such a task

Exits with 0 if there is an answer, whatever it is.")]
pub(crate) struct WhyFlags {
    /// A framework, role:NAME, app:NAME, an agent, a task, or the resources of a task.
    #[arg(value_name = "WHOM")]
    of: String,
    /// Only this agent.
    #[arg(value_name = "AGENT")]
    on: Option<String>,
    /// Print the answer of the master.
    #[arg(short = 'o', long = "output", value_name = "FORM", value_parser = ["json", "jsonl"])]
    output: Option<String>,
    /// Go on. In a pipe, each new answer is a line.
    #[arg(short = 'w', long = "watch", default_value_t = false, action = ArgAction::Set)]
    watch: bool,
    #[command(flatten)]
    at: SchedulerFlags,
    #[command(flatten)]
    cluster: ClusterFlags,
}

#[derive(Deserialize)]
pub(crate) struct Answer {
    about: String,
    name: String,
    role: Option<String>,
    pub(crate) good: bool,
    pub(crate) answer: String,
    reasons: Vec<Reason>,
    help: Vec<Help>,
    turns: Vec<Turn>,
}

#[derive(Deserialize)]
struct Reason {
    agents: usize,
    because: String,
    detail: String,
}

#[derive(Deserialize)]
struct Help {
    what: String,
    effect: String,
}

#[derive(Deserialize)]
struct Turn {
    role: String,
    share: f64,
    weight: f64,
}

/// Asks why a framework or agent gets no offers, or why there is none that holds these resources.
pub(crate) fn why(client: &Client, of: &str) -> anyhow::Result<Answer> {
    client.get_json(&path("/views/why", &[("of", of)]))
}

pub(crate) fn run(flags: WhyFlags) -> anyhow::Result<ExitCode> {
    if let Some(agent) =
        flags.on.as_ref().filter(|_| flags.of.starts_with("app:") || flags.of.starts_with("task:"))
    {
        return Err(Refusal::Usage(format!("the agent `{agent}` has no effect for an app or a task")).into());
    }
    let client = flags.cluster.client()?;
    let asked = path("/views/why", &[("of", &flags.of), ("on", flags.on.as_deref().unwrap_or_default())]);
    // The answer as text, and in short.
    let ask = || -> anyhow::Result<(String, String)> {
        if let Some(app) = flags.of.strip_prefix("app:") {
            let why = explain(&flags.at.of(client.clone()), app)?;
            let document = format!("{}\n", why.document);
            return Ok(if flags.output.is_some() {
                (document.clone(), document)
            } else {
                (why.text, why.short)
            });
        }
        let is_json = flags.output.is_some();
        if let Some(name) = flags.of.strip_prefix("task:") {
            let none = || Refusal::NotFound(format!("no task is called `{name}`; `mesos tasks` lists them"));
            return Ok(task::explain(&client, name, is_json)?.ok_or_else(none)?);
        }
        let answer = match client.get(&asked) {
            Err(error)
                if flags.on.is_none() && matches!(error.downcast_ref(), Some(Refusal::NotFound(_))) =>
            {
                return task::explain(&client, &flags.of, is_json).ok().flatten().ok_or(error);
            }
            answer => answer? + "\n",
        };
        if is_json {
            return Ok((answer.clone(), answer));
        }
        let answer: Answer = serde_json::from_str(&answer)?;
        Ok((wrapped(&answer.text(flags.on.as_deref())), format!("{}\n", answer.answer)))
    };
    if flags.watch {
        let mut known = String::new();
        return watch(|| {
            let (whole, short) = ask()?;
            let news = if short == known { String::new() } else { short.clone() };
            known = short;
            Ok(Look { whole, news })
        });
    }
    print(&ask()?.0);
    Ok(ExitCode::SUCCESS)
}

impl Answer {
    /// The first sentence and the reasons. It has no times, so it stays the same while the reasons do.
    pub(crate) fn line(&self) -> String {
        let first = self.answer.split(". ").next().unwrap_or_default().trim_end_matches('.');
        let reasons: Vec<_> = self.reasons.iter().map(|it| it.because.as_str()).collect();
        if reasons.is_empty() { format!("{first}.") } else { format!("{first} ({}).", reasons.join("; ")) }
    }

    pub(crate) fn text(&self, on: Option<&str>) -> String {
        if let (Some(agent), [reason]) = (on, &self.reasons[..]) {
            let detail =
                if reason.detail.is_empty() { String::new() } else { format!(", {}", reason.detail) };
            return format!("{agent}: {}{detail}\n", reason.because);
        }
        let mut text = format!("{}\n", self.answer);
        if !self.reasons.is_empty() {
            let (heads, cells): (_, fn(&Reason) -> Vec<String>) = match self.about.as_str() {
                "agent" => (vec![("FRAMEWORK", false), ("", false)], |it| {
                    vec![it.because.clone(), it.detail.clone()]
                }),
                _ => (vec![("AGENTS", true), ("BECAUSE", false), ("", false)], |it| {
                    vec![number(it.agents as f64), it.because.clone(), it.detail.clone()]
                }),
            };
            text.push('\n');
            text.push_str(&Rows::new(heads, true).lines(&self.reasons.iter().map(cells).collect::<Vec<_>>()));
        }
        let own = self.role.as_deref().and_then(|role| role.split('/').next());
        if let Some(place) = self.turns.iter().position(|turn| Some(turn.role.as_str()) == own) {
            let Turn { role, share, weight } = &self.turns[place];
            text.push_str(&format!(
                "\nIts turn: role {role} is {} of {}, with {:.0} % of the cluster and weight {}.\n",
                place + 1,
                self.turns.len(),
                100.0 * share,
                number(*weight)
            ));
        }
        for (n, Help { what, effect }) in self.help.iter().enumerate() {
            text.push_str(if n == 0 { "\nWould help:\n" } else { "" });
            text.push_str(format!("  {what}. {effect}").trim_end());
            text.push('\n');
        }
        debug_assert!(!self.name.is_empty());
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ANSWER: &str = r#"{"about":"framework","name":"spark","role":"analytics","good":false,"n_agents":212,
        "answer":"spark will be offered nothing in the next cycle.",
        "reasons":[{"agents":180,"because":"others hold everything","detail":"marathon on 31"},
            {"agents":31,"because":"spark refused what is left","detail":""}],
        "help":[{"what":"spark revives its offers","effect":"Ends its 31 refusals at once."}],
        "turns":[{"role":"web","share":0.4,"weight":4.0,"weighted":0.1},{"role":"analytics","share":0.2,"weight":1.0,"weighted":0.2}]}"#;

    #[test]
    fn an_answer_names_the_reasons_and_what_would_help() {
        let answer: Answer = serde_json::from_str(ANSWER).unwrap();
        assert_eq!(
            answer.text(None),
            "\
spark will be offered nothing in the next cycle.

AGENTS  BECAUSE
   180  others hold everything      marathon on 31
    31  spark refused what is left

Its turn: role analytics is 2 of 2, with 20 % of the cluster and weight 1.

Would help:
  spark revives its offers. Ends its 31 refusals at once.
"
        );
    }
}
