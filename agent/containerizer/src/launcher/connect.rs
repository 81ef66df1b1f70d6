//! The program [`CONNECT`](mesos_api::built_in::CONNECT), behind `mesos forward`. It runs in the container, as its user, so it
//! reaches only what the container's own programs reach.

use std::fs::File;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, Shutdown, TcpStream};
use std::os::fd::AsFd;
use std::process::ExitCode;

use mesos_api::try_eprintln;

/// `arguments` start with the program's name.
pub(super) fn main(arguments: &[String]) -> ExitCode {
    let Some(port) = arguments.get(1).and_then(|port| port.parse().ok()) else {
        try_eprintln!("expected a port");
        return ExitCode::FAILURE;
    };
    match relay(port) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            try_eprintln!("port {port} in the container: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Returns once the server has closed the connection.
fn relay(port: u16) -> io::Result<()> {
    let over_ipv6 = |error| TcpStream::connect((Ipv6Addr::LOCALHOST, port)).or(Err(error));
    let mut from_server = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).or_else(over_ipv6)?;
    from_server.set_nodelay(true)?;
    let mut to_server = from_server.try_clone()?;
    std::thread::Builder::new().spawn(move || {
        let _ = io::copy(&mut io::stdin(), &mut to_server);
        let _ = to_server.shutdown(Shutdown::Write);
    })?;
    // `Stdout` would hold back whatever follows the last line break.
    let mut output = File::from(io::stdout().as_fd().try_clone_to_owned()?);
    io::copy(&mut from_server, &mut output).map(drop)
}
