//! A member runs jobs and deploys on a cluster from `mesos init`, and the daemons stop growing. `cargo xtask soak` runs it.
//!
//! Only the number of old sandboxes differs from the defaults, which keep more than a run makes. The daemons' logs and the audit
//! log are left out, because they rotate later than that too. The queue's history has room for about 100,000 plain jobs, so each
//! job has a comment that does not compress, and the history is full after about half of the run.

use std::fs;
use std::path::Path;

use mesos_batch_api::{Command, JobSpec, Memory, Program, Query, Request, Submission};
use mesos_client::Client;
use mesos_client::queue::QueueClient;
use mesos_testkit::{Cluster, output_of, script};
use rand::distr::{Alphanumeric, SampleString};

use crate::until;

const JOBS_PER_DEPLOY: usize = 100;
const N_SAMPLES: usize = 20;
const COMMENT_BYTES: usize = 1024;
const SUBMITTERS: usize = 4;
/// Each series, and by how much its peak may rise from the third quarter of the run to the last. The Raft log is a
/// sawtooth.
const SERIES: [(&str, u64); 7] = [
    ("master MB", 8),
    ("agent MB", 2),
    ("supervisor MB", 1),
    ("master disk MB", 40),
    ("agent disk MB", 4),
    ("master inodes", 10),
    ("agent inodes", 100),
];

fn sample(cluster: &Cluster) -> [u64; 7] {
    let du = |options: &str, dir: &str| -> u64 {
        // Files may disappear meanwhile.
        let command = format!("du -sx --exclude=audit {options} {dir} 2> /dev/null | cut -f1");
        output_of(script(&command).current_dir(&cluster.machines[0].dir)).parse().expect("a number")
    };
    let supervisor = format!("supervisor {}", cluster.machines[0].dir.display());
    let supervisor = mesos_testkit::processes_with(&supervisor)[0];
    let of_supervisor = output_of(&mut script(&format!(
        "awk '/^RssAnon/ {{ print int($2 / 1024) }}' /proc/{supervisor}/status"
    )));
    [
        cluster.masters[0].memory("RssAnon") >> 20,
        cluster.agents[0].memory("RssAnon") >> 20,
        of_supervisor.parse().expect("a number"),
        du("-m", "master"),
        du("-m", "agent"),
        du("--inodes", "master"),
        du("--inodes", "agent"),
    ]
}

fn run_jobs(cluster: &Cluster, queue: &QueueClient, numbers: std::ops::Range<usize>) {
    let submit = |n: usize| {
        let request =
            Request { cpus_per_task: Some(0.5), memory: Some(Memory::PerNode(64)), ..Request::default() };
        let comment = Alphanumeric.sample_string(&mut rand::rng(), COMMENT_BYTES);
        let submission = Submission {
            key: n.to_string(),
            spec: JobSpec { name: format!("job{n}"), comment, request, ..JobSpec::default() },
            program: Program {
                command: Command::Argv(vec!["true".to_owned()]),
                directory: "/".to_owned(),
                ..Program::default()
            },
            ..Submission::default()
        };
        queue.submit(&submission).expect("the job is accepted").id
    };
    let ids = std::thread::scope(|scope| {
        let share = |first| numbers.clone().skip(first).step_by(SUBMITTERS);
        let threads = Vec::from_iter(
            (0..SUBMITTERS).map(share).map(|it| scope.spawn(move || Vec::from_iter(it.map(submit)))),
        );
        Vec::from_iter(
            threads.into_iter().flat_map(|it| it.join().expect("no panic")).map(|id| id.to_string()),
        )
    });
    // Without `ended_since`, a query lists only the active jobs.
    let active = Query { limit: Some(1), ..Query::default() };
    until("the queue is empty", || queue.query(&active).is_ok_and(|it| it.jobs.is_empty()));
    let states = cluster.ok(&["slurm", "sacct", "-nPX", "-o", "State", "-j", &ids.join(",")]);
    assert_eq!(states.lines().filter(|it| *it == "COMPLETED").count(), ids.len(), "{states}");
}

fn deploy(cluster: &Cluster, file: &Path, version: usize) {
    let service = format!(
        "image: '{}', command: [/bin/sleep, '100000'], environment: {{VERSION: '{version}'}}, stop_grace_period: 0s, \
         deploy: {{update_config: {{monitor: 0s}}}}, x-mesos: {{shutdown_delay: 0s}}",
        cluster.image()
    );
    fs::write(file, format!("services: {{web: {{{service}}}}}")).expect("written");
    output_of(cluster.command().arg("deploy").arg(file).args(["--yes", "--stack=shop"]));
}

#[test]
#[ignore = "needs root: cargo xtask soak"]
fn the_daemons_reach_a_plateau() {
    let n_jobs: usize = std::env::var("SOAK_JOBS").map_or(50_000, |it| it.parse().expect("a number"));
    let n_rounds = (n_jobs / JOBS_PER_DEPLOY).div_ceil(N_SAMPLES);
    let cluster = Cluster::builder().agent_flags(&["--gc_max_directories=500"]).start();
    let masters = cluster.address().parse().expect("a list");
    let queue = QueueClient::new(
        Client::new(&masters, cluster.client(Some(&cluster.member().token))).expect("a client"),
    );
    let file = cluster.dir.path().join("compose.yaml");

    println!("{:>7}{}", "jobs", SERIES.map(|(name, _)| format!("{name:>16}")).concat());
    let mut samples = Vec::new();
    for first in (0..N_SAMPLES).map(|n| n * n_rounds) {
        let rounds = first..first + n_rounds;
        std::thread::scope(|scope| {
            scope.spawn(|| rounds.clone().for_each(|version| deploy(&cluster, &file, version)));
            rounds
                .clone()
                .for_each(|n| run_jobs(&cluster, &queue, n * JOBS_PER_DEPLOY..(n + 1) * JOBS_PER_DEPLOY));
        });
        let sample = sample(&cluster);
        println!("{:>7}{}", rounds.end * JOBS_PER_DEPLOY, sample.map(|it| format!("{it:>16}")).concat());
        samples.push(sample);
    }
    for (n, (name, slack)) in SERIES.into_iter().enumerate() {
        let peaks =
            Vec::from_iter(samples.chunks(N_SAMPLES / 4).filter_map(|it| it.iter().map(|it| it[n]).max()));
        assert!(peaks[3] <= peaks[2] + slack, "{name} has these peaks in the quarters of the run: {peaks:?}");
    }
}
