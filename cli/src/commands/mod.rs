//! One module per command, plus shared helpers for nodes, signals and futures.

pub(crate) mod accounts;
pub(crate) mod actors;
pub(crate) mod admin;
pub(crate) mod agent;
pub(crate) mod agents;
pub(crate) mod api;
pub(crate) mod attach;
pub(crate) mod audit;
pub(crate) mod contexts;
pub(crate) mod cp;
pub(crate) mod debug;
pub(crate) mod deploy;
pub(crate) mod events;
pub(crate) mod exec;
pub(crate) mod execute;
pub(crate) mod files;
pub(crate) mod frameworks;
pub(crate) mod init;
pub(crate) mod internal;
pub(crate) mod jobs;
pub(crate) mod join;
pub(crate) mod lifecycle;
pub(crate) mod local;
pub(crate) mod login;
pub(crate) mod logs;
pub(crate) mod maintenance;
pub(crate) mod master;
pub(crate) mod masters;
pub(crate) mod nodes;
pub(crate) mod particles;
pub(crate) mod pi;
pub(crate) mod ps;
pub(crate) mod queue;
pub(crate) mod quota;
pub(crate) mod reservations;
pub(crate) mod roles;
pub(crate) mod run;
pub(crate) mod secrets;
pub(crate) mod services;
pub(crate) mod show;
pub(crate) mod simulate;
pub(crate) mod slurm;
pub(crate) mod status;
pub(crate) mod submit;
pub(crate) mod teams;
pub(crate) mod top;
pub(crate) mod ui;
pub(crate) mod volumes;
pub(crate) mod wait;
pub(crate) mod why;

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, mpsc};
use std::task::Poll;
use std::time::{Duration, Instant};

use libprocess::access::AccessPolicy;
use libprocess::{Future, Node, NodeBuilder, Promise, Tls, Version};
use nix::sys::signal::{SigHandler, Signal, raise};
use tokio::signal::unix::{SignalKind, signal};

use crate::flags::ListenFlags;
use crate::{logging, profiler};

/// How long to wait for a node's actors to terminate.
pub(crate) const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

/// Configures the node of a daemon.
pub(crate) fn node_builder(listen: &ListenFlags, port: u16, delegate: &str, tls: Option<Tls>) -> NodeBuilder {
    let ip = listen.ip.unwrap_or(IpAddr::from([0, 0, 0, 0]));
    let listen_on = SocketAddr::new(ip, port).to_string();
    let mut builder = Node::builder().listen(listen_on).delegate(delegate).tls(tls);
    if let Some(ip) = listen.advertise_ip.or(listen.ip) {
        builder = match listen.advertise_port {
            Some(port) => builder.advertise(SocketAddr::new(ip, port)),
            None => builder.advertise_ip(ip),
        };
    }
    builder
}

/// Starts a node that serves `/version` and the profiler endpoints.
pub(crate) fn start_node(builder: NodeBuilder, access: &AccessPolicy) -> anyhow::Result<Node> {
    let mut access = access.clone();
    let machine = nix::unistd::gethostname()?.to_string_lossy().into_owned();
    access.hosts.get_or_insert_default().push(machine);
    let node = builder.access(access).start()?;
    node.spawn("version", Version::new(mesos_http::version_document()))?;
    profiler::start(&node)?;
    Ok(node)
}

/// Starts a node, retrying for up to `timeout` while its port is in use.
#[expect(clippy::disallowed_methods, reason = "not an actor; waits for the system")]
pub(crate) fn when_port_is_free<T>(
    timeout: Duration,
    start: impl Fn() -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let deadline = Instant::now() + timeout;
    let is_in_use = |error: &anyhow::Error| {
        error.root_cause().downcast_ref::<io::Error>().is_some_and(|it| it.kind() == io::ErrorKind::AddrInUse)
    };
    loop {
        match start() {
            Err(error) if is_in_use(&error) && Instant::now() < deadline => {
                std::thread::sleep(Duration::from_millis(20));
            }
            started => return started,
        }
    }
}

static HAS_CAUGHT_SIGINT: AtomicBool = AtomicBool::new(false);
/// Whether SIGINT aborts this command's work. For a daemon, it is a normal way to stop.
static ABORTS_ON_SIGINT: AtomicBool = AtomicBool::new(false);

/// Returns whether Ctrl-C has aborted this command, which may still be cleaning up.
pub(crate) fn is_aborted() -> bool {
    ABORTS_ON_SIGINT.load(Ordering::SeqCst) && HAS_CAUGHT_SIGINT.load(Ordering::SeqCst)
}

/// Terminates the process by SIGINT if [`is_aborted`]. A shell continues its script after any exit status, even 130.
/// See SIGNALS in bash(1).
pub(crate) fn reraise_sigint() {
    if is_aborted() {
        // SAFETY: the default action runs no code in this process.
        let _ = unsafe { nix::sys::signal::signal(Signal::SIGINT, SigHandler::SigDfl) };
        let _ = raise(Signal::SIGINT);
    }
}

/// Resolves on the first SIGINT or SIGTERM. A second signal exits the process immediately.
pub(crate) fn interrupted() -> anyhow::Result<Future<()>> {
    signalled(vec![SignalKind::interrupt(), SignalKind::terminate()])
}

/// Resolves on the first of these signals. A second signal exits the process immediately.
pub(crate) fn signalled(kinds: Vec<SignalKind>) -> anyhow::Result<Future<()>> {
    let (promise, future) = Promise::new();
    on_signals(kinds, vec![promise])?;
    Ok(future)
}

/// Like [`signalled`], but a second signal prints `notice`, which says what the command leaves behind. After SIGINT,
/// the command ends with [`reraise_sigint`].
pub(crate) fn signalled_with_notice(
    kinds: Vec<SignalKind>,
    notice: impl FnOnce() -> String + Send + 'static,
) -> anyhow::Result<Future<()>> {
    let ((first, future), (second, repeated)) = (Promise::new(), Promise::new());
    ABORTS_ON_SIGINT.store(true, Ordering::SeqCst);
    on_signals(kinds, vec![first, second])?;
    repeated.settled(|signal| {
        if signal.is_ok() {
            exit_interrupted(&notice());
        }
    });
    Ok(future)
}

/// Prints `text`, and exits with the status that shells report for SIGINT.
pub(crate) fn exit_interrupted(text: &str) -> ! {
    logging::finish(text);
    reraise_sigint();
    std::process::exit(130)
}

/// Sets the next promise on each of these signals. When no promise is left, a signal exits the process immediately.
pub(crate) fn on_signals(kinds: Vec<SignalKind>, promises: Vec<Promise<()>>) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
    std::thread::Builder::new().name("signals".to_owned()).spawn(move || {
        let (mut promises, mut is_first) = (promises.into_iter(), true);
        runtime.block_on(async move {
            let Ok(mut signals) = kinds.iter().copied().map(signal).collect::<Result<Vec<_>, _>>() else {
                return;
            };
            loop {
                let mut any = |waker: &mut std::task::Context<'_>| {
                    // A closing terminal sends two SIGHUPs: one from the shell, and one from the kernel.
                    let counts = |kind: &SignalKind| is_first || *kind != SignalKind::hangup();
                    signals.iter_mut().zip(&kinds).find_map(|(signal, kind)| {
                        (counts(kind) && signal.poll_recv(waker).is_ready()).then_some(*kind)
                    })
                };
                let kind = std::future::poll_fn(|waker| any(waker).map_or(Poll::Pending, Poll::Ready)).await;
                HAS_CAUGHT_SIGINT.fetch_or(kind == SignalKind::interrupt(), Ordering::SeqCst);
                let Some(promise) = promises.next() else { exit_interrupted("") };
                promise.set(());
                is_first = false;
            }
        });
    })?;
    Ok(())
}

/// Blocks until the future resolves. Returns `None` if it was abandoned.
pub(crate) fn wait_for<T: Send + 'static>(future: Future<T>) -> Option<T> {
    let (sender, receiver) = mpsc::channel();
    future.settled(move |outcome| {
        let _ = sender.send(outcome.ok());
    });
    receiver.recv().ok().flatten()
}

/// Resolves with the outcome of whichever future completes first.
pub(crate) fn first<T: Send + 'static>(futures: impl IntoIterator<Item = Future<T>>) -> Future<T> {
    let (promise, first) = Promise::new();
    let promise = Arc::new(Mutex::new(Some(promise)));
    for future in futures {
        let promise = promise.clone();
        future.settled(move |outcome| {
            let taken = promise.lock().ok().and_then(|mut promise| promise.take());
            if let (Some(promise), Ok(value)) = (taken, outcome) {
                promise.set(value);
            }
        });
    }
    first
}
