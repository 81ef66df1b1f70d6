//! `cargo bench --workspace --bench actors`: compares libprocess with actix, ractor and kameo.
//!
//! Each library implements the same ping-pong actor, a player, in its own file. All mailboxes are unbounded.
//!
//! - Ping-pong: two players pass balls back and forth. One ball measures message latency, a thousand measure
//!   throughput.
//! - Lifecycle: a thread outside the library spawns a player and sends it a ball, and the player terminates.
//!
//! Each is measured with a synchronous and with an async handler. In actix, the async one is an `AtomicResponse`, which has the actor
//! to itself as well. ractor and kameo have only async handlers.
//!
//! With two threads, actix pins one player to each, and so does the default placement of libprocess. ractor and kameo leave
//! placement to tokio, which may run both on one thread.
//!
//! That is the part `local`. The part `cluster` places actors on an agent, and `remote` builds and runs `benches/remote-ask`.

mod cluster;
mod with_actix;
mod with_kameo;
mod with_libprocess;
mod with_ractor;

use std::sync::mpsc;
use std::time::Duration;

use mesos_benches::{TIMEOUT, best_of, host, is_full, print_load, runs, sized, timed};

const N_ROUNDS: usize = 6;
const N_RUNS: usize = 2;

/// Notified by a player for each ball that has no hits left.
type Done = mpsc::Sender<()>;

/// The kind of handler that gets the balls.
#[derive(Clone, Copy)]
enum Handlers {
    Synchronous,
    Async,
}

/// An actor library and its threads. A player returns a ball that has hits left; a player without a partner
/// terminates instead.
trait Library {
    type Player: Clone;

    fn new(n_threads: usize, handlers: Handlers) -> Self;

    /// Spawns a player, on `thread` if the library supports pinning.
    fn start(&self, thread: usize, done: Done) -> Self::Player;

    fn introduce(&self, player: &Self::Player, partner: Self::Player);

    fn serve(&self, player: &Self::Player, n_hits: u64);
}

/// Returns the time per message with one ball, the time per message with 1,000 balls, and the time per actor
/// lifecycle.
fn measure<L: Library>(n_threads: usize, handlers: Handlers) -> [Duration; 3] {
    let library = L::new(n_threads, handlers);
    let (done, finished) = mpsc::channel();
    let wait_for = |n: u64| (0..n).for_each(|_| finished.recv_timeout(TIMEOUT).expect("all balls arrive"));
    let [one, other] = [0, n_threads - 1].map(|thread| library.start(thread, done.clone()));
    library.introduce(&one, other.clone());
    library.introduce(&other, one.clone());
    let play = |n_balls: u64, n_hits: u64| {
        let game = || {
            (0..n_balls).for_each(|_| library.serve(&one, n_hits));
            wait_for(n_balls);
        };
        best_of(N_RUNS, || timed(game)).div_f64((n_balls * n_hits) as f64)
    };
    let n_lives: u64 = sized(10_000);
    let lives = || {
        (0..n_lives).for_each(|n| library.serve(&library.start(n as usize % n_threads, done.clone()), 0));
        wait_for(n_lives);
    };
    [play(1, sized(50_000)), play(1000, sized(1000)), best_of(N_RUNS, || timed(lives)) / n_lives as u32]
}

fn tokio_with(n_threads: usize) -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(n_threads)
        .enable_all()
        .build()
        .expect("threads")
}

fn main() {
    let types = cluster::types().run_if_executor();
    print_load();
    host::run(|| {
        if runs("local") {
            compare_local();
        }
        if runs("cluster") {
            cluster::measure(types)?;
        }
        if runs("remote") && is_full() {
            let mut cargo = std::process::Command::new(env!("CARGO"));
            cargo.args(["run", "--release"]).current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/remote-ask"));
            cargo.status()?.success().then_some(()).ok_or("the remote part has failed")?;
        }
        Ok(())
    })
}

fn compare_local() {
    println!("{:<32} {:>10} {:>18} {:>18} {:>18}", "nanoseconds", "libprocess", "actix", "ractor", "kameo");
    let settings = [
        (1, Handlers::Synchronous, "one thread"),
        (2, Handlers::Synchronous, "two threads"),
        (1, Handlers::Async, "one thread, async"),
        (2, Handlers::Async, "two threads, async"),
    ];
    for (n_threads, handlers, setting) in settings {
        let libraries = [
            measure::<with_libprocess::Libprocess>,
            measure::<with_actix::Actix>,
            measure::<with_ractor::Ractor>,
            measure::<with_kameo::Kameo>,
        ];
        // The libraries take turns, because the speed of a virtual machine changes within seconds.
        let mut best = libraries.map(|measure| measure(n_threads, handlers));
        for _ in (1..N_ROUNDS).filter(|_| is_full()) {
            for (best, measure) in best.iter_mut().zip(libraries) {
                best.iter_mut()
                    .zip(measure(n_threads, handlers))
                    .for_each(|(best, time)| *best = time.min(*best));
            }
        }
        let [ours, peers @ ..] = best;
        for (n, what) in ["one ball", "1,000 balls", "lifecycle"].iter().enumerate().filter(|_| is_full()) {
            let beside = |peer: &[Duration; 3]| {
                format!(" {:>10} ({:>4.1}x)", peer[n].as_nanos(), peer[n].div_duration_f64(ours[n]))
            };
            let peers: String = peers.iter().map(beside).collect();
            println!("{:<32} {:>10}{peers}", format!("{what}, {setting}"), ours[n].as_nanos());
        }
    }
}
