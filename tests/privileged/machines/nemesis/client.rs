//! Requests and commands from the test's host, as a client sends them while faults happen.

use std::cell::OnceCell;
use std::process::Command;
use std::time::Duration;

use mesos_client::HttpClient;
use mesos_testkit::{CapturedOutput, Cluster, Person, SOON, binary, capture, eventually_ok};
use rand::seq::SliceRandom;
use serde_json::Value;

pub(super) const MASTERS: [&str; 3] = ["10.0.0.1:5050", "10.0.0.2:5050", "10.0.0.3:5050"];

/// The admin's credentials.
#[derive(Clone)]
pub(super) struct Session {
    admin: Person,
    http: HttpClient,
}

thread_local! {
    /// A thread belongs to one cluster, whose network it is in.
    static SESSION: OnceCell<Session> = const { OnceCell::new() };
}

impl Session {
    pub(super) fn of(cluster: &Cluster) -> Session {
        Session { admin: cluster.admin(), http: cluster.client(Some(&cluster.admin().token)) }
    }

    pub(super) fn current() -> Session {
        SESSION.with(|it| it.get().cloned()).expect("the thread is signed in")
    }

    /// Signs this thread in.
    pub(super) fn enter(self) {
        SESSION.with(|it| assert!(it.set(self).is_ok(), "the thread is already signed in"));
    }
}

/// `program`, with the environment in which `mesos` is signed in.
pub(super) fn signed_in(program: &std::path::Path) -> Command {
    let mut command = Session::current().admin.program(program);
    command.env("MESOS_MASTER", MASTERS.join(","));
    command
}

/// What a client knows about its request.
#[derive(Debug)]
pub(super) enum Outcome {
    Done(Value),
    /// Rejected with this status, without an effect.
    Rejected(u16),
    /// No leader received it.
    NotDelivered,
    /// It may have had an effect, or may still have one.
    Unknown,
}

fn send(master: &str, method: &str, path: &str, body: &Value) -> Outcome {
    let address = master.parse().expect("an address");
    let Ok(mut connection) = Session::current().http.connect(&address, Duration::from_secs(3)) else {
        return Outcome::NotDelivered;
    };
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let response = connection.request(method, path, &[("Content-Type", "application/json")], body.as_bytes());
    let Ok(response) = response.and_then(|response| response.into_text()) else { return Outcome::Unknown };
    match response.status {
        200..300 => Outcome::Done(serde_json::from_str(&response.body).unwrap_or_default()),
        307 => Outcome::NotDelivered,
        status @ 400..500 => Outcome::Rejected(status),
        _ => Outcome::Unknown,
    }
}

/// Tries the masters in random order without following redirects, so that a deposed leader gets requests too.
pub(super) fn request(method: &str, path: &str, body: &Value) -> Outcome {
    let mut masters = MASTERS;
    masters.shuffle(&mut rand::rng());
    for master in masters {
        match send(master, method, path, body) {
            Outcome::NotDelivered => {}
            Outcome::Unknown if method == "GET" => {}
            outcome => return outcome,
        }
    }
    Outcome::NotDelivered
}

pub(super) fn get(path: &str) -> anyhow::Result<Value> {
    match request("GET", path, &Value::Null) {
        Outcome::Done(body) => Ok(body),
        outcome => anyhow::bail!("GET {path}: {outcome:?}"),
    }
}

/// Repeats a request that creates or deletes something, until one attempt has had its effect.
#[track_caller]
pub(super) fn apply(method: &str, path: &str, body: &Value) {
    wait_for(path, || match (method, request(method, path, body)) {
        (_, Outcome::Done(_)) | ("POST", Outcome::Rejected(409)) | ("DELETE", Outcome::Rejected(404)) => {
            Ok(())
        }
        (_, outcome) => anyhow::bail!("{outcome:?}"),
    });
}

/// Runs `mesos ARGS` against the cluster.
pub(super) fn cli(args: &[&str]) -> CapturedOutput {
    capture(signed_in(&binary()).args(args))
}

/// Repeats `mesos ARGS` until it exits with 0. Returns its stdout.
#[track_caller]
pub(super) fn cli_succeeds(args: &[&str]) -> String {
    wait_for(&format!("`mesos {}` exits with 0", args.join(" ")), || {
        let output = cli(args);
        anyhow::ensure!(output.code == Some(0), "{}{}", output.stdout, output.stderr);
        Ok(output.stdout)
    })
}

/// Waits until `mesos status` exits with 0. If a fault has hit the tasks of the array, it reports them for a minute.
#[track_caller]
pub(super) fn wait_until_quiet() {
    eventually_ok(SOON + Duration::from_secs(60), "`mesos status` is quiet", || {
        let output = cli(&["status"]);
        if output.code != Some(0) {
            std::thread::sleep(Duration::from_millis(300));
            anyhow::bail!("{}{}", output.stdout, output.stderr);
        }
        Ok(())
    });
}

/// Polls slowly enough to leave the CPUs to the cluster.
#[track_caller]
pub(super) fn wait_for<T>(what: &str, mut poll: impl FnMut() -> anyhow::Result<T>) -> T {
    eventually_ok(SOON, what, || poll().inspect_err(|_| std::thread::sleep(Duration::from_millis(300))))
}

/// The elements of a JSON array.
#[track_caller]
pub(super) fn items(array: &Value) -> std::slice::Iter<'_, Value> {
    array.as_array().expect("an array").iter()
}
