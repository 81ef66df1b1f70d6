//! Command lines and their results, through the public interface.

use expect_test::expect;
use mesos_api::Timestamp;
use mesos_batch_api::*;

use crate::options::{Export, Options, Tool, check_script};
use crate::sacct::Sacct;
use crate::scancel::Scancel;
use crate::scontrol::{self, Scontrol, UpdateError};
use crate::sinfo::Sinfo;
use crate::squeue::Squeue;
use crate::{Clock, Environment, UsageError};

fn words(line: &str) -> Vec<String> {
    line.split_whitespace().map(str::to_owned).collect()
}

fn env(line: &str) -> Environment {
    line.split(' ').filter_map(|it| it.split_once('=')).map(|it| (it.0.into(), it.1.into())).collect()
}

fn sbatch(script: &str, variables: &str, line: &str) -> Result<JobSpec, UsageError> {
    Options::with_script(script, &words(line), &env(variables), Clock::default()).map(|it| it.spec)
}

fn srun(line: &str) -> Result<Options, UsageError> {
    Options::parse(Tool::Srun, &words(line), &env(""), Clock::default())
}

/// A cancelled job with a step, and a held array.
fn listing() -> Listing {
    let view = |id, line, row| {
        let job = Job { id, spec: sbatch("", "", line).unwrap(), ..Job::default() };
        JobView { job, rows: vec![JobRow { raw_id: id, ..row }], ..JobView::default() }
    };
    let cancelled = JobRow {
        state: State::Cancelled,
        cancelled_by: Some(7),
        exit: Exit { code: 0, signal: 15 },
        started_at: Some(Timestamp(0)),
        ended_at: Some(Timestamp(61_000)),
        nodes: ["n1", "n2"].map(|it| NodeShare { host: it.into(), cpus: 2.0, ..NodeShare::default() }).into(),
        steps: vec![StepRow { name: "a\nb".into(), state: State::Completed, ..StepRow::default() }],
        ..JobRow::default()
    };
    let held = JobRow { group: "0-1,9".parse().ok(), reason: Reason::JobHeldUser, ..JobRow::default() };
    let jobs =
        vec![view(9, "-J a-rather-long-name -t5 --mem=1024", cancelled), view(10, "-Jb -a0-9%2", held)];
    Listing { jobs, ..Listing::default() }
}

#[test]
fn directives_end_at_the_first_command() {
    let script =
        "#!/bin/sh\n\n # note\n#SBATCH -n2 -J 'a #b' -n3# -n4\n #SBATCH -n5\n##SBATCH -n6\ntrue\n#SBATCH -n7";
    let spec = sbatch(script, "", "").unwrap();
    assert_eq!((spec.name.as_str(), spec.request.tasks), ("a #b", Some(3)));
}

#[test]
fn the_command_line_overrides_variables_which_override_directives() {
    let script = "#SBATCH -J script -t1 --mem=1g -p elsewhere";
    let spec = sbatch(
        script,
        "SBATCH_JOB_NAME=variable SBATCH_TIMELIMIT=2",
        "--job-n=line --mem-per-c 1500KB -pmain",
    )
    .unwrap();
    assert_eq!((spec.name.as_str(), spec.time_limit_secs), ("line", Some(120)));
    assert_eq!(spec.request.memory, Some(Memory::PerCpu(2)));
}

#[test]
fn options_end_at_the_program() {
    let options = srun("-lQn2 -K sh -c :").unwrap();
    assert!(options.labels && options.is_quiet && options.kills_on_bad_exit);
    assert_eq!(options.command, words("sh -c :"));
}

#[test]
fn refusals_name_what_is_wrong() {
    for (line, named) in [
        ("--gres=gpu:1,shard:2", "not both"),
        ("--mpi=cray_shasta", "pmix"),
        ("-L x", "--licenses is not supported"),
        ("--gpus-per=1", "ambiguous"),
        ("--mem=1 --mem-per-cpu=1", "mutually exclusive"),
        ("a : -n1 b", "heterogeneous"),
        ("-N3-2", "--nodes"),
        ("-d after:1?after:2,after:3", "dependency"),
        ("--label=1", "--label"),
        ("-t", "--time"),
        ("-é", "-é"),
    ] {
        assert!(srun(line).unwrap_err().to_string().contains(named), "{line}");
    }
    for script in ["", "true", "#!/bin/sh\r\n", "#!/bin/sh\n\0"] {
        assert!(check_script(script.into()).is_err(), "{script:?}");
    }
}

#[test]
fn amounts_for_each_gpu_are_multiplied_and_a_type_is_a_feature() {
    let request =
        srun("-N2 --gres=gpu:a100:2 --ntasks-per-gpu=1 --cpus-per-gpu=3 -C x|y").unwrap().spec.request;
    assert_eq!(
        (request.gpus, request.tasks, request.cpus_per_task),
        (Some(Gpus::PerNode(2)), Some(4), Some(3.0))
    );
    assert_eq!(request.features, [["x", "a100"], ["y", "a100"]]);
    assert_eq!(srun("--gpus=2 --ntasks-per-gpu=3").unwrap().gpu_bind.unwrap().text, "single:3");
    assert_eq!(srun("-G4 --gpus-per-task=2").unwrap().spec.request.tasks, Some(2));
}

#[test]
fn export_selects_and_sets_variables() {
    let export = |list: &str| Export(Some(list.into())).apply(env("A=1 B=2 SLURM_X=0"));
    assert_eq!(export("NONE"), env("SLURM_X=0"));
    assert_eq!(export("A,'C=3,4'"), env("A=1 C=3,4 SLURM_X=0"));
    assert_eq!(export("ALL,B=4"), env("A=1 B=4 SLURM_X=0"));
}

#[test]
fn squeue_pads_cuts_sorts_and_expands_arrays() {
    let squeue = |line| Squeue::parse(&words(line), &env(""), Clock::default()).unwrap().render(&listing());
    expect![[r#"
        JOBID|NAME| ST|TIME_LEFT|MIN_MEMORY|NODELIST(REASON)
        9|a-ra| CA|3:59|1G|n[1-2]
        10_[0-1,9%2]|b   | PD|UNLIMITED|128M|(JobHeldUser)
    "#]]
    .assert_eq(&squeue("-o %i|%4j|%.3t|%L|%m|%R"));
    assert_eq!(squeue("-hr -S-i -O jobarrayid:"), "10_9\n10_1\n10_0\n9\n");
    assert_eq!(squeue("-h -t suspended") + &squeue("-h -p other"), "");
}

#[test]
fn sacct_lists_steps_after_their_job() {
    let sacct = |line| Sacct::parse(&words(line), &env(""), Clock::default()).unwrap().render(&listing());
    expect![[r#"
        JobID|JobName|State|ExitCode|NodeList
        9|a-rather-long-name|CANCELLED by 7|0:0|n[1-2]
        9.batch|batch|CANCELLED|0:15|n1
        9.0|a?b|COMPLETED|0:0|
        10_[0-1,9%2]|b|PENDING|0:0|None assigned
    "#]]
    .assert_eq(&sacct("-P -o jobid,JOBNAME,state,exit,nodelist"));
    assert_eq!(sacct("-X -Nn1 -o jobid%-3,state"), "Job      State \n--- ---------- \n9   CANCELLED+ \n");
    assert_eq!(sacct("-nPX --units=G -o reqmem"), "2G\n0.12G\n");
    assert_eq!(sacct("-np -Nn1 -j9.0 -o jobid"), "9.0|\n");
}

#[test]
fn sinfo_groups_nodes_by_the_fields_shown() {
    let node = |(host, used): (&str, f64)| {
        let cpus = |amount| [("cpus".to_owned(), amount)].into();
        NodeRow { host: host.into(), total: cpus(4.0), used: cpus(used), ..NodeRow::default() }
    };
    let nodes = [("n10", 0.0), ("n8", 0.5), ("n9", 0.0)].map(node).into();
    let cluster = ClusterView { nodes, ..ClusterView::default() };
    let sinfo = |line| Sinfo::parse(&words(line), &env(""), Clock::default()).unwrap().render(&cluster);
    expect![[r#"
        PARTITION AVAIL  TIMELIMIT  NODES  STATE NODELIST
        main*        up   infinite      1    mix n8
        main*        up   infinite      2   idle n[9-10]
    "#]]
    .assert_eq(&sinfo(""));
    assert_eq!(sinfo("-ho %P,%C"), "main*,1/11/0/12\n");
}

#[test]
fn an_empty_filter_never_cancels_everything() {
    for line in ["", "--user=", "-t PD --user=,", "-s USR1", "12.x"] {
        assert!(Scancel::parse(&words(line)).is_err(), "{line}");
    }
    assert_eq!(Scancel::parse(&words("--me -t SUSPENDED")).unwrap().controls(), []);
}

#[test]
fn scontrol_refuses_an_update_with_any_unknown_setting() {
    let parse = |line| Scontrol::parse(&words(line), &env(""), Clock::default()).map(|it| it.command);
    for line in ["update JobId=1 Nice=1 QOS=x", "update JobId=1 TimeLimit=+x", "suspend 1", "hold"] {
        assert!(parse(line).is_err(), "{line}");
    }
}

#[test]
fn a_filter_beside_a_step_cancels_no_job() {
    let controls = Scancel::parse(&words("--me 12.3")).unwrap().controls();
    let filter = Filter { jobs: vec![12.into()], is_mine: true, ..Filter::default() };
    assert_eq!(controls, [Control::new(filter, Action::Signal { signal: 9, target: SignalTarget::Step(3) })]);
}

#[test]
fn an_update_is_resolved_against_the_job() {
    let new_limit = |line: &str| {
        let parsed = Scontrol::parse(&words(&format!("update job {line}")), &env(""), Clock::default());
        let scontrol::Command::UpdateJobs(jobs, update) = parsed.unwrap().command else { panic!() };
        let mut listing = listing();
        listing.jobs[1].indices.insert(State::Pending, "0-9".parse().unwrap());
        listing.jobs.retain(|it| it.job.id == jobs[0].id);
        let Action::Update(update) = update.control(&jobs[0], &listing, Clock::default())?.action else {
            panic!()
        };
        Ok(update.time_limit_secs)
    };
    assert_eq!(new_limit("9 timelimit=3"), Ok(Some(180)));
    assert_eq!(new_limit("9 TimeLimit=+3"), Ok(Some(480)));
    assert_eq!(new_limit("9 TimeLimit-=5"), Err(UpdateError::NoTimeLeft(9)));
    assert_eq!(new_limit("10 TimeLimit+=5"), Err(UpdateError::Unlimited(10)));
    assert_eq!(new_limit("10_[0-1,9] TimeLimit=5"), Err(UpdateError::SharedSettings(10)));
    assert_eq!(new_limit("10_[0-1,9] StartTime=now"), Ok(None));
}
