//! An agent that does not run as root.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, chown};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use mesos_api::v1::{ContainerInfo, Volume, container_info, volume};

use super::TestImage;
use super::{Framework, cluster_with, container, until_end};

/// `nobody`
const USER: u32 = 65534;

/// Returns the agent command for `nobody`, with a binary and a work directory that this user can access.
fn as_nobody(command: &Command, directory: &Path) -> Command {
    let program = directory.join("mesos");
    // Copy in a child process. Otherwise another test's child could inherit the write descriptor, and exec
    // would fail with ETXTBSY.
    assert!(Command::new("cp").arg(command.get_program()).arg(&program).status().expect("it runs").success());
    fs::set_permissions(directory, Permissions::from_mode(0o755)).expect("opened");
    let work_dir = directory.join("work");
    fs::create_dir(&work_dir).expect("made");
    chown(&work_dir, Some(USER), Some(USER)).expect("given");
    let mut own = Command::new(program);
    own.args(command.get_args().filter(|it| !it.to_string_lossy().starts_with("--work_dir=")));
    own.envs(command.get_envs().filter_map(|(name, value)| Some((name, value?))));
    own.arg(format!("--work_dir={}", work_dir.display())).uid(USER).gid(USER);
    own
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn unprivileged_agent_isolates_tasks() {
    let test = "unprivileged_agent_isolates_tasks";
    let directory = tempfile::tempdir().expect("a directory");
    let images = directory.path().join("images");
    fs::create_dir(&images).expect("made");
    TestImage::default().save(&images.join("test:1.tar"));
    let (cluster, _) = cluster_with(test, &|command| {
        command.args([
            "--isolation=filesystem/linux,docker/runtime,namespaces/pid,namespaces/ipc",
            "--image_providers=docker",
            &format!("--docker_registry={}", images.display()),
        ]);
        *command = as_nobody(command, directory.path());
    });
    let framework = Framework::start(cluster.port);
    let launch = |id: &str, container: Option<ContainerInfo>, script: &str| {
        framework.launch_with(id, script, |task| {
            task.container = container;
            task.command.as_mut().expect("a command").user = Some("nobody".to_owned());
        });
    };
    let shared = Volume {
        mode: volume::Mode::Ro as i32,
        container_path: "read".into(),
        host_path: Some(images.display().to_string()),
        ..Default::default()
    };
    let kind = container_info::Type::Mesos as i32;
    let plain = ContainerInfo { r#type: kind, volumes: vec![shared], ..Default::default() };
    launch(
        "plain",
        Some(plain),
        "id -u; ls read; touch read/new || echo read-only; ls -d /proc/[0-9]* | wc -l; ls /dev/shm | wc -l
        mount -t tmpfs none /mnt || echo no mounts; echo end; sleep 1000",
    );
    let seen = until_end(&cluster, "plain");
    let lines: Vec<_> = seen.lines().collect();
    assert_eq!(lines[..3], ["65534", "test:1.tar", "read-only"], "{seen}");
    assert!(lines[3].trim().parse::<u32>().expect("a number") < 8, "{seen}");
    assert_eq!(lines[4..], ["0", "no mounts", "end"], "{seen}");
    launch(
        "image",
        container("test:1"),
        "cat /etc/name; echo; ls /etc/old; ls /work; id -u; echo end; sleep 1000",
    );
    assert_eq!(until_end(&cluster, "image"), "two\n65534\nend\n");
    // A nested container joins the same namespaces.
    let mut inside = super::mesos();
    inside
        .args(["exec", "-i=false", "image", "--", "cat", "/etc/name"])
        .env("MESOS_MASTER", cluster.address());
    assert_eq!(inside.output().expect("it runs").stdout, b"two");
    for id in ["plain", "image"] {
        framework.kill(id);
        framework.until(id, "TASK_KILLED");
    }
}
