//! Describes the jobs of the queue in words.

use std::collections::{BTreeMap, BTreeSet};

use mesos_batch_api::{Exit, JobRow, JobView, Reason, State, hostlist};

use crate::output::{now, number, seconds, span};

pub(crate) fn state_name(state: State) -> &'static str {
    match state {
        State::Pending => "pending",
        State::Running => "running",
        State::Completing => "stopping",
        State::Completed => "succeeded",
        State::Failed => "failed",
        State::Cancelled => "cancelled",
        State::Timeout => "timed out",
        State::NodeFail => "node lost",
        State::OutOfMemory => "out of memory",
        State::Preempted => "preempted",
    }
}

pub(crate) fn elapsed_secs(row: &JobRow) -> Option<f64> {
    let end_ms = row.ended_at.map_or_else(|| now() * 1000.0, |at| at.0 as f64);
    Some((end_ms - row.started_at?.0 as f64).max(0.0) / 1000.0)
}

/// Returns the number of tasks in each state. A single job counts as one task.
pub(crate) fn counts(view: &JobView) -> BTreeMap<State, u64> {
    match view.job.spec.array {
        Some(_) => {
            view.indices.iter().map(|(state, it)| (*state, it.len())).filter(|(_, n)| *n > 0).collect()
        }
        None => view.rows.iter().map(|row| (row.state, 1)).collect(),
    }
}

/// Returns the state that stands for the whole job. An array has completed only if all its tasks have.
pub(crate) fn overall_state(view: &JobView) -> State {
    let rank = |state: &State| (*state != State::Running, *state == State::Completed, *state);
    counts(view).into_keys().min_by_key(rank).unwrap_or_default()
}

/// Says why a terminal row has not completed.
pub(crate) fn failure(row: &JobRow) -> String {
    match (row.state, &row.exit, row.message.as_str()) {
        (State::Failed, Exit { code, signal: 0 }, "") => format!("status {code}"),
        (State::Failed, Exit { signal, .. }, "") => format!("signal {signal}"),
        (State::Failed, _, message) => message.to_owned(),
        (state, _, "") => state_name(state).to_owned(),
        (State::Preempted, _, message) => message.to_owned(),
        (state, _, message) => format!("{}: {message}", state_name(state)),
    }
}

pub(crate) fn reason(reason: Reason) -> &'static str {
    match reason {
        Reason::None => "about to be scheduled",
        Reason::Resources => "waiting for resources",
        Reason::Priority => "behind other jobs",
        Reason::Dependency => "waiting for its dependencies",
        Reason::DependencyNeverSatisfied => "blocked by a dependency that failed",
        Reason::JobHeldUser => "held",
        Reason::BeginTime => "waiting for its start time",
        Reason::JobArrayTaskLimit => "at its limit of concurrent tasks",
        Reason::ReqNodeNotAvail => "waiting for an available agent",
        Reason::Quota => "waiting for quota",
    }
}

/// Gives the reason, the place in the queue and the expected start of a pending row.
pub(crate) fn pending(row: &JobRow) -> String {
    let mut text = reason(row.reason).to_owned();
    if !row.message.is_empty() {
        text += &format!(" ({})", row.message);
    }
    if let Some(position) = row.position {
        text += &format!("; number {} in the queue", number(position as f64));
    }
    match row.expected_start {
        Some(at) => text + &format!("; expected to start in {}", span((seconds(at) - now()).max(0.0))),
        None if row.position.is_some() => text + "; no start time is known yet",
        None => text,
    }
}

pub(crate) fn hosts(row: &JobRow) -> String {
    hostlist::fold(row.nodes.iter().map(|node| &node.host))
}

/// Formats [`counts`]: `12 pending, 2 running`.
pub(crate) fn progress(view: &JobView) -> String {
    let parts =
        counts(view).into_iter().map(|(state, n)| format!("{} {}", number(n as f64), state_name(state)));
    parts.collect::<Vec<_>>().join(", ")
}

/// Completes the sentence "The job …".
pub fn status(row: &JobRow) -> String {
    match row.state {
        State::Pending => format!("is {}", pending(row)),
        State::Running | State::Completing => format!("is {} on {}", state_name(row.state), hosts(row)),
        State::Completed => format!("succeeded on {}", hosts(row)),
        State::Cancelled | State::Preempted => format!("was {}", failure(row)),
        _ => format!("failed: {}", failure(row)),
    }
}

/// Returns a sentence on whom the row's previous attempt gave way to, to follow its [`status`], or else nothing.
pub(crate) fn preemption(row: &JobRow) -> String {
    match &row.previous {
        Some(previous) if previous.state == State::Preempted => {
            format!(". Its last attempt was {}", failure(previous))
        }
        _ => String::new(),
    }
}

/// Says where the job may still run, as the predicate of a sentence about it.
pub(crate) fn lost_attempts(view: &JobView) -> Option<String> {
    let hosts = BTreeSet::from_iter(view.lost_workers.iter().map(|it| it.node.host.as_str()));
    let until = match view.lost_workers.iter().all(|it| it.is_being_killed) {
        true => "where it is being killed",
        false => "until its agent responds or an admin marks it as gone",
    };
    (!hosts.is_empty()).then(|| format!("may still run on {}, {until}", Vec::from_iter(hosts).join(", ")))
}
