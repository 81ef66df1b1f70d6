//! `cargo bench -p mesos-benches --bench soak [-- 8hrs]`: looks for leaks in a cluster under constant churn.
//! Runs for an hour, or the given duration, and writes `soak.svg` next to the binary. Needs the release
//! binary: run `cargo build --release` first.
//!
//! Three masters with the services scheduler and one agent run as separate processes; 200 more agents are
//! emulated. All agents are saturated with two-second tasks. Each round replaces an agent, registers and
//! tears down a framework, upgrades an app, and reads the views.
//!
//! A master drops its state when it loses leadership, which would hide a leak, so the leader changes only in
//! the first half.

use std::net::SocketAddr;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use mesos_benches::daemons::{Daemon, eventually, free_port, scratch};
use mesos_benches::emulated::{Frameworks, Group, Load, Racks};
use mesos_benches::http::{get_json, request};
use mesos_benches::plot::{Curve, over_time};
use mesos_benches::{
    Result, Target, chosen_parts, daemons, is_full, note, percentile, print_load, row, sized,
};
use mesos_plot::{BLUE, svg, write};
use plotters::style::Color as _;
use serde_json::json;

const ROUND: Duration = Duration::from_millis(250);
const ROUNDS_PER_LEADER: usize = 60;
/// The values sampled in each round.
const CAPTIONS: [&str; 6] = [
    "memory of all masters, MB",
    "memory of the agent, MB",
    "descriptors of all masters",
    "descriptors of the agent",
    "overhead of a launch, ms",
    "threads of the agent",
];

fn main() {
    daemons::run(bench)
}

fn bench() -> Result<()> {
    let usual = Duration::from_secs(if is_full() { 3600 } else { 1 });
    let length = chosen_parts().first().map_or(Ok(usual), |text| mesos_api::duration::parse(text))?;
    print_load();
    let mut masters = Group::start(&["--services", "--services_port=0", "--allocation_interval=10ms"])?;
    let racks = Racks::start(&masters, sized(200), "cpus:10;mem:10240")?;
    let (list, work_dir) =
        (format!("--master={}", masters.list()), format!("--work_dir={}", scratch()?.display()));
    let flags = ["agent", &list, &work_dir, "--resources=cpus:10;mem:10240", "--gc_delay=30secs"];
    let agent = Daemon::start(&flags, free_port()?)?;
    let frameworks = Frameworks::start(&masters, 3, Load { mean_ms: 2_000.into(), ..Load::default() })?;
    let (start, mut curves) = (Instant::now(), CAPTIONS.map(|_| Curve::new()));
    for round in (0..).take_while(|round| *round == 0 || start.elapsed() < length) {
        if round % ROUNDS_PER_LEADER == 0 && start.elapsed() < length / 2 {
            masters.transfer()?;
        }
        racks.replace(round);
        upgrade(masters.leader().address, round)?;
        get_json(masters.leader().address, "/views/tasks")?;
        let values = sample(&masters, &agent, &frameworks)?;
        curves
            .iter_mut()
            .zip(values)
            .for_each(|(curve, value)| curve.push((start.elapsed().as_secs_f64(), value)));
        if is_full() && round % 200 == 0 {
            eprintln!(
                "{} of {} min: the masters have {:.0} MB",
                start.elapsed().as_secs() / 60,
                length.as_secs() / 60,
                values[0]
            );
        }
        std::thread::sleep(ROUND);
    }
    note("rounds", curves[0].len() as f64, "");
    note("tasks", frameworks.load.n_started.load(Relaxed) as f64, "");
    report(&curves, start.elapsed().as_secs_f64())
}

/// Starts a rolling upgrade of an app and waits for it to finish.
fn upgrade(leader: SocketAddr, round: usize) -> Result<()> {
    let app = json!({
        "cmd": "sleep infinity", "instances": 2, "cpus": 1, "mem": 1024, "portDefinitions": [], "backoffSeconds": 0,
        "env": {"ROUND": round.to_string()},
    });
    // Retry: after a leader change the scheduler may still be starting.
    eventually("the app is changed", || request(leader, "PUT", "/services/v2/apps/soak", &app).is_ok())?;
    Ok(eventually("the upgrade finishes", || {
        get_json(leader, "/services/v2/deployments").is_ok_and(|it| it == json!([]))
    })?)
}

fn sample(masters: &Group, agent: &Daemon, frameworks: &Frameworks) -> Result<[f64; 6]> {
    let (mut bytes, mut n_descriptors) = (0, 0);
    for master in masters.running() {
        bytes += master.resident_bytes()?;
        n_descriptors += master.n_descriptors()?;
    }
    Ok([
        bytes as f64 / 1e6,
        agent.resident_bytes()? as f64 / 1e6,
        n_descriptors as f64,
        agent.n_descriptors()? as f64,
        frameworks.overhead()?.as_secs_f64() * 1e3,
        agent.n_threads()? as f64,
    ])
}

/// In each half of the run, compares the last third with the middle third. The first third is warm-up, while
/// histories and caches fill.
fn report(curves: &[Curve; 6], end: f64) -> Result<()> {
    for (caption, curve) in CAPTIONS.iter().zip(curves) {
        let median = |sixth: f64| {
            let within = curve.iter().filter(|(at, _)| (at / end * 6.0).ceil() == sixth);
            percentile(&mut within.map(|(_, value)| *value).collect::<Vec<_>>(), 0.5)
        };
        note(caption, median(6.0), "at the end");
        row("  growth while leaders change", median(3.0) / median(2.0), "times", Target::AtMost(1.1));
        row("  growth under one leader", median(6.0) / median(5.0), "times", Target::AtMost(1.1));
    }
    let picture = svg(|head, body| {
        write(head, "Soak test".to_owned(), (8, 0), 26)?;
        write(head, "In the first half, the leader changes repeatedly.".to_owned(), (8, 40), 17)?;
        for ((area, caption), curve) in body.split_evenly((3, 2)).iter().zip(CAPTIONS).zip(curves) {
            over_time(area, caption, end, vec![(curve.clone(), BLUE.stroke_width(1))])?;
        }
        Ok(())
    })?;
    let path = daemons::binary()?.with_file_name("soak.svg");
    std::fs::write(&path, picture)?;
    println!("drawn: {}", path.display());
    Ok(())
}
