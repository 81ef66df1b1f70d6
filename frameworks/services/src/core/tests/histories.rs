//! Upgrades during which agents, masters, instances and the scheduler die at random.

use proptest::prelude::*;

use super::*;

/// Something that happens. The number selects the offer, the instance or the agent.
#[derive(Debug, Clone, Copy)]
enum Event {
    /// Agents make offers, and time passes.
    Offers,
    /// The master dies before it has launched the tasks of an offer.
    LosesLaunch(usize),
    /// The scheduler dies before it has stored its answer to an offer.
    DiesWithOffer(usize),
    SchedulerDies,
    InstanceFails(usize),
    AgentLeaves(usize),
    AgentsReturn,
    /// A launched task runs.
    Starts(usize),
    /// All that were told to end have ended.
    Ends,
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
        3 => Just(Event::Ends),
    ]
}

fn chosen<T: Clone>(from: impl Iterator<Item = T>, n: usize) -> Option<T> {
    let all: Vec<_> = from.collect();
    all.get(n % all.len().max(1)).cloned()
}

impl World {
    fn reachable(&self) -> Vec<String> {
        self.tasks.iter().filter(|(_, it)| !self.away.contains(&it.agent)).map(|(id, _)| id.clone()).collect()
    }

    fn happen(&mut self, event: Event) {
        match event {
            Event::Offers => _ = self.offer(),
            Event::LosesLaunch(n) => {
                let Some(agent) =
                    chosen(self.agents.keys().filter(|it| !self.away.contains(*it)).cloned(), n)
                else {
                    return;
                };
                let operations = self.answer(&agent);
                self.act();
                for task in operations.into_iter().flat_map(|it| it.launch).flat_map(|it| it.task_infos) {
                    self.tell(task.task_id.as_str(), TaskState::TaskDropped);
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
                    self.tell(&task, TaskState::TaskFailed);
                }
            }
            Event::AgentLeaves(n) => {
                let Some(agent) = chosen(self.agents.keys().cloned(), n) else { return };
                self.away.insert(agent.clone());
                let tasks = self.tasks.iter().filter(|(_, it)| it.agent == agent);
                for task in tasks.map(|(id, _)| id.clone()).collect::<Vec<_>>() {
                    self.tell(&task, TaskState::TaskUnreachable);
                }
            }
            Event::AgentsReturn => {
                let away = std::mem::take(&mut self.away);
                let tasks = self.tasks.iter().filter(|(_, it)| away.contains(&it.agent));
                for (task, state) in tasks.map(|(id, it)| (id.clone(), it.state)).collect::<Vec<_>>() {
                    self.tell(&task, state);
                }
            }
            Event::Starts(n) => {
                let staging =
                    self.reachable().into_iter().filter(|it| self.tasks[it].state == TaskState::TaskStaging);
                if let Some(task) = chosen(staging, n) {
                    self.tell(&task, TaskState::TaskRunning);
                }
            }
            Event::Ends => {
                for task in self.killed() {
                    self.tell(&task, TaskState::TaskKilled);
                }
            }
        }
    }

    /// The tasks that exist, and that the scheduler can know of.
    fn n_existing(&self) -> usize {
        self.reachable().iter().filter(|task| self.is_known(task)).count()
    }
}

proptest! {
    /// Whatever dies meanwhile: no kill leaves too few healthy instances (`World::told_to_end` checks it), there are never too
    /// many, and every upgrade ends once nothing dies any more.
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
        let mut world = World::new(&["a", "b", "c"]);
        world.update(definition("a"), false).unwrap();
        world.settle();
        let keep = (n as f64 * minimum - 1e-9).ceil() as usize;
        // With volumes, the first step may need one instance less.
        world.keep = if has_volumes { keep.min(n - 1) } else { keep };
        world.update(definition("b"), false).unwrap();
        let most = n + (n as f64 * strategy["maximumOverCapacity"].as_f64().unwrap() + 1e-9).floor() as usize;
        // One more only if the strategy allows neither a kill nor a launch.
        let most = most + usize::from(keep == most && !has_volumes);
        for event in events {
            world.happen(event);
            prop_assert!(world.n_existing() <= most, "{} of {most} after {event:?}", world.n_existing());
        }
        world.happen(Event::AgentsReturn);
        let staging = world.tasks.iter().filter(|(_, it)| it.state == TaskState::TaskStaging);
        for task in staging.map(|(id, _)| id.clone()).collect::<Vec<_>>() {
            world.tell(&task, TaskState::TaskRunning);
        }
        world.settle();
        prop_assert_eq!(world.commands(), vec!["b"; n]);
        prop_assert!(world.services.deployments.is_empty());
    }
}
