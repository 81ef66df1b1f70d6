//! The clients of the cluster, and what must hold for each of them after the last fault.
//!
//! | client | invariant |
//! | --- | --- |
//! | store | no acknowledged write is lost, no rejected write is applied, and no read is stale |
//! | apps | the last acknowledged definition is in effect, and exactly its processes run |
//! | databases | a database never runs twice at once, and always starts with the same volume |
//! | singleton | an app without a volume that asks to run at most once never runs twice at once |
//! | scheduled app | no run starts twice, every run ends, and a later run starts |
//! | batch jobs | every acknowledged job or gang completes under its own ID, and never runs twice at once |
//! | array | every step has exactly one result |

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::ensure;
use mesos_testkit::{Cluster, Daemon, Machine, SOON, binary};
use parking_lot::{RwLock, RwLockWriteGuard};
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};

use super::client::{Outcome, Session, apply, get, items, request, signed_in, wait_for, wait_until_quiet};
use super::machines::wait_for_agents;
use super::queue::BatchJobs;
use super::{SeededRng, log};
use crate::lines;

/// Every service runs `sleep MARKER`, with a marker of at least this value that identifies its definition.
pub(super) const FIRST_MARKER: u64 = 100_000;
/// Each database's name and marker, and whether it runs beside a master.
const DATABASES: [(&str, u64, bool); 2] = [("orders", 900_001, false), ("users", 900_002, true)];
const SINGLETON_MARKER: u64 = 900_003;
const ARRAY_STEPS: u64 = 100;

pub(super) trait Client: Send {
    /// Makes one change.
    fn step(&mut self, rng: &mut SeededRng);
    /// Waits for the invariant, and returns a summary.
    fn check(&self, cluster: &Cluster) -> String;
}

/// A client on its own thread, which ends when `stop` is dropped.
struct Running {
    stop: Sender<()>,
    thread: JoinHandle<Box<dyn Client>>,
}

pub(super) struct Workload {
    dir: PathBuf,
    clients: Vec<Running>,
    /// Each step of a client holds a read lock.
    pause: Arc<RwLock<()>>,
    array: Daemon,
    was_restored: AtomicBool,
}

impl Workload {
    /// Tasks record their starts in `dir`.
    pub(super) fn start(dir: &Path, seed: u64) -> Workload {
        start_databases(dir);
        start_singleton(dir);
        let array = start_array(dir);
        let pause = Arc::new(RwLock::new(()));
        let spawn = |mut client: Box<dyn Client>, mean_interval_ms: u64| {
            let ((stop, stopped), pause, session) = (channel(), pause.clone(), Session::current());
            let mut rng = SeededRng::seed_from_u64(seed ^ mean_interval_ms);
            let thread = std::thread::spawn(move || {
                session.enter();
                loop {
                    let interval = Duration::from_millis(rng.random_range(0..2 * mean_interval_ms));
                    if stopped.recv_timeout(interval) != Err(RecvTimeoutError::Timeout) {
                        return client;
                    }
                    let _running = pause.read();
                    client.step(&mut rng);
                }
            });
            Running { stop, thread }
        };
        let clients = vec![
            spawn(Box::new(Store::new("x")), 300),
            spawn(Box::new(Store::new("y")), 400),
            spawn(Box::new(Apps::new()), 4000),
            spawn(Box::new(Runs::new(dir)), 3000),
            spawn(Box::new(BatchJobs::new(dir)), 2000),
        ];
        Workload { dir: dir.to_owned(), clients, pause, array, was_restored: AtomicBool::new(false) }
    }

    /// No client sends a request until the guard is dropped.
    pub(super) fn pause_for_restore(&self) -> RwLockWriteGuard<'_, ()> {
        self.was_restored.store(true, Ordering::Relaxed);
        self.pause.write()
    }

    /// Stops the clients, checks all invariants, and checks that nothing remains when everything is deleted.
    pub(super) fn check(mut self, cluster: &Cluster) {
        let stop = |Running { stop, thread }| {
            drop(stop);
            thread.join().expect("the client saw no violation")
        };
        let clients: Vec<_> = self.clients.into_iter().map(stop).collect();
        wait_for_agents(cluster);
        let mut summary: Vec<_> = clients.iter().map(|client| client.check(cluster)).collect();
        summary.extend([check_databases(&self.dir), check_singleton(&self.dir)]);
        check_array(&self.dir, &mut self.array, self.was_restored.into_inner());

        apply("DELETE", "/services/v2/groups/?force=true", &Value::Null);
        wait_for("no process or reservation remains", || {
            let left = service_processes(cluster);
            ensure!(left.is_empty(), "{left:?}");
            for agent in items(&get("/slaves")?["slaves"]) {
                ensure!(
                    agent["reserved_resources"] == json!({}) && agent["used_resources"]["cpus"] == 0.0,
                    "{agent}"
                );
            }
            Ok(())
        });
        wait_until_quiet();
        log(format!("no violation: {}", summary.join(", ")));
    }
}

/// The markers of all running services, by PID.
pub(super) fn service_processes(cluster: &Cluster) -> BTreeMap<u32, u64> {
    let all = cluster.machines.iter().flat_map(Machine::processes);
    let sleeping = all.filter_map(|(pid, line)| Some((pid, line.strip_prefix("sleep ")?.parse().ok()?)));
    sleeping.filter(|(_, marker)| *marker >= FIRST_MARKER).collect()
}

/// Appends words to a shared list, by compare-and-set.
#[derive(Default)]
struct Store {
    name: &'static str,
    n_attempts: usize,
    /// The longest list that was read or acknowledged. Every later read must start with it.
    known: String,
    rejected: BTreeSet<String>,
}

impl Store {
    fn new(name: &'static str) -> Store {
        Store { name, ..Store::default() }
    }

    /// Returns the list and its version.
    fn read(&self) -> anyhow::Result<[String; 2]> {
        let entry = &get("/store?prefix=list")?["entries"]["list"];
        let [list, version] =
            ["value", "version"].map(|key| entry[key].as_str().unwrap_or_default().to_owned());
        assert!(list.starts_with(&self.known), "store: read {list:?} after {:?}", self.known);
        assert_eq!(
            list.split(' ').find(|word| self.rejected.contains(*word)),
            None,
            "store: a rejected write"
        );
        Ok([list, version])
    }
}

impl Client for Store {
    fn step(&mut self, _: &mut SeededRng) {
        let Ok([list, version]) = self.read() else { return };
        self.n_attempts += 1;
        let word = format!("{}{}", self.name, self.n_attempts);
        let longer = format!("{list}{word} ");
        self.known = list;
        match request("POST", "/store", &json!({ "set": { "list": longer }, "if": { "list": version } })) {
            Outcome::Done(_) => self.known = longer,
            Outcome::Rejected(_) | Outcome::NotDelivered => drop(self.rejected.insert(word)),
            Outcome::Unknown => {}
        }
    }

    fn check(&self, _: &Cluster) -> String {
        let [list, _] = wait_for("the store is readable", || self.read());
        let n_writes = list.matches(self.name).count();
        assert!(n_writes > 0, "store: no write succeeded");
        format!("{n_writes} writes")
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Definition {
    pub(super) marker: u64,
    pub(super) instances: usize,
}

impl Definition {
    pub(super) fn to_json(self) -> Value {
        json!({ "cmd": format!("exec sleep {}", self.marker), "instances": self.instances, "cpus": 0.1, "mem": 32 })
    }

    fn from_json(app: &Value) -> Option<Definition> {
        let marker = app["cmd"].as_str()?.rsplit(' ').next()?.parse().ok()?;
        Some(Definition { marker, instances: app["instances"].as_u64()? as usize })
    }
}

/// Creates, upgrades, scales and deletes three apps.
struct Apps {
    /// For each app, the last acknowledged definition and those with an unknown outcome. `None` is a deletion.
    possible: [Vec<Option<Definition>>; 3],
    n_changes: u64,
}

impl Apps {
    fn new() -> Apps {
        Apps { possible: std::array::from_fn(|_| vec![None]), n_changes: 0 }
    }
}

impl Client for Apps {
    fn step(&mut self, rng: &mut SeededRng) {
        self.n_changes += 1;
        let (n, instances) = (rng.random_range(0..self.possible.len()), rng.random_range(0..4));
        let wanted = match (rng.random_range(0..4), self.possible[n][0]) {
            (0, _) => None,
            (1, Some(current)) => Some(Definition { instances, ..current }),
            _ => Some(Definition { marker: FIRST_MARKER + self.n_changes, instances }),
        };
        let (method, body) = wanted.map_or(("DELETE", Value::Null), |it| ("PUT", it.to_json()));
        match request(method, &format!("/services/v2/apps/app{n}?force=true"), &body) {
            Outcome::Done(_) => self.possible[n] = vec![wanted],
            Outcome::Unknown => self.possible[n].push(wanted),
            Outcome::Rejected(_) | Outcome::NotDelivered => {}
        }
    }

    fn check(&self, cluster: &Cluster) -> String {
        wait_for("exactly the defined services run", || {
            let apps = get("/services/v2/apps")?;
            let mut wanted = DATABASES.map(|(_, marker, _)| marker).to_vec();
            wanted.push(SINGLETON_MARKER);
            for (n, possible) in self.possible.iter().enumerate() {
                let id = format!("/app{n}");
                let defined =
                    items(&apps["apps"]).find(|app| app["id"] == id).and_then(Definition::from_json);
                ensure!(possible.contains(&defined), "{id} is {defined:?}, not one of {possible:?}");
                wanted.extend(defined.iter().flat_map(|it| std::iter::repeat_n(it.marker, it.instances)));
            }
            let mut running: Vec<_> = service_processes(cluster).into_values().collect();
            running.sort_unstable();
            wanted.sort_unstable();
            ensure!(running == wanted, "{running:?} run instead of {wanted:?}");
            let tasks = get("/views/tasks?filter=framework:marathon+state:staging,starting,running,killing")?;
            ensure!(tasks["matching"] == wanted.len(), "the master lists {tasks}");
            let deployments = get("/services/v2/deployments")?;
            ensure!(deployments == json!([]), "{deployments}");
            Ok(format!("{} changes of apps", self.n_changes))
        })
    }
}

/// Starts runs of a scheduled app.
struct Runs {
    /// A line with the task ID of each start.
    starts: PathBuf,
}

impl Runs {
    const START: &str = "/services/v1/run/report";

    fn new(dir: &Path) -> Runs {
        let starts = dir.join("runs");
        let cmd = format!("echo $MESOS_TASK_ID >> {}; sleep 3", starts.display());
        let lifecycle = json!({ "restart": "no", "schedule": { "cron": "@yearly" } });
        let app = json!({ "id": "report", "cmd": cmd, "cpus": 0.1, "mem": 32, "extensions": { "lifecycle": lifecycle } });
        apply("POST", "/services/v2/apps", &app);
        Runs { starts }
    }
}

impl Client for Runs {
    fn step(&mut self, _: &mut SeededRng) {
        request("POST", Runs::START, &Value::Null);
    }

    fn check(&self, _: &Cluster) -> String {
        let before = lines(&self.starts).len();
        wait_for("another run starts", || {
            request("POST", Runs::START, &Value::Null);
            ensure!(lines(&self.starts).len() > before, "{}", get("/services/v1/services")?);
            Ok(())
        });
        wait_for("it ends", || {
            let view = get("/services/v1/services?filter=report")?;
            ensure!(view["rows"][0]["schedule"]["is_active"] == false, "{view}");
            Ok(())
        });
        let (starts, mut seen) = (lines(&self.starts), BTreeSet::new());
        assert_eq!(starts.iter().find(|run| !seen.insert(*run)), None, "a run started twice");
        format!("{} runs", starts.len())
    }
}

/// A database marks its volume at its first start. Every start records the mark, or that the volume is in use.
fn start_databases(dir: &Path) {
    for (name, marker, has_master) in DATABASES {
        let command = format!(
            "exec >> {} 9< data; flock -n 9 || echo in use; [ -e data/mark ] || echo $MESOS_TASK_ID > data/mark; \
             cat data/mark; exec sleep {marker}",
            dir.join(name).display()
        );
        let volume = json!({ "containerPath": "data", "mode": "RW", "persistent": { "size": 10 } });
        let app = json!({
            "id": name, "cmd": command, "cpus": 0.1, "mem": 32, "constraints": [["master", "LIKE", has_master.to_string()]],
            "container": { "type": "MESOS", "volumes": [volume] },
        });
        apply("POST", "/services/v2/apps", &app);
        mesos_testkit::eventually(SOON, "a database starts", || !lines(dir.join(name)).is_empty());
    }
}

fn check_databases(dir: &Path) -> String {
    let starts = DATABASES.map(|(name, ..)| lines(dir.join(name)));
    for marks in &starts {
        assert!(marks.iter().all(|mark| *mark == marks[0]), "a database found {marks:?}");
    }
    format!("{} starts of databases", starts.concat().len())
}

/// Every start records whether another instance holds the lock. Marathon's strategy of zeros implies the lease.
fn start_singleton(dir: &Path) {
    let file = dir.join("singleton").display().to_string();
    let app = json!({
        "id": "singleton", "cpus": 0.1, "mem": 32,
        "cmd": format!("exec >> {file}; flock -n 1 && echo alone || echo in use; exec sleep {SINGLETON_MARKER}"),
        "upgradeStrategy": { "minimumHealthCapacity": 0, "maximumOverCapacity": 0 },
        "unreachableStrategy": { "inactiveAfterSeconds": 0, "expungeAfterSeconds": 0 },
    });
    apply("POST", "/services/v2/apps", &app);
}

fn check_singleton(dir: &Path) -> String {
    let starts = lines(dir.join("singleton"));
    assert!(!starts.is_empty() && starts.iter().all(|it| it == "alone"), "the singleton found {starts:?}");
    format!("{} starts of the singleton", starts.len())
}

fn start_array(dir: &Path) -> Daemon {
    let log = File::create(dir.join("array.log")).expect("a log file");
    // A backup has no shipped files, so a restore fails the tasks that need a new worker.
    let shipped = dir.join("shipped");
    fs::create_dir_all(&shipped).expect("a directory");
    fs::write(shipped.join("script"), format!("[ -e {}/hurry ] || sleep 3", dir.display())).expect("written");
    let mut command = signed_in(&binary());
    command
        .args([
            "submit",
            "--name=array",
            "--ship=always",
            &format!("--array=1-{ARRAY_STEPS}"),
            "--at-once=2",
            "--resources=cpus:0.1;mem:64",
        ])
        .args(["--", "sh", "script"]);
    command.current_dir(shipped);
    Daemon::start(command.stdout(log.try_clone().expect("a descriptor")).stderr(log))
}

fn check_array(dir: &Path, array: &mut Daemon, was_restored: bool) {
    fs::write(dir.join("hurry"), "").expect("written");
    // A leader whose clock is a year ahead refuses the client's token. The same command reattaches.
    let mut code = array.wait(SOON).code();
    if code == Some(4) {
        code = start_array(dir).wait(SOON).code();
    }
    // A restore loses the input, and the results that the client has not fetched. It says so, and the same command runs those tasks again.
    let has_reported_loss = lines(dir.join("array.log")).iter().any(|it| it.contains("lost in a restore"));
    let runs_again = matches!(code, Some(1 | 9)) && was_restored && has_reported_loss;
    if runs_again {
        assert_eq!(start_array(dir).wait(SOON).code(), Some(0), "{:?}", lines(dir.join("array.log")).last());
    }
    let journal = lines(dir.join("shipped/array.results/results.jsonl"));
    let results = journal.iter().map(|line| serde_json::from_str::<Value>(line).expect("JSON"));
    // A task that has failed in the first job has a line for each job.
    let last_results = results.filter(|it| !runs_again || it["exit"] == 0);
    let mut steps = Vec::from_iter(last_results.filter_map(|it| it["step"].as_u64()));
    steps.sort_unstable();
    assert_eq!(steps, Vec::from_iter(1..=ARRAY_STEPS), "{:?}", lines(dir.join("array.log")).last());
}
