//! The actor that checks whether the machine can run tasks. `verdict.rs` decides what the results mean, and `pressure.rs`
//! frees disk space.
//!
//! Only the agent's own checks make it unhealthy, never the failure of a tenant's task.

mod pressure;
mod verdict;

use std::collections::BTreeSet;
use std::error::Error as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use libprocess::{Context, Deferred, Pid, Process, Promise};
use mesos_api::internal::AgentCondition;
use mesos_api::resources::Resources;
use mesos_api::v1::{AgentId, CommandInfo, ContainerId, ContainerInfo, container_info};
use mesos_checkpoint::{Disk, Layout};
use mesos_containerizer::host::environment::DEFAULT_PATH;
use mesos_containerizer::{ContainerConfig, Containerizer, Report, ReportKind, Termination};

pub(crate) use self::pressure::Evictor;
use self::verdict::{DiskProbe, Health, TICK, missing_volumes, shortage};

/// How long a test launch may take before it is destroyed and counts as failed.
const TEST_LAUNCH_TIMEOUT: Duration = Duration::from_secs(60);

/// What a round of checks needs to know about the agent.
#[derive(Default)]
pub(crate) struct Subject {
    pub id: AgentId,
    pub is_registered: bool,
    /// Why a checkpoint cannot be written.
    pub write_error: Option<String>,
    /// The `PATH` and `MOUNT` disks that have volumes.
    pub data_disks: BTreeSet<PathBuf>,
    /// The directories of all persistent volumes.
    pub volumes: BTreeSet<PathBuf>,
}

/// What the monitor tells or asks its agent.
pub(crate) enum Event {
    /// A round of checks begins.
    Describe(Promise<Subject>),
    /// The machine's faults have changed.
    Conditions(Vec<AgentCondition>),
    /// The full data disks or the missing volumes have changed.
    StorageFaults(Vec<AgentCondition>),
    /// The disk has been hung for so long that pending launches should move to other agents.
    DropLaunches,
}

/// What the monitor checks, and whom it tells.
pub(crate) struct Links {
    pub agent: Deferred<Event>,
    pub disk: Arc<dyn Disk>,
    pub layout: Layout,
    pub containerizer: Arc<dyn Containerizer>,
    pub evictor: Pid<Evictor>,
}

/// Checks the machine every [`TICK`].
pub(crate) struct HealthMonitor {
    links: Links,
    subject: Subject,
    health: Health,
    /// `None` during a measurement, so that a hung data disk blocks only one thread.
    storage_faults: Option<Vec<AgentCondition>>,
    /// The volumes that the last measurement did not find.
    absent_volumes: BTreeSet<PathBuf>,
}

impl HealthMonitor {
    pub(crate) fn new(links: Links) -> HealthMonitor {
        HealthMonitor {
            links,
            subject: Subject::default(),
            health: Health::default(),
            storage_faults: Some(Vec::new()),
            absent_volumes: BTreeSet::new(),
        }
    }

    /// Records whether a container has come as far as running its executor or its task.
    pub(crate) fn launch_ended(&mut self, has_succeeded: bool) {
        if has_succeeded { self.health.launch_succeeded() } else { self.health.launch_failed() }
    }

    fn tick(&mut self, ctx: &mut Context<Self>) {
        let (promise, subject) = Promise::new();
        self.links.agent.call(Event::Describe(promise));
        ctx.then(subject, |monitor, subject, ctx| {
            let Ok(subject) = subject else { return };
            monitor.subject = subject;
            monitor.update(Health::tick);
            let n_unanswered = monitor.links.containerizer.ping_supervisor();
            monitor.update(|health| health.supervisor_pinged(n_unanswered));
            if monitor.health.should_drop_launches() {
                monitor.links.agent.call(Event::DropLaunches);
            }
            monitor.probe_disk(ctx);
            monitor.check_storage(ctx);
            monitor.test_launch(ctx);
            ctx.delay(TICK, Self::tick);
        });
    }

    fn update(&mut self, event: impl FnOnce(&mut Health)) {
        let before = self.health.conditions();
        event(&mut self.health);
        let after = self.health.conditions();
        if after == before {
            return;
        }
        for new in after.iter().filter(|new| before.iter().all(|old| old.r#type != new.r#type)) {
            tracing::warn!(reason = new.message, "the agent is unhealthy, and gets no new tasks");
        }
        if after.is_empty() {
            tracing::info!("the agent is healthy again");
        }
        self.links.agent.call(Event::Conditions(after));
    }

    fn probe_disk(&mut self, ctx: &mut Context<Self>) {
        if !self.health.begin_probe() {
            return;
        }
        let (disk, layout) = (self.links.disk.clone(), &self.links.layout);
        let directories = [layout.meta(), layout.frameworks(&self.subject.id)];
        let probed = ctx.try_blocking(move || probe(&*disk, &directories));
        ctx.then(probed, |monitor, probed, ctx| monitor.disk_probed(probed.unwrap_or_default(), ctx));
    }

    fn disk_probed(&mut self, mut probe: DiskProbe, ctx: &mut Context<Self>) {
        // The probe misses a write that keeps failing on a data disk, such as the erasure of a volume.
        probe.error = probe.error.or_else(|| self.subject.write_error.clone());
        if let Some(&of_sandboxes) = probe.spaces.last() {
            self.links.evictor.call(move |evictor, ctx| evictor.measured(of_sandboxes, ctx));
        }
        self.update(|health| health.probe_finished(probe));
        if self.health.is_disk_hung() {
            // The disk has responded at last. The next probe shows whether it is fast again.
            self.probe_disk(ctx);
        }
    }

    /// Separate from the probe, so that a hung data disk does not make the agent unhealthy.
    fn check_storage(&mut self, ctx: &mut Context<Self>) {
        let (roots, volumes) = (self.subject.data_disks.clone(), self.subject.volumes.clone());
        let Some(before) = self.storage_faults.take_if(|faults| !faults.is_empty() || !volumes.is_empty())
        else {
            return;
        };
        let (disk, layout) = (self.links.disk.clone(), self.links.layout.clone());
        let checked = ctx.try_blocking(move || {
            let full = roots.iter().filter_map(|root| shortage(root, disk.space(root)?));
            (Vec::from_iter(full), absent(&*disk, &layout, volumes))
        });
        ctx.then(checked, move |monitor, checked, _| {
            let (mut faults, absent) = checked.unwrap_or_default();
            // A volume is absent for a moment when it is created or destroyed.
            let missing = &absent & &monitor.absent_volumes;
            faults.extend(missing_volumes(missing.len()));
            if faults != before {
                missing
                    .iter()
                    .for_each(|it| tracing::error!(path = %it.display(), "a persistent volume is missing"));
                monitor.links.agent.call(Event::StorageFaults(faults.clone()));
            }
            (monitor.storage_faults, monitor.absent_volumes) = (Some(faults), absent);
        });
    }

    /// Launches a container that has no input from a tenant, if launches are suspect.
    fn test_launch(&mut self, ctx: &mut Context<Self>) {
        let containerizer = self.links.containerizer.clone();
        if !containerizer.runs_processes() || !self.subject.is_registered || !self.health.begin_test_launch()
        {
            return;
        }
        let id = ContainerId::from(ctx.uuid().to_string().as_str());
        let report = ctx.defer(|monitor: &mut Self, report: Report, ctx| {
            if let ReportKind::Terminated(termination) = report.kind {
                monitor.test_launch_terminated(termination, ctx);
            }
        });
        containerizer
            .launch(test_container(id.clone(), self.links.layout.test_sandbox(&self.subject.id)), report);
        ctx.timeout(TEST_LAUNCH_TIMEOUT, move |_, _| containerizer.destroy(&id));
    }

    fn test_launch_terminated(&mut self, termination: Termination, ctx: &mut Context<Self>) {
        let error = (termination.status != Some(0)).then_some(termination.message);
        let (disk, sandbox) = (self.links.disk.clone(), self.links.layout.test_sandbox(&self.subject.id));
        // If the removal fails, the next test launch reuses the sandbox.
        let removed = ctx.try_blocking(move || disk.remove(&sandbox));
        ctx.then(removed, |monitor, _, ctx| {
            monitor.update(|health| health.test_launch_finished(error));
            ctx.metrics().counter("slave/test_launches").inc();
        });
    }
}

impl Process for HealthMonitor {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        self.tick(ctx);
    }
}

fn probe(disk: &dyn Disk, directories: &[PathBuf]) -> DiskProbe {
    let error = directories.iter().find_map(|directory| {
        let error = disk.probe(directory).err()?;
        Some(format!("{} in {}", error.source().unwrap_or(&error), directory.display()))
    });
    DiskProbe { spaces: directories.iter().filter_map(|directory| disk.space(directory)).collect(), error }
}

/// Returns the volumes that have been used, and whose directories do not exist.
fn absent(disk: &dyn Disk, layout: &Layout, mut volumes: BTreeSet<PathBuf>) -> BTreeSet<PathBuf> {
    for parent in BTreeSet::from_iter(volumes.iter().filter_map(|it| Some(it.parent()?.to_owned()))) {
        match disk.list(&parent) {
            Ok(names) => names.iter().for_each(|name| _ = volumes.remove(&parent.join(name))),
            Err(_) => volumes.retain(|it| it.parent() != Some(&parent)),
        }
    }
    volumes.retain(|it| matches!(disk.read(&layout.new_volume(it)), Ok(None)));
    volumes
}

fn test_container(id: ContainerId, sandbox: PathBuf) -> ContainerConfig {
    ContainerConfig {
        id,
        sandbox,
        command: CommandInfo { value: Some("exit 0".to_owned()), ..CommandInfo::default() },
        // Overrides `--default_container_info`, whose image may have no shell.
        container: Some(ContainerInfo {
            r#type: container_info::Type::Mesos.into(),
            ..ContainerInfo::default()
        }),
        environment: [("PATH".to_owned(), DEFAULT_PATH.to_owned())].into(),
        resources: Resources::parse("cpus:1;mem:64", "*").unwrap_or_default().to_messages(),
        ..ContainerConfig::default()
    }
}
