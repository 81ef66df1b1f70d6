//! What the tests of several files share.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::mpsc::{Receiver, Sender, channel};

use libprocess::sim::{Seed, SimNode, Simulation};
use libprocess::{Context, Id, Message, Node, Pid, Process, Upid};
pub(crate) use mesos_testkit::SOON;

pub(crate) fn listening() -> Node {
    Node::builder().listen("127.0.0.1:0").start().unwrap()
}

/// Blocks a process until the returned sender is dropped. Returns only when it is blocked, because a
/// termination would discard a call that is still queued.
pub(crate) fn block<P: Process>(pid: &Pid<P>) -> Sender<()> {
    let ((arrive, arrived), (open, gate)) = (channel::<()>(), channel::<()>());
    pid.call(move |_, _| {
        let _ = (arrive.send(()), gate.recv());
    });
    arrived.recv_timeout(SOON).unwrap();
    open
}

/// A simulation with `N` nodes.
pub(crate) fn simulation<const N: usize>() -> (Simulation, [SimNode; N]) {
    let mut sim = Simulation::new(Seed(1));
    let nodes = nodes(&mut sim);
    (sim, nodes)
}

pub(crate) fn nodes<const N: usize>(sim: &mut Simulation) -> [SimNode; N] {
    std::array::from_fn(|n| sim.node(([10, 0, 0, n as u8 + 1], 5050).into()))
}

pub(crate) struct Idle;

impl Process for Idle {}

/// Passes the messages of one type to a channel.
pub(crate) struct Inbox<M>(Sender<M>);

impl<M: Message> Inbox<M> {
    pub(crate) fn new() -> (Inbox<M>, Receiver<M>) {
        let (sender, received) = channel();
        (Inbox(sender), received)
    }

    pub(crate) fn spawn(node: &Node) -> (Upid, Receiver<M>) {
        let (inbox, received) = Inbox::new();
        (node.spawn(Id::prefix("inbox"), inbox).unwrap().upid().clone(), received)
    }
}

impl<M: Message> Process for Inbox<M> {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.install(|inbox, message: M, _| drop(inbox.0.send(message)));
    }
}

/// Sends one HTTP request, and returns the status and the raw body of the response.
pub(crate) fn http(node: &Node, request_line: &str, headers: &str, body: &[u8]) -> (u16, String) {
    let mut stream = TcpStream::connect(node.address()).unwrap();
    stream.set_read_timeout(Some(SOON)).unwrap();
    let head = format!("{request_line} HTTP/1.1\r\nHost: node\r\nConnection: close\r\n{headers}");
    write!(stream, "{head}Content-Length: {}\r\n\r\n", body.len()).unwrap();
    stream.write_all(body).unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    (response[9..12].parse().unwrap(), response.split_once("\r\n\r\n").unwrap().1.to_owned())
}
