//! The client against real libprocess nodes.
#![allow(clippy::unwrap_used, reason = "test helpers")]

use std::io::Read;
use std::path::Path;
use std::time::Duration;

use libprocess::http::{BodyWriter, Request, Response, StatusCode, WebSocket};
use libprocess::{Context, Node, Process, Tls};
use mesos_api::error::ErrorCode;
use mesos_client::{Client, Error, HttpClient};
use mesos_detector::HostPort;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};

#[derive(Default)]
struct Server {
    stream: Option<BodyWriter>,
    socket: Option<WebSocket>,
}

impl Server {
    fn chunked(&mut self, _: Request, _: &mut Context<Self>) -> Response {
        let (response, writer) = Response::stream("text/plain");
        writer.write("one ").unwrap();
        writer.write("two").unwrap();
        writer.finish();
        response
    }

    /// Stays open after the first line if the query has `follow`.
    fn lines(&mut self, request: Request, _: &mut Context<Self>) -> Response {
        let (response, writer) = Response::event_stream("text/plain");
        writer.write("first\n").unwrap();
        self.stream = request.query.contains_key("follow").then_some(writer);
        response
    }

    fn echo(&mut self, request: Request, _: &mut Context<Self>) -> Response {
        let authorization = request.header("Authorization").unwrap_or("anonymous");
        Response::text(StatusCode::OK, format!("{authorization}{}", String::from_utf8_lossy(&request.body)))
    }

    fn redirect(&mut self, request: Request, _: &mut Context<Self>) -> Response {
        let location = format!("//{}/server/echo", request.query["to"]);
        Response::new(StatusCode::TEMPORARY_REDIRECT).header("Location", &location)
    }

    fn exists(&mut self, _: Request, _: &mut Context<Self>) -> Response {
        Response::text(StatusCode::CONFLICT, "taken")
            .header(ErrorCode::HEADER, &ErrorCode::AlreadyExists.name())
    }

    fn socket(&mut self, request: Request, ctx: &mut Context<Self>) -> Response {
        let pid = ctx.pid();
        let receive = move |text: String| {
            pid.dispatch(move |server: &mut Server, _| match &server.socket {
                Some(socket) if text != "bye" => socket.send(text).unwrap(),
                _ => server.socket = None,
            })
        };
        let (response, socket) = WebSocket::accept(&request, receive).unwrap();
        self.socket = Some(socket);
        response
    }
}

impl Process for Server {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.route("/chunked", Self::chunked);
        ctx.route("/lines", Self::lines);
        ctx.route("/echo", Self::echo);
        ctx.route("/redirect", Self::redirect);
        ctx.route("/exists", Self::exists);
        ctx.route("/socket", Self::socket);
    }
}

fn start(tls: Option<Tls>) -> (Node, HostPort) {
    let node = Node::builder().listen("127.0.0.1:0").tls(tls).start().unwrap();
    let server = node.spawn("server", Server::default()).unwrap();
    server.dispatch(|_, _| ()).wait(Duration::from_secs(30)).unwrap();
    let address = node.address().into();
    (node, address)
}

fn client(master: &HostPort, http: HttpClient) -> Client {
    Client::new(&master.to_string().parse().unwrap(), http).unwrap()
}

/// Creates a CA in `directory`, and a certificate for 127.0.0.1.
fn certificates(directory: &Path) -> Tls {
    let mut params = CertificateParams::new([]).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.distinguished_name.push(rcgen::DnType::CommonName, "test CA");
    let ca = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
    let key = KeyPair::generate().unwrap();
    let certificate = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap().signed_by(&key, &ca).unwrap();
    let write = |name: &str, pem: String| {
        std::fs::write(directory.join(name), pem).unwrap();
        directory.join(name)
    };
    Tls::new(
        write("node.crt", certificate.pem()),
        write("node.key", key.serialize_pem()),
        write("ca.crt", ca.pem()),
    )
}

#[test]
fn chunked_responses_are_decoded() {
    let (_node, address) = start(None);
    assert_eq!(client(&address, HttpClient::new()).get("/server/chunked").unwrap(), "one two");
    let mut streamed = String::new();
    HttpClient::new().open(&address, "/server/chunked").unwrap().read_to_string(&mut streamed).unwrap();
    assert_eq!(streamed, "one two");
}

#[test]
fn a_followed_line_arrives_before_the_stream_closes() {
    let (_node, address) = start(None);
    let client = client(&address, HttpClient::new());
    let mut lines = client.follow("/server/lines?").unwrap();
    assert_eq!(lines.next_line().unwrap(), "first");
    // Drops the writer of the open stream.
    client.get("/server/lines").unwrap();
    assert!(matches!(lines.next_line(), Err(Error::StreamClosed { .. })));
}

#[test]
fn a_connection_is_reused_and_every_method_may_have_a_body() {
    let (_node, address) = start(None);
    let mut connection = HttpClient::new().connect(&address, Duration::from_secs(30)).unwrap();
    for method in ["GET", "POST", "PUT", "DELETE"] {
        for body in ["", "{}"] {
            let response = connection.request(method, "/server/echo", &[], body.as_bytes()).unwrap();
            assert_eq!(response.into_text().unwrap().body, format!("anonymous{body}"), "{method}");
        }
    }
}

#[test]
fn a_redirect_to_the_leader_keeps_the_credentials() {
    let ((_standby, standby), (_leader, leader)) = (start(None), start(None));
    let client = client(&standby, HttpClient::new().with_authorization("Bearer t"));
    assert_eq!(client.get(&format!("/server/redirect?to={leader}")).unwrap(), "Bearer t");
}

#[test]
fn agents_get_credentials_only_over_verified_tls() {
    let directory = tempfile::tempdir().unwrap();
    let tls = certificates(directory.path());
    let ((_plain, plain), (_secure, secure)) = (start(None), start(Some(tls.clone())));
    let http = HttpClient::new().with_authorization("Bearer t");
    let seen = |http: HttpClient, to| http.for_agents().send(to, "GET", "/server/echo", "").unwrap().body;
    assert_eq!(seen(http.clone(), &plain), "anonymous");
    assert_eq!(
        seen(http.clone().with_tls(&Tls { verify: false, ..tls.clone() }).unwrap(), &secure),
        "anonymous"
    );
    assert_eq!(seen(http.with_tls(&tls).unwrap(), &secure), "Bearer t");
}

#[test]
fn the_error_code_comes_from_the_header_or_the_status() {
    let (_node, address) = start(None);
    let client = client(&address, HttpClient::new());
    assert_eq!(client.get("/server/exists").unwrap_err().code(), Some(ErrorCode::AlreadyExists));
    let error = client.get("/views/tasks").unwrap_err();
    assert!(matches!(error, Error::NoViews { .. }), "{error:?}");
}

#[test]
fn a_websocket_echoes_with_and_without_tls() {
    let directory = tempfile::tempdir().unwrap();
    let tls = certificates(directory.path());
    for (http, tls) in [(HttpClient::new(), None), (HttpClient::new().with_tls(&tls).unwrap(), Some(tls))] {
        let (_node, address) = start(tls);
        let (sender, mut receiver) = http.websocket(&address, "/server/socket").unwrap();
        let (text, other_thread) = ("x".repeat(32 << 10), sender.clone());
        let sent = text.clone();
        std::thread::spawn(move || other_thread.send(sent).unwrap());
        assert_eq!(receiver.receive().unwrap(), Some(text));
        sender.send("bye".to_owned()).unwrap();
        // libprocess closes a dropped WebSocket without a Close frame.
        let error = receiver.receive().unwrap_err();
        assert!(matches!(error, Error::WebSocket(_)), "{error:?}");
    }
}

#[test]
fn a_close_frame_is_not_an_error() {
    let (_node, address) = start(None);
    let (sender, mut receiver) = HttpClient::new().websocket(&address, "/server/socket").unwrap();
    // libprocess responds to an oversized message with a Close frame.
    sender.send("x".repeat(70_000)).unwrap();
    assert_eq!(receiver.receive().unwrap(), None);
}

#[test]
fn a_refused_upgrade_has_the_body_and_the_code() {
    let (_node, address) = start(None);
    let error = HttpClient::new().websocket(&address, "/server/exists").unwrap_err();
    assert_eq!(error.code(), Some(ErrorCode::AlreadyExists));
    assert_eq!(error.to_string(), format!("{address}: taken"));
}

#[test]
fn tls_errors_tell_an_untrusted_server_from_a_rejected_client() {
    let directories = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
    let [cluster, foreign] = directories.each_ref().map(|directory| certificates(directory.path()));
    let (_node, address) = start(Some(Tls { require_client_certificate: true, ..cluster.clone() }));
    let get = |tls: &Tls| HttpClient::new().with_tls(tls).unwrap().send(&address, "GET", "/server/echo", "");
    let error = get(&foreign).unwrap_err();
    assert!(matches!(error, Error::Connect { .. }), "{error:?}");
    let error = get(&Tls { ca: cluster.ca.clone(), ..foreign }).unwrap_err();
    assert!(matches!(error, Error::Tls(_)), "{error:?}");
}
