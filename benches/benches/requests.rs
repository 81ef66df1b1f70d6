//! `cargo bench -p mesos-benches --bench requests`: requests and responses between processes of one node.
//! 8 clients keep 250 requests outstanding each.

use std::sync::mpsc;
use std::time::Duration;

use libprocess::{Context, Id, Node, Process, Runtime, Upid};
use mesos_benches::{TIMEOUT, Target, best_of, rate, row, sized, timed};
use serde::{Deserialize, Serialize};

const N_CLIENTS: u64 = 8;
const N_OUTSTANDING: u64 = 250;

#[derive(Clone, Copy, Serialize, Deserialize, libprocess::Message)]
struct Request(u64);

#[derive(Clone, Copy, Serialize, Deserialize, libprocess::Message)]
struct Response(u64);

struct Server;

impl Server {
    fn request(&mut self, request: Request, ctx: &mut Context<Self>) {
        ctx.reply(Response(request.0));
    }
}

impl Process for Server {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.install(Self::request);
    }
}

struct Client {
    server: Upid,
    n_requests: u64,
    n_sent: u64,
    n_answered: u64,
    done: mpsc::Sender<()>,
}

impl Client {
    fn begin(&mut self, ctx: &mut Context<Self>) {
        while self.n_sent < N_OUTSTANDING {
            self.n_sent += 1;
            ctx.send(&self.server, Request(self.n_sent));
        }
    }

    fn response(&mut self, response: Response, ctx: &mut Context<Self>) {
        std::hint::black_box(response.0);
        self.n_answered += 1;
        if self.n_sent < self.n_requests {
            self.n_sent += 1;
            ctx.send(&self.server, Request(self.n_sent));
        }
        if self.n_answered == self.n_requests {
            let _ = self.done.send(());
        }
    }
}

impl Process for Client {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.install(Self::response);
    }
}

/// Which worker threads run the clients and the servers.
#[derive(Clone, Copy)]
enum Layout {
    /// One server; clients on all workers.
    OneServer,
    /// A server on each worker, and its clients on the same one.
    ServerPerWorker,
}

fn run(node: &Node, layout: Layout, n_requests: u64) -> Duration {
    let servers: Vec<_> =
        (0..2).map(|worker| node.spawn_on(worker, Id::prefix("server"), Server).expect("spawned")).collect();
    let (done, finished) = mpsc::channel();
    let clients: Vec<_> = (0..N_CLIENTS as usize)
        .map(|n| {
            let server = match layout {
                Layout::OneServer => &servers[0],
                Layout::ServerPerWorker => &servers[n % 2],
            };
            let (server, done) = (server.upid().clone(), done.clone());
            let client = Client { server, n_requests, n_sent: 0, n_answered: 0, done };
            node.spawn_on(n % 2, Id::prefix("client"), client).expect("spawned")
        })
        .collect();
    let took = timed(|| {
        for client in &clients {
            client.call(|client, ctx| client.begin(ctx));
        }
        for _ in &clients {
            finished.recv_timeout(TIMEOUT).expect("all requests are answered");
        }
    });
    for upid in clients.iter().map(AsRef::as_ref).chain(servers.iter().map(AsRef::as_ref)) {
        node.terminate(upid);
    }
    took
}

fn main() {
    let n_requests = sized(500_000);
    let node = |n_workers| {
        let runtime = Runtime::new(n_workers).expect("arbiters");
        Node::builder().runtime(runtime).start().expect("a node")
    };
    for (what, n_workers, layout) in [
        ("requests in one process, one server", 2, Layout::OneServer),
        ("requests in one process, a server on each worker", 2, Layout::ServerPerWorker),
        ("requests in one process, one server, one worker", 1, Layout::OneServer),
    ] {
        let node = node(n_workers);
        let took = best_of(5, || run(&node, layout, n_requests));
        let per_second = rate(N_CLIENTS * n_requests, took) / 1e6;
        row(what, per_second, "million/s", Target::AtLeast(6.0));
    }
    std::process::exit(0);
}
