//! Waits until a change of apps is complete, and shows how far it is.

use std::collections::{BTreeMap, BTreeSet};
use std::io::IsTerminal;
use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressStyle};
use serde_json::{Value, json};

use super::api::{Services, id, path_of, path_of_pod};
use super::plan::needs_replacing;
use super::{definition, why};
use crate::output::{print, span};
use crate::refusal::Refusal;

/// How often the scheduler is asked.
const INTERVAL: Duration = Duration::from_millis(500);
/// An app that has not come further for so long needs an explanation.
const PATIENCE: Duration = Duration::from_secs(3);
/// The most apps that are shown at once.
const SHOWN: usize = 8;
/// The most addresses that are named in the end.
const ADDRESSES: usize = 3;

/// A change that the scheduler has accepted.
pub(super) struct Started {
    deployment: String,
    /// `None` if this command has changed nothing.
    version: Option<String>,
    apps: Vec<String>,
}

impl Started {
    /// From the answer to the change of these apps.
    pub(super) fn of(said: &Value, apps: Vec<String>) -> Started {
        // A creation is answered with the app.
        let deployment = said["deploymentId"].as_str().or_else(|| said["deployments"][0]["id"].as_str());
        Started {
            deployment: deployment.unwrap_or_default().to_owned(),
            version: Some(said["version"].as_str().unwrap_or_default().to_owned()),
            apps,
        }
    }

    /// Apps and pods that this command leaves unchanged, each with the earlier deployment that still affects it, if any.
    pub(super) fn unchanged<'a>(
        services: &Services,
        ids: impl Iterator<Item = &'a str>,
    ) -> anyhow::Result<Vec<Started>> {
        let deployments = services.get("/deployments")?;
        let started = |id: &str| {
            let found = deployments.as_array().into_iter().flatten().find(|it| {
                let mut affected =
                    ["affectedApps", "affectedPods"].iter().flat_map(|kind| it[kind].as_array()).flatten();
                affected.any(|it| it == id)
            });
            let deployment = found.and_then(|it| it["id"].as_str()).unwrap_or_default().to_owned();
            Started { deployment, version: None, apps: vec![id.to_owned()] }
        };
        Ok(ids.map(started).collect())
    }

    /// The change of a pod, whose answer does not name it. Without one, it is complete.
    pub(super) fn of_pod(services: &Services, id: String) -> anyhow::Result<Started> {
        let deployments = services.get("/deployments")?;
        let affects = |it: &&Value| {
            it["affectedPods"].as_array().is_some_and(|pods| pods.contains(&id.as_str().into()))
        };
        let found = deployments.as_array().into_iter().flatten().find(affects);
        Ok(Started::of(&json!({"deploymentId": found.map(|it| &it["id"])}), vec![id]))
    }
}

/// Waits for these changes, and prints how each app is then.
#[expect(clippy::disallowed_methods, reason = "not an actor; waits for the cluster")]
pub(super) fn follow(services: &Services, all: &[Started], timeout: Duration) -> anyhow::Result<()> {
    let begin = Instant::now();
    let mut shown = Progress::new();
    loop {
        match look(services, all, &mut shown) {
            Ok(true) => break,
            Ok(false) => {}
            // A new leader or a restarted scheduler goes on with it.
            Err(error) if is_away(&error) => shown.set("", format!("{error:#}")),
            Err(error) => return Err(error),
        }
        shown.draw();
        if begin.elapsed() > timeout {
            let (state, after) = (shown.text(), span(begin.elapsed().as_secs_f64()));
            let app = all.iter().flat_map(|it| &it.apps).next().map(String::as_str).unwrap_or_default();
            let why = format!(
                "not complete after {after}; it goes on:\n{state}\nTo go back: mesos apps rollback {app}"
            );
            return Err(Refusal::TimedOut(why).into());
        }
        std::thread::sleep(INTERVAL);
    }
    drop(shown);
    all.iter().try_for_each(|started| started.apps.iter().try_for_each(|app| outcome(services, app, started)))
}

fn is_away(error: &anyhow::Error) -> bool {
    matches!(
        error.downcast_ref(),
        None | Some(Refusal::NoAnswer(_) | Refusal::Silent(_) | Refusal::Starting(_))
    )
}

fn is_missing(error: &anyhow::Error) -> bool {
    matches!(error.downcast_ref(), Some(Refusal::NotFound(_)))
}

struct Pod {
    text: String,
    is_stable: bool,
}

/// How a pod is. `None` if there is none.
fn pod(services: &Services, id: &str) -> anyhow::Result<Option<Pod>> {
    let status = match services.get(&format!("{}::status", path_of_pod(id))) {
        Ok(status) if status["status"] == "TERMINAL" => return Ok(None),
        Ok(status) => status,
        Err(error) if is_missing(&error) => return Ok(None),
        Err(error) => return Err(error),
    };
    let instances = status["instances"].as_array().into_iter().flatten();
    let n_stable = instances.filter(|it| it["status"] == "STABLE").count();
    let message = status["message"].as_str().map(|message| format!("; {message}")).unwrap_or_default();
    let text = format!("{n_stable} of {} running{message}", status["spec"]["scaling"]["instances"]);
    Ok(Some(Pod { text, is_stable: status["status"] == "STABLE" }))
}

/// Looks at the apps that change now. True if nothing is going on any more.
fn look(services: &Services, all: &[Started], shown: &mut Progress) -> anyhow::Result<bool> {
    let deployments = services.get("/deployments")?;
    let deployments = deployments.as_array().into_iter().flatten();
    let ours = deployments.filter(|it| all.iter().any(|started| it["id"] == *started.deployment));
    let actions: Vec<(String, bool)> = ours
        .flat_map(|it| it["currentActions"].as_array().into_iter().flatten())
        .map(|it| {
            let id = it["app"].as_str().or_else(|| it["pod"].as_str()).unwrap_or_default();
            (id.to_owned(), it["action"] == "RestartApplication")
        })
        .collect();
    shown.keep(&actions.iter().map(|(app, _)| &**app).collect());
    let mut queue = None;
    for (app, replaces) in actions.iter().take(SHOWN) {
        let state = match services.app(app) {
            Ok(app) => state(&app, *replaces),
            Err(error) if is_missing(&error) => match pod(services, app)? {
                Some(pod) => pod.text,
                None => continue,
            },
            Err(error) => return Err(error),
        };
        let reason = if shown.stands_still(app, &state) {
            let queue = match &mut queue {
                Some(queue) => queue,
                none => none.insert(services.get("/queue?embed=lastUnusedOffers")?),
            };
            why::in_short(queue, app)
        } else {
            None
        };
        shown.set_state(app, state, reason);
    }
    Ok(actions.is_empty())
}

/// `2 of 3 run the new version, 1 old one is left`
fn state(app: &Value, replaces: bool) -> String {
    let tasks: Vec<_> = app["tasks"].as_array().into_iter().flatten().collect();
    let has_checks = app["healthChecks"].as_array().is_some_and(|checks| !checks.is_empty());
    let version = app["version"].as_str().unwrap_or_default();
    let is_new = |task: &&&Value| !replaces || task["version"].as_str().is_some_and(|it| it >= version);
    let is_good = |task: &&&Value| {
        task["state"] == "TASK_RUNNING" && (!has_checks || task["healthCheckResults"][0]["alive"] == true)
    };
    let n_new = tasks.iter().filter(is_new).count();
    let n_good = tasks.iter().filter(is_new).filter(is_good).count();
    let verb = if has_checks { "healthy" } else { "running" };
    let new = if replaces { "new ones " } else { "" };
    let mut text = format!("{n_good} of {} {new}{verb}", app["instances"]);
    if tasks.len() > n_new {
        text.push_str(&format!(", {} old left", tasks.len() - n_new));
    }
    if has_failed(app) {
        let failure = &app["lastTaskFailure"];
        let of = |name: &str| failure[name].as_str().unwrap_or_default();
        let message = if of("message").is_empty() { of("state") } else { of("message") };
        text.push_str(&format!("; the last failure, on {}: {message}", of("host")));
    }
    text
}

/// Whether an instance has failed since the last change.
fn has_failed(app: &Value) -> bool {
    let version = app["version"].as_str().unwrap_or_default();
    app["lastTaskFailure"]["timestamp"].as_str().is_some_and(|at| at >= version)
}

/// Prints how an app is after its change.
fn outcome(services: &Services, name: &str, started: &Started) -> anyhow::Result<()> {
    let app = match services.app(name) {
        Ok(app) => app,
        Err(error) if is_missing(&error) => {
            return match pod(services, name)? {
                Some(pod) if !pod.is_stable => Err(anyhow::anyhow!("{name}: {}", pod.text)),
                Some(pod) => Ok(_ = print(&format!("{name}: {}\n", pod.text))),
                None => Ok(_ = print(&format!("{name}: ended\n"))),
            };
        }
        Err(error) => return Err(error),
    };
    if started
        .version
        .as_deref()
        .is_some_and(|ours| app["version"].as_str().is_some_and(|version| version > ours))
    {
        return Err(
            Refusal::Conflict(format!("{name}: another change has taken the place of this one")).into()
        );
    }
    let tasks: Vec<_> = app["tasks"].as_array().into_iter().flatten().collect();
    let is_running = |task: &&&Value| task["state"] == "TASK_RUNNING";
    let n_running = tasks.iter().filter(is_running).count() as u64;
    if n_running < app["instances"].as_u64().unwrap_or_default() {
        let state = state(&app, false);
        if has_failed(&app) {
            anyhow::bail!("{name}: {state}. `mesos logs app:{name}` shows what it wrote");
        }
        let why = match started.version {
            Some(_) => "somebody has stopped the change".to_owned(),
            None => format!("`mesos why app:{name}` says why"),
        };
        return Err(Refusal::Conflict(format!("{name}: {state}; {why}")).into());
    }
    if started.version.is_none() {
        check_versions(
            services,
            &app,
            tasks.iter().filter(is_running).filter_map(|it| it["version"].as_str()).collect(),
        )?;
    }
    let addresses = tasks
        .iter()
        .filter(is_running)
        .filter_map(|task| Some(format!("{}:{}", task["host"].as_str()?, task["ports"][0].as_u64()?)));
    let mut addresses: Vec<_> = addresses.collect();
    let more = if addresses.len() > ADDRESSES { ", …" } else { "" };
    addresses.truncate(ADDRESSES);
    let at = if addresses.is_empty() { String::new() } else { format!(" at {}{more}", addresses.join(", ")) };
    print(&format!("{}: {n_running} running{at}\n", id(&app)));
    Ok(())
}

/// Fails if instances of these versions run another configuration than the app has, as they do after a cancelled upgrade.
fn check_versions(services: &Services, app: &Value, versions: BTreeSet<&str>) -> anyhow::Result<()> {
    let name = id(app);
    for version in versions.into_iter().filter(|version| app["version"] != *version) {
        let earlier = match services.get(&format!("{}/versions/{version}", path_of(name))) {
            Ok(earlier) => earlier,
            // The history of an app is limited.
            Err(error) if is_missing(&error) => continue,
            Err(error) => return Err(error),
        };
        if needs_replacing(&definition(&earlier)?, definition(app)?) {
            let why = format!(
                "{name}: instances of version {version} still run; `mesos apps restart {name}` replaces them"
            );
            return Err(Refusal::Conflict(why).into());
        }
    }
    Ok(())
}

/// A line for each app on stderr. In a terminal they are drawn again in their place, elsewhere a line is printed when it changes.
struct Progress {
    bar: Option<ProgressBar>,
    lines: BTreeMap<String, String>,
    /// What each app was like, and since when.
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

    /// Forgets all other apps.
    fn keep(&mut self, apps: &BTreeSet<&str>) {
        self.lines.retain(|app, _| apps.contains(&**app));
        self.states.retain(|app, _| apps.contains(&**app));
    }

    /// Whether an app has been in this state for too long.
    fn stands_still(&self, app: &str, state: &str) -> bool {
        self.states.get(app).is_some_and(|(known, since)| known == state && since.elapsed() > PATIENCE)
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
