//! Waits until the scheduler says how revisions have ended, and shows their progress meanwhile.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use anyhow::bail;
use indicatif::ProgressBar;
use mesos_services_api::stacks::{
    Action, Cause, Phase, Plan, RevisionSummary, ServicePlan, StackPlan, StackStatus,
};

use super::api::Services;
use super::{report, why};
use crate::error::{CommandError, is_missing};
use crate::output::{outln, span};

/// How long a service may make no progress before the reason is shown.
const STALL_THRESHOLD: Duration = Duration::from_secs(3);
/// The maximum number of services that are shown, and of unfinished stacks that are polled, at once.
const SHOWN_MAX: usize = 8;

/// Waits for the revisions of `plan`, and prints how they have ended. Fails unless all are good or await promotion.
#[expect(clippy::disallowed_methods, reason = "not an actor; waits for the cluster")]
pub(crate) fn follow(services: &Services, plan: &Plan, timeout: Duration) -> anyhow::Result<()> {
    let (begin, mut shown) = (Instant::now(), Progress::new());
    let mut ended = BTreeMap::new();
    loop {
        match poll(services, plan, &mut ended, &mut shown) {
            Ok(()) if ended.len() == plan.stacks.len() => break,
            Ok(()) => {}
            // A new leader or a restarted scheduler resumes the revision.
            Err(error) if is_transient(&error) => {
                shown.keep(&BTreeSet::new());
                shown.set("", format!("{error:#}"));
            }
            Err(error) => return Err(error),
        }
        shown.draw();
        if begin.elapsed() > timeout {
            let (state, after) = (shown.text(), span(begin.elapsed().as_secs_f64()));
            let stack = plan
                .stacks
                .iter()
                .find(|(id, it)| !ended.contains_key(id) && !only_removes(it) && it.base > 0);
            let back = stack.map(|(id, _)| format!("\nTo go back: mesos rollback {id}")).unwrap_or_default();
            let why = format!("timed out after {after}; the scheduler continues:\n{state}{back}");
            bail!(CommandError::TimedOut(why));
        }
        std::thread::sleep(crate::poll::pause(begin.elapsed(), crate::poll::INTERVAL));
    }
    drop(shown);
    crate::output::record("stacks", &ended);
    let mut errors: Vec<_> =
        ended.iter().filter_map(|(id, it)| conclude(services, id, &plan.stacks[*id], it).err()).collect();
    let last = errors.pop();
    errors.iter().for_each(|error| eprintln!("{error:#}"));
    last.map_or(Ok(()), Err)
}

/// Returns a plan with which [`follow`] waits for the latest revision of a service or stack that a user has asked for.
pub(crate) fn latest(services: &Services, id: &str) -> anyhow::Result<Plan> {
    let stack = services.stack(id, None)?;
    let revision = latest_requested(&stack).map_or(0, |it| it.number);
    let replaced = || ServicePlan { action: Action::Replace, summary: String::new(), details: Vec::new() };
    let named = stack.services.into_keys().filter(|it| stack.id == id || it == id).map(|it| (it, replaced()));
    let plan = StackPlan { base: revision, revision, services: named.collect(), ..StackPlan::default() };
    Ok(Plan { stacks: [(stack.id, plan)].into(), ..Plan::default() })
}

/// Returns the latest revision that a user has asked for.
pub(crate) fn latest_requested(stack: &StackStatus) -> Option<&RevisionSummary> {
    stack.history.iter().rfind(|it| !matches!(it.cause, Cause::AutomaticRollback(_)))
}

fn only_removes(plan: &StackPlan) -> bool {
    plan.services.values().all(|it| it.action == Action::Remove)
}

/// `status` is `None` if the stack no longer exists.
fn conclude(
    services: &Services,
    id: &str,
    plan: &StackPlan,
    status: &Option<StackStatus>,
) -> anyhow::Result<()> {
    match status {
        Some(status) => return report::outcome(services, plan, status),
        None if only_removes(plan) => {}
        None => {
            let why = format!(
                "{id}: the change was accepted, but its outcome is unknown: the stack has been removed since, or you may not view it"
            );
            bail!(CommandError::Conflict(why));
        }
    }
    plan.services.keys().for_each(|id| outln!("{id}: removed"));
    Ok(())
}

pub(crate) fn is_transient(error: &anyhow::Error) -> bool {
    matches!(
        error.downcast_ref(),
        None | Some(
            CommandError::NoAnswer(_) | CommandError::SchedulerUnreachable(_) | CommandError::Starting(_)
        )
    )
}

/// Adds the stacks whose revisions have ended to `ended`, and shows the services of the others.
fn poll<'a>(
    services: &Services,
    plan: &'a Plan,
    ended: &mut BTreeMap<&'a String, Option<StackStatus>>,
    shown: &mut Progress,
) -> anyhow::Result<()> {
    let mut busy = BTreeSet::new();
    for (stack, StackPlan { revision, services: named, .. }) in &plan.stacks {
        if ended.contains_key(stack) || busy.len() >= SHOWN_MAX {
            continue;
        }
        // A change of one service is judged by that service alone, unless a rollback has removed it.
        let only = named.keys().next().filter(|id| named.len() == 1 && *id != stack);
        let reply = only
            .map(|id| services.stack(id, Some(*revision)))
            .filter(|it| !it.as_ref().is_err_and(is_missing));
        let status = match reply.unwrap_or_else(|| services.stack(stack, Some(*revision))) {
            Ok(status) if status.outcome.is_none() => status,
            Err(error) if !is_missing(&error) => return Err(error),
            status => {
                ended.insert(stack, status.ok());
                continue;
            }
        };
        let is_rollback = status.history.last().is_some_and(|it| it.number > *revision);
        let is_busy = |phase: &Phase| !matches!(phase, Phase::Ready | Phase::Completed | Phase::Scheduled(_));
        for (id, service) in status.services.iter().filter(|(_, it)| is_busy(&it.phase)).take(SHOWN_MAX) {
            let state =
                format!("{}{}", if is_rollback { "rolling back: " } else { "" }, report::progress(service));
            let is_stalled =
                service.phase == Phase::Rolling && !service.has_crashed && shown.is_stalled(id, &state);
            let reason = is_stalled.then(|| why::obstacle(services, id)).flatten();
            shown.set_state(id, state, reason);
            busy.insert(id.clone());
        }
    }
    shown.keep(&busy);
    Ok(())
}

/// One progress line per service on stderr. On a terminal the lines are redrawn in place; otherwise each is
/// printed when it changes.
struct Progress {
    bar: ProgressBar,
    lines: BTreeMap<String, String>,
    /// Each service's last state, and when it entered that state.
    states: BTreeMap<String, (String, Instant)>,
}

impl Progress {
    fn new() -> Progress {
        Progress { bar: crate::progress::bar("{msg}"), lines: BTreeMap::new(), states: BTreeMap::new() }
    }

    /// Drops the lines of all services not in `ids`.
    fn keep(&mut self, ids: &BTreeSet<String>) {
        self.lines.retain(|id, _| ids.contains(id));
        self.states.retain(|id, _| ids.contains(id));
    }

    /// Returns whether a service has been in `state` for too long.
    fn is_stalled(&self, id: &str, state: &str) -> bool {
        self.states.get(id).is_some_and(|(known, since)| known == state && since.elapsed() > STALL_THRESHOLD)
    }

    #[expect(clippy::disallowed_methods, reason = "not an actor; the time is only shown")]
    fn set_state(&mut self, id: &str, state: String, reason: Option<String>) {
        let line = match reason {
            Some(reason) => format!("{id}: {state}; {reason}"),
            None => format!("{id}: {state}"),
        };
        if self.states.get(id).is_none_or(|(known, _)| *known != state) {
            self.states.insert(id.to_owned(), (state, Instant::now()));
        }
        self.set(id, line);
    }

    fn set(&mut self, id: &str, line: String) {
        let is_new = self.lines.get(id) != Some(&line);
        if is_new && self.bar.is_hidden() {
            eprintln!("{line}");
        }
        self.lines.insert(id.to_owned(), line);
    }

    fn text(&self) -> String {
        self.lines.values().cloned().collect::<Vec<_>>().join("\n")
    }

    fn draw(&self) {
        self.bar.set_message(crate::terminal::escaped(&self.text()).into_owned());
    }
}
