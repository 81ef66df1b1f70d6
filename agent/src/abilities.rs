//! What this agent can do on its machine: what its isolators promise, less what its [trial](mesos_containerizer::runtime::trial)
//! finds not to work.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;
use std::{fs, io};

use libprocess::{Context, Deferred, Process};
use mesos_checkpoint::{Layout, Write};
use mesos_containerizer::isolators::gpu::GpuPool;
use mesos_containerizer::runtime::trial::Trial;
use mesos_discovery::{AgentFeatures, Defect};

/// How often the agent looks whether the firewall has been loaded anew.
const TICK: Duration = Duration::from_secs(3);
/// The ticks after which a trial that has found a defect is repeated.
const RETRY_TICKS: u32 = 10;

/// What the last trial has found. Agents with clones of the same flags share it, because they share the machine. Only the first
/// of them runs trials.
#[derive(Debug, Clone, Default)]
pub struct SharedTrial {
    /// The work directory of the agent that runs them.
    runner: Arc<OnceLock<PathBuf>>,
    found: Arc<Mutex<Vec<Defect>>>,
}

/// The features of one agent. All methods block.
pub(crate) struct Abilities {
    /// What the isolators promise.
    promised: AgentFeatures,
    gpus: Option<Arc<GpuPool>>,
    shared: SharedTrial,
    /// `None` if another agent runs the trials, or this agent has stopped.
    schedule: Mutex<Option<Schedule>>,
}

struct Schedule {
    trial: Trial,
    /// `None` while the last trial has found nothing.
    ticks_to_next: Option<u32>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Abilities {
    /// Tries nothing yet. The first trial is due at the first tick.
    pub(crate) fn new(
        trial: Trial,
        promised: AgentFeatures,
        gpus: Option<Arc<GpuPool>>,
        shared: SharedTrial,
        work_dir: &Path,
    ) -> Abilities {
        let is_runner = shared.runner.get_or_init(|| work_dir.to_owned()) == work_dir;
        let schedule = is_runner.then_some(Schedule { trial, ticks_to_next: Some(0) });
        Abilities { promised, gpus, shared, schedule: Mutex::new(schedule) }
    }

    pub(crate) fn features(&self) -> AgentFeatures {
        let mut features = self.promised.clone();
        for defect in lock(&self.shared.found).iter() {
            features.missing.extend(&defect.disables);
            features.defects.push(defect.clone());
        }
        if let Some(gpus) = &self.gpus {
            gpus.report(&mut features);
        }
        features
    }

    /// Runs the trial if it is due, and logs each new defect.
    pub(crate) fn tick(&self) {
        let mut guard = lock(&self.schedule);
        let Some(schedule) = guard.as_mut() else { return };
        schedule.ticks_to_next = schedule.ticks_to_next.map(|ticks| ticks.saturating_sub(1));
        if !schedule.trial.has_firewall_changed() && schedule.ticks_to_next != Some(0) {
            return;
        }
        let found = schedule.trial.run();
        schedule.ticks_to_next = if found.is_empty() { None } else { Some(RETRY_TICKS) };
        let mut known = lock(&self.shared.found);
        for defect in found.iter().filter(|defect| !known.contains(defect)) {
            tracing::warn!("this machine {}: {}", defect.what, defect.why);
        }
        *known = found;
    }

    /// Writes the defects to the work directory, for [`defects_at_start`].
    pub(crate) fn record(&self, layout: &Layout) {
        if let Err(error) = save(&self.features().defects, layout) {
            tracing::warn!(%error, "cannot record what does not work on this machine");
        }
    }

    /// Waits for a running trial, and starts no other.
    pub(crate) fn stop(&self) {
        *lock(&self.schedule) = None;
    }
}

fn save(defects: &[Defect], layout: &Layout) -> io::Result<()> {
    let path = layout.defects();
    let write = match defects {
        [] => Write::Remove { path },
        _ => Write::Replace { path, bytes: serde_json::to_vec(defects)? },
    };
    write.perform().map_err(io::Error::other)
}

/// Returns what the agent in `work_dir` found not to work on its machine when it started.
///
/// # Errors
///
/// Fails if the agent's record cannot be read.
pub fn defects_at_start(work_dir: &Path) -> io::Result<Vec<Defect>> {
    match fs::read(Layout::new(work_dir).defects()) {
        Ok(bytes) => Ok(serde_json::from_slice(&bytes)?),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        Err(error) => Err(error),
    }
}

/// The actor that repeats the trial, and tells the agent its features.
pub(crate) struct TrialRunner {
    pub(crate) abilities: Arc<Abilities>,
    pub(crate) report: Deferred<AgentFeatures>,
}

impl TrialRunner {
    fn tick(&mut self, ctx: &mut Context<Self>) {
        let abilities = self.abilities.clone();
        let ticked = ctx.try_blocking(move || {
            abilities.tick();
            abilities.features()
        });
        ctx.then(ticked, |runner, features, ctx| {
            if let Ok(features) = features {
                runner.report.call(features);
            }
            ctx.delay(TICK, Self::tick);
        });
    }
}

impl Process for TrialRunner {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.delay(TICK, Self::tick);
    }
}
