//! `cargo bench -p mesos-benches --bench links`: request/response throughput between two OS processes.
//!
//! The benchmark re-executes itself as the server. Each process has one worker thread. Every client keeps a
//! fixed number of requests in flight: each response triggers the next request. The same workload also runs
//! over TLS.

use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use libprocess::{Context, DecodeError, Id, Message, Node, Process, Promise, Runtime, Tls, Upid};
use mesos_benches::{TIMEOUT, Target, rate, row, sized, timed};

/// Raw bytes, sent without encoding.
struct Payload<const REQUEST: bool>(Vec<u8>);

impl<const REQUEST: bool> Message for Payload<REQUEST> {
    fn name() -> &'static str {
        if REQUEST { "bench.Request" } else { "bench.Response" }
    }
    fn encode(&self, out: &mut Vec<u8>) -> Result<(), libprocess::EncodeError> {
        out.extend_from_slice(&self.0);
        Ok(())
    }
    fn decode(body: &[u8]) -> Result<Self, DecodeError> {
        Ok(Payload(body.to_vec()))
    }
}

type Request = Payload<true>;
type Response = Payload<false>;

struct Server;

impl Server {
    fn request(&mut self, request: Request, ctx: &mut Context<Self>) {
        ctx.reply(Payload::<false>(request.0));
    }
}

impl Process for Server {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.install(Self::request);
    }
}

struct Client {
    server: Upid,
    size: usize,
    n_outstanding: usize,
    n_to_send: usize,
    n_to_receive: usize,
    done: Option<Promise<()>>,
}

impl Client {
    fn ask(&mut self, body: Vec<u8>, ctx: &mut Context<Self>) {
        if self.n_to_send > 0 {
            self.n_to_send -= 1;
            ctx.send(&self.server, Payload::<true>(body));
        }
    }
    fn response(&mut self, response: Response, ctx: &mut Context<Self>) {
        assert_eq!(response.0.len(), self.size, "the response and the request differ in size");
        self.n_to_receive -= 1;
        if self.n_to_receive == 0
            && let Some(done) = self.done.take()
        {
            done.set(());
        }
        self.ask(response.0, ctx);
    }
}

impl Process for Client {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.install(Self::response);
        for _ in 0..self.n_outstanding {
            self.ask(vec![7; self.size], ctx);
        }
    }
}

/// `tls` is a directory that holds a certificate and its key.
fn node(tls: Option<&Path>) -> Node {
    let runtime = Runtime::new(1).expect("a thread");
    let tls = tls.map(|dir| Tls::new(dir.join("crt"), dir.join("key"), dir.join("crt")));
    Node::builder().listen("127.0.0.1:0").tls(tls).runtime(runtime).start().expect("a node on loopback")
}

fn serve(tls: Option<&Path>) {
    let node = node(tls);
    let server = node.spawn("server", Server).expect("the id is free");
    println!("{server}");
    // stdin closes when the parent exits.
    let _ = std::io::stdin().lines().next();
}

/// Spawns the server as a child process.
fn server(tls: Option<&Path>) -> (Child, Upid) {
    let program = std::env::current_exe().expect("the path of this program");
    let mut command = Command::new(program);
    command.arg("serve").args(tls).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = command.spawn().expect("a second process");
    let mut line = String::new();
    let output = child.stdout.take().expect("piped");
    BufReader::new(output).read_line(&mut line).expect("the server's address");
    (child, line.trim().parse().expect("a process"))
}

fn stop(mut server: Child) {
    if let Some(mut stdin) = server.stdin.take() {
        let _ = stdin.write_all(b"\n");
    }
    let _ = server.wait();
}

/// Sends `n` requests in total and returns the requests per second.
fn measure(node: &Node, server: &Upid, n_clients: usize, n_outstanding: usize, size: usize, n: usize) -> f64 {
    let took = timed(|| {
        let clients: Vec<_> = (0..n_clients)
            .map(|_| {
                let (promise, future) = Promise::new();
                let client = Client {
                    server: server.clone(),
                    size,
                    n_outstanding,
                    n_to_send: n / n_clients,
                    n_to_receive: n / n_clients,
                    done: Some(promise),
                };
                (node.spawn(Id::prefix("client"), client).expect("the id is new"), future)
            })
            .collect();
        for (client, answered) in clients {
            answered.wait(TIMEOUT).expect("all requests are answered");
            node.terminate(&client);
        }
    });
    rate(n as u64, took)
}

fn main() {
    let mut words = std::env::args().skip(1);
    if words.next().as_deref() == Some("serve") {
        return serve(words.next().as_deref().map(Path::new));
    }
    let dir = tempfile::tempdir().expect("a directory");
    let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).expect("a certificate");
    std::fs::write(dir.path().join("crt"), made.cert.pem()).expect("written");
    std::fs::write(dir.path().join("key"), made.signing_key.serialize_pem()).expect("written");
    let (child, server_at) = server(None);
    let (secure_child, secure_at) = server(Some(dir.path()));
    let (plain, secure) = (node(None), node(Some(dir.path())));
    // Establish the connections.
    measure(&plain, &server_at, 1, 1, 3, sized(1_000));
    measure(&secure, &secure_at, 1, 1, 3, sized(1_000));
    for (size, bound) in [(3, 500_000.0), (1024, 300_000.0)] {
        measure(&plain, &server_at, 8, 250, size, sized(100_000));
        let per_second = measure(&plain, &server_at, 8, 250, size, sized(2_000_000));
        let what = format!("8 clients, 250 requests outstanding each, {size} bytes");
        row(&what, per_second, "requests/s", Target::AtLeast(bound));
        measure(&secure, &secure_at, 8, 250, size, sized(100_000));
        let over_tls = measure(&secure, &secure_at, 8, 250, size, sized(2_000_000));
        row(
            &format!("the same over TLS, {size} bytes"),
            over_tls / per_second,
            "of that",
            Target::AtLeast(0.7),
        );
    }
    let micros = 1e6 / measure(&plain, &server_at, 1, 1, 3, sized(50_000));
    row("1 client, 1 request outstanding, 3 bytes", micros, "µs", Target::AtMost(50.0));
    stop(child);
    stop(secure_child);
}
