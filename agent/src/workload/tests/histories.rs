//! Property tests over random event sequences. The invariants always hold, and every task gets exactly one
//! terminal update. No state remains once all containers have terminated and all terminal updates are
//! acknowledged.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;

use super::*;

#[derive(Debug, Clone)]
enum Action {
    RunCommand,
    RunOn(u8),
    Kill(usize),
    Register(u8),
    Subscribe(u8),
    Closed(usize),
    Report(usize, bool),
    Acknowledge,
    Terminate(usize),
    RegistrationTimeout(usize),
    ShutdownExecutor(u8),
    /// The next report of a command task's container.
    Command(usize, u8),
}

fn step() -> impl Strategy<Value = Action> {
    prop_oneof![
        2 => Just(Action::RunCommand),
        3 => (0u8..3).prop_map(Action::RunOn),
        2 => (0usize..20).prop_map(Action::Kill),
        2 => (0u8..3).prop_map(Action::Register),
        2 => (0u8..3).prop_map(Action::Subscribe),
        1 => (0usize..4).prop_map(Action::Closed),
        4 => (0usize..20, any::<bool>()).prop_map(|(task, end)| Action::Report(task, end)),
        3 => Just(Action::Acknowledge),
        2 => (0usize..4).prop_map(Action::Terminate),
        1 => (0usize..4).prop_map(Action::RegistrationTimeout),
        1 => (0u8..3).prop_map(Action::ShutdownExecutor),
        6 => (0usize..4, 0u8..4).prop_map(|(container, kind)| Action::Command(container, kind)),
    ]
}

struct History {
    scenario: Scenario,
    tasks: Vec<String>,
    alive: BTreeSet<ContainerId>,
    ends: BTreeMap<String, usize>,
    to_acknowledge: Vec<String>,
    acknowledged: BTreeSet<String>,
    n_updates: u8,
}

impl History {
    fn step<R>(&mut self, step: impl FnOnce(&mut Workload) -> R) -> R {
        let answer = step(&mut self.scenario.workload);
        for effect in self.scenario.workload.take_effects() {
            match effect {
                Effect::Launch(launch) => {
                    assert!(self.alive.insert(launch.id), "a container is launched once");
                }
                Effect::Store { update, .. } if task_state::of(&update.status).is_terminal() => {
                    let task = update.status.task_id.to_string();
                    *self.ends.entry(task.clone()).or_default() += 1;
                    self.to_acknowledge.push(task);
                }
                _ => {}
            }
        }
        self.scenario.workload.check_invariants();
        answer
    }

    fn run(&mut self, make: impl Fn(&str) -> TaskInfo) {
        let id = format!("t{}", self.tasks.len());
        let run = RunTask {
            framework: self.scenario.framework(),
            framework_pid: None,
            task: make(&id),
            resource_versions: vec![],
            launch_executor: None,
            trusts_image_users: false,
            team_number: None,
        };
        self.tasks.push(id);
        self.step(|workload| workload.run_task(run));
    }

    fn terminate(&mut self, container: &ContainerId) {
        self.alive.remove(container);
        let termination = Termination { status: Some(9), ..Default::default() };
        self.step(|workload| workload.terminated(container, termination));
    }

    fn acknowledge(&mut self, task: String) {
        let id = TaskId::from(task.as_str());
        self.acknowledged.insert(task);
        self.step(|workload| workload.terminal_update_acknowledged(&fw(), &id));
    }

    fn take(&mut self, step: Action) {
        let nth = |set: &BTreeSet<ContainerId>, n: usize| set.iter().nth(n % set.len().max(1)).cloned();
        match step {
            Action::RunCommand => self.run(command_task),
            Action::RunOn(executor) => self.run(|id| executor_task(id, &format!("e{executor}"))),
            Action::Kill(task) => {
                // Killing a terminated task deliberately sends another terminal update, so skip terminated
                // tasks.
                let known = |task: &&String| !self.ends.contains_key(*task);
                if let Some(task) = self.tasks.get(task).filter(known) {
                    let id = TaskId::from(task.as_str());
                    self.step(|workload| workload.kill_task(&fw(), &id, None));
                }
            }
            Action::Register(executor) => {
                let id = ExecutorId::from(format!("e{executor}"));
                self.step(|workload| workload.register_executor(&fw(), &id, None, pid()));
            }
            Action::Subscribe(executor) => {
                let id = ExecutorId::from(format!("e{executor}"));
                let _ = self.step(|workload| workload.subscribe(&fw(), &id, &[], vec![]));
            }
            Action::Closed(container) => {
                if let Some(container) = nth(&self.alive, container) {
                    self.step(|workload| workload.stream_closed(&container));
                }
            }
            Action::Report(task, end) => {
                let Some(task) = self.tasks.get(task).filter(|task| !self.acknowledged.contains(*task))
                else {
                    return;
                };
                // An executor reports only on its own tasks, after it has registered. Refused tasks have no
                // executor.
                let id = TaskId::from(task.as_str());
                let framework = self.scenario.workload.framework(&fw());
                let executor = framework.and_then(|framework| framework.executor_with(&id));
                let executor = executor.filter(|it| !it.has_no_process());
                let Some(address) = executor.and_then(|executor| executor.address.clone()) else { return };
                self.n_updates = self.n_updates.wrapping_add(1);
                let state = if end { TaskState::TaskFinished } else { TaskState::TaskRunning };
                let update = StatusUpdate {
                    framework_id: fw(),
                    status: TaskStatus { task_id: id, state: state as i32, ..Default::default() },
                    uuid: Some(vec![self.n_updates; 16]),
                    ..Default::default()
                };
                self.step(|workload| workload.status_update(update, address)).unwrap();
            }
            Action::Command(container, kind) => {
                let is_command = |id: &ContainerId| {
                    self.scenario.workload.executor_of(id).is_some_and(|it| it.for_command_task)
                };
                let Some(id) = nth(&self.alive, container).filter(is_command) else { return };
                match kind {
                    0 => self.step(|workload| workload.command_ready(&id)),
                    1 => self.step(|workload| workload.command_running(&id, TaskStatus::default())),
                    2 => self.step(|workload| workload.command_checked(&id, TaskStatus::default(), true)),
                    _ => {
                        self.alive.remove(&id);
                        self.step(|workload| workload.terminated(&id, exited(0, None)));
                    }
                }
            }
            Action::Acknowledge => {
                if !self.to_acknowledge.is_empty() {
                    let task = self.to_acknowledge.remove(0);
                    self.acknowledge(task);
                }
            }
            Action::Terminate(container) => {
                if let Some(container) = nth(&self.alive, container) {
                    self.terminate(&container);
                }
            }
            Action::RegistrationTimeout(container) => {
                if let Some(container) = nth(&self.alive, container) {
                    self.step(|workload| workload.registration_timeout(&container));
                }
            }
            Action::ShutdownExecutor(executor) => {
                let id = ExecutorId::from(format!("e{executor}"));
                self.step(|workload| workload.shutdown_executor(&fw(), &id));
            }
        }
    }
}

proptest! {
    #[test]
    fn every_task_terminates_once_and_no_state_leaks(
        checkpoint: bool,
        steps in prop::collection::vec(step(), 0..80),
    ) {
        let mut scenario = Scenario::new();
        scenario.checkpoint = checkpoint;
        let mut history = History {
            scenario,
            tasks: vec![],
            alive: BTreeSet::new(),
            ends: BTreeMap::new(),
            to_acknowledge: vec![],
            acknowledged: BTreeSet::new(),
            n_updates: 0,
        };
        for step in steps {
            history.take(step);
        }
        for container in history.alive.clone() {
            history.terminate(&container);
        }
        for task in std::mem::take(&mut history.to_acknowledge) {
            history.acknowledge(task);
        }
        for task in &history.tasks {
            prop_assert_eq!(history.ends.get(task), Some(&1), "the ends of {}", task);
        }
        prop_assert_eq!(history.scenario.workload.frameworks().len(), 0);
    }
}
