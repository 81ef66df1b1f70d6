//! Hooks: code of an operator that masters and agents call at fixed points.

use std::sync::Arc;

use crate::parts::Parts;
use crate::v1::{AgentInfo, ExecutorInfo, FrameworkInfo, Label, Task, TaskInfo};

/// Code that masters and agents call at fixed points. A method that is left out does nothing.
///
/// Master and agent wait for each call, so a method must return at once, without files or network. A panic is logged, and counts
/// as an empty answer.
pub trait Hook: Send + Sync + 'static {
    /// An agent starts: adds resources, in the form of `--resources`. They replace those of the agent with the same name. This method
    /// may take its time.
    fn agent_resources(&self, agent: &AgentInfo) -> String {
        let _ = agent;
        String::new()
    }

    /// The same for attributes, in the form of `--attributes`.
    fn agent_attributes(&self, agent: &AgentInfo) -> String {
        let _ = agent;
        String::new()
    }

    /// A master launches this task: adds labels to it. They replace labels of the framework with the same key.
    fn task_labels(&self, task: &TaskInfo, framework: &FrameworkInfo, agent: &AgentInfo) -> Vec<Label> {
        let _ = (task, framework, agent);
        Vec::new()
    }

    /// An agent starts this executor: adds variables to its environment, and so to that of its tasks. They replace the agent's variables
    /// with the same name, but not those of the command. The executor of a task that is only a command has the labels of the task.
    fn executor_environment(
        &self,
        executor: &ExecutorInfo,
        framework: &FrameworkInfo,
    ) -> Vec<(String, String)> {
        let _ = (executor, framework);
        Vec::new()
    }

    /// The leading master knows that this task has ended or is lost. A task that ends while no master leads may be left out, and a lost
    /// one may come back with its agent.
    fn task_ended(&self, task: &Task) {
        let _ = task;
    }
}

/// The hooks of a master or an agent, in the order in which they are called.
#[derive(Clone, Debug, Default)]
pub struct Hooks(Parts<dyn Hook>);

impl Hooks {
    /// Adds a hook after the others.
    pub fn add(&mut self, hook: impl Hook) {
        self.0.add(Arc::new(hook));
    }

    /// Whether there is none.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Calls [`Hook::task_labels`], and labels the task. Of several labels with one key, that of the last hook stays.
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

    /// Calls [`Hook::executor_environment`]. Of several variables with one name, the last counts.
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
    fn labels_of_hooks_replace_those_of_frameworks_and_a_panic_is_left_out() {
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
