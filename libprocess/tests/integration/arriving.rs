//! Streaming request bodies.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::mpsc;
use std::time::Duration;

use libprocess::http::{Answer, IncomingBody, Request, Response, RouteOptions, StatusCode};
use libprocess::{Context, Node, Process, Promise};

const SOON: Duration = Duration::from_secs(20);

/// Reports each chunk that it reads, and the end of the body.
struct Reader(mpsc::Sender<Option<String>>);

impl Reader {
    fn receive(&mut self, request: Request, ctx: &mut Context<Self>) -> Answer {
        let Some(body) = request.incoming else { return Response::text(StatusCode::OK, "complete").into() };
        if request.query.contains_key("refuse") {
            return Response::text(StatusCode::FORBIDDEN, "no").into();
        }
        let (promise, answer) = Promise::new();
        self.read(body, promise, ctx);
        answer.into()
    }

    fn read(&mut self, body: IncomingBody, answer: Promise<Response>, ctx: &mut Context<Self>) {
        let piece = body.next();
        ctx.then(piece, |reader, piece, ctx| {
            let piece = piece.unwrap_or_else(|_| Some("the client has left".into()));
            let text = piece.map(|piece| String::from_utf8(piece.into()).unwrap());
            let _ = reader.0.send(text.clone());
            match text.as_deref() {
                None => answer.set(Response::ok()),
                Some("the client has left") => {}
                Some(_) => reader.read(body, answer, ctx),
            }
        });
    }
}

impl Process for Reader {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.route_with("/", RouteOptions::default().streamed("text/x-log"), Self::receive);
    }
}

fn answer(stream: &mut TcpStream) -> String {
    let mut read = Vec::new();
    while !read.ends_with(b"\r\n\r\n") {
        let mut byte = [0];
        stream.read_exact(&mut byte).unwrap();
        read.push(byte[0]);
    }
    String::from_utf8(read).unwrap().lines().next().unwrap().to_owned()
}

#[test]
fn a_process_reads_a_body_before_its_end() {
    let node = Node::builder().listen("127.0.0.1:0").delegate("reader").start().unwrap();
    let (tell, told) = mpsc::channel();
    node.spawn("reader", Reader(tell)).unwrap();
    let connect = |path: &str| {
        let mut stream = TcpStream::connect(node.address()).unwrap();
        stream.set_read_timeout(Some(SOON)).unwrap();
        let head = "HTTP/1.1\r\nHost: x\r\nContent-Type: text/x-log\r\nTransfer-Encoding: chunked";
        write!(stream, "POST {path} {head}\r\n\r\n3\r\none\r\n").unwrap();
        stream
    };
    let mut stream = connect("/");
    for _ in 0..2 {
        assert_eq!(told.recv_timeout(SOON).unwrap().as_deref(), Some("one"));
        write!(stream, "3\r\ntwo\r\n").unwrap();
        assert_eq!(told.recv_timeout(SOON).unwrap().as_deref(), Some("two"));
        write!(stream, "0\r\n\r\n").unwrap();
        assert_eq!((told.recv_timeout(SOON).unwrap(), &*answer(&mut stream)), (None, "HTTP/1.1 200 OK"));
        // The connection is reusable.
        write!(
            stream,
            "POST / HTTP/1.1\r\nHost: x\r\nContent-Type: text/x-log\r\nContent-Length: 6\r\n\r\none"
        )
        .unwrap();
        assert_eq!(told.recv_timeout(SOON).unwrap().as_deref(), Some("one"));
        write!(stream, "end").unwrap();
        assert_eq!(told.recv_timeout(SOON).unwrap().as_deref(), Some("end"));
        assert_eq!((told.recv_timeout(SOON).unwrap(), &*answer(&mut stream)), (None, "HTTP/1.1 200 OK"));
        stream = connect("/");
    }
    // A client disconnect is not reported as the end of the body.
    assert_eq!(told.recv_timeout(SOON).unwrap().as_deref(), Some("one"));
    drop(stream);
    assert_eq!(told.recv_timeout(SOON).unwrap().as_deref(), Some("the client has left"));
    // The response may be sent before the body is complete.
    assert_eq!(answer(&mut connect("/?refuse=1")), "HTTP/1.1 403 Forbidden");
}
