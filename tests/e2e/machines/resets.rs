//! Commands whose connection to the master breaks, as when a NAT router drops its entry.

use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::mpsc::{Receiver, channel};

use mesos_testkit::{
    Cluster, Daemon, SOON, eventually, eventually_some, get_json, master_command, mesos, sleepers,
    unique_sleep, wait_for_no_problems,
};

/// Forwards connections to `port`. Returns the proxy's port, and the sockets of its connections.
fn proxy(port: u16) -> (u16, Receiver<TcpStream>) {
    let (listener, (opened, sockets)) = (TcpListener::bind("127.0.0.1:0").expect("a port"), channel());
    let own_port = listener.local_addr().expect("an address").port();
    let copy = |socket: &TcpStream| socket.try_clone().expect("a descriptor");
    std::thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let Ok(server) = TcpStream::connect(("127.0.0.1", port)) else { continue };
            for (mut from, mut to) in [(copy(&client), copy(&server)), (server, client)] {
                let _ = opened.send(copy(&from));
                std::thread::spawn(move || {
                    let _ = std::io::copy(&mut from, &mut to);
                    let _ = to.shutdown(Shutdown::Write);
                });
            }
        }
    });
    (own_port, sockets)
}

#[test]
fn tasks_survive_a_broken_connection_but_not_ctrl_c() {
    let mut cluster = Cluster::builder().open().build();
    let port = cluster.port;
    let (proxy_port, sockets) = proxy(port);
    cluster.masters[0] = Daemon::start(
        master_command(port, cluster.dir.path())
            .args(["--advertise_ip=127.0.0.1", &format!("--advertise_port={proxy_port}")]),
    );
    (cluster.port, cluster.machines[0].port) = (proxy_port, proxy_port);
    cluster.start_agent(0);
    cluster.wait_for_agents(1);
    let metric = |name: &str| get_json(port, "/metrics/snapshot")[format!("master/{name}")].as_f64();
    // Spare the agent's connections.
    sockets.try_iter().for_each(drop);
    let sleep = unique_sleep();
    let mut client = Daemon::start(
        mesos()
            .args(["execute", "--command", &sleep])
            .env("MESOS_MASTER", cluster.address())
            .current_dir(&cluster.dir),
    );
    let task = eventually_some(SOON, "the task runs", || sleepers(&sleep).pop());

    let before = metric("messages_reregister_framework");
    for socket in sockets.try_iter().collect::<Vec<_>>() {
        let _ = socket.shutdown(Shutdown::Both);
    }
    eventually(SOON, "the driver reconnects", || metric("messages_reregister_framework") > before);
    wait_for_no_problems(&cluster.address());
    assert_eq!((metric("frameworks_connected"), sleepers(&sleep)), (Some(1.0), vec![task]));

    let before = metric("messages_unregister_framework");
    client.signal("-INT");
    client.wait(SOON);
    eventually(SOON, "it is torn down, not timed out", || metric("messages_unregister_framework") > before);
    eventually(SOON, "the task is killed", || sleepers(&sleep).is_empty());
}
