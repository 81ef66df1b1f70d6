//! The cost of TLS, authentication, authorization and the audit log: a cluster from `mesos init` against a cluster
//! without authentication. Both agents have the same isolators, and the rounds alternate between the clusters.

use std::net::SocketAddr;
use std::process::Command;
use std::time::Instant;

use libprocess::Tls;
use mesos_benches::daemons::{self, Daemon};
use mesos_benches::{Result, TIMEOUT, Target, is_full, note, percentile, rate, row, sized};
use mesos_client::HttpClient;
use mesos_testkit::{ManagedCluster, capture};

const ISOLATION: &str = "isolation=posix/cpu,posix/mem";
const RESOURCES: &str = "resources=cpus:100;mem:100000";

fn main() {
    daemons::run(|| {
        let [isolation, resources] = [ISOLATION, RESOURCES].map(|it| format!("--agent_flag={it}"));
        let secure = ManagedCluster::start_with(&[&isolation, &resources]);
        let [master_dir, agent_dir] =
            [daemons::scratch()?, daemons::scratch()?].map(|it| format!("--work_dir={}", it.display()));
        let open = Daemon::master(&[&master_dir])?;
        let _agent =
            Daemon::agent(&open, &[&agent_dir, &format!("--{ISOLATION}"), &format!("--{RESOURCES}")])?;

        let open_command = || {
            let mut command = mesos_testkit::mesos();
            command.env("MESOS_MASTER", open.address.to_string());
            command
        };
        compare("launches", || launches(open_command()), || launches(secure.admin().command()))?;

        let tls = Tls::anonymous(Some(secure.master_keys.join("authority.crt")));
        let client =
            HttpClient::new().with_tls(&tls)?.with_authorization(format!("Bearer {}", secure.admin().token));
        let address = SocketAddr::from(([127, 0, 0, 1], secure.master_port));
        for path in ["/slaves", "/views/tasks", "/state"] {
            let open = || reads(&HttpClient::new(), open.address, path);
            compare(&format!("reads of {path}"), open, || reads(&client, address, path))?;
        }
        Ok(())
    })
}

/// Prints the median rate of each cluster, and their ratio.
fn compare(what: &str, open: impl Fn() -> Result<f64>, secure: impl Fn() -> Result<f64>) -> Result<()> {
    let mut rates = [Vec::new(), Vec::new()];
    for _ in 0..if is_full() { 5 } else { 1 } {
        rates[0].push(open()?);
        rates[1].push(secure()?);
    }
    let [open, secure] = rates.map(|mut rates| percentile(&mut rates, 0.5));
    note(&format!("{what}, without authentication"), open, "/s");
    row(&format!("{what}, secure"), secure / open, "of that", Target::AtLeast(0.9));
    Ok(())
}

/// Tasks per second, from the start of `mesos execute` until all have finished.
fn launches(mut mesos: Command) -> Result<f64> {
    let (n, start) = (sized(100u64), Instant::now());
    let output = capture(mesos.args([
        "execute",
        "--command=true",
        "--resources=cpus:0.1;mem:32",
        &format!("--instances={n}"),
    ]));
    if output.code != Some(0) {
        return Err(format!("mesos execute failed: {output:?}").into());
    }
    Ok(rate(n, start.elapsed()))
}

/// Sequential requests per second on one connection.
fn reads(client: &HttpClient, master: SocketAddr, path: &str) -> Result<f64> {
    let mut connection = client.connect(&master.into(), TIMEOUT)?;
    let (n, start) = (sized(500u64), Instant::now());
    for _ in 0..n {
        connection.request("GET", path, &[], b"")?.into_text()?.into_ok_body()?;
    }
    Ok(rate(n, start.elapsed()))
}
