//! Proxying requests to another node.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::time::Duration;

use libprocess::daemon::DaemonContext;
use libprocess::http::{Outgoing, Request, Response, StatusCode};
use libprocess::{Context, Future, Node, Process};

const SOON: Duration = Duration::from_secs(20);

/// Proxies requests to another node.
pub(crate) struct ProxyProcess(pub(crate) SocketAddr);

impl ProxyProcess {
    fn pass(&mut self, request: Request, ctx: &mut Context<Self>) -> Future<Response> {
        let path = format!("/{}?{}", request.rest.join("/"), request.query_string);
        let Request { method, headers, body, .. } = request;
        let keep_alive = path.ends_with("?keep_alive");
        ctx.forward(self.0, Outgoing { method, headers, body, keep_alive, ..Outgoing::get(path) })
    }
}

impl Process for ProxyProcess {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.route("/to", Self::pass);
    }
}

struct Desk;

impl Process for Desk {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.route("/echo", |_: &mut Desk, request: Request, _: &mut Context<Desk>| {
            let text = format!("{} {} {:?}", request.method, request.query_string, request.body);
            Response::text(StatusCode::CONFLICT, text).header("X-Kept", "yes")
        });
        ctx.route("/long", |_: &mut Desk, _: Request, _: &mut Context<Desk>| {
            Response::ok().body(vec![b'x'; 20 << 20])
        });
    }
}

fn ask(node: &Node, request: &str) -> String {
    let mut stream = TcpStream::connect(node.address()).unwrap();
    stream.set_read_timeout(Some(SOON)).unwrap();
    write!(stream, "{request}").unwrap();
    let mut answer = Vec::new();
    // Fails if the response is aborted.
    let _ = stream.read_to_end(&mut answer);
    String::from_utf8(answer).unwrap()
}

#[test]
fn response_is_proxied() {
    let start = || Node::builder().listen("127.0.0.1:0").start().unwrap();
    let (there, here) = (start(), start());
    there.spawn("desk", Desk).unwrap();
    here.spawn("gate", ProxyProcess(there.address())).unwrap();
    let answer = ask(
        &here,
        "POST /gate/to/desk/echo?a=%20b HTTP/1.1\r\nHost: a\r\nConnection: close\r\nContent-Length: 2\r\n\r\nhi",
    );
    assert!(answer.starts_with("HTTP/1.1 409 "), "{answer}");
    assert!(answer.contains("X-Kept: yes"), "{answer}");
    assert!(answer.ends_with("\r\n\r\nPOST a=%20b b\"hi\""), "{answer}");
    // HTTP/1.0 has no chunks, so the length of the text is that of the body.
    let answer = ask(&here, "GET /gate/to/desk/long HTTP/1.0\r\nHost: a\r\n\r\n");
    assert_eq!(answer.split_once("\r\n\r\n").unwrap().1.len(), 20 << 20);
    let address = there.address();
    there.shutdown().wait(SOON).unwrap();
    let answer = ask(&here, "GET /gate/to/desk/long HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n");
    assert!(answer.starts_with("HTTP/1.1 502 "), "{answer}");
    assert!(answer.contains(&address.to_string()), "{answer}");
    here.shutdown().wait(SOON).unwrap();
}

#[test]
fn truncated_response_does_not_look_complete() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let here = Node::builder().listen("127.0.0.1:0").start().unwrap();
    here.spawn("gate", ProxyProcess(listener.local_addr().unwrap())).unwrap();
    let serves = std::thread::spawn(move || {
        let (mut stream, _) = listener.accept().unwrap();
        let _ = stream.read(&mut [0; 4096]);
        stream.write_all(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n4\r\nhalf\r\n").unwrap();
    });
    let answer = ask(&here, "GET /gate/to/x HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n");
    assert!(!answer.contains("\r\n0\r\n"), "{answer}");
    serves.join().unwrap();
    here.shutdown().wait(SOON).unwrap();
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn connection_is_reused_and_replaced_when_the_peer_closes_it() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let here = Node::builder().listen("127.0.0.1:0").start().unwrap();
    here.spawn("gate", ProxyProcess(listener.local_addr().unwrap())).unwrap();
    // Serves two requests on each connection, and then closes it without notice.
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            std::thread::spawn(move || {
                for n in 1..=2 {
                    let _ = stream.read(&mut [0; 4096]);
                    let _ = stream
                        .write_all(format!("HTTP/1.1 200 OK\r\nContent-Length: 1\r\n\r\n{n}").as_bytes());
                }
            });
        }
    });
    let request = "GET /gate/to/x?keep_alive HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n";
    let answers: Vec<_> = (0..300).map(|_| ask(&here, request)).collect();
    assert_eq!(answers.iter().find(|it| !it.starts_with("HTTP/1.1 200 ")), None);
    assert!(answers.iter().any(|it| it.ends_with('2')));
    here.shutdown().wait(SOON).unwrap();
}
