//! Waits for deployments to finish and shows their progress.

use std::collections::{BTreeMap, BTreeSet};
use std::io::IsTerminal;
use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressStyle};
use mesos_services::definition::extensions::lifecycle::Restart;
use mesos_services::responses::{Deployment, DeploymentStarted, Queue, Task};
use mesos_services::rollout::{FailureOutcome, FailureReason, RolloutState, RolloutStatus, rollback_id};
use serde_json::Value;

use super::api::{App, Services, is_missing, path_of};
use super::plan::needs_replacing;
use super::{definition, rollout, why};
use crate::client::percent_encode;
use crate::error::CommandError;
use crate::output::{print, span};

/// Polling interval.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long an app may make no progress before the reason is shown.
const STALL_THRESHOLD: Duration = Duration::from_secs(3);
/// Maximum number of apps shown at once.
const APPS_SHOWN_MAX: usize = 8;
/// Maximum number of failures that are shown with their stderr. Each takes several requests.
const REPORTS_MAX: usize = 5;
/// Maximum number of addresses in the final summary.
const ADDRESSES_SHOWN_MAX: usize = 3;
const PENDING: &str = "the change is stored, and is applied once an earlier step of its deployment succeeds";

/// A deployment that the scheduler has accepted.
pub(crate) struct StartedChange {
    deployment: String,
    /// `None` if this command changed nothing.
    version: Option<String>,
    apps: Vec<String>,
    /// The task whose crash this command has retried. Only a later crash fails the command.
    retried: Option<String>,
    /// Whether the app's stored failure had been rolled back before this command.
    was_rolled_back: bool,
    is_removal: bool,
}

impl StartedChange {
    /// Returns whether `deployment` applies this change or rolls it back.
    fn is_part_of(&self, deployment: &Deployment) -> bool {
        deployment.id == self.deployment || deployment.id == rollback_id(&self.deployment)
    }

    /// Reads the scheduler's response to an update of `apps`.
    pub(crate) fn of(reply: Value, apps: Vec<String>) -> anyhow::Result<StartedChange> {
        let DeploymentStarted { deployment_id, version } = serde_json::from_value(reply)
            .map_err(|error| anyhow::Error::from(error).context(super::api::NOT_A_SCHEDULER))?;
        Ok(StartedChange {
            deployment: deployment_id,
            version: Some(version),
            apps,
            retried: None,
            was_rolled_back: false,
            is_removal: false,
        })
    }

    /// Marks the change as a removal. After any other change, a missing app is an error.
    pub(crate) fn removal(self) -> StartedChange {
        StartedChange { is_removal: true, ..self }
    }

    /// From the response to `POST /v2/apps`, which is the new app.
    pub(crate) fn of_created(reply: Value) -> anyhow::Result<StartedChange> {
        let App { spec, status, .. } = App::parse(reply)?;
        let deployment = status.deployments.into_iter().next().map(|it| it.id).unwrap_or_default();
        Ok(StartedChange {
            deployment,
            version: Some(spec.version),
            apps: vec![spec.id],
            retried: None,
            was_rolled_back: false,
            is_removal: false,
        })
    }

    /// Apps that this command leaves unchanged, each with the earlier deployment that still affects it, if any.
    pub(crate) fn unchanged<'a>(
        services: &Services,
        ids: impl Iterator<Item = &'a str>,
    ) -> anyhow::Result<Vec<StartedChange>> {
        let deployments: Vec<Deployment> = services.get_json("/deployments")?;
        let started = |id: &str| {
            let found = deployments.iter().find(|it| it.affected_apps.iter().any(|it| it == id));
            let deployment = found.map(|it| it.id.clone()).unwrap_or_default();
            StartedChange {
                deployment,
                version: None,
                apps: vec![id.to_owned()],
                retried: None,
                was_rolled_back: false,
                is_removal: false,
            }
        };
        Ok(ids.map(started).collect())
    }

    /// Ends the backoff of an unchanged app whose deployment is in a crash loop. The cause, such as a missing secret, may have
    /// been repaired since the last crash.
    pub(crate) fn retry(&mut self, services: &Services) -> anyhow::Result<()> {
        let Some(app) = self.apps.first().filter(|_| !self.deployment.is_empty()) else { return Ok(()) };
        let status = rollout::status(services, app)?.unwrap_or_default();
        self.was_rolled_back =
            status.failure.as_ref().is_some_and(|it| it.outcome == FailureOutcome::RolledBack);
        let is_retried = status.failure.is_some_and(|it| {
            it.reason != FailureReason::Exited
                && matches!(it.outcome, FailureOutcome::RollbackFailed | FailureOutcome::Retrying)
        });
        let path = format!("/queue/{}/delay", percent_encode(app.trim_matches('/')));
        // An app that is not in the queue is making an attempt now. After any other error, the earlier failure is reported.
        let end_backoff = || services.ask("DELETE", &path, None).err().is_none_or(|error| is_missing(&error));
        if is_retried && status.has_crashed && end_backoff() {
            self.retried = status.fault.map(|it| it.task_id);
        }
        Ok(())
    }
}

/// Waits until the deployments have finished, have been rolled back or need a decision. Then prints each app's status.
#[expect(clippy::disallowed_methods, reason = "not an actor; waits for the cluster")]
pub(crate) fn follow(services: &Services, all: &[StartedChange], timeout: Duration) -> anyhow::Result<()> {
    let begin = Instant::now();
    let mut shown = Progress::new();
    let mut idle = BTreeSet::new();
    let held = loop {
        match poll_progress(services, all, &mut idle, &mut shown) {
            Ok(Some(held)) => break held,
            Ok(None) => {}
            // A new leader or a restarted scheduler resumes the deployment.
            Err(error) if is_transient(&error) => {
                shown.keep(&[""].into());
                shown.set("", format!("{error:#}"));
            }
            Err(error) => return Err(error),
        }
        shown.draw();
        if begin.elapsed() > timeout {
            let (state, after) = (shown.text(), span(begin.elapsed().as_secs_f64()));
            let mut apps = shown.states.keys().chain(all.iter().flat_map(|it| &it.apps));
            let app = apps.next().map(String::as_str).unwrap_or_default();
            let why = format!(
                "timed out after {after}; the deployment continues:\n{state}\nTo roll back: mesos apps rollback {app}"
            );
            return Err(CommandError::TimedOut(why).into());
        }
        std::thread::sleep(POLL_INTERVAL);
    };
    drop(shown);
    summarize(services, all, &held)?;
    super::addresses::confirm(services, &all.iter().flat_map(|it| &it.apps).map(String::as_str).collect())
}

/// Fails with a report of each failed app, or else prints the status of all apps. `held` are the unfinished deployments.
fn summarize(services: &Services, all: &[StartedChange], held: &[Deployment]) -> anyhow::Result<()> {
    let (mut reports, mut others) = (Vec::new(), Vec::new());
    for (started, app) in all.iter().flat_map(|it| it.apps.iter().map(move |app| (it, app))) {
        let status = rollout::status(services, app)?.unwrap_or_default();
        // A rollback that began before this command is history.
        let is_ours = started.version.is_some()
            || !(started.was_rolled_back
                || started.deployment.is_empty()
                || started.deployment == rollback_id(&started.deployment));
        match status.failure.as_ref().filter(|it| is_ours || it.outcome != FailureOutcome::RolledBack) {
            Some(failure) if reports.len() < REPORTS_MAX => {
                reports.push(rollout::report(services, app, &status, failure))
            }
            Some(failure) => reports.push(format!("{app}: {failure}")),
            None => others.push((started, app, status)),
        }
    }
    if !reports.is_empty() {
        let kept = others.iter().filter(|(started, _, it)| {
            started.version.is_some() && it.stable > 0 && it.state != RolloutState::Pending
        });
        reports.extend(
            kept.map(|(_, app, it)| format!("{app}: keeps its new version; {}", rollout::progress(it))),
        );
        let pending = others
            .iter()
            .filter(|(started, _, it)| started.version.is_some() && it.state == RolloutState::Pending);
        reports.extend(pending.map(|(_, app, _)| format!("{app}: {PENDING}")));
    }
    anyhow::ensure!(reports.is_empty(), "{}", reports.join("\n"));
    let has_canaries = others.iter().any(|(.., it)| it.state == RolloutState::AwaitingPromotion);
    // A forced request takes over the deployment of this command's previous request, with a new version.
    let latest = all.iter().filter_map(|it| it.version.as_deref()).max().unwrap_or_default();
    for (started, app, status) in others {
        if started.version.as_ref().is_some_and(|ours| !ours.is_empty())
            && *status.version.to_string() > *latest
        {
            return Err(CommandError::Conflict(format!("{app}: superseded by another deployment")).into());
        }
        if let Some(advice) = rollout::advice(app, status.state) {
            let text = format!("{app}: {}; {advice}", rollout::progress(&status));
            anyhow::ensure!(status.state == RolloutState::AwaitingPromotion, CommandError::Conflict(text));
            print(&format!("{text}\n"));
        } else if status.state == RolloutState::Pending && held.iter().any(|it| started.is_part_of(it)) {
            let text = format!("{app}: {PENDING}");
            let advice =
                "`mesos apps` shows the service of that step: promote, correct or roll back that service";
            anyhow::ensure!(has_canaries, CommandError::Conflict(format!("{text}. {advice}")));
            print(&format!("{text}\n"));
        } else {
            rollout::warn_of_ephemeral_volumes(app, &status);
            outcome(services, app, started, &status)?;
        }
    }
    Ok(())
}

fn is_transient(error: &anyhow::Error) -> bool {
    matches!(
        error.downcast_ref(),
        None | Some(
            CommandError::NoAnswer(_) | CommandError::SchedulerUnreachable(_) | CommandError::Starting(_)
        )
    )
}

/// Polls the apps being deployed and updates the progress display. Once every unfinished deployment needs a decision,
/// returns these deployments. `idle` caches the apps that are not worth polling while others are busy.
fn poll_progress(
    services: &Services,
    all: &[StartedChange],
    idle: &mut BTreeSet<String>,
    shown: &mut Progress,
) -> anyhow::Result<Option<Vec<Deployment>>> {
    let mut deployments: Vec<Deployment> = services.get_json("/deployments")?;
    deployments.retain(|it| all.iter().any(|started| started.is_part_of(it)));
    let is_complete = idle.is_empty();
    let (mut busy, mut held) = (BTreeSet::new(), BTreeSet::new());
    let mut queue = None;
    for deployment in &deployments {
        for app in deployment.current_actions.iter().map(|it| &it.app) {
            if idle.contains(app) || busy.len() == APPS_SHOWN_MAX {
                continue;
            }
            let status = rollout::status(services, app)?;
            let has_crashed = status.as_ref().is_some_and(|it| it.has_crashed);
            let fault = status.as_ref().and_then(|it| it.fault.as_ref()).filter(|_| has_crashed);
            let mut retried =
                all.iter().filter_map(|it| it.retried.as_ref().filter(|_| it.apps.contains(app)));
            let awaits_retry = retried.any(|task| fault.is_none_or(|it| it.task_id == *task));
            let state = match status {
                Some(status) if (rollout::needs_decision(&status) && !awaits_retry) || status.is_settled => {
                    held.extend((!status.is_settled).then_some(&deployment.id));
                    idle.insert(app.clone());
                    continue;
                }
                Some(status) => rollout::progress(&status),
                None => "waiting for its instances".to_owned(),
            };
            let reason = if !has_crashed && shown.is_stalled(app, &state) {
                stall_reason(services, app, &mut queue)?
            } else {
                None
            };
            shown.set_state(app, state, reason);
            busy.insert(app.as_str());
        }
    }
    shown.keep(&busy);
    if busy.len() + idle.len() <= APPS_SHOWN_MAX || busy.is_empty() {
        idle.clear();
    }
    let is_over =
        deployments.is_empty() || (is_complete && busy.is_empty() && held.len() == deployments.len());
    Ok(is_over.then_some(deployments))
}

/// Explains why an app makes no progress. `queue` caches the launch queue.
fn stall_reason(services: &Services, app: &str, queue: &mut Option<Queue>) -> anyhow::Result<Option<String>> {
    let queue = match queue {
        Some(queue) => queue,
        none => none.insert(services.get_json("/queue?embed=lastUnusedOffers")?),
    };
    Ok(why::short_summary(queue, app).or_else(|| super::list::row(services, app).ok()?.pull_progress))
}

/// Describes an app that has too few instances.
fn state(app: &App, n_running: usize) -> String {
    let mut text = format!("{n_running} of {} running", app.spec.instances);
    if let Some(failure) = app.status.last_task_failure.as_ref().filter(|_| has_failed(app)) {
        let message = if failure.message.is_empty() { &failure.state } else { &failure.message };
        text.push_str(&format!("; the last failure, on {}: {message}", failure.host));
    }
    text
}

fn is_running(task: &Task) -> bool {
    task.state == "TASK_RUNNING"
}

/// Returns whether an instance has failed since the app's last update.
fn has_failed(app: &App) -> bool {
    app.status.last_task_failure.as_ref().is_some_and(|failure| {
        // After a leader with a wrong date, the version can be later than the failure.
        failure.timestamp >= app.spec.version
            || failure.other.get("version").is_some_and(|it| *it == app.spec.version)
    })
}

/// Prints an app's status after its deployment.
fn outcome(
    services: &Services,
    name: &str,
    started: &StartedChange,
    status: &RolloutStatus,
) -> anyhow::Result<()> {
    let app = match services.app(name) {
        Ok(app) => app,
        Err(error) if is_missing(&error) && started.is_removal => {
            return Ok(_ = print(&format!("{name}: removed\n")));
        }
        Err(error) if is_missing(&error) => {
            let why = format!(
                "{name}: the change was accepted, but its outcome is unknown: the app has been removed since, or you may not view it"
            );
            return Err(CommandError::Conflict(why).into());
        }
        Err(error) => return Err(error),
    };
    if app.spec.extensions.lifecycle.schedule.is_some()
        && let Some(status) = super::list::row(services, app.id())?.schedule
    {
        print(&format!("{name}: scheduled {}\n", super::schedule::describe(&status)));
        return Ok(());
    }
    if started.version.is_none() && !super::list::row(services, app.id())?.disconnected_agents.is_empty() {
        let why = format!(
            "{name}: the agent of an instance does not respond; run `mesos why app:{name}` for details"
        );
        return Err(CommandError::Conflict(why).into());
    }
    let running: Vec<_> = app.tasks().iter().filter(|task| is_running(task)).collect();
    let n_running = running.len();
    // The missing instances of a settled app have exited with status 0, and are not restarted.
    let may_finish = app.spec.extensions.lifecycle.restart != Restart::Always;
    if may_finish && status.is_settled && status.wanted < app.spec.instances {
        let rest = if n_running > 0 { format!("{n_running} running, the others ") } else { String::new() };
        print(&format!("{name}: {rest}finished\n"));
        return Ok(());
    }
    if n_running < app.spec.instances {
        // Without a deployment, the last failure may be one that the app has long recovered from.
        if has_failed(&app) && (started.version.is_some() || status.fault.is_some()) {
            let state = state(&app, n_running);
            anyhow::bail!("{name}: {state}. `mesos logs app:{name}` shows its output");
        }
        let why = match started.version {
            Some(_) => "the deployment was cancelled".to_owned(),
            None => format!("run `mesos why app:{name}` for details"),
        };
        let wanted = app.spec.instances;
        return Err(CommandError::Conflict(format!("{name}: {n_running} of {wanted} running; {why}")).into());
    }
    if started.version.is_none() {
        let is_superseded = status.state == RolloutState::Deploying && status.outdated > 0;
        anyhow::ensure!(
            !is_superseded,
            CommandError::Conflict(format!("{name}: superseded by another deployment"))
        );
        check_versions(services, &app, running.iter().filter_map(|it| it.version.as_deref()).collect())?;
        if let Some(fault) = status.fault.as_ref().filter(|_| status.has_crashed) {
            eprintln!("warning: {name} has not recovered from a crash on {}: {}", fault.host, fault.message);
        }
    }
    let addresses = running.iter().filter_map(|task| Some(format!("{}:{}", task.host, task.ports.first()?)));
    // In a stack, the host port behind a loopback-only port is closed.
    let network = &app.spec.extensions.network;
    let is_private = network.stack && network.ports.iter().any(|it| it.loopback_only);
    let mut addresses: Vec<_> = addresses.filter(|_| !is_private).collect();
    let more = if addresses.len() > ADDRESSES_SHOWN_MAX { ", …" } else { "" };
    addresses.truncate(ADDRESSES_SHOWN_MAX);
    let at = if addresses.is_empty() { String::new() } else { format!(" at {}{more}", addresses.join(", ")) };
    print(&format!("{}: {n_running} running{at}\n", app.id()));
    Ok(())
}

/// Fails if instances of these versions run an outdated configuration, as they do after a cancelled upgrade.
fn check_versions(services: &Services, app: &App, versions: BTreeSet<&str>) -> anyhow::Result<()> {
    let name = app.id();
    for version in versions.into_iter().filter(|version| app.spec.version != *version) {
        let earlier = match services.get(&format!("{}/versions/{version}", path_of(name))) {
            Ok(earlier) => earlier,
            // Old versions are pruned from an app's history.
            Err(error) if is_missing(&error) => continue,
            Err(error) => return Err(error),
        };
        if needs_replacing(&definition(&earlier)?, definition(&app.json)?) {
            let why = format!(
                "{name}: instances of version {version} still run; `mesos apps restart {name}` replaces them"
            );
            return Err(CommandError::Conflict(why).into());
        }
    }
    Ok(())
}

/// One progress line per app on stderr. On a terminal the lines are redrawn in place; otherwise each is
/// printed when it changes.
struct Progress {
    bar: Option<ProgressBar>,
    lines: BTreeMap<String, String>,
    /// Each app's last state, and when it entered that state.
    states: BTreeMap<String, (String, Instant)>,
}

impl Progress {
    fn new() -> Progress {
        let bar = std::io::stderr().is_terminal().then(ProgressBar::new_spinner);
        if let (Some(bar), Ok(style)) = (&bar, ProgressStyle::with_template("{msg}")) {
            bar.set_style(style);
        }
        Progress { bar, lines: BTreeMap::new(), states: BTreeMap::new() }
    }

    /// Drops the lines of all apps not in `apps`.
    fn keep(&mut self, apps: &BTreeSet<&str>) {
        self.lines.retain(|app, _| apps.contains(&**app));
        self.states.retain(|app, _| apps.contains(&**app));
    }

    /// Returns whether an app has been in `state` for too long.
    fn is_stalled(&self, app: &str, state: &str) -> bool {
        self.states.get(app).is_some_and(|(known, since)| known == state && since.elapsed() > STALL_THRESHOLD)
    }

    #[expect(clippy::disallowed_methods, reason = "not an actor; the time is only shown")]
    fn set_state(&mut self, app: &str, state: String, reason: Option<String>) {
        let line = match reason {
            Some(reason) => format!("{app}: {state}; {reason}"),
            None => format!("{app}: {state}"),
        };
        if self.states.get(app).is_none_or(|(known, _)| *known != state) {
            self.states.insert(app.to_owned(), (state, Instant::now()));
        }
        self.set(app, line);
    }

    fn set(&mut self, app: &str, line: String) {
        let is_new = self.lines.get(app) != Some(&line);
        if is_new && self.bar.is_none() {
            eprintln!("{line}");
        }
        self.lines.insert(app.to_owned(), line);
    }

    fn text(&self) -> String {
        self.lines.values().cloned().collect::<Vec<_>>().join("\n")
    }

    fn draw(&self) {
        if let Some(bar) = &self.bar {
            bar.set_message(crate::terminal::escaped(&self.text()).into_owned());
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if let Some(bar) = &self.bar {
            bar.finish_and_clear();
        }
    }
}
