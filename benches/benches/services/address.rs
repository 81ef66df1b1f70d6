//! The stable address of a service on three machines in network namespaces: lost requests and throughput.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4, TcpListener, TcpStream};
use std::sync::mpsc::{TryRecvError, channel};
use std::thread;
use std::time::{Duration, Instant};

use mesos_benches::host::eventually;
use mesos_benches::http::{Connection, JSON, get_json, request};
use mesos_benches::samples::{Measure, alternate};
use mesos_benches::{Result, Target, chosen_parts, is_full, masters, row, sized};
use mesos_testkit::{Cluster, Network, output_of, script};
use serde_json::{Value, json};

const MASTER: SocketAddr = SocketAddr::V4(SocketAddrV4::new(Ipv4Addr::new(10, 0, 0, 1), 5050));
const PUBLISHED: u16 = 8000;
const ROUTED_WORKER: Ipv4Addr = Ipv4Addr::new(10, 0, 1, 11);
const ROUTED_CLIENT: Ipv4Addr = Ipv4Addr::new(10, 0, 2, 254);
const REQUEST: &[u8] = b"GET / HTTP/1.1\r\nHost: web\r\n\r\n";
const RESPONSE: &[u8] = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok";
/// Below TCP's initial retransmission timeout, so that a dropped SYN counts as a lost request.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(900);

/// The service's program. It has no signal handler, so SIGTERM kills it at once.
pub(super) fn serve() -> io::Result<()> {
    for stream in TcpListener::bind("0.0.0.0:80")?.incoming() {
        let mut stream = stream?;
        thread::spawn(move || {
            while stream.read_exact(&mut [0; REQUEST.len()]).and_then(|()| stream.write_all(RESPONSE)).is_ok()
            {
            }
        });
    }
    Ok(())
}

/// An address of one of the workers, 1 to 3.
fn at(machine: u8, port: u16) -> SocketAddr {
    ([10, 0, 0, 10 + machine], port).into()
}

fn connect(to: SocketAddr) -> io::Result<TcpStream> {
    let stream = TcpStream::connect_timeout(&to, REQUEST_TIMEOUT)?;
    stream.set_read_timeout(Some(REQUEST_TIMEOUT)).map(|()| stream)
}

fn ask(mut stream: &TcpStream) -> io::Result<()> {
    stream.write_all(REQUEST)?;
    stream.read_exact(&mut [0; RESPONSE.len()])
}

fn get(path: &str) -> Value {
    get_json(MASTER, path).unwrap_or_default()
}

fn agent_on(machine: u8) -> Value {
    let is_it = |it: &&Value| it["hostname"] == format!("w{machine}") && it["active"] == true;
    get("/slaves")["slaves"].as_array().and_then(|all| all.iter().find(is_it).cloned()).unwrap_or_default()
}

fn app() -> Value {
    get("/services/v2/apps/shop/web")["app"].clone()
}

fn settle() -> io::Result<()> {
    eventually("no deployment is left", || get("/services/v2/deployments") == json!([]))
}

/// Deploys the service with the defaults of a Compose file, except for a shorter deadline.
fn deploy(command: &str, instances: usize, machines: &str) -> io::Result<()> {
    let app = json!([{
        "id": "/shop/web", "cmd": command, "instances": instances, "cpus": 0.1, "mem": 32,
        "constraints": [["hostname", "LIKE", format!("w[{machines}]")]],
        "networks": [{ "mode": "container/bridge" }],
        "container": { "type": "MESOS", "portMappings": [{ "containerPort": 80, "hostPort": 0 }] },
        "extensions": {
            "update": { "deadlineSeconds": 20 },
            "network": { "stack": true, "ports": [{ "published": PUBLISHED }] },
        },
    }]);
    let (headers, body) = ([JSON[0], ("Mesos-Extensions", "1")], app.to_string());
    Connection::open(MASTER)?.request(
        "PUT",
        "/services/v2/apps",
        &headers,
        body.as_bytes(),
        &mut Vec::new(),
    )?;
    settle()
}

/// Sends 200 requests a second during `event`, each on a new connection to the next machine, and prints the losses.
fn count_losses(what: &str, event: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
    let (running, stopped) = channel::<()>();
    let load = thread::spawn(move || {
        let (start, (report, results)) = (Instant::now(), channel());
        for n in (0u32..).take_while(|_| stopped.try_recv() == Err(TryRecvError::Empty)) {
            thread::sleep((n * Duration::from_millis(5)).saturating_sub(start.elapsed()));
            let (report, to) = (report.clone(), at(1 + (n % 3) as u8, PUBLISHED));
            // On its own thread, so that a timeout does not lower the rate.
            thread::spawn(move || report.send(connect(to).and_then(|it| ask(&it))));
        }
        drop(report);
        Vec::from_iter(results)
    });
    event()?;
    drop(running);
    let results = load.join().map_err(|_| io::Error::other("the load generator panicked"))?;
    let lost: Vec<_> = results.iter().filter_map(|it| it.as_ref().err()).collect();
    row(
        &format!("of {} requests, lost in {what}", results.len()),
        lost.len() as f64,
        "",
        Target::AtMost(0.0),
    );
    if let Some(error) = lost.first() {
        println!("  the first loss: {error}");
    }
    Ok(())
}

/// Returns the requests a second over 16 persistent connections.
fn throughput(to: SocketAddr) -> io::Result<f64> {
    let streams = (0..16).map(|_| connect(to)).collect::<io::Result<Vec<_>>>()?;
    let (start, mut n_requests) = (Instant::now(), 0);
    while start.elapsed() < Duration::from_millis(200) {
        streams.iter().try_for_each(|mut it| it.write_all(REQUEST))?;
        streams.iter().try_for_each(|mut it| it.read_exact(&mut [0; RESPONSE.len()]))?;
        n_requests += streams.len();
    }
    Ok(n_requests as f64 / start.elapsed().as_secs_f64())
}

/// Gives the client and machine 1 a second address each, between which the master's machine routes. It has no agent, so it
/// neither tracks connections nor filters packets.
fn route_through_master(cluster: &Cluster) {
    let (router, worker, client) = (MASTER.ip(), at(1, 0).ip(), Network::CLIENT);
    cluster.machines[0].sh(&format!(
        "cd /proc/sys/net/ipv4; echo 1 > ip_forward; echo 0 | tee conf/*/send_redirects
        ip route add {ROUTED_WORKER} via {worker}; ip route add {ROUTED_CLIENT} via {client}"
    ));
    cluster.machines[1]
        .sh(&format!("ip address add {ROUTED_WORKER} dev lo; ip route add {ROUTED_CLIENT} via {router}"));
    output_of(&mut script(&format!(
        "ip address add {ROUTED_CLIENT} dev lo; ip route add {ROUTED_WORKER} via {router} src {ROUTED_CLIENT}"
    )));
}

/// Compares the host port of the only instance, on machine 1, with the published port.
fn compare_throughput() -> io::Result<()> {
    let host_port = serde_json::from_value(app()["tasks"][0]["ports"][0].clone())?;
    let addresses = [at(1, host_port), at(1, PUBLISHED), (ROUTED_WORKER, host_port).into(), at(2, PUBLISHED)];
    let mut measures = addresses.map(|to| -> Measure<'_> { Box::new(move || Ok(throughput(to)?)) });
    let samples = alternate(15, &mut measures).map_err(|error| io::Error::other(error.to_string()))?;
    let (direct, local, routed, remote) = (&samples[0], &samples[1], &samples[2], &samples[3]);
    direct.print("a direct connection to the instance's host port", "requests/s");
    local
        .divided_by(direct)
        .print_ratio("  the stable address on the instance's machine", Target::AtLeast(0.9));
    routed.print("the same through a plain router", "requests/s");
    remote.divided_by(routed).print_ratio("  the stable address on another machine", Target::AtLeast(0.9));
    Ok(())
}

fn measure() -> io::Result<()> {
    let mut cluster = masters::cluster()?
        .network()
        .workers(3)
        .dedicated_masters()
        .master_flags(&["--services"])
        .agent_flags(&["--isolation=filesystem/linux,network/cni"])
        .start();
    settle()?;
    let program = format!("'{}' serve", std::env::current_exe()?.display());
    let version = |n: usize| format!("exec {program} {n}");
    deploy(&version(0), 1, "1")?;
    eventually("the service answers", || (1..=3).all(|n| connect(at(n, PUBLISHED)).is_ok()))?;
    route_through_master(&cluster);
    compare_throughput()?;

    deploy(&version(1), 3, "123")?;
    let last = 1 + sized(10);
    count_losses("ten upgrades", || (2..=last).try_for_each(|n| deploy(&version(n), 3, "123")))?;
    assert_eq!(app()["cmd"], version(last));
    count_losses("a crashing upgrade, until it has reverted", || {
        deploy(&format!("timeout 1 {program}"), 3, "123")?;
        eventually("the upgrade is reverted", || app()["cmd"] == version(last))?;
        settle()
    })?;
    count_losses("a restart of an agent", || {
        cluster.agents[1].kill();
        thread::sleep(Duration::from_secs(1));
        cluster.start_agent(1);
        eventually("the agent has reregistered", || agent_on(1)["reregistered_time"].is_number())?;
        thread::sleep(Duration::from_secs(2));
        Ok(())
    })?;
    count_losses("a drain", || {
        let id = app()["tasks"][0]["slaveId"].clone();
        let drain = json!({ "agent_id": { "value": id }, "max_grace_period": { "seconds": 600 } });
        request(MASTER, "POST", "/api/v1", &json!({ "type": "DRAIN_AGENT", "drain_agent": drain }))?;
        eventually("the instances have moved", || {
            app()["tasks"]
                .as_array()
                .is_some_and(|all| all.len() == 3 && all.iter().all(|it| it["slaveId"] != id))
        })
    })?;
    Ok(())
}

pub(super) fn bench() -> Result<()> {
    // Its time goes into waiting, which a smoke test cannot scale down.
    if !nix::unistd::geteuid().is_root() || !is_full() && chosen_parts().is_empty() {
        println!("skipped: `address` needs root, and is not part of the smoke test");
        return Ok(());
    }
    // On its own thread, so that the other parts keep their namespaces.
    Ok(thread::spawn(measure).join().map_err(|_| "the bench `address` panicked")??)
}
