//! `mesos volumes export`, `import` and `move`: a one-off service mounts the volume, and an exec session streams it.

use std::io::IsTerminal;
use std::os::fd::OwnedFd;
use std::process::ExitCode;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anyhow::{Context, anyhow, ensure};
use clap::Args;
use indicatif::{HumanBytes, ProgressBar};
use mesos_api::built_in::volume::{EXPORT, IMPORT};
use mesos_api::names::Kind;
use mesos_services_api::stacks::{Apply, Change};
use serde_json::json;
use tokio::signal::unix::SignalKind;

use crate::change::Agent;
use crate::client::with_query;
use crate::commands::exec::running;
use crate::commands::run_once::wait_until_started;
use crate::commands::services::api::NOT_A_SCHEDULER;
use crate::commands::services::{DeploymentFlags, Services, request};
use crate::error::{CommandError, is_missing};
use crate::lists::{AGENTS, find};
use crate::names::resolve;
use crate::signals::{exit_interrupted, signalled_with_notice};
use crate::task_io::{Endpoint, SessionOptions, exec_session};
use crate::tenancy::default_team;

const UNCHANGED: &str = "the volume is unchanged";

#[derive(Args, Debug, Clone)]
pub(super) struct CopyFlags {
    /// The volume's stack and its name in the Compose file, such as shop/data.
    #[arg(value_name = "STACK/NAME")]
    pub(super) volume: String,
    #[command(flatten)]
    pub(super) go: DeploymentFlags,
}

fn usage(why: &str) -> anyhow::Error {
    CommandError::Usage(why.to_owned()).into()
}

pub(super) fn export(flags: &CopyFlags) -> anyhow::Result<()> {
    ensure!(!std::io::stdout().is_terminal(), usage("add `> FILE.tar`, or a pipe"));
    let open = |volume| Change::OpenVolume { volume };
    let copy = VolumeCopy::start(flags, "it will be written to stdout", &open)?;
    let source = copy.hold(open(copy.volume.clone()))?;
    let size = source.stream(EXPORT, None, progress())?;
    eprintln!("{}: exported {size}", copy.volume);
    Ok(())
}

pub(super) fn import(flags: &CopyFlags) -> anyhow::Result<()> {
    ensure!(!std::io::stdin().is_terminal(), usage("add `< FILE.tar`, or a pipe"));
    let open = |volume| Change::OpenDestination { volume, host: None };
    let copy = VolumeCopy::start(flags, "its contents will be replaced", &open)?;
    let destination = copy.hold(open(copy.volume.clone()))?;
    let size = destination.stream(IMPORT, None, progress()).context(UNCHANGED)?;
    copy.commit(&destination)?;
    eprintln!("{}: imported {size}", copy.volume);
    Ok(())
}

/// Returns the paths of the volumes that have followed it.
pub(super) fn move_to(flags: &CopyFlags, agent: &str) -> anyhow::Result<Vec<String>> {
    let Agent { host, .. } = find(&AGENTS, &flags.go.change.client()?, agent, "")?;
    let open = |volume| Change::OpenDestination { volume, host: Some(host.clone()) };
    let mut copy = VolumeCopy::start(flags, &format!("it will move to {host}"), &open)?;
    move_one(&copy, &host)?;
    for volume in copy.followers.clone() {
        let rest = format!("{volume} has not followed; `mesos volumes move {volume} {host}` continues");
        copy.volume = volume;
        move_one(&copy, &host).context(rest)?;
    }
    Ok(copy.followers.clone())
}

fn move_one(copy: &VolumeCopy<'_>, host: &str) -> anyhow::Result<()> {
    let volume = copy.volume.clone();
    let destination =
        copy.hold(Change::OpenDestination { volume: volume.clone(), host: Some(host.to_owned()) })?;
    let source = copy.hold(Change::OpenVolume { volume: volume.clone() })?;
    let (reader, writer) = std::io::pipe()?;
    let export =
        std::thread::spawn(move || source.stream(EXPORT, Some(writer.into()), ProgressBar::hidden()));
    let imported = destination.stream(IMPORT, Some(reader.into()), progress());
    let size = imported.context(UNCHANGED)?;
    export.join().map_err(|_| anyhow!("the export has panicked"))??;
    copy.commit(&destination)?;
    eprintln!("{volume}: moved {size} to {host}");
    Ok(())
}

fn progress() -> ProgressBar {
    crate::progress::bar("{bytes}  {bytes_per_sec}")
}

/// The IDs of a copy's one-off services. Whoever holds the lock may add or remove one.
#[derive(Clone, Default)]
struct Holders(Arc<Mutex<Vec<String>>>);

impl Holders {
    fn lock(&self) -> MutexGuard<'_, Vec<String>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Removes the services and exits on SIGINT or SIGTERM.
    fn remove_on_signal(&self, services: &Services) -> anyhow::Result<()> {
        let (holders, services) = (self.clone(), Services::of(&services.client));
        let clean_up = move || {
            // The lock is held until the exit, so that the copy starts no other service.
            let mut ids = holders.lock();
            remove_all(&services, &mut ids);
            exit_interrupted("mesos: the copy was interrupted\n");
        };
        let notice = || "mesos: the copy's services may be left; see `mesos ps`\n".to_owned();
        // On a thread of its own, so that a second signal exits while no master responds.
        signalled_with_notice(vec![SignalKind::interrupt(), SignalKind::terminate()], notice)?
            .on_complete(move |_| _ = std::thread::spawn(clean_up));
        Ok(())
    }
}

fn remove_all(services: &Services, ids: &mut Vec<String>) {
    for id in ids.drain(..) {
        // The scheduler removes a holder that has exited.
        if let Err(error) = services.apply(&request(Change::Remove(vec![id.clone()])))
            && !is_missing(&error)
        {
            eprintln!("could not remove {id}: {error:#}");
        }
    }
}

/// A copy in progress. Dropping it removes its one-off services, as does a signal.
struct VolumeCopy<'a> {
    go: &'a DeploymentFlags,
    services: Services,
    /// Such as `/eng/shop/data`.
    volume: String,
    /// The volumes that have to move with it.
    followers: Vec<String>,
    holders: Holders,
}

/// The running task of such a service.
struct Holder {
    endpoints: Vec<Endpoint>,
    framework_id: String,
    task_id: String,
}

impl<'a> VolumeCopy<'a> {
    /// Checks that the volume can be opened as `open` says, and asks for confirmation if its contents will be replaced.
    fn start(
        CopyFlags { volume, go }: &'a CopyFlags,
        plan: &str,
        open: &dyn Fn(String) -> Change,
    ) -> anyhow::Result<VolumeCopy<'a>> {
        ensure!(go.wait, usage("the data passes through this command, so it cannot take --no-wait"));
        let services = go.services()?;
        let unnamed =
            || usage("name the volume with its stack, such as shop/data; `mesos volumes` lists them");
        let (stack, name) = volume.rsplit_once('/').ok_or_else(unnamed)?;
        let volume = match resolve(&services.client, stack, &[Kind::Stack]) {
            // A volume outlives its stack. The scheduler says if there is none.
            Err(error) if is_missing(&error) => match default_team(&services.client)?
                .filter(|it| !volume.starts_with('/') && !volume.starts_with(&format!("{it}/")))
            {
                Some(team) => format!("/{team}/{volume}"),
                None => volume.clone(),
            },
            stack => format!("{}/{name}", stack?.id),
        };
        let change = open(volume.clone());
        let replaces = matches!(change, Change::OpenDestination { host: None, .. });
        let followers = services.apply(&Apply { dry_run: true, ..request(change) })?.followers;
        let lines = Vec::from_iter([&volume].into_iter().chain(&followers).map(|it| format!("{it}: {plan}")));
        go.change.confirm(&lines.join("\n"), replaces)?;
        let holders = Holders::default();
        holders.remove_on_signal(&services)?;
        Ok(VolumeCopy { go, services, volume, followers, holders })
    }

    /// Makes the destination the volume.
    fn commit(&self, destination: &Holder) -> anyhow::Result<()> {
        let query = [("moved", self.volume.as_str()), ("task", &destination.task_id)];
        self.services.ask("POST", &with_query("/v1/volumes", &query))
    }

    fn hold(&self, change: Change) -> anyhow::Result<Holder> {
        let VolumeCopy { services, volume, go, .. } = self;
        let mut holders = self.holders.lock();
        let id = services.apply(&request(change))?.stacks.into_keys().next().context(NOT_A_SCHEDULER)?;
        holders.push(id.clone());
        drop(holders);
        eprintln!("{volume}: mounting it in {id}");
        let status = wait_until_started(services, &id, go.timeout);
        let has_ended = status
            .map(|it| it.outcome.is_some())
            .or_else(|it| if is_missing(&it) { Ok(true) } else { Err(it) })?;
        ensure!(!has_ended, "{id} has failed; see `mesos logs {id}`");
        let task = running(&self.services.client, &format!("service:{id}"))?;
        let endpoints = task.endpoints(&self.services.client)?;
        Ok(Holder { endpoints, framework_id: task.framework_id, task_id: task.id })
    }
}

impl Drop for VolumeCopy<'_> {
    fn drop(&mut self) {
        remove_all(&self.services, &mut self.holders.lock());
    }
}

impl Holder {
    /// Runs [`EXPORT`] or [`IMPORT`]. Returns the size of the archive.
    fn stream(
        &self,
        program: &str,
        pipe: Option<OwnedFd>,
        progress: ProgressBar,
    ) -> anyhow::Result<HumanBytes> {
        let run = json!({"framework_id": self.framework_id, "task_id": self.task_id, "command": [program], "binary": true});
        let input = program == IMPORT;
        let (source, sink) = if input { (pipe, None) } else { (None, pipe) };
        let options = SessionOptions {
            input,
            source,
            sink,
            progress: Some(progress.clone()),
            ..SessionOptions::default()
        };
        let code = exec_session(&self.endpoints, &json!({"run": run}), options);
        progress.finish_and_clear();
        ensure!(code? == ExitCode::SUCCESS, "the copy has failed");
        Ok(HumanBytes(progress.position()))
    }
}
