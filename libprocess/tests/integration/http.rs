//! A node's HTTP server, over real sockets.

mod bodies;
mod built_in;
mod shutdown;

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::sync::mpsc;
use std::time::Duration;

use libprocess::daemon::DaemonContext;
use libprocess::http::{Answer, BodyWriter, Method, Request, Response, RouteOptions, StatusCode, WriteError};
use libprocess::{Context, Future, Node, Pid, Process};
use mesos_testkit::eventually_is;

const SOON: Duration = Duration::from_secs(20);

/// The length of a response that is sent in many chunks, the last one partial.
const LONG: usize = (3 << 20) + 7;

fn long() -> Vec<u8> {
    (0..LONG).map(|n| (n % 251) as u8).collect()
}

/// Serves every kind of response.
#[derive(Default)]
struct TestServer {
    /// The streams it has opened.
    streams: Vec<BodyWriter>,
    left: Option<mpsc::Sender<()>>,
    held: Vec<libprocess::Promise<Response>>,
}

impl TestServer {
    fn echo(&mut self, request: Request, _: &mut Context<Self>) -> Response {
        let text = format!(
            "{} {} {:?} {:?} {}",
            request.method,
            request.path,
            request.rest,
            request.query,
            String::from_utf8_lossy(&request.body)
        );
        Response::text(StatusCode::OK, text)
    }
    fn big(&mut self, _: Request, _: &mut Context<Self>) -> Response {
        Response::json("x".repeat(4096))
    }
    fn huge(&mut self, _: Request, _: &mut Context<Self>) -> Response {
        Response::ok().body(vec![b'x'; 64 << 20])
    }
    fn later(&mut self, _: Request, _: &mut Context<Self>) -> Answer {
        let (promise, future) = libprocess::Promise::new();
        self.held.push(promise);
        future.into()
    }
    fn forget(&mut self, _: Request, _: &mut Context<Self>) -> Answer {
        let (_, future) = libprocess::Promise::<Response>::new();
        future.into()
    }
    fn stream(&mut self, _: Request, ctx: &mut Context<Self>) -> Response {
        let (response, writer) = Response::event_stream("application/json");
        writer.write("first").unwrap();
        if let Some(left) = self.left.clone() {
            ctx.then(writer.closed(), move |_, closed, _| {
                if closed.is_ok() {
                    let _ = left.send(());
                }
            });
        }
        self.streams.push(writer);
        response
    }
    fn release(&mut self) {
        for promise in self.held.drain(..) {
            promise.set(Response::text(StatusCode::OK, "released"));
        }
    }
}

impl Process for TestServer {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.route("/", Self::echo);
        ctx.route("/echo", Self::echo);
        ctx.route("/echo/deeper", |_: &mut TestServer, _, _: &mut Context<TestServer>| {
            Response::text(StatusCode::OK, "deeper")
        });
        ctx.route("/big", Self::big);
        ctx.route("/huge", Self::huge);
        ctx.route("/long", |_: &mut TestServer, _, _: &mut Context<TestServer>| Response::ok().body(long()));
        ctx.route("/later", Self::later);
        ctx.route("/forget", Self::forget);
        ctx.route("/stream", Self::stream);
        ctx.route("/rows", |server: &mut TestServer, _, _: &mut Context<TestServer>| {
            let (response, writer) = Response::stream("text/csv");
            server.streams.push(writer);
            response
        });
        ctx.route("/panic", |_: &mut TestServer, _, _: &mut Context<TestServer>| -> Response {
            panic!("as asked")
        });
        let options =
            RouteOptions { max_body: 1000, methods: vec![Method::GET, Method::POST], ..Default::default() };
        ctx.route_with("/small", options, Self::echo);
        ctx.route_shared("/shared", RouteOptions::default(), |request| {
            Response::json(format!("{:?}", request.path)).into()
        });
        ctx.route_shared("/shared-panic", RouteOptions::default(), |_| panic!("as asked"));
        ctx.route("/jsonp", |_: &mut TestServer, request: Request, _: &mut Context<TestServer>| {
            request.json("{}")
        });
        ctx.route("/empty", |_: &mut TestServer, request: Request, _: &mut Context<TestServer>| {
            let code = request.query["code"].parse().unwrap();
            Response::new(StatusCode::from_u16(code).unwrap())
        });
    }
}

fn node() -> (Node, Pid<TestServer>) {
    let node = Node::builder().listen("127.0.0.1:0").delegate("desk(1)").start().unwrap();
    let pid = node.spawn("desk(1)", TestServer::default()).unwrap();
    pid.dispatch(|_, _| ()).wait(SOON).unwrap();
    (node, pid)
}

/// One connection of a client.
struct Client {
    stream: TcpStream,
    buffer: Vec<u8>,
}

#[derive(Debug)]
struct ReceivedResponse {
    status: u16,
    headers: BTreeMap<String, String>,
    body: Vec<u8>,
}

impl ReceivedResponse {
    fn text(&self) -> &str {
        std::str::from_utf8(&self.body).unwrap()
    }
}

impl Client {
    fn new(node: &Node) -> Client {
        let stream = TcpStream::connect(node.address()).unwrap();
        stream.set_read_timeout(Some(SOON)).unwrap();
        stream.set_write_timeout(Some(SOON)).unwrap();
        Client { stream, buffer: Vec::new() }
    }

    fn send(&mut self, text: impl AsRef<[u8]>) -> &mut Client {
        self.stream.write_all(text.as_ref()).unwrap();
        self
    }

    fn get(&mut self, path: &str) -> ReceivedResponse {
        self.send(format!("GET {path} HTTP/1.1\r\nHost: x\r\n\r\n")).receive()
    }

    /// Reads more data. Returns false at EOF.
    fn fill(&mut self) -> bool {
        let mut bytes = [0; 65536];
        let n = self.stream.read(&mut bytes).unwrap();
        self.buffer.extend_from_slice(&bytes[..n]);
        n > 0
    }

    fn head(&mut self) -> ReceivedResponse {
        let end = loop {
            if let Some(end) = self.buffer.windows(4).position(|window| window == b"\r\n\r\n") {
                break end;
            }
            assert!(
                self.fill(),
                "the connection ended in a head: {:?}",
                String::from_utf8_lossy(&self.buffer)
            );
        };
        let head = String::from_utf8(self.buffer.drain(..end + 4).collect()).unwrap();
        let mut lines = head.trim_end().split("\r\n");
        let status = lines.next().unwrap().split(' ').nth(1).unwrap().parse().unwrap();
        let headers = lines.map(|line| line.split_once(": ").unwrap());
        let headers = headers.map(|(name, value)| (name.to_lowercase(), value.to_owned())).collect();
        ReceivedResponse { status, headers, body: Vec::new() }
    }

    fn exactly(&mut self, n: usize) -> Vec<u8> {
        while self.buffer.len() < n {
            assert!(self.fill(), "the connection ended in a body");
        }
        self.buffer.drain(..n).collect()
    }

    fn chunk(&mut self) -> Vec<u8> {
        let end = loop {
            if let Some(end) = self.buffer.windows(2).position(|window| window == b"\r\n") {
                break end;
            }
            assert!(self.fill(), "the connection ended before a chunk");
        };
        let size: Vec<u8> = self.buffer.drain(..end + 2).collect();
        let size = usize::from_str_radix(std::str::from_utf8(&size).unwrap().trim(), 16).unwrap();
        let mut chunk = self.exactly(size + 2);
        chunk.truncate(size);
        chunk
    }

    fn receive(&mut self) -> ReceivedResponse {
        let mut got = self.head();
        if let Some(length) = got.headers.get("content-length") {
            got.body = self.exactly(length.parse().unwrap());
        } else if got.headers.contains_key("transfer-encoding") {
            loop {
                let chunk = self.chunk();
                if chunk.is_empty() {
                    break;
                }
                got.body.extend(chunk);
            }
        }
        got
    }

    /// Whether the node closes the connection, cleanly or not.
    fn is_closed(&mut self) -> bool {
        let mut bytes = [0; 65536];
        loop {
            match self.stream.read(&mut bytes) {
                Ok(0) => return true,
                Ok(_) => {}
                Err(error) => return error.kind() == std::io::ErrorKind::ConnectionReset,
            }
        }
    }
}

#[test]
fn a_path_finds_its_process_and_its_longest_route() {
    let (node, _) = node();
    let mut client = Client::new(&node);
    for (path, text) in [
        ("/desk(1)/echo", "GET /desk(1)/echo [] {} "),
        ("/desk%281%29/echo", "GET /desk(1)/echo [] {} "),
        ("/desk(1)/echo/", "GET /desk(1)/echo/ [] {} "),
        ("/desk(1)", "GET /desk(1) [] {} "),
        ("/", "GET /desk(1) [] {} "),
        ("/echo?a=1&b=x+y%26", "GET /desk(1)/echo [] {\"a\": \"1\", \"b\": \"x y&\"} "),
        ("/echo/deeper", "deeper"),
        ("/echo/deeper/still", "deeper"),
        ("/echo/a%2Fb/c", "GET /desk(1)/echo/a/b/c [\"a/b\", \"c\"] {} "),
        ("/desk(1)/shared", "\"/desk(1)/shared\""),
        ("http://somewhere/echo", "GET /desk(1)/echo [] {} "),
    ] {
        let got = client.get(path);
        assert_eq!((got.status, got.text()), (200, text), "{path}");
        assert!(got.headers.contains_key("date"), "{:?}", got.headers);
        assert!(!got.headers.contains_key("server"), "{:?}", got.headers);
    }
    for path in
        ["/nothing", "/desk(1)/nothing", "/desk(2)/echo", "/echo/../echo", "/echo/%2e%2e", "/metrics/x"]
    {
        let got = client.get(path);
        assert_eq!((got.status, got.text()), (404, "404 Not Found."), "{path}");
    }
    assert_eq!(client.send("OPTIONS * HTTP/1.1\r\nHost: x\r\n\r\n").receive().status, 400);
}

#[test]
fn without_a_delegate_a_path_must_begin_with_an_id() {
    let node = Node::builder().listen("127.0.0.1:0").start().unwrap();
    node.spawn("desk", TestServer::default()).unwrap().dispatch(|_, _| ()).wait(SOON).unwrap();
    let mut client = Client::new(&node);
    assert_eq!(client.get("/desk/echo").status, 200);
    assert_eq!(client.get("/echo").status, 404);
    assert_eq!(client.get("/").status, 404);
}

#[test]
fn head_is_get_without_its_body() {
    let (node, _) = node();
    let mut client = Client::new(&node);
    // Pipelined, because a response could wrongly take its form from the next request.
    client.send("HEAD /big HTTP/1.1\r\nHost: x\r\n\r\nGET /echo HTTP/1.1\r\nHost: x\r\n\r\nHEAD /stream HTTP/1.1\r\nHost: x\r\n\r\nGET /echo HTTP/1.1\r\nHost: x\r\n\r\n");
    let head = client.head();
    assert_eq!((head.status, head.headers["content-length"].as_str()), (200, "4096"));
    assert_eq!(client.receive().text(), "GET /desk(1)/echo [] {} ");
    let head = client.head();
    assert_eq!((head.status, head.headers["transfer-encoding"].as_str()), (200, "chunked"));
    assert_eq!(client.receive().text(), "GET /desk(1)/echo [] {} ");
}

#[test]
fn an_error_names_the_refused_method_and_the_accepted_ones() {
    let (node, _) = node();
    let mut client = Client::new(&node);
    let got = client.send("PUT /small HTTP/1.1\r\nHost: x\r\nContent-Length: 3\r\n\r\nabc").receive();
    assert_eq!((got.status, got.headers["allow"].as_str()), (405, "GET, POST"));
    assert_eq!(got.text(), "Expecting one of { 'GET', 'POST' }, but received 'PUT'");
    assert_eq!(client.send("HEAD /small HTTP/1.1\r\nHost: x\r\n\r\n").head().status, 200);
    assert_eq!(client.get("/small").status, 200, "the connection lives on");
}

#[test]
fn pipelined_responses_keep_request_order() {
    let (node, pid) = node();
    let mut client = Client::new(&node);
    let mut requests = "GET /later HTTP/1.1\r\nHost: x\r\n\r\n".to_owned();
    for n in 0..500 {
        requests += &format!("GET /echo?n={n} HTTP/1.1\r\nHost: x\r\n\r\n");
    }
    client.send(requests);
    eventually_is(SOON, "the request is held", Ok(1), || pid.dispatch(|desk, _| desk.held.len()).wait(SOON));
    pid.call(|desk, _| desk.release());
    assert_eq!(client.receive().text(), "released");
    for n in 0..500 {
        assert_eq!(client.receive().text(), format!("GET /desk(1)/echo [] {{\"n\": \"{n}\"}} "));
    }
}

#[test]
fn half_closed_client_gets_its_response() {
    let (node, pid) = node();
    let mut client = Client::new(&node);
    client.send("GET /later HTTP/1.1\r\nHost: x\r\n\r\n");
    client.stream.shutdown(Shutdown::Write).unwrap();
    eventually_is(SOON, "the request is held", Ok(1), || pid.dispatch(|desk, _| desk.held.len()).wait(SOON));
    pid.call(|desk, _| desk.release());
    assert_eq!(client.receive().text(), "released");
    assert!(client.is_closed());
}

#[test]
fn a_process_that_panics_or_drops_its_promise_answers_500() {
    let (node, pid) = node();
    let mut client = Client::new(&node);
    for path in ["/forget", "/shared-panic", "/panic"] {
        let got = client.get(path);
        assert_eq!((got.status, got.text()), (500, "500 Internal Server Error."), "{path}");
    }
    // The panic drops the promise before the process is unregistered.
    node.wait(&pid).wait(SOON).unwrap();
    assert!(node.find(pid.upid().id()).is_none());
    assert_eq!(client.get("/echo").status, 503, "only the delegate knows whether it has this route");
    assert_eq!(client.get("/health").status, 200);
}

#[test]
fn a_route_is_never_unknown_while_the_delegate_is_replaced() {
    let (node, mut pid) = node();
    let mut client = Client::new(&node);
    std::thread::scope(|scope| {
        let replacing = scope.spawn(|| {
            for _ in 0..3000 {
                node.terminate(&pid);
                node.wait(&pid).wait(SOON).unwrap();
                pid = node.spawn("desk(1)", TestServer::default()).unwrap();
            }
        });
        while !replacing.is_finished() {
            let status = client.get("/echo").status;
            assert!([200, 503].contains(&status), "{status}");
        }
    });
}

#[test]
fn an_answer_without_a_body_gets_a_default_text() {
    let (node, _) = node();
    let mut client = Client::new(&node);
    for (code, text) in [
        (400, "400 Bad Request."),
        (403, "403 Forbidden."),
        (503, "503 Service Unavailable."),
        (202, ""),
        (415, ""),
        (307, ""),
    ] {
        let got = client.get(&format!("/empty?code={code}"));
        assert_eq!((got.status, got.text()), (code, text));
        assert_eq!(got.headers["content-length"], text.len().to_string());
        let kind = got.headers.get("content-type").map(String::as_str);
        assert_eq!(kind, (!text.is_empty()).then_some("text/plain; charset=utf-8"));
    }
}

#[test]
fn the_client_decides_whether_its_connection_stays_open() {
    let (node, _) = node();
    let mut client = Client::new(&node);
    client.send(
        "GET /echo HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\nGET /echo HTTP/1.1\r\nHost: x\r\n\r\n",
    );
    let got = client.receive();
    assert_eq!(got.headers["connection"], "close");
    assert!(client.buffer.is_empty(), "nothing is answered after the last request");
    assert!(client.is_closed(), "nothing is answered after the last request");
    let mut client = Client::new(&node);
    assert_eq!(client.send("GET /echo HTTP/1.0\r\n\r\n").receive().status, 200);
    assert!(client.is_closed());
    let mut client = Client::new(&node);
    for _ in 0..2 {
        let got = client.send("GET /echo HTTP/1.0\r\nConnection: keep-alive\r\n\r\n").receive();
        assert_eq!(got.headers["connection"], "keep-alive");
    }
}

#[test]
fn invalid_http_gets_an_error_and_closes_the_connection() {
    let (node, _) = node();
    for junk in [
        "\x16\x03\x01\x02\x00\x01\x00\x01\r\n\r\n",
        "GET /echo\r\n\r\n",
        "GET /echo HTTP/1.1\r\n\r\n",
        "GET /echo HTTP/1.1\r\nHost x\r\n\r\n",
        "GET /echo HTTP/9.9\r\nHost: x\r\n\r\n",
        "POST /echo HTTP/1.1\r\nHost: x\r\nContent-Length: -1\r\n\r\n",
        "POST /echo HTTP/1.1\r\nHost: x\r\nContent-Length: 1\r\nTransfer-Encoding: chunked\r\n\r\n",
    ] {
        let mut client = Client::new(&node);
        assert_eq!(client.send(junk).head().status, 400, "{junk:?}");
        assert!(client.is_closed());
    }
    let mut client = Client::new(&node);
    client.send("POST /echo HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\nzz\r\n");
    assert!(client.is_closed(), "after an invalid body the connection cannot be reused");
    let mut client = Client::new(&node);
    client.send("GET /echo HTTP/1.1\r\nHost: x\r\n");
    while client.stream.write_all(&[b"X-Long: ", [b'x'; 4000].as_slice(), b"\r\n"].concat()).is_ok() {}
    assert_eq!(Client::new(&node).get("/echo").status, 200, "the others do not notice");
}

#[test]
fn jsonp_is_served_only_if_enabled() {
    let (node, _) = node();
    assert_eq!(Client::new(&node).get("/jsonp?json%70=a").status, 403);
    let policy = libprocess::access::AccessPolicy { jsonp: true, ..Default::default() };
    let node = Node::builder().listen("127.0.0.1:0").delegate("desk").access(policy).start().unwrap();
    node.spawn("desk", TestServer::default()).unwrap();
    let mut client = Client::new(&node);
    let got = client.get("/jsonp");
    assert_eq!((got.text(), got.headers["content-type"].as_str()), ("{}", "application/json"));
    let got = client.get("/jsonp?jsonp=a.b");
    assert_eq!((got.text(), got.headers["content-type"].as_str()), ("a.b({})", "text/javascript"));
    assert_eq!(client.get("/jsonp?jsonp=alert(1)//").status, 400);
}

#[test]
fn large_response_is_complete_and_connection_is_reusable() {
    let (node, _) = node();
    let mut client = Client::new(&node);
    client.send("HEAD /long HTTP/1.1\r\nHost: x\r\n\r\n");
    assert_eq!(client.head().headers["content-length"], LONG.to_string());
    for _ in 0..2 {
        // Pipelined, so that a framing error in the body would corrupt the next response.
        client.send("GET /long HTTP/1.1\r\nHost: x\r\n\r\nGET /echo HTTP/1.1\r\nHost: x\r\n\r\n");
        assert!(client.receive().body == long(), "not the body that was given");
        assert_eq!(client.receive().text(), "GET /desk(1)/echo [] {} ");
    }
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn huge_response_does_not_block_other_requests() {
    let (node, _) = node();
    let mut slow = Client::new(&node);
    slow.send("GET /huge HTTP/1.1\r\nHost: x\r\n\r\n").head();
    for _ in 0..4 {
        assert_eq!(Client::new(&node).get("/echo").status, 200);
    }
}

/// Takes messages of one name.
struct Mailbox(mpsc::Sender<(String, Vec<u8>)>);

impl Process for Mailbox {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.install_raw("test.Note", |mailbox: &mut Mailbox, from, _, body, _| {
            let _ = mailbox.0.send((from.to_string(), body.to_vec()));
        });
    }
}

#[test]
fn a_message_in_apaches_wire_format_is_delivered_and_acknowledged() {
    let (node, _) = node();
    let (tell, told) = mpsc::channel();
    node.spawn("box(1)", Mailbox(tell)).unwrap();
    let mut client = Client::new(&node);
    let message = |path: &str, sender: &str| {
        format!(
            "POST {path} HTTP/1.1\r\n{sender}\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n0\r\n\r\n"
        )
    };
    for sender in ["User-Agent: libprocess/me@127.0.0.1:9", "Libprocess-From: me@127.0.0.1:9"] {
        let got = client.send(message("/box(1)/test.Note", sender)).receive();
        assert_eq!((got.status, got.body.len()), (202, 0));
        assert_eq!(told.recv_timeout(SOON).unwrap(), ("me@127.0.0.1:9".to_owned(), b"abc".to_vec()));
    }
    let got = client.send(message("/missing/test.Note", "Libprocess-From: me@127.0.0.1:9")).receive();
    assert_eq!((got.status, got.text()), (404, "404 Not Found."));
    assert_eq!(client.send(message("/box(1)/test.Note", "User-Agent: curl/8")).receive().status, 404);
}

#[test]
fn after_shutdown_the_port_is_free_and_connections_are_closed() {
    let (node, _) = node();
    let address = node.address();
    let mut idle = Client::new(&node);
    assert_eq!(idle.get("/echo").status, 200);
    node.shutdown().wait(SOON).unwrap();
    assert!(idle.is_closed());
    let again = Node::builder().listen(address.to_string()).start().unwrap();
    assert_eq!(Client::new(&again).get("/health").status, 200);
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn an_incomplete_head_times_out_and_an_empty_line_does_not() {
    let (node, _) = node();
    let mut idle = Client::new(&node);
    idle.send("POST /echo HTTP/1.1\r\nHost: x\r\nContent-Length: 1\r\n\r\nx\r\n");
    assert_eq!(idle.receive().status, 200);
    let mut on_first_request = Client::new(&node);
    let mut on_second_request = Client::new(&node);
    assert_eq!(on_second_request.get("/echo").status, 200);
    on_first_request.send("GET /echo HT");
    on_second_request.send("GET /echo HT");
    for stalled in [&mut on_first_request, &mut on_second_request] {
        assert_eq!(stalled.receive().status, 408);
        assert!(stalled.is_closed());
    }
    assert_eq!(idle.get("/echo").status, 200);
}
