//! A refusal names the command that helps.

use std::fs::{self, File};

use mesos_testkit::{Cluster, Daemon, SOON, eventually, free_port, mesos};

#[test]
fn refusals_lead_to_commands() {
    let cluster = Cluster::start();
    let path = |name: &str| cluster.dir.path().join(name).display().to_string();
    let mut keyless = mesos();
    keyless.args(["agent", "--ip=127.0.0.1", "--launcher=posix", "--work_dir", &path("keyless")]);
    keyless.args([format!("--master=127.0.0.1:{}", cluster.port), format!("--port={}", free_port())]);
    let _keyless = Daemon::start(keyless.stderr(File::create(path("keyless.log")).unwrap()));

    cluster.add_team("eng");
    let viewer = cluster.add_person("vera", "eng", "viewer");
    for args in [
        &["admin", "masters", "backup", &path("backup")][..],
        &["admin", "masters", "add", "127.0.0.1:1"],
        &["admin", "audit"],
        &["admin", "nodes"],
        &["admin", "teams", "add", "ops"],
        &["api", "GET_FLAGS"],
    ] {
        let (code, output) = viewer.run(args).into_combined();
        assert!(
            code == Some(4) && output.contains("signed in as vera") && !output.contains("--acls"),
            "{args:?}: {output}"
        );
    }
    let (status, body) = cluster.request(cluster.port, "GET", "/state", None, "");
    assert!(status == 401 && body.contains("`mesos login`"), "{status} {body}");
    eventually(SOON, "the agent names `mesos join`", || {
        fs::read_to_string(path("keyless.log")).unwrap().contains("`mesos join TOKEN`")
    });
}
