//! The usual mistakes with libprocess. `./mistakes` compiles this file, and expects each text after `error:` in the compiler's message
//! for the next line.

use std::collections::BTreeSet;
use std::net::TcpStream;

use libprocess::{Context, Message, Node, Process};
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize, Message)]
struct Ping;

#[derive(Serialize, Deserialize, Message)]
#[message(reply = u64)]
struct Total;

#[derive(Message)]
// error: #[message(local)]
struct Connected(TcpStream);

struct Reset;

struct Counter;

#[libprocess::handlers]
impl Process for Counter {
    #[handler]
    // error: but the reply to its request is `u64`
    async fn total(&mut self, _: Total) -> String {
        String::new()
    }

    #[handler]
    // error: add `#[derive(serde::Serialize, serde::Deserialize, libprocess::Message)]`
    fn reset(&mut self, _: Reset) {}
}

impl Counter {
    async fn ping(&mut self, _: Ping, _: &mut Context<Self>) {}

    fn install_all(ctx: &mut Context<Self>) {
        // error: install an `async` handler with `install_async`
        ctx.install(Self::ping);
    }
}

fn main() {
    let node = Node::local().unwrap();
    let counter = node.spawn("counter", Counter).unwrap();
    // error: `Counter` does not handle `Ping`
    node.send(&counter.addr(), Ping);
    // error: wrap a type of another crate in a struct
    node.send(&counter, BTreeSet::from([1]));
    // error: add `#[message(reply = YourReply)]`
    node.ask(&counter, Ping, std::time::Duration::MAX);
}
