//! Job lifecycle tests, without a cluster.

mod clock;
mod problems;
mod restore;

use mesos_api::Timestamp;
use mesos_api::resources::Resources;
use mesos_api::v1::{Offer, TaskState, TaskStatus};
use mesos_services::definition::{App, Network};
use serde_json::Map;

use super::*;
use crate::queue::{Effect, Queue};

fn offer() -> Offer {
    Offer {
        id: "o".into(),
        framework_id: "f".into(),
        agent_id: "agent".into(),
        hostname: "h".to_owned(),
        resources: Resources::parse("cpus:4;mem:4096", "*").unwrap().to_messages(),
        ..Offer::default()
    }
}

fn job(id: &str, parents: &[&str]) -> Job {
    Job {
        id: id.to_owned(),
        description: None,
        app: App {
            cmd: Some("x".to_owned()),
            networks: vec![Network::host()],
            port_definitions: Some(vec![]),
            ..App::default()
        },
        schedules: Vec::new(),
        parents: parents.iter().map(|it| (*it).to_owned()).collect(),
        may_overlap: false,
        retry: Retry { times: Some(0), within_secs: None },
        max_launch_delay: 60,
        max_completion_secs: None,
        is_disabled: false,
        notes: Map::new(),
    }
}

fn by_cron(id: &str, cron: &str, may_overlap: bool) -> Job {
    let when = Recurrence::cron(cron, "UTC", super::DayMatch::Both).unwrap();
    let schedule = Schedule {
        id: "s".to_owned(),
        when,
        deadline_secs: 900,
        may_overlap,
        is_enabled: true,
        due: None,
        past: Default::default(),
    };
    Job { schedules: vec![schedule], ..job(id, &[]) }
}

/// A cluster with unlimited resources.
struct JobsFixture {
    jobs: Jobs,
    queue: Queue,
    now: Timestamp,
}

impl JobsFixture {
    fn new(jobs: impl IntoIterator<Item = Job>) -> JobsFixture {
        let mut world = JobsFixture {
            jobs: Jobs::default(),
            queue: Queue::default(),
            now: Timestamp::parse("2026-12-21T12:00:30Z").unwrap(),
        };
        jobs.into_iter().for_each(|job| world.jobs.put(job, world.now).unwrap());
        world
    }

    fn wait(&mut self, secs: u64) {
        self.now = self.now.after_secs(secs);
        self.jobs.tick(self.now);
        self.queue.tick(self.now);
        self.settle();
    }

    /// Does what the scheduler does after each event.
    fn settle(&mut self) {
        self.jobs.sync(&mut self.queue, "nobody", self.now);
        self.queue.schedule(self.now);
    }

    fn wants_offers(&mut self) -> bool {
        self.settle();
        !self.queue.planner.wanted_roles().is_empty()
    }

    /// Returns the IDs of the tasks killed since the last call.
    fn kills(&mut self) -> Vec<String> {
        self.settle();
        let killed = |effect| if let Effect::Kill { task_id, .. } = effect { Some(task_id) } else { None };
        self.queue.take_effects().into_iter().filter_map(killed).collect()
    }

    /// Makes an offer and returns the IDs of the launched tasks.
    fn launch(&mut self) -> Vec<String> {
        self.launch_on(offer())
    }

    fn launch_on(&mut self, offer: Offer) -> Vec<String> {
        self.queue.planner.add_offers(vec![offer]);
        self.settle();
        self.queue.planner.clear_offers();
        let launch = |effect| {
            let Effect::Launch { placement, .. } = effect else { return None };
            let task = self.jobs.launch(&placement.nodes[0].task_id, &placement.grants[0].offer, self.now)?;
            Some(task.task_id.to_string())
        };
        self.queue.take_effects().into_iter().filter_map(launch).collect()
    }

    fn send_status(&mut self, task: &str, state: TaskState) {
        let status = TaskStatus {
            task_id: task.into(),
            state: state as i32,
            agent_id: Some("agent".into()),
            ..Default::default()
        };
        self.queue.status(&status, self.now);
        self.jobs.status(&status, self.now);
        self.settle();
    }

    /// Runs every queued run to the state `end`, and returns their jobs.
    fn run_all(&mut self, end: TaskState) -> Vec<String> {
        let tasks = self.launch();
        for task in &tasks {
            self.send_status(task, TaskState::TaskRunning);
            self.send_status(task, end);
        }
        tasks.iter().map(|task| task.split('_').next().unwrap_or_default().to_owned()).collect()
    }

    /// Simulates a scheduler crash and restart.
    fn restart(&mut self, stored: &mut BTreeMap<String, String>) {
        self.settle();
        for (key, value) in [self.jobs.take_dirty(), self.queue.take_dirty()].concat() {
            match value {
                Some(value) => _ = stored.insert(key, value),
                None => _ = stored.remove(&key),
            }
        }
        self.load(stored.clone());
    }

    fn load(&mut self, mut stored: BTreeMap<String, String>) {
        self.queue = Queue::load(&mut stored).unwrap();
        self.queue.start(self.now);
        self.jobs = Jobs::load(stored).unwrap();
    }
}

#[test]
fn a_job_runs_on_schedule_and_missed_runs_are_coalesced() {
    let mut world = JobsFixture::new([by_cron("tick", "*/5 * * * *", true)]);
    world.wait(60);
    assert!(!world.wants_offers());
    world.wait(4 * 60);
    assert_eq!(world.run_all(TaskState::TaskFinished), ["tick"]);
    // Down from 12:05 to 12:29: the runs due from 12:15 to 12:25 are within the deadline.
    let mut stored = BTreeMap::new();
    world.restart(&mut stored);
    world.wait(24 * 60);
    assert_eq!(world.run_all(TaskState::TaskFinished), ["tick"]);
    world.restart(&mut stored);
    assert_eq!(world.jobs.get("tick").unwrap().history.successes.count, 2);
    assert_eq!(
        world.jobs.get("tick").unwrap().job.schedules[0].due,
        Timestamp::parse("2026-12-21T12:30:00Z")
    );
    let mut daily = JobsFixture::new([by_cron("day", "0 13 * * *", true)]);
    daily.now = daily.now.after_secs(90 * 60);
    daily.jobs.tick(daily.now);
    assert_eq!(daily.launch(), Vec::<String>::new(), "half an hour is too late");
}

#[test]
fn a_forbidden_overlap_skips_the_run() {
    for (may_overlap, n) in [(true, 2), (false, 1)] {
        let mut world = JobsFixture::new([by_cron("tick", "* * * * *", may_overlap)]);
        world.wait(30);
        let first = world.launch();
        world.send_status(&first[0], TaskState::TaskRunning);
        world.wait(60);
        assert_eq!(world.jobs.runs_of("tick").count(), n);
    }
}

#[test]
fn a_failed_run_is_retried_with_backoff_up_to_the_limit() {
    let mut world =
        JobsFixture::new([Job { retry: Retry { times: Some(2), within_secs: None }, ..job("a", &[]) }]);
    world.jobs.start("a", Overrides::default(), world.now).unwrap();
    for wait in [0, 1, 2] {
        assert!(wait == 0 || !world.wants_offers(), "it waits after a failure");
        world.wait(wait);
        assert_eq!(world.run_all(TaskState::TaskFailed), ["a"]);
    }
    let history = &world.jobs.get("a").unwrap().history;
    assert_eq!((history.failures.count, history.failures.runs[0].tasks.len()), (1, 3));
    assert_eq!(world.jobs.runs_of("a").count(), 0);
    // A lost launch does not count as a failure.
    world.jobs.start("a", Overrides::default(), world.now).unwrap();
    let task = world.launch();
    world.send_status(&task[0], TaskState::TaskDropped);
    world.wait(1);
    assert_eq!(world.run_all(TaskState::TaskFinished), ["a"]);
    assert_eq!(world.jobs.get("a").unwrap().history.failures.count, 1);
}

#[test]
fn a_job_runs_when_all_its_parents_have_succeeded_since_its_last_run() {
    let mut world = JobsFixture::new([job("a", &[]), job("b", &[]), job("c", &["a", "b"])]);
    let start = |world: &mut JobsFixture, id: &str, end| {
        world.jobs.start(id, Overrides::default(), world.now).unwrap();
        assert_eq!(world.run_all(end), [id]);
    };
    start(&mut world, "a", TaskState::TaskFinished);
    start(&mut world, "b", TaskState::TaskFailed);
    assert!(!world.wants_offers());
    world.restart(&mut BTreeMap::new());
    start(&mut world, "b", TaskState::TaskFinished);
    assert_eq!(world.run_all(TaskState::TaskFinished), ["c"]);
    start(&mut world, "a", TaskState::TaskFinished);
    assert!(!world.wants_offers(), "b has not run since");
    let circle = world.jobs.put(job("a", &["c"]), world.now).unwrap_err();
    assert_eq!(circle, JobError::Cycle(["a", "c", "a"].map(str::to_owned).to_vec()));
    assert!(matches!(world.jobs.put(job("d", &["x"]), world.now), Err(JobError::NoParent(_))));
    world.jobs.remove("b", false).unwrap();
    assert_eq!(world.jobs.get("c").unwrap().job.parents, ["a"]);
}

#[test]
fn parents_start_a_second_run_only_if_runs_may_overlap() {
    for (may_overlap, n) in [(true, 2), (false, 1)] {
        let mut world = JobsFixture::new([job("a", &[]), Job { may_overlap, ..job("b", &["a"]) }]);
        for _ in 0..2 {
            world.jobs.start("a", Overrides::default(), world.now).unwrap();
            let parent = world.launch().into_iter().find(|task| task.starts_with("a_")).unwrap();
            world.send_status(&parent, TaskState::TaskFinished);
            world.wait(1);
        }
        assert_eq!(world.jobs.runs_of("b").count(), n);
    }
}

#[test]
fn runs_are_stopped_and_time_out() {
    let mut world = JobsFixture::new([job("a", &[])]);
    let late = world.jobs.start("a", Overrides::default(), world.now).unwrap();
    world.wait(60);
    assert!(world.jobs.run(&late).is_none(), "no offer came in time");
    let run = world.jobs.start("a", Overrides::default(), world.now).unwrap();
    let task = world.launch();
    world.send_status(&task[0], TaskState::TaskRunning);
    assert_eq!(world.jobs.remove("a", false), Err(JobError::Runs));
    world.jobs.stop(&run, world.now);
    assert_eq!(world.kills()[0], task[0]);
    // The kill is repeated, also after a restart.
    world.restart(&mut BTreeMap::new());
    world.wait(1);
    assert_eq!(world.kills().len(), 1);
    world.send_status(&task[0], TaskState::TaskKilled);
    assert_eq!(world.jobs.get("a").unwrap().history.failures.count, 2);
    // A deleted job's task is killed until it terminates.
    world.jobs.start("a", Overrides::default(), world.now).unwrap();
    let task = world.launch();
    world.jobs.remove("a", true).unwrap();
    assert_eq!(world.kills().len(), 1);
    world.send_status(&task[0], TaskState::TaskRunning);
    world.wait(10);
    assert_eq!(world.kills()[0], task[0]);
}

#[test]
fn a_lost_kill_is_repeated_when_reconciliation_finds_the_task() {
    let mut world = JobsFixture::new([job("a", &[])]);
    world.jobs.start("a", Overrides::default(), world.now).unwrap();
    let found = TaskStatus {
        task_id: world.launch()[0].as_str().into(),
        state: TaskState::TaskRunning as i32,
        reason: Some(mesos_api::v1::task_status::Reason::Reconciliation as i32),
        ..TaskStatus::default()
    };
    world.queue.status(&found, world.now);
    let run = world.jobs.runs_of("a").next().unwrap().id.clone();
    world.jobs.stop(&run, world.now);
    assert_eq!(world.kills().len(), 1);
    world.queue.status(&found, world.now);
    assert_eq!(world.kills().len(), 1);
}

fn start(world: &mut JobsFixture, job: &str) -> Result<String, JobError> {
    world.jobs.start(job, Overrides::default(), world.now)
}

#[test]
fn a_dropped_task_is_relaunched_with_backoff_until_the_launch_timeout() {
    let mut world = JobsFixture::new([job("a", &[])]);
    let run = start(&mut world, "a").unwrap();
    let (mut launches, mut stored) = (Vec::new(), BTreeMap::new());
    for second in 0..60 {
        if let Some(task) = world.launch().pop() {
            launches.push(second);
            world.send_status(&task, TaskState::TaskDropped);
        }
        assert!(!world.wants_offers());
        world.restart(&mut stored);
        world.wait(1);
    }
    assert_eq!(launches, [0, 1, 3, 7, 15, 30, 45]);
    assert!(world.jobs.run(&run).is_none());
}

#[test]
fn a_task_that_may_have_started_runs_again_only_as_a_retry() {
    use TaskState::{TaskGone, TaskLost, TaskUnknown, TaskUnreachable};
    for state in [TaskLost, TaskGone, TaskUnknown, TaskUnreachable] {
        for times in [0, 1] {
            let retry = Retry { times: Some(times), within_secs: None };
            let mut world = JobsFixture::new([Job { retry, ..job("a", &[]) }]);
            let run = start(&mut world, "a").unwrap();
            let task = world.launch().remove(0);
            world.send_status(&task, state);
            assert_eq!(world.jobs.run(&run).is_some(), times == 1, "{state:?}");
            world.wait(1);
            assert_eq!(world.launch().len(), times as usize, "{state:?}");
            world.send_status(&task, state);
            assert!(world.kills().is_empty(), "{state:?}");
            world.send_status(&task, TaskState::TaskRunning);
            assert_eq!(world.kills().len(), 1, "a task that returns is killed");
        }
    }
}

#[test]
fn a_backlog_that_fits_nowhere_stops_no_other_job() {
    let mut huge = job("huge", &[]);
    huge.app.cpus = 1000.0;
    let mut world = JobsFixture::new([huge, job("small", &[])]);
    while start(&mut world, "huge").is_ok() {}
    start(&mut world, "small").unwrap();
    assert_eq!(world.launch().len(), 1);
}

#[test]
fn jobs_are_served_round_robin_unless_one_has_high_priority() {
    let mut urgent = job("urgent", &[]);
    urgent.notes.insert("highPriority".to_owned(), true.into());
    let mut world = JobsFixture::new([job("bulk", &[]), job("other", &[]), urgent]);
    for job in ["bulk"; 10].into_iter().chain(["other", "urgent", "urgent"]) {
        start(&mut world, job).unwrap();
    }
    let launched = world.launch();
    let jobs: Vec<_> = launched.iter().filter_map(|task| task.split('_').next()).collect();
    assert_eq!(jobs, ["urgent", "urgent", "bulk", "other"]);
}

#[test]
fn children_run_after_a_soft_error() {
    let mut parent = job("parent", &[]);
    parent.notes.insert("softError".to_owned(), true.into());
    let mut world = JobsFixture::new([parent, job("child", &["parent", "parent"])]);
    start(&mut world, "parent").unwrap();
    let task = world.launch().remove(0);
    world.send_status(&task, TaskState::TaskFailed);
    assert_eq!(world.jobs.runs_of("child").count(), 1);
}

#[test]
fn runs_start_until_maintenance_begins() {
    let mut world = JobsFixture::new([job("a", &[])]);
    let begins = mesos_api::v1::TimeInfo { nanoseconds: (world.now.0 as i64 + 10_000) * 1_000_000 };
    let offer = Offer {
        unavailability: Some(mesos_api::v1::Unavailability { start: begins, duration: None }),
        ..offer()
    };
    for expected in [1, 0] {
        start(&mut world, "a").unwrap();
        assert_eq!(world.launch_on(offer.clone()).len(), expected);
        world.wait(10);
    }
}

#[test]
fn deeply_nested_fields_that_an_older_release_stored_are_dropped() {
    let mut old = job("a", &[]);
    let nested = (0..126).fold(serde_json::json!(1), |inner, _| serde_json::json!([inner]));
    old.notes.extend([("extra".to_owned(), nested), ("owner".to_owned(), "me".into())]);
    let entries = JobsFixture::new([old]).jobs.take_dirty();
    let jobs = Jobs::load(entries.into_iter().map(|(key, value)| (key, value.unwrap()))).unwrap();
    assert_eq!(Vec::from_iter(jobs.get("a").unwrap().job.notes.keys()), ["owner"]);
}

#[test]
fn a_job_runs_only_on_offers_to_its_role() {
    let mut of_team = job("eng.nightly", &[]);
    of_team.app.role = Some("eng".to_owned());
    let mut world = JobsFixture::new([of_team, job("other", &[])]);
    let run = start(&mut world, "eng.nightly").unwrap();
    world.restart(&mut BTreeMap::new());
    assert_eq!(world.launch().len(), 0);
    assert_eq!(
        (world.jobs.roles(), world.queue.planner.wanted_roles()),
        (["*", "eng"].into(), ["eng"].into())
    );

    start(&mut world, "other").unwrap();
    let mut to_team = offer();
    to_team.allocation_info.get_or_insert_default().role = Some("eng".to_owned());
    assert_eq!(world.launch_on(to_team), [format!("eng.nightly_{run}.1")]);
    world.jobs.remove("eng.nightly", true).unwrap();
    assert_eq!(world.jobs.roles(), ["*"].into());
}

#[test]
fn the_runs_of_an_older_release_are_adopted() {
    let mut world = JobsFixture::new([job("a", &[])]);
    start(&mut world, "a").unwrap();
    let running = world.launch().remove(0);
    start(&mut world, "a").unwrap();
    world.jobs.runs.values_mut().for_each(|run| run.is_queued = false);
    let stored = world.jobs.take_dirty().into_iter().map(|(key, value)| (key, value.unwrap()));
    world.load(stored.collect());
    assert_eq!(world.run_all(TaskState::TaskFinished), ["a"]);
    world.send_status(&running, TaskState::TaskRunning);
    assert!(world.kills().is_empty());
    world.send_status(&running, TaskState::TaskFinished);
    assert_eq!(world.jobs.get("a").unwrap().history.successes.count, 2);
    assert!(world.queue.is_empty());
}

#[test]
fn a_waiting_run_follows_its_definition_and_its_job_in_the_queue() {
    let mut huge = job("a", &[]);
    huge.app.cpus = 1000.0;
    let mut world = JobsFixture::new([huge]);
    let [cancelled, _] = [(); 2].map(|()| start(&mut world, "a").unwrap());
    assert!(world.launch().is_empty());
    world.queue.cancel_task(&format!("a_{cancelled}.1"), world.now);
    world.wait(1);
    assert!(world.jobs.run(&cancelled).is_none());
    world.jobs.put(job("a", &[]), world.now).unwrap();
    assert_eq!(world.launch().len(), 1);
}
