//! WebSockets of a node, over real sockets.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use libprocess::http::{Request, Response, SocketMessage, WebSocket};
use libprocess::{Context, Node, Pid, Process};
use mesos_testkit::eventually;

use crate::forward::ProxyProcess;

const SOON: Duration = Duration::from_secs(20);

/// Echoes each text message, and closes the socket after `bye`.
#[derive(Default)]
struct Echo {
    socket: Option<WebSocket>,
    n_closed: usize,
}

impl Echo {
    fn open(&mut self, request: Request, ctx: &mut Context<Self>) -> Response {
        let pid = ctx.pid();
        let receive = move |text: String| pid.dispatch(move |echo, _| echo.received(&text));
        match WebSocket::accept(&request, receive) {
            Ok((response, socket)) => {
                ctx.then(socket.closed(), |echo, _, _| echo.n_closed += 1);
                self.socket = Some(socket);
                response
            }
            Err(refused) => refused,
        }
    }

    fn open_binary(&mut self, request: Request, ctx: &mut Context<Self>) -> Response {
        let pid = ctx.pid();
        let receive = move |message| {
            let text = match message {
                SocketMessage::Text(text) => text,
                SocketMessage::Binary(data) => format!("{} raw", data.len()),
            };
            pid.dispatch(move |echo, _| echo.received(&text))
        };
        let (response, socket) = WebSocket::accept_binary(&request, receive).expect("an upgrade");
        self.socket = Some(socket);
        response
    }

    fn received(&mut self, text: &str) {
        if let Some(socket) = &self.socket {
            let _ = socket.send(format!("{} bytes: {}", text.len(), &text[..text.len().min(9)]));
        }
        if text == "bye" {
            self.socket = None;
        }
    }
}

impl Process for Echo {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.route("/socket", Self::open);
        ctx.route("/binary", Self::open_binary);
    }
}

struct Client(TcpStream);

impl Client {
    fn open(node: &Node, path: &str) -> Client {
        let mut stream = TcpStream::connect(node.address()).unwrap();
        stream.set_read_timeout(Some(SOON)).unwrap();
        // The key and accept value are the example from RFC 6455.
        write!(
            stream,
            "GET {path} HTTP/1.1\r\nHost: a\r\nConnection: keep-alive, Upgrade\r\nUpgrade: websocket\r\n\
             Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n"
        )
        .unwrap();
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            let mut byte = [0];
            stream.read_exact(&mut byte).unwrap();
            head.push(byte[0]);
        }
        let head = String::from_utf8(head).unwrap().to_ascii_lowercase();
        assert!(head.starts_with("http/1.1 101 "), "{head}");
        for line in [
            "connection: upgrade",
            "upgrade: websocket",
            "sec-websocket-accept: s3pplmbitxaq9kygzzhzrbk+xoo=",
        ] {
            assert!(head.contains(&format!("\r\n{line}\r\n")), "{head}");
        }
        assert!(!head.contains("transfer-encoding"), "{head}");
        // A client learns from this header alone whether it may send binary messages.
        assert_eq!(head.contains("libprocess-binary-limit: 262144\r\n"), path.ends_with("/binary"), "{head}");
        Client(stream)
    }

    /// Sends a masked frame with this first byte.
    fn send(&mut self, first: u8, data: &[u8]) {
        let mut frame = vec![first];
        match data.len() {
            short @ 0..126 => frame.push(0x80 | short as u8),
            long => {
                frame.push(0x80 | 127);
                frame.extend((long as u64).to_be_bytes());
            }
        }
        let mask = [1, 2, 3, 4];
        frame.extend(mask);
        frame.extend(data.iter().zip(mask.iter().cycle()).map(|(byte, mask)| byte ^ mask));
        self.0.write_all(&frame).unwrap();
    }

    /// The first byte and the data of the next short frame.
    fn receive(&mut self) -> (u8, Vec<u8>) {
        let mut head = [0; 2];
        self.0.read_exact(&mut head).unwrap();
        let mut data = vec![0; usize::from(head[1])];
        self.0.read_exact(&mut data).unwrap();
        (head[0], data)
    }

    fn is_closed(&mut self) -> bool {
        matches!(self.0.read(&mut [0; 1]), Ok(0) | Err(_))
    }
}

const TEXT: u8 = 0x81;
const BINARY: u8 = 0x82;
const CLOSE: u8 = 0x88;

#[test]
fn messages_are_echoed_until_either_side_closes() {
    let node = Node::builder().listen("127.0.0.1:0").start().unwrap();
    let echo = node.spawn("echo", Echo::default()).unwrap();
    texts_pass(&node, "/echo/socket", &echo);
    // The same must hold through a proxying node.
    let gate = Node::builder().listen("127.0.0.1:0").start().unwrap();
    gate.spawn("gate", ProxyProcess(node.address())).unwrap();
    texts_pass(&gate, "/gate/to/echo/socket", &echo);
    gate.shutdown().wait(SOON).unwrap();
    node.shutdown().wait(SOON).unwrap();
}

#[test]
fn binary_messages_arrive_whole_and_have_their_own_limit() {
    let node = Node::builder().listen("127.0.0.1:0").start().unwrap();
    node.spawn("echo", Echo::default()).unwrap();
    let gate = Node::builder().listen("127.0.0.1:0").start().unwrap();
    gate.spawn("gate", ProxyProcess(node.address())).unwrap();
    for (node, path) in [(&node, "/echo/binary"), (&gate, "/gate/to/echo/binary")] {
        let mut client = Client::open(node, path);
        client.send(0x02, &[0xff; 90_000]);
        client.send(0x80, &[0xff; 9]);
        assert_eq!(client.receive(), (TEXT, b"9 bytes: 90009 raw".to_vec()));
        client.send(TEXT, b"hello");
        assert_eq!(client.receive(), (TEXT, b"5 bytes: hello".to_vec()));
        client.send(0x02, &vec![0; 256 << 10]);
        client.send(0x80, &[0]);
        assert_eq!(client.receive().0, CLOSE);

        let mut client = Client::open(node, path);
        client.send(TEXT, &[b'x'; 70_000]);
        assert_eq!(client.receive().0, CLOSE);
    }
}

#[test]
fn an_endless_frame_is_refused_before_it_is_complete() {
    let node = Node::builder().listen("127.0.0.1:0").start().unwrap();
    node.spawn("echo", Echo::default()).unwrap();
    let mut client = Client::open(&node, "/echo/socket");
    // The header with its mask, and one byte more than a message may have.
    let frame = [&[TEXT, 0xff][..], &(1u64 << 40).to_be_bytes(), &vec![0; 4 + (64 << 10) + 1]].concat();
    client.0.write_all(&frame).unwrap();
    let (first, data) = client.receive();
    assert_eq!((first, &data[..2]), (CLOSE, &1009u16.to_be_bytes()[..]));
}

fn texts_pass(node: &Node, path: &str, echo: &Pid<Echo>) {
    let n_closed = || echo.dispatch(|echo, _| echo.n_closed).wait(SOON).unwrap();
    let n_before = n_closed();
    let until_closed = |n: usize| {
        eventually(SOON, &format!("{n} sockets are closed"), || n_closed() >= n_before + n);
    };

    let mut client = Client::open(node, path);
    client.send(TEXT, b"hello");
    assert_eq!(client.receive(), (TEXT, b"5 bytes: hello".to_vec()));
    // A message in two fragments, with a ping in between.
    client.send(0x01, b"he");
    client.send(0x89, b"?");
    client.send(0x80, b"llo");
    assert_eq!(client.receive(), (0x8a, b"?".to_vec()));
    assert_eq!(client.receive(), (TEXT, b"5 bytes: hello".to_vec()));
    client.send(TEXT, &[b'x'; 60_000]);
    assert_eq!(client.receive(), (TEXT, b"60000 bytes: xxxxxxxxx".to_vec()));
    client.send(CLOSE, &1000u16.to_be_bytes());
    assert_eq!(client.receive(), (CLOSE, 1000u16.to_be_bytes().to_vec()));
    assert!(client.is_closed());
    until_closed(1);

    let mut client = Client::open(node, path);
    client.send(TEXT, b"bye");
    assert_eq!(client.receive(), (TEXT, b"3 bytes: bye".to_vec()));
    assert!(client.is_closed(), "the process has dropped its end");

    // An oversized message, a binary message, and invalid UTF-8.
    for (first, data) in [(TEXT, vec![b'x'; 70_000]), (BINARY, vec![1]), (TEXT, vec![0xff])] {
        let mut client = Client::open(node, path);
        client.send(first, &data);
        assert_eq!(client.receive().0, CLOSE);
        assert!(client.is_closed());
    }

    // The client disconnects without a close frame.
    drop(Client::open(node, path));
    until_closed(6);
}

#[test]
fn non_upgrade_request_is_rejected_with_explanation() {
    let node = Node::builder().listen("127.0.0.1:0").start().unwrap();
    node.spawn("echo", Echo::default()).unwrap();
    let mut stream = TcpStream::connect(node.address()).unwrap();
    stream.write_all(b"GET /echo/socket HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n").unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    assert!(answer.starts_with("HTTP/1.1 426 "), "{answer}");
    assert!(answer.contains("new WebSocket"), "{answer}");
    node.shutdown().wait(SOON).unwrap();
}
