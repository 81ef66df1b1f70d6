//! The queue in a plain master, and the identity of its clients.

use mesos_testkit::{
    Cluster, SOON, binary, capture, eventually, eventually_some, get_json, post, shared_dir,
};
use serde_json::{Value, json};

use super::Site;

#[test]
fn a_plain_master_registers_the_queue_on_first_use_and_ignores_a_claimed_user() {
    let cluster = Cluster::open();
    assert_eq!(get_json(cluster.port, "/frameworks")["frameworks"], json!([]));

    let program = json!({"command": {"argv": ["true"]}, "directory": "/"});
    let body = json!({"key": "k", "client_user": "mallory", "spec": {"name": "a", "is_held": true}, "program": program});
    let submit = || {
        let (status, text) = eventually_some(SOON, "the queue has started", || {
            let answer = post(cluster.port, "/jobs/queue/submit", &[], body.to_string().as_bytes()).unwrap();
            (answer.0 != 503).then_some(answer)
        });
        assert_eq!(status, 200, "{text}");
        serde_json::from_str::<Value>(&text).unwrap()
    };
    let submitted = submit();
    assert_eq!(submitted["owner"]["user"], mesos_driver::user());
    assert_eq!(submit()["id"], submitted["id"]);
    eventually(SOON, "the queue has registered", || {
        get_json(cluster.port, "/frameworks")["frameworks"][0]["name"] == "batch"
    });
    assert_eq!(get_json(cluster.port, "/metrics/snapshot")["batch/tasks_running"], 0.0);
}

#[test]
fn a_job_submits_with_its_token_until_it_ends() {
    let site = Site::start();
    site.run(
        "sbatch -W --export=NONE --wrap 'cat $MESOS_JOB_TOKEN_FILE > token; ./sbatch -J child --wrap true'",
    );
    assert_eq!(site.run("cat slurm-1.out"), "Submitted batch job 2\n");
    let (cluster, token) = (&site.cluster, site.run("cat token"));
    assert_eq!(cluster.request(cluster.port, "POST", "/jobs/nested/query", Some(token.trim()), "{}").0, 403);
}

#[test]
fn a_job_reaches_the_queue_of_a_tls_cluster_without_the_login_of_its_owner() {
    let (cluster, dir) = (Cluster::start(), shared_dir());
    let script = format!(
        "{0} slurm squeue -h -o %j && ({0} submit --detach --hold -- true && {0} ps && {0} show outer) > inner 2>&1",
        binary().display()
    );
    let args = ["slurm", "sbatch", "-W", "-J", "outer", "--export=NONE", "--wrap", &script];
    let output = capture(cluster.command().args(args).current_dir(&dir));
    assert_eq!(output.code, Some(0), "{output:?}");
    assert_eq!(std::fs::read_to_string(dir.path().join("slurm-1.out")).unwrap(), "outer\n");
}
