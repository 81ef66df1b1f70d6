//! What a job's files cost a member of a cluster from `mesos init`, beside one stream through `mesos exec`, and beside rsync.
//!
//! A transfer's time is what it takes longer than the same command with the smallest input.

use std::fs;
use std::time::Duration;

use mesos_benches::shell::Shell;
use mesos_benches::{Result, Target, is_full, link, member, note, percentile, row, sized};
use mesos_testkit::{Cluster, Role};

/// In each direction.
const DELAY: Duration = Duration::from_millis(20);
/// The length of a tick in /proc/stat. See proc_stat(5).
const TICK_MS: f64 = 10.0;
const N_RUNS: usize = 3;

pub(crate) fn bench() -> Result<()> {
    if !nix::unistd::geteuid().is_root() {
        println!("the part `files` needs root, skipping it");
        return Ok(());
    }
    // The cluster moves the thread to its network.
    let thread = std::thread::spawn(|| measure().map_err(|error| error.to_string()));
    Ok(thread.join().map_err(|_| "the part `files` has panicked")??)
}

fn measure() -> Result<()> {
    let quiet = "--logging_level=ERROR";
    let cluster = Cluster::builder().network().master_flags(&[quiet]).agent_flags(&[quiet]).start();
    let shell = &member::shell(&cluster)?;
    let (n_files, n_lines) = (sized(300), sized(100_000));
    shell.run(&format!(
        r#"mesos run quiet --min-healthy=0secs --cpus=0.1 -- 'echo 1; exec sleep 3600'
        mesos run web --min-healthy=0secs --cpus=0.1 --mem=1G -- 'mkdir one tree; echo 1 > one/1; for n in $(seq {n_files}); do echo $n > tree/$n; done
            seq -f "request %061.0f" {n_lines} | tee lines; touch ready; exec sleep 3600'
        until mesos exec web -- test -e ready; do sleep 0.1; done; mkdir empty"#
    ))?;
    cpu_of_tasks(shell)?;
    cpu_of_shipping(shell)?;
    link::delay(shell, cluster.machines[0].address(Role::Master), DELAY)?;
    fetching(shell, n_files)?;
    submitting(shell)?;
    submitting_again(shell)
}

/// Returns the median of each of the values that `once` returns.
fn medians<const N: usize>(mut once: impl FnMut() -> Result<[f64; N]>) -> Result<[f64; N]> {
    let runs = (0..if is_full() { N_RUNS } else { 1 }).map(|_| once()).collect::<Result<Vec<_>>>()?;
    Ok(std::array::from_fn(|n| percentile(&mut Vec::from_iter(runs.iter().map(|run| run[n])), 0.5)))
}

/// Prints `[smallest, large, peer]`, which are in milliseconds.
fn compare(what: &str, [smallest, large, peer]: [f64; 3], ratio_max: f64) {
    row(what, (large - smallest).max(0.0) / peer, "x", Target::AtMost(ratio_max));
    note("  the command", large, "ms");
    note("  with the smallest input", smallest, "ms");
    note("  the comparison", peer, "ms");
}

/// Returns the milliseconds of CPU time of the whole machine during a script.
fn cpu(shell: &Shell, script: &str) -> Result<f64> {
    let busy_ticks = || -> Result<f64> {
        let stat = fs::read_to_string("/proc/stat")?;
        let ticks = stat
            .split_whitespace()
            .skip(1)
            .take(7)
            .map(str::parse)
            .collect::<std::result::Result<Vec<f64>, _>>()?;
        let [user, nice, system, _idle, _iowait, irq, softirq] = ticks[..] else {
            return Err("a short /proc/stat".into());
        };
        Ok(user + nice + system + irq + softirq)
    };
    let before = busy_ticks()?;
    shell.run(script)?;
    Ok((busy_ticks()? - before) * TICK_MS)
}

fn create_project(shell: &Shell, name: &str, n_files: u32) -> Result<()> {
    for n in 0..n_files {
        let directory = shell.directory.join(format!("{name}/src/{}", n / 50));
        fs::create_dir_all(&directory)?;
        fs::write(directory.join(format!("{n}.py")), format!("value = {n}\n"))?;
    }
    Ok(())
}

fn cpu_of_tasks(shell: &Shell) -> Result<()> {
    create_project(shell, "project", sized(2000))?;
    let (n_few, n_more) = (sized(200), sized(3000));
    let each = |directory: &str| -> Result<f64> {
        let sweep = |n| {
            cpu(shell, &format!("cd {directory}; mesos submit --array=1-{n} -- true; rm -r true.results"))
        };
        Ok((sweep(n_few + n_more)? - sweep(n_few)?) / f64::from(n_more))
    };
    let [empty, full] = medians(|| Ok([each("empty")?, each("project")?]))?;
    row(
        "CPU of a task beside 2,000 files, against an empty directory",
        full / empty,
        "x",
        Target::AtMost(1.5),
    );
    note("  beside 2,000 files", full, "ms");
    note("  in an empty directory", empty, "ms");
    Ok(())
}

/// New random data, of which the masters have no chunk.
fn create_data(shell: &Shell, megabytes: u32) -> Result<String> {
    shell.run(&format!("rm -rf large; mkdir large; head -c {megabytes}M /dev/urandom > large/data"))
}

fn cpu_of_shipping(shell: &Shell) -> Result<()> {
    let times = medians(|| {
        create_data(shell, sized(300))?;
        let stream = "openssl sha256 large/data; mesos exec web -- sh -c 'cat > data; openssl sha256 data; rm data' < large/data";
        Ok([
            cpu(shell, "cd empty; mesos submit -- true")?,
            cpu(shell, "cd large; mesos submit -- test -s data")?,
            cpu(shell, stream)?,
        ])
    })?;
    compare("CPU to ship 300 MB, against one stream with checksums", times, 1.5);
    Ok(())
}

fn fetching(shell: &Shell, n_files: u32) -> Result<()> {
    let tar = || shell.time("mesos exec web -- tar c tree | tar x");
    let wait = |n: u32| {
        shell.run(&format!(
            r#"cd empty; rm -rf ./*; mesos submit --detach --name=s --array=1-{n} -- echo {{}}
            while [ -n "$(mesos slurm squeue --noheader)" ]; do sleep 0.1; done"#
        ))?;
        shell.time(&format!("cd empty; mesos wait s; test -s s.results/{n}.out"))
    };
    compare(
        "fetch 300 small results, against one tar stream",
        medians(|| Ok([wait(1)?, wait(n_files)?, tar()?]))?,
        2.0,
    );

    let cp = |name: &str| shell.time(&format!("rm -rf copy; mesos cp web:{name} copy"));
    compare(
        "`mesos cp` of 300 files, against one tar stream",
        medians(|| Ok([cp("one")?, cp("tree")?, tar()?]))?,
        2.0,
    );
    shell.run("diff -r tree copy")?;

    let logs = |name: &str| shell.time(&format!("mesos logs {name} > log"));
    let cat = || shell.time("mesos exec web -- cat lines > lines");
    compare(
        "`mesos logs` of 7 MB, against one stream",
        medians(|| Ok([logs("quiet")?, logs("web")?, cat()?]))?,
        2.0,
    );
    shell.run("cmp lines log").map(drop)
}

/// Returns the milliseconds until the cluster has the job with its files.
fn submit(shell: &Shell, directory: &str) -> Result<f64> {
    let time = shell.time(&format!("cd {directory}; mesos submit --detach --hold --name=held -- true"))?;
    shell.run(&format!("cd {directory}; mesos stop --yes held; rm -r held.results"))?;
    Ok(time)
}

fn submitting(shell: &Shell) -> Result<()> {
    let times = medians(|| {
        create_data(shell, sized(50))?;
        let stream = shell.time("mesos exec web -- sh -c 'cat > data' < large/data")?;
        Ok([submit(shell, "empty")?, submit(shell, "large")?, stream])
    })?;
    compare("submit 50 MB, against one stream", times, 2.0);
    Ok(())
}

fn submitting_again(shell: &Shell) -> Result<()> {
    if shell.run("command -v rsync").is_err() {
        println!("rsync is not installed, skipping the comparison");
        return Ok(());
    }
    create_project(shell, "many", sized(50_000))?;
    let rsync =
        || shell.time(r#"rsync -a --rsh="sh -c 'shift; exec mesos exec web -- \"\$@\"' rsh" many web:"#);
    rsync()?;
    submit(shell, "many")?;
    let [ours, theirs] = medians(|| {
        shell.run("echo 'value += 1' >> many/src/0/1.py")?;
        Ok([submit(shell, "many")?, rsync()?])
    })?;
    row("submit 50,000 files again after an edit, against rsync", ours / theirs, "x", Target::AtMost(1.0));
    note("  the whole command", ours, "ms");
    note("  rsync through `mesos exec`", theirs, "ms");
    Ok(())
}
