//! Nomad with its state on disk, and the `raw_exec` driver, which does not isolate tasks.

use std::net::SocketAddr;
use std::process::{Child, Stdio};
use std::time::Instant;

use mesos_benches::host::remove_cgroups;
use mesos_benches::http::{get_json, request};
use mesos_benches::shell::Shell;
use mesos_benches::{Result, ms};
use mesos_testkit::free_port;
use serde_json::{Value, json};

use crate::tasks::{self, Runner};
use crate::{FAILOVER, METRICS, N_ROUNDS, Results, is_chosen, repeat, shell, until};

/// A server or a client. It is killed on drop, with all its tasks.
struct Agent {
    process: Child,
    http: SocketAddr,
    rpc_port: u16,
}

impl Agent {
    /// Starts the `nth` of the servers that gossip on `serf_ports`.
    fn server(serf_ports: &[u16], nth: usize) -> Result<Agent> {
        let servers: Vec<_> = serf_ports.iter().map(|port| format!("127.0.0.1:{port}")).collect();
        let join = json!({"retry_join": servers, "retry_interval": "200ms"});
        Agent::start(
            serf_ports[nth],
            "server",
            json!({"enabled": true, "bootstrap_expect": servers.len(), "server_join": join}),
        )
    }

    fn client(server: &Agent) -> Result<Agent> {
        let settings = json!({
            "enabled": true,
            "servers": [format!("127.0.0.1:{}", server.rpc_port)],
            "network_interface": "lo",
            "cpu_total_compute": 64_000,
            "memory_total_mb": 65_536,
            // Garbage collection would compete with the tasks.
            "gc_max_allocs": 10_000,
            "gc_disk_usage_threshold": 100,
            "options": {
                "driver.allowlist": "raw_exec",
                "fingerprint.denylist": "env_aws,env_azure,env_digitalocean,env_gce",
            },
        });
        Agent::start(free_port(), "client", settings)
    }

    fn start(serf_port: u16, role: &str, settings: Value) -> Result<Agent> {
        let (shell, http_port, rpc_port) = (nomad_shell()?, free_port(), free_port());
        let configuration = json!({
            "name": format!("{role}-{serf_port}"),
            "data_dir": shell.directory.join("data"),
            "log_level": "error",
            "disable_update_check": true,
            "bind_addr": "127.0.0.1",
            "advertise": {"http": "127.0.0.1", "rpc": "127.0.0.1", "serf": "127.0.0.1"},
            "ports": {"http": http_port, "rpc": rpc_port, "serf": serf_port},
            "plugin": [{"raw_exec": [{"config": [{"enabled": true}]}]}],
            role: settings,
        });
        std::fs::write(shell.directory.join("agent.json"), configuration.to_string())?;
        // Tasks and their mounts would outlive the agent, but not its namespaces.
        let script = r#"exec unshare --pid --mount-proc --kill-child "$NOMAD" agent -config=agent.json"#;
        let process = shell.command(script).stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
        Ok(Agent { process, http: ([127, 0, 0, 1], http_port).into(), rpc_port })
    }

    /// Returns how many allocations of a job are in `state`.
    fn count(&self, job: &str, state: &str) -> Result<usize> {
        let summary = get_json(self.http, &format!("/v1/job/{job}/summary"))?;
        Ok(summary["Summary"]["group"][state].as_u64().ok_or("Nomad's job summary has no counts")? as usize)
    }

    fn register(&self, job: &Value) -> Result<()> {
        Ok(request(self.http, "POST", "/v1/jobs", job)?)
    }
}

impl Drop for Agent {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

fn nomad_shell() -> Result<Shell> {
    Ok(Shell { env: vec![("NOMAD", std::env::var("NOMAD").unwrap_or("nomad".to_owned()))], ..shell()? })
}

fn job(id: &str, kind: &str, count: usize, command: &str) -> Value {
    json!({"Job": {"ID": id, "Type": kind, "TaskGroups": [{
        "Name": "group",
        "Count": count,
        "EphemeralDisk": {"SizeMB": 10},
        "RestartPolicy": {"Attempts": 0, "Mode": "fail"},
        "ReschedulePolicy": {"Attempts": 0, "Unlimited": false},
        "Tasks": [{
            "Name": "task",
            "Driver": "raw_exec",
            "Config": {"command": "/bin/sh", "args": ["-c", command]},
            "Resources": {"CPU": 100, "MemoryMB": 32},
            "LogConfig": {"MaxFiles": 1, "MaxFileSizeMB": 1},
        }],
    }]}})
}

fn service(id: &str, count: usize) -> Value {
    job(id, "service", count, "exec sleep 9999")
}

pub(crate) fn bench(results: &mut Results) -> Result<()> {
    let shell = nomad_shell()?;
    let version = match shell.run(r#""$NOMAD" version"#) {
        Ok(text) => text.lines().next().unwrap_or_default().replace(" v", " "),
        Err(error) if std::env::var_os("NOMAD").is_some() => return Err(error),
        Err(_) => {
            results.note("Nomad is not installed".to_owned());
            return Ok(());
        }
    };
    results.note(format!("{version}: nomad job run, with raw_exec, which does not isolate"));
    // The names are fixed, so cgroups that exist already belong to another client.
    let owns_cgroups = shell.run("ls -d /sys/fs/cgroup/nomad.slice || ls -d /sys/fs/cgroup/*/nomad").is_err();
    on_one_agent(results, &shell)?;
    if owns_cgroups {
        until("Nomad's tasks are killed", || Ok(remove_cgroups("nomad") && remove_cgroups("nomad.slice")))?;
    }
    if is_chosen("failover", &METRICS) {
        results.add(FAILOVER, "Nomad", repeat(N_ROUNDS, fail_over)?);
    }
    Ok(())
}

fn on_one_agent(results: &mut Results, shell: &Shell) -> Result<()> {
    let (agent, mut n_jobs) = (Agent::server(&[free_port()], 0)?, 0);
    // A client that is too early tries again only after 15 s.
    until("Nomad's server has a key", || {
        Ok(get_json(agent.http, "/.well-known/jwks.json").is_ok_and(|it| it["keys"][0].is_object()))
    })?;
    let _client = Agent::client(&agent)?;
    until("Nomad's client is ready", || {
        Ok(get_json(agent.http, "/v1/nodes").is_ok_and(|nodes| nodes[0]["Status"] == "ready"))
    })?;
    let run = |program: &str, n| {
        n_jobs += 1;
        let id = format!("job-{n_jobs}");
        std::fs::write(shell.directory.join("job.json"), job(&id, "batch", n, program).to_string())?;
        let start = Instant::now();
        // Without `-detach`, the client polls once per second, and only until the tasks are placed.
        shell.run(&format!(
            r#"exec "$NOMAD" job run -address=http://{} -detach -json job.json"#,
            agent.http
        ))?;
        until("Nomad's tasks end", || Ok(agent.count(&id, "Complete")? + agent.count(&id, "Failed")? == n))?;
        Ok((ms(start), agent.count(&id, "Complete")?))
    };
    // Its tasks and its service take half a minute each.
    tasks::measure(results, &mut [Runner { system: "Nomad", run: Box::new(run) }], 1)?;
    if is_chosen("service", &METRICS) {
        agent.register(&service("service", 0))?;
        let scale = |n| agent.register(&service("service", n));
        results.run_service("Nomad", scale, || agent.count("service", "Running"))?;
    }
    Ok(())
}

/// Returns the seconds from the kill until a job is registered.
fn fail_over() -> Result<f64> {
    let ports = [free_port(), free_port(), free_port()];
    let mut servers = (0..3).map(|n| Agent::server(&ports, n)).collect::<Result<Vec<_>>>()?;
    until("Nomad accepts a job", || Ok(servers[0].register(&service("service", 0)).is_ok()))?;
    let has_job = |server: &Agent| get_json(server.http, "/v1/job/service?stale").is_ok();
    until("all of Nomad's servers have the job", || Ok(servers.iter().all(has_job)))?;
    let (leader, killed) = (get_json(servers[0].http, "/v1/status/leader")?, Instant::now());
    servers.retain(|it| leader != format!("127.0.0.1:{}", it.rpc_port));
    if servers.len() != 2 {
        return Err(format!("Nomad's leader {leader} is not one of its servers").into());
    }
    until("Nomad accepts a job", || Ok(servers.iter().any(|it| it.register(&service("new", 0)).is_ok())))?;
    let took = ms(killed) / 1e3;
    servers[0].count("new", "Running").map(|_| took)
}
