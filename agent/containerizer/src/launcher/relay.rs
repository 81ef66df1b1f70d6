//! A process that relays TCP connections between the host's network namespace and a container's.
//!
//! A socket stays in the namespace in which it was created, and each thread has a namespace of its own. So a listener
//! from one side is served by a thread on the other side.

use std::fs::File;
use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::thread::{self, Builder};
use std::time::Duration;

use mesos_api::try_eprintln;
use nix::sched::{CloneFlags, setns, unshare};
use nix::sys::prctl::{set_name, set_pdeathsig};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use nix::sys::signal::{SigSet, Signal};
use nix::unistd::{ForkResult, dup2_stdin, fork, getppid};

use crate::host::namespaces::raise_loopback;
use crate::plan::StackPlan;

/// The connections per route, each with two threads. Further clients wait in the listen backlog.
const CONNECTIONS_MAX: usize = 1024;
/// The pause while a route cannot accept connections.
const ACCEPT_PAUSE: Duration = Duration::from_millis(20);

pub(super) struct Route {
    pub(super) listener: TcpListener,
    pub(super) to: SocketAddr,
}

/// Moves this single-threaded process into a new network namespace, and leaves a relay behind. The `inbound` routes
/// lead into the namespace. The loopback address `outbound` leads to the same address on the host.
pub(super) fn unshare_network(
    inbound: Vec<Route>,
    outbound: Option<SocketAddr>,
    stack: Option<StackPlan>,
) -> io::Result<()> {
    let (mut relay, launcher) = UnixStream::pair()?;
    // SAFETY: the launcher is single-threaded.
    if let ForkResult::Child = unsafe { fork() }? {
        drop(relay);
        let Err(error) = run(&launcher, inbound, outbound, stack);
        try_eprintln!("the port relay has failed: {error}");
        std::process::exit(1);
    }
    drop(launcher);
    unshare(CloneFlags::CLONE_NEWNET)?;
    raise_loopback()?;
    relay.write_all(&[0])?;
    relay.read_exact(&mut [0]).map_err(|_| io::Error::other("the port relay has failed; see stderr"))
}

fn run(
    mut launcher: &UnixStream,
    inbound: Vec<Route>,
    outbound: Option<SocketAddr>,
    stack: Option<StackPlan>,
) -> io::Result<!> {
    set_name(c"mesos-relay")?;
    set_pdeathsig(Signal::SIGKILL)?;
    // Signals are meant for the container's program.
    SigSet::all().thread_block()?;
    // The agent waits until every copy of the launcher's stdin is closed.
    dup2_stdin(File::open("/dev/null")?)?;
    let (_, files_max) = getrlimit(Resource::RLIMIT_NOFILE)?;
    setrlimit(Resource::RLIMIT_NOFILE, files_max, files_max)?;
    launcher.read_exact(&mut [0])?;
    let inside = Builder::new().spawn(move || -> io::Result<Option<Route>> {
        setns(File::open(format!("/proc/{}/ns/net", getppid()))?, CloneFlags::CLONE_NEWNET)?;
        inbound.into_iter().try_for_each(Route::spawn)?;
        stack.map(StackPlan::spawn).transpose()?;
        outbound.map(|to| TcpListener::bind(to).map(|listener| Route { listener, to })).transpose()
    })?;
    if let Some(route) = inside.join().map_err(|_| io::Error::other("a thread panicked"))?? {
        route.spawn()?;
    }
    launcher.write_all(&[0])?;
    loop {
        thread::park();
    }
}

impl Route {
    /// Serves the route on a new thread, which connects from the caller's network namespace.
    #[expect(clippy::disallowed_methods, reason = "not an actor")]
    fn spawn(self) -> io::Result<()> {
        // Each connection holds a reference.
        let route = Arc::new(self);
        let serve = move || {
            loop {
                if Arc::strong_count(&route) <= CONNECTIONS_MAX
                    && let Ok((client, _)) = route.listener.accept()
                {
                    let route = route.clone();
                    // Any error closes the client's connection.
                    let _ = Builder::new().spawn(move || route.forward(&client));
                } else {
                    thread::sleep(ACCEPT_PAUSE);
                }
            }
        };
        Builder::new().spawn(serve).map(drop)
    }

    fn forward(&self, client: &TcpStream) -> io::Result<()> {
        let server = TcpStream::connect(self.to)?;
        thread::scope(|scope| {
            Builder::new().spawn_scoped(scope, || copy(client, &server))?;
            copy(&server, client);
            Ok(())
        })
    }
}

/// Copies one direction, and passes on its end. An error also ends the other direction.
fn copy(mut from: &TcpStream, mut to: &TcpStream) {
    let copied = to.set_nodelay(true).and_then(|()| io::copy(&mut from, &mut to));
    let _ = to.shutdown(if copied.is_ok() { Shutdown::Write } else { Shutdown::Both });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_half_closed_connection_still_gets_its_reply() {
        let [listener, server] = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        Route { listener, to: server.local_addr().unwrap() }.spawn().unwrap();
        client.write_all(b"request").unwrap();
        client.shutdown(Shutdown::Write).unwrap();
        let (mut accepted, _) = server.accept().unwrap();
        assert_eq!(io::read_to_string(&accepted).unwrap(), "request");
        accepted.write_all(b"reply").unwrap();
        drop(accepted);
        assert_eq!(io::read_to_string(client).unwrap(), "reply");
    }
}
