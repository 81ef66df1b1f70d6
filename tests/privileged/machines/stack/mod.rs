//! Deploys `shop/compose.yaml` on three machines. No request is lost while the stack and the cluster change.
//!
//! Needs apt and docker-registry. `STACK_IMAGES` names a directory that `./images` has filled, or is to fill.

use std::collections::BTreeSet;
use std::fs;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::Duration;

use anyhow::ensure;
use mesos_client::HttpClient;
use mesos_testkit::{Cluster, Daemon, Machine, TEAM, capture, mesos, output_of};
use parking_lot::Mutex;
use serde_json::Value;

use crate::{in_tests, until};

/// Places an order at master `n`'s machine. Returns the answer, with the `X-Site` header as `site`.
fn order(n: u8) -> anyhow::Result<Value> {
    let address = SocketAddr::from(([10, 0, 0, 1 + n], 80)).into();
    let mut connection = HttpClient::new().connect(&address, Duration::from_secs(30))?;
    let response = connection.request("GET", "/", &[], b"")?.into_text()?;
    ensure!(response.status == 200, "status {}", response.status);
    let mut answer: Value = serde_json::from_str(&response.body)?;
    answer["site"] = response.header("X-Site").into();
    Ok(answer)
}

/// Sends requests to all machines in turn during `event`, and 30 more afterwards. Returns the answers.
fn without_loss(what: &str, event: impl FnOnce()) -> Vec<Value> {
    let ((running, stopped), results) = (channel::<()>(), Arc::new(Mutex::new(Vec::new())));
    let sender = std::thread::spawn({
        let results = results.clone();
        move || {
            for n in (0..3).cycle() {
                let result = order(n);
                results.lock().push(result);
                if stopped.recv_timeout(Duration::from_millis(20)) != Err(RecvTimeoutError::Timeout) {
                    break;
                }
            }
        }
    });
    event();
    let enough = results.lock().len() + 30;
    until("more requests are answered", || results.lock().len() >= enough);
    drop(running);
    sender.join().expect("the sender ends");
    let results = std::mem::take(&mut *results.lock());
    let lost = Vec::from_iter(results.iter().filter_map(|result| result.as_ref().err()));
    println!("{what}: {} of {} requests lost", lost.len(), results.len());
    assert!(lost.is_empty(), "{what}: {:?}", &lost[..lost.len().min(10)]);
    results.into_iter().flatten().collect()
}

fn start_daemons(machine: &Machine) {
    machine.enter(|| output_of(mesos().args(["admin", "nodes", "start", "--dir"]).arg(&machine.dir)));
}

fn values<'a>(answers: &'a [Value], field: &str) -> Vec<&'a str> {
    BTreeSet::from_iter(answers.iter().filter_map(|answer| answer[field].as_str())).into_iter().collect()
}

fn last_values<'a>(answers: &'a [Value], field: &str) -> Vec<&'a str> {
    values(&answers[answers.len() - 20..], field)
}

#[test]
#[ignore = "needs root: cargo xtask machines stack::"]
fn a_stack_loses_no_request() {
    let scratch = mesos_testkit::shared_dir();
    let images = std::env::var_os("STACK_IMAGES").map_or(scratch.path().join("images"), PathBuf::from);
    if !images.exists() {
        output_of(Command::new(in_tests("privileged/machines/stack/images")).arg(&images));
    }
    let shop = scratch.path().join("shop");
    output_of(Command::new("cp").arg("-r").arg(in_tests("privileged/machines/stack/shop")).arg(&shop));
    let agent_flags = ["--docker_registry=http://127.0.0.1:5000", "--resources=cpus:4;mem:4096;disk:40000"];
    let mut cluster = Cluster::builder().network().masters(3).agent_flags(&agent_flags).start();
    let mut registry = Command::new("docker-registry");
    registry.arg("serve").arg(images.join("registry.yml")).stdout(Stdio::null()).stderr(Stdio::null());
    let _registries = Vec::from_iter(cluster.machines.iter().map(|machine| machine.spawn(&mut registry)));

    let (admin, member) = (cluster.admin(), cluster.member());
    let try_deploy = |version: &str| {
        let mut deploy = member.command();
        deploy.args(["deploy", "--yes"]).arg(shop.join("compose.yaml"));
        capture(deploy.envs([("VERSION", version), ("DB_PASSWORD", "s3cret")]))
    };
    let deploy = |version: &str| {
        let output = try_deploy(version);
        assert_eq!(output.code, Some(0), "{output:?}");
    };
    let machines_of = |service: &str| -> Vec<usize> {
        let listed = member.ok(&["tasks", &format!("service:/{TEAM}/shop/{service}"), "state:running"]);
        let words = listed.split_whitespace();
        let mut machines =
            Vec::from_iter(words.filter_map(|word| ["m1", "m2", "m3"].iter().position(|it| *it == word)));
        machines.sort_unstable();
        machines
    };

    deploy("1");
    assert_eq!([0, 1, 2].map(|n| order(n).expect("an answer")["order"].clone()), [1, 2, 3]);
    assert_eq!(machines_of("web"), [0, 1, 2]);

    assert_eq!(last_values(&without_loss("upgrade", || deploy("2")), "version"), ["2"]);

    let answers = without_loss("upgrade to a version that crashes", || {
        let output = try_deploy("broken");
        assert!(output.code != Some(0) && output.stderr.contains("this version is broken"), "{output:?}");
    });
    assert_eq!(values(&answers, "version"), ["2"]);

    let answers = without_loss("new nginx configuration", || {
        let site = shop.join("site.conf");
        fs::write(&site, fs::read_to_string(&site).expect("text").replace("first", "second"))
            .expect("written");
        deploy("2");
    });
    assert_eq!(last_values(&answers, "site"), ["second"]);

    let [with_database] = machines_of("db")[..] else { panic!("one database") };
    without_loss("crash of the database's agent", || {
        cluster.agents[with_database].kill();
        start_daemons(&cluster.machines[with_database]);
    });

    let drained = (with_database + 1) % 3;
    without_loss("drain", || {
        drop(admin.ok(&["agents", "drain", "--yes", &cluster.machines[drained].hostname]))
    });
    let web = machines_of("web");
    assert!(web.len() == 3 && !web.contains(&drained), "{web:?}");

    without_loss("crash of all masters", || cluster.masters.iter_mut().for_each(Daemon::kill));
    let answers = without_loss("recovery of the masters, and an upgrade", || {
        cluster.machines.iter().for_each(start_daemons);
        until("apps are served", || admin.run(&["ps"]).code == Some(0));
        deploy("3");
    });
    assert_eq!(answers.last().expect("an answer")["version"], "3");
}
