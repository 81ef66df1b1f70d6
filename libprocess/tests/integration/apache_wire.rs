//! Messages to and from a hand-written peer that speaks Apache's wire protocol, like libprocess in C++ or Go.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::mpsc;
use std::time::Duration;

use bytes::Bytes;
use libprocess::daemon::DaemonContext;
use libprocess::{Context, Node, Process, Runtime, Upid};
use mesos_testkit::eventually_some;

const SOON: Duration = Duration::from_secs(30);

/// Sends each message named `ping` back as a `pong`.
struct Echo;

impl Process for Echo {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.install_raw("ping", |_: &mut Echo, from: &Upid, _, body: Bytes, ctx| {
            ctx.send(from, Pong(body.to_vec()));
        });
    }
}

struct Pong(Vec<u8>);

impl libprocess::Message for Pong {
    fn name() -> &'static str {
        "pong"
    }
    fn encode(&self, out: &mut Vec<u8>) -> Result<(), libprocess::EncodeError> {
        out.extend_from_slice(&self.0);
        Ok(())
    }
    fn decode(body: &[u8]) -> Result<Pong, libprocess::DecodeError> {
        Ok(Pong(body.to_vec()))
    }
}

fn echo(require_ip_match: bool) -> Node {
    let builder = Node::builder().listen("127.0.0.1:0").require_peer_address_ip_match(require_ip_match);
    let node = builder.start().unwrap();
    node.spawn("echo(1)", Echo).unwrap();
    node
}

fn connect(address: SocketAddr) -> TcpStream {
    let stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(SOON)).unwrap();
    stream
}

/// Reads up to and including `end`.
fn read_to(stream: &mut TcpStream, end: &str) -> String {
    let mut text = Vec::new();
    while !text.ends_with(end.as_bytes()) {
        let mut byte = [0];
        stream.read_exact(&mut byte).unwrap();
        text.push(byte[0]);
    }
    String::from_utf8(text).unwrap()
}

/// Sends one request, and returns the response's status and body.
fn ask(stream: &mut TcpStream, request: &str) -> (u16, String) {
    stream.write_all(request.as_bytes()).unwrap();
    let head = read_to(stream, "\r\n\r\n");
    let status = head.split(' ').nth(1).unwrap().parse().unwrap();
    let length = head
        .lines()
        .find_map(|line| line.to_ascii_lowercase().strip_prefix("content-length:")?.trim().parse().ok())
        .unwrap_or_default();
    let mut body = vec![0; length];
    stream.read_exact(&mut body).unwrap();
    (status, String::from_utf8(body).unwrap())
}

#[test]
fn messages_go_both_ways() {
    let node = echo(false);
    let me = TcpListener::bind("127.0.0.1:0").unwrap();
    let from = format!("driver@{}", me.local_addr().unwrap());
    let mut stream = connect(node.address());
    // The node probes once whether the peer supports links. If it did, its messages would have to use one.
    let asked = std::thread::spawn(move || {
        let (mut asked, _) = me.accept().unwrap();
        assert!(read_to(&mut asked, "\r\n\r\n").starts_with("GET /__link__ HTTP/1.1\r\n"));
        asked.write_all(b"HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\n\r\n").unwrap();
        me
    });
    // As libprocess in C++ writes it: chunked, with the sender in two headers.
    let answer = ask(
        &mut stream,
        &format!(
            "POST /echo(1)/ping HTTP/1.1\r\nUser-Agent: libprocess/{from}\r\nLibprocess-From: {from}\r\n\
             Connection: Keep-Alive\r\nHost: {}\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n0\r\n\r\n",
            node.address()
        ),
    );
    assert_eq!(answer, (202, String::new()));
    let me = asked.join().unwrap();
    let (mut back, _) = me.accept().unwrap();
    back.set_read_timeout(Some(SOON)).unwrap();
    // The answer uses the same protocol.
    let echo = format!("echo(1)@{}", node.address());
    let head = format!(
        "POST /driver/pong HTTP/1.1\r\nUser-Agent: libprocess/{echo}\r\nLibprocess-From: {echo}\r\n\
         Connection: Keep-Alive\r\nHost: {}\r\n",
        me.local_addr().unwrap()
    );
    assert_eq!(
        read_to(&mut back, "0\r\n\r\n"),
        format!("{head}Transfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n0\r\n\r\n")
    );
    // The other forms of a message, on the same connections: one header only, a length, no body.
    for (headers, body) in [
        (format!("libprocess-from: {from}\r\nContent-Length: 2\r\n"), "de"),
        (format!("user-agent: libprocess/{from}\r\n"), ""),
    ] {
        let answer =
            ask(&mut stream, &format!("POST /echo%281%29/ping HTTP/1.1\r\nHost: x\r\n{headers}\r\n{body}"));
        assert_eq!(answer.0, 202);
        let rest =
            if body.is_empty() { "\r\n" } else { "Transfer-Encoding: chunked\r\n\r\n2\r\nde\r\n0\r\n\r\n" };
        let expected = format!("{head}{rest}");
        let end = if body.is_empty() { "\r\n\r\n" } else { "\r\n0\r\n\r\n" };
        assert_eq!(read_to(&mut back, end), expected);
    }
}

#[test]
fn response_gives_the_reason_for_rejection() {
    let node = echo(false);
    let mut stream = connect(node.address());
    let mut status = |request: &str| ask(&mut stream, request).0;
    let from = "Host: x\r\nLibprocess-From: x@127.0.0.1:1\r\nContent-Length: 0\r\n";
    assert_eq!(status(&format!("POST /missing/ping HTTP/1.1\r\n{from}\r\n")), 404);
    // A message with an unknown name is accepted, because the process decides about it. So is one without a sender.
    assert_eq!(status(&format!("POST /echo(1)/unheard/of HTTP/1.1\r\n{from}\r\n")), 202);
    let anonymous = "Host: x\r\nLibprocess-From: rubbish\r\nContent-Length: 0\r\n";
    assert_eq!(status(&format!("POST /echo(1)/ping HTTP/1.1\r\n{anonymous}\r\n")), 202);
    // A GET is never a message.
    assert_eq!(status(&format!("GET /echo(1)/ping HTTP/1.1\r\n{from}\r\n")), 404);
}

#[test]
fn a_sender_that_claims_another_address_is_refused_if_configured() {
    let node = echo(true);
    let mut stream = connect(node.address());
    let mut send = |from: &str| {
        let request = format!(
            "POST /echo(1)/ping HTTP/1.1\r\nHost: x\r\nLibprocess-From: {from}\r\nContent-Length: 0\r\n\r\n"
        );
        ask(&mut stream, &request)
    };
    assert_eq!(send("x@127.0.0.1:1").0, 202);
    let (status, text) = send("x@10.0.0.1:1");
    assert_eq!(status, 400);
    assert!(text.contains("10.0.0.1"), "{text}");
    assert!(text.contains("127.0.0.1"), "{text}");
    // The same rule holds for links.
    let mut stream = connect(node.address());
    let upgrade = "GET /__link__ HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: libprocess-link/2\r\n\
                   Libprocess-Address: 10.0.0.1:5\r\n\r\n";
    let (status, text) = ask(&mut stream, upgrade);
    assert_eq!(status, 400);
    assert!(text.contains("10.0.0.1:5"), "{text}");
}

#[test]
fn message_cannot_spoof_a_node_that_supports_links() {
    let (node, other) = (echo(false), echo(false));
    let mut stream = connect(node.address());
    for claimed in [other.address(), node.address()] {
        let request = format!(
            "POST /echo(1)/ping HTTP/1.1\r\nHost: x\r\nLibprocess-From: echo(1)@{claimed}\r\nContent-Length: 0\r\n\r\n"
        );
        let (status, text) = ask(&mut stream, &request);
        assert_eq!(status, 426, "{status} {text}");
        assert!(text.contains(&claimed.to_string()), "{status} {text}");
    }
}

#[test]
fn response_is_delayed_for_backpressure() {
    let node = Node::builder().listen("127.0.0.1:0").runtime(Runtime::new(2).unwrap()).start().unwrap();
    let flooded = node.spawn_on(1, "flooded", Echo).unwrap();
    let (open, gate) = mpsc::channel::<()>();
    flooded.call(move |_, _| gate.recv().unwrap());
    let post = |to: &str, body: &str| {
        format!(
            "POST /{to} HTTP/1.1\r\nHost: x\r\nLibprocess-From: a@127.0.0.1:1\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        )
    };
    // Several, so that one of them is served by a worker that is not blocked.
    let mut connections: Vec<_> = (0..16).map(|_| connect(node.address())).collect();
    for stream in &mut connections {
        stream.write_all(post("missing/x", "").as_bytes()).unwrap();
        stream.set_nonblocking(true).unwrap();
    }
    let answered = eventually_some(SOON, "a connection is served", || {
        connections.iter().position(|stream| stream.peek(&mut [0]).is_ok())
    });
    let mut stream = connections.swap_remove(answered);
    stream.set_nonblocking(false).unwrap();
    assert!(read_to(&mut stream, "\r\n\r\n").starts_with("HTTP/1.1 404"));
    read_to(&mut stream, "404 Not Found.");

    let body = "x".repeat(4 << 20);
    for _ in 0..15 {
        assert_eq!(ask(&mut stream, &post("flooded/nothing", &body)).0, 202);
    }
    stream.write_all(post("flooded/nothing", &body).as_bytes()).unwrap();
    stream.set_read_timeout(Some(Duration::from_millis(300))).unwrap();
    assert!(stream.peek(&mut [0]).is_err(), "64 MiB wait");
    stream.set_read_timeout(Some(SOON)).unwrap();
    open.send(()).unwrap();
    assert!(read_to(&mut stream, "\r\n\r\n").starts_with("HTTP/1.1 202"));
}
