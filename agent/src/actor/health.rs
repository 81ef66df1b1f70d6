//! Runs the checks that [`Health`] asks for, and reports its conditions to the master.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error as _;
use std::path::PathBuf;
use std::time::Duration;

use libprocess::Context;
use mesos_api::internal::AgentHealthMessage;
use mesos_api::resources::Resources;
use mesos_api::v1::{CommandInfo, ContainerId, ContainerInfo, container_info};
use mesos_checkpoint::Disk;
use mesos_containerizer::host::environment::DEFAULT_PATH;
use mesos_containerizer::{ContainerConfig, Report, ReportKind, Termination};

use super::{Agent, AgentState};
use crate::health::{DiskProbe, Health, TICK, shortage};

/// How long a test launch may take before it is destroyed and counts as failed.
const TEST_LAUNCH_TIMEOUT: Duration = Duration::from_secs(60);

impl Agent {
    /// Checks the machine now, and then every [`TICK`].
    pub(super) fn check_health(&mut self, ctx: &mut Context<Self>) {
        self.update_health(ctx, Health::tick);
        if self.state == AgentState::Running && self.health.should_drop_launches() {
            self.drop_pending_launches(ctx);
        }
        self.probe_disk(ctx);
        self.measure_data_disks(ctx);
        self.test_launch(ctx);
        ctx.delay(TICK, Self::check_health);
    }

    /// Sends the conditions to the master. Repeated with each ping, because the message may be lost.
    pub(super) fn report_health(&self, ctx: &mut Context<Self>) {
        if let Some(master) = self.registration.registered_with().filter(|_| self.was_ever_unhealthy) {
            let (agent_id, conditions) = (self.workload.agent_id(), self.health.conditions());
            let (full_disks, failing_extensions) =
                (self.data_disks.full.clone(), self.failing_extensions.clone());
            ctx.send(master, AgentHealthMessage { agent_id, conditions, full_disks, failing_extensions });
        }
    }

    pub(crate) fn set_failing_extensions(
        &mut self,
        failing: BTreeMap<String, String>,
        ctx: &mut Context<Self>,
    ) {
        if failing != self.failing_extensions {
            (self.failing_extensions, self.was_ever_unhealthy) = (failing, true);
            self.report_health(ctx);
        }
    }

    fn update_health(&mut self, ctx: &mut Context<Self>, event: impl FnOnce(&mut Health)) {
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
        self.was_ever_unhealthy = true;
        self.report_health(ctx);
    }

    /// Bypasses the journal, which a hung disk blocks.
    fn probe_disk(&mut self, ctx: &mut Context<Self>) {
        if !self.health.begin_probe() {
            return;
        }
        let (disk, layout) = (self.journal.disk(), &self.workload.settings.layout);
        let directories = [layout.meta(), layout.frameworks(&self.workload.agent_id())];
        let probed = ctx.blocking(move || probe(&*disk, &directories));
        ctx.then(probed, |agent, probed, ctx| agent.disk_probed(probed.unwrap_or_default(), ctx));
    }

    fn disk_probed(&mut self, mut probe: DiskProbe, ctx: &mut Context<Self>) {
        // The probe misses a write that keeps failing on a data disk, such as the erasure of a volume.
        probe.error = probe.error.or_else(|| self.checkpoints.refusal().map(str::to_owned));
        let usage = probe.spaces.iter().map(|space| space.usage()).fold(0.0, f64::max);
        self.update_health(ctx, |health| health.probe_finished(probe));
        if let Some(helpers) = self.helpers.as_ref().filter(|_| self.health.is_disk_full()) {
            // The collector's own check may be a whole `--disk_watch_interval` away.
            helpers.collector.call(move |collector, ctx| collector.prune(usage, ctx));
        }
        if self.health.is_disk_hung() {
            // The disk has responded at last. The next probe shows whether it is fast again.
            self.probe_disk(ctx);
        }
    }

    /// Separate from the probe, so that a hung data disk does not make the agent unhealthy.
    fn measure_data_disks(&mut self, ctx: &mut Context<Self>) {
        let resources = Resources::from_checked(&self.workload.checkpointed_resources);
        let (disk, layout) = (self.journal.disk(), &self.workload.settings.layout);
        let roots: BTreeSet<_> = resources.iter().filter_map(|it| layout.data_disk(it)).collect();
        if self.data_disks.is_measuring || roots.is_empty() && self.data_disks.full.is_empty() {
            return;
        }
        self.data_disks.is_measuring = true;
        let full = ctx.blocking(move || {
            roots.iter().filter_map(|root| shortage(root, disk.space(root)?)).collect::<Vec<_>>()
        });
        ctx.then(full, |agent, full, ctx| {
            agent.data_disks.is_measuring = false;
            if let Ok(full) = full
                && full != agent.data_disks.full
            {
                (agent.data_disks.full, agent.was_ever_unhealthy) = (full, true);
                agent.report_health(ctx);
            }
        });
    }

    /// Launches a container that has no input from a tenant, if launches are suspect.
    fn test_launch(&mut self, ctx: &mut Context<Self>) {
        let Some(containerizer) = self.containerizer().filter(|it| it.runs_processes()) else { return };
        if self.state != AgentState::Running || !self.health.begin_test_launch() {
            return;
        }
        let id = ContainerId::from(ctx.uuid().to_string().as_str());
        let sandbox = self.workload.settings.layout.test_sandbox(&self.workload.agent_id());
        let report = ctx.defer(|agent: &mut Self, report: Report, ctx| {
            if let ReportKind::Terminated(termination) = report.kind {
                agent.test_launch_terminated(termination, ctx);
            }
        });
        containerizer.launch(test_container(id.clone(), sandbox), report);
        ctx.timeout(TEST_LAUNCH_TIMEOUT, move |_, _| containerizer.destroy(&id));
    }

    fn test_launch_terminated(&mut self, termination: Termination, ctx: &mut Context<Self>) {
        let error = (termination.status != Some(0)).then_some(termination.message);
        let sandbox = self.workload.settings.layout.test_sandbox(&self.workload.agent_id());
        let disk = self.journal.disk();
        // If the removal fails, the next test launch reuses the sandbox.
        let removed = ctx.blocking(move || disk.remove(&sandbox));
        ctx.then(removed, |agent, _, ctx| {
            agent.update_health(ctx, |health| health.test_launch_finished(error));
            ctx.metrics().counter("slave/test_launches").inc();
        });
    }
}

fn probe(disk: &dyn Disk, directories: &[PathBuf]) -> DiskProbe {
    let error = directories.iter().find_map(|directory| {
        let error = disk.probe(directory).err()?;
        Some(format!("{} in {}", error.source().unwrap_or(&error), directory.display()))
    });
    DiskProbe { spaces: directories.iter().filter_map(|directory| disk.space(directory)).collect(), error }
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
