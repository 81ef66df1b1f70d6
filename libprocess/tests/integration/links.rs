//! What nodes guarantee each other over a network.

mod intruders;
mod limits;

use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, mpsc};
use std::time::{Duration, Instant};

use libprocess::daemon::DaemonContext;
use libprocess::{Context, DecodeError, Message, Node, Pid, Process, Runtime, Upid};
use mesos_testkit::eventually;
use serde::{Deserialize, Serialize};

const SOON: Duration = Duration::from_secs(30);

#[derive(Debug, Clone, Serialize, Deserialize, Message)]
#[message(name = "test.Note", codec = libprocess::codec::bincode)]
struct Note(u64, Vec<u8>);

#[derive(Debug, Serialize, Deserialize, Message)]
#[message(name = "test.Echo")]
struct Echo(u64, Vec<u8>);

/// Records the notes it receives, and reports the exits that it is notified of.
struct Peer {
    notes: Vec<(Upid, u64, usize)>,
    exited: mpsc::Sender<Upid>,
    is_unresponsive: bool,
}

impl Peer {
    fn new() -> (Peer, mpsc::Receiver<Upid>) {
        let (exited, exits) = mpsc::channel();
        (Peer { notes: Vec::new(), exited, is_unresponsive: false }, exits)
    }
    fn note(&mut self, from: &Upid, note: Note, _: &mut Context<Self>) {
        self.notes.push((from.clone(), note.0, note.1.len()));
    }
    fn echo(&mut self, echo: Echo, ctx: &mut Context<Self>) {
        ctx.reply(Note(echo.0, echo.1));
    }
}

impl Process for Peer {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.install_from(Self::note);
        ctx.install(Self::echo);
    }
    fn exited(&mut self, pid: &Upid, _: &mut Context<Self>) {
        let _ = self.exited.send(pid.clone());
    }
    fn unresponsive(&mut self, _: &Upid, _: &mut Context<Self>) {
        self.is_unresponsive = true;
    }
    fn responsive(&mut self, _: &Upid, _: &mut Context<Self>) {
        self.is_unresponsive = false;
    }
}

fn node() -> Node {
    Node::builder().listen("127.0.0.1:0").start().unwrap()
}

/// A node on a thread of its own, so that busy processes of other nodes do not delay its timers.
fn undisturbed_node() -> Node {
    Node::builder().listen("127.0.0.1:0").runtime(Runtime::new(1).unwrap()).start().unwrap()
}

fn peer(node: &Node, id: &str) -> (Pid<Peer>, mpsc::Receiver<Upid>) {
    let (peer, exits) = Peer::new();
    (node.spawn(id, peer).unwrap(), exits)
}

fn notes(pid: &Pid<Peer>) -> Vec<(Upid, u64, usize)> {
    pid.dispatch(|peer, _| peer.notes.clone()).wait(SOON).unwrap()
}

/// Whether the process was last told that a linked process is unresponsive.
fn sees_silence(pid: &Pid<Peer>) -> bool {
    pid.dispatch(|peer, _| peer.is_unresponsive).wait(SOON).unwrap()
}

fn n_notes(pid: &Pid<Peer>) -> usize {
    pid.dispatch(|peer, _| peer.notes.len()).wait(SOON).unwrap()
}

fn numbers(pid: &Pid<Peer>) -> Vec<u64> {
    notes(pid).into_iter().map(|(_, n, _)| n).collect()
}

/// Returns an unresolved PID, as if decoded from a message.
fn remote<P>(pid: &Pid<P>) -> Upid {
    pid.to_string().parse().unwrap()
}

fn send(from: &Pid<Peer>, to: &Upid, message: impl Message) {
    let to = to.clone();
    from.call(move |_, ctx| ctx.send(&to, message));
}

fn link(from: &Pid<Peer>, to: &Upid) {
    let to = to.clone();
    from.dispatch(move |_, ctx| ctx.link(&to)).wait(SOON).unwrap();
}

#[test]
fn a_request_is_answered_over_the_link_it_came_on() {
    let (a, b) = (node(), node());
    let ((asker, _), (answerer, _)) = (peer(&a, "asker"), peer(&b, "answerer"));
    send(&asker, &remote(&answerer), Echo(7, vec![1, 2, 3]));
    eventually(SOON, "an answer", || numbers(&asker) == [7]);
    assert_eq!(notes(&asker)[0], (answerer.upid().clone(), 7, 3));
}

#[test]
fn messages_of_one_sender_keep_their_order_also_while_connecting() {
    let (a, b) = (node(), node());
    let ((from, _), (to, _)) = (peer(&a, "from"), peer(&b, "to"));
    let target = remote(&to);
    for start in (0..50_000).step_by(1000) {
        let target = target.clone();
        from.call(move |_, ctx| {
            for n in start..start + 1000 {
                ctx.send(&target, Note(n, vec![0; n as usize % 70]));
            }
        });
    }
    eventually(SOON, "all to arrive", || n_notes(&to) == 50_000);
    assert_eq!(numbers(&to), (0..50_000).collect::<Vec<_>>());
}

#[test]
fn two_nodes_can_connect_to_each_other_at_the_same_time() {
    for _ in 0..mesos_testkit::n_seeds(3, 20) {
        let (a, b) = (node(), node());
        let ((x, x_exits), (y, y_exits)) = (peer(&a, "x"), peer(&b, "y"));
        let (to_x, to_y) = (remote(&x), remote(&y));
        let target = to_y.clone();
        x.call(move |_, ctx| {
            ctx.link(&target);
            (0..1000).for_each(|n| ctx.send(&target, Note(n, vec![])));
        });
        let target = to_x.clone();
        y.call(move |_, ctx| {
            ctx.link(&target);
            (0..1000).for_each(|n| ctx.send(&target, Note(n, vec![])));
        });
        eventually(SOON, "all to arrive", || n_notes(&x) == 1000 && n_notes(&y) == 1000);
        assert_eq!(numbers(&x), (0..1000).collect::<Vec<_>>());
        assert_eq!(numbers(&y), (0..1000).collect::<Vec<_>>());
        assert!(x_exits.try_recv().is_err());
        assert!(y_exits.try_recv().is_err());
        a.terminate(&x);
        assert_eq!(y_exits.recv_timeout(SOON).unwrap(), to_x);
        b.shutdown().wait(SOON).unwrap();
        a.shutdown().wait(SOON).unwrap();
    }
}

#[test]
fn only_the_exit_of_a_linked_process_is_reported() {
    let (a, b) = (node(), node());
    let ((linker, exits), (first, _), (second, _)) =
        (peer(&a, "linker"), peer(&b, "first"), peer(&b, "second"));
    link(&linker, &remote(&first));
    link(&linker, &remote(&second));
    b.terminate(&first);
    assert_eq!(exits.recv_timeout(SOON).unwrap(), remote(&first));
    // The link between the nodes stays.
    send(&linker, &remote(&second), Echo(1, vec![]));
    eventually(SOON, "an answer", || numbers(&linker) == [1]);
    assert!(exits.try_recv().is_err());
}

#[test]
fn link_to_missing_process_reports_exit_immediately() {
    let (a, b) = (node(), node());
    let (linker, exits) = peer(&a, "linker");
    let missing = Upid::new("missing", b.address());
    link(&linker, &missing);
    assert_eq!(exits.recv_timeout(SOON).unwrap(), missing);
}

#[test]
fn link_to_address_without_node_reports_exit() {
    let a = node();
    let (linker, exits) = peer(&a, "linker");
    // Not a port that was free a moment ago, because another test may use it now.
    let missing = Upid::new("missing", "127.0.0.1:1".parse().unwrap());
    link(&linker, &missing);
    assert_eq!(exits.recv_timeout(SOON).unwrap(), missing);
    link(&linker, &missing);
    assert_eq!(exits.recv_timeout(SOON).unwrap(), missing);
}

#[test]
fn the_shutdown_of_a_node_is_reported_and_its_successor_is_found() {
    let (a, b) = (node(), node());
    let ((linker, exits), (to, _)) = (peer(&a, "linker"), peer(&b, "to"));
    let to = remote(&to);
    link(&linker, &to);
    send(&linker, &to, Echo(1, vec![]));
    eventually(SOON, "an answer", || numbers(&linker) == [1]);
    b.shutdown().wait(SOON).unwrap();
    assert_eq!(exits.recv_timeout(SOON).unwrap(), to);
}

/// A TCP proxy in front of a node that advertises the proxy's address. It can pause connections without
/// closing them, or close them all.
struct Proxy {
    address: SocketAddr,
    cut: Arc<AtomicBool>,
    streams: Arc<Mutex<Vec<TcpStream>>>,
}

impl Proxy {
    /// Starts a node and the proxy in front of it.
    fn before(runtime: Runtime) -> (Node, Proxy) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        // The proxy has the node's port, so the node listens at another address of this machine.
        let target = SocketAddr::new([127, 0, 0, 2].into(), address.port());
        let builder = Node::builder().listen(target.to_string()).runtime(runtime);
        let node = builder.advertise(address).start().unwrap();
        let cut = Arc::new(AtomicBool::new(false));
        let streams: Arc<Mutex<Vec<TcpStream>>> = Arc::default();
        let (stop, kept) = (cut.clone(), streams.clone());
        std::thread::spawn(move || {
            for client in listener.incoming() {
                let client = client.unwrap();
                let Ok(server) = TcpStream::connect(target) else { continue };
                for (from, to) in [(&client, &server), (&server, &client)] {
                    let (mut from, mut to) = (from.try_clone().unwrap(), to.try_clone().unwrap());
                    let stop = stop.clone();
                    kept.lock().unwrap().push(from.try_clone().unwrap());
                    std::thread::spawn(move || {
                        let mut buffer = vec![0; 64 << 10];
                        loop {
                            let n = match from.read(&mut buffer) {
                                Ok(0) | Err(_) => break,
                                Ok(n) => n,
                            };
                            // Hold the data while cut, as TCP would retransmit it.
                            while stop.load(Ordering::SeqCst) {
                                std::thread::sleep(Duration::from_millis(10));
                            }
                            if to.write_all(&buffer[..n]).is_err() {
                                break;
                            }
                        }
                        if !stop.load(Ordering::SeqCst) {
                            let _ = to.shutdown(Shutdown::Both);
                        }
                    });
                }
            }
        });
        (node, Proxy { address, cut, streams })
    }

    fn cut(&self) {
        self.cut.store(true, Ordering::SeqCst);
    }

    fn close(&self) {
        for stream in self.streams.lock().unwrap().drain(..) {
            let _ = stream.shutdown(Shutdown::Both);
        }
    }
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn partition_is_detected_quickly_and_loses_no_link_or_message() {
    let a = undisturbed_node();
    let (b, proxy) = Proxy::before(Runtime::new(1).unwrap());
    let ((linker, exits), _to) = (peer(&a, "linker"), peer(&b, "to"));
    let to = Upid::new("to", proxy.address);
    link(&linker, &to);
    send(&linker, &to, Echo(1, vec![]));
    eventually(SOON, "an answer", || numbers(&linker) == [1]);
    // A silent process does not break the link.
    assert!(exits.recv_timeout(Duration::from_secs(5)).is_err());
    assert!(!sees_silence(&linker));
    let start = Instant::now();
    proxy.cut();
    send(&linker, &to, Echo(2, vec![]));
    eventually(SOON, "the peer is unresponsive", || sees_silence(&linker));
    assert!(start.elapsed() > Duration::from_secs(2), "a short silence is tolerated: {:?}", start.elapsed());
    let (latecomer, _) = peer(&a, "latecomer");
    link(&latecomer, &to);
    eventually(SOON, "a later link is told, too", || sees_silence(&latecomer));
    send(&linker, &to, Echo(3, vec![]));
    proxy.cut.store(false, Ordering::SeqCst);
    eventually(SOON, "all answers", || numbers(&linker) == [1, 2, 3]);
    eventually(SOON, "the peer is responsive", || !sees_silence(&linker) && !sees_silence(&latecomer));
    assert!(exits.try_recv().is_err());
}

#[test]
fn a_broken_connection_is_reported_to_every_linker_and_replaced() {
    let a = node();
    let (b, proxy) = Proxy::before(Runtime::new(1).unwrap());
    let ((first, first_exits), (second, second_exits)) = (peer(&a, "first"), peer(&a, "second"));
    let _to = peer(&b, "to");
    let to = Upid::new("to", proxy.address);
    link(&first, &to);
    link(&second, &to);
    send(&first, &to, Echo(1, vec![]));
    eventually(SOON, "an answer", || numbers(&first) == [1]);
    proxy.close();
    assert_eq!(first_exits.recv_timeout(SOON).unwrap(), to);
    assert_eq!(second_exits.recv_timeout(SOON).unwrap(), to);
    send(&first, &to, Echo(2, vec![]));
    eventually(SOON, "an answer", || numbers(&first) == [1, 2]);
}

#[test]
fn a_link_over_a_new_connection_does_not_affect_other_linkers() {
    let (a, b) = (node(), node());
    let ((first, first_exits), (second, second_exits)) = (peer(&a, "first"), peer(&a, "second"));
    let (to, to_exits) = peer(&b, "to");
    let target = remote(&to);
    link(&first, &target);
    send(&first, &target, Echo(1, vec![]));
    eventually(SOON, "an answer", || numbers(&first) == [1]);
    // The other node has links over the same connection.
    link(&to, &remote(&first));
    let reconnected = target.clone();
    second.dispatch(move |_, ctx| ctx.link_reconnect(&reconnected)).wait(SOON).unwrap();
    send(&second, &target, Echo(2, vec![]));
    eventually(SOON, "an answer", || numbers(&second) == [2]);
    send(&to, &remote(&first), Note(3, vec![]));
    eventually(SOON, "a message back", || numbers(&first) == [1, 3]);
    // Wait long enough for the old connection to close.
    assert!(first_exits.recv_timeout(Duration::from_secs(2)).is_err());
    assert!(second_exits.try_recv().is_err());
    assert!(to_exits.try_recv().is_err());
    // All links use the new connection.
    a.terminate(&first);
    assert_eq!(to_exits.recv_timeout(SOON).unwrap(), remote(&first));
    b.terminate(&to);
    assert_eq!(second_exits.recv_timeout(SOON).unwrap(), target);
}

/// Starts a server that confirms every address challenge.
fn confirmer() -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            read_until(&mut stream, b"\r\n\r\n");
            let _ = stream.write_all(b"HTTP/1.1 204 No Content\r\n\r\n");
        }
    });
    address
}

/// Requests a link from `node` as the peer at `announced`. Returns the connection and the response head.
fn upgrade(node: &Node, version: u16, announced: SocketAddr) -> (TcpStream, String) {
    let mut stream = TcpStream::connect(node.address()).unwrap();
    stream.set_read_timeout(Some(SOON)).unwrap();
    write!(
        stream,
        "GET /__link__ HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: libprocess-link/{version}\r\n\
         Libprocess-Address: {announced}\r\nLibprocess-Token: 7\r\n\r\n"
    )
    .unwrap();
    let head = read_until(&mut stream, b"\r\n\r\n");
    (stream, String::from_utf8(head).unwrap())
}

const VERSION: u16 = 2;

fn greeting(version: u16, address: SocketAddr) -> Vec<u8> {
    let mut bytes = b"lp\x00link\n".to_vec();
    bytes.extend(version.to_le_bytes());
    bytes.extend(77u64.to_le_bytes());
    let address = address.to_string();
    bytes.push(address.len() as u8);
    bytes.extend(address.as_bytes());
    bytes
}

/// Reads to the end of `wanted`.
fn read_until(stream: &mut TcpStream, wanted: &[u8]) -> Vec<u8> {
    let mut all = Vec::new();
    while !all.ends_with(wanted) {
        let mut byte = [0];
        stream.read_exact(&mut byte).unwrap();
        all.push(byte[0]);
    }
    all
}

/// All bytes until the other side closes.
fn rest(mut stream: TcpStream) -> Vec<u8> {
    let mut rest = Vec::new();
    // A reset after the last byte also counts as EOF.
    let _ = stream.read_to_end(&mut rest);
    rest
}
