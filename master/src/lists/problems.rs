//! Cluster problems that need an operator's attention, each described in one sentence.

mod actors;
mod capacity;
mod defects;
mod kind;
mod survival;
mod workloads;

use std::borrow::Cow;
use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};

use libprocess::metrics::segment;
use mesos_api::problems::reported_workloads;
use mesos_api::v1::{FrameworkId, TaskState};
use mesos_api::views;
use mesos_registry::LineageConflict;

use self::kind::Kind;
use self::workloads::absent_schedulers;
pub(super) use self::workloads::conditions;
use super::ViewSnapshot;
use super::rows::{agents, frameworks, machines, masters};
use super::skew::{self, Daemon};
use super::unanswered::unanswered_offers;
use super::value::{Row, columns, non_empty, time};
use crate::Fault;
use crate::Framework;
use crate::TaskRecord;

/// How long a failed task is listed, in seconds.
const FAILED_TASK_WINDOW_SECS: f64 = 3600.0;
/// Seconds for which a one-time event makes the cluster unhealthy. It is listed for longer.
const RECENT_EVENT_SECS: f64 = 60.0;
/// Seconds without an offer after which a framework is reported.
const NO_OFFERS_SECS: f64 = 60.0;
/// Seconds without a task terminating after which a drain counts as stalled.
const DRAIN_STALL_SECS: f64 = 300.0;
/// Seconds after an election from which agents that have not reregistered are reported.
const MISSING_AGENT_SECS: f64 = 5.0;
/// How long after its election a leader may be unsure of the cluster's health.
const SETTLING_SECS: f64 = 15.0;
/// Log entries by which a master may lag before it is reported.
const ENTRIES_BEHIND: u64 = 1000;
/// Milliseconds of silence after which a master counts as unresponsive.
const SILENT_MS: u64 = 6_000;
/// Maximum number of problems reported per kind.
const PER_KIND_MAX: usize = 20;

#[derive(Debug, Clone, PartialEq)]
pub(super) struct Problem {
    kind: Kind,
    /// Identifies the problem. Stable for as long as the problem persists.
    key: String,
    /// The web UI icon: `unreachable`, `failed`, `warning`, or `notice` for what needs no action today.
    state: &'static str,
    what: String,
    detail: String,
    /// Start time in Unix seconds. `None` if it must be looked up in [`ProblemStartTimes`].
    since: Option<f64>,
    /// True for a one-time event, false for an ongoing condition.
    happened: bool,
    /// Seconds for which the condition must persist before it is reported.
    min_age_secs: f64,
    /// A web UI link; `see` is its label.
    link: String,
    see: &'static str,
    /// The CLI command that shows details.
    command: String,
    /// The affected service, such as `/web`.
    service: Option<String>,
    /// The task whose stderr may show the cause.
    task: Option<(FrameworkId, String)>,
}

impl Problem {
    fn new(kind: Kind) -> Self {
        Problem {
            kind,
            key: String::new(),
            state: "warning",
            what: String::new(),
            detail: String::new(),
            since: None,
            happened: false,
            min_age_secs: 0.0,
            link: String::new(),
            see: "",
            command: String::new(),
            service: None,
            task: None,
        }
    }

    /// Returns whether the grace period has passed at `now`, in Unix seconds.
    fn is_due(&self, now: f64) -> bool {
        // The start is in the future if a clock was ahead.
        (now - self.since.unwrap_or(now)).max(0.0) >= self.min_age_secs
    }
}

/// When each problem was first observed, by key. The times are monotonic.
#[derive(Debug, Clone, Default)]
pub(super) struct ProblemStartTimes(BTreeMap<String, libprocess::Time>);

impl ProblemStartTimes {
    /// Records new problems and drops resolved ones.
    pub(super) fn update(&mut self, keys: BTreeSet<String>, now: libprocess::Time) {
        self.0.retain(|key, _| keys.contains(key));
        for key in keys {
            self.0.entry(key).or_insert(now);
        }
    }

    /// When the framework disconnected. `None` if it is connected, or if no sample has observed the
    /// disconnect yet.
    pub(super) fn disconnected(&self, framework: &Framework) -> Option<libprocess::Time> {
        if framework.is_connected() { None } else { self.0.get(&disconnected(&framework.id)).copied() }
    }
}

/// The problem key for a disconnected framework.
fn disconnected(id: &FrameworkId) -> String {
    format!("disconnected {id}")
}

/// The keys of all problems, including problems that are too recent to report.
pub(super) fn keys(seen: &ViewSnapshot) -> BTreeSet<String> {
    all(seen).into_iter().map(|problem| problem.key).collect()
}

/// The problems to report, most severe first.
pub(super) fn problems(seen: &ViewSnapshot) -> Vec<Problem> {
    let mut problems = dated(seen);
    problems.retain(|problem| problem.is_due(seen.now));
    problems.sort_by_key(|problem| !views::ProblemRow::counts(problem.state));
    problems
}

/// The number of problems to report, without notices.
pub(super) fn count(seen: &ViewSnapshot) -> usize {
    problems(seen).iter().filter(|it| it.state != views::ProblemRow::NOTICE).count()
}

/// The problems as metrics: how many there are of every kind, and which service has which. Past events are left out.
pub(super) fn gauges(seen: &ViewSnapshot) -> BTreeMap<String, f64> {
    let name = |kind: Kind| match survival::NOTICES.contains(&kind) {
        true => format!("master/notices/{}", kind.name()),
        false => format!("master/problems/{}", kind.name()),
    };
    let mut gauges: BTreeMap<_, _> = Kind::ALL.iter().map(|kind| (name(*kind), 0.0)).collect();
    for Problem { kind, state, service, .. } in problems(seen) {
        if state != views::ProblemRow::PAST {
            *gauges.entry(name(kind)).or_default() += 1.0;
            let service = service.as_deref().map(segment);
            gauges.extend(service.map(|it| (format!("services/{it}/problems/{}", kind.name()), 1.0)));
        }
    }
    gauges
}

/// Returns whether a new leader cannot tell yet if the cluster is healthy. It does not know how old a problem is, so every
/// grace period starts again, and it knows nothing of the services and jobs until their schedulers have reported.
pub(super) fn is_settling(seen: &ViewSnapshot) -> bool {
    let snapshot = &seen.snapshot;
    let is_unreported = |framework: &Framework| {
        reported_workloads(&framework.info).is_some()
            && framework.is_connected()
            && !snapshot.reports.get(&framework.id).is_some_and(|it| it.is_received)
    };
    let Some(end) = snapshot.leading_since.map(|at| seen.unix_secs(at) + SETTLING_SECS) else { return false };
    // A problem that is first seen shortly before the end counts until its grace period is over.
    let may_be_old = |problem: &Problem| {
        !problem.is_due(seen.now)
            && problem.min_age_secs < SETTLING_SECS
            && problem.since.is_some_and(|since| since < end)
    };
    (seen.now < end && snapshot.frameworks.values().any(|it| is_unreported(it)))
        || (seen.now < end + SETTLING_SECS && dated(seen).iter().any(may_be_old))
}

/// Returns all problems with their start times, including those within their grace period.
fn dated(seen: &ViewSnapshot) -> Vec<Problem> {
    let mut problems = all(seen);
    // Last, because a problem of the cluster is often their cause.
    problems.extend(conditions(seen));
    for problem in &mut problems {
        let known = seen.since.0.get(&problem.key).map(|at| seen.unix_secs(*at));
        let since = *problem.since.get_or_insert(known.unwrap_or(seen.now));
        if problem.happened && (seen.now - since).abs() > RECENT_EVENT_SECS {
            problem.state = views::ProblemRow::PAST;
        }
    }
    problems
}

fn all(seen: &ViewSnapshot) -> Vec<Problem> {
    let mut all = Vec::new();
    all.extend(backups_and_restores(seen));
    all.extend(unannounced_leader(seen));
    all.extend(survival::master_faults(seen));
    all.extend(failing_extensions(seen).take(PER_KIND_MAX));
    all.extend(lost_agents(seen));
    all.extend(missing_agents(seen));
    all.extend(unhealthy_agents(seen).take(PER_KIND_MAX));
    all.extend(storage_faults(seen).take(PER_KIND_MAX));
    all.extend(absent_schedulers(seen).into_iter().take(PER_KIND_MAX));
    all.extend(failed_tasks(seen));
    all.extend(actors::stuck(seen).take(PER_KIND_MAX));
    all.extend(framework_problems(seen).take(PER_KIND_MAX));
    all.extend(held_offers(seen).take(PER_KIND_MAX));
    all.extend(roles_without_their_guarantee(seen).take(PER_KIND_MAX));
    all.extend(duplicate_agents(seen).take(PER_KIND_MAX));
    all.extend(reservation_shortfalls(seen).take(PER_KIND_MAX));
    all.extend(drains(seen).take(PER_KIND_MAX));
    all.extend(masters_behind(seen));
    all.extend(clock_skew(seen).take(PER_KIND_MAX));
    all.extend(machines_down(seen));
    all.extend(failing_audit_log(seen));
    all.extend(survival::notices(seen));
    all.extend(defects::notices(seen).into_iter().take(PER_KIND_MAX));
    all
}

/// Returns whether an agent's node was removed, so that nobody expects it back.
fn has_left(seen: &ViewSnapshot, agent_id: &str) -> bool {
    let mut nodes = seen.snapshot.directory.iter().flat_map(|it| &it.nodes);
    nodes.any(|(name, node)| node.revoked && mesos_auth::peers::owns_agent_id(name, agent_id))
}

fn lost_agents(seen: &ViewSnapshot) -> Vec<Problem> {
    let snapshot = &seen.snapshot;
    // A restarted agent has a new ID, while its old ID stays in the registry for days.
    let returned: LazyCell<BTreeSet<_>, _> = LazyCell::new(|| {
        snapshot.agents.values().map(|agent| (&agent.info.hostname, agent.info.port)).collect()
    });
    let mut problems = Vec::new();
    // This runs every few seconds, so scan the agents only if there will be a match.
    let kinds = [
        (Kind::AgentUnreachable, "unreachable", !snapshot.unreachable.is_empty()),
        // An unresponsive agent still has its connection, but is inactive.
        (Kind::AgentDisconnected, "disconnected", snapshot.sums.n_inactive > 0),
    ];
    for (kind, state, _) in kinds.into_iter().filter(|(.., occurs)| *occurs) {
        let lost: Vec<_> = agents(snapshot)
            .filter(|agent| agent.state() == state && !has_left(seen, agent.id()))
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
            1 => (format!("1 agent is {state}"), first.id().to_owned()),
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
            ..Problem::new(kind)
        });
    }
    problems
}

fn failed_tasks(seen: &ViewSnapshot) -> Vec<Problem> {
    const FAILED: [TaskState; 3] = [TaskState::TaskFailed, TaskState::TaskError, TaskState::TaskLost];
    let mut groups: BTreeMap<(&str, &str), (usize, f64, &TaskRecord)> = BTreeMap::new();
    let snapshot = &seen.snapshot;
    // Terminal tasks with an unacknowledged update are still among the active tasks. There may be a million
    // of those, so scan them only if needed.
    let some_wait = FAILED.iter().any(|state| snapshot.tasks.get(state).is_some_and(|n| *n > 0));
    // A scheduler that reports problems knows which failures matter, and names the service or job.
    let frameworks = snapshot.frameworks.values().chain(&snapshot.completed);
    let tasks = frameworks.filter(|it| reported_workloads(&it.info).is_none()).flat_map(|framework| {
        let waiting = framework.tasks.values().take_while(move |_| some_wait);
        // The agent reports a terminal state before the update that has the reason, which is part of the problem's key.
        waiting
            .filter(|task| FAILED.contains(&task.state()) && !task.brief().reason.is_empty())
            .chain(framework.unreachable_tasks.iter())
            .chain(&framework.completed_tasks)
            .map(move |task| (framework, task))
    });
    for (framework, task) in tasks.filter(|(_, task)| FAILED.contains(&task.state())) {
        let brief = task.brief();
        let Some(since) = brief.since.filter(|since| (seen.now - since).abs() < FAILED_TASK_WINDOW_SECS)
        else {
            continue;
        };
        let (n, last, latest) =
            groups.entry((&framework.info.name, &brief.reason)).or_insert((0, since, &**task));
        *n += 1;
        if since > *last {
            (*last, *latest) = (since, &**task);
        }
    }
    let mut groups: Vec<_> = groups.into_iter().collect();
    groups.sort_by(|(_, (_, one, _)), (_, (_, other, _))| other.total_cmp(one));
    groups.truncate(PER_KIND_MAX);
    let problem = |((framework, reason), (n, last, task)): ((&str, &str), (usize, f64, &TaskRecord))| {
        let id = task.task_id.as_str();
        // The command gets pasted into a shell, and task IDs are untrusted framework input.
        let is_plain = id.chars().all(|c| c.is_ascii_alphanumeric() || "._-:".contains(c));
        let filter = format!("state:failed,error,lost framework:{} since:1h", in_quotes(framework));
        Problem {
            key: format!("failed {framework} {reason}"),
            state: "failed",
            what: format!("{} of {framework} failed", counted(n, "task")),
            detail: reason.to_owned(),
            since: Some(last),
            happened: true,
            task: Some((task.framework_id.clone(), id.to_owned())),
            link: format!("#/tasks?filter={filter}"),
            see: "Tasks",
            command: if n == 1 && is_plain {
                format!("mesos why task:{id}")
            } else {
                format!("mesos tasks {}", filter.replace('"', "'"))
            },
            ..Problem::new(Kind::TasksFailed)
        }
    };
    groups.into_iter().map(problem).collect()
}

fn framework_problems(seen: &ViewSnapshot) -> impl Iterator<Item = Problem> {
    frameworks(seen).filter(|row| reported_workloads(&row.framework.info).is_none()).filter_map(|row| {
        let framework = row.framework;
        let (id, name) = (&framework.id, &framework.info.name);
        let problem = Problem {
            link: format!("#/frameworks/{id}"),
            see: "Framework",
            command: format!("mesos frameworks id:{id}"),
            ..Problem::new(Kind::FrameworkDisconnected)
        };
        if row.state() == "disconnected" {
            let n_tasks = framework.tasks.len();
            return Some(Problem {
                key: disconnected(id),
                what: format!("{name} is disconnected"),
                detail: if n_tasks > 0 {
                    format!("it has {}", counted(n_tasks, "task"))
                } else {
                    String::new()
                },
                ..problem
            });
        }
        let since = seen.unix_secs(framework.waiting_since);
        let wants = framework.roles().iter().any(|role| !framework.options.suppressed_roles.contains(role));
        let waits = row.state() == "connected" && wants && framework.offers.is_empty();
        (waits && seen.now - since > NO_OFFERS_SECS).then(|| Problem {
            kind: Kind::NoOffers,
            key: format!("no offers {id}"),
            what: format!("{name} gets no offers"),
            detail: format!("it has {}", counted(framework.tasks.len(), "task")),
            since: Some(since),
            link: format!("#/frameworks/{id}/why"),
            see: "Why",
            command: format!("mesos why {}", shell_word(name)),
            ..problem
        })
    })
}

/// Reports the agents in the registry that have not reregistered with this leader.
fn missing_agents(seen: &ViewSnapshot) -> Option<Problem> {
    let missing = seen.snapshot.recovered.iter().filter(|(id, _)| !has_left(seen, id.as_str()));
    let hosts: Vec<_> = missing.map(|(_, info)| info.hostname.as_str()).collect();
    let (what, detail) = match hosts[..] {
        [] => return None,
        [host] => (format!("Agent {host} is missing since the master failover"), String::new()),
        _ => (format!("{} agents are missing since the master failover", hosts.len()), named(&hosts)),
    };
    Some(Problem {
        key: "agents recovering".to_owned(),
        state: "unreachable",
        what,
        detail,
        since: seen.snapshot.leading_since.map(|at| seen.unix_secs(at)),
        min_age_secs: MISSING_AGENT_SECS,
        link: "#/agents?filter=state:recovering".to_owned(),
        see: "Agents",
        command: "mesos agents state:recovering".to_owned(),
        ..Problem::new(Kind::AgentMissing)
    })
}

/// Reports frameworks that sit on offers, but only while another framework waits for offers.
fn held_offers(seen: &ViewSnapshot) -> impl Iterator<Item = Problem> {
    let mut waiting = Vec::new();
    for framework in seen.snapshot.frameworks.values() {
        let suppressed = &framework.options.suppressed_roles;
        let wants_offers = framework.roles().iter().any(|role| !suppressed.contains(role));
        if framework.active && wants_offers && framework.offers.is_empty() {
            waiting.push(framework.info.name.as_str());
        }
    }
    let held = if waiting.is_empty() { Vec::new() } else { unanswered_offers(seen, None) };
    held.into_iter().map(move |held| Problem {
        key: format!("unanswered offers {}", held.framework.id),
        what: format!("{} does not answer its offers", held.framework.info.name),
        detail: format!("it keeps {} from {}", counted(held.count, "offer"), named(&waiting)),
        since: Some(held.since),
        link: "#/offers".to_owned(),
        see: "Offers",
        command: "mesos offers".to_owned(),
        ..Problem::new(Kind::OffersHeld)
    })
}

fn roles_without_their_guarantee(seen: &ViewSnapshot) -> impl Iterator<Item = Problem> {
    seen.roles.roles.iter().filter_map(|role| {
        let quota = role.quota.as_ref()?;
        let missing: Vec<_> = quota.missing.iter().filter(|(_, amount)| **amount > 0.0).collect();
        // An unmet guarantee does not matter while the role has no active framework.
        if missing.is_empty() || role.frameworks.active == 0 {
            return None;
        }
        let has = |(name, missing): &(&String, &f64)| {
            let guaranteed = quota.guarantees.get(*name).copied().unwrap_or_default();
            capacity::share_of_guarantee(name, guaranteed, **missing)
        };
        Some(Problem {
            key: format!("guarantee {}", role.name),
            what: format!("Role {} is under its guarantee", role.name),
            detail: format!("it has {}", missing.iter().map(has).collect::<Vec<_>>().join(", ")),
            link: format!("#/roles?filter=name:{}", role.name),
            see: "Roles",
            command: format!("mesos why role:{}", role.name),
            ..Problem::new(Kind::UnderGuarantee)
        })
    })
}

fn duplicate_agents(seen: &ViewSnapshot) -> impl Iterator<Item = Problem> {
    seen.snapshot.duplicates.iter().map(|(pid, duplicate)| {
        let id = &duplicate.id;
        let host = seen.snapshot.agent_info(id).map_or(id.as_str(), |info| &info.hostname);
        Problem {
            key: format!("duplicate {pid}"),
            what: format!("Another machine claims to be agent {host}"),
            detail: format!(
                "{} at {} has a copy of its work directory, and is not admitted",
                duplicate.hostname,
                pid.address()
            ),
            link: format!("#/agents/{id}"),
            see: "Agent",
            command: format!("mesos agents id:{id}"),
            ..Problem::new(Kind::AgentDuplicate)
        }
    })
}

fn reservation_shortfalls(seen: &ViewSnapshot) -> impl Iterator<Item = Problem> {
    let all = seen.snapshot.agents.values().take_while(|_| seen.snapshot.sums.n_with_shortfall > 0);
    all.filter(|agent| !agent.shortfall.is_empty()).map(|agent| {
        let missing = agent.shortfall.iter().map(|entry| {
            let owner = match entry.persistence() {
                Some(volume) => format!("the volume {}", volume.id),
                None => format!("the role {}", entry.reservation_role().unwrap_or("*")),
            };
            format!("{}:{} for {owner}", entry.name().as_str(), entry.value())
        });
        let missing: Vec<_> = missing.collect();
        Problem {
            key: format!("shortfall {}", agent.id),
            what: format!("The reservations on {} no longer fit", agent.info.hostname),
            detail: format!("it lacks {}", named(&missing.iter().map(String::as_str).collect::<Vec<_>>())),
            link: format!("#/agents/{}", agent.id),
            see: "Agent",
            command: format!("mesos agents show {}", agent.id),
            ..Problem::new(Kind::ReservationShortfall)
        }
    })
}

fn storage_faults(seen: &ViewSnapshot) -> impl Iterator<Item = Problem> {
    let all = seen.snapshot.agents.values().take_while(|_| seen.snapshot.sums.n_with_storage_faults > 0);
    all.filter(|agent| agent.connected && !agent.storage_faults.is_empty()).map(|agent| Problem {
        key: format!("storage {}", agent.id),
        what: format!("A volume on {} is full or missing", agent.info.hostname),
        detail: agent.storage_faults.iter().map(|it| it.message.as_str()).collect::<Vec<_>>().join("; "),
        link: format!("#/agents/{}", agent.id),
        see: "Agent",
        command: "mesos volumes".to_owned(),
        ..Problem::new(Kind::VolumeStorage)
    })
}

fn unhealthy_agents(seen: &ViewSnapshot) -> impl Iterator<Item = Problem> {
    let all = agents(&seen.snapshot).take_while(|_| seen.snapshot.sums.n_unhealthy > 0);
    all.filter_map(|agent| {
        Some(Problem {
            detail: agent.conditions()?,
            key: format!("unhealthy {}", agent.id()),
            state: "failed",
            what: format!("Agent {} is unhealthy", agent.host()),
            link: format!("#/agents/{}", agent.id()),
            see: "Agent",
            command: format!("mesos why {}", agent.id()),
            ..Problem::new(Kind::AgentUnhealthy)
        })
    })
}

fn drains(seen: &ViewSnapshot) -> impl Iterator<Item = Problem> {
    let all = agents(&seen.snapshot).take_while(|_| !seen.snapshot.admin_states.is_empty());
    let draining = all.filter(|agent| agent.state() == "draining" && agent.n_tasks() > 0);
    draining.map(|agent| Problem {
        // The task count is part of the key, so each terminating task restarts the timer.
        key: format!("drain {} {}", agent.host(), agent.n_tasks()),
        what: format!("The drain of {} is stalled", agent.host()),
        detail: format!("{} left", counted(agent.n_tasks(), "task")),
        min_age_secs: DRAIN_STALL_SECS,
        link: format!("#/tasks?filter=agent:{}", agent.host()),
        see: "Tasks",
        command: format!("mesos tasks agent:{}", agent.host()),
        ..Problem::new(Kind::DrainStalled)
    })
}

fn backups_and_restores(seen: &ViewSnapshot) -> impl Iterator<Item = Problem> {
    let problem = |kind: Kind, what: &str, detail: &str, command: &str| Problem {
        key: what.to_owned(),
        what: what.to_owned(),
        detail: detail.to_owned(),
        link: "#/masters".to_owned(),
        see: "Masters",
        command: command.to_owned(),
        ..Problem::new(kind)
    };
    let snapshot = &seen.snapshot;
    let pending = snapshot.policy.pending_restore().map(|_| {
        let detail = "no service or job is started or stopped until you accept it";
        problem(Kind::RestorePending, "A restore awaits your review", detail, "mesos admin masters diff")
    });
    let failure = snapshot.faults.own.get(&Fault::Backups).map(|why| {
        problem(
            Kind::BackupFailing,
            "Scheduled backups are failing",
            why,
            "mesos admin masters backup --help",
        )
    });
    let conflicts = snapshot.lineage_conflicts.iter().map(move |conflict| match conflict {
        LineageConflict::OldMaster { master, is_fenced } => {
            let detail = match is_fenced {
                true => "it predates a restore, and is fenced",
                false => "it predates a restore, and could not be fenced: stop it",
            };
            problem(
                Kind::OldLineage,
                &format!("Master {master} has an older lineage"),
                detail,
                &format!("mesos admin masters --master={master}"),
            )
        }
        LineageConflict::Refused(newer) => {
            let detail = format!("they follow a restored cluster of generation {}", newer.generation);
            problem(
                Kind::LineageRefused,
                "Agents refuse these masters",
                &detail,
                "mesos admin masters restore --help",
            )
        }
    });
    conflicts.chain(pending).chain(failure)
}

fn failing_audit_log(seen: &ViewSnapshot) -> Option<Problem> {
    Some(Problem {
        detail: seen.snapshot.audit.failure()?,
        key: "audit".to_owned(),
        what: "The audit log is failing".to_owned(),
        link: "#/masters".to_owned(),
        see: "Masters",
        command: "mesos admin audit".to_owned(),
        ..Problem::new(Kind::AuditFailing)
    })
}

fn failing_extensions(seen: &ViewSnapshot) -> impl Iterator<Item = Problem> {
    let snapshot = &seen.snapshot;
    let agents = snapshot.agents().take_while(|_| snapshot.sums.n_with_failing_extensions > 0);
    agents.filter(|agent| agent.connected).flat_map(|agent| {
        agent.failing_extensions.iter().map(move |(name, why)| Problem {
            key: format!("extension {name} {}", agent.id),
            what: format!("An extension keeps failing on agent {}", agent.info.hostname),
            detail: format!("{name} {why}"),
            link: format!("#/agents/{}", agent.id),
            see: "Agent",
            command: format!("mesos why {}", agent.id),
            ..Problem::new(Kind::ExtensionFailing)
        })
    })
}

fn unannounced_leader(seen: &ViewSnapshot) -> Option<Problem> {
    Some(Problem {
        detail: seen.snapshot.faults.own.get(&Fault::Announcement)?.clone(),
        key: "announcement".to_owned(),
        what: "The leader is not announced in ZooKeeper".to_owned(),
        link: "#/masters".to_owned(),
        see: "Masters",
        command: "mesos admin masters".to_owned(),
        ..Problem::new(Kind::LeaderUnannounced)
    })
}

/// Reports machines in DOWN mode. Their agents appear in no list, and cannot reregister until an operator
/// stops the maintenance.
fn machines_down(seen: &ViewSnapshot) -> Option<Problem> {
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
        command: "mesos admin maintenance".to_owned(),
        ..Problem::new(Kind::MachineDown)
    })
}

fn clock_skew(seen: &ViewSnapshot) -> impl Iterator<Item = Problem> {
    let leader = seen.masters.iter().find(|it| it.leader).map_or("", |it| it.host_port.as_str());
    let outliers = seen.clocks.outliers();
    let reference = match outliers.first() {
        Some((Daemon::Leader, _)) => "most machines".to_owned(),
        _ => format!("the leading master {leader}"),
    };
    outliers.into_iter().filter_map(move |(daemon, secs)| {
        let (name, list, see) = match &daemon {
            Daemon::Leader => (format!("the leading master {leader}"), "masters", "Masters"),
            Daemon::Standby(host) => (format!("master {host}"), "masters", "Masters"),
            Daemon::Agent(id) => {
                (format!("agent {}", seen.snapshot.agents.get(id)?.info.hostname), "agents", "Agents")
            }
        };
        Some(Problem {
            key: format!("clock {daemon:?}"),
            what: format!("The clock of {name} is {}", skew::describe(secs)),
            detail: format!("clock skew against {reference}; check NTP"),
            link: format!("#/{list}"),
            see,
            command: format!("mesos {}", list.replace("masters", "admin masters")),
            ..Problem::new(Kind::ClockSkew)
        })
    })
}

fn masters_behind(seen: &ViewSnapshot) -> impl Iterator<Item = Problem> {
    masters(&seen.masters).filter_map(|row| {
        let host = &row.member.host_port;
        let behind = row.behind().filter(|n| *n > ENTRIES_BEHIND);
        // Only a leader gets regular answers, so silence counts from the election.
        let elected = seen.snapshot.leading_since.filter(|_| !row.member.leader);
        let led_ms = elected.map(|at| (seen.monotonic - at).as_millis() as u64);
        let heard_ms = row.member.heard_ms_ago.or(row.member.voter.then_some(u64::MAX));
        let silent = heard_ms.zip(led_ms).map(|(heard, led)| heard.min(led)).filter(|ms| *ms > SILENT_MS);
        let (kind, what, detail) = match (silent, behind) {
            (Some(_), _) => (Kind::MasterSilent, format!("Master {host} is not responding"), String::new()),
            (None, Some(n)) => {
                (Kind::MasterBehind, format!("Master {host} is behind"), format!("by {n} log entries"))
            }
            (None, None) => return None,
        };
        let since = silent.map(|ms| seen.now - ms as f64 / 1000.0);
        let (link, command) = ("#/masters".to_owned(), "mesos admin masters".to_owned());
        Some(Problem {
            key: format!("master {host}"),
            what,
            detail,
            since,
            link,
            see: "Masters",
            command,
            ..Problem::new(kind)
        })
    })
}

fn counted(n: usize, what: &str) -> String {
    format!("{n} {what}{}", if n == 1 { "" } else { "s" })
}

/// Abbreviates a list: `a17, a18 and 5 more`.
fn named(names: &[&str]) -> String {
    match names {
        [] => String::new(),
        [one] => (*one).to_owned(),
        [first, second] => format!("{first} and {second}"),
        [first, second, others @ ..] => format!("{first}, {second} and {} more", others.len()),
    }
}

/// Quotes untrusted text for a command that gets pasted into a shell.
fn shell_word(text: &str) -> String {
    let is_plain = text.chars().all(|c| c.is_ascii_alphanumeric() || "._-:/".contains(c));
    if is_plain { text.to_owned() } else { format!("'{}'", text.replace('\'', r"'\''")) }
}

fn in_quotes(name: &str) -> String {
    if name.contains(char::is_whitespace) { format!("\"{name}\"") } else { name.to_owned() }
}

#[derive(Clone, Copy)]
pub(super) struct ProblemRow<'a>(pub(super) &'a Problem, /** Keeps the order. */ pub(super) usize);

impl<'a> Row<'a> for ProblemRow<'a> {
    const ID: &'static str = "rank";
    const ORDER: &'static str = "rank";
    const WORDS: &'static [&'static str] = &["what", "detail"];

    columns!(row => views::ProblemRow<'a> {
        rank: Count = row.1;
        state: Text = Cow::from(row.0.state);
        what: Text = Cow::from(&*row.0.what);
        detail: Text = non_empty(&row.0.detail);
        since: Time = time(row.0.since);
        happened: Count = row.0.happened.then_some(1_usize);
        link: Text = Cow::from(&*row.0.link);
        see: Text = Cow::from(row.0.see);
        command: Text = Cow::from(&*row.0.command);
        kind: Text = Cow::from(row.0.kind.name());
        runbook: Text = Cow::from(row.0.kind.runbook());
        service: Text = row.0.service.as_deref().map(Cow::from);
        task_id: Text = row.0.task.as_ref().map(|(_, task)| Cow::from(task.as_str()));
        framework_id: Text = row.0.task.as_ref().map(|(framework, _)| Cow::from(framework.as_str()));
    });
}
