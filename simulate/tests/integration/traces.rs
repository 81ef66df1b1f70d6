//! Converts small files in the formats of the published traces.

use std::path::PathBuf;

use mesos_simulate::convert::{ConvertedTrace, Format, Sizes, convert};
use mesos_simulate::scenario::{Scenario, ScenarioError, trace};

const SIZES: Sizes = Sizes { cpus: 64, mem: 65_536, block: 128, rate: 20 };

fn read(format: Format, files: &[&str]) -> Result<ConvertedTrace, ScenarioError> {
    let dir = tempfile::tempdir().unwrap();
    let write = |(n, text): (usize, &&str)| -> PathBuf {
        let path = dir.path().join(format!("{n}.csv"));
        std::fs::write(&path, text).unwrap();
        path
    };
    let paths: Vec<_> = files.iter().enumerate().map(write).collect();
    convert(format, &paths, SIZES)
}

fn lines(converted: &ConvertedTrace) -> Vec<String> {
    converted.jobs.iter().map(|job| job.to_string()).collect()
}

#[test]
fn google_2011() {
    let tasks = "\
600000000,,7,0,,0,u,2,9,0.125,0.0625,0.1,0
600000000,,7,1,,0,u,2,9,0.125,0.0625,0.1,0
601000000,,7,0,5,1,u,2,9,0.125,0.0625,0.1,0
602000000,,7,0,5,2,u,2,9,0.125,0.0625,0.1,0
603000000,,7,0,5,1,u,2,9,0.125,0.0625,0.1,0
601000000,,7,1,5,1,u,2,9,0.125,0.0625,0.1,0
663000000,,7,0,5,4,u,2,9,0.125,0.0625,0.1,0
631000000,,7,1,5,4,u,2,9,0.125,0.0625,0.1,0
640000000,,8,0,,0,u,0,0,0.5,0.5,0.1,0
";
    let machines = "0,5,0,p,0.5,0.5\n0,6,0,p,0.5,0.5\n0,7,0,p,1,1\n9,7,1,p,,\n";
    let converted = read(Format::Google2011, &[tasks, machines]).unwrap();
    assert_eq!(lines(&converted), ["0,class-2,2,60 30,cpus:8;mem:4096"]);
    assert_eq!(converted.agents, [(2, "cpus:32;mem:32768".into()), (1, "cpus:64;mem:65536".into())]);
    assert_eq!(converted.n_incomplete, 1);
    let error = read(Format::Google2011, &["1,2,3\n"]).unwrap_err().to_string();
    assert!(
        error.contains("line 1: expected 13 columns of task_events or 6 of machine_events, found 3"),
        "{error}"
    );
}

#[test]
fn google_2019() {
    let line = |time: u64, kind: u8| {
        format!(
            r#"{{"time":"{time}","type":{kind},"collection_id":"9","scheduling_class":1,"instance_index":0,"machine_id":"3","resource_request":{{"cpus":0.25,"memory":0.5}}}}"#
        )
    };
    let tasks = [line(1_000_000, 0), line(2_000_000, 3), line(12_000_000, 6)].join("\n");
    let machines = r#"{"time":"0","machine_id":"3","type":1,"capacity":{"cpus":1,"memory":1}}"#;
    let converted = read(Format::Google2019, &[&tasks, machines]).unwrap();
    assert_eq!(lines(&converted), ["0,class-1,1,10,cpus:16;mem:32768"]);
    assert_eq!(converted.agents, [(1, "cpus:64;mem:65536".into())]);
}

#[test]
fn alibaba() {
    let tasks = "M1,3,j_1,1,Terminated,100,160,50,25\nR2_1,1,j_1,1,Running,160,0,100,1\n";
    let machines = "m_1,0,1,2,96,100,USING\nm_1,500,1,2,96,100,USING\n";
    let converted = read(Format::Alibaba2018, &[tasks, machines]).unwrap();
    assert_eq!(lines(&converted), ["0,batch,3,60,cpus:0.5;mem:16384"]);
    assert_eq!(converted.agents, [(1, "cpus:96;mem:65536".into())]);

    let pods = "name,cpu_milli,memory_mib,num_gpu,gpu_milli,gpu_spec,qos,pod_phase,creation_time,deletion_time,scheduled_time\n\
        p-0,12000,16384,1,1000,,LS,Running,10,110,20\np-1,6000,12288,0,0,,BE,Pending,20,,\n";
    let nodes = "sn,cpu_milli,memory_mib,gpu,model\nn-0,64000,262144,2,P100\n";
    let converted = read(Format::AlibabaGpu2023, &[pods, nodes]).unwrap();
    assert_eq!(lines(&converted), ["0,ls,1,90,cpus:12;mem:16384;gpus:1"]);
    assert_eq!(converted.agents, [(1, "cpus:64;mem:262144;gpus:2".into())]);
}

#[test]
fn swim() {
    // 300 MB are three blocks, and 15 s of reading.
    let sample = "job0\t5\t0\t300000000\t100000000\t0\njob1\t8\t3\t0\t0\t0\n";
    let converted = read(Format::Swim, &[sample]).unwrap();
    assert_eq!(
        lines(&converted),
        ["0,hadoop,4,5 5 5 5,cpus:1;mem:1024", "3,hadoop,1,0,cpus:1;mem:1024"]
            .map(|it| it.replace("5 5 5 5", "5"))
    );
    let full = "job0\tsort\t300000000\t0\t0\t1000\t60\t90\t0\t90\n";
    assert_eq!(lines(&read(Format::Swim, &[full]).unwrap()), ["0,hadoop,3,30,cpus:1;mem:1024"]);
}

#[test]
fn a_trace_runs_beside_the_jobs_of_its_scenario() {
    let dir = tempfile::tempdir().unwrap();
    let jobs = format!("{}\n0,ads,4,10,cpus:1;mem:64\n5,web,2,10 30,cpus:2;mem:64\n", trace::HEADER);
    std::fs::write(dir.path().join("jobs.csv"), jobs).unwrap();
    let path = dir.path().join("cluster.toml");
    let text = "trace = \"jobs.csv\"\n[[agents]]\nname = \"node\"\nresources = \"cpus:4;mem:1024\"\n";
    std::fs::write(&path, text).unwrap();
    let outcome = mesos_simulate::run(&Scenario::read(&path, &[]).unwrap(), &mut |_| {}).unwrap();
    let finished: Vec<_> = outcome.frameworks.iter().map(|it| (it.name.as_str(), it.n_finished)).collect();
    assert_eq!(finished, [("ads", 4), ("web", 2)]);
    // The job waits 5 s for the other job, and then for the next offers.
    assert!((35.0..39.0).contains(&outcome.frameworks[1].completions[0]), "{outcome:?}");

    std::fs::write(dir.path().join("jobs.csv"), format!("{}\n0,ads,4,10\n", trace::HEADER)).unwrap();
    let error = Scenario::read(&path, &[]).unwrap_err().to_string();
    assert!(error.contains("jobs.csv`, line 2: expected the five fields"), "{error}");
}
