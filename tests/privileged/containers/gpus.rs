//! Tests `gpu/nvidia` with a fake NVML library that reports two GPUs. The device nodes are real, but no
//! kernel driver backs them.

use mesos_api::v1::framework_info::capability;

use super::*;

/// The device nodes. Removed on drop.
pub(super) struct DeviceFiles;

impl DeviceFiles {
    const ALL: [(&str, &str, &str); 4] = [
        ("/dev/nvidia0", "195", "0"),
        ("/dev/nvidia1", "195", "1"),
        ("/dev/nvidiactl", "195", "255"),
        ("/dev/nvidia-uvm", "510", "0"),
    ];

    pub(super) fn new() -> DeviceFiles {
        let files = DeviceFiles;
        for (path, major, minor) in DeviceFiles::ALL {
            let made = Command::new("mknod").args(["-m", "666", path, "c", major, minor]).status();
            assert!(made.expect("mknod runs").success(), "cannot make {path}");
        }
        files
    }
}

impl Drop for DeviceFiles {
    fn drop(&mut self) {
        DeviceFiles::ALL.iter().for_each(|(path, ..)| drop(fs::remove_file(path)));
    }
}

pub(super) fn build_nvml(library: &Path) {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/privileged/containers/nvml.c");
    let made = Command::new("cc").args(["-shared", "-fPIC", "-o"]).args([library, &source]).status();
    assert!(made.expect("cc runs").success());
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn a_task_can_open_only_its_own_gpus() {
    let test = "a_task_can_open_only_its_own_gpus";
    assert!(!Path::new("/dev/nvidiactl").exists(), "this test needs a machine without an NVIDIA driver");
    let directory = tempfile::tempdir().expect("a directory");
    build_nvml(&directory.path().join("libnvidia-ml.so.1"));
    let change = |command: &mut Command| {
        let isolation = "--isolation=cgroups/devices,gpu/nvidia";
        command.arg(isolation).env("LD_LIBRARY_PATH", directory.path());
    };
    // Only root may create device nodes.
    let _files = DeviceFiles::new();
    let (mut cluster, port) = cluster_with(test, &change);
    let framework = Framework::with(cluster.port, &[capability::Type::GpuResources]);
    let master = cluster.address();
    let launch = |id: &str| {
        framework.launch_with(id, "cat /dev/nvidia0 /dev/nvidia1 2>&1; sleep 1000", |task| {
            let scalar = Some(Scalar { value: 1.0 });
            task.resources.push(Resource { name: "gpus".into(), scalar, ..task.resources[0].clone() });
        });
        framework.until(id, "TASK_RUNNING");
        let mut errors = String::new();
        eventually(SOON, "it has tried both", || {
            let mut logs = mesos();
            let done =
                logs.args(["logs", "--stdout", id]).env("MESOS_MASTER", &master).output().expect("it runs");
            errors = String::from_utf8_lossy(&done.stdout).into_owned();
            // `cat` writes the path and the reason separately.
            errors.contains("nvidia0") && errors.contains("nvidia1") && errors.ends_with('\n')
        });
        // Opening the allowed device fails with ENXIO, because the kernel has no driver for it.
        ["nvidia0", "nvidia1"].map(|name| errors.contains(&format!("{name}: No such device or address")))
    };
    assert_eq!(get_json(cluster.port, "/slaves")["slaves"][0]["resources"]["gpus"], 2.0);
    assert_eq!([launch("first"), launch("second")], [[true, false], [false, true]]);
    // The library reports 50 % for the second GPU. The agent samples it every 15 s.
    eventually(4 * SOON, "the history has the GPU's utilization", || {
        get_json(cluster.port, "/usage?task=second")["series"]["second"][0]["gpus"] == 0.5
    });

    // The next agent recovers each task's GPU assignment.
    cluster.agents[0].signal("-KILL");
    cluster.agents[0].wait(SOON);
    let mut command = mesos_testkit::agent_command_at(port, cluster.port, cluster.dir.path());
    change(&mut command);
    cluster.agents[0] = Daemon::start(command.arg(format!("--cgroups_root={}", root_of(test))));
    framework.kill("second");
    framework.until("second", "TASK_KILLED");
    assert_eq!(launch("third"), [false, true]);
}
