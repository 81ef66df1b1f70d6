use libprocess::{Context, Future, Message, Node, Process, Promise, Upid};
use serde::{Deserialize, Serialize};

use crate::{Client, TIMEOUT, eventually};

#[derive(Serialize, Deserialize, Message)]
#[message(reply = u64)]
struct Increment(u64);

struct Server;

impl Process for Server {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.install_ask(|_, Increment(n), _| n + 1);
    }
}

struct Asker(Upid);

impl Process for Asker {}

impl Asker {
    fn ask(&mut self, n_left: u64, done: Promise<()>, ctx: &mut Context<Self>) {
        if n_left == 0 {
            return done.set(());
        }
        let reply = ctx.ask(&self.0, Increment(n_left), TIMEOUT);
        ctx.then(reply, move |asker, reply, ctx| {
            assert_eq!(reply, Ok(n_left + 1));
            asker.ask(n_left - 1, done, ctx);
        });
    }
}

fn node(port: u16) -> Node {
    Node::builder().listen(format!("127.0.0.1:{port}")).start().expect("a node")
}

pub(crate) fn serve(port: u16) {
    node(port).spawn("server", Server).expect("a server");
}

pub(crate) fn connect(port: u16) -> Client {
    let (node, server) = (node(0), Upid::new("server", ([127, 0, 0, 1], port).into()));
    eventually(|| node.ask(&server, Increment(0), TIMEOUT).wait(TIMEOUT).ok());
    let asker = node.spawn("asker", Asker(server)).expect("an asker");
    Box::new(move |n_sequences, n_requests| {
        let sequence = |_| {
            let (done, finished) = Promise::new();
            asker.call(move |asker, ctx| asker.ask(n_requests, done, ctx));
            finished
        };
        Future::all((0..n_sequences).map(sequence)).wait(TIMEOUT).expect("replies");
    })
}
