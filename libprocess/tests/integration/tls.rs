//! TLS between nodes and for HTTP clients, including interoperability with curl and OpenSSL.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex, mpsc};
use std::time::Duration;

use libprocess::daemon::DaemonContext;
use libprocess::http::{Response, RouteOptions};
use libprocess::{Context, Message, Node, Pid, Process, Tls, Upid};
use mesos_testkit::eventually;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use serde::{Deserialize, Serialize};
use tempfile::TempDir;
use tokio_rustls::rustls::{ClientConnection, HandshakeKind, NamedGroup, StreamOwned};

const SOON: Duration = Duration::from_secs(30);

#[derive(Debug, Clone, Serialize, Deserialize, Message)]
#[message(name = "test.Count")]
struct Count(u64, Vec<u8>);

/// Sums the numbers it receives, replies to even ones, and reports exits.
struct Counter {
    sum: u64,
    exited: mpsc::Sender<Upid>,
}

impl Process for Counter {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.install(|counter, count: Count, ctx| {
            counter.sum += count.0;
            if count.0.is_multiple_of(2) {
                ctx.reply(Count(count.0 + 1, count.1));
            }
        });
        ctx.route_shared("/", RouteOptions::default(), |_| {
            Response::text(libprocess::http::StatusCode::OK, "counts").into()
        });
    }
    fn exited(&mut self, pid: &Upid, _: &mut Context<Self>) {
        let _ = self.exited.send(pid.clone());
    }
}

fn counter(node: &Node) -> (Pid<Counter>, mpsc::Receiver<Upid>) {
    let (exited, exits) = mpsc::channel();
    (node.spawn("counter", Counter { sum: 0, exited }).unwrap(), exits)
}

/// A test CA, and a directory of the certificates it has signed.
struct TestCa {
    dir: TempDir,
    issuer: CertifiedIssuer<'static, KeyPair>,
}

impl TestCa {
    fn new() -> TestCa {
        let mut params = CertificateParams::new([]).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, "test CA");
        let issuer = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("ca.crt"), issuer.pem()).unwrap();
        TestCa { dir, issuer }
    }

    fn path(&self, file: &str) -> PathBuf {
        self.dir.path().join(file)
    }

    /// Signs a certificate. Replaces the one with the same name.
    fn sign(&self, name: &str, machines: &[&str]) -> Tls {
        let machines: Vec<String> = machines.iter().map(|&machine| machine.to_owned()).collect();
        let mut params = CertificateParams::new(machines).unwrap();
        params.distinguished_name.push(DnType::CommonName, name);
        let key = KeyPair::generate().unwrap();
        let certificate = params.signed_by(&key, &self.issuer).unwrap();
        let files =
            [(format!("{name}.crt"), certificate.pem()), (format!("{name}.key"), key.serialize_pem())];
        for (file, text) in &files {
            fs::write(self.path(file), text).unwrap();
        }
        Tls::new(self.path(&files[0].0), self.path(&files[1].0), self.path("ca.crt"))
    }

    /// Returns the settings of a client that trusts this CA, and has no certificate.
    fn anonymous(&self) -> Tls {
        Tls::anonymous(Some(self.path("ca.crt")))
    }
}

/// Connects to `node`, whose certificate must be valid for `host`.
fn connect(client: &Tls, node: &Node, host: &'static str) -> StreamOwned<ClientConnection, TcpStream> {
    let session = ClientConnection::new(client.http_client().unwrap(), host.try_into().unwrap()).unwrap();
    let socket = TcpStream::connect(node.address()).unwrap();
    socket.set_read_timeout(Some(SOON)).unwrap();
    StreamOwned::new(session, socket)
}

/// Returns the body of the counter's page over HTTPS.
fn https_get(client: &Tls, node: &Node, host: &'static str) -> std::io::Result<String> {
    let mut stream = connect(client, node, host);
    stream.write_all(GET.as_bytes())?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    let (_, body) = response.split_once("\r\n\r\n").unwrap();
    Ok(body.to_owned())
}

/// Whether the program succeeds, and what it prints.
fn run(program: &str, words: &[&str]) -> (bool, String) {
    let done = Command::new(program).args(words).stdin(Stdio::null()).output();
    let done = done.unwrap_or_else(|error| panic!("{program} is needed for this test: {error}"));
    let text = [&done.stdout[..], &done.stderr].concat();
    (done.status.success(), String::from_utf8_lossy(&text).into_owned())
}

fn node(tls: impl Into<Option<Tls>>) -> Node {
    Node::builder().listen("127.0.0.1:0").tls(tls).start().unwrap()
}

fn with_key(mut tls: Tls, key: PathBuf) -> Tls {
    tls.identity.as_mut().unwrap().key = key;
    tls
}

fn sum(counter: &Pid<Counter>) -> u64 {
    counter.dispatch(|counter, _| counter.sum).wait(SOON).unwrap()
}

fn send(from: &Pid<Counter>, to: &Pid<Counter>, message: Count) {
    let to: Upid = to.to_string().parse().unwrap();
    from.call(move |_, ctx| {
        ctx.link(&to);
        ctx.send(&to, message);
    });
}

/// Returns the response that a plaintext client receives.
fn plain(node: &Node, request: &str) -> String {
    let mut stream = TcpStream::connect(node.address()).unwrap();
    stream.write_all(request.as_bytes()).unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    answer
}

const GET: &str = "GET /counter HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n";

#[test]
fn nodes_exchange_messages_and_serve_https_on_one_port() {
    let ca = TestCa::new();
    let tls = ca.sign("node", &["localhost", "127.0.0.1"]);
    let (a, b) = (node(tls.clone()), node(tls));
    let ((first, exits), (second, _)) = (counter(&a), counter(&b));
    // Larger than the socket's send buffer.
    send(&first, &second, Count(2, vec![7; 8 << 20]));
    eventually(SOON, "an answer", || sum(&first) == 3);
    assert_eq!(sum(&second), 2);
    assert_eq!(https_get(&ca.anonymous(), &b, "127.0.0.1").unwrap(), "counts");
    let refused = plain(&b, GET);
    assert!(refused.starts_with("HTTP/1.1 426 "), "{refused}");
    assert!(refused.ends_with("use https:// in front of it."), "{refused}");
    b.shutdown().wait(SOON).unwrap();
    assert_eq!(exits.recv_timeout(SOON).unwrap().id(), "counter");
}

#[test]
fn plaintext_node_or_unknown_ca_is_rejected_immediately() {
    let (ca, other) = (TestCa::new(), TestCa::new());
    let tls = || ca.sign("node", &["127.0.0.1"]);
    let target = node(tls());
    let (to, _) = counter(&target);
    for untrusted in [node(None), node(other.sign("node", &["127.0.0.1"]))] {
        let (from, exits) = counter(&untrusted);
        send(&from, &to, Count(1, Vec::new()));
        assert_eq!(exits.recv_timeout(Duration::from_secs(10)).unwrap().to_string(), to.to_string());
    }
    assert_eq!(sum(&to), 0);
    let without_key = with_key(tls(), ca.path("none"));
    let error = Node::builder().listen("127.0.0.1:0").tls(without_key).start().unwrap_err();
    assert!(error.to_string().contains("none`"), "{error}");
    let of_another = with_key(tls(), other.path("node.key"));
    let error = Node::builder().listen("127.0.0.1:0").tls(of_another).start().unwrap_err();
    assert!(error.to_string().contains("cannot be used with the key"), "{error}");
}

#[test]
fn only_a_client_can_do_without_a_certificate() {
    let ca = TestCa::new();
    let builder = || Node::builder().listen("127.0.0.1:0").tls(Tls::anonymous(Some(ca.path("ca.crt"))));
    assert!(builder().client().start().is_ok());
    let error = builder().start().unwrap_err();
    assert!(error.to_string().contains("needs a certificate"), "{error}");
}

#[test]
fn downgrade_allows_plaintext_nodes() {
    let ca = TestCa::new();
    let both = Tls { allow_local_plaintext: true, ..ca.sign("node", &["127.0.0.1"]) };
    let (secure, simple) = (node(both), node(None));
    let ((first, _), (second, _)) = (counter(&secure), counter(&simple));
    send(&first, &second, Count(2, Vec::new()));
    eventually(SOON, "an answer", || sum(&first) == 3);
    let answer = plain(&secure, GET);
    assert!(answer.starts_with("HTTP/1.1 200 "), "{answer}");
    assert!(answer.ends_with("counts"), "{answer}");
    // The other way round.
    let third = node(None);
    let (third, _) = counter(&third);
    send(&third, &first, Count(2, Vec::new()));
    eventually(SOON, "an answer", || sum(&third) == 3);
}

#[test]
fn the_name_in_a_clients_certificate_is_known_and_can_be_required() {
    let ca = TestCa::new();
    let tls = Tls { require_client_certificate: true, ..ca.sign("node", &["127.0.0.1"]) };
    let alice = ca.sign("alice", &[]);
    let seen = Arc::new(Mutex::new(Vec::new()));
    let node = node(tls);
    counter(&node);
    let noted = seen.clone();
    node.set_guard(Arc::new(move |request| {
        noted.lock().unwrap().push(request.certificate.map(str::to_owned));
        Ok(None)
    }));
    assert!(https_get(&ca.anonymous(), &node, "127.0.0.1").is_err());
    assert_eq!(https_get(&alice, &node, "127.0.0.1").unwrap(), "counts");
    assert_eq!(*seen.lock().unwrap(), [Some("alice".to_owned())]);
}

#[test]
fn a_renewed_certificate_is_used_without_a_restart() {
    let ca = TestCa::new();
    let node = node(ca.sign("node", &["127.0.0.1"]));
    counter(&node);
    let ask = || https_get(&ca.anonymous(), &node, "localhost");
    let why = ask().unwrap_err().to_string();
    assert!(why.contains("localhost"), "the name is not in the certificate: {why}");
    ca.sign("node", &["127.0.0.1", "localhost"]);
    eventually(SOON, "the new certificate is used", || ask().is_ok());
}

#[test]
fn replaced_ca_in_directory_is_reloaded() {
    let (ca, next) = (TestCa::new(), TestCa::new());
    let ca_dir = ca.path("cas");
    fs::create_dir(&ca_dir).unwrap();
    fs::copy(ca.path("ca.crt"), ca_dir.join("1.crt")).unwrap();
    let tls = ca.sign("node", &["127.0.0.1"]);
    let tls = Tls { ca: Some(ca_dir.clone()), require_client_certificate: true, ..tls };
    let node = node(tls);
    counter(&node);
    let alice = Tls { ca: Some(ca.path("ca.crt")), ..next.sign("alice", &[]) };
    let ask = || https_get(&alice, &node, "127.0.0.1").is_ok();
    assert!(!ask());
    fs::write(ca_dir.join("1.crt"), next.issuer.pem()).unwrap();
    eventually(SOON, "the new CA is trusted", ask);
}

#[test]
fn a_handshake_takes_one_round_trip() {
    let ca = TestCa::new();
    let node = node(ca.sign("node", &["127.0.0.1"]));
    let mut stream = connect(&ca.anonymous(), &node, "127.0.0.1");
    stream.conn.complete_io(&mut stream.sock).unwrap();
    assert_eq!(stream.conn.handshake_kind(), Some(HandshakeKind::Full));
    assert_eq!(stream.conn.negotiated_key_exchange_group().unwrap().name(), NamedGroup::X25519);
}

#[test]
#[ignore = "needs curl: cargo xtask long"]
fn curl_verifies_a_node_and_presents_its_own_certificate() {
    let ca = TestCa::new();
    let node = node(Tls { require_client_certificate: true, ..ca.sign("node", &["127.0.0.1"]) });
    counter(&node);
    ca.sign("alice", &[]);
    let file = |name: &str| ca.path(name).display().to_string();
    let url = format!("https://{}/counter", node.address());
    let curl =
        |flags: &[&str]| run("curl", &[&["-sS", "--noproxy", "*", "--max-time", "10", &url], flags].concat());
    let trust = ["--cacert", &file("ca.crt")];
    let identity = ["--cert", &file("alice.crt"), "--key", &file("alice.key")];
    assert!(!curl(&trust).0);
    assert!(!curl(&identity).0);
    assert_eq!(curl(&[&trust[..], &identity].concat()), (true, "counts".to_owned()));
}

/// Apache Mesos uses OpenSSL, so its configurable ciphers are OpenSSL's.
#[test]
#[ignore = "needs openssl: cargo xtask long"]
fn openssl_negotiates_tls_1_2_cipher_with_rsa_key() {
    let dir = tempfile::tempdir().unwrap();
    let at = |file: &str| dir.path().join(file).to_str().unwrap().to_owned();
    let (certificate, key) = (at("node.crt"), at("node.key"));
    let made = ["req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=node", "-days", "2"];
    let (ok, why) = run("openssl", &[&made[..], &["-out", &certificate, "-keyout", &key]].concat());
    assert!(ok, "{why}");
    let tls = Tls { verify: false, ..Tls::new(&certificate, &key, Path::new(&certificate)) };
    let node = node(tls);
    let address = node.address().to_string();
    let connect = |cipher: &str| {
        let words = ["s_client", "-connect", &address, "-tls1_2", "-CAfile", &certificate, "-cipher", cipher];
        run("openssl", &words).1
    };
    let agreed = connect("ECDHE-RSA-AES128-GCM-SHA256");
    assert!(agreed.contains("Cipher is ECDHE-RSA-AES128-GCM-SHA256"), "{agreed}");
    assert!(agreed.contains("Verify return code: 0 (ok)"), "{agreed}");
    // One of Apache's default ciphers.
    let text = connect("AES128-SHA");
    assert!(text.contains("handshake failure"), "{text:?}");
}
