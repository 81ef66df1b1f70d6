//! Selects the completed frameworks and tasks that fit in a reregistration message.

use mesos_api::internal::archive;
use mesos_api::v1::Task;
use prost::Message as _;
use tracing::warn;

use super::Framework;

/// Byte budget for completed tasks in a reregistration. The message also lists all running tasks, and a
/// message over 64 MB is not sent at all.
pub(super) const ARCHIVE_BYTES_MAX: usize = 16 << 20;
/// Protobuf overhead per entry: the tag and the length prefix.
const ENTRY_BYTES: usize = 6;

impl Framework {
    /// Returns the tasks whose terminal update was acknowledged. The tasks of running executors come last.
    pub(super) fn completed_tasks(&self) -> impl DoubleEndedIterator<Item = &Task> {
        self.completed_executors
            .iter()
            .chain(self.executors.values())
            .flat_map(|executor| &executor.completed)
    }
}

/// Returns the newest `completed` frameworks and tasks that fit in `at_most` bytes, oldest first. An entry
/// larger than `at_most` is skipped. Any other entry that does not fit is dropped along with all older
/// entries.
pub(super) fn of<'a>(
    completed: impl DoubleEndedIterator<Item = &'a Framework> + ExactSizeIterator,
    at_most: usize,
) -> Vec<archive::Framework> {
    let n_frameworks = completed.len();
    let (mut kept, mut left) = (Vec::new(), at_most);
    let mut n_tasks_left_out = 0;
    let mut full = false;
    for framework in completed.rev() {
        let n_tasks = framework.completed_tasks().count();
        let mut archived = archive::Framework {
            framework_info: framework.info.clone(),
            pid: framework.pid.clone(),
            tasks: Vec::new(),
        };
        if full || !take(archived.encoded_len(), at_most, &mut left, &mut full) {
            n_tasks_left_out += n_tasks;
            continue;
        }
        for task in framework.completed_tasks().rev() {
            if full {
                break;
            }
            if take(task.encoded_len(), at_most, &mut left, &mut full) {
                archived.tasks.push(task.clone());
            }
        }
        n_tasks_left_out += n_tasks - archived.tasks.len();
        archived.tasks.reverse();
        kept.push(archived);
    }
    kept.reverse();
    let n_frameworks_left_out = n_frameworks - kept.len();
    if n_frameworks_left_out > 0 || n_tasks_left_out > 0 {
        warn!(
            frameworks = n_frameworks_left_out,
            tasks = n_tasks_left_out,
            "some completed frameworks or tasks are left out of the reregistration: they do not fit in one message"
        );
    }
    kept
}

/// Subtracts an entry from `left`. If it does not fit, returns false, and sets `full` unless the entry is larger than
/// `at_most`.
fn take(bytes: usize, at_most: usize, left: &mut usize, full: &mut bool) -> bool {
    let bytes = bytes + ENTRY_BYTES;
    match left.checked_sub(bytes) {
        Some(rest) => {
            *left = rest;
            true
        }
        None => {
            *full = bytes <= at_most;
            false
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use mesos_api::v1::{ExecutorInfo, FrameworkInfo};

    use super::*;
    use crate::workload::{Executor, ExecutorState, FrameworkState};

    fn executor(tasks: &[(&str, usize)]) -> Executor {
        let task = |(id, bytes): &(&str, usize)| Task {
            task_id: (*id).into(),
            name: "x".repeat(*bytes),
            ..Default::default()
        };
        Executor {
            info: ExecutorInfo::default(),
            framework_id: "F".into(),
            container_id: "c".into(),
            sandbox: "/w".into(),
            state: ExecutorState::Terminated,
            address: None,
            pid: None,
            for_command_task: false,
            checkpoint: false,
            user: None,
            queued: Default::default(),
            queued_groups: Default::default(),
            launched: Default::default(),
            terminated: Default::default(),
            completed: tasks.iter().map(task).collect(),
            networks: Vec::new(),
            was_sent: true,
            sent_before_reconnect: Vec::new(),
            early_updates: Vec::new(),
            pending_termination: None,
            privileges: Default::default(),
            trusts_image_users: false,
            team_number: None,
        }
    }

    fn framework(id: &str, executors: Vec<Executor>) -> Framework {
        Framework {
            id: id.into(),
            info: FrameworkInfo { id: Some(id.into()), ..Default::default() },
            pid: None,
            state: FrameworkState::Running,
            executors: Default::default(),
            completed_executors: VecDeque::from(executors),
        }
    }

    fn kept(completed: &[Framework], at_most: usize) -> String {
        let archive = of(completed.iter(), at_most);
        let bytes: usize = archive.iter().map(|framework| framework.encoded_len() + ENTRY_BYTES).sum();
        assert!(bytes <= at_most, "{bytes} bytes");
        let of_one = |framework: &archive::Framework| {
            let tasks: Vec<_> = framework.tasks.iter().map(|task| task.task_id.value.as_str()).collect();
            format!("{}: {}", framework.framework_info.id.as_ref().unwrap().value, tasks.join(" "))
        };
        archive.iter().map(of_one).collect::<Vec<_>>().join("; ")
    }

    #[test]
    fn the_newest_completed_tasks_that_fit_are_kept_in_order() {
        let old = framework("old", vec![executor(&[("a", 1000), ("b", 1000)])]);
        let new = framework("new", vec![executor(&[("c", 1000)]), executor(&[("d", 1000), ("e", 1000)])]);
        let completed = [old, new];
        assert_eq!(kept(&completed, 1 << 20), "old: a b; new: c d e");
        assert_eq!(kept(&completed, 4500), "old: b; new: c d e");
        assert_eq!(kept(&completed, 2500), "new: d e");
        assert_eq!(kept(&completed, 10), "");
    }

    #[test]
    fn a_task_that_is_too_large_by_itself_is_skipped() {
        let completed = [framework("f", vec![executor(&[("a", 10), ("huge", 9000), ("b", 10)])])];
        assert_eq!(kept(&completed, 5000), "f: a b");
    }
}
