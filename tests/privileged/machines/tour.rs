//! What a member does first on a cluster of three machines: one stack, and one sweep.

use std::collections::BTreeSet;
use std::fs;

use mesos_testkit::output_of;

use crate::teams::Site;

#[test]
#[ignore = "needs root: cargo xtask machines"]
fn a_stack_answers_on_every_machine() {
    let site = Site::start();
    let member = site.cluster.member();
    site.deploy(&member, "shop", "services: {web: {ON_M1, ports: ['8000:80']}, client: {ON_M2}}");

    let by_name = ["exec", "shop/client", "--", "/bin/busybox", "wget", "-qO-", "http://web/name"];
    assert_eq!(member.ok(&by_name), "two");
    for machine in &site.cluster.machines {
        assert_eq!(
            site.cluster.machines[2].sh(&format!("busybox wget -qO- http://{}:8000/name", machine.ip)),
            "two"
        );
    }
}

#[test]
#[ignore = "needs root: cargo xtask machines"]
fn a_sweep_reads_its_directory_on_every_machine_and_its_results_come_back() {
    let site = Site::start();
    let project = tempfile::tempdir().expect("a directory");
    fs::write(project.path().join("factor"), "7").expect("written");
    // A task fills a machine, so the sweep starts on all three.
    let script = "echo $(({} * $(cat factor))) > product; sleep 2; echo $SLURMD_NODENAME";
    let mut submit = site.cluster.command();
    submit.current_dir(project.path()).args([
        "submit",
        "--name=sweep",
        "--array=1-6",
        "--cpus=4",
        "--",
        script,
    ]);
    output_of(&mut submit);

    let read =
        |path: String| fs::read_to_string(project.path().join("sweep.results").join(path)).expect("a result");
    let mut nodes = BTreeSet::new();
    for task in 1..=6 {
        assert_eq!(read(format!("{task}/product")), format!("{}\n", task * 7));
        nodes.insert(read(format!("{task}.out")));
    }
    assert!(nodes.len() > 1, "{nodes:?}");
}
