//! Waits for deployments to finish and shows their progress.

use std::collections::{BTreeMap, BTreeSet};
use std::io::IsTerminal;
use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressStyle};
use mesos_services::responses::{Deployment, DeploymentStarted, PodState, PodStatus, Queue, Task};
use serde_json::Value;

use super::api::{App, Services, path_of, path_of_pod};
use super::plan::needs_replacing;
use super::{definition, why};
use crate::error::CommandError;
use crate::output::{print, span};

/// Polling interval.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long an app may make no progress before the reason is shown.
const STALL_THRESHOLD: Duration = Duration::from_secs(3);
/// Maximum number of apps shown at once.
const APPS_SHOWN_MAX: usize = 8;
/// Maximum number of addresses in the final summary.
const ADDRESSES_SHOWN_MAX: usize = 3;

/// A deployment that the scheduler has accepted.
pub(crate) struct StartedChange {
    deployment: String,
    /// `None` if this command changed nothing.
    version: Option<String>,
    apps: Vec<String>,
}

impl StartedChange {
    /// Reads the scheduler's response to an update of `apps`.
    pub(crate) fn of(reply: Value, apps: Vec<String>) -> anyhow::Result<StartedChange> {
        let DeploymentStarted { deployment_id, version } = serde_json::from_value(reply)
            .map_err(|error| anyhow::Error::from(error).context(super::api::NOT_A_SCHEDULER))?;
        Ok(StartedChange { deployment: deployment_id, version: Some(version), apps })
    }

    /// From the response to `POST /v2/apps`, which is the new app.
    pub(crate) fn of_created(reply: Value) -> anyhow::Result<StartedChange> {
        let App { spec, status, .. } = App::parse(reply)?;
        let deployment = status.deployments.into_iter().next().map(|it| it.id).unwrap_or_default();
        Ok(StartedChange { deployment, version: Some(spec.version), apps: vec![spec.id] })
    }

    /// Apps and pods that this command leaves unchanged, each with the earlier deployment that still affects it, if any.
    pub(crate) fn unchanged<'a>(
        services: &Services,
        ids: impl Iterator<Item = &'a str>,
    ) -> anyhow::Result<Vec<StartedChange>> {
        let deployments: Vec<Deployment> = services.get_json("/deployments")?;
        let started = |id: &str| {
            let found = deployments
                .iter()
                .find(|it| it.affected_apps.iter().chain(&it.affected_pods).any(|it| it == id));
            let deployment = found.map(|it| it.id.clone()).unwrap_or_default();
            StartedChange { deployment, version: None, apps: vec![id.to_owned()] }
        };
        Ok(ids.map(started).collect())
    }

    /// Looks up a pod's deployment, which the response does not name. If there is none, it has already
    /// finished.
    pub(crate) fn of_pod(services: &Services, id: String) -> anyhow::Result<StartedChange> {
        let deployments: Vec<Deployment> = services.get_json("/deployments")?;
        let found = deployments.into_iter().find(|it| it.affected_pods.contains(&id));
        Ok(StartedChange {
            deployment: found.map(|it| it.id).unwrap_or_default(),
            version: Some(String::new()),
            apps: vec![id],
        })
    }
}

/// Waits for the deployments, then prints each app's status.
#[expect(clippy::disallowed_methods, reason = "not an actor; waits for the cluster")]
pub(crate) fn follow(services: &Services, all: &[StartedChange], timeout: Duration) -> anyhow::Result<()> {
    let begin = Instant::now();
    let mut shown = Progress::new();
    loop {
        match poll_progress(services, all, &mut shown) {
            Ok(true) => break,
            Ok(false) => {}
            // A new leader or a restarted scheduler resumes the deployment.
            Err(error) if is_transient(&error) => shown.set("", format!("{error:#}")),
            Err(error) => return Err(error),
        }
        shown.draw();
        if begin.elapsed() > timeout {
            let (state, after) = (shown.text(), span(begin.elapsed().as_secs_f64()));
            let app = all.iter().flat_map(|it| &it.apps).next().map(String::as_str).unwrap_or_default();
            let why = format!(
                "timed out after {after}; the deployment continues:\n{state}\nTo roll back: mesos apps rollback {app}"
            );
            return Err(CommandError::TimedOut(why).into());
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    drop(shown);
    all.iter().try_for_each(|started| started.apps.iter().try_for_each(|app| outcome(services, app, started)))
}

fn is_transient(error: &anyhow::Error) -> bool {
    matches!(
        error.downcast_ref(),
        None | Some(
            CommandError::NoAnswer(_) | CommandError::SchedulerUnreachable(_) | CommandError::Starting(_)
        )
    )
}

fn is_missing(error: &anyhow::Error) -> bool {
    matches!(error.downcast_ref(), Some(CommandError::NotFound(_)))
}

struct Pod {
    text: String,
    is_stable: bool,
}

/// Returns a pod's status, or `None` if the pod does not exist.
fn pod(services: &Services, id: &str) -> anyhow::Result<Option<Pod>> {
    let status = match services.get_json::<PodStatus>(&format!("{}::status", path_of_pod(id))) {
        Ok(status) if status.status == PodState::Terminal => return Ok(None),
        Ok(status) => status,
        Err(error) if is_missing(&error) => return Ok(None),
        Err(error) => return Err(error),
    };
    let n_stable = status.instances.iter().filter(|it| it.status == PodState::Stable).count();
    let message = status.message.as_ref().map(|message| format!("; {message}")).unwrap_or_default();
    let text = format!("{n_stable} of {} running{message}", status.desired_instances());
    Ok(Some(Pod { text, is_stable: status.status == PodState::Stable }))
}

/// Polls the apps being deployed and updates the progress display. Returns true when all deployments have
/// finished.
fn poll_progress(services: &Services, all: &[StartedChange], shown: &mut Progress) -> anyhow::Result<bool> {
    let deployments: Vec<Deployment> = services.get_json("/deployments")?;
    let ours = deployments.into_iter().filter(|it| all.iter().any(|started| it.id == started.deployment));
    let actions: Vec<(String, bool)> = ours
        .flat_map(|it| it.current_actions)
        .map(|it| (it.app.or(it.pod).unwrap_or_default(), it.action == "RestartApplication"))
        .collect();
    shown.keep(&actions.iter().map(|(app, _)| &**app).collect());
    let mut queue: Option<Queue> = None;
    for (app, replaces) in actions.iter().take(APPS_SHOWN_MAX) {
        let state = match services.app(app) {
            Ok(app) => state(&app, *replaces),
            Err(error) if is_missing(&error) => match pod(services, app)? {
                Some(pod) => pod.text,
                None => continue,
            },
            Err(error) => return Err(error),
        };
        let reason = if shown.is_stalled(app, &state) {
            let queue = match &mut queue {
                Some(queue) => queue,
                none => none.insert(services.get_json("/queue?embed=lastUnusedOffers")?),
            };
            why::short_summary(queue, app).or_else(|| super::list::row(services, app).ok()?.pull_progress)
        } else {
            None
        };
        shown.set_state(app, state, reason);
    }
    Ok(actions.is_empty())
}

/// Formats an app's progress, e.g. `2 of 3 new ones running, 1 old left`.
fn state(app: &App, replaces: bool) -> String {
    let tasks = app.tasks();
    let has_checks = !app.spec.health_checks.is_empty();
    let is_new = |task: &&Task| !replaces || task.version.as_ref().is_some_and(|it| *it >= app.spec.version);
    let is_good = |task: &&Task| {
        is_running(task) && (!has_checks || task.health_check_results.first().is_some_and(|it| it.alive))
    };
    let n_new = tasks.iter().filter(is_new).count();
    let n_good = tasks.iter().filter(is_new).filter(is_good).count();
    let verb = if has_checks { "healthy" } else { "running" };
    let new = if replaces { "new ones " } else { "" };
    let mut text = format!("{n_good} of {} {new}{verb}", app.spec.instances);
    if tasks.len() > n_new {
        text.push_str(&format!(", {} old left", tasks.len() - n_new));
    }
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
fn outcome(services: &Services, name: &str, started: &StartedChange) -> anyhow::Result<()> {
    let app = match services.app(name) {
        Ok(app) => app,
        Err(error) if is_missing(&error) => {
            return match pod(services, name)? {
                Some(pod) if !pod.is_stable => Err(anyhow::anyhow!("{name}: {}", pod.text)),
                Some(pod) => Ok(_ = print(&format!("{name}: {}\n", pod.text))),
                None => Ok(_ = print(&format!("{name}: removed\n"))),
            };
        }
        Err(error) => return Err(error),
    };
    if started.version.as_deref().is_some_and(|ours| app.spec.version.as_str() > ours) {
        return Err(CommandError::Conflict(format!("{name}: superseded by another deployment")).into());
    }
    if started.version.is_none() && !super::list::row(services, app.id())?.disconnected_agents.is_empty() {
        let why = format!(
            "{name}: the agent of an instance does not respond; run `mesos why app:{name}` for details"
        );
        return Err(CommandError::Conflict(why).into());
    }
    let running: Vec<_> = app.tasks().iter().filter(|task| is_running(task)).collect();
    let n_running = running.len();
    if n_running < app.spec.instances {
        let state = state(&app, false);
        if has_failed(&app) {
            anyhow::bail!("{name}: {state}. `mesos logs app:{name}` shows its output");
        }
        let why = match started.version {
            Some(_) => "the deployment was cancelled".to_owned(),
            None => format!("run `mesos why app:{name}` for details"),
        };
        return Err(CommandError::Conflict(format!("{name}: {state}; {why}")).into());
    }
    if started.version.is_none() {
        check_versions(services, &app, running.iter().filter_map(|it| it.version.as_deref()).collect())?;
    }
    let addresses = running.iter().filter_map(|task| Some(format!("{}:{}", task.host, task.ports.first()?)));
    let mut addresses: Vec<_> = addresses.collect();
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
            bar.set_message(self.text());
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
