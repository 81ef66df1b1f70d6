use futures_util::StreamExt;
use kameo::prelude::*;
use libp2p::swarm::SwarmEvent;
use libp2p::{Multiaddr, Swarm, SwarmBuilder, plaintext, tcp, yamux};
use serde::{Deserialize, Serialize};

use crate::{Client, TIMEOUT, eventually, tokio, tokio_client};

/// kameo opens a stream for each request, and its default limits are below 1,000.
const MAX_STREAMS: usize = 4000;

#[derive(Serialize, Deserialize)]
struct Increment(u64);

#[derive(Actor, RemoteActor)]
struct Server;

#[remote_message]
impl Message<Increment> for Server {
    type Reply = u64;

    async fn handle(&mut self, Increment(n): Increment, _: &mut Context<Self, u64>) -> u64 {
        n + 1
    }
}

/// Starts a swarm without mDNS, which `remote::bootstrap` would use.
fn start(port: u16, connect: impl FnOnce(&mut Swarm<remote::Behaviour>, Multiaddr)) {
    let _inside = tokio().enter();
    let multiplexer = || {
        let mut config = yamux::Config::default();
        config.set_max_num_streams(MAX_STREAMS);
        config
    };
    let security = |key: &_| Ok::<_, !>(plaintext::Config::new(key));
    let messaging = remote::messaging::Config::default().with_max_concurrent_streams(MAX_STREAMS);
    let mut swarm = SwarmBuilder::with_new_identity()
        .with_tokio()
        .with_tcp(tcp::Config::default().nodelay(true), security, multiplexer)
        .expect("a transport")
        .with_behaviour(|key| remote::Behaviour::new(key.public().to_peer_id(), messaging))
        .expect("a behaviour")
        .with_swarm_config(|it| {
            it.with_idle_connection_timeout(TIMEOUT).with_max_negotiating_inbound_streams(MAX_STREAMS)
        })
        .build();
    swarm.behaviour().init_global();
    connect(&mut swarm, format!("/ip4/127.0.0.1/tcp/{port}").parse().expect("an address"));
    tokio().spawn(async move {
        while let Some(event) = swarm.next().await {
            // The registry asks only the peers whose addresses it was given.
            if let SwarmEvent::ConnectionEstablished { peer_id, endpoint, .. } = event {
                swarm.add_peer_address(peer_id, endpoint.get_remote_address().clone());
            }
        }
    });
}

pub(crate) fn serve(port: u16) {
    start(port, |swarm, address| _ = swarm.listen_on(address).expect("a port"));
    tokio().block_on(async {
        let server = Server::spawn_with_mailbox(Server, mailbox::unbounded());
        server.register("server").await.expect("registered");
        // An actor stops when its last reference is dropped.
        std::mem::forget(server);
    });
}

pub(crate) fn connect(port: u16) -> Client {
    start(port, |swarm, address| swarm.dial(address).expect("a connection"));
    let server = eventually(|| tokio().block_on(RemoteActorRef::<Server>::lookup("server")).ok().flatten());
    tokio_client(move |n| {
        let server = server.clone();
        async move { server.ask(&Increment(n)).await.expect("a reply") }
    })
}
