//! `cargo bench --workspace --bench images [-- gzip | zstd]`: the first start of a large image from a registry on this machine,
//! beside Docker Engine and containerd. Needs root and the release binary: run `cargo build --release` first. The peers are
//! Debian's `docker.io` and `containerd`, with `pigz`, which makes them faster.
//!
//! The image has 2 GB of this machine's own `/usr` in four layers. Each run starts with an empty store, and ends when
//! `/bin/true` has exited. Mesos runs as a member of a cluster from `mesos init`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use mesos_benches::host::{self, eventually, remove_cgroups, scratch};
use mesos_benches::images::{GZIP_LAYER, Layer, Registry, ZSTD_LAYER, layer, programs};
use mesos_benches::peers::{Docker, is_installed, leave_host_network};
use mesos_benches::samples::{Measure, alternate};
use mesos_benches::shell::Shell;
use mesos_benches::{Result, Target, is_full, member, print_load, runs};
use mesos_testkit::Daemon;

const N_LAYERS: usize = 4;
const N_ROUNDS: usize = 3;
/// Each compressor with its default level, and its media type.
const COMPRESSORS: [(&str, &str); 2] = [("gzip", GZIP_LAYER), ("zstd", ZSTD_LAYER)];
/// The first version of Docker Engine that reads zstd.
const DOCKER_WITH_ZSTD: u32 = 23;

fn main() {
    host::run(|| {
        if !nix::unistd::geteuid().is_root() {
            println!("skipped: the bench `images` needs root");
            return Ok(());
        }
        print_load();
        if is_full() && !is_installed("unpigz") {
            println!("pigz is not installed, so the peers decompress gzip more slowly than they can");
        }
        leave_host_network()?;
        let shell = Shell { directory: scratch()?, env: Vec::new(), uid: None };
        let image_bytes = if is_full() { 2_000_000_000 } else { 1_000_000 };
        let diff_ids = create_archives(&shell, image_bytes)?;
        for (compressor, kind) in COMPRESSORS.into_iter().filter(|(name, _)| runs(name)) {
            println!("compressing the layers with {compressor}");
            shell.run(&format!("ls *.tar | xargs -n1 -P$(nproc) sh -c '{compressor} < $0 > $0.blob'"))?;
            let mut layers = Vec::new();
            for (n, diff_id) in diff_ids.iter().enumerate() {
                let blob = fs::read(shell.directory.join(format!("{n}.tar.blob")))?;
                layers.push(Layer { kind, blob, diff_id: diff_id.clone() });
            }
            shell.run("rm *.blob")?;
            compare(&shell, compressor, layers)?;
        }
        Ok(())
    })
}

/// Writes `0.tar`, `1.tar` and so on, and returns their hashes. The files are below `data`, so they replace no program.
fn create_archives(shell: &Shell, image_bytes: u64) -> Result<Vec<String>> {
    let mut pending = vec![PathBuf::from("/usr")];
    let (mut diff_ids, mut n_files, mut total_bytes) = (Vec::new(), 0, 0);
    for n in 0..N_LAYERS {
        let file = fs::File::create(shell.directory.join(format!("{n}.tar")))?;
        let mut archive = tar::Builder::new(std::io::BufWriter::new(file));
        archive.follow_symlinks(false);
        let end_bytes = image_bytes * (n as u64 + 1) / N_LAYERS as u64;
        while total_bytes < end_bytes
            && let Some(path) = pending.pop()
        {
            let metadata = fs::symlink_metadata(&path)?;
            if metadata.is_dir() {
                let mut children = Vec::from_iter(fs::read_dir(&path)?.flatten().map(|entry| entry.path()));
                children.sort();
                pending.extend(children);
            }
            archive.append_path_with_name(&path, Path::new("data").join(path.strip_prefix("/")?))?;
            n_files += 1;
            total_bytes += metadata.len();
        }
        archive.into_inner()?.into_inner()?;
        diff_ids.push(shell.run(&format!("openssl sha256 -r {n}.tar | cut -d' ' -f1"))?);
    }
    println!("the image has {n_files} files with {} MB", total_bytes / 1_000_000);
    Ok(diff_ids)
}

fn compare(shell: &Shell, compressor: &str, mut layers: Vec<Layer>) -> Result<()> {
    let blob_bytes: usize = layers.iter().map(|layer| layer.blob.len()).sum();
    let programs = layer(&programs(&["/bin/true"])?, b"")?;
    layers.insert(0, programs.clone());
    let registry = Registry::start()?;
    registry.add("large", layers);
    let image = format!("{}/large:1", registry.address);

    let mut peers = Vec::new();
    let mut measures: Vec<Measure<'_>> = vec![Box::new(|| on_mesos(&registry))];
    if is_full()
        && is_installed("dockerd")
        && (compressor == "gzip" || docker_version(shell)? >= DOCKER_WITH_ZSTD)
    {
        peers.push("Docker Engine");
        measures.push(Box::new(|| on_docker(&image, &programs)));
    }
    if is_full() && is_installed("containerd") {
        peers.push("containerd");
        measures.push(Box::new(|| on_containerd(&image)));
    }
    let samples = alternate(N_ROUNDS, &mut measures)?;
    samples[0].print(&format!("the first start of {} MB of {compressor}", blob_bytes / 1_000_000), "s");
    for (theirs, peer) in samples[1..].iter().zip(peers) {
        theirs.print(&format!("  with {peer}"), "s");
        theirs.divided_by(&samples[0]).print_ratio(&format!("  speed against {peer}"), Target::AtLeast(2.0));
    }
    Ok(())
}

fn docker_version(shell: &Shell) -> Result<u32> {
    Ok(shell.run("dockerd --version | grep -o '[0-9][0-9]*' | head -1")?.parse()?)
}

/// Writes what earlier runs have left in the page cache, so that the next system does not pay for it.
fn flush_disks() {
    nix::unistd::sync();
}

fn on_mesos(registry: &Registry) -> Result<f64> {
    let flag = format!("--docker_registry=http://{}", registry.address);
    let cluster = member::cluster(2)?.agent_flags(&[&flag]).start();
    let shell = member::shell(&cluster)?;
    flush_disks();
    Ok(shell.time("exec mesos execute --image=large:1 --no-shell -- /bin/true")? / 1e3)
}

fn on_docker(image: &str, programs: &Layer) -> Result<f64> {
    let (directory, cgroup) = (scratch()?, format!("mesos-bench-docker-{}", std::process::id()));
    let docker = Docker::start(&directory, &cgroup, &programs.blob)?;
    flush_disks();
    let took_ms = docker.call(&["run", "--network=host", image, "/bin/true"])?;
    drop(docker);
    remove_cgroups(&cgroup);
    fs::remove_dir_all(directory.join("data"))?;
    Ok(took_ms / 1e3)
}

fn on_containerd(image: &str) -> Result<f64> {
    let directory = scratch()?;
    let env = vec![("CONTAINERD_ADDRESS", directory.join("socket").display().to_string())];
    let shell = Shell { directory, env, uid: None };
    let start =
        "exec containerd --root=$PWD/root --state=/run/containerd-bench --address=$CONTAINERD_ADDRESS";
    let daemon = Daemon::start(shell.command(start).stdout(Stdio::null()).stderr(Stdio::null()));
    eventually("containerd answers", || shell.run("ctr version").is_ok())?;
    flush_disks();
    let cgroup = format!("mesos-bench-containerd-{}", std::process::id());
    let took_ms = shell.time(&format!(
        "ctr images pull --plain-http {image} > /dev/null; ctr run --rm --cgroup=/{cgroup} {image} bench /bin/true"
    ))?;
    drop(daemon);
    fs::remove_dir_all(shell.directory.join("root"))?;
    Ok(took_ms / 1e3)
}
