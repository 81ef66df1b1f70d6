//! Property tests of upgrades under random agent, master, instance and scheduler failures.

use proptest::prelude::*;

use super::*;

/// A random event. The number selects an offer, instance or agent.
#[derive(Debug, Clone, Copy)]
enum Event {
    /// Agents make offers, and time passes.
    Offers,
    /// The master fails before it launches an offer's tasks.
    LosesLaunch(usize),
    /// The scheduler crashes before it persists its decision on an offer.
    DiesWithOffer(usize),
    SchedulerDies,
    InstanceFails(usize),
    AgentLeaves(usize),
    AgentsReturn,
    /// A launched task starts running.
    Starts(usize),
    /// All killed tasks terminate.
    KillsComplete,
}

fn event() -> impl Strategy<Value = Event> {
    let n = 0usize..20;
    prop_oneof![
        4 => Just(Event::Offers),
        1 => n.clone().prop_map(Event::LosesLaunch),
        1 => n.clone().prop_map(Event::DiesWithOffer),
        1 => Just(Event::SchedulerDies),
        1 => n.clone().prop_map(Event::InstanceFails),
        1 => n.clone().prop_map(Event::AgentLeaves),
        1 => Just(Event::AgentsReturn),
        6 => n.prop_map(Event::Starts),
        3 => Just(Event::KillsComplete),
    ]
}

fn chosen<T: Clone>(from: impl Iterator<Item = T>, n: usize) -> Option<T> {
    let all: Vec<_> = from.collect();
    all.get(n % all.len().max(1)).cloned()
}

impl ServicesFixture {
    fn reachable(&self) -> Vec<String> {
        self.tasks
            .iter()
            .filter(|(_, it)| !self.unreachable_agents.contains(&it.agent))
            .map(|(id, _)| id.clone())
            .collect()
    }

    fn apply(&mut self, event: Event) {
        match event {
            Event::Offers => _ = self.offer(),
            Event::LosesLaunch(n) => {
                let Some(agent) = chosen(
                    self.agents.keys().filter(|it| !self.unreachable_agents.contains(*it)).cloned(),
                    n,
                ) else {
                    return;
                };
                let operations = self.answer(&agent);
                self.act();
                for task in operations.into_iter().flat_map(|it| it.launch).flat_map(|it| it.task_infos) {
                    self.send_status(task.task_id.as_str(), TaskState::TaskDropped);
                }
            }
            Event::DiesWithOffer(n) => {
                if let Some(agent) = chosen(self.agents.keys().cloned(), n) {
                    drop(self.answer(&agent));
                    self.restart();
                }
            }
            Event::SchedulerDies => self.restart(),
            Event::InstanceFails(n) => {
                if let Some(task) = chosen(self.reachable().into_iter(), n) {
                    self.send_status(&task, TaskState::TaskFailed);
                }
            }
            Event::AgentLeaves(n) => {
                let Some(agent) = chosen(self.agents.keys().cloned(), n) else { return };
                self.unreachable_agents.insert(agent.clone());
                let tasks = self.tasks.iter().filter(|(_, it)| it.agent == agent);
                for task in tasks.map(|(id, _)| id.clone()).collect::<Vec<_>>() {
                    self.send_status(&task, TaskState::TaskUnreachable);
                }
            }
            Event::AgentsReturn => {
                let away = std::mem::take(&mut self.unreachable_agents);
                let tasks = self.tasks.iter().filter(|(_, it)| away.contains(&it.agent));
                for (task, state) in tasks.map(|(id, it)| (id.clone(), it.state)).collect::<Vec<_>>() {
                    self.send_status(&task, state);
                }
            }
            Event::Starts(n) => {
                let staging =
                    self.reachable().into_iter().filter(|it| self.tasks[it].state == TaskState::TaskStaging);
                if let Some(task) = chosen(staging, n) {
                    self.send_status(&task, TaskState::TaskRunning);
                }
            }
            Event::KillsComplete => {
                for task in self.killed() {
                    self.send_status(&task, TaskState::TaskKilled);
                }
            }
        }
    }

    /// Counts the tasks that exist, are reachable, and are known to the scheduler.
    fn n_existing(&self) -> usize {
        self.reachable().iter().filter(|task| self.is_known(task)).count()
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(mesos_testkit::n_seeds(24, 256)))]

    /// Under any failures, no stop leaves too few healthy instances (checked by `ServicesFixture::withdraw`), there
    /// are never too many instances, and every upgrade completes once the failures stop.
    #[test]
    fn upgrades_keep_their_capacity(
        n in 1usize..7,
        minimum in 0.0..=1.0f64,
        over in 0.0..=1.0f64,
        has_volumes: bool,
        events in proptest::collection::vec(event(), 0..80),
    ) {
        let strategy = json!({"minimumHealthCapacity": minimum, "maximumOverCapacity": if has_volumes { 0.0 } else { over }});
        let definition = |cmd: &str| {
            let mut app = if has_volumes { database(cmd, n) } else { json!({"id": "/web", "cmd": cmd, "instances": n, "backoffSeconds": 0}) };
            app["upgradeStrategy"] = strategy.clone();
            json!([app])
        };
        let mut world = ServicesFixture::new(&["a", "b", "c"]);
        world.update(definition("a")).unwrap();
        world.settle();
        let keep = (n as f64 * minimum - 1e-9).ceil() as usize;
        // With volumes, the first step may have to go one instance below the minimum.
        world.keep = if has_volumes { keep.min(n - 1) } else { keep };
        world.update(definition("b")).unwrap();
        let most = n + (n as f64 * strategy["maximumOverCapacity"].as_f64().unwrap() + 1e-9).floor() as usize;
        // One extra instance is allowed only if the strategy permits neither a kill nor a launch.
        let most = most + usize::from(keep == most && !has_volumes);
        for event in events {
            world.apply(event);
            prop_assert!(world.n_existing() <= most, "{} of {most} after {event:?}", world.n_existing());
        }
        world.apply(Event::AgentsReturn);
        let staging = world.tasks.iter().filter(|(_, it)| it.state == TaskState::TaskStaging);
        for task in staging.map(|(id, _)| id.clone()).collect::<Vec<_>>() {
            world.send_status(&task, TaskState::TaskRunning);
        }
        world.settle();
        prop_assert_eq!(world.commands(), vec!["b"; n]);
        prop_assert!(world.services.unfinished.is_empty());
    }
}
