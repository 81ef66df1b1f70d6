//! Clients that use the cluster during the upgrade. Each panics at its first failure.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use mesos_client::HttpClient;
use mesos_testkit::{SOON, capture};

use crate::until;

pub(super) const WEB_PORT: u16 = 8000;
pub(super) const DB_PORT: u16 = 8001;
const TASKS_PER_SWEEP: usize = 8;

/// A thread that repeats a step until it is stopped or dropped.
pub(super) struct Load {
    n_done: Arc<AtomicUsize>,
    is_stopped: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Load {
    /// `step` gets the number of steps before it.
    fn start(step: impl Fn(usize) + Send + 'static) -> Load {
        let mut load = Load { n_done: Arc::default(), is_stopped: Arc::default(), thread: None };
        let n_done = load.n_done.clone();
        let is_stopped = load.is_stopped.clone();
        load.thread = Some(std::thread::spawn(move || {
            while !is_stopped.load(Ordering::SeqCst) {
                step(n_done.load(Ordering::SeqCst));
                n_done.fetch_add(1, Ordering::SeqCst);
            }
        }));
        load
    }

    /// Sends requests to both services, through each machine in turn. The database must have every earlier order.
    pub(super) fn requests(machines: Vec<Ipv4Addr>, n_earlier_orders: usize) -> Load {
        Load::start(move |n| {
            let machine = machines[n % machines.len()];
            order(machine, WEB_PORT).unwrap_or_else(|error| panic!("request {n} to {machine}: {error:#}"));
            let n_orders =
                order(machine, DB_PORT).unwrap_or_else(|error| panic!("order {n} at {machine}: {error:#}"));
            assert_eq!(n_orders, n_earlier_orders + n + 1);
            std::thread::sleep(Duration::from_millis(20));
        })
    }

    /// Runs one sweep after another, each from a new directory. Every task must return its file from its first attempt.
    pub(super) fn sweeps(mesos: impl Fn() -> Command + Send + 'static) -> Load {
        Load::start(move |n| {
            let dir = tempfile::tempdir().expect("a directory");
            fs::write(dir.path().join("input"), format!("sweep {n}")).expect("written");
            let mut submit = mesos();
            submit.args([
                "submit",
                "--name=sweep",
                "--cpus=0.5",
                "--at-once=4",
                &format!("--array=1-{TASKS_PER_SWEEP}"),
            ]);
            submit.args(["--", "sleep 0.5; echo $(cat input) task {} > output"]);
            let output = capture(submit.current_dir(&dir));
            assert!(output.code == Some(0) && !output.stderr.contains("requeued"), "sweep {n}: {output:?}");
            for task in 1..=TASKS_PER_SWEEP {
                let result = fs::read_to_string(dir.path().join(format!("sweep.results/{task}/output")));
                assert_eq!(result.expect("a result"), format!("sweep {n} task {task}\n"));
            }
        })
    }

    /// Waits until the step that is under way has ended.
    pub(super) fn await_progress(&self) {
        let before = self.n_done.load(Ordering::SeqCst);
        until("a client makes progress", || {
            assert!(!self.thread.as_ref().is_some_and(JoinHandle::is_finished), "a client has failed");
            self.n_done.load(Ordering::SeqCst) > before
        });
    }

    /// Returns the number of steps.
    pub(super) fn stop(mut self) -> usize {
        self.is_stopped.store(true, Ordering::SeqCst);
        self.thread.take().expect("it runs").join().expect("the client has not failed");
        self.n_done.load(Ordering::SeqCst)
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.is_stopped.store(true, Ordering::SeqCst);
    }
}

/// Sends a request to `server.pl`, and returns how many orders it has stored.
pub(super) fn order(machine: Ipv4Addr, port: u16) -> anyhow::Result<usize> {
    let mut connection = HttpClient::new().connect(&SocketAddr::from((machine, port)).into(), SOON)?;
    Ok(connection.request("GET", "/", &[], b"")?.into_text()?.body.parse()?)
}
