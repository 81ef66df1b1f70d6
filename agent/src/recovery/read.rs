//! Reads the checkpoints.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use libprocess::Time;
use mesos_api::error::with_causes;
use mesos_api::v1::{AgentId, AgentInfo};
use mesos_checkpoint::{CheckpointError, Damage, Disk, ExecutorPath, LATEST, Layout, Write, parse_records};
use mesos_detector::Lineage;
use prost::Message;

use super::{RecoveredFramework, RecoveredState};
use crate::identity::{Fingerprint, Identity};
use crate::task_log::{Record, State, TaskLog};
use crate::task_state::COMPLETED_FRAMEWORKS_MAX;

/// Marker file in the directory of an obsolete agent ID. It is written when a later agent first finds the
/// directory, and its mtime starts the GC delay.
const AGENT_SENTINEL: &str = "agent.sentinel";

/// Reads the previous agent's checkpoints, except its [resources](super::resources). Blocks on I/O.
///
/// A damaged file is an error if `strict` is set, unless power loss explains it.
pub(crate) fn read(
    disk: &Arc<dyn Disk>,
    layout: &Layout,
    boot_id: &str,
    strict: bool,
) -> Result<(RecoveredState, TaskLog), CheckpointError> {
    let mut reader = Reader { disk, layout, strict, recovered: RecoveredState::default() };
    reader.read_agent()?;
    let log = reader.open_task_log(boot_id)?;
    reader.read_tasks(log.state());
    Ok((reader.recovered, log))
}

struct Reader<'a> {
    disk: &'a Arc<dyn Disk>,
    layout: &'a Layout,
    strict: bool,
    recovered: RecoveredState,
}

impl Reader<'_> {
    fn read_agent(&mut self) -> Result<(), CheckpointError> {
        self.recovered.identity = Identity::new(
            self.message(&self.layout.last_registration(), "LastRegistration")?,
            self.message(&self.layout.epoch(), "WorkDirEpoch")?,
            Fingerprint(self.text(&self.layout.fingerprint())?.unwrap_or_default()),
        );
        self.recovered.allocated_ids = self.message(&self.layout.allocated_ids(), "AllocatedIds")?;
        if let Some(text) = self.text(&self.layout.lineage())? {
            self.recovered.lineage = Lineage::parse(&text);
            if self.recovered.lineage.is_none() {
                // The next response of a restored master repairs the file.
                self.recovered
                    .unreadable
                    .push(format!("`{}` has no lineage", self.layout.lineage().display()));
            }
        }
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
                self.recovered.over.push((directory, self.disk.modified(&sentinel)));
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
        // The task checkpoints of Apache Mesos are not read.
        let of_apache = self.layout.agent_meta(&id).join("frameworks");
        if !self.names(&of_apache)?.is_empty() {
            self.recovered.over.push((of_apache, None));
        }
        Ok(())
    }

    fn agent_id(&self) -> Option<AgentId> {
        self.recovered.info.as_ref()?.id.clone()
    }

    fn open_task_log(&mut self, boot_id: &str) -> Result<TaskLog, CheckpointError> {
        let path = self.layout.task_log();
        let (log, damage) = TaskLog::open(self.disk.clone(), path.clone(), self.agent_id().as_ref())?;
        let has_rebooted = self.text(&self.layout.boot_id())?.is_some_and(|then| then != boot_id);
        let lost = match damage {
            // A reboot can tear the log, but does not change its version.
            Some(source @ Damage::Version(_)) => {
                self.tolerate(CheckpointError::Damaged { path, source })?;
                Some("a later release has written the agent's task log, so it has killed its tasks")
            }
            _ if has_rebooted => Some("the machine of the agent was restarted"),
            // Without an ID, the agent has no tasks.
            _ if self.recovered.info.is_none() => None,
            None => None,
            Some(Damage::Missing) if !self.recovered.identity.has_registered() => {
                Some("the agent has replaced one of Apache Mesos")
            }
            Some(source) => {
                self.tolerate(CheckpointError::Damaged { path, source })?;
                Some("the agent's task log was damaged, so it has killed its tasks")
            }
        };
        let written = match lost {
            Some(why) => log.commit(vec![Record::Lost(why.to_owned())]).map_err(|it| it.error),
            None => log.admit(Vec::new()),
        };
        self.recovered.write_error = written.err().map(|error| with_causes(&error));
        Ok(log)
    }

    /// Groups the executors by framework, and schedules the removal of all other sandboxes.
    fn read_tasks(&mut self, state: State) {
        let agent_id = self.agent_id();
        let completed: Vec<_> =
            state.completed().filter(|it| Some(&it.agent_id) == agent_id.as_ref()).collect();
        let time = |seconds| Some(Time::EPOCH + Duration::try_from_secs_f64(seconds?).ok()?);
        let ends = completed
            .iter()
            .filter_map(|it| Some((it.container_id.value.clone(), time(it.completed_at)?)))
            .collect();
        self.collect(&ends, &self.layout.work_dir().join("containers"), &[]);
        if let Some(id) = &agent_id {
            self.collect(&ends, &self.layout.frameworks(id), &["executors", "runs"]);
        }
        let of_executors = state.executors.values().filter_map(|it| {
            let path = ExecutorPath {
                agent: &it.agent_id,
                framework: it.info.framework_id.as_ref()?,
                executor: &it.info.executor_id,
            };
            Some(self.layout.sandbox(path, &it.container_id))
        });
        let live: Vec<_> =
            of_executors.chain(state.standalone.iter().map(|it| self.layout.standalone(&it.id))).collect();
        let in_use: BTreeSet<_> = live.iter().flat_map(|sandbox| sandbox.ancestors()).collect();
        self.recovered.over.retain(|(path, _)| !in_use.contains(path.as_path()));

        let mut frameworks = BTreeMap::new();
        for executor in completed.into_iter().chain(state.executors.into_values()) {
            let Some((id, known)) =
                executor.info.framework_id.as_ref().and_then(|id| state.frameworks.get_key_value(id))
            else {
                continue;
            };
            let framework = frameworks.entry(id).or_insert_with(|| RecoveredFramework {
                info: known.info.clone(),
                pid: known.pid.clone(),
                executors: Vec::new(),
                completed: Vec::new(),
            });
            let list = if executor.completed_at.is_some() {
                &mut framework.completed
            } else {
                &mut framework.executors
            };
            list.push(executor);
        }
        let (mut idle, active): (Vec<_>, Vec<_>) =
            frameworks.into_values().partition(|it| it.executors.is_empty());
        idle.sort_by_key(|it| it.completed.last().and_then(|last| time(last.completed_at)));
        idle.drain(..idle.len().saturating_sub(COMPLETED_FRAMEWORKS_MAX));
        (self.recovered.completed, self.recovered.frameworks) = (idle, active);
        (self.recovered.standalone, self.recovered.lost) = (state.standalone, state.lost);
    }

    /// Schedules the removal of each entry of `directory`, and returns when the last one became unused. `levels` names the
    /// directories on the way from an entry to the sandboxes. Each level is scheduled, because a new task unschedules its
    /// ancestors. A sandbox that is not in `ends` may have been in use until now, which is `None`.
    fn collect(&mut self, ends: &BTreeMap<String, Time>, directory: &Path, levels: &[&str]) -> Option<Time> {
        let mut all = Vec::new();
        // An unreadable directory is removed with its parent.
        for name in self.names(directory).unwrap_or_default() {
            let path = directory.join(&name);
            let end = match levels.split_first() {
                Some((level, below)) => self.collect(ends, &path.join(level), below),
                None => ends.get(&name).copied(),
            };
            self.recovered.over.push((path, end));
            all.push(end);
        }
        all.into_iter().collect::<Option<Vec<_>>>()?.into_iter().max()
    }

    /// Fails if the agent is strict, and otherwise notes the error.
    fn tolerate(&mut self, error: CheckpointError) -> Result<(), CheckpointError> {
        if self.strict {
            return Err(error);
        }
        self.recovered.unreadable.push(with_causes(&error));
        Ok(())
    }

    fn message<M: Message + Default>(
        &mut self,
        path: &Path,
        kind: &'static str,
    ) -> Result<Option<M>, CheckpointError> {
        match parse_records(path, &self.disk.read(path)?.unwrap_or_default(), kind) {
            Ok(records) => Ok(records.into_iter().next()),
            Err(error) => self.tolerate(error).map(|()| None),
        }
    }

    fn text(&self, path: &Path) -> Result<Option<String>, CheckpointError> {
        let text = self.disk.read(path)?.map(|bytes| String::from_utf8_lossy(&bytes).trim().to_owned());
        Ok(text.filter(|text| !text.is_empty()))
    }

    /// Lists a directory, without the `latest` symlink.
    fn names(&self, directory: &Path) -> Result<Vec<String>, CheckpointError> {
        let mut names = self.disk.list(directory)?;
        names.retain(|name| name != LATEST);
        Ok(names)
    }
}
