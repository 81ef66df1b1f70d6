//! A framework that sits on an offer.

use std::path::Path;
use std::process::Stdio;

use mesos_testkit::{
    Cluster, Daemon, SOON, eventually, get_json, program, wait_for_no_problems, wait_for_problem,
};

#[test]
fn status_and_why_name_a_framework_that_does_not_answer() {
    let cluster = Cluster::open();
    let subscribe = r#"{"type":"SUBSCRIBE","subscribe":{"framework_info":{"user":"root","name":"mute"}}}"#;
    let mut curl = program(Path::new("curl"));
    curl.args(["-sN", "--noproxy", "*", "-H", "Content-Type: application/json", "-d", subscribe]);
    let mute = Daemon::start(
        curl.arg(format!("http://{}/api/v1/scheduler", cluster.address())).stdout(Stdio::null()),
    );
    eventually(SOON, "the agent is offered", || get_json(cluster.port, "/views/offers")["total"] == 1);
    for (words, expected) in
        [(&["status"][..], "most free on one agent: cpus:4"), (&["why", "cpus:4"], "1 agent has room")]
    {
        let (_, text) = cluster.run(words).into_combined();
        assert!(text.contains(expected), "offered resources are free: {text}");
    }

    let mut waiting = cluster.execute("waiting", "true");
    wait_for_problem(&cluster.address(), "mute does not answer its offers");
    let frameworks = get_json(cluster.port, "/views/frameworks?filter=not:mute");
    let (_, why) = cluster.run(&["why", frameworks["rows"][0]["id"].as_str().unwrap()]).into_combined();
    assert!(why.contains("mute answers its offers"), "{why}");

    mute.signal("-KILL");
    assert!(waiting.wait(SOON).success());
    wait_for_no_problems(&cluster.address());
}
