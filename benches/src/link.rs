//! A link with a delay between this thread and a master. It does not limit the bandwidth, and opening a connection is free.

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::mpsc::sync_channel;
use std::thread;
use std::time::{Duration, Instant};

use crate::Result;
use crate::shell::Shell;

const PIECE_BYTES: usize = 256 << 10;
const PIECES_IN_FLIGHT_MAX: usize = 256;
/// Leads to the master without the delay.
const DIRECT_PORT: u16 = 1;

/// Delays each direction of all later connections to `master` from this network namespace, which must be the benchmark's own.
pub fn delay(shell: &Shell, master: SocketAddr, delay: Duration) -> Result<()> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let (ip, port, proxy) = (master.ip(), master.port(), listener.local_addr()?.port());
    shell.run(&format!(
        "nft 'add table ip link; add chain ip link out {{ type nat hook output priority -100; }}'
        nft add rule ip link out ip daddr {ip} tcp dport {port} redirect to :{proxy}
        nft add rule ip link out ip daddr {ip} tcp dport {DIRECT_PORT} dnat to {master}"
    ))?;
    thread::spawn(move || -> io::Result<()> {
        for near in listener.incoming() {
            let (near, far) = (near?, TcpStream::connect((ip, DIRECT_PORT))?);
            forward(near.try_clone()?, far.try_clone()?, delay)?;
            forward(far, near, delay)?;
        }
        Ok(())
    });
    Ok(())
}

fn forward(mut from: TcpStream, mut to: TcpStream, delay: Duration) -> io::Result<()> {
    to.set_nodelay(true)?;
    let (sender, in_flight) = sync_channel(PIECES_IN_FLIGHT_MAX);
    thread::spawn(move || {
        let mut buffer = vec![0; PIECE_BYTES];
        while let Ok(n_bytes @ 1..) = from.read(&mut buffer)
            && sender.send((Instant::now() + delay, buffer[..n_bytes].to_vec())).is_ok()
        {}
    });
    thread::spawn(move || {
        for (due, piece) in in_flight {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            to.write_all(&piece)?;
        }
        to.shutdown(Shutdown::Write)
    });
    Ok(())
}
