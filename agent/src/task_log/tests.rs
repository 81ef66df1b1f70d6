use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicU8, Ordering};

use mesos_api::internal::StatusUpdate;
use mesos_api::v1::{ContainerId, ExecutorInfo, FrameworkInfo, Task, TaskState, TaskStatus};
use mesos_checkpoint::{FileSystem, Write};
use proptest::prelude::*;

use super::record::*;
use super::*;

const HEALTHY: u8 = 0;
/// Appends succeed, as they do into the reserve.
const FULL: u8 = 1;
const READ_ONLY: u8 = 2;
/// The reserve is used up too.
const EXHAUSTED: u8 = 3;

struct FaultyDisk {
    real: FileSystem,
    fault: AtomicU8,
}

impl Disk for FaultyDisk {
    fn write(&self, write: &Write) -> Result<(), CheckpointError> {
        match (self.fault.load(Ordering::Relaxed), write) {
            (HEALTHY, _) | (FULL, Write::Append { .. }) | (FULL | EXHAUSTED, Write::Remove { .. }) => {
                self.real.write(write)
            }
            _ => Err(CheckpointError::Write {
                path: write.path().into(),
                source: io::ErrorKind::StorageFull.into(),
            }),
        }
    }

    fn read(&self, path: &Path) -> Result<Option<Vec<u8>>, CheckpointError> {
        self.real.read(path)
    }

    fn list(&self, directory: &Path) -> Result<Vec<String>, CheckpointError> {
        self.real.list(directory)
    }

    fn link_target(&self, link: &Path) -> Result<Option<PathBuf>, CheckpointError> {
        self.real.link_target(link)
    }

    fn probe(&self, directory: &Path) -> Result<(), CheckpointError> {
        self.real.probe(directory)
    }

    fn remove(&self, directory: &Path) -> io::Result<()> {
        self.real.remove(directory)
    }

    fn usage(&self) -> Option<f64> {
        None
    }
}

struct Fixture {
    directory: tempfile::TempDir,
    disk: Arc<FaultyDisk>,
}

impl Fixture {
    fn start() -> (Fixture, TaskLog) {
        let directory = tempfile::tempdir().unwrap();
        let disk = Arc::new(FaultyDisk { real: FileSystem { directory: "/".into() }, fault: HEALTHY.into() });
        let fixture = Fixture { directory, disk };
        let (log, _) = fixture.open();
        log.admit(Vec::new()).unwrap();
        (fixture, log)
    }

    fn open(&self) -> (TaskLog, Option<Damage>) {
        TaskLog::open(self.disk.clone(), self.directory.path().join("log"), Some(&"S".into())).unwrap()
    }

    fn on_disk(&self) -> State {
        let (log, damage) = self.open();
        assert_eq!(damage, None);
        log.state()
    }
}

fn container(n: u32) -> ContainerId {
    n.to_string().into()
}

fn launch(n: u32, name_bytes: usize) -> Vec<Record> {
    let framework =
        FrameworkCheckpoint { info: FrameworkInfo { id: Some("F".into()), ..Default::default() }, pid: None };
    let info = ExecutorInfo { framework_id: Some("F".into()), ..Default::default() };
    let executor =
        ExecutorCheckpoint { agent_id: "S".into(), container_id: container(n), info, ..Default::default() };
    let state = TaskState::TaskStaging.into();
    let task = Task { task_id: "t".into(), name: "x".repeat(name_bytes), state, ..Default::default() };
    let task = NewTask { container_id: container(n), task };
    vec![Record::Framework(framework.into()), Record::Executor(executor.into()), Record::Task(task.into())]
}

fn update(n: u32, state: TaskState) -> Record {
    let status = TaskStatus { task_id: "t".into(), state: state.into(), ..Default::default() };
    let update = StatusUpdate { status, uuid: Some(vec![state as u8]), ..Default::default() };
    Record::Update(Update { container_id: container(n), update }.into())
}

fn acknowledge(n: u32, state: TaskState) -> Record {
    Record::Acknowledged(Acknowledged {
        container_id: container(n),
        task_id: "t".into(),
        uuid: vec![state as u8],
    })
}

fn completed(n: u32) -> Record {
    Record::Completed(Completed { container_id: container(n), time: 1.0 })
}

#[test]
fn a_full_disk_refuses_launches_but_takes_updates() {
    let (it, log) = Fixture::start();
    log.admit(launch(0, 0)).unwrap();
    it.disk.fault.store(FULL, Ordering::Relaxed);
    let n_admitted = (1..1000).take_while(|n| log.admit(launch(*n, 0)).is_ok()).count();
    assert!(n_admitted < 100, "{n_admitted}");
    log.commit(vec![update(0, TaskState::TaskFailed)]).unwrap();
    let state = it.on_disk();
    assert_eq!(state.executors.len(), 1 + n_admitted);
    assert_eq!(state.executors[&container(0)].tasks["t"].task.state(), TaskState::TaskFailed);
}

#[test]
fn a_task_with_a_reused_id_does_not_get_the_updates_of_the_earlier_one() {
    let (it, log) = Fixture::start();
    log.admit(launch(0, 0)).unwrap();
    log.commit(vec![update(0, TaskState::TaskFinished), acknowledge(0, TaskState::TaskFinished)]).unwrap();
    log.admit(launch(0, 0).split_off(2)).unwrap();
    let executor = &it.on_disk().executors[&container(0)];
    assert_eq!(executor.completed[0].state(), TaskState::TaskFinished);
    assert_eq!(
        (executor.tasks["t"].task.state(), executor.tasks["t"].pending.len()),
        (TaskState::TaskStaging, 0)
    );
}

#[test]
fn the_log_stays_small_and_keeps_the_latest_executors() {
    let (it, log) = Fixture::start();
    for n in 0..400 {
        log.admit(launch(n, 50_000)).unwrap();
        log.commit(vec![completed(n)]).unwrap();
        assert!(log.lock().log.length() < 9 << 20);
    }
    assert_eq!(it.on_disk().completed().last().unwrap().container_id, container(399));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(100))]

    #[test]
    fn the_file_adds_up_to_the_state(steps in prop::collection::vec((0..11u8, 0..4u32), 0..60)) {
        let (it, log) = Fixture::start();
        for (step, n) in steps {
            let before = log.state().executors;
            let nested = ContainerCheckpoint { id: container(n).child("inner"), ..Default::default() };
            let mut records = Vec::new();
            match step {
                0 | 1 => prop_assert!(log.admit(launch(n, 10)).is_ok() || log.state().executors == before),
                2 => records.push(update(n, TaskState::TaskRunning)),
                3 => records.extend([acknowledge(n, TaskState::TaskRunning), update(n, TaskState::TaskFinished)]),
                4 => records.push(acknowledge(n, TaskState::TaskFinished)),
                5 => records.push(completed(n)),
                6 => drop(log.admit(vec![Record::Container(nested.into())])),
                7 => records.push(if n == 0 { Record::Reconciled(()) } else { Record::Lost("rebooted".into()) }),
                8 => drop(log.lock().replace()),
                _ => it.disk.fault.store([HEALTHY, FULL, READ_ONLY, EXHAUSTED][n as usize], Ordering::Relaxed),
            }
            if log.commit(records).is_err_and(|it| !it.is_stale) {
                prop_assert_eq!(it.open().1, Some(Damage::Missing));
            }
            if !log.lock().is_behind {
                prop_assert_eq!(it.on_disk().compact(), log.state().compact());
            }
        }
        it.disk.fault.store(HEALTHY, Ordering::Relaxed);
        log.admit(Vec::new()).unwrap();
        prop_assert_eq!(it.on_disk().compact(), log.state().compact());
    }
}
