//! Hooks: operator-supplied callbacks that masters and agents invoke at fixed points.

use std::sync::Arc;

use crate::parts::{Extensions, Monitor};
use crate::v1::{AgentInfo, ExecutorInfo, FrameworkInfo, Label, Task, TaskInfo};

/// The label on the tasks and executors of a batch job that holds the job's ID. Trust it only if the framework's principal is `jobs`.
pub const JOB_ID_LABEL: &str = "mesos.job.id";
/// Likewise for the job's command as `mesos ps` shows it, which the submitter may word freely. `mesos::batch_job` has the exact one.
pub const JOB_COMMAND_LABEL: &str = "mesos.job.command";

/// Callbacks that masters and agents invoke at fixed points. Every method defaults to a no-op.
///
/// Calls are synchronous, so a method must not block on file or network I/O. A panic is logged and treated as
/// an empty result.
pub trait Hook: Send + Sync + 'static {
    /// Called at agent startup. Returns additional resources in the format of `--resources`, which replace
    /// the agent's resources of the same name. This method may block.
    fn agent_resources(&self, agent: &AgentInfo) -> String {
        let _ = agent;
        String::new()
    }

    /// Called at agent startup. Like `agent_resources`, but returns attributes in the format of
    /// `--attributes`.
    fn agent_attributes(&self, agent: &AgentInfo) -> String {
        let _ = agent;
        String::new()
    }

    /// Called before the master launches a task, after it has authorized and validated it. An error rejects the task, or its
    /// whole group, with `TASK_ERROR` and this reason. So does a panic.
    ///
    /// # Errors
    ///
    /// Returns the reason, which the task's owner sees.
    fn admit_task(
        &self,
        task: &TaskInfo,
        framework: &FrameworkInfo,
        agent: &AgentInfo,
    ) -> Result<(), String> {
        let _ = (task, framework, agent);
        Ok(())
    }

    /// Called when the master launches a task. Returns labels to add, which replace the framework's labels
    /// with the same key.
    fn task_labels(&self, task: &TaskInfo, framework: &FrameworkInfo, agent: &AgentInfo) -> Vec<Label> {
        let _ = (task, framework, agent);
        Vec::new()
    }

    /// Called when an agent launches an executor. Returns environment variables for the executor, and
    /// therefore for its tasks.
    ///
    /// They override the agent's variables of the same name, but not the variables in `CommandInfo`. The
    /// executor of a command task has the task's labels.
    fn executor_environment(
        &self,
        executor: &ExecutorInfo,
        framework: &FrameworkInfo,
    ) -> Vec<(String, String)> {
        let _ = (executor, framework);
        Vec::new()
    }

    /// Called when the leading master learns that a task has terminated or is lost. A task that terminates
    /// while there is no leader may be missed, and a lost task may reappear when its agent reregisters.
    fn task_ended(&self, task: &Task) {
        let _ = task;
    }
}

/// The hooks of a master or agent, in call order.
#[derive(Clone, Debug, Default)]
pub struct Hooks(Extensions<dyn Hook>);

impl Hooks {
    /// Appends a hook.
    pub fn add(&mut self, hook: impl Hook) {
        self.0.add(Arc::new(hook));
    }

    /// Returns true if there are no hooks.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the monitor of the hooks' calls.
    pub fn monitor(&self) -> &Monitor {
        self.0.monitor()
    }

    /// Calls [`Hook::admit_task`].
    ///
    /// # Errors
    ///
    /// Returns the reason of the first hook that rejects the task.
    pub fn admit(&self, task: &TaskInfo, framework: &FrameworkInfo, agent: &AgentInfo) -> Result<(), String> {
        let mut answers = self.0.ask(|hook| hook.admit_task(task, framework, agent));
        answers.try_for_each(|answer| {
            answer.unwrap_or_else(|| Err("it has panicked; the master's log has the message".to_owned()))
        })
    }

    /// Calls [`Hook::task_labels`] and adds the labels to the task. For duplicate keys, the last hook wins.
    pub fn label(&self, task: &mut TaskInfo, framework: &FrameworkInfo, agent: &AgentInfo) {
        let added: Vec<_> = self.0.ask(|hook| hook.task_labels(task, framework, agent)).flatten().collect();
        for added in added {
            if added.is_empty() {
                continue;
            }
            let labels = &mut task.labels.get_or_insert_default().labels;
            labels.retain(|label| added.iter().all(|it| it.key != label.key));
            labels.extend(added);
        }
    }

    /// Calls [`Hook::executor_environment`]. For duplicate names, the last variable wins.
    pub fn environment(&self, executor: &ExecutorInfo, framework: &FrameworkInfo) -> Vec<(String, String)> {
        self.0.ask(|hook| hook.executor_environment(executor, framework)).flatten().flatten().collect()
    }

    /// Calls [`Hook::task_ended`].
    pub fn task_ended(&self, task: &Task) {
        self.0.ask(|hook| hook.task_ended(task)).for_each(drop);
    }

    /// Calls [`Hook::agent_resources`].
    pub fn agent_resources(&self, agent: &AgentInfo) -> Vec<String> {
        self.0.ask(|hook| hook.agent_resources(agent)).flatten().collect()
    }

    /// Calls [`Hook::agent_attributes`].
    pub fn agent_attributes(&self, agent: &AgentInfo) -> Vec<String> {
        self.0.ask(|hook| hook.agent_attributes(agent)).flatten().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::v1::Labels;

    struct Owner(&'static str);

    impl Hook for Owner {
        fn task_labels(&self, _: &TaskInfo, _: &FrameworkInfo, _: &AgentInfo) -> Vec<Label> {
            assert!(!self.0.is_empty(), "nobody owns it");
            vec![label("owner", self.0)]
        }
    }

    fn label(key: &str, value: &str) -> Label {
        Label { key: key.into(), value: Some(value.into()) }
    }

    #[test]
    fn hook_labels_override_framework_labels_and_panics_are_ignored() {
        let mut hooks = Hooks::default();
        for owner in ["a", "b", ""] {
            hooks.add(Owner(owner));
        }
        let labels = vec![label("owner", "claimed"), label("tier", "1")];
        let mut task = TaskInfo { labels: Some(Labels { labels }), ..TaskInfo::default() };
        hooks.label(&mut task, &FrameworkInfo::default(), &AgentInfo::default());
        assert_eq!(task.labels.unwrap().labels, [label("tier", "1"), label("owner", "b")]);
    }
}
