//! Accepts connections and serves each one as HTTP or as a link.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener};
use std::os::fd::AsRawFd;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use actix_http::{HttpService, KeepAlive};
use actix_service::{Service, ServiceFactory, fn_service, map_config};
use actix_web::App;
use actix_web::dev::{AppConfig, ServiceRequest};
use bytes::BytesMut;
use nix::errno::Errno;
use nix::sys::socket::{Backlog, Shutdown, listen, shutdown};
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio::sync::{mpsc, watch};

use super::connection::{Connection, State, Ticker};
use super::connection_limit::{ConnectionLimit, ConnectionPermit};
use super::dispatch::answer;
use super::respond::{ResponseForm, respond};
use crate::actor::node::NodeInner;
use crate::future::Promise;
use crate::host::runtime::Runtime;
use crate::http::ServerHandle;
use crate::tls::{Socket, TlsContext};
use crate::transport::{self, TcpTransport};

/// The listen backlog. See listen(2).
const BACKLOG: i32 = 4096;
/// The prefix that identifies a connection as a link.
const LINK: &[u8] = b"GET /__link__ ";
/// The response sent to a new connection at the connection limit.
const REFUSAL: &[u8] =
    b"HTTP/1.1 503 Service Unavailable\r\nConnection: close\r\nContent-Type: text/plain\r\n\
    Content-Length: 52\r\n\r\nThis node has too many connections. Try again later.";
/// Timeout for a request head, from its first byte. It keeps running while this process is stalled. There is no idle timeout,
/// because a framework may have nothing to send for as long as its tasks run.
const HEAD_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a client has to read a response that was sent before its request was complete.
const LINGER: Duration = Duration::from_secs(5);
/// Grace period for in-flight responses at shutdown.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(2);
/// Backoff after a failed accept. The usual cause is running out of file descriptors, so an immediate retry
/// would fail too.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// What a listener serves.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Port {
    /// Links, messages and all routes, with the node's TLS settings.
    Node,
    /// See [`Node::serve_routes`](crate::Node::serve_routes).
    Routes,
}

/// Accepts connections for a node, spread over the arbiters of its runtime.
pub(crate) fn serve(
    node: &Arc<NodeInner>,
    runtime: &Runtime,
    listener: TcpListener,
    port: Port,
) -> ServerHandle {
    let (stop, stopping) = watch::channel(false);
    let (promise, stopped) = Promise::new();
    if let Err(error) = Backlog::new(BACKLOG).and_then(|backlog| listen(&listener, backlog)) {
        tracing::debug!(%error, "could not increase the listen backlog");
    }
    let mut arbiters = Vec::new();
    for index in 0..runtime.n_workers() {
        let (sender, accepted) = mpsc::unbounded_channel();
        let (node, stopping) = (node.clone(), stopping.clone());
        runtime.arbiter(index).spawn_fn(move || {
            actix_rt::spawn(serve_on_arbiter(node, port, accepted, stopping));
        });
        arbiters.push(sender);
    }
    let workers = runtime.clone();
    runtime.control().spawn(async move {
        accept(listener, &workers, arbiters, stopping).await;
        promise.set(());
    });
    ServerHandle::new(stop, stopped)
}

type Accepted = (std::net::TcpStream, SocketAddr, ConnectionPermit);

async fn accept(
    listener: TcpListener,
    runtime: &Runtime,
    arbiters: Vec<mpsc::UnboundedSender<Accepted>>,
    mut stopping: watch::Receiver<bool>,
) {
    let listener = match tokio::net::TcpListener::from_std(listener) {
        Ok(listener) => listener,
        Err(error) => {
            tracing::error!(%error, "cannot listen");
            return;
        }
    };
    let limit = ConnectionLimit::new();
    for next in 0usize.. {
        let next_client = async {
            limit.room().await;
            listener.accept().await
        };
        let accepted = tokio::select! {
            accepted = next_client => accepted,
            _ = stopping.wait_for(|stop| *stop) => {
                // A child that another thread has forked keeps a copy of the socket until it execs. Unlike close(2),
                // shutdown(2) frees the port for all copies.
                let _ = shutdown(listener.as_raw_fd(), Shutdown::Both);
                return;
            }
        };
        let accepted = accepted.and_then(|(stream, peer)| {
            prepare(&stream);
            Ok((stream.into_std()?, peer))
        });
        match accepted {
            Ok((stream, peer)) => match limit.admit() {
                // Fails only if the arbiter has stopped, which means that the program is exiting.
                Some(permit) => drop(arbiters[runtime.responsive_worker(next)].send((stream, peer, permit))),
                None => refuse(stream, peer),
            },
            Err(error) => {
                tracing::warn!(%error, "could not accept a connection");
                let errno = error.raw_os_error().map(Errno::from_raw);
                if matches!(errno, Some(Errno::EMFILE | Errno::ENFILE)) {
                    limit.evict_some();
                }
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

/// Rejects a connection with a 503. Never blocks, because the socket is non-blocking.
fn refuse(mut stream: std::net::TcpStream, peer: SocketAddr) {
    tracing::warn!(%peer, "too many connections; a new one was refused");
    // Read the request first: closing with unread data sends a reset, which would hide the response.
    let _ = stream.read(&mut [0; 4096]);
    let _ = stream.write(REFUSAL);
}

/// Sets socket options. Errors are ignored, because the connection works without them.
fn prepare(stream: &TcpStream) {
    let _ = stream.set_nodelay(true);
    // TCP keepalive detects a dead client even if a stream is idle.
    crate::net::tcp_options::tolerate_outages(stream);
}

/// Serves the connections of one arbiter.
async fn serve_on_arbiter(
    node: Arc<NodeInner>,
    port: Port,
    mut accepted: mpsc::UnboundedReceiver<Accepted>,
    stopping: watch::Receiver<bool>,
) {
    let ticker = Rc::new(Ticker::default());
    actix_rt::spawn(tick(ticker.clone(), stopping.clone()));
    let secure = TcpTransport::of(&node)
        .filter(|_| port == Port::Node)
        .and_then(|transport| transport.secure().cloned());
    let answering = node.clone();
    let app = App::new().default_service(fn_service(move |mut request: ServiceRequest| {
        let node = answering.clone();
        async move {
            let Some(state) = request.conn_data::<Rc<State>>().cloned() else {
                let error = "a connection without its state";
                return Err(actix_web::error::ErrorInternalServerError(error));
            };
            let payload = actix_web::HttpMessage::take_payload(&mut request);
            let form = ResponseForm::of(request.head());
            let forbids_embedding = node.access().forbids_embedding(request.headers());
            let mut response = answer(node, port, &state, request.head_mut(), payload).await;
            if forbids_embedding {
                response = response.header("Cross-Origin-Resource-Policy", "same-origin");
            }
            let response = respond(&state, response, form).await;
            Ok(request.into_response(response))
        }
    }));
    let http = HttpService::build()
        .keep_alive(KeepAlive::Os)
        .client_request_timeout(HEAD_TIMEOUT)
        .client_disconnect_timeout(LINGER)
        .on_connect_ext(|connection: &Connection, extensions| {
            extensions.insert(connection.state().clone());
        })
        .h1(map_config(app, |_| AppConfig::default()));
    let http = match http.new_service(()).await {
        Ok(http) => Rc::new(http),
        Err(()) => {
            tracing::error!("the HTTP service did not start");
            return;
        }
    };
    while let Some((stream, peer, permit)) = accepted.recv().await {
        let stream = match TcpStream::from_std(stream) {
            Ok(stream) => stream,
            Err(error) => {
                tracing::warn!(%error, "a connection was lost");
                continue;
            }
        };
        let (node, http, ticker, mut stopping) =
            (node.clone(), http.clone(), ticker.clone(), stopping.clone());
        let secure = secure.clone();
        // Check immediately, because a client's UID cannot be looked up once it closes its socket.
        let trust = node.access().check_socket(&stream);
        actix_rt::spawn(async move {
            let opened = tokio::select! {
                opened = open(stream, secure.as_deref()) => opened,
                () = permit.evicted() => return,
                _ = stopping.wait_for(|stop| *stop) => return,
            };
            match opened {
                Ok((stream, first)) if first == LINK && port == Port::Node => {
                    let link = tokio::select! {
                        link = transport::accept_native(node, stream, first) => link,
                        () = permit.evicted() => return,
                    };
                    permit.keep();
                    if let Some(link) = link.filter(|_| permit.is_kept()) {
                        // Move the link to a new task, because this task uses four times the memory that a
                        // link needs.
                        actix_rt::spawn(async move {
                            link.await;
                            drop(permit);
                        });
                    }
                }
                Ok((stream, first)) => {
                    let clients = node.http_clients().clone();
                    drop(node);
                    let evicted = permit.evicted();
                    let connection = Connection::new(stream, first, trust, ticker, permit);
                    let state = connection.state().clone();
                    let served = tokio::select! {
                        biased;
                        never = state.follow(&clients) => never,
                        served = http.call((connection, Some(peer))) => served,
                        () = evicted => return,
                        () = shutdown_grace(stopping) => return,
                    };
                    if let Err(error) = served {
                        tracing::debug!(%peer, %error, "a connection closed");
                    }
                }
                // The client disconnected without a request, or was refused.
                Err(_) => {}
            }
        });
    }
}

/// Performs the TLS handshake, if any, and reads just enough bytes to distinguish a link from HTTP.
async fn open(stream: TcpStream, secure: Option<&TlsContext>) -> std::io::Result<(Socket, BytesMut)> {
    let mut stream = match secure {
        Some(secure) => secure.accept(stream).await?,
        None => Socket::Plain(stream),
    };
    let (mut first, mut n) = ([0; LINK.len()], 0);
    while n < LINK.len() && LINK.starts_with(&first[..n]) {
        match stream.read(&mut first[n..]).await? {
            0 => return Err(std::io::ErrorKind::UnexpectedEof.into()),
            read => n += read,
        }
    }
    Ok((stream, BytesMut::from(&first[..n])))
}

async fn shutdown_grace(mut stopping: watch::Receiver<bool>) {
    let _ = stopping.wait_for(|stop| *stop).await;
    tokio::time::sleep(SHUTDOWN_GRACE).await;
}

async fn tick(ticker: Rc<Ticker>, mut stopping: watch::Receiver<bool>) {
    let mut seconds = tokio::time::interval(Duration::from_secs(1));
    seconds.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Skip);
    loop {
        tokio::select! {
            _ = seconds.tick() => ticker.tick(),
            _ = stopping.wait_for(|stop| *stop) => {
                ticker.close_idle();
                return;
            }
        }
    }
}
