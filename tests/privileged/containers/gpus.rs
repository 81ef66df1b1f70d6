//! Tests `gpu/nvidia` with a fake NVML library that reports two GPUs. The device nodes are real, but no
//! kernel driver backs them.

use mesos_api::v1::framework_info::capability;
use mesos_testkit::{capture, free_port, output_of, shared_dir, wait_for_master};
use nix::sched::{CloneFlags, unshare};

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

/// Runs a test on a machine with a fake driver. The test gets a directory, in whose `lib` the driver's libraries are.
fn with_driver(test: impl FnOnce(&Path) + Send) {
    let directory = shared_dir();
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/privileged/containers/install-driver");
    // The namespace is that of one thread and of the programs that it starts, so other tests find no GPUs.
    std::thread::scope(|scope| {
        scope.spawn(|| {
            unshare(CloneFlags::CLONE_NEWNS).expect("a mount namespace");
            output_of(Command::new(&script).arg(directory.path()));
            test(directory.path());
        });
    });
}

/// Saves `plain:1`, which has no linker cache, and `cuda:1`, which has ldconfig and search paths of its own.
fn save_images(directory: &Path) {
    TestImage::default().save(&directory.join("plain:1.tar"));
    let mut cuda = TestImage::with(&["/bin/sh", "/bin/sleep", "/sbin/ldconfig"]);
    cuda.config["config"]["Env"] = json!([
        "PATH=/opt/bin:/sbin",
        "LD_LIBRARY_PATH=/usr/local/cuda/lib64",
        "NVIDIA_VISIBLE_DEVICES=void"
    ]);
    cuda.save(&directory.join("cuda:1.tar"));
}

/// Starts a cluster from `mesos init` that has the images of [`save_images`].
fn cluster_with_images(directory: &Path, flags: &[&str]) -> Cluster {
    save_images(directory);
    let registry = format!("--docker_registry={}", directory.display());
    Cluster::builder().agent_flags(&[flags, &[registry.as_str()]].concat()).start()
}

/// Runs a job as a member, and returns its stdout.
#[track_caller]
fn submit(cluster: &Cluster, flags: &[&str], script: &str) -> String {
    let project = shared_dir();
    output_of(cluster.command().current_dir(&project).arg("submit").args(flags).args(["--", script]))
}

/// Restarts the agent, waits until it offers `n` GPUs, and returns what `mesos agents show` prints.
#[track_caller]
fn restart_with_gpus(cluster: &mut Cluster, n: f64) -> String {
    cluster.start_agent(0);
    eventually_is(SOON, "the agent's GPUs", (Some(true), Some(n)), || {
        let agent = &cluster.get("/slaves")["slaves"][0];
        (agent["active"].as_bool(), agent["resources"]["gpus"].as_f64())
    });
    cluster.admin().ok(&["agents", "show", "S0"])
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn whoever_has_a_gpu_has_the_driver_in_any_image() {
    with_driver(|driver| {
        let cluster = cluster_with_images(driver, &[]);
        let script = "test -c /dev/nvidia-uvm && test -f /usr/local/nvidia/lib64/libcuda.so && nvidia-smi";
        for image in ["--image=plain:1", "--image=cuda:1"] {
            assert_eq!(submit(&cluster, &["--gpus=1", image], script), "driver loaded", "{image}");
        }
        let without = "test -e /usr/local/nvidia || test -e /etc/ld.so.cache || echo unchanged";
        assert_eq!(submit(&cluster, &["--image=plain:1"], without), "unchanged");

        // A package manager runs ldconfig.
        let script = "ldconfig -X && nvidia-smi; echo end; exec /bin/sleep 1000";
        cluster.ok(&["run", "model", "--gpus=1", "--image=cuda:1", "--", "/bin/sh", "-c", script]);
        let output = eventually_ok(SOON, "the service's output", || {
            let output = cluster.run(&["logs", "model"]).stdout;
            if output.contains("end") { Ok(output) } else { Err(output) }
        });
        assert!(output.contains("driver loaded"), "{output}");
        assert_eq!(cluster.ok(&["exec", "-i=false", "model", "--", "nvidia-smi"]), "driver loaded");
    });
}

/// Submits a job that sleeps, and returns the pid of its process once it runs. `secs` tells it apart from all other processes.
fn start_sleeper(cluster: &Cluster, name: &str, gpus: &str, secs: u32) -> String {
    let secs = format!("{secs}{}", std::process::id());
    submit(cluster, &["--detach", "--name", name, "--gpus", gpus], &format!("exec sleep {secs}"));
    eventually_ok(SOON, "the job runs", || {
        let found = capture(Command::new("pgrep").args(["-xf", &format!("sleep {secs}")])).stdout;
        if found.is_empty() { Err(found) } else { Ok(found.trim().to_owned()) }
    })
}

#[track_caller]
fn wait_for_text(cluster: &Cluster, command: &[&str], text: &str) {
    // Usage is sampled every 15 s, and the health of GPUs every 10 s.
    eventually_ok(4 * SOON, text, || {
        let output = cluster.run(command).stdout;
        if output.contains(text) { Ok(()) } else { Err(output) }
    });
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn a_job_that_exceeds_its_share_is_killed_and_its_neighbour_is_not() {
    with_driver(|driver| {
        let mut cluster = cluster_with_images(driver, &["--resources=cpus:8"]);
        let (modest, greedy) =
            (start_sleeper(&cluster, "modest", "0.25", 1), start_sleeper(&cluster, "greedy", "4G", 2));
        // The shares are packed, so that the other GPU is free.
        assert_eq!(
            submit(&cluster, &["--gpus=1"], "head -c0 /dev/nvidia1 2>&1 | grep -c 'No such device'"),
            "1"
        );
        restart_with_gpus(&mut cluster, 2.0);
        fs::write("/dev/nvml-processes", format!("{modest} 4000\n{greedy} 4200\n")).expect("written");
        wait_for_text(
            &cluster,
            &["why", "greedy"],
            "its processes held 4200 MiB, and its share of 0.256 is 4096 MiB",
        );
        wait_for_text(&cluster, &["show", "modest"], "GPU usage");
        assert!(cluster.ok(&["why", "modest"]).contains("is running"));
    });
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn a_broken_gpu_is_withdrawn_until_it_works_and_its_job_moves() {
    with_driver(|driver| {
        let cluster = cluster_with_images(driver, &[]);
        let n_gpus = || cluster.get("/slaves")["slaves"][0]["resources"]["gpus"].as_f64();
        start_sleeper(&cluster, "training", "1", 3);
        fs::write("/dev/nvml-lost", "").expect("written");
        wait_for_text(&cluster, &["show", "training"], "GPU 0 has stopped working");
        wait_for_text(&cluster, &["why", "training"], "is running");
        eventually_is(SOON, "the GPU is withdrawn", Some(1.0), n_gpus);
        fs::remove_file("/dev/nvml-lost").expect("removed");
        eventually_is(4 * SOON, "the GPU is back", Some(2.0), n_gpus);
    });
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn the_services_of_a_compose_file_share_the_gpus_that_there_are() {
    with_driver(|driver| {
        let (cluster, project) = (cluster_with_images(driver, &[]), shared_dir());
        let service = "{command: sleep 1000, gpus: all, deploy: {update_config: {monitor: 0s}}}";
        let file = format!("name: ai\nservices: {{llm: {service}, speech: {service}, images: {service}}}");
        fs::write(project.path().join("compose.yaml"), file).expect("written");
        output_of(cluster.command().current_dir(&project).args(["deploy", "--yes", "--timeout=60secs"]));
        let script = "head -c0 /dev/nvidia? 2>&1 | grep -o 'nvidia. *.*No such device' | cut -c7";
        let gpu_of = |service| cluster.ok(&["exec", "-i=false", service, "--", "sh", "-c", script]);
        let mut gpus = ["llm", "speech", "images"].map(gpu_of);
        gpus.sort();
        assert_eq!(gpus, ["0", "0", "1"]);
    });
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn a_cdi_specification_is_used_until_it_is_stale() {
    with_driver(|driver| {
        let write_spec = |version: &str| {
            let library = format!("libcuda.so.{version}");
            let mounts = [
                json!({ "hostPath": driver.join("lib").join(&library), "containerPath": format!("/opt/{library}") }),
                json!({ "hostPath": "/usr/local/sbin/nvidia-smi", "containerPath": "/usr/bin/nvidia-smi" }),
            ];
            let edits = json!({ "env": ["FROM=cdi"], "mounts": mounts });
            fs::create_dir_all("/etc/cdi").expect("a directory");
            fs::write(
                "/etc/cdi/nvidia.json",
                json!({ "kind": "nvidia.com/gpu", "containerEdits": edits }).to_string(),
            )
            .expect("written");
        };
        write_spec("580.1");
        let mut cluster = cluster_with_images(driver, &[]);
        let flags = ["--gpus=1", "--image=plain:1"];
        assert_eq!(
            submit(&cluster, &flags, "nvidia-smi; echo $FROM /opt/*"),
            "driver loaded\ncdi /opt/libcuda.so.580.1"
        );

        write_spec("570.1");
        fs::write("/dev/nvml-mig", "").expect("written");
        let shown = restart_with_gpus(&mut cluster, 1.0);
        assert!(shown.contains("`nvidia-ctk cdi generate --output=/etc/cdi/nvidia.json`"), "{shown}");
        assert!(shown.contains("GPU 0 is not offered, because MIG is not supported"), "{shown}");
        assert_eq!(submit(&cluster, &flags, "nvidia-smi; echo $FROM"), "driver loaded");
    });
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn an_agent_keeps_its_tasks_and_takes_others_while_its_driver_is_broken() {
    with_driver(|driver| {
        let flags =
            ["--isolation=auto,gpu/nvidia", "--nvidia_gpu_devices=0,1", "--resources=cpus:4;mem:2048;gpus:2"];
        let mut cluster = cluster_with_images(driver, &flags);
        cluster.ok(&["run", "model", "--gpus=1", "--image=plain:1", "--", "sleep", "1000"]);
        cluster.ok(&["exec", "-i=false", "model", "--", "touch", "/survivor"]);

        fs::write("/dev/nvml-upgraded", "").expect("written");
        let shown = restart_with_gpus(&mut cluster, 0.0);
        assert!(
            shown.contains("gpu/nvidia: NVIDIA's libraries and its loaded kernel module differ"),
            "{shown}"
        );
        assert_eq!(submit(&cluster, &[], "echo works"), "works");

        fs::remove_file("/dev/nvml-upgraded").expect("removed");
        let shown = restart_with_gpus(&mut cluster, 2.0);
        assert!(!shown.contains("gpu/nvidia:"), "{shown}");
        let readable = "for n in 0 1; do test -r /dev/nvidia$n && echo $n; done; true";
        assert_eq!(submit(&cluster, &["--gpus=1"], readable), "1");
        assert_eq!(cluster.ok(&["exec", "-i=false", "model", "--", "ls", "/survivor"]), "/survivor");
    });
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn local_divides_the_gpus_among_its_agents_without_root() {
    with_driver(|home| {
        // The real one is setuid.
        output_of(Command::new("/usr/local/sbin/nvidia-modprobe").args(["-u", "-c=0"]));
        let (_registry, host) = registries::registry(home, false, false);
        registries::push_as(home, &host, &TestImage::default(), "plain");
        let as_nobody = r#"touch mesos; mount --bind "$0" mesos; chown 65534 .
        exec setpriv --reuid=65534 --regid=65534 --clear-groups ./mesos "$@""#;
        let port = free_port();
        let mut command = Command::new("unshare");
        command
            .args(["--mount", "sh", "-ec", as_nobody])
            .arg(mesos_testkit::binary())
            .current_dir(home)
            .env("HOME", home);
        command.args([
            "local",
            "--agents=3",
            "--work_dir=cluster",
            "--services_port=0",
            &format!("--port={port}"),
        ]);
        let mut local = Daemon::start(command.arg("--logging_level=ERROR"));
        wait_for_master(port);
        eventually_is(SOON, "the agents' GPUs", vec![0, 1, 1], || {
            let agents = get_json(port, "/slaves")["slaves"].as_array().cloned().unwrap_or_default();
            let mut gpus = Vec::from_iter(
                agents.iter().map(|agent| agent["resources"]["gpus"].as_f64().unwrap_or(0.0) as u32),
            );
            gpus.sort_unstable();
            gpus
        });
        let project = shared_dir();
        let run = |arguments: &[&str]| {
            let output = capture(
                mesos()
                    .args(arguments)
                    .current_dir(&project)
                    .env("MESOS_MASTER", format!("127.0.0.1:{port}")),
            );
            assert_eq!(output.code, Some(0), "{output:?}");
            output.stdout
        };
        run(&["run", "holder", "--gpus=1", "--", "sleep", "1000"]);
        let held = run(&["exec", "-i=false", "holder", "--", "sh", "-c", "echo $CUDA_VISIBLE_DEVICES"]);
        let other = if held == "GPU-0\n" { 1 } else { 0 };
        assert_eq!(held, format!("GPU-{}\n", 1 - other));
        let script = "nvidia-smi; echo $CUDA_VISIBLE_DEVICES /dev/nvidia[0-9]";
        let output = run(&["submit", "--gpus=1", &format!("--image={host}/test:plain"), "--", script]);
        assert_eq!(output, format!("driver loaded\nGPU-{other} /dev/nvidia{other}\n"));
        assert_eq!(run(&["submit", "--", "echo \"[${CUDA_VISIBLE_DEVICES-all}]\""]), "[]\n");
        local.signal("-TERM");
        assert!(local.wait(SOON).success());
    });
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn a_task_can_open_only_its_own_gpus() {
    let test = "a_task_can_open_only_its_own_gpus";
    with_driver(|_| {
        let change = |command: &mut Command| {
            command.arg("--isolation=cgroups/devices,gpu/nvidia");
        };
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
                let done = logs
                    .args(["logs", "--stdout", id])
                    .env("MESOS_MASTER", &master)
                    .output()
                    .expect("it runs");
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
    });
}
