//! Slow pulls, and layers that could harm the host or depend on it.

use std::net::TcpListener;
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;

use mesos_testkit::{SOON, eventually};
use nix::sys::stat::{Mode, umask};

use super::{Framework, TestImage, cluster, cluster_with, container, groups, remove_roots};

const ISOLATION: &str = "--isolation=filesystem/linux,docker/runtime";

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn a_pull_shows_progress_and_has_its_own_timeout() {
    let silent = TcpListener::bind("127.0.0.1:0").expect("a port");
    let image = format!("{}/test:1", silent.local_addr().expect("an address"));
    let flags = [ISOLATION, "--executor_registration_timeout=5secs", "--image_pull_timeout=6secs"];
    let (cluster, _) = cluster("a_pull_shows_progress_and_has_its_own_timeout", &flags);
    let shown = cluster.run(&["execute", &format!("--image={image}"), "--command=true"]).stderr;
    assert!(shown.contains(&format!("pulling {image}: waiting for the manifest\n")), "{shown}");
    assert!(shown.contains(&format!("pulling the image `{image}` timed out after 6secs")), "{shown}");
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn an_image_gets_neither_host_devices_nor_the_umask_of_the_agent() {
    let test = "an_image_gets_neither_host_devices_nor_the_umask_of_the_agent";
    let (mut layer, mut header) = (tar::Builder::new(Vec::new()), tar::Header::new_gnu());
    header.set_entry_type(tar::EntryType::Char);
    header.set_mode(0o666);
    header.set_device_major(1).and_then(|()| header.set_device_minor(5)).expect("a GNU header");
    layer.append_data(&mut header, "implied/zero", std::io::empty()).expect("added");
    let mut image = TestImage::with(&["/bin/sh", "/usr/bin/head", "/usr/bin/stat"]);
    image.layers[1] = layer.into_inner().expect("whole");
    let images = tempfile::tempdir().expect("a directory");
    image.save(&images.path().join("test:1.tar"));
    for backend in ["overlay", "copy"] {
        let (cluster, _) = cluster_with(test, &|command| {
            command.arg("--isolation=auto").arg(format!("--image_provisioner_backend={backend}"));
            command.arg(format!("--docker_registry={}", images.path().display()));
            let restrict = || {
                umask(Mode::from_bits_truncate(0o077));
                Ok(())
            };
            // SAFETY: umask(2) is async-signal-safe.
            unsafe { command.pre_exec(restrict) };
        });
        let script = "cd $MESOS_SANDBOX; head -c1 /implied/zero > read
            test -e /implied/zero -a ! -s read -a $(stat --printf=%a / /implied /mnt) = 755755755";
        let framework = Framework::start(cluster.port);
        framework.launch_in(container("test:1"), backend, script);
        framework.until(backend, "TASK_FINISHED");
        assert_eq!(cluster.dir.path().join("agent").metadata().expect("a work directory").mode(), 0o40755);
        eventually(SOON, "the cgroups are removed", || groups(test).is_empty());
    }
    remove_roots(test);
}
