//! Many containers at once.

use std::fs;
use std::process::Command;

use mesos_api::v1::value::Scalar;
use mesos_api::v1::{ContainerInfo, NetworkInfo, container_info};
use mesos_testkit::{SOON, eventually};
use serde_json::json;

use super::{Address, Framework, TestImage, cluster, container, groups, ip, remove_roots, require};

/// The number of containers. One sixth have their own network, and one sixth have an image.
const N: usize = 500;
const BRIDGE: &str = "mesostest2";

/// The interfaces of containers that are connected to the bridge.
fn connected() -> String {
    let done = Command::new("ip").args(["-o", "link", "show", "master", BRIDGE]).output().expect("`ip` runs");
    String::from_utf8_lossy(&done.stdout).into_owned()
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn five_hundred_containers_leave_nothing_behind() {
    let test = "five_hundred_containers_leave_nothing_behind";
    require("/usr/lib/cni/bridge");
    let directory = tempfile::tempdir().expect("a directory");
    let path = |name: &str| directory.path().join(name);
    fs::create_dir(path("networks")).expect("made");
    fs::create_dir(path("images")).expect("made");
    TestImage::default().save(&path("images").join("test:1.tar"));
    let addresses = json!({ "type": "host-local", "dataDir": path("addresses"),
        "ranges": [[{ "subnet": "10.212.0.0/16" }]], "routes": [{ "dst": "0.0.0.0/0" }] });
    let bridge = json!({ "cniVersion": "1.0.0", "name": "many", "type": "bridge", "bridge": BRIDGE,
        "isGateway": true, "ipam": addresses });
    fs::write(path("networks/many.conf"), bridge.to_string()).expect("written");
    let _address = Address::new("mesostest3", "10.214.0.2");
    let isolation =
        "--isolation=filesystem/linux,docker/runtime,namespaces/pid,namespaces/ipc,cgroups/all,network/cni";
    let configured = format!("--network_cni_config_dir={}", path("networks").display());
    let registry = format!("--docker_registry={}", path("images").display());
    // The time spent waiting for a launch permit counts toward this timeout.
    let timeout = "--executor_registration_timeout=10mins";
    let flags = [isolation, &configured, &registry, "--ip=10.214.0.2", timeout];
    let _alone = super::LOAD.lock();
    let (cluster, _) = cluster(test, &flags);

    let framework = Framework::start(cluster.port);
    for n in 0..N {
        let container = match n % 6 {
            0 => Some(ContainerInfo {
                r#type: container_info::Type::Mesos as i32,
                network_infos: vec![NetworkInfo { name: Some("many".into()), ..Default::default() }],
                ..Default::default()
            }),
            1 => container("test:1"),
            _ => None,
        };
        framework.launch_with(&format!("{n}"), "true", |task| {
            task.container = container;
            task.limits = [("mem".to_owned(), Scalar { value: f64::INFINITY })].into();
            // Small enough that all tasks fit at once.
            for (resource, amount) in task.resources.iter_mut().zip([0.005, 4.0]) {
                resource.scalar = Some(Scalar { value: amount });
            }
        });
    }
    for n in 0..N {
        framework.until(&format!("{n}"), "TASK_FINISHED");
    }
    drop(framework);

    eventually(SOON, "no cgroup is left", || groups(test).is_empty());
    remove_roots(test);
    let agent = cluster.dir.path().join("agent");
    for name in ["networks", "provisioner/containers", "terminals"] {
        let left = || fs::read_dir(agent.join(name)).map_or(0, Iterator::count);
        eventually(SOON, &format!("`{name}` is empty"), || left() == 0);
    }
    let mounts = fs::read_to_string("/proc/self/mountinfo").expect("mounts");
    assert!(!mounts.contains(&cluster.dir.path().display().to_string()), "{mounts}");
    // A namespace is destroyed with its last process, unless it is bind-mounted or held open.
    let open = fs::read_dir(format!("/proc/{}/fd", cluster.agents[0].pid())).expect("its files").flatten();
    let open: Vec<_> = open.filter_map(|it| fs::read_link(it.path()).ok()).collect();
    let is_namespace = |it: &std::path::PathBuf| {
        ["net:", "mnt:", "pid:", "ipc:", "uts:"].iter().any(|kind| it.to_string_lossy().starts_with(kind))
    };
    assert!(!open.iter().any(is_namespace), "{open:?}");
    eventually(SOON, "no interface is left", || connected().is_empty());
    let taken = fs::read_dir(path("addresses/many")).expect("it was used").flatten();
    let taken: Vec<_> = taken.filter(|it| it.file_name().to_string_lossy().starts_with("10.")).collect();
    assert!(taken.is_empty(), "{taken:?}");
    ip(&["link", "del", BRIDGE]);
}
