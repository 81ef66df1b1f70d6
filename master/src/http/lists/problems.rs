//! What an operator should look at, in one sentence each.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};

use api::v1::{FrameworkId, TaskState};

use super::Seen;
use super::rows::{agents, frameworks, machines, masters};
use super::value::{Row, Value};
use crate::cluster::frameworks::Framework;

/// How long a failed task is a problem, in seconds.
const FAILED_FOR: f64 = 3600.0;
/// A framework without an offer for this time has a problem, in seconds.
const WITHOUT_OFFERS: f64 = 60.0;
/// A drain stands still if no task has ended for this time, in seconds.
const DRAIN_PATIENCE: f64 = 300.0;
/// A master with fewer entries than this to read is not behind.
const ENTRIES_BEHIND: u64 = 1000;
/// A master that is silent for this time does not answer, in milliseconds.
const SILENT_MS: u64 = 10_000;
/// The most problems of one kind. Others of that kind are left out.
const EACH_MAX: usize = 20;

#[derive(Debug, Clone, PartialEq)]
pub(super) struct Problem {
    /// The same as long as the problem lasts.
    key: String,
    /// An icon of the page: `unreachable`, `failed` or `warning`.
    state: &'static str,
    what: String,
    detail: String,
    /// Seconds since 1970. `None` if only [`Since`] knows it.
    since: Option<f64>,
    /// It happened at that time, and does not last since then.
    happened: bool,
    /// It is no problem before it has lasted so long, in seconds.
    patience: f64,
    /// The address on the page, and the words for it.
    link: String,
    see: &'static str,
    /// The command that shows more.
    command: String,
}

impl Default for Problem {
    fn default() -> Self {
        Problem {
            key: String::new(),
            state: "warning",
            what: String::new(),
            detail: String::new(),
            since: None,
            happened: false,
            patience: 0.0,
            link: String::new(),
            see: "",
            command: String::new(),
        }
    }
}

/// Since when problems last, by their keys.
#[derive(Debug, Clone, Default)]
pub(super) struct Since(BTreeMap<String, f64>);

impl Since {
    /// Remembers new problems, and forgets those that are over.
    pub(super) fn update(&mut self, keys: BTreeSet<String>, now: f64) {
        self.0.retain(|key, _| keys.contains(key));
        for key in keys {
            self.0.entry(key).or_insert(now);
        }
    }

    /// Since when a framework is disconnected. `None` if it is not, or not for long enough to be known.
    pub(super) fn disconnected(&self, framework: &Framework) -> Option<f64> {
        if framework.is_connected() { None } else { self.0.get(&disconnected(&framework.id)).copied() }
    }
}

/// The key of the problem that a framework is disconnected.
fn disconnected(id: &FrameworkId) -> String {
    format!("disconnected {id}")
}

/// The keys of all problems, also of those that have not lasted long enough.
pub(super) fn keys(seen: &Seen) -> BTreeSet<String> {
    all(seen).into_iter().map(|problem| problem.key).collect()
}

/// The worst first.
pub(super) fn problems(seen: &Seen) -> Vec<Problem> {
    let mut problems = all(seen);
    problems.retain_mut(|problem| {
        let known = seen.since.0.get(&problem.key).copied();
        let since = *problem.since.get_or_insert(known.unwrap_or(seen.now));
        seen.now - since >= problem.patience
    });
    problems
}

fn all(seen: &Seen) -> Vec<Problem> {
    let mut all = Vec::new();
    all.extend(lost_agents(seen));
    all.extend(failed_tasks(seen));
    all.extend(frameworks_in_trouble(seen).take(EACH_MAX));
    all.extend(roles_without_their_guarantee(seen).take(EACH_MAX));
    all.extend(drains(seen).take(EACH_MAX));
    all.extend(masters_behind(seen));
    all.extend(machines_down(seen));
    all
}

fn lost_agents(seen: &Seen) -> Vec<Problem> {
    let snapshot = &seen.snapshot;
    // A restarted agent has a new id. The old one stays in the registry for days.
    let returned: LazyCell<BTreeSet<_>, _> = LazyCell::new(|| {
        snapshot.agents.values().map(|agent| (&agent.info.hostname, agent.info.port)).collect()
    });
    let mut problems = Vec::new();
    // This runs every few seconds, so it looks at all agents only if it will find one.
    let kinds = [
        ("unreachable", !snapshot.unreachable.is_empty()),
        ("disconnected", snapshot.sums.n_disconnected > 0),
    ];
    for (state, _) in kinds.into_iter().filter(|(_, occurs)| *occurs) {
        let lost: Vec<_> = agents(snapshot)
            .filter(|agent| agent.state() == state)
            .filter(|agent| {
                let info = agent.info();
                state == "disconnected"
                    || !info.is_some_and(|info| returned.contains(&(&info.hostname, info.port)))
            })
            .collect();
        let Some(first) = lost.first() else { continue };
        let n_tasks: usize = lost.iter().map(|agent| agent.n_tasks()).sum();
        let hosts: Vec<_> = lost.iter().map(|agent| agent.host()).filter(|host| !host.is_empty()).collect();
        let since = lost.iter().filter_map(|agent| agent.unreachable()).min().map(|at| at.as_secs_f64());
        let (what, hosts) = match lost.len() {
            1 if !first.host().is_empty() => (format!("Agent {} is {state}", first.host()), String::new()),
            1 => (format!("1 agent is {state}"), String::new()),
            n => (format!("{n} agents are {state}"), named(&hosts)),
        };
        let with_tasks = (n_tasks > 0).then(|| format!("with {}", counted(n_tasks, "task")));
        let detail = [Some(hosts).filter(|hosts| !hosts.is_empty()), with_tasks];
        problems.push(Problem {
            key: format!("agents {state}"),
            state: "unreachable",
            what,
            detail: detail.into_iter().flatten().collect::<Vec<_>>().join(", "),
            since,
            link: format!("#/agents?filter=state:{state}"),
            see: "Agents",
            command: format!("mesos agents state:{state}"),
            ..Problem::default()
        });
    }
    problems
}

fn failed_tasks(seen: &Seen) -> Vec<Problem> {
    const FAILED: [TaskState; 3] = [TaskState::TaskFailed, TaskState::TaskError, TaskState::TaskLost];
    let mut groups: BTreeMap<(&str, &str), (usize, f64, &str)> = BTreeMap::new();
    let snapshot = &seen.snapshot;
    // Tasks whose end is not acknowledged yet are among those that run, of which there may be a million.
    let some_wait = FAILED.iter().any(|state| snapshot.tasks.get(state).is_some_and(|n| *n > 0));
    let tasks = snapshot.frameworks.values().chain(&snapshot.completed).flat_map(|framework| {
        let waiting = framework.tasks.values().take_while(move |_| some_wait);
        waiting
            .chain(framework.unreachable_tasks.iter())
            .chain(&framework.completed_tasks)
            .map(move |task| (framework, task))
    });
    for (framework, task) in tasks.filter(|(_, task)| FAILED.contains(&task.state())) {
        let brief = task.brief();
        let Some(since) = brief.since.filter(|since| *since > seen.now - FAILED_FOR) else { continue };
        let (n, last, id) = groups.entry((&framework.info.name, &brief.reason)).or_default();
        *n += 1;
        *id = task.task_id.as_str();
        *last = last.max(since);
    }
    let mut groups: Vec<_> = groups.into_iter().collect();
    groups.sort_by(|(_, (_, one, _)), (_, (_, other, _))| other.total_cmp(one));
    groups.truncate(EACH_MAX);
    let problem = |((framework, reason), (n, last, id)): ((&str, &str), (usize, f64, &str))| {
        // People copy the command into a shell, and frameworks choose the ids.
        let is_plain = id.chars().all(|c| c.is_ascii_alphanumeric() || "._-:".contains(c));
        let filter = format!("state:failed,error,lost framework:{} since:1h", in_quotes(framework));
        Problem {
            key: format!("failed {framework} {reason}"),
            state: "failed",
            what: format!("{} of {framework} failed", counted(n, "task")),
            detail: reason.to_owned(),
            since: Some(last),
            happened: true,
            link: format!("#/tasks?filter={filter}"),
            see: "Tasks",
            command: if n == 1 && is_plain {
                format!("mesos why task:{id}")
            } else {
                format!("mesos tasks {}", filter.replace('"', "'"))
            },
            ..Problem::default()
        }
    };
    groups.into_iter().map(problem).collect()
}

fn frameworks_in_trouble(seen: &Seen) -> impl Iterator<Item = Problem> {
    frameworks(seen).filter_map(|row| {
        let framework = row.framework;
        let (id, name) = (&framework.id, &framework.info.name);
        let problem = Problem {
            link: format!("#/frameworks/{id}"),
            see: "Framework",
            command: format!("mesos frameworks id:{id}"),
            ..Problem::default()
        };
        if row.state() == "disconnected" {
            let n_tasks = framework.tasks.len();
            return Some(Problem {
                key: disconnected(id),
                what: format!("{name} is disconnected"),
                detail: if n_tasks > 0 {
                    format!("{} run on", counted(n_tasks, "task"))
                } else {
                    String::new()
                },
                ..problem
            });
        }
        let last = framework.offered.max(Some(framework.reregistered.unwrap_or(framework.registered)));
        let since = last.map_or(seen.now, |at| at.as_secs_f64());
        let wants = framework.roles().iter().any(|role| !framework.options.suppressed_roles.contains(role));
        let waits = row.state() == "connected" && wants && framework.offers.is_empty();
        (waits && seen.now - since > WITHOUT_OFFERS).then(|| Problem {
            key: format!("no offers {id}"),
            what: format!("{name} gets no offers"),
            detail: format!("it has {}", counted(framework.tasks.len(), "task")),
            since: Some(since),
            link: format!("#/frameworks/{id}/why"),
            see: "Why",
            command: format!("mesos why {}", in_quotes(name)),
            ..problem
        })
    })
}

fn roles_without_their_guarantee(seen: &Seen) -> impl Iterator<Item = Problem> {
    seen.roles.roles.iter().filter_map(|role| {
        let quota = role.quota.as_ref()?;
        let missing: Vec<_> = quota.missing.iter().filter(|(_, amount)| **amount > 0.0).collect();
        // Without a framework nobody misses it.
        if missing.is_empty() || role.frameworks.active == 0 {
            return None;
        }
        let has = |(name, missing): &(&String, &f64)| {
            let guaranteed = quota.guarantees.get(*name).copied().unwrap_or_default();
            format!("{} of {guaranteed} {name}", guaranteed - *missing)
        };
        Some(Problem {
            key: format!("guarantee {}", role.name),
            what: format!("Role {} is under its guarantee", role.name),
            detail: format!("it has {}", missing.iter().map(has).collect::<Vec<_>>().join(", ")),
            link: format!("#/roles?filter=name:{}", role.name),
            see: "Roles",
            command: format!("mesos why role:{}", role.name),
            ..Problem::default()
        })
    })
}

fn drains(seen: &Seen) -> impl Iterator<Item = Problem> {
    let all = agents(&seen.snapshot).take_while(|_| !seen.snapshot.orders.is_empty());
    let draining = all.filter(|agent| agent.state() == "draining" && agent.n_tasks() > 0);
    draining.map(|agent| Problem {
        // The number is a part of the key, so that each task that ends begins a new problem.
        key: format!("drain {} {}", agent.host(), agent.n_tasks()),
        what: format!("The drain of {} stands still", agent.host()),
        detail: format!("{} left", counted(agent.n_tasks(), "task")),
        patience: DRAIN_PATIENCE,
        link: format!("#/tasks?filter=agent:{}", agent.host()),
        see: "Tasks",
        command: format!("mesos tasks agent:{}", agent.host()),
        ..Problem::default()
    })
}

/// Their agents are in no list any more, and cannot return until an operator ends the maintenance.
fn machines_down(seen: &Seen) -> Option<Problem> {
    let down: Vec<_> = machines(&seen.snapshot).filter(|it| it.is_down()).map(|it| it.name()).collect();
    let (what, detail) = match down[..] {
        [] => return None,
        [one] => (format!("Machine {one} is down for maintenance"), String::new()),
        _ => (format!("{} machines are down for maintenance", down.len()), named(&down)),
    };
    Some(Problem {
        key: "machines down".to_owned(),
        what,
        detail,
        link: "#/maintenance".to_owned(),
        see: "Maintenance",
        command: "mesos maintenance".to_owned(),
        ..Problem::default()
    })
}

fn masters_behind(seen: &Seen) -> impl Iterator<Item = Problem> {
    masters(&seen.masters).filter_map(|row| {
        let host = &row.member.host_port;
        let behind = row.behind().filter(|n| *n > ENTRIES_BEHIND);
        let silent = row.member.heard_ms_ago.filter(|ms| *ms > SILENT_MS);
        let (what, detail) = match (silent, behind) {
            (Some(_), _) => (format!("Master {host} does not answer"), String::new()),
            (None, Some(n)) => (format!("Master {host} is behind"), format!("by {n} entries of the log")),
            (None, None) => return None,
        };
        let since = silent.map(|ms| seen.now - ms as f64 / 1000.0);
        let (link, command) = ("#/masters".to_owned(), "mesos masters".to_owned());
        Some(Problem {
            key: format!("master {host}"),
            what,
            detail,
            since,
            link,
            see: "Masters",
            command,
            ..Problem::default()
        })
    })
}

fn counted(n: usize, what: &str) -> String {
    format!("{n} {what}{}", if n == 1 { "" } else { "s" })
}

/// `a17, a18 and 5 more`.
fn named(names: &[&str]) -> String {
    match names {
        [] => String::new(),
        [one] => (*one).to_owned(),
        [first, second] => format!("{first} and {second}"),
        [first, second, others @ ..] => format!("{first}, {second} and {} more", others.len()),
    }
}

fn in_quotes(name: &str) -> String {
    if name.contains(char::is_whitespace) { format!("\"{name}\"") } else { name.to_owned() }
}

#[derive(Clone, Copy)]
pub(super) struct ProblemRow<'a>(pub(super) &'a Problem, /** Keeps the order. */ pub(super) usize);

impl<'a> Row<'a> for ProblemRow<'a> {
    const COLUMNS: &'static [&'static str] =
        &["rank", "state", "what", "detail", "since", "happened", "link", "see", "command"];
    const ID: &'static str = "rank";
    const ORDER: &'static str = "rank";
    const WORDS: &'static [&'static str] = &["what", "detail"];

    fn value(&self, column: &str) -> Value<'a> {
        let it = self.0;
        match column {
            "rank" => Value::Count(self.1),
            "state" => Value::text(it.state),
            "what" => Value::text(&*it.what),
            "detail" => Value::filled(&it.detail),
            "since" => Value::time(it.since),
            "happened" => {
                if it.happened {
                    Value::Count(1)
                } else {
                    Value::Absent
                }
            }
            "link" => Value::text(&*it.link),
            "see" => Value::text(it.see),
            "command" => Value::text(&*it.command),
            _ => Value::Absent,
        }
    }
}
