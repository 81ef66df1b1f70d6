//! `cargo bench -p mesos-benches --bench growth [-- agents | tasks | apps | jobs]`: the cost of one event with 1,000, 10,000 and
//! 100,000 agents, tasks, apps or waiting jobs. A run of all parts rewrites `docs/pictures/growth.svg`.
//!
//! A cost is the CPU time of the [simulated cluster](mesos_benches::simulated) from the event until its consequences are
//! handled. It is the lower quartile of the samples, because many of them coincide with periodic work. That work is
//! printed as "an idle second".
//!
//! - `agents`: the framework holds an offer for every agent.
//! - `tasks`: on 1,000 agents.
//! - `apps`: with one instance each, on 100 agents. The apps have no service port, because there are only 10,001, and
//!   `--max_store_size` is raised to 1 GB.
//! - `jobs`: of ten users, on 100 agents that are full. "Run" is the mean per job while the queue alone, without a
//!   master or a store, works off that many jobs, 64 at a time.

mod plot;

use std::time::Duration;

use libprocess::http::Method;
use mesos_api::resources::Resources;
use mesos_batch_api::QUEUE_PATH;
use mesos_benches::simulated::{Cluster, Framework, STEP, expect};
use mesos_benches::{Result, Target, daemons, is_full, note, percentile, print_load, row, runs};
use mesos_simulate::queue::{self, Nodes, Policy};
use nix::time::ClockId;
use serde_json::{Value, json};

/// The same global allocator as in the `mesos` binary.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The bound for the cost at the largest size, relative to the smallest. A logarithm grows by 1.7, and the rest allows for
/// cache misses. Linear growth would be 100.
const GROWTH_MAX: f64 = 3.0;
/// The quantile of the samples that counts as the cost.
const QUANTILE: f64 = 0.25;
/// Enough virtual time for a change to an app, including the publication of its endpoints.
const APP_STEP: Duration = Duration::from_millis(180);

/// The costs of several events in one dimension.
struct Panel {
    title: &'static str,
    /// For each event, the microseconds at each size.
    curves: Vec<(&'static str, Vec<(usize, f64)>)>,
}

impl Panel {
    fn add(&mut self, event: &'static str, size: usize, us: f64) {
        note(&format!("{size:>8}: {event}"), us, "µs");
        match self.curves.iter_mut().find(|(name, _)| *name == event) {
            Some((_, points)) => points.push((size, us)),
            None => self.curves.push((event, vec![(size, us)])),
        }
    }

    /// Adds the cost of `run`, which gets the number of the sample.
    fn measure(
        &mut self,
        event: &'static str,
        size: usize,
        mut run: impl FnMut(usize) -> Result<()>,
    ) -> Result<()> {
        let mut costs = (0..n_samples()).map(|n| cpu_us(|| run(n))).collect::<Result<Vec<_>>>()?;
        self.add(event, size, percentile(&mut costs, QUANTILE));
        Ok(())
    }
}

fn n_samples() -> usize {
    if is_full() { 41 } else { 2 }
}

/// Returns `full`, or `short` in a smoke test.
fn either(full: usize, short: usize) -> usize {
    if is_full() { full } else { short }
}

fn sizes() -> &'static [usize] {
    if is_full() { &[1_000, 10_000, 100_000] } else { &[10, 20] }
}

fn cpu_us(work: impl FnOnce() -> Result<()>) -> Result<f64> {
    let start = ClockId::CLOCK_THREAD_CPUTIME_ID.now()?;
    work()?;
    Ok(Duration::from(ClockId::CLOCK_THREAD_CPUTIME_ID.now()? - start).as_secs_f64() * 1e6)
}

fn idle(cluster: &mut Cluster, size: usize) -> Result<()> {
    let n_secs = either(5, 0) as u64;
    let us = cpu_us(|| {
        cluster.sim.run_for(Duration::from_secs(n_secs));
        Ok(())
    })?;
    note(&format!("{size:>8}: an idle second"), us / n_secs as f64, "µs");
    Ok(())
}

fn main() {
    daemons::run(|| {
        print_load();
        let parts = [
            ("agents", "The master, by agents", agents as fn(&mut Panel) -> _),
            ("tasks", "The master, by running tasks", tasks),
            ("apps", "The services scheduler, by apps", apps),
            ("jobs", "The batch queue, by waiting jobs", jobs),
        ];
        let mut panels = Vec::new();
        for (_, title, part) in parts.into_iter().filter(|(name, ..)| runs(name)) {
            println!("{title}");
            let mut panel = Panel { title, curves: Vec::new() };
            part(&mut panel)?;
            for (event, points) in &panel.curves {
                let growth = points[points.len() - 1].1 / points[0].1;
                row(&format!("  growth: {event}"), growth, "x", Target::AtMost(GROWTH_MAX));
            }
            panels.push(panel);
        }
        mesos_benches::plot::save("growth.svg", &plot::draw(&panels)?)
    })
}

fn master_events(panel: &mut Panel, cluster: &mut Cluster, framework: &Framework, size: usize) -> Result<()> {
    panel.measure("offer", size, |_| framework.decline(cluster, 1))?;
    panel.measure("launch", size, |_| framework.launch(cluster, 1))?;
    panel.measure("kill and its update", size, |_| framework.kill(cluster, 1))?;
    idle(cluster, size)
}

fn agents(panel: &mut Panel) -> Result<()> {
    const EACH: &str = "cpus:10;mem:10240";
    let (cluster, mut n_agents) = (&mut Cluster::start()?, 0);
    let framework = Framework::start(cluster)?;
    for &size in sizes() {
        while n_agents < size {
            // More at once would be told to come back later.
            let n = (size - n_agents).min(1_000);
            let n_offers = framework.counts(cluster).n_offers + n;
            cluster.add_agents(n, EACH)?;
            cluster.run_until("all agents are offered", |it| framework.counts(it).n_offers == n_offers)?;
            n_agents += n;
        }
        master_events(panel, cluster, &framework, size)?;
        panel.measure("new agent", size, |_| {
            let n_offers = framework.counts(cluster).n_offers + 1;
            cluster.add_agents(1, EACH)?;
            n_agents += 1;
            cluster.run_until("the agent is offered", |it| framework.counts(it).n_offers == n_offers)
        })?;
    }
    Ok(())
}

/// Starts `n_agents` agents, and a framework that holds an offer for each.
fn offered_cluster(n_agents: usize, each: &str) -> Result<(Cluster, Framework)> {
    let mut cluster = Cluster::start()?;
    cluster.add_agents(n_agents, each)?;
    let framework = Framework::start(&mut cluster)?;
    cluster.run_until("all agents are offered", |it| framework.counts(it).n_offers == n_agents)?;
    Ok((cluster, framework))
}

fn tasks(panel: &mut Panel) -> Result<()> {
    let n_agents = either(1_000, 10);
    let (cluster, framework) = &mut offered_cluster(n_agents, "cpus:128;mem:131072")?;
    for &size in sizes() {
        while framework.counts(cluster).n_running < size {
            framework.launch(cluster, n_agents)?;
        }
        master_events(panel, cluster, framework, size)?;
    }
    Ok(())
}

fn app(n: usize) -> Value {
    json!({"id": format!("/app-{n}"), "cmd": "sleep infinity", "cpus": 0.1, "mem": 32, "portDefinitions": []})
}

fn finish_deployments(cluster: &mut Cluster) -> Result<()> {
    cluster.run_until("no deployment is left", |it| {
        it.sim.run_for(Duration::from_millis(500));
        it.call(Method::GET, "/services/v2/deployments", &Value::Null).is_ok_and(|it| it == json!([]))
    })
}

fn apps(panel: &mut Panel) -> Result<()> {
    const APPS: &str = "/services/v2/apps";
    let (cluster, mut n_apps) = (&mut Cluster::start()?, 0);
    cluster.add_agents(either(100, 2), "cpus:200;mem:65536")?;
    cluster.host_services()?;
    finish_deployments(cluster)?;
    let n_running = |cluster: &mut Cluster, n: usize| -> Result<usize> {
        let shown = cluster.call(Method::GET, &format!("{APPS}/app-{n}"), &Value::Null)?;
        Ok(shown["app"]["tasksRunning"].as_u64().unwrap_or_default() as usize)
    };
    let change = |cluster: &mut Cluster, method, path: &str, body: Value, n: usize, n_instances: usize| {
        cluster.call(method, path, &body)?;
        cluster.sim.run_for(APP_STEP);
        expect("running instances", n_running(cluster, n)?, n_instances)
    };
    for &size in sizes() {
        let first = n_apps;
        while n_apps < size {
            let end = size.min(n_apps + 4_000);
            cluster.call(Method::PUT, APPS, &(n_apps..end).map(app).collect())?;
            finish_deployments(cluster)?;
            n_apps = end;
        }
        panel.measure("read an app", size, |n| expect("instances", n_running(cluster, first + n)?, 1))?;
        // The events take turns. Otherwise the periodic reconciliation of all tasks, which takes 5 s at the largest size, could
        // coincide with most samples of one event.
        let mut costs = [const { Vec::new() }; 3];
        for (old, new) in (first..).zip(size..).take(n_samples()) {
            let (path, tasks) = (format!("{APPS}/app-{old}"), format!("{APPS}/app-{old}/tasks"));
            costs[0].push(cpu_us(|| change(cluster, Method::DELETE, &tasks, Value::Null, old, 1))?);
            costs[1].push(cpu_us(|| change(cluster, Method::PUT, &path, json!({"instances": 2}), old, 2))?);
            costs[2].push(cpu_us(|| change(cluster, Method::POST, APPS, app(new), new, 1))?);
        }
        for (event, costs) in
            ["replace an instance", "scale an app", "create an app"].into_iter().zip(&mut costs)
        {
            panel.add(event, size, percentile(costs, QUANTILE));
        }
        n_apps += n_samples();
        finish_deployments(cluster)?;
        idle(cluster, size)?;
    }
    Ok(())
}

fn submission(n: usize) -> Value {
    let program = json!({"command": {"argv": ["sleep", n.to_string()]}});
    json!({"key": n.to_string(), "user": format!("user{}", n % 10), "program": program})
}

fn jobs(panel: &mut Panel) -> Result<()> {
    let n_agents = either(100, 2);
    let (cluster, framework) = &mut offered_cluster(n_agents, Framework::TASK)?;
    framework.launch(cluster, n_agents)?;
    cluster.host_queue()?;
    let [submit, query, control] = ["submit", "query", "control"].map(|it| format!("{QUEUE_PATH}/{it}"));
    cluster
        .run_until("the queue accepts a job", |it| it.call(Method::POST, &submit, &submission(0)).is_ok())?;
    let mut n_jobs = 1;
    for &size in sizes() {
        while n_jobs < size {
            let end = size.min(n_jobs + 500);
            let sent: Vec<_> =
                (n_jobs..end).map(|n| cluster.request(Method::POST, &submit, &submission(n))).collect();
            sent.into_iter().try_for_each(|it| cluster.response(it).map(drop))?;
            n_jobs = end;
        }
        let mut post = |path: &str, body: Value| -> Result<Value> {
            let response = cluster.call(Method::POST, path, &body)?;
            cluster.sim.run_for(STEP);
            Ok(response)
        };
        let mut ids = Vec::new();
        panel.measure("submit a job", size, |n| {
            ids.push(post(&submit, submission(size + n))?["id"].take());
            Ok(())
        })?;
        n_jobs += n_samples();
        let n_in = |list: &Value| list.as_array().map_or(0, Vec::len);
        panel.measure("list a job", size, |n| {
            expect("jobs", n_in(&post(&query, json!({"filter": {"jobs": [{"id": ids[n]}]}}))?["jobs"]), 1)
        })?;
        panel.measure("cancel a job", size, |n| {
            let response = post(&control, json!({"filter": {"jobs": [{"id": ids[n]}]}, "action": "cancel"}))?;
            expect("cancelled jobs", n_in(&response["changed"]), 1)
        })?;
        panel.add("run a job", size, work_off(size)?);
        idle(cluster, size)?;
    }
    Ok(())
}

/// Returns the mean microseconds to submit, start and end one of `n_jobs` jobs that all arrive at once.
fn work_off(n_jobs: usize) -> Result<f64> {
    let lines = (0..n_jobs).map(|n| format!("0,user{},1,60,cpus:1;mem:64\n", n % 10));
    let path = daemons::scratch()?.join("trace.csv");
    std::fs::write(
        &path,
        format!("{}\n{}", mesos_simulate::scenario::trace::HEADER, lines.collect::<String>()),
    )?;
    let jobs = queue::read_trace(&path)?;
    let nodes = Nodes { count: 4, resources: Resources::parse("cpus:16;mem:4096", "*")?.scalar_quantities() };
    let run = || expect("runs", queue::replay(&jobs, &nodes, Policy::Queue).waits(1).len(), n_jobs);
    Ok(cpu_us(run)? / n_jobs as f64)
}
