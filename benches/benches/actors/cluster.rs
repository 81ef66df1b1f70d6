//! The time to place an actor on an agent, and to replace it after `kill -9`.

use std::time::Instant;

use libprocess::{Context, Message, Process};
use mesos_actors::{ActorRef, ActorTypes, Cluster, ConnectOptions};
use mesos_benches::host::eventually;
use mesos_benches::{Result, TIMEOUT, Target, masters, ms, note, percentile, row, sized};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize, Message)]
#[message(reply = u32)]
struct GetPid;

#[derive(Serialize, Deserialize)]
struct Probe;

impl Process for Probe {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.install_ask(|_, GetPid, _| std::process::id());
    }
}

pub(crate) fn types() -> ActorTypes {
    ActorTypes::new().register::<Probe>()
}

pub(crate) fn measure(types: ActorTypes) -> Result<()> {
    let mesos = masters::cluster()?.start();
    let cluster = Cluster::connect(types, ConnectOptions::new(&mesos.address())?)?;
    let pid_of = |actor: &ActorRef| cluster.node().ask(actor, GetPid, TIMEOUT).wait(TIMEOUT);
    let (mut placed, mut replaced) = (Vec::new(), Vec::new());
    for _ in 0..sized(41) {
        let start = Instant::now();
        let actor = cluster.spawn("probe", Probe, "cpus:1;mem:64")?;
        let first = pid_of(&actor)?;
        placed.push(ms(start));

        let start = Instant::now();
        kill(Pid::from_raw(first.cast_signed()), Signal::SIGKILL)?;
        // A request to the dying instance fails.
        (0..100)
            .find(|_| pid_of(&actor).is_ok_and(|pid| pid != first))
            .ok_or("the actor was not replaced")?;
        replaced.push(ms(start));
        actor.stop().wait(TIMEOUT)??;
        // Otherwise the next spawn would be timed together with the destruction of this container.
        eventually("the executor is gone", || {
            mesos.get("/state")["frameworks"][0].as_object().is_some_and(|it| it["executors"][0].is_null())
        })?;
    }
    note("size of the program", std::fs::metadata("/proc/self/exe")?.len() as f64 / 1e6, "MB");
    note("spawn until the first reply, with the download", placed.remove(0), "ms");
    row("spawn until the first reply, median", percentile(&mut placed, 0.5), "ms", Target::AtMost(30.0));
    row("kill -9 until the next reply, median", percentile(&mut replaced, 0.5), "ms", Target::AtMost(100.0));
    Ok(cluster.shutdown().wait(TIMEOUT)??)
}
