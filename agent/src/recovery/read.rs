//! Reads the checkpoints.

use std::path::{Path, PathBuf};

use libprocess::Time;
use mesos_api::error::with_causes;
use mesos_api::internal::{LastRegistration, StatusUpdateRecord, status_update_record};
use mesos_api::v1::{
    AgentId, AgentInfo, ContainerId, ContainerInfo, ExecutorId, ExecutorInfo, FrameworkId, FrameworkInfo,
    Task,
};
use mesos_checkpoint::{
    CONTAINER_INFO, CheckpointError, Disk, ExecutorPath, LATEST, Layout, Records, SENTINEL, TASK_INFO, Write,
    intact_bytes, parse_records,
};
use mesos_detector::Lineage;
use prost::Message;

use super::{RecoveredContainer, RecoveredExecutor, RecoveredFramework, RecoveredState, RecoveredTask};
use crate::workload::{COMPLETED_FRAMEWORKS_MAX, task_state};

/// Marker file in the directory of an obsolete agent ID. It is written when a later agent first finds the
/// directory, and its mtime starts the GC delay.
const AGENT_SENTINEL: &str = "agent.sentinel";

/// Reads the previous agent's checkpoints, except its [resources](super::resources). Keeps at most `completed_max`
/// completed executors per framework. Blocks on I/O.
///
/// An agent can be killed at any point, so missing files are not errors. A corrupt file is an error if
/// `strict` is set, unless power loss explains it.
pub(crate) fn read(
    disk: &dyn Disk,
    layout: &Layout,
    boot_id: &str,
    strict: bool,
    completed_max: usize,
) -> Result<RecoveredState, CheckpointError> {
    let mut reader = Reader {
        disk,
        layout,
        strict,
        completed_max,
        may_be_torn: false,
        recovered: RecoveredState::default(),
    };
    reader.read_agent(boot_id)?;
    Ok(reader.recovered)
}

struct Reader<'a> {
    disk: &'a dyn Disk,
    layout: &'a Layout,
    strict: bool,
    completed_max: usize,
    /// Whether the files being read were not fsynced and the machine has rebooted.
    may_be_torn: bool,
    recovered: RecoveredState,
}

/// A terminated executor: its termination time, ID and last container.
type TerminatedExecutor = (Option<Time>, ExecutorId, ContainerId);

impl Reader<'_> {
    fn read_agent(&mut self, boot_id: &str) -> Result<(), CheckpointError> {
        let then = self.text(&self.layout.boot_id())?;
        self.recovered.rebooted = then.is_some_and(|then| then != boot_id);
        self.recovered.last_registration =
            self.message::<LastRegistration>(&self.layout.last_registration(), "LastRegistration")?;
        self.recovered.epoch = self.message(&self.layout.epoch(), "WorkDirEpoch")?;
        self.recovered.fingerprint.0 = self.text(&self.layout.fingerprint())?.unwrap_or_default();
        if let Some(text) = self.text(&self.layout.lineage())? {
            self.recovered.lineage = Lineage::parse(&text);
            if self.recovered.lineage.is_none() {
                // The next response of a restored master repairs the file.
                self.recovered
                    .unreadable
                    .push(format!("`{}` has no lineage", self.layout.lineage().display()));
            }
        }
        self.read_standalone()?;
        let latest = self.disk.link_target(&self.layout.latest_agent())?;
        let latest =
            latest.as_deref().and_then(Path::file_name).and_then(|id| id.to_str()).map(str::to_owned);
        // Garbage collect the directories of obsolete agent IDs.
        for root in [self.layout.work_dir().to_owned(), self.layout.meta()] {
            let ids = self.names(&root.join("slaves"))?;
            for id in ids.into_iter().filter(|id| latest.as_ref() != Some(id)) {
                let directory = root.join("slaves").join(id);
                let sentinel = directory.join(AGENT_SENTINEL);
                if self.disk.modified(&sentinel).is_none() {
                    // If the disk is full, the GC delay restarts with the next agent.
                    let _ = self.disk.write(&Write::marker(sentinel.clone()));
                }
                self.schedule_gc([directory], self.disk.modified(&sentinel));
            }
        }
        let Some(id) = latest.map(AgentId::from) else { return Ok(()) };
        let Some(mut info) = self.message::<AgentInfo>(&self.layout.agent_info(&id), "SlaveInfo")? else {
            return Ok(());
        };
        info.id = Some(id.clone());
        self.recovered.info = Some(info);
        let drain = self.layout.drain_config(&id);
        self.recovered.drain = self.message(&drain, "DrainConfig")?;
        self.recovered.drained_since = self.disk.modified(&drain);
        self.may_be_torn = self.recovered.rebooted;
        let mut completed = Vec::new();
        let checkpointed = self.names(&self.layout.agent_meta(&id).join("frameworks"))?;
        self.schedule_gc_of_other_frameworks(&id, &checkpointed);
        for name in checkpointed {
            let framework_id = FrameworkId::from(name);
            match self.framework(&id, &framework_id)? {
                Some((mut framework, ended)) if !framework.executors.is_empty() => {
                    framework.completed = self.completed(&id, &framework_id, ended)?;
                    self.recovered.frameworks.push(framework);
                }
                found => {
                    let since = found.as_ref().and_then(|(_, ended)| ended.last()?.0);
                    let layout = self.layout;
                    self.schedule_gc(
                        [layout.framework(&id, &framework_id), layout.framework_meta(&id, &framework_id)],
                        since,
                    );
                    completed.extend(found.map(|(framework, ended)| (since, framework_id, framework, ended)));
                }
            }
        }
        completed.sort_by_key(|(since, ..)| *since);
        let n_forgotten = completed.len().saturating_sub(COMPLETED_FRAMEWORKS_MAX);
        for (_, framework_id, mut framework, ended) in completed.into_iter().skip(n_forgotten) {
            framework.completed = self.completed(&id, &framework_id, ended)?;
            self.recovered.completed.push(framework);
        }
        Ok(())
    }

    /// Schedules the sandboxes of the frameworks that are not in the sorted list `checkpointed`. Their executors have
    /// terminated with the previous agent. Each level is scheduled, because a new task unschedules its ancestors.
    fn schedule_gc_of_other_frameworks(&mut self, agent: &AgentId, checkpointed: &[String]) {
        // An unreadable directory is removed with its parent.
        let names = |directory: &Path| self.names(directory).unwrap_or_default().into_iter();
        let children = |directory: PathBuf| names(&directory).map(move |name| directory.join(name));
        let (root, mut paths) = (self.layout.frameworks(agent), Vec::new());
        for name in names(&root).filter(|name| checkpointed.binary_search(name).is_err()) {
            let framework = root.join(name);
            for executor in children(framework.join("executors")) {
                paths.extend(children(executor.join("runs")));
                paths.push(executor);
            }
            paths.push(framework);
        }
        self.schedule_gc(paths, None);
    }

    fn schedule_gc(&mut self, directories: impl IntoIterator<Item = PathBuf>, since: Option<Time>) {
        self.recovered.over.extend(directories.into_iter().map(|directory| (directory, since)));
    }

    fn read_standalone(&mut self) -> Result<(), CheckpointError> {
        let known = self.names(&self.layout.meta().join("containers"))?;
        // A standalone container's checkpoints are removed when it terminates, but its sandbox only after the
        // GC delay.
        let sandboxes = self.layout.work_dir().join("containers");
        let ended = self.names(&sandboxes)?.into_iter().filter(|name| !known.contains(name));
        self.schedule_gc(ended.map(|name| sandboxes.join(name)), None);
        for name in known {
            let id = ContainerId::from(name);
            let [sandbox, meta] = self.layout.standalone(&id);
            let sentinel = meta.join(SENTINEL);
            if self.recovered.rebooted || self.exists(&sentinel)? {
                self.schedule_gc([sandbox, meta], self.disk.modified(&sentinel));
                continue;
            }
            let user = self.text(&self.layout.user_of_standalone(&id))?;
            let inner = self.read_below(&meta, &id)?;
            let outer = self.read_container(&meta, id)?;
            let all = std::iter::once(outer).chain(inner);
            self.recovered.standalone.extend(all.map(|container| (container, user.clone())));
        }
        Ok(())
    }

    /// Reads a framework and its live executors. Also returns its terminated executors, oldest first.
    fn framework(
        &mut self,
        agent: &AgentId,
        id: &FrameworkId,
    ) -> Result<Option<(RecoveredFramework, Vec<TerminatedExecutor>)>, CheckpointError> {
        let layout = self.layout;
        let meta = layout.framework_meta(agent, id);
        let Some(mut info) = self.message::<FrameworkInfo>(&meta.join("framework.info"), "FrameworkInfo")?
        else {
            // Otherwise the framework's next task would revive the files in this directory, which may be
            // torn.
            if self.recovered.rebooted {
                self.disk.remove(&meta).map_err(|source| CheckpointError::Write { path: meta, source })?;
            }
            return Ok(None);
        };
        info.id = Some(id.clone());
        // A framework that uses HTTP has the address 0.0.0.0:0.
        let pid = self.text(&meta.join("framework.pid"))?.filter(|pid| !pid.starts_with('@'));
        let (mut executors, mut ended) = (Vec::new(), Vec::new());
        for name in self.names(&meta.join("executors"))? {
            let executor = ExecutorId::from(name);
            let path = ExecutorPath { agent, framework: id, executor: &executor };
            let directories = [layout.executor(path), layout.executor_meta(path)];
            let latest = self.disk.link_target(&layout.executor_meta(path).join("runs").join(LATEST))?;
            let latest = latest.as_deref().and_then(Path::file_name).and_then(|id| id.to_str());
            let Some(container) = latest.map(|id| ContainerId::from(id.to_owned())) else {
                // The executor was never launched.
                self.schedule_gc(directories, None);
                continue;
            };
            let sentinel = layout.sentinel(path, &container);
            if !self.exists(&sentinel)?
                && let Some(executor) = self.executor(path, container.clone())?
            {
                executors.push(executor);
                continue;
            }
            let since = self.disk.modified(&sentinel);
            self.schedule_gc(directories, since);
            // Scheduled separately, because a new run of the executor unschedules the parent directories.
            self.schedule_gc([layout.sandbox(path, &container), layout.run_meta(path, &container)], since);
            ended.push((since, executor, container));
        }
        ended.sort_by_key(|(since, ..)| *since);
        Ok(Some((RecoveredFramework { info, pid, executors, completed: Vec::new() }, ended)))
    }

    /// Reads the most recent `completed_max` of the terminated executors.
    fn completed(
        &mut self,
        agent: &AgentId,
        framework: &FrameworkId,
        ended: Vec<TerminatedExecutor>,
    ) -> Result<Vec<RecoveredExecutor>, CheckpointError> {
        let n_forgotten = ended.len().saturating_sub(self.completed_max);
        let mut completed = Vec::new();
        for (_, executor, container) in ended.into_iter().skip(n_forgotten) {
            completed
                .extend(self.executor(ExecutorPath { agent, framework, executor: &executor }, container)?);
        }
        Ok(completed)
    }

    /// Reads an executor's latest run. Returns `None` if `executor.info` is missing.
    fn executor(
        &mut self,
        path: ExecutorPath<'_>,
        container_id: ContainerId,
    ) -> Result<Option<RecoveredExecutor>, CheckpointError> {
        let layout = self.layout;
        let meta = layout.executor_meta(path);
        let Some(mut info) = self.message::<ExecutorInfo>(&meta.join("executor.info"), "ExecutorInfo")?
        else {
            return Ok(None);
        };
        info.framework_id = Some(path.framework.clone());
        for name in self.names(&meta.join("runs"))? {
            let earlier = ContainerId::from(name);
            if earlier != container_id {
                let since = self.disk.modified(&layout.sentinel(path, &earlier));
                self.schedule_gc([layout.sandbox(path, &earlier), layout.run_meta(path, &earlier)], since);
            }
        }
        let generated = self.text(&meta.join("executor_generated_for_command_task"))?;
        let mut tasks = Vec::new();
        for name in self.names(&layout.run_meta(path, &container_id).join("tasks"))? {
            let file = layout.task_updates(path, &container_id, &name.into());
            tasks.extend(self.read_task(file)?);
        }
        let changed = |it: &RecoveredTask| it.task.statuses.last().map_or(0.0, |status| status.timestamp());
        tasks.sort_by(|one, other| changed(one).total_cmp(&changed(other)));
        Ok(Some(RecoveredExecutor {
            info,
            for_command_task: generated.as_deref() == Some("1"),
            address: self.text(&layout.libprocess_pid(path, &container_id))?,
            http: self.exists(&layout.http_marker(path, &container_id))?,
            nested: self.read_below(&layout.run_meta(path, &container_id), &container_id)?,
            container_id,
            tasks,
        }))
    }

    /// Reads the containers nested in `outer`, whose checkpoints are in `meta`. Parents precede their
    /// children.
    fn read_below(
        &mut self,
        meta: &Path,
        outer: &ContainerId,
    ) -> Result<Vec<RecoveredContainer>, CheckpointError> {
        let mut found = Vec::new();
        let inside = meta.join("containers");
        for name in self.names(&inside)? {
            let (inner, meta) = (outer.child(name.clone()), inside.join(name));
            let below = self.read_below(&meta, &inner)?;
            found.push(self.read_container(&meta, inner)?);
            found.extend(below);
        }
        Ok(found)
    }

    fn read_container(
        &mut self,
        meta: &Path,
        id: ContainerId,
    ) -> Result<RecoveredContainer, CheckpointError> {
        let info = meta.join(CONTAINER_INFO);
        Ok(RecoveredContainer { id, info: self.message::<ContainerInfo>(&info, "ContainerInfo")? })
    }

    /// Reads a task and replays its update log.
    fn read_task(&mut self, file: PathBuf) -> Result<Option<RecoveredTask>, CheckpointError> {
        let Some(task) = self.message::<Task>(&file.with_file_name(TASK_INFO), "Task")? else {
            return Ok(None);
        };
        let records = self.records::<StatusUpdateRecord>(&file, "StatusUpdateRecord")?;
        let mut recovered = RecoveredTask { task, file, pending: Vec::new(), acknowledged: Vec::new() };
        for record in records {
            match (record.update, record.uuid) {
                (Some(update), _) => {
                    task_state::apply_status(&mut recovered.task, &update.status);
                    recovered.pending.push(update);
                }
                (None, Some(uuid)) if record.r#type == status_update_record::Type::Ack as i32 => {
                    recovered.pending.retain(|update| update.uuid.as_ref() != Some(&uuid));
                    recovered.acknowledged.push(uuid);
                }
                _ => {}
            }
        }
        Ok(Some(recovered))
    }

    /// Reads all records of a file. A partial last record is truncated, so that later appends stay readable.
    fn records<M: Message + Default>(
        &mut self,
        path: &Path,
        kind: &'static str,
    ) -> Result<Vec<M>, CheckpointError> {
        let Some(mut bytes) = self.disk.read(path)? else { return Ok(Vec::new()) };
        if self.may_be_torn {
            let intact = intact_bytes::<M>(&bytes);
            if intact < bytes.len() {
                tracing::warn!(path = %path.display(), "a checkpoint was torn when the machine stopped");
                // Repair the file now: the next agent will not know about the reboot, and would reject it.
                bytes.truncate(intact);
                self.disk.write(&Write::Replace { path: path.to_owned(), bytes: bytes.clone() })?;
            }
        }
        match parse_records(path, &bytes, kind) {
            Ok(Records { records, whole_bytes, partial_bytes }) => {
                if partial_bytes > 0 {
                    bytes.truncate(whole_bytes as usize);
                    self.disk.write(&Write::Replace { path: path.to_owned(), bytes })?;
                }
                Ok(records)
            }
            Err(error) if self.strict => Err(error),
            Err(error) => {
                self.recovered.unreadable.push(with_causes(&error));
                Ok(Vec::new())
            }
        }
    }

    fn message<M: Message + Default>(
        &mut self,
        path: &Path,
        kind: &'static str,
    ) -> Result<Option<M>, CheckpointError> {
        Ok(self.records(path, kind)?.into_iter().next())
    }

    fn text(&self, path: &Path) -> Result<Option<String>, CheckpointError> {
        let text = self.disk.read(path)?.map(|bytes| String::from_utf8_lossy(&bytes).trim().to_owned());
        Ok(text.filter(|text| !text.is_empty()))
    }

    fn exists(&self, path: &Path) -> Result<bool, CheckpointError> {
        Ok(self.disk.read(path)?.is_some())
    }

    /// Lists a directory, without the `latest` symlink.
    fn names(&self, directory: &Path) -> Result<Vec<String>, CheckpointError> {
        let mut names = self.disk.list(directory)?;
        names.retain(|name| name != LATEST);
        Ok(names)
    }
}
