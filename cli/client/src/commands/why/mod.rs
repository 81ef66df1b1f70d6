//! `mesos why`: explains why something waits or has failed, and suggests fixes.

mod task;

use std::process::ExitCode;

use anyhow::bail;
use clap::Args;
use mesos_api::names::{Kind, Object};
use mesos_api::views::why::{About, Reason, RoleShare, Suggestion, WhyResponse};

use super::jobs::session::QueueSession;
use super::services::Services;
use crate::client::{Client, ClusterFlags, with_query};
use crate::error::{CommandError, is_missing};
use crate::lists::JsonFlags;
use crate::names::{self, or_unknown};
use crate::output::{Rows, WatchFrame, number, print, watch, wrapped};

#[derive(Args, Debug, Clone)]
#[command(after_help = "Examples:
  mesos why web                    why a service has fewer instances than it should have
  mesos why train                  why a job waits and when it may start, or which tasks have failed
  mesos why 12_3                   why that task of a sweep failed, with its values and its stderr
  mesos why web -w                 print the explanation whenever it changes, until Ctrl-C
  mesos why 'cpus:64;mem:1024'     whether any machine has room for such a task

Exits with 0 whenever it prints an explanation, even one that reports a problem.")]
pub(crate) struct WhyFlags {
    /// A stack, a service or a job; else a machine, a task or another object of Mesos; or a request such as `cpus:64;mem:1024`.
    #[arg(value_name = "NAME")]
    of: String,
    /// Consider only this machine, for one of Mesos's objects.
    #[arg(value_name = "AGENT")]
    on: Option<String>,
    #[command(flatten)]
    form: JsonFlags,
    /// Keep running. In a pipe, print a line whenever the explanation changes.
    #[arg(short = 'w', long = "watch")]
    watch: bool,
    #[command(flatten)]
    cluster: ClusterFlags,
}

/// Asks the master why a framework or agent gets no offers, or why no offer fits the given resources.
pub fn why(client: &Client, of: &str) -> anyhow::Result<WhyResponse> {
    client.get_json(&with_query("/views/why", &[("of", of)]))
}

/// Returns the full text and a one-line summary.
fn explain(client: &Client, word: &str, on: Option<&str>, is_json: bool) -> anyhow::Result<(String, String)> {
    let object = match names::find(names::Scope::Anywhere, client, word, Kind::ALL) {
        Err(error) if word.starts_with('/') => {
            return super::services::why::explain_reported(client, word, error, is_json);
        }
        object => object?,
    };
    if let Some(agent) = on.filter(|_| object.is_some() || word.starts_with("task:")) {
        let why = format!("the agent `{agent}` has no effect for a service, a job or a task");
        bail!(CommandError::Usage(why));
    }
    if let Some(object) = object {
        return explain_work(client, &object, is_json);
    }
    if let Some(name) = word.strip_prefix("task:") {
        let none = || CommandError::NotFound(format!("no task is named `{name}`; `mesos tasks` lists them"));
        return Ok(task::explain(client, name, is_json)?.ok_or_else(none)?);
    }
    if word.split_once(':').is_some_and(|(prefix, _)| Kind::parse(prefix).is_some()) {
        return explain_work(client, &names::resolve(client, word, Kind::ALL)?, is_json);
    }
    let subject = ["agent:", "framework:"].iter().find_map(|it| word.strip_prefix(it)).unwrap_or(word);
    let answer =
        match client.get(&with_query("/views/why", &[("of", subject), ("on", on.unwrap_or_default())])) {
            Err(error) if on.is_none() && is_missing(&error) => {
                return task::explain(client, word, is_json)
                    .ok()
                    .flatten()
                    .ok_or_else(|| or_unknown(error, word));
            }
            answer => answer? + "\n",
        };
    if is_json {
        return Ok((answer.clone(), answer));
    }
    let answer: WhyResponse = client.parse(&answer)?;
    Ok((wrapped(&full_text(&answer, on)), format!("{}\n", answer.answer)))
}

fn explain_work(client: &Client, object: &Object, is_json: bool) -> anyhow::Result<(String, String)> {
    if object.kind == Kind::Job {
        let text = super::job_show::explain(&QueueSession::of(client), &object.id.parse()?, is_json)?;
        return Ok((text.clone(), text));
    }
    super::services::why::explain(&Services::of(client), object, is_json)
}

pub(crate) fn run(flags: WhyFlags) -> anyhow::Result<ExitCode> {
    let client = flags.cluster.client()?;
    let ask = || explain(&client, &flags.of, flags.on.as_deref(), flags.form.is_json());
    if flags.watch {
        let mut known = String::new();
        return watch(|| {
            let (whole, short) = ask()?;
            let delta = if short == known { String::new() } else { short.clone() };
            known = short;
            Ok(WatchFrame { whole, delta })
        });
    }
    print(&ask()?.0);
    Ok(ExitCode::SUCCESS)
}

/// Returns the first sentence and the reasons. Contains no durations, so it changes only when the reasons do.
pub fn short_text(answer: &WhyResponse) -> String {
    let first = answer.answer.split(". ").next().unwrap_or_default().trim_end_matches('.');
    let reasons: Vec<_> = answer.reasons.iter().map(|it| it.because.as_str()).collect();
    if reasons.is_empty() { format!("{first}.") } else { format!("{first} ({}).", reasons.join("; ")) }
}

pub(crate) fn full_text(answer: &WhyResponse, on: Option<&str>) -> String {
    if let (Some(agent), [reason]) = (on, &answer.reasons[..]) {
        let detail = if reason.detail.is_empty() { String::new() } else { format!(", {}", reason.detail) };
        return format!("{agent}: {}{detail}\n", reason.because);
    }
    let mut text = format!("{}\n", answer.answer);
    if !answer.reasons.is_empty() {
        let (heads, cells): (_, fn(&Reason) -> Vec<String>) = match answer.about {
            About::Agent => {
                (vec![("FRAMEWORK", false), ("", false)], |it| vec![it.because.clone(), it.detail.clone()])
            }
            _ => (vec![("AGENTS", true), ("BECAUSE", false), ("", false)], |it| {
                vec![number(it.agents as f64), it.because.clone(), it.detail.clone()]
            }),
        };
        text.push('\n');
        text.push_str(&Rows::new(heads, true).lines(&answer.reasons.iter().map(cells).collect::<Vec<_>>()));
    }
    let own = answer.role.as_deref().and_then(|role| role.split('/').next());
    if let Some(place) = answer.turns.iter().position(|turn| Some(turn.role.as_str()) == own) {
        let RoleShare { role, share, weight, .. } = &answer.turns[place];
        text.push_str(&format!(
            "\nAllocation order: role {role} is {} of {}, with {:.0} % of the cluster and weight {}.\n",
            place + 1,
            answer.turns.len(),
            100.0 * share,
            number(*weight)
        ));
        let priority = answer.turns[place].priority;
        let ahead = answer.turns.iter().filter(|turn| turn.priority > priority);
        let ahead: Vec<_> = ahead.map(|turn| format!("{} ({})", turn.role, turn.priority)).collect();
        if !ahead.is_empty() {
            text.push_str(&format!(
                "Its priority is {priority}, so it gets only what these roles decline: {}.\n",
                ahead.join(", ")
            ));
        }
    }
    for (n, Suggestion { what, effect, .. }) in answer.help.iter().enumerate() {
        text.push_str(if n == 0 { "\nSuggestions:\n" } else { "" });
        text.push_str(format!("  {what}. {effect}").trim_end());
        text.push('\n');
    }
    debug_assert!(!answer.name.is_empty());
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    const ANSWER: &str = r#"{"about":"framework","name":"spark","role":"analytics","good":false,"n_agents":212,
        "answer":"spark will be offered nothing in the next cycle.",
        "reasons":[{"agents":180,"because":"others hold everything","detail":"marathon on 31"},
            {"agents":31,"because":"spark declined the free resources","detail":""}],
        "help":[{"what":"spark revives its offers","effect":"Clears its 31 offer filters."}],
        "turns":[{"role":"web","share":0.4,"weight":4.0,"priority":0,"weighted":0.1},
            {"role":"analytics","share":0.2,"weight":1.0,"priority":0,"weighted":0.2}]}"#;

    #[test]
    fn an_answer_names_the_reasons_and_what_would_help() {
        let answer: WhyResponse = serde_json::from_str(ANSWER).unwrap();
        assert_eq!(
            full_text(&answer, None),
            "\
spark will be offered nothing in the next cycle.

AGENTS  BECAUSE
   180  others hold everything             marathon on 31
    31  spark declined the free resources

Allocation order: role analytics is 2 of 2, with 20 % of the cluster and weight 1.

Suggestions:
  spark revives its offers. Clears its 31 offer filters.
"
        );
    }
}
