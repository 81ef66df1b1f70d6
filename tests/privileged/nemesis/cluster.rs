//! Three machines with a master and an agent, and one with only an agent, on a switch. The test is a fifth host.

use std::path::Path;
use std::time::Duration;

use mesos_client::HttpClient;
use mesos_testkit::{CapturedOutput, SOON, capture, eventually_ok, mesos};
use nix::sched::{CloneFlags, unshare};
use rand::seq::SliceRandom;
use serde_json::Value;

use crate::machine::{HOSTS, Machine, Role, shell};

pub(crate) const MASTERS: [&str; 3] = ["m1:5050", "m2:5050", "m3:5050"];
/// The index of the machine without a master.
pub(crate) const WORKER: usize = 3;

pub(crate) struct Cluster {
    pub(crate) machines: Vec<Machine>,
}

impl Cluster {
    /// Moves this thread into new network and mount namespaces, boots the machines, and waits for their agents.
    pub(crate) fn start(dir: &Path) -> Cluster {
        unshare(CloneFlags::CLONE_NEWNET | CloneFlags::CLONE_NEWNS).expect("namespaces, which need root");
        std::fs::write(dir.join("hosts"), format!("127.0.0.1 localhost\n{HOSTS}")).expect("written");
        // Like a laptop, the test's host accepts no connections.
        shell(&format!(
            "ls /usr/lib/*/faketime/libfaketimeMT.so.1
             mount --make-rprivate /
             mount --bind {}/hosts /etc/hosts
             ip link set lo up
             ip link add name switch address 02:00:00:00:00:fe up type bridge
             ip address add 192.0.2.254/24 dev switch
             nft 'table ip laptop {{ chain input {{ type filter hook input priority 0; iif switch tcp flags == syn drop; }}; }}'",
            dir.display()
        ));
        let mut machines: Vec<_> =
            (1..=3).map(|n| Machine::new(dir, &format!("m{n}"), n, &[Role::Master, Role::Agent])).collect();
        machines.push(Machine::new(dir, "worker", 4, &[Role::Agent]));
        machines.iter_mut().for_each(Machine::power_on);
        let cluster = Cluster { machines };
        cluster.wait_for_agents();
        cluster
    }

    /// Waits until each machine is listed exactly once, as active and under its current name.
    pub(crate) fn wait_for_agents(&self) {
        let expected: Vec<_> =
            self.machines.iter().map(|it| (Some(&*it.hardware.hostname), Some("active"))).collect();
        wait_for("each machine has one active agent", || {
            let agents = get("/views/agents")?;
            let mut seen: Vec<_> =
                items(&agents["rows"]).map(|it| (it["host"].as_str(), it["state"].as_str())).collect();
            seen.sort();
            anyhow::ensure!(seen == expected, "{seen:?}");
            Ok(())
        });
    }

    /// Returns the index of the machine whose master leads.
    pub(crate) fn leader(&self) -> usize {
        let leads = |master: &&str| {
            matches!(send(master, "GET", "/store?prefix=none", &Value::Null), Outcome::Done(_))
        };
        wait_for("a master leads", || {
            MASTERS.iter().position(leads).ok_or_else(|| anyhow::anyhow!("none does"))
        })
    }

    pub(crate) fn check_daemons(&mut self) {
        self.machines.iter_mut().for_each(Machine::check_daemons);
    }
}

/// What a client knows about its request.
#[derive(Debug)]
pub(crate) enum Outcome {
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
    let Ok(mut connection) = HttpClient::new().connect(&address, Duration::from_secs(3)) else {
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
pub(crate) fn request(method: &str, path: &str, body: &Value) -> Outcome {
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

pub(crate) fn get(path: &str) -> anyhow::Result<Value> {
    match request("GET", path, &Value::Null) {
        Outcome::Done(body) => Ok(body),
        outcome => anyhow::bail!("GET {path}: {outcome:?}"),
    }
}

/// Repeats a request that creates or deletes something, until one attempt has had its effect.
#[track_caller]
pub(crate) fn apply(method: &str, path: &str, body: &Value) {
    wait_for(path, || match (method, request(method, path, body)) {
        (_, Outcome::Done(_)) | ("POST", Outcome::Rejected(409)) | ("DELETE", Outcome::Rejected(404)) => {
            Ok(())
        }
        (_, outcome) => anyhow::bail!("{outcome:?}"),
    });
}

/// Runs `mesos ARGS` against the cluster.
pub(crate) fn cli(args: &[&str]) -> CapturedOutput {
    capture(mesos().args(args).env("MESOS_MASTER", MASTERS.join(",")))
}

/// Repeats `mesos ARGS` until it exits with 0. Returns its stdout.
#[track_caller]
pub(crate) fn cli_succeeds(args: &[&str]) -> String {
    wait_for(&format!("`mesos {}` exits with 0", args.join(" ")), || {
        let output = cli(args);
        anyhow::ensure!(output.code == Some(0), "{}{}", output.stdout, output.stderr);
        Ok(output.stdout)
    })
}

/// Waits until `mesos status` exits with 0. If a fault has hit the tasks of the array, it reports them for a minute.
#[track_caller]
pub(crate) fn wait_until_quiet() {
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
pub(crate) fn wait_for<T>(what: &str, mut poll: impl FnMut() -> anyhow::Result<T>) -> T {
    eventually_ok(SOON, what, || poll().inspect_err(|_| std::thread::sleep(Duration::from_millis(300))))
}

/// The elements of a JSON array.
#[track_caller]
pub(crate) fn items(array: &Value) -> std::slice::Iter<'_, Value> {
    array.as_array().expect("an array").iter()
}
