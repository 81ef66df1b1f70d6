//! A framework that sits on an offer.

use mesos_testkit::framework::mute_framework;
use mesos_testkit::{Cluster, SOON, eventually, get_json, wait_for_no_problems, wait_for_problem};

#[test]
fn status_and_why_name_a_framework_that_does_not_answer() {
    let cluster = Cluster::open();
    let mute = mute_framework(cluster.port, "mute");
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

    drop(mute);
    assert!(waiting.wait(SOON).success());
    wait_for_no_problems(&cluster.address());
}
