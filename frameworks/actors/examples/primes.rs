//! Counts the primes below 100,000 with four actors: in this process, or on the cluster in `MESOS_MASTER`.

use std::ops::Range;
use std::process::ExitCode;
use std::time::Duration;

use libprocess::{Context, Future, Message, Process};
use mesos_actors::{ActorTypes, Cluster};
use serde::{Deserialize, Serialize};

const TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Serialize, Deserialize, Message)]
#[message(reply = usize)]
struct CountPrimes(Range<u64>);

/// An ordinary actor. It is serializable, because its initial state travels to an agent.
#[derive(Serialize, Deserialize)]
struct Worker;

impl Process for Worker {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.install_ask(|_worker, CountPrimes(numbers), _ctx| numbers.filter(|&n| is_prime(n)).count());
    }
}

fn is_prime(n: u64) -> bool {
    n >= 2 && (2..=n.isqrt()).all(|divisor| !n.is_multiple_of(divisor))
}

fn count_primes(types: ActorTypes) -> Result<usize, Box<dyn std::error::Error>> {
    let cluster = Cluster::from_env(types)?;
    let mut counts = Vec::new();
    for n in 0..4 {
        let worker = cluster.spawn(&format!("worker-{n}"), Worker, "cpus:0.25;mem:64")?;
        // The request waits until the worker is running.
        counts.push(cluster.node().ask(&worker, CountPrimes(n * 25_000..(n + 1) * 25_000), TIMEOUT));
    }
    let counts = Future::all(counts).wait(TIMEOUT)?;
    cluster.shutdown().wait(TIMEOUT)??;
    Ok(counts.iter().sum())
}

fn main() -> ExitCode {
    // On an agent, this runs one worker, and does not return.
    let types = ActorTypes::new().register::<Worker>().run_if_executor();
    match count_primes(types) {
        Ok(count) => println!("{count} primes below 100000"),
        Err(error) => {
            eprintln!("error: {error}");
            return ExitCode::FAILURE;
        }
    }
    ExitCode::SUCCESS
}
