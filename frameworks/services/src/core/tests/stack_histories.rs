//! Property tests of one stack that several clients change at any time, while tasks, the registry and the scheduler fail, and the
//! agent is drained.

use mesos_api::problems::ProblemRequest;
use mesos_api::vacate::VacateReason;
use proptest::prelude::*;

use super::stacks::service;
use super::*;
use crate::core::spec::Spec;
use crate::stacks::{Action, RevisionState};

/// A service may depend on those before it, except on the scheduled one. See [`service`] for their kinds.
const NAMES: [&str; 5] = ["db", "init", "image", "web", "job"];

/// One service in a deployed file.
#[derive(Debug, Clone, Copy)]
struct Entry {
    version: u8,
    is_broken: bool,
    /// A bit for each index of [`NAMES`].
    needs: u8,
}

#[derive(Debug, Clone)]
enum Event {
    Deploy([Option<Entry>; 5], bool),
    Scale(usize, usize),
    Restart(usize),
    Remove(usize),
    RollBack(u64),
    Cancel,
    MoveTag(Option<u8>),
    Crash(usize),
    Failover,
    Drain(bool),
    Wait(u64),
}

fn event() -> impl Strategy<Value = Event> {
    let entry = (0..3u8, proptest::bool::weighted(0.12), 0..16u8)
        .prop_map(|(version, is_broken, needs)| Entry { version, is_broken, needs });
    let file = proptest::array::uniform5(proptest::option::weighted(0.8, entry));
    prop_oneof![
        6 => (file, any::<bool>()).prop_map(|(file, prunes)| Event::Deploy(file, prunes)),
        3 => (2..4usize, 0..3usize).prop_map(|(service, n)| Event::Scale(service, n)),
        1 => (0..5usize).prop_map(Event::Restart),
        1 => (0..5usize).prop_map(Event::Remove),
        2 => (1..6u64).prop_map(Event::RollBack),
        1 => Just(Event::Cancel),
        1 => proptest::option::weighted(0.7, 0..3u8).prop_map(Event::MoveTag),
        1 => (0..9usize).prop_map(Event::Crash),
        2 => Just(Event::Failover),
        1 => any::<bool>().prop_map(Event::Drain),
        4 => (1..12u64).prop_map(Event::Wait),
        4 => Just(Event::Wait(70)),
    ]
}

fn file(entries: &[Option<Entry>; 5]) -> Value {
    let spec = |(index, entry): (usize, &Option<Entry>)| {
        let (entry, name) = ((*entry)?, NAMES[index]);
        let needs = (0..index).filter(|it| entry.needs >> it & 1 == 1 && entries[*it].is_some());
        let word = match name {
            _ if entry.is_broken => "crash",
            "init" => "slow",
            "job" => "finish",
            _ => "serve",
        };
        Some(service(
            name,
            &format!("{word} {name} {}", entry.version),
            &Vec::from_iter(needs.map(|it| NAMES[it])),
        ))
    };
    entries.iter().enumerate().filter_map(spec).collect()
}

fn path(index: usize) -> String {
    format!("/s/{}", NAMES[index])
}

fn web_instances(world: &ServicesFixture) -> Option<usize> {
    world.services.spec(&id("/s/web")).map(|spec| spec.written.instances)
}

/// A cluster, and what an observer outside the scheduler remembers of it.
struct History {
    world: ServicesFixture,
    volumes: Vec<String>,
    last_good: Option<u64>,
    /// The commands in the last good revision.
    good_commands: Vec<String>,
    /// Whether the database has been launched with another command since.
    has_changed_data: bool,
    /// The migration's tasks that a client or a drain has had a reason to stop.
    stoppable: BTreeSet<String>,
    is_draining: bool,
    n_launches_seen: usize,
    latest: u64,
}

impl History {
    fn apply(&mut self, event: &Event) {
        let world = &mut self.world;
        match *event {
            Event::Deploy(ref entries, prunes) => _ = world.deploy(file(entries), prunes),
            Event::Scale(service, n) => _ = world.change(&path(service), Cause::Scale, |it| it.instances = n),
            Event::Restart(service) => _ = world.change(&path(service), Cause::Restart, |_| {}),
            Event::Remove(service) => {
                let services = [(id(&path(service)), None)].into();
                _ = world.request(Request { services, cause: Cause::Remove, ..Request::default() });
            }
            Event::RollBack(n) => {
                let before = web_instances(world);
                _ = world.services.rollback_request(&id("/s"), n).map(|request| world.request(request));
                if let (Some(before), Some(after)) = (before, web_instances(world)) {
                    assert_eq!(before, after, "a rollback has changed the scale");
                }
            }
            Event::Drain(is_draining) => {
                let drained = is_draining.then(|| ("a".to_owned(), VacateReason::Drain));
                let report =
                    ProblemRequest { vacating_agents: drained.into_iter().collect(), ..Default::default() };
                world.services.observe_agents(report, world.now);
                self.is_draining = is_draining;
            }
            Event::Cancel => world.services.cancel(&id("/s"), world.now),
            Event::MoveTag(digest) => world.digest = digest,
            Event::Crash(n) => {
                if let Some(task) = world.task_ids().get(n) {
                    world.send_status(task, TaskState::TaskFailed);
                }
            }
            Event::Failover => world.restart(),
            Event::Wait(secs) => (0..secs).for_each(|_| {
                self.world.run(1);
                self.check();
            }),
        }
        self.world.act();
        self.check();
    }

    fn check(&mut self) {
        let volumes = named_volumes::volume_ids(&self.world);
        assert!(self.volumes.is_empty() || volumes == self.volumes, "the data is lost or has forked");
        self.volumes = volumes;
        for name in ["s_db", "s_init"] {
            assert!(
                self.world.tasks.keys().filter(|it| it.starts_with(name)).count() <= 1,
                "{name} runs twice"
            );
        }
        self.check_migration();
        let writes = |command: &&str| command.contains(" db ");
        let mut launched = self.world.launched[self.n_launches_seen..].iter().map(command_of).filter(writes);
        self.has_changed_data |= launched.any(|it| !self.good_commands.iter().any(|good| good == it));
        self.n_launches_seen = self.world.launched.len();

        let Some(stack) = self.world.services.stacks.get(&id("/s")) else {
            (self.last_good, self.latest) = (None, 0);
            return;
        };
        for revision in stack.revisions().iter().filter(|it| it.number > self.latest) {
            let is_automatic = matches!(revision.cause, Cause::AutomaticRollback(_));
            let changes_database =
                revision.changes.get(&id("/s/db")).is_some_and(|action| *action != Action::Scale);
            assert!(
                !(is_automatic && changes_database && self.has_changed_data),
                "revision {} meets newer data",
                revision.number
            );
        }
        self.latest = stack.latest().number;
        assert!(stack.revisions().iter().rev().skip(1).all(|it| it.state != RevisionState::Deploying));
        if let Some(good) = stack.last_good().filter(|it| Some(it.number) != self.last_good) {
            self.good_commands = stack.specs_of(good).map(|(_, it)| command_in(it)).collect();
            (self.last_good, self.has_changed_data) = (Some(good.number), false);
        }
    }

    /// Checks that no deploy or rollback ends a migration.
    fn check_migration(&mut self) {
        let is_wanted =
            self.world.services.spec(&id("/s/init")).is_some_and(|spec| spec.written.instances > 0);
        for (task_id, task) in self.world.tasks.iter().filter(|(id, _)| id.starts_with("s_init")) {
            if !is_wanted || self.is_draining {
                self.stoppable.insert(task_id.clone());
            }
            assert!(!task.is_killed || self.stoppable.contains(task_id), "the migration was killed");
        }
    }

    /// Checks that the latest revision has ended, and that exactly its instances run if it is good.
    fn check_end(&self) {
        let Some(stack) = self.world.services.stacks.get(&id("/s")) else {
            return assert!(self.world.tasks.is_empty());
        };
        let revision = stack.latest();
        assert!(revision.state != RevisionState::Deploying, "{revision:?}");
        assert!(self.world.services.outcome(stack, revision.number).is_some(), "{revision:?}");
        if revision.state != RevisionState::Good {
            return;
        }
        let image = |it: &Spec| it.effective(&id("/s/any")).template.image.clone().map(|it| it.name);
        let wanted = stack
            .specs_of(revision)
            .flat_map(|(_, it)| std::iter::repeat_n((command_in(it), image(it)), it.written.instances));
        let image = |task: &TaskInfo| Some(task.container.clone()?.mesos?.image?.docker?.name);
        let running = self.world.tasks.values().map(|it| (command_of(&it.info).to_owned(), image(&it.info)));
        let serves = |(command, _): &(String, _)| command.starts_with("serve");
        assert_eq!(Vec::from_iter(running.filter(serves)), Vec::from_iter(wanted.filter(serves)));
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(mesos_testkit::n_seeds(6, 32)))]

    /// Every revision ends, no volume is lost or has two writers, no automatic rollback meets data that a newer spec may
    /// have changed, no migration is cut short, a rollback keeps the scale, and a correct file always repairs the stack.
    #[test]
    fn every_revision_ends_and_no_data_is_lost(events in proptest::collection::vec(event(), 0..25)) {
        let mut history = History {
            world: ServicesFixture::new(&["a"]),
            volumes: Vec::new(),
            last_good: None,
            good_commands: Vec::new(),
            has_changed_data: false,
            stoppable: BTreeSet::new(),
            is_draining: false,
            n_launches_seen: 0,
            latest: 0,
        };
        events.iter().chain(&[Event::Drain(false), Event::Wait(300)]).for_each(|event| history.apply(event));
        history.check_end();

        let correct = [Some(Entry { version: 9, is_broken: false, needs: 15 }); 5];
        [Event::MoveTag(Some(9)), Event::Deploy(correct, true), Event::Wait(150)].iter().for_each(|it| history.apply(it));
        history.check_end();
        prop_assert_eq!(&history.world.services.stacks[&id("/s")].latest().state, &RevisionState::Good);
    }
}

fn command_in(spec: &Spec) -> String {
    spec.written.template.process.command.as_ref().unwrap().to_string()
}
