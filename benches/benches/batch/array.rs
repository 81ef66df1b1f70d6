//! The time per task of a durable array, beside `xargs -P` and HyperQueue.

use mesos_benches::hyperqueue::HyperQueue;
use mesos_benches::samples::{Measure, alternate};
use mesos_benches::shell::Shell;
use mesos_benches::{Result, Target, is_full, masters, member, note, sized};

const N_CPUS: u32 = 2;
const N_TASKS: u32 = 5000;
const N_ROUNDS: usize = 5;

pub(crate) fn bench() -> Result<()> {
    let cluster = member::cluster(N_CPUS)?.start();
    let (shell, n_tasks) = (member::shell(&cluster)?, sized(N_TASKS));
    let queue = if is_full() { HyperQueue::start(N_CPUS as usize)? } else { None };
    // Each task reads a file of the project, and leaves a result file. Only Mesos has to ship both.
    let per_task = |shell: &Shell, script: &str, results: &str| -> Result<f64> {
        shell.run("rm -rf project; mkdir project; echo 42 > project/input")?;
        let took_ms = shell.time(&format!("cd project; {script}"))?;
        let n_results = shell.run(&format!("cd project; cat {results} | grep -c '^42$'"))?;
        assert_eq!(n_results, n_tasks.to_string(), "each task has one result");
        Ok(took_ms / f64::from(n_tasks))
    };
    let ours = format!("mesos submit --array=1-{n_tasks} -- cat input");
    let xargs = format!("seq {n_tasks} | xargs -n1 -P{N_CPUS} sh -c 'exec cat input > $0.out'");
    let theirs = format!(r#""$HQ" submit --wait --array=1-{n_tasks} --stderr=none -- cat input"#);
    let mut measures: Vec<Measure<'_>> = vec![
        Box::new(|| per_task(&shell, &ours, "cat.results/*.out")),
        Box::new(|| per_task(&shell, &xargs, "*.out")),
    ];
    if let Some(queue) = &queue {
        measures.push(Box::new(|| per_task(&queue.shell, &theirs, "job-*/*.stdout")));
    }
    let samples = alternate(N_ROUNDS, &mut measures)?;
    samples[0].print("an array of 5,000 tasks with a copy and a result: per task", "ms");
    note("  the master's memory afterwards", masters::leader(&cluster).memory("VmRSS") as f64 / 1e6, "MB");
    let peers = [("xargs", 1.0), ("HyperQueue", 4.0)];
    for (theirs, (peer, target)) in samples[1..].iter().zip(peers) {
        theirs.print(&format!("  with {peer}"), "ms");
        theirs
            .divided_by(&samples[0])
            .print_ratio(&format!("  speed against {peer}"), Target::AtLeast(target));
    }
    if is_full() && queue.is_none() {
        println!("HyperQueue is not installed, skipping the comparison");
    }
    Ok(())
}
