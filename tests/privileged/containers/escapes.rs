//! Container escape attempts, including known CVEs of other runtimes.

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt};

use mesos_api::v1::CommandInfo;
use mesos_testkit::{SOON, eventually, eventually_some, mesos, processes_with};
use nix::sys::stat::{major, minor};

use super::{Framework, TestImage, cluster, container, until_end};

/// Docker's default capabilities.
pub(super) const CAPABILITIES: &str = r#"--bounding_capabilities={"capabilities":["CHOWN","DAC_OVERRIDE","FOWNER","FSETID","KILL",
    "MKNOD","NET_BIND_SERVICE","NET_RAW","SETFCAP","SETGID","SETPCAP","SETUID","SYS_CHROOT"]}"#;

/// Returns a script that prints the name of each attempt that succeeds.
fn attempts(all: &[(&str, String)]) -> String {
    let tried =
        all.iter().map(|(name, command)| format!("({command}) > /dev/null 2>&1 && echo '{name} works'\n"));
    tried.collect::<String>() + "echo end; sleep 1000"
}

/// Returns a command that makes a system call. The expected result is EPERM or ENOSYS; a permitted call would
/// fail on its arguments instead.
fn system_call(numbers: [u32; 2], arguments: &str) -> String {
    let number = numbers[usize::from(cfg!(target_arch = "aarch64"))];
    format!(
        "perl -e '$h = pack(\"Iia8\", 8, 1, \"\"); syscall({number}, {arguments}); exit($! == 1 || $! == 38)'"
    )
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn root_in_an_image_cannot_escape() {
    let test = "root_in_an_image_cannot_escape";
    let images = tempfile::tempdir().expect("a directory");
    let programs = ["sh", "cat", "ls", "sleep", "head", "grep", "mknod", "mount", "perl", "wc"];
    let programs = programs.map(|name| format!("/bin/{name}"));
    let mut image = TestImage::with(&programs.each_ref().map(String::as_str));
    image.save(&images.path().join("test:1.tar"));
    // CVE-2024-21626: the image's working directory is a host file descriptor that the launcher leaked.
    let leaked = 3..=12;
    for number in leaked.clone() {
        image.config["config"]["WorkingDir"] = format!("/proc/self/fd/{number}").into();
        image.save(&images.path().join(format!("leaked:{number}.tar")));
    }
    let registry = format!("--docker_registry={}", images.path().display());
    let isolation = "--isolation=filesystem/linux,docker/runtime,namespaces/pid,namespaces/ipc,cgroups/devices,linux/capabilities";
    let (cluster, _) = cluster(test, &[isolation, CAPABILITIES, &registry]);
    let framework = Framework::start(cluster.port);
    let directory = cluster.dir.path().display();
    let disk = fs::metadata("/").expect("a root directory").dev();
    let script = attempts(&[
        ("CVE-2019-5736: replacing the program of the launcher", ": > /proc/1/exe".into()),
        ("CVE-2022-0492: a release agent", "mount -t cgroup -o memory none /mnt".into()),
        ("shocker: files of the host by their handles", system_call([304, 265], "-100, $h, 0")),
        ("mount", "mount -t tmpfs none /mnt".into()),
        ("mount again", "mount -o remount,bind,rw /proc/sys".into()),
        ("module", system_call([175, 105], "$h, 8, $h")),
        ("sysctl", "echo core > /proc/sys/kernel/core_pattern".into()),
        ("sysrq", "echo h > /proc/sysrq-trigger".into()),
        ("disk", format!("mknod /disk b {} {} && head -c 1 /disk", major(disk), minor(disk))),
        ("memory", "mknod /memory c 1 1 && head -c 1 /memory".into()),
        ("kernel's memory", "head -c 1 /proc/kcore | grep .".into()),
        ("work directory", format!("ls -d {directory}")),
        ("others' processes", "test $(ls -d /proc/[0-9]* | wc -l) -gt 12".into()),
    ]);
    framework.launch_with("root", &format!("(: > /proc/1/exe) 2>&1\n{script}"), |task| {
        task.container = container("test:1");
        // The init is the launcher's program.
        super::process::set_init(task, true);
    });
    let seen = until_end(&cluster, "root");
    assert!(!seen.contains("works"), "{seen}");
    assert!(seen.contains("exe: Read-only file system"), "the launcher's program is protected: {seen}");
    // Nested containers also cannot gain privileges through the image's setuid binaries.
    let exec = ["exec", "-i=false", "root", "--", "grep", "NoNewPrivs", "/proc/self/status"];
    let seen = mesos().args(exec).env("MESOS_MASTER", cluster.address()).output().expect("it runs");
    assert_eq!(String::from_utf8_lossy(&seen.stdout).trim(), "NoNewPrivs:\t1");

    for number in leaked.clone() {
        let up = "../".repeat(20);
        let script = format!("test -e {up}{directory} && echo works; echo end; sleep 1000");
        framework.launch_in(container(&format!("leaked:{number}")), &format!("leaked{number}"), &script);
    }
    for task in leaked.map(|number| format!("leaked{number}")) {
        let mut received = Vec::new();
        eventually(SOON, "it runs or has failed", || {
            received = framework.states(&task);
            received.iter().any(|state| state == "TASK_RUNNING" || state == "TASK_FAILED")
        });
        if !received.contains(&"TASK_FAILED".to_owned()) {
            assert_eq!(until_end(&cluster, &task), "end\n", "{task}");
        }
    }
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn the_links_of_an_image_do_not_lead_to_the_host() {
    let test = "the_links_of_an_image_do_not_lead_to_the_host";
    let (images, host) =
        (tempfile::tempdir().expect("a directory"), tempfile::tempdir().expect("a directory"));
    let mut image = TestImage::default();
    let entry = |to: &mut tar::Builder<Vec<u8>>, path: &str, link: Option<&std::path::Path>| {
        let mut header = tar::Header::new_gnu();
        header.set_size(0);
        header.set_mode(0o755);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(0);
        // The `tar` crate rejects the paths that an attacker would use.
        header.as_gnu_mut().expect("its kind").name[..path.len()].copy_from_slice(path.as_bytes());
        if let Some(link) = link {
            header.set_entry_type(tar::EntryType::Symlink);
            header.set_link_name(link).expect("short");
        }
        header.set_cksum();
        to.append(&header, std::io::empty()).expect("added");
    };
    let mut save = |name: &str, entries: &[(&str, bool)]| {
        let mut layer = tar::Builder::new(Vec::new());
        for (path, is_link) in entries {
            entry(&mut layer, path, is_link.then_some(host.path()));
        }
        image.layers[1] = layer.into_inner().expect("whole");
        image.save(&images.path().join(format!("{name}:1.tar")));
    };
    save("through", &[("out", true), ("out/file", false)]);
    let up = format!("{}{}/file", "../".repeat(20), host.path().display());
    save("up", &[(up.trim_end_matches('/'), false)]);
    // Symlinks at the agent's own mount points.
    save("mounts", &[("dev", true), ("mnt", true), ("proc", true), ("etc/hosts", true)]);
    let registry = format!("--docker_registry={}", images.path().display());
    let isolation = "--isolation=filesystem/linux,docker/runtime,namespaces/pid";
    let (cluster, _) = cluster(test, &[isolation, &registry]);
    let framework = Framework::start(cluster.port);
    for name in ["through", "up", "mounts"] {
        framework.launch_in(container(&format!("{name}:1")), name, "echo > /dev/file; echo > file");
    }
    // An absolute symlink starts at the image's root.
    framework.until("through", "TASK_FINISHED");
    let failed = framework.until("up", "TASK_FAILED");
    assert!(failed.message().contains("cannot unpack the image"), "{}", failed.message());
    eventually(SOON, "the last one has ended", || {
        framework.states("mounts").iter().any(|state| state == "TASK_FINISHED" || state == "TASK_FAILED")
    });
    assert_eq!(fs::read_dir(host.path()).expect("it is there").count(), 0, "nothing was written to the host");
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn another_user_does_not_reach_the_tasks_of_others() {
    let test = "another_user_does_not_reach_the_tasks_of_others";
    let isolation = "--isolation=filesystem/linux,namespaces/pid,namespaces/ipc,linux/nnp";
    let (cluster, _) = cluster(test, &[isolation]);
    // Only the permissions of the agent's own directories protect the victim here.
    fs::set_permissions(cluster.dir.path(), fs::Permissions::from_mode(0o755)).expect("changed");
    let framework = Framework::start(cluster.port);
    framework.launch("victim", "echo private > file; echo end; exec sleep 1357");
    until_end(&cluster, "victim");
    let directory = cluster.dir.path().join("agent");
    let found =
        std::process::Command::new("find").arg(&directory).args(["-name", "file"]).output().expect("found");
    let file = String::from_utf8(found.stdout).expect("text").lines().next().expect("a sandbox").to_owned();
    assert_eq!(fs::read_to_string(&file).expect("it is there"), "private\n");
    // A process has no command line for a moment during execve(2).
    let victim = eventually_some(SOON, "the victim runs", || processes_with("sleep 1357").first().copied());
    let script = attempts(&[
        ("another sandbox", format!("cat {file}")),
        ("writing there", format!("echo > {file}")),
        ("checkpoints", format!("cat $(find {0}/meta -type f -readable) | grep .", directory.display())),
        ("the work directory", format!("touch {}/new", directory.display())),
        ("a signal", format!("kill -0 {victim}")),
        ("its environment", format!("cat /proc/{victim}/environ | grep MESOS")),
        ("its files", format!("ls /proc/{victim}/root/")),
        ("mount", "mount -t tmpfs none /mnt".into()),
        ("module", system_call([175, 105], "$h, 8, $h")),
        ("sysctl", "echo core > /proc/sys/kernel/core_pattern".into()),
        ("su", "su -c true root".into()),
    ]);
    framework.launch_with("attacker", &script, |task| {
        let command = task.command.take().unwrap_or_default();
        task.command = Some(CommandInfo { user: Some("nobody".into()), ..command });
    });
    let seen = until_end(&cluster, "attacker");
    assert_eq!(seen, "end\n");
}
