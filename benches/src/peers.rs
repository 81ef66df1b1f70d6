//! Other container runtimes and image tools, used as baselines.

use std::error::Error;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Instant;

use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::{CloneFlags, unshare};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};

use crate::host::eventually;
use crate::images::programs;

/// Returns whether `program` is installed, and prints a notice if not.
pub fn is_installed(program: &str) -> bool {
    let found = Command::new(program).arg("--version").stdout(Stdio::null()).stderr(Stdio::null()).status();
    if found.is_err() {
        println!("{program} is not installed, skipping the comparison");
    }
    found.is_ok()
}

fn run(command: &mut Command) -> io::Result<f64> {
    let start = Instant::now();
    let done = command.stdin(Stdio::null()).output()?;
    let took = start.elapsed().as_secs_f64() * 1e3;
    if done.status.success() {
        return Ok(took);
    }
    let why = String::from_utf8_lossy(&done.stderr).into_owned();
    Err(io::Error::other(format!("{command:?} failed: {why}")))
}

/// Moves this thread, and the threads and processes that it starts, to new network and mount namespaces with an empty
/// `/run`. Bridges, firewall rules and Docker engines then leave the host alone.
pub fn leave_host_network() -> io::Result<()> {
    let none = None::<&str>;
    unshare(CloneFlags::CLONE_NEWNET | CloneFlags::CLONE_NEWNS)?;
    mount(none, "/", none, MsFlags::MS_SLAVE | MsFlags::MS_REC, none)?;
    mount(Some("tmpfs"), "/run", Some("tmpfs"), MsFlags::empty(), none)?;
    run(Command::new("ip").args(["link", "set", "lo", "up"]))?;
    // Slurm resolves `localhost` with AI_ADDRCONFIG, which ignores 127.0.0.1. See getaddrinfo(3).
    run(Command::new("ip").args(["address", "add", "127.0.0.2/8", "dev", "lo"])).map(drop)
}

/// A Docker engine with default settings. It stops when dropped.
pub struct Docker {
    engine: Child,
    directory: PathBuf,
}

impl Docker {
    /// Starts an engine whose image has one layer. Call [`leave_host_network`] first.
    pub fn start(directory: &Path, cgroup: &str, layer: &[u8]) -> io::Result<Docker> {
        std::fs::create_dir_all(directory)?;
        std::fs::write(directory.join("layer"), layer)?;
        std::fs::write(directory.join("daemon.json"), "{}")?;
        let mut engine = Command::new("dockerd");
        engine
            .arg("--data-root")
            .arg(directory.join("data"))
            .arg("--config-file")
            .arg(directory.join("daemon.json"));
        engine.args(["--exec-opt=native.cgroupdriver=cgroupfs"]).arg(format!("--cgroup-parent=/{cgroup}"));
        let docker = Docker {
            engine: engine.stdout(Stdio::null()).stderr(Stdio::null()).spawn()?,
            directory: directory.to_owned(),
        };
        eventually("dockerd answers", || docker.call(&["version"]).is_ok())?;
        docker.call(&["import", "layer", "bench"])?;
        Ok(docker)
    }

    /// Returns the milliseconds that `docker run` takes on the default bridge, without removing the container.
    pub fn run(&self, program: &str) -> io::Result<f64> {
        self.call(&["run", "bench", program])
    }

    /// Returns the milliseconds that a `docker` command takes.
    pub fn call(&self, arguments: &[&str]) -> io::Result<f64> {
        run(Command::new("docker")
            .arg("--host=unix:///run/docker.sock")
            .args(arguments)
            .current_dir(&self.directory))
    }
}

impl Drop for Docker {
    fn drop(&mut self) {
        let _ = kill(Pid::from_raw(self.engine.id().cast_signed()), Signal::SIGTERM);
        let _ = self.engine.wait();
    }
}

/// Creates an OCI bundle that runs `program` in the same kinds of namespaces as our containers.
pub fn make_bundle(directory: &Path, program: &str) -> Result<(), Box<dyn Error>> {
    let root = directory.join("rootfs");
    for path in programs(&[program])? {
        let copy = root.join(path.trim_start_matches('/'));
        std::fs::create_dir_all(copy.parent().unwrap_or(&root))?;
        std::fs::copy(path, copy)?;
    }
    run(Command::new("runc").arg("spec").current_dir(directory))?;
    let file = directory.join("config.json");
    let mut config: Value = serde_json::from_slice(&std::fs::read(&file)?)?;
    config["process"]["terminal"] = json!(false);
    config["process"]["args"] = json!([program]);
    // Our containers use the host network by default.
    if let Some(namespaces) = config["linux"]["namespaces"].as_array_mut() {
        namespaces.retain(|it| it["type"] != "network");
    }
    Ok(std::fs::write(file, config.to_string())?)
}

/// Runs a bundle `n` times with `runtime` and returns the milliseconds per run.
pub fn run_bundle(runtime: &'static str, bundle: &Path, n: usize) -> io::Result<Vec<f64>> {
    let bundle = bundle.to_owned();
    // `crun` rejects hybrid cgroup v1/v2 hosts, so hide the v2 hierarchy in a mount namespace private to this
    // thread and its children.
    let runs = std::thread::spawn(move || -> io::Result<Vec<f64>> {
        let none = None::<&str>;
        unshare(CloneFlags::CLONE_NEWNS)?;
        mount(none, "/", none, MsFlags::MS_SLAVE | MsFlags::MS_REC, none)?;
        if runtime == "crun" && Path::new("/sys/fs/cgroup/unified").exists() {
            umount2("/sys/fs/cgroup/unified", MntFlags::MNT_DETACH)?;
        }
        let id = |n: usize| format!("mesos-bench-{}-{n}", std::process::id());
        (0..n)
            .map(|n| run(Command::new(runtime).arg("run").arg("--bundle").arg(&bundle).arg(id(n))))
            .collect()
    });
    runs.join().map_err(|_| io::Error::other("the runner thread panicked"))?
}
