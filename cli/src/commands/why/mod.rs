//! `mesos why`: explains why a framework, role or agent gets no offers, and suggests fixes.

mod task;
mod workload;

use std::process::ExitCode;

use clap::{ArgAction, Args};
use mesos_api::views::why::{About, Reason, RoleShare, Suggestion, WhyResponse};

use crate::client::{Client, ClusterFlags, with_query};
use crate::commands::apps::SchedulerFlags;
use crate::commands::apps::why::explain;
use crate::commands::jobs::queued;
use crate::commands::jobs::session::{QueueSession, is_not_found};
use crate::error::CommandError;
use crate::output::{Rows, WatchFrame, number, print, watch, wrapped};

#[derive(Args, Debug, Clone)]
#[command(after_help = "Examples:
  mesos why spark                  why the framework spark gets no offers
  mesos why spark a2               why it does not get agent a2
  mesos why role:eng               why role eng gets no offers
  mesos why a31                    why agent a31 is not used
  mesos why app:/web               why an app has fewer instances than it should have
  mesos why 12                     why job 12 waits, its place in the queue and its expected start
  mesos why backup                 why that task failed; task:backup if a framework has its name
  mesos why spark -w               print the explanation whenever it changes, until Ctrl-C
  mesos why 'cpus:64;mem:1024'     whether any agent has room for such a task

Exits with 0 whenever it prints an explanation, even one that reports a problem.")]
pub(crate) struct WhyFlags {
    /// A framework, role:NAME, app:NAME, job:NAME, a job ID, an agent, a task, or a resource request such as `cpus:64;mem:1024`.
    #[arg(value_name = "SUBJECT")]
    of: String,
    /// Consider only this agent.
    #[arg(value_name = "AGENT")]
    on: Option<String>,
    /// Print the master's response as JSON.
    #[arg(short = 'o', long = "output", value_name = "FORMAT", value_parser = ["json", "jsonl"])]
    output: Option<String>,
    /// Keep running. In a pipe, print a line whenever the explanation changes.
    #[arg(short = 'w', long = "watch", default_value_t = false, action = ArgAction::Set)]
    watch: bool,
    #[command(flatten)]
    at: SchedulerFlags,
    #[command(flatten)]
    cluster: ClusterFlags,
}

/// Asks the master why a framework or agent gets no offers, or why no offer fits the given resources.
pub(crate) fn why(client: &Client, of: &str) -> anyhow::Result<WhyResponse> {
    client.get_json(&with_query("/views/why", &[("of", of)]))
}

pub(crate) fn run(flags: WhyFlags) -> anyhow::Result<ExitCode> {
    if let Some(agent) =
        flags.on.as_ref().filter(|_| ["app:", "job:", "task:"].iter().any(|it| flags.of.starts_with(it)))
    {
        return Err(CommandError::Usage(format!(
            "the agent `{agent}` has no effect for an app, a job or a task"
        ))
        .into());
    }
    let client = flags.cluster.client()?;
    let subject = flags.of.strip_prefix("agent:").unwrap_or(&flags.of);
    let asked = with_query("/views/why", &[("of", subject), ("on", flags.on.as_deref().unwrap_or_default())]);
    let explain_queued = |job: &str| {
        let text = queued::explain(&QueueSession::of(&client), job, flags.output.is_some())?;
        anyhow::Ok((text.clone(), text))
    };
    // Returns the full text and a one-line summary.
    let ask = || -> anyhow::Result<(String, String)> {
        if let Some(app) = flags.of.strip_prefix("app:") {
            let why = match explain(&flags.at.of(client.clone()), app) {
                Ok(why) => why,
                Err(error) => {
                    let id = format!("/{}", app.trim_matches('/'));
                    return workload::explain(&client, &id, error, flags.output.is_some());
                }
            };
            let document = format!("{}\n", why.document);
            return Ok(if flags.output.is_some() {
                (document.clone(), document)
            } else {
                (why.text, why.short)
            });
        }
        let is_json = flags.output.is_some();
        if let Some(name) = flags.of.strip_prefix("job:") {
            return explain_queued(name);
        }
        let mut unknown_job = None;
        // A number such as 0003 is the end of a framework's ID.
        if flags.on.is_none()
            && !flags.of.starts_with('0')
            && flags.of.parse::<mesos_batch_api::JobRef>().is_ok()
        {
            match explain_queued(&flags.of) {
                Err(error) if is_not_found(&error) => unknown_job = Some(error),
                Err(error) if error.is::<crate::queue::NoQueue>() => {}
                explained => return explained,
            }
        }
        if let Some(name) = flags.of.strip_prefix("task:") {
            let none =
                || CommandError::NotFound(format!("no task is named `{name}`; `mesos tasks` lists them"));
            return Ok(task::explain(&client, name, is_json)?.ok_or_else(none)?);
        }
        let answer = match client.get(&asked) {
            Err(error)
                if flags.on.is_none() && matches!(error.downcast_ref(), Some(CommandError::NotFound(_))) =>
            {
                if task::names_a_job(&client, &flags.of)
                    && let Ok(explained) = explain_queued(&flags.of)
                {
                    return Ok(explained);
                }
                return task::explain(&client, &flags.of, is_json)
                    .ok()
                    .flatten()
                    // A job that has not started has no task.
                    .or_else(|| explain_queued(&flags.of).ok())
                    .ok_or(unknown_job.unwrap_or(error));
            }
            answer => answer? + "\n",
        };
        if is_json {
            return Ok((answer.clone(), answer));
        }
        let answer: WhyResponse = client.parse(&answer)?;
        Ok((wrapped(&full_text(&answer, flags.on.as_deref())), format!("{}\n", answer.answer)))
    };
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
pub(crate) fn short_text(answer: &WhyResponse) -> String {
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
        "turns":[{"role":"web","share":0.4,"weight":4.0,"weighted":0.1},{"role":"analytics","share":0.2,"weight":1.0,"weighted":0.2}]}"#;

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
