//! Compares a remote `ask` in libprocess, ractor_cluster and kameo. `cargo bench --workspace --bench actors` runs it.
//!
//! A client asks a server in another process to increment a number, over unencrypted TCP on the loopback interface. Each library
//! has its default number of threads, and the client runs on those threads. Every reply is checked.

mod with_kameo;
mod with_libprocess;
mod with_ractor;

use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

const TIMEOUT: Duration = Duration::from_secs(60);
const N_RUNS: usize = 5;

/// Runs this many concurrent sequences, with this many requests each.
type Client = Box<dyn Fn(u64, u64)>;

/// A name, a function that starts the server on a port, and a function that connects to it.
type Library = (&'static str, fn(u16), fn(u16) -> Client);

const LIBRARIES: [Library; 3] = [
    ("libprocess", with_libprocess::serve, with_libprocess::connect),
    ("ractor_cluster", with_ractor::serve, with_ractor::connect),
    ("kameo", with_kameo::serve, with_kameo::connect),
];

fn tokio() -> &'static tokio::runtime::Runtime {
    static RUNTIME: std::sync::OnceLock<tokio::runtime::Runtime> = std::sync::OnceLock::new();
    RUNTIME.get_or_init(|| tokio::runtime::Runtime::new().expect("threads"))
}

/// A client that runs each sequence as a tokio task.
fn tokio_client<F: Future<Output = u64> + Send>(ask: impl Fn(u64) -> F + Clone + Send + 'static) -> Client {
    Box::new(move |n_sequences, n_requests| {
        let sequence = |_| {
            let ask = ask.clone();
            tokio().spawn(async move {
                for n in 0..n_requests {
                    assert_eq!(ask(n).await, n + 1);
                }
            })
        };
        tokio()
            .block_on(futures_util::future::try_join_all((0..n_sequences).map(sequence)))
            .expect("replies");
    })
}

fn eventually<T>(mut poll: impl FnMut() -> Option<T>) -> T {
    let start = Instant::now();
    loop {
        match poll() {
            Some(value) => return value,
            None => assert!(start.elapsed() < TIMEOUT, "the server does not answer"),
        }
        std::thread::sleep(Duration::from_millis(20));
    }
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    if let [_, name, port] = &std::env::args().collect::<Vec<_>>()[..] {
        let (_, serve, _) = LIBRARIES.iter().find(|library| library.0 == name).ok_or("unknown library")?;
        serve(port.parse()?);
        // Returns when the client has exited.
        std::io::stdin().read_line(&mut String::new())?;
        return Ok(());
    }
    let (mut servers, mut clients) = (Vec::new(), Vec::new());
    for (name, _, connect) in LIBRARIES {
        let address = std::net::TcpListener::bind("127.0.0.1:0")?.local_addr()?;
        let mut server = Command::new(std::env::current_exe()?);
        servers.push(server.args([name, &address.port().to_string()]).stdin(Stdio::piped()).spawn()?);
        eventually(|| std::net::TcpStream::connect(address).ok());
        clients.push(connect(address.port()));
    }
    println!("{:<32}{}", "nanoseconds per remote ask", LIBRARIES.map(|it| format!("{:>19}", it.0)).concat());
    for (what, n_sequences, n_requests) in [("one at a time", 1, 5000), ("1,000 in flight", 1000, 30)] {
        let mut best = [Duration::MAX; LIBRARIES.len()];
        for _ in 0..N_RUNS {
            for (client, best) in clients.iter().zip(&mut best) {
                let start = Instant::now();
                client(n_sequences, n_requests);
                *best = start.elapsed().div_f64((n_sequences * n_requests) as f64).min(*best);
            }
        }
        let cells =
            best.map(|time| format!(" {:>10} ({:>4.1}x)", time.as_nanos(), time.div_duration_f64(best[0])));
        println!("{what:<32}{}", cells.concat());
    }
    Ok(())
}
