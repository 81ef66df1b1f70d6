//! Volumes from sandboxes, the host, and images.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::os::unix::fs::symlink;

use mesos_api::v1::command_info::Uri;
use mesos_testkit::framework::task;
use mesos_testkit::{SOON, eventually, get_json, mesos, post};
use serde_json::json;

use super::isolation_features::find;
use super::{Framework, TestImage, cluster, described, until_end};

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn the_link_in_a_volume_does_not_lead_to_the_host() {
    let test = "the_link_in_a_volume_does_not_lead_to_the_host";
    let (cluster, _) = cluster(test, &["--isolation=filesystem/linux"]);
    let framework = Framework::start(cluster.port);
    let volume = |path: &str| {
        described(json!({ "volumes": [{ "mode": "RO", "host_path": path, "container_path": "seen" }] }))
    };
    framework.launch_in(volume("a/../.."), "up", "true");
    assert!(framework.until("up", "TASK_FAILED").message().contains("escapes the sandbox"));

    // URIs are fetched after the agent has checked the volume, and before the launcher mounts it.
    let server = TcpListener::bind("127.0.0.1:0").expect("a port");
    let value = format!("http://{}/file", server.local_addr().expect("an address"));
    framework.launch_with("races", "ls seen/passwd", |task| {
        task.container = volume("replaced");
        task.command.as_mut().expect("a command").uris = vec![Uri { value, ..Default::default() }];
    });
    server.set_nonblocking(true).expect("set");
    let mut client = None;
    eventually(SOON, "the fetcher asks", || {
        client = server.accept().ok();
        client.is_some()
    });
    let mut found = Vec::new();
    find(&cluster.dir.path().join("agent/slaves"), "replaced", &mut found);
    fs::remove_dir(&found[0]).and_then(|()| symlink("/etc", &found[0])).expect("replaced");
    let (mut client, _) = client.expect("it has asked");
    BufReader::new(&client).lines().map_while(Result::ok).find(String::is_empty).expect("a request");
    client.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n").expect("answered");
    let failed = framework.until("races", "TASK_FAILED");
    let errors = fs::read_to_string(found[0].with_file_name("stderr")).expect("written");
    assert!(errors.contains("could not mount"), "{errors}");
    assert!(errors.contains("symbolic links"), "{errors}");
    assert_eq!(
        failed.message(),
        format!("the container did not start: {}", errors.lines().last().unwrap_or_default())
    );
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn images_have_volumes_and_are_volumes() {
    let test = "images_have_volumes_and_are_volumes";
    for backend in ["overlay", "copy"] {
        let directory = tempfile::tempdir().expect("a directory");
        let host = directory.path().display();
        TestImage::default().save(&directory.path().join("test:1.tar"));
        let flags = [
            "--isolation=filesystem/linux,docker/runtime,volume/image",
            &format!("--docker_registry={host}"),
            &format!("--image_provisioner_backend={backend}"),
            &format!("--host_path_volume_force_creation=/nowhere:{host}/allowed"),
        ];
        let (cluster, port) = cluster(test, &flags);
        let execute = |below: &str| {
            let mut execute = mesos();
            execute.args([
                "execute",
                "--image=test:1",
                "--command=cat /etc/name > /out/name && ! touch /in/new",
            ]);
            execute.args([format!("--volume={host}/{below}:/out"), format!("--volume={host}:/in:ro")]);
            execute.env("MESOS_MASTER", cluster.address()).output().expect("it runs")
        };
        let done = execute("allowed/new");
        assert!(done.status.success(), "{done:?}");
        assert_eq!(fs::read_to_string(format!("{host}/allowed/new/name")).expect("written"), "two");
        assert!(!execute("allowed/../other").status.success());
        assert!(!directory.path().join("other").exists());

        let framework = Framework::start(cluster.port);
        let image = json!({ "type": "DOCKER", "docker": { "name": "test:1" } });
        let volumes =
            ["RO", "RW"].map(|mode| json!({ "mode": mode, "container_path": mode, "image": image }));
        let script = "cd $MESOS_SANDBOX; echo own > RW/etc/name; touch RO/etc/new; ls RO/etc; cat RO/etc/name RW/etc/name; echo";
        let both = described(json!({ "volumes": volumes, "mesos": { "image": image } }));
        framework.launch_in(both, "both", &format!("{script} end"));
        assert_eq!(until_end(&cluster, "both"), "name\ntwoown\nend\n");
        let script = format!("{script} $(grep NoNewPrivs /proc/self/status) end; sleep 1000");
        framework.launch_in(described(json!({ "volumes": volumes })), "plain", &script);
        assert_eq!(until_end(&cluster, "plain"), "name\ntwoown\nNoNewPrivs: 1 end\n");
        let count = |path: &str| fs::read_dir(cluster.dir.path().join(path)).expect("it is there").count();
        eventually(SOON, "the others have ended", || count("agent/provisioner/containers") == 1);
        let prune = || {
            let answer =
                post(port, "/api/v1", &[("Content-Type", "application/json")], br#"{"type":"PRUNE_IMAGES"}"#);
            assert_eq!(answer.expect("an answer").0, 200);
            count("agent/store/docker/layers")
        };
        assert_eq!(prune(), 2, "a volume uses them");
        framework.kill("plain");
        eventually(SOON, "the layers are gone", || prune() == 0);
    }
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn two_users_write_to_a_volume_of_their_executor() {
    let test = "two_users_write_to_a_volume_of_their_executor";
    let flags = ["--isolation=filesystem/linux", "--volume_gid_range=[40000-40001]"];
    let (cluster, port) = cluster(test, &flags);
    let framework = Framework::start(cluster.port);
    let source = json!({ "type": "SANDBOX_PATH", "sandbox_path": { "type": "PARENT", "path": "common" } });
    let users = ["nobody", "daemon"];
    let members = users.map(|user| {
        let mut member =
            task(user, &format!("touch data/{user}; stat -c '%U %g' data/{user}; echo end; sleep 1000"));
        member.command.as_mut().expect("a command").user = Some(user.into());
        member.container =
            described(json!({ "volumes": [{ "mode": "RW", "container_path": "data", "source": source }] }));
        member
    });
    framework.launch_group(members.into());
    for user in users {
        assert_eq!(until_end(&cluster, user), format!("{user} 40000\nend\n"));
    }
    let gids = |which: &str| {
        get_json(port, "/metrics/snapshot")[format!("volume_gid_manager/volume_gids_{which}")].as_f64()
    };
    eventually(SOON, "one gid is in use", || gids("free") == Some(1.0));
    assert_eq!(gids("total"), Some(2.0));
    drop(framework);
    eventually(SOON, "it is free again", || gids("free") == Some(2.0));
}
